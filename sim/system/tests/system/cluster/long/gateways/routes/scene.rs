//! Three regions with the same routes, each behind its exported gateway.
//!
//! `us-east` lets `eu-central` forward its users, and takes that region's users at a border.
//! `ap-southeast` permits nothing.

use std::{
    fs,
    net::{SocketAddr, TcpStream},
    path::Path,
    process::Command,
};

use exequatur_dev::kit::write_private;
use exequatur_lab::{
    cluster::{
        Plan, TestLab,
        http::{CLIENT, SECRET},
    },
    harness::{
        files::REGIONS,
        process::{Process, require},
        programs,
        proxy::replaced,
    },
    recipe::nginx_including,
};
use exequatur_platform::net::loopback::free_port;
use exequatur_testkit::wait::{retry, wait_until};
use rcgen::{BasicConstraints, CertificateParams, DnType, IsCa, Issuer, KeyPair};
use tempfile::TempDir;

use super::{
    super::{super::borders::open_the_border, World},
    service,
};

pub(super) const EU: usize = 0;
pub(super) const US: usize = 1;
pub(super) const ORIGIN: &str = "https://shop.example";

const GROUPS: &str = r#"
[[claim]]
from      = "/groups"
class     = "entitlement"
action    = "keep"
items_max = 256
"#;

pub(super) struct Scene {
    pub(super) world: World,
    proxy: &'static str,
    /// Where the gateway of `us-east` serves TLS.
    us_gateway: SocketAddr,
    /// It has the gateways' certificate and its root.
    directory: TempDir,
}

/// A running gateway.
pub(super) struct Edge {
    /// Its listener without TLS.
    pub(super) address: SocketAddr,
    _process: Process,
    _directory: TempDir,
}

impl Scene {
    pub(super) fn new(proxy: &'static str) -> Self {
        let us_gateway = free_port().unwrap();
        let url = format!("https://localhost:{}", us_gateway.port());
        let world = World::start_after(Plan::TLS, None, |lab| {
            for node in [EU, US] {
                add_routes(lab, node, &url);
            }
            open_the_border(lab);
            let secrets = lab.sites[EU].path("secrets");
            fs::create_dir_all(&secrets).unwrap();
            require(write_private(&secrets.join("abroad"), SECRET));
            let authority = lab.sites[US].path("ca.pem").display().to_string();
            lab.run_with(EU, &[("SSL_CERT_FILE", &authority)]);
        });
        let directory = tempfile::tempdir().unwrap();
        certify_localhost(directory.path());
        Self { world, proxy, us_gateway, directory }
    }

    /// Exports the gateway of a region, and starts it. Unless it `trusts_gateways`, it lacks the root of
    /// their certificate.
    pub(super) fn edge(&self, node: usize, trusts_gateways: bool) -> Edge {
        let site = &self.world.lab.sites[node];
        let directory = tempfile::tempdir().unwrap();
        let [secret, authorities, file] =
            ["secret", "ca.pem", "gateway.yaml"].map(|name| directory.path().join(name));
        let [root, chain, key] =
            ["root.pem", "chain.pem", "key.pem"].map(|name| self.directory.path().join(name));
        require(write_private(&secret, SECRET));
        let roots = [Some(site.path("ca.pem")), trusts_gateways.then_some(root)];
        let roots = roots.into_iter().flatten().map(|path| fs::read_to_string(path).unwrap());
        fs::write(&authorities, roots.collect::<String>()).unwrap();

        let address = free_port().unwrap();
        let mut export = site.node.command(&["config", "export", self.proxy]);
        export.arg("--secret-file").arg(secret).arg("--ca-file").arg(authorities);
        export.arg("--write").arg(&file).args(["--listen", &format!("http://{address}")]);
        if node == US {
            export.args(["--listen", &self.us_gateway.to_string()]);
            export.arg("--certificate").arg(chain).arg("--key").arg(key);
        }
        // The permission of `us-east` reaches the others through the ledger.
        let homes = if node == EU { "their users: us-east\n" } else { "their users: none\n" };
        retry("the table of gateways", || match export.output().unwrap() {
            said if String::from_utf8_lossy(&said.stdout).contains(homes) => Ok(()),
            said => Err(said),
        });

        let mut command = self.command(node, &file);
        let mut process = Process::start(&mut command, &directory.path().join("gateway.log"));
        wait_until(self.proxy, || {
            process.require_running();
            TcpStream::connect(address).is_ok()
        });
        Edge { address, _process: process, _directory: directory }
    }

