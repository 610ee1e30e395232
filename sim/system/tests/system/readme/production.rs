//! The distribution's nginx and HAProxy in front of real nodes, as `node/docs/operate/proxies.md` and
//! `start/production.md` configure them. Also the whole of the second page.

use std::{fs, net::SocketAddr, path::Path};

use exequatur_dev::kit::{REGIONS, RegionFile};
use exequatur_lab::{
    harness::{
        files::{self, NO_ISSUER},
        process::{Process, require, run_to_end},
        proxy::{HOST, certify, configured, haproxy, request},
        region::serve,
        site::{self, Site},
    },
    recipe::Machine,
};
use exequatur_platform::net::loopback::free_port;
use exequatur_testkit::wait::wait_for;
use serde_json::Value;

#[test]
fn clients_get_tokens_and_the_feed_through_nginx() {
    let directory = tempfile::tempdir().unwrap();
    let directory = directory.path();
    let authority = certify(directory);
    let (_node, site) = node(directory, false);
    let public = site.node.file.public;
    let listen = free_port().unwrap();
    let file = |name: &str| directory.join(name).display().to_string();
    let site = configured(
        "nginx",
        &[
            ("127.0.0.1:8443", public.to_string()),
            ("listen 443", format!("listen {listen}")),
            ("/etc/exequatur/tls.pem", file("tls.pem")),
            ("/etc/exequatur/tls.key", file("tls.key")),
        ],
    );
    // What Debian's own file has around the sites, with files of this test.
    let temporary = ["client_body", "proxy", "fastcgi", "uwsgi", "scgi"];
    let temporary = temporary.map(|kind| format!("{kind}_temp_path {};\n", file(kind))).concat();
    let whole = format!(
        "pid {};\nerror_log stderr;\nevents {{}}\nhttp {{\naccess_log off;\n{temporary}{site}}}\n",
        file("nginx.pid")
    );
    fs::write(directory.join("nginx.conf"), whole).unwrap();
    let mut nginx = exequatur_lab::installed::command("nginx");
    nginx
        .arg("-c")
        .arg(directory.join("nginx.conf"))
        .args(["-g", "daemon off; master_process off;"]);
    let _nginx = Process::start(&mut nginx, &directory.join("nginx.log"));
    require_served(listen, &authority);
}

#[test]
fn clients_are_served_by_haproxy_while_one_of_two_nodes_is_gone() {
    let directory = tempfile::tempdir().unwrap();
    let directory = directory.path();
    let authority = certify(directory);
    let (_node, site) = node(directory, true);
    let running = Machine::of(&site.node);
    // This node has just failed: it refuses connections, and its `/readyz` still passes.
    let failed = Machine { public: free_port().unwrap(), ..running };
    let balancer = haproxy(directory, &site.node, &[running, failed]);
    require_served(balancer.address(), &authority);
}

mod long {
    use std::process::Command;

    use exequatur_lab::harness::{process::run_to_end, repository::root, site};

    /// Needs root, because systemd runs as the first process of each container.
    #[test]
    fn the_guide_leads_from_nothing_to_a_production_region() {
        let mut test = Command::new(root().join(".ci/first-region.sh"));
        run_to_end(test.arg(site::program()));
    }
}

/// Starts a node with TLS or plain HTTP. Returns its process and its files.
fn node(directory: &Path, tls: bool) -> (Process, Site) {
    let file = require(RegionFile::new(REGIONS[0], NO_ISSUER));
    let tables = files::tables(REGIONS[0]);
    let operations = file.operations;
    let mut sites = [Site::new(directory, RegionFile { peer: None, tls, tables, ..file })];
    site::form(&mut sites);
    let [site] = sites;
    (serve(&mut site.command(&["run"]), &directory.join("run.log"), operations), site)
}

/// The arguments of a request for a token that needs no other one.
const FOR_A_TOKEN: [&str; 2] =
    ["--data", "grant_type=client_credentials&resource=https://api.eu-central.example/orders"];

/// Requires that clients of the proxy get metadata, tokens and events, several times: a proxy
/// distributes them, and uses connections again.
fn require_served(proxy: SocketAddr, authority: &str) {
    let curl = |path: &str, arguments: &[&str]| request(proxy, authority, path, arguments);
    let metadata = wait_for("the proxy", || {
        let answer = curl("/.well-known/oauth-authorization-server", &[]).output().unwrap();
        answer.status.success().then_some(answer.stdout)
    });
    let metadata: Value = serde_json::from_slice(&metadata).unwrap();
    assert_eq!(metadata["issuer"], format!("https://{HOST}"));
    for _ in 0..4 {
        let answer = run_to_end(&mut curl("/token", &FOR_A_TOKEN));
        let answer: Value = serde_json::from_str(&answer).unwrap();
        assert_eq!(answer["token_type"], "Bearer", "{answer}");
    }
    // The feed never ends. A proxy that collects the answer first would send nothing.
    let log = tempfile::NamedTempFile::new().unwrap();
    let mut feed = Process::start(&mut curl("/revocations", &["--no-buffer"]), log.path());
    feed.wait_for_line("event: as_of");
}
