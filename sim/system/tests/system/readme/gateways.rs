//! The steps for nginx in `node/docs/gateways.md`: with the files in `region-configs/gateways`, they
//! protect a web service that knows nothing of tokens, with a test issuer as the region.

use std::{
    fs,
    net::{SocketAddr, TcpStream},
    path::Path,
};

use exequatur_lab::{
    harness::{
        process::{Process, run_to_end},
        proxy::replaced,
        repository::root,
    },
    recipe::NGINX_RELAY,
};
use exequatur_platform::net::loopback::free_port;
use exequatur_testkit::{http::HttpRequest, pages::Pages, wait::wait_until};
use serde_json::json;
use tempfile::TempDir;

use super::{scratch, test_issuer::command};

#[test]
fn the_steps_on_the_page_protect_a_service_behind_nginx() {
    let region = free_port().unwrap();
    let gateway = free_port().unwrap();
    let service = Pages::start();
    service.put("/", &json!({ "orders": [] }));
    let scratch = install(region, gateway);
    let directory = scratch.path();
    let example = directory.join("region-configs/gateways/nginx/orders.conf");
    let own = [
        ("127.0.0.1:8080", service.address.to_string()),
        ("listen 80;", format!("listen {gateway};")),
        ("include conf.d/", "include ".to_owned()),
    ];
    let text = replaced(&fs::read_to_string(example).unwrap(), &own);
    fs::write(directory.join("orders.conf"), text).unwrap();

    let mut shell = command(directory);
    shell.args(["sh", "-c", ". ./region.sh; wait"]);
    let _region = Process::start(&mut shell, &directory.join("region.log"));
    wait_until("the region", || TcpStream::connect(region).is_ok());
    let nginx = start_nginx(directory, gateway);
    let said = run_to_end(command(directory).args(["sh", "requests.sh"]));
    let answers = said.split("HTTP/1.1 ").skip(1);
    let answers: Vec<&str> = answers.filter_map(|answer| answer.split(' ').next()).collect();
    assert_eq!(answers, ["401", "200", "401"], "{said}");
    drop(nginx);

    // The gateway is at fault, and not the client.
    let file = directory.join("verify.server");
    let text = fs::read_to_string(&file).unwrap();
    assert!(text.contains("\"Basic "), "{text}");
    fs::write(&file, text.replace("\"Basic ", "\"Basic x")).unwrap();
    let nginx = start_nginx(directory, gateway);
    let answer = HttpRequest::new("GET", "/").send(gateway);
    assert_eq!((answer.status, answer.header("retry-after")), (503, "3"), "{answer:?}");
    drop(nginx);

    // Only another `server` has the first line, so the service would answer the question.
    let file = directory.join("orders.conf");
    let line = "include verify.server;";
    let text = fs::read_to_string(&file).unwrap();
    let other = format!("server {{ listen {gateway}; server_name other.example; {line} }}\n");
    fs::write(&file, text.replace(line, "") + &other).unwrap();
    service.put("/_verify", &json!({}));
    let _nginx = start_nginx(directory, gateway);
    assert_eq!(HttpRequest::new("GET", "/").send(gateway).status, 503);
    assert_eq!(service.asked("/"), 1);
}

/// Otherwise every reader of the page could sign tokens for the service.
#[test]
fn the_region_on_the_page_has_other_keys_in_each_run() {
    let [first, second] = [(); 2].map(|()| {
        let region = free_port().unwrap();
        let unused = free_port().unwrap();
        let scratch = install(region, unused);
        let mut shell = command(scratch.path());
        shell.args(["sh", "-c", ". ./region.sh; wait"]);
        let _region = Process::start(&mut shell, &scratch.path().join("region.log"));
        wait_until("the region", || TcpStream::connect(region).is_ok());
        let keys = HttpRequest::new("GET", "/jwks").send(region);
        keys.json["keys"][0]["kid"].as_str().unwrap().to_owned()
    });
    assert_ne!(first, second);
}

/// Returns one folder with the page's scripts, which have the addresses of this test, and with the
/// files that the first step installs.
fn install(region: SocketAddr, gateway: SocketAddr) -> TempDir {
    let page = fs::read_to_string(root().join("node/docs/gateways.md")).unwrap();
    let replacements = [
        ("127.0.0.1:8500", region.to_string()),
        ("--port 8500", format!("--port {}", region.port())),
        ("http://127.0.0.1/", format!("http://{gateway}/")),
        ("/etc/nginx/conf.d/", "./".to_owned()),
        // The test starts nginx when its files are complete.
        ("sudo nginx -t && sudo nginx -s reload\n", String::new()),
        ("sudo ", String::new()),
    ];
    let scratch = scratch(&replaced(&page, &replacements));
    run_to_end(command(scratch.path()).args(["sh", "-e", "install.sh"]));
    let file = scratch.path().join("verify.conf");
    let relay = [(NGINX_RELAY, free_port().unwrap().to_string())];
    fs::write(&file, replaced(&fs::read_to_string(&file).unwrap(), &relay)).unwrap();
    scratch
}

fn start_nginx(directory: &Path, address: SocketAddr) -> Process {
    let here = directory.display();
    let temporary = ["client_body", "proxy", "fastcgi", "uwsgi", "scgi"];
    let temporary = temporary.map(|name| format!("{name}_temp_path {here}/{name}; ")).concat();
    let text = format!(
        "pid {here}/nginx.pid; error_log stderr; events {{}}\n\
         http {{ access_log off; {temporary} include verify.conf; include orders.conf; }}\n"
    );
    fs::write(directory.join("nginx.conf"), text).unwrap();
    let mut command = exequatur_lab::installed::command("nginx");
    command.arg("-c").arg(directory.join("nginx.conf"));
    command.args(["-g", "daemon off; master_process off;"]);
    let mut process = Process::start(&mut command, &directory.join("nginx.log"));
    wait_until("nginx", || {
        process.require_running();
        TcpStream::connect(address).is_ok()
    });
    process
}