    fn command(&self, node: usize, file: &Path) -> Command {
        if self.proxy == "envoy" {
            let mut command = Command::new(programs::envoy());
            command.arg("-c").arg(file).args(["--concurrency", "1", "--disable-hot-restart"]);
            return command;
        }
        // The laboratory's issuers are addresses, and nginx checks only names.
        let address = self.world.lab.sites[node].node.file.public.ip();
        let shown = format!("proxy_ssl_name {address};");
        let name = [(shown.as_str(), format!("proxy_ssl_name {}.id.example;", REGIONS[node].name))];
        fs::write(file, replaced(&fs::read_to_string(file).unwrap(), &name)).unwrap();
        require(nginx_including(file.parent().unwrap(), &[file.to_owned()]))
    }
}

/// The client is the last table of a region's file.
fn add_routes(lab: &TestLab, node: usize, us_gateway: &str) {
    let resource = |node: usize| format!("https://api.{}.example/orders", REGIONS[node].name);
    let route = |host: &str, path: &str, name: &'static str, more: &str| {
        format!(
            "[[client.route]]\nhost = '{host}'\npath = '{path}'\nservice = 'http://{}'\n\
             resource = '{}'\nexchange = true\n{more}\n",
            service::start(name),
            resource(node)
        )
    };
    let abroad = if node == US {
        route("localhost", "/reports", "reports", "")
    } else {
        format!(
            "[[client.route]]\nhost = 'api.example'\npath = '/reports'\nservice = '{us_gateway}'\n\
             resource = '{}'\n\
             border = {{ to = 'us-east', purpose = 'support', secret_file = 'abroad' }}\n",
            resource(US)
        )
    };
    let routes = [
        route("api.example", "/orders", if node == US { "us-orders" } else { "orders" }, ""),
        route("api.example", "/orders/all-users", "admin", "roles = ['admin']"),
        route("api.example", "/stock", "stock", ""),
        route("app.example", "/", "app", "oauth2_proxy = { cookie = '_oauth2_proxy' }"),
        abroad,
    ];
    let permission =
        format!("gateway = {{ address = '{us_gateway}', forwarded_by.eu-central = 'EU' }}\n");
    lab.edit(node, |text| {
        let (_, last) = text.rsplit_once("\n[").unwrap();
        assert!(last.starts_with("[client]]") && last.contains(CLIENT), "{last}");
        let own = [
            ("[region]\n", format!("[region]\n{}", if node == US { &permission } else { "" })),
            (
                "claims = [\"email_domain\"]",
                "claims = ['email_domain', 'groups']\ntoken_bytes_max = 14336".to_owned(),
            ),
        ];
        format!("{}origins = ['{ORIGIN}']\n{}{GROUPS}", replaced(text, &own), routes.concat())
    });
}

/// Writes `root.pem`, `key.pem`, and a `chain.pem` with two intermediates.
fn certify_localhost(directory: &Path) {
    let params = |name: &str, is_ca: bool| {
        let mut params = CertificateParams::new([name.to_owned()]).unwrap();
        params.distinguished_name.push(DnType::CommonName, name);
        params.is_ca = if is_ca { IsCa::Ca(BasicConstraints::Unconstrained) } else { IsCa::NoCa };
        (params, KeyPair::generate().unwrap())
    };
    let (root, key) = params("root", true);
    fs::write(directory.join("root.pem"), root.self_signed(&key).unwrap().pem()).unwrap();
    let mut issuer = Issuer::new(root, key);
    let mut chain = String::new();
    for name in ["first", "second"] {
        let (next, key) = params(name, true);
        chain.insert_str(0, &next.signed_by(&key, &issuer).unwrap().pem());
        issuer = Issuer::new(next, key);
    }
    let (host, key) = params("localhost", false);
    chain.insert_str(0, &host.signed_by(&key, &issuer).unwrap().pem());
    fs::write(directory.join("chain.pem"), chain).unwrap();
    fs::write(directory.join("key.pem"), key.serialize_pem()).unwrap();
}
