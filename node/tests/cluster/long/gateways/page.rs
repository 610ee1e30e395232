//! The files of `node/docs/gateways.md`, with the addresses of a test.

use std::{fs, net::SocketAddr, process::Command};

use exequatur_testkit::{http::basic, pages::Pages};
use tempfile::TempDir;

use super::{CLIENT, HOME, Lab, REGIONS, Region, SECRET};
use crate::harness::{programs, proxy::replaced, repository::root};

/// The conditions on the page, and the address of the service.
const QUERY: &str = "resource=orders&scope=orders:read";
const SERVICE: &str = "127.0.0.1:8080";
/// The hosts of the region and of its stand-in on the page, and the file of certificate authorities.
const HOSTS: [&str; 2] = ["eu.id.example", "us.id.example"];
const AUTHORITIES: &str = "/etc/ssl/certs/ca-certificates.crt";
/// What a `server` of nginx may have already. It must not answer in place of the region.
const FRIENDLY_ERRORS: &str = "error_page 502 = /sorry; location = /sorry { return 200; }";

/// The page, and what stands for the addresses in it.
pub(super) struct Page {
    text: String,
    pub(super) directory: TempDir,
    region: Region,
    /// With a stand-in, the gateway gets the additions that follow the region there.
    stand_in: Option<Region>,
    service: SocketAddr,
    /// What the page calls `CREDENTIALS`.
    pub(super) credentials: String,
    /// What the gateway asks.
    query: String,
}

fn text() -> String {
    fs::read_to_string(root().join("node/docs/gateways.md")).unwrap()
}

fn credentials((client, secret): (&str, &str)) -> String {
    basic(client, secret).strip_prefix("Basic ").unwrap().to_owned()
}

/// Returns an address as Envoy's file has it.
fn socket(address: &str) -> String {
    let (host, port) = address.split_once(':').unwrap();
    format!("address: {host}, port_value: {port} ")
}

/// Returns the part of a text from `start` until after the next `end`.
fn part<'a>(text: &'a str, start: &str, end: &str) -> &'a str {
    let rest = text.split_at(text.find(start).unwrap()).1;
    rest.split_at(rest.find(end).unwrap() + end.len()).0
}

impl Page {
    pub(super) fn new(lab: &Lab, service: &Pages, stand_in: Option<usize>) -> Self {
        let orders = format!("https://api.{}.example/orders", REGIONS[HOME].name);
        Self {
            text: text(),
            directory: tempfile::tempdir().unwrap(),
            region: Region::at(lab, HOME),
            stand_in: stand_in.map(|node| Region::at(lab, node)),
            service: service.address,
            credentials: credentials((CLIENT, SECRET)),
            query: format!("resource={orders}&scope=orders:read&swap=true"),
        }
    }

    /// The page for nginx, with a region and its stand-in that have plain HTTP.
    pub(super) fn without_tls(
        regions: [SocketAddr; 2],
        client: (&str, &str),
        service: &Pages,
    ) -> Self {
        let [region, stand_in] = regions.map(|address| Region {
            address,
            host: address.to_string(),
            issuer: format!("http://{address}"),
            authority: AUTHORITIES.to_owned(),
        });
        Self {
            text: text().replace("proxy_pass https://", "proxy_pass http://"),
            directory: tempfile::tempdir().unwrap(),
            region,
            stand_in: Some(stand_in),
            service: service.address,
            credentials: credentials(client),
            query: QUERY.to_owned(),
        }
    }

    /// Returns the block with this title. HAProxy requires its last line break.
    fn block(&self, name: &str) -> String {
        let blocks = self.text.split("\n```").filter_map(|block| block.split_once('\n'));
        let titles =
            [format!("# {name}"), format!("# /etc/nginx/conf.d/{name}"), format!("-- {name}")];
        let is_named =
            |text: &&str| text.lines().next().is_some_and(|t| titles.contains(&t.into()));
        format!("{}\n", blocks.map(|(_, text)| text).find(is_named).unwrap())
    }

