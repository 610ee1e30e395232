//! The connection to a node, and the arguments for it that every verb has.

use std::{io::ErrorKind, os::unix::net::UnixStream, path::PathBuf, time::Duration};

use clap::Args;
use exequatur_core::region::RegionId;
use exequatur_ledger::membership::NodeId;
use exequatur_membership::admin_socket;
use exequatur_operator::{
    AdminClient, AdminRequest, CallError, Cause, OperatorCredentials, OperatorEndpoint,
    OperatorRequestId, Receipt, RecordedRequest,
    manage::{Plan, Source},
};
use exequatur_platform::entropy::SystemEntropy;
use exequatur_policy::operator::Permission;
use exequatur_server::admin::{
    revisions::{CompareRevision, PlanRevision},
    status::GetOperator,
};
use tokio::time::sleep;

use crate::{CliError, Files, operator::given_name, outcome, run::runtime};

/// Arguments that select a node.
#[derive(Clone, Debug, Args)]
pub(crate) struct Connection {
    #[command(flatten)]
    files: Files,
    #[command(flatten)]
    remote: RemoteArguments,
}

/// Arguments for a node on another machine.
#[derive(Clone, Debug, Default, Args)]
pub(crate) struct RemoteArguments {
    /// Address of the node (`listen.admin`). The default is the socket in the state directory.
    #[arg(long, value_name = "HOST:PORT", requires = "tls_certificate")]
    address: Option<String>,
    /// PEM file of the operator's certificate, for a connection over TCP.
    #[arg(long, value_name = "FILE", requires_all = ["address", "tls_key", "ca"])]
    tls_certificate: Option<PathBuf>,
    /// PEM file of its private key.
    #[arg(long, value_name = "FILE", requires = "tls_certificate")]
    tls_key: Option<PathBuf>,
    /// PEM file of the certificate authority of the node.
    #[arg(long, value_name = "FILE", requires = "tls_certificate")]
    ca: Option<PathBuf>,
}

/// Arguments of a request that changes something.
#[derive(Debug, Args)]
pub(crate) struct Change {
    #[command(flatten)]
    connection: Connection,
    /// Repeat a request whose outcome is unknown. The error message names its id. The same node
    /// does not apply a request twice.
    #[arg(long, value_name = "ID", value_parser = request_id)]
    request_id: Option<OperatorRequestId>,
}

impl Connection {
    /// Selects the node of these files, over its Unix socket.
    pub(crate) fn local(files: &Files) -> Self {
        Self { files: files.clone(), remote: RemoteArguments::default() }
    }

    /// Selects the node of these files, or the one that `remote` names.
    pub(crate) fn new(files: &Files, remote: &RemoteArguments) -> Self {
        Self { files: files.clone(), remote: remote.clone() }
    }

    /// Returns whether the node is on this machine.
    pub(crate) const fn is_local(&self) -> bool {
        self.remote.address.is_none()
    }

    /// Returns whether the node is on this machine, and does not listen.
    pub(crate) fn is_stopped(&self) -> bool {
        // No node listens on a path that is too long for a socket.
        let stopped = [ErrorKind::NotFound, ErrorKind::ConnectionRefused, ErrorKind::InvalidInput];
        let connect = || UnixStream::connect(admin_socket(&self.files.state_directory()));
        self.is_local() && connect().is_err_and(|error| stopped.contains(&error.kind()))
    }

    /// Sends a request, and returns its reply.
    pub(crate) fn send<R: AdminRequest>(&self, request: &R) -> Result<R::Reply, CliError> {
        self.ask(async |node| node.send(request).await)
    }

    /// Returns what a source would change. The node also checks the source if the operator may apply it.
    pub(crate) fn plan(&self, source: Source) -> Result<Plan, CliError> {
        if self.send(&GetOperator {})?.may(Permission::Deploy) {
            return self.send(&PlanRevision { source });
        }
        self.send(&CompareRevision { source })
    }

    /// Returns the region's files.
    pub(crate) const fn files(&self) -> &Files {
        &self.files
    }

    /// Sends several requests over one connection.
    pub(crate) fn ask<T>(
        &self,
        call: impl AsyncFnMut(&AdminClient) -> Result<T, CallError>,
    ) -> Result<T, CliError> {
        self.call(None, call)
    }

    fn call<T>(
        &self,
        id: Option<OperatorRequestId>,
        mut call: impl AsyncFnMut(&AdminClient) -> Result<T, CallError>,
    ) -> Result<T, CliError> {
        let target = self.target();
        runtime()?.block_on(async {
            let name = given_name();
            let connected = AdminClient::connect(&target, name.as_deref()).await;
            let client = connected.map_err(|error| outcome::connect_error(&error))?;
            let answer = within_rate(async || call(&client).await).await;
            answer.map_err(|error| outcome::call_error(&error, id))
        })
    }

    fn target(&self) -> OperatorEndpoint {
        let RemoteArguments { address, tls_certificate, tls_key, ca } = self.remote.clone();
        // The parser of the arguments accepts all of them or none.
        match address.zip(tls_certificate).zip(tls_key.zip(ca)) {
            Some(((address, certificate), (private_key, ca))) => {
                let credentials = OperatorCredentials { certificate, private_key, ca };
                OperatorEndpoint::Tcp { address, credentials }
            }
            None => OperatorEndpoint::Unix(admin_socket(&self.files.state_directory())),
        }
    }
}

/// Repeats a call for a few seconds while the node refuses it because of the operator's rate limit.
/// A command makes several calls, and a script several commands.
pub(crate) async fn within_rate<T>(
    mut call: impl AsyncFnMut() -> Result<T, CallError>,
) -> Result<T, CallError> {
    const PAUSE: Duration = Duration::from_millis(250);
    for _ in 0..20 {
        match call().await {
            Err(error) if error.cause() == Some(Cause::RateLimited) => sleep(PAUSE).await,
            answer => return answer,
        }
    }
    call().await
}

impl Change {
    /// Selects the node of these files, over its Unix socket.
    pub(crate) fn local(files: &Files) -> Self {
        Self { connection: Connection::local(files), request_id: None }
    }

    /// Returns the connection for requests that change nothing.
    pub(crate) const fn connection(&self) -> &Connection {
        &self.connection
    }

    /// Sends a request for a change, with an id that makes it safe to repeat.
    pub(crate) fn send<R: RecordedRequest>(
        &self,
        request: &R,
    ) -> Result<Receipt<R::Reply>, CliError> {
        let drawn = || OperatorRequestId::draw(&SystemEntropy::default());
        let id = self.request_id.map_or_else(drawn, Ok)?;
        self.connection.call(Some(id), async |node| node.send_with_id(Some(id), request).await)
    }
}

/// Reads a node's id.
pub(crate) fn node_id(text: &str) -> Result<NodeId, String> {
    let none = || "a node id is 16 hexadecimal digits in lower case, and not 0".to_owned();
    NodeId::from_hex(text).ok_or_else(none)
}

/// Reads the name of a region.
pub(crate) fn region(text: &str) -> Result<RegionId, String> {
    RegionId::new(text).map_err(|error| error.to_string())
}

fn request_id(text: &str) -> Result<OperatorRequestId, String> {
    let none = || "a request id is 32 hexadecimal digits in lower case".to_owned();
    OperatorRequestId::from_hex(text).ok_or_else(none)
}
