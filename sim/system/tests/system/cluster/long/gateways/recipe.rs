//! The files of `region-configs/gateways`, with the addresses of a test.

use std::{net::SocketAddr, process::Command};

use exequatur_lab::{
    harness::{process::require, programs, proxy::replaced},
    recipe::{GatewayFiles, Issuer, SYSTEM_AUTHORITIES},
};
use exequatur_testkit::{http::basic, pages::Pages};
use tempfile::TempDir;

use super::{CLIENT, HOME, REGIONS, Region, SECRET};

/// What the `http` context of nginx may have already. It must not answer in place of the region.
const FRIENDLY_ERRORS: &str = "error_page 401 403 500 502 =200 /sorry; satisfy any; allow all;";

/// The files of one gateway, and what stands for the addresses in them.
pub(super) struct Recipe {
    pub(super) files: GatewayFiles,
    pub(super) directory: TempDir,
}

fn credentials((client, secret): (&str, &str)) -> String {
    basic(client, secret).strip_prefix("Basic ").unwrap().to_owned()
}

/// Returns an address as Envoy's file has it.
fn socket(address: &str) -> String {
    let (host, port) = address.split_once(':').unwrap();
    format!("address: \"{host}\", port_value: {port} ")
}

impl Recipe {
    pub(super) fn new(region: &Region, service: &Pages) -> Self {
        let orders = format!("https://api.{}.example/orders", REGIONS[HOME].name);
        let mut recipe = Self::without_tls(region.address, (CLIENT, SECRET), service);
        let files = &mut recipe.files;
        files.region.host.clone_from(&region.host);
        files.authority.clone_from(&region.authority);
        files.plain_http = false;
        files.query = Some(format!("resource={orders}&scope=orders:read&exchange=true"));
        recipe
    }

    /// The files for a region that has plain HTTP. They do not work for Envoy.
    pub(super) fn without_tls(address: SocketAddr, client: (&str, &str), service: &Pages) -> Self {
        let directory = tempfile::tempdir().unwrap();
        let files = GatewayFiles {
            directory: directory.path().to_owned(),
            region: Issuer { address, host: address.to_string() },
            authority: SYSTEM_AUTHORITIES.to_owned(),
            plain_http: true,
            service: service.address,
            credentials: credentials(client),
            query: None,
        };
        Self { files, directory }
    }

    fn read(&self, proxy: &str, name: &str) -> String {
        require(self.files.read(proxy, name))
    }

    fn write(&self, name: &str, text: &str) -> String {
        require(self.files.write(name, text))
    }

    pub(super) fn nginx(&self, address: SocketAddr) -> Command {
        require(self.files.nginx(address, FRIENDLY_ERRORS))
    }

    pub(super) fn caddy(&self, address: SocketAddr) -> Command {
        // The host must be that of the test's requests.
        let own = [("orders.example.com", format!("http://localhost:{}", address.port()))];
        let text = replaced(&self.read("caddy", "Caddyfile"), &own);
        let file = self.write("Caddyfile", &format!("{{\n\tadmin off\n}}\n{text}"));
        let mut command = exequatur_lab::installed::command("caddy");
        command.args(["run", "--adapter", "caddyfile", "--config", &file]);
        command.env("SSL_CERT_FILE", &self.files.authority);
        command
            .envs(["XDG_DATA_HOME", "XDG_CONFIG_HOME"].map(|name| (name, self.directory.path())));
        command
    }

    pub(super) fn haproxy(&self, address: SocketAddr) -> Command {
        self.write("exequatur.lua", &self.read("haproxy", "exequatur.lua"));
        let own = [
            ("bind :80", format!("bind {address}")),
            ("global\n", format!("global\n    httpclient.ssl.ca-file {SYSTEM_AUTHORITIES}\n")),
            ("/etc/haproxy", self.directory.path().display().to_string()),
        ];
        let text = replaced(&self.read("haproxy", "haproxy.cfg"), &own);
        let mut command = exequatur_lab::installed::command("haproxy");
        command.args(["-f", &self.write("haproxy.cfg", &text)]);
        command
    }

    pub(super) fn envoy(&self, address: SocketAddr) -> Command {
        let shown = socket("0.0.0.0:80");
        let own = [(shown.as_str(), socket(&address.to_string()))];
        let mut text = replaced(&self.read("envoy", "envoy.yaml"), &own);
        for (shown, real) in self.files.addresses() {
            text = text.replace(&socket(&shown), &socket(&real.to_string()));
        }
        let mut command = Command::new(programs::envoy());
        command.args(["-c", &self.write("envoy.yaml", &text), "--concurrency", "1"]);
        command.args(["--log-level", "warn", "--use-dynamic-base-id"]);
        command
    }
}
