//! The proxies of `node/docs/production.md` with the configuration on the page, and their clients.

use std::{
    fs,
    net::{SocketAddr, TcpStream},
    path::Path,
    process::Command,
};

use exequatur_platform::net::loopback::free_port;
use exequatur_testkit::{certificate::Authority, wait::wait_until};

use super::{
    files::{CLIENT, SECRET},
    process::Process,
    repository::root,
};

/// The host of the issuer on the page.
pub(crate) const HOST: &str = "eu-central.id.example";

/// Writes a certificate for the issuer's host, and returns the path of its authority's.
pub(crate) fn certify(directory: &Path) -> String {
    let authority = Authority::new("one test");
    authority.sign(HOST).write(directory, "tls");
    let path = directory.join("ca.pem");
    fs::write(&path, &authority.pem).unwrap();
    path.display().to_string()
}

/// Starts HAProxy with the certificate in the directory. The other replacements are for the
/// addresses of the nodes. Returns where clients reach it.
pub(crate) fn haproxy(directory: &Path, nodes: &[(&str, String)]) -> (Process, SocketAddr) {
    let pair = ["tls.pem", "tls.key"].map(|name| fs::read_to_string(directory.join(name)).unwrap());
    fs::write(directory.join("pair.pem"), pair.concat()).unwrap();
    let (listen, file) =
        (free_port().unwrap(), |name: &str| directory.join(name).display().to_string());
    let own = [
        ("bind :443", format!("bind {listen}")),
        ("/etc/haproxy/eu-central.pem", file("pair.pem")),
        ("/etc/haproxy/nodes-ca.pem", file("ca.pem")),
    ];
    let configuration = replaced(&configured("haproxy", &own), nodes);
    fs::write(directory.join("haproxy.cfg"), configuration).unwrap();
    let mut haproxy = Command::new("/usr/sbin/haproxy");
    haproxy.arg("-db").arg("-f").arg(directory.join("haproxy.cfg"));
    let mut process = Process::start(&mut haproxy, &directory.join("haproxy.log"));
    wait_until("HAProxy", || {
        process.require_running();
        TcpStream::connect(listen).is_ok()
    });
    (process, listen)
}

/// Returns the page's configuration of a proxy with the addresses and files of a test.
pub(crate) fn configured(proxy: &str, replacements: &[(&str, String)]) -> String {
    let page = page();
    let (_, rest) = page.split_once(&format!("```{proxy}\n")).unwrap();
    let (block, _) = rest.split_once("```").unwrap();
    replaced(block, replacements)
}

/// Returns the text of the page.
pub(crate) fn page() -> String {
    fs::read_to_string(root().join("node/docs/production.md")).unwrap()
}

/// Returns a text after replacements, each of which must find something.
pub(crate) fn replaced(text: &str, replacements: &[(&str, String)]) -> String {
    replacements.iter().fold(text.to_owned(), |text, (shown, real)| {
        assert!(text.contains(shown), "`{shown}` is not in\n{text}");
        text.replace(shown, real)
    })
}

/// Returns a request that a client sends to the issuer's host at this address.
pub(crate) fn request(
    address: SocketAddr,
    authority: &str,
    path: &str,
    arguments: &[&str],
) -> Command {
    let mut curl = Command::new("curl");
    curl.args(["--disable", "--silent", "--show-error", "--fail-with-body"]);
    let resolve = format!("{HOST}:{}:{}", address.port(), address.ip());
    curl.args(["--cacert", authority, "--resolve", &resolve, "--user"]);
    curl.arg(format!("{CLIENT}:{SECRET}")).args(arguments);
    curl.arg(format!("https://{HOST}:{}{path}", address.port()));
    curl
}