    /// Writes a file with the names and addresses of the test, and returns its path.
    fn write(&self, name: &str, text: &str) -> String {
        let mut text = text
            .replace(QUERY, &self.query)
            .replace(SERVICE, &self.service.to_string())
            .replace(&socket(SERVICE), &socket(&self.service.to_string()))
            .replace("Basic CREDENTIALS", &format!("Basic {}", self.credentials))
            .replace(AUTHORITIES, &self.region.authority);
        for (shown, real) in HOSTS.iter().zip([&self.region].into_iter().chain(&self.stand_in)) {
            let (listed, address) = (format!("{shown}:443"), real.address.to_string());
            // No DNS has the name of the host.
            text = text
                .replace(&listed, &address)
                .replace(&socket(&listed), &socket(&address))
                .replace(&format!("https://{shown}"), &format!("https://{address}"))
                .replace(shown, &real.host);
        }
        let file = self.directory.path().join(name);
        fs::write(&file, text).unwrap();
        file.display().to_string()
    }

    pub(super) fn nginx(&self, address: SocketAddr) -> Command {
        let (mut upstreams, mut verify) = (self.block("verify.conf"), self.block("verify.server"));
        if self.stand_in.is_some() {
            upstreams = upstreams
                .replace(part(&upstreams, "upstream region", "}"), &self.block("upstreams.conf"));
            verify =
                verify.replace(part(&verify, "proxy_pass ", ";"), &self.block("question.conf"));
            verify += &self.block("stand-in.server");
        }
        let upstreams = self.write("verify.conf", &upstreams);
        self.write("verify.server", &verify);
        self.write("verify.location", &self.block("verify.location"));
        let own = [
            ("listen 80;", format!("listen {address}; {FRIENDLY_ERRORS}")),
            // Both files are in the folder of `nginx.conf`.
            ("include conf.d/", "include ".to_owned()),
        ];
        let server = self.write("orders.conf", &replaced(&self.block("orders.conf"), &own));
        let here = self.directory.path().display();
        let temporary = ["client_body", "proxy", "fastcgi", "uwsgi", "scgi"];
        let temporary = temporary.map(|name| format!("{name}_temp_path {here}/{name};")).concat();
        // A worker would outlive a master that is killed.
        let text = format!(
            "daemon off; master_process off; pid {here}/nginx.pid; error_log stderr; events {{}}\n\
             http {{ access_log off; {temporary} include {upstreams}; include {server}; }}\n"
        );
        let mut command = Command::new("/usr/sbin/nginx");
        command.args(["-c", &self.write("nginx.conf", &text)]);
        command
    }

    pub(super) fn caddy(&self, address: SocketAddr) -> Command {
        // The host must be that of the test's requests.
        let own = [("orders.example.com", format!("http://localhost:{}", address.port()))];
        let text = replaced(&self.block("Caddyfile"), &own);
        let file = self.write("Caddyfile", &format!("{{\n\tadmin off\n}}\n{text}"));
        let mut command = Command::new("/usr/bin/caddy");
        command.args(["run", "--adapter", "caddyfile", "--config", &file]);
        command.env("SSL_CERT_FILE", &self.region.authority);
        command
            .envs(["XDG_DATA_HOME", "XDG_CONFIG_HOME"].map(|name| (name, self.directory.path())));
        command
    }

    pub(super) fn haproxy(&self, address: SocketAddr) -> Command {
        self.write("exequatur.lua", &self.block("exequatur.lua"));
        let addition =
            self.stand_in.as_ref().map(|_| self.block("stand-in.cfg")).unwrap_or_default();
        let own = [
            ("bind :80", format!("bind {address}")),
            ("global\n", format!("global\n    httpclient.ssl.ca-file {AUTHORITIES}\n{addition}")),
            ("/etc/haproxy", self.directory.path().display().to_string()),
        ];
        let mut command = Command::new("/usr/sbin/haproxy");
        command
            .args(["-f", &self.write("haproxy.cfg", &replaced(&self.block("haproxy.cfg"), &own))]);
        command
    }

    pub(super) fn envoy(&self, address: SocketAddr) -> Command {
        let own = [("address: 0.0.0.0, port_value: 80 ", socket(&address.to_string()))];
        let mut text = replaced(&self.block("envoy.yaml"), &own);
        if self.stand_in.is_some() {
            let shown = part(&text, "              grpc_service:", "}]\n");
            text = text.replace(shown, &self.block("grpc_service.yaml"))
                + &self.block("clusters.yaml");
        }
        let mut command = Command::new(programs::envoy());
        command.args(["-c", &self.write("envoy.yaml", &text), "--concurrency", "1"]);
        command.args(["--log-level", "warn", "--use-dynamic-base-id"]);
        command
    }
}
