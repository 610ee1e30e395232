//! The steps for nginx in `node/docs/services/gateways.md`: the exported file, behind an nginx that a company
//! has already, asks the region of the page. `cluster::long::gateways::routes` sends valid tokens.

use std::{fs, net::TcpStream, process::Command};

use exequatur_lab::{
    harness::{
        process::{Process, require, run_to_end},
        proxy::replaced,
        repository::root,
        site,
    },
    recipe::{block_in, nginx_including},
};
use exequatur_platform::net::loopback::free_port;
use exequatur_testkit::{
    http::HttpRequest,
    pages::Pages,
    wait::{retry, wait_until},
};
use serde_json::json;

use super::{Region, scratch, shown};

#[test]
fn the_steps_on_the_page_protect_a_service_behind_an_existing_nginx() {
    let [front, gateway] = [(); 2].map(|()| free_port().unwrap());
    let service = Pages::start();
    service.put("/orders/", &json!({ "orders": [] }));
    let page = fs::read_to_string(root().join("node/docs/services/gateways.md")).unwrap();
    let own =
        [("127.0.0.1:8080", service.address.to_string()), ("127.0.0.1:8480", gateway.to_string())];
    let page = replaced(&page, &own);
    let scratch = scratch(&page);
    let directory = scratch.path();
    let region = Region::start(directory);
    for command in shown(&page) {
        let mut words = command.words.split_whitespace();
        let program = match words.next() {
            Some("exequatur") => site::program(),
            Some("chmod") => "chmod".into(),
            _ => continue,
        };
        run_to_end(Command::new(program).args(words).current_dir(directory));
    }
    let location = require(block_in(&page, "nginx"));
    let existing = directory.join("existing.conf");
    fs::write(&existing, format!("server {{ listen {front}; {location} }}")).unwrap();
    let files = [existing, directory.join("exequatur.conf")];
    let mut command = require(nginx_including(directory, &files));
    let mut nginx = Process::start(&mut command, &directory.join("nginx.log"));
    wait_until("nginx", || {
        nginx.require_running();
        TcpStream::connect(front).is_ok()
    });
    let ask = |host: &str| HttpRequest::new("GET", "/orders/").header("Host", host).send(front);

    let refusal = retry("a decision", || match ask("api.example") {
        answer if answer.status == 503 => Err(Box::new(answer)),
        answer => Ok(answer),
    });
    assert_eq!(refusal.error(), (401, "access_token_missing".to_owned()), "{refusal:?}");
    assert!(!refusal.member("request_id").is_empty(), "{refusal:?}");
    assert_eq!(ask("other.example").error(), (404, "gateway_no_route".to_owned()));

    drop(region);
    let alone = ask("api.example");
    assert_eq!(alone.error(), (503, "gateway_region_unreachable".to_owned()), "{alone:?}");
    assert_eq!(alone.header("retry-after"), "3");
    assert_eq!(service.visits(), 0);
}
