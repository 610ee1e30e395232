//! What stands between users and regions: the documented HAProxy and nginx, and a service.

use std::{fs, net::SocketAddr, path::Path, process::Command};

use axum::{Router, http::HeaderMap};
use exequatur_dev::kit::{Authority, Process};
use exequatur_lab::{
    LabError,
    federation::{DrillLab, STAND_IN, certify, confined_command},
    network::Namespace,
    recipe::{self, BALANCED_HOST, BALANCED_MACHINES, GatewayFiles, Issuer},
    services::{RESOURCE, SCOPE},
};
use exequatur_platform::net::loopback::free_port;
use tokio::{net::TcpListener, task::JoinSet};

use super::{HOME, MACHINES, OTHER};

/// The proxies. They run in the network of the home region, until this value is dropped.
pub(super) struct Front {
    /// The address of nginx.
    pub(super) api: SocketAddr,
    /// HAProxy.
    pub(super) home: Issuer,
    /// The stand-in, a round trip away.
    pub(super) stand_in: Issuer,
    proxies: [Process; 2],
}

impl Front {
    /// Starts the proxies, and the service as one of `tasks`.
    pub(super) async fn start(
        lab: &DrillLab,
        authority: &Authority,
        tasks: &mut JoinSet<()>,
    ) -> Result<Self, LabError> {
        let directory = lab.directory().join("front");
        fs::create_dir(&directory)?;
        let home = Issuer { address: free_port()?, host: lab.host(HOME).to_owned() };
        certify(authority, &home.host, &directory)?;
        let authority_file = directory.join("ca.pem");
        fs::write(&authority_file, &authority.pem)?;

        // The machines share an address, so each has its own port for the health check.
        let server = |machine: usize| {
            let file = &lab.node(machine).file;
            format!("{} port {}", file.public, file.operations.port())
        };
        let servers = BALANCED_MACHINES.into_iter().zip(MACHINES.map(server));
        let own: Vec<_> = servers.chain([(BALANCED_HOST, home.host.clone())]).collect();
        let haproxy = recipe::balancer(&directory, home.address, &own)?;
        let haproxy = start(&haproxy, &directory.join("haproxy.log"), home.address)?;

        let across =
            lab.network()?.lead_across(STAND_IN, &Namespace::default(), lab.public(OTHER))?;
        let stand_in = Issuer { address: across, host: lab.host(OTHER).to_owned() };
        let files = GatewayFiles {
            directory: directory.clone(),
            home: lab.name(HOME),
            region: home.clone(),
            stand_in: Some(stand_in.clone()),
            authority: authority_file.display().to_string(),
            plain_http: false,
            service: start_service(tasks).await?,
            credentials: lab.parties.client.authorization().replacen("Basic ", "", 1),
            query: Some(format!("resource={RESOURCE}&scope={SCOPE}")),
        };
        let api = free_port()?;
        let nginx = start(&files.nginx(api, "")?, &directory.join("nginx.log"), api)?;
        Ok(Self { api, home, stand_in, proxies: [haproxy, nginx] })
    }

    /// Checks that both proxies still run.
    pub(super) fn check_running(&mut self) -> Result<(), LabError> {
        Ok(self.proxies.iter_mut().try_for_each(Process::check_running)?)
    }
}

/// Starts a proxy that cannot outlive the drill, and waits until it listens.
pub(super) fn start(proxy: &Command, log: &Path, address: SocketAddr) -> Result<Process, LabError> {
    let mut command = confined_command(&Namespace::default(), None, proxy.get_program().as_ref());
    let mut process = Process::start(command.args(proxy.get_args()), log)?;
    process.wait_until_listening(address)?;
    Ok(process)
}

/// Starts a service that knows nothing of tokens. It answers with the user whom the gateway names.
async fn start_service(tasks: &mut JoinSet<()>) -> Result<SocketAddr, LabError> {
    let listener = TcpListener::bind(free_port()?).await?;
    let address = listener.local_addr()?;
    let service = Router::new().fallback(|headers: HeaderMap| async move {
        headers.get("exequatur-subject").map(|name| name.as_bytes().to_vec()).unwrap_or_default()
    });
    tasks.spawn(async move {
        // The server repeats a failed `accept`, so it never ends by itself.
        let _ = axum::serve(listener, service).await;
    });
    Ok(address)
}
