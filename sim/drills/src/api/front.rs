//! What stands between users and regions: the exported HAProxy, the documented nginx, and a service.

use std::{
    fs,
    net::SocketAddr,
    path::{Path, PathBuf},
    process::Command,
};

use axum::{Router, http::HeaderMap};
use exequatur_dev::kit::{Authority, Process};
use exequatur_lab::{
    LabError,
    federation::{DrillLab, STAND_IN, certify, confined_command},
    network::Namespace,
    recipe::{Balancer, BalancerSetup, GatewayFiles, Issuer, Machine, Route},
    services::{RESOURCE, SCOPE},
};
use exequatur_platform::net::loopback::free_port;
use serde::{Deserialize, Serialize};
use tokio::{net::TcpListener, task::JoinSet};

use super::{HOME, MACHINES, tap::Tap};

/// The proxies. They run in the network of the home region, until this value is dropped.
pub(super) struct Front {
    /// The issuer of the home region, at which HAProxy answers.
    pub(super) issuer: String,
    /// The PEM file with the authority of all certificates.
    pub(super) authority: PathBuf,
    /// The URL of the service at an nginx that takes regional tokens.
    pub(super) api: String,
    /// Its URL at an nginx with `exchange=true`, which takes global tokens.
    pub(super) exchanging_api: String,
    /// What HAProxy sends to the stand-in.
    pub(super) tap: Tap,
    balancer: Balancer,
    gateways: [Process; 2],
}

/// The answer of the service behind nginx: what the gateway has told it.
#[derive(Serialize, Deserialize)]
pub(super) struct Admission {
    pub(super) subject: String,
    /// The regional token.
    pub(super) token: String,
}

/// Returns the issuer of a region whose balancer listens at this address. Other people's programs must
/// find it without a DNS, and without a setting that they would not have in production.
pub(super) fn issuer_at(balancer: SocketAddr) -> String {
    format!("https://localhost:{}", balancer.port())
}

impl Front {
    /// Starts the proxies, and the service as one of `tasks`. HAProxy listens at `listen`.
    pub(super) async fn start(
        lab: &DrillLab,
        listen: SocketAddr,
        authority: &Authority,
        tasks: &mut JoinSet<()>,
    ) -> Result<Self, LabError> {
        let directory = lab.directory().join("front");
        fs::create_dir(&directory)?;
        certify(authority, lab.host(HOME), &directory)?;
        let authority_file = directory.join("ca.pem");
        fs::write(&authority_file, &authority.pem)?;

        let tap = Tap::start(lab, directory.join("tap"))?;
        let across =
            lab.network()?.lead_across(STAND_IN, &Namespace::default(), tap.address.into())?;
        let setup = BalancerSetup {
            machines: MACHINES.map(|machine| Machine::of(lab.node(machine))).into(),
            routes: vec![Route { address: across, ..Route::to(lab.node(STAND_IN.1)) }],
            certificates: Some(directory.clone()),
            ..BalancerSetup::new(directory.join("haproxy"), listen)
        };
        let balancer = setup.start(lab.node(HOME))?;

        let service = start_service(tasks).await?;
        let gateway = |name: &str, further_query: &str| -> Result<_, LabError> {
            let files = GatewayFiles {
                directory: directory.join(name),
                region: Issuer { address: listen, host: lab.host(HOME).to_owned() },
                authority: authority_file.display().to_string(),
                plain_http: false,
                service,
                credentials: lab.parties.client.authorization().replacen("Basic ", "", 1),
                query: Some(format!("resource={RESOURCE}&scope={SCOPE}{further_query}")),
            };
            fs::create_dir(&files.directory)?;
            let address = free_port()?;
            let log = files.directory.join("nginx.log");
            Ok((
                format!("http://{address}/orders"),
                start(&files.nginx(address, "")?, &log, address)?,
            ))
        };
        let (api, plain) = gateway("nginx", "")?;
        let (exchanging_api, exchanging) = gateway("nginx-exchange", "&exchange=true")?;
        Ok(Self {
            issuer: issuer_at(listen),
            authority: authority_file,
            api,
            exchanging_api,
            tap,
            balancer,
            gateways: [plain, exchanging],
        })
    }

    /// Checks that all proxies still run.
    pub(super) fn check_running(&mut self) -> Result<(), LabError> {
        self.balancer.check_running()?;
        self.tap.check_running()?;
        Ok(self.gateways.iter_mut().try_for_each(Process::check_running)?)
    }

    /// Returns the names of the proxies' logs in the evidence, and their texts.
    pub(super) fn logs(&self) -> [(String, String); 3] {
        let [plain, exchanging] = &self.gateways;
        [
            ("haproxy.log".to_owned(), self.balancer.log()),
            ("nginx.log".to_owned(), plain.log()),
            ("nginx-exchange.log".to_owned(), exchanging.log()),
        ]
    }
}

/// Starts a proxy that cannot outlive the drill, and waits until it listens.
pub(super) fn start(proxy: &Command, log: &Path, address: SocketAddr) -> Result<Process, LabError> {
    let mut command = confined_command(&Namespace::default(), None, proxy.get_program().as_ref());
    let mut process = Process::start(command.args(proxy.get_args()), log)?;
    process.wait_until_listening(address)?;
    Ok(process)
}

/// Starts a service that checks no token. It answers with an [`Admission`].
async fn start_service(tasks: &mut JoinSet<()>) -> Result<SocketAddr, LabError> {
    let listener = TcpListener::bind(free_port()?).await?;
    let address = listener.local_addr()?;
    let service = Router::new().fallback(|headers: HeaderMap| async move {
        let text =
            |name| headers.get(name).and_then(|value| value.to_str().ok()).unwrap_or_default();
        let subject = text("exequatur-subject").to_owned();
        let token = text("authorization").trim_start_matches("Bearer ").to_owned();
        serde_json::to_string(&Admission { subject, token }).unwrap_or_default()
    });
    tasks.spawn(async move {
        // The server repeats a failed `accept`, so it never ends by itself.
        let _ = axum::serve(listener, service).await;
    });
    Ok(address)
}
