//! The connection to a node, and the arguments for it that every verb has.

use std::{
    env, ffi::OsString, io::ErrorKind, os::unix::net::UnixStream, path::PathBuf, time::Duration,
};

use clap::Args;
use exequatur_admin_api::{
    AdminClient, AdminRequest, CallError, Cause, OperatorCredentials, OperatorEndpoint,
    OperatorRequestId, Receipt, RecordedRequest,
    model::{Plan, Source},
};
use exequatur_core::region::RegionId;
use exequatur_ledger::membership::NodeId;
use exequatur_membership::admin_socket;
use exequatur_platform::entropy::SystemEntropy;
use exequatur_policy::{operator::Permission, revision::RevisionContent};
use exequatur_server::admin::{
    revisions::{GetFederationDocument, GetPlanBasis, PlanRevision},
    status::GetOperator,
    subjects::ListProviders,
};
use tokio::time::sleep;

use crate::{
    CliError, Exit, Files, files::default_config, operator::given_name, outcome, run::runtime,
};

/// The variable that takes the place of `--address`.
pub(crate) const ADDRESS_VARIABLE: &str = "EXEQUATUR_ADDRESS";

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
    /// Address of the node (`listen.admin`). The default is $EXEQUATUR_ADDRESS, or else the socket in the
    /// state directory.
    #[arg(long, value_name = "HOST:PORT")]
    address: Option<String>,
    /// PEM file of the operator's certificate, for a connection over TCP. The default is
    /// $EXEQUATUR_TLS_CERTIFICATE.
    #[arg(long, value_name = "FILE")]
    tls_certificate: Option<PathBuf>,
    /// PEM file of its private key. The default is $EXEQUATUR_TLS_KEY.
    #[arg(long, value_name = "FILE")]
    tls_key: Option<PathBuf>,
    /// PEM file of the certificate authority of the node. The default is $EXEQUATUR_CA.
    #[arg(long, value_name = "FILE")]
    ca: Option<PathBuf>,
    #[arg(skip)]
    ignores_environment: bool,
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
    /// Selects the node of these files, over its Unix socket, whatever the environment says.
    pub(crate) fn local(files: &Files) -> Self {
        let remote = RemoteArguments { ignores_environment: true, ..RemoteArguments::default() };
        Self { files: files.clone(), remote }
    }

    /// Returns whether the node is on this machine.
    pub(crate) fn is_local(&self) -> bool {
        self.remote.address().is_none()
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

    /// Returns what a source would change. If the operator may apply it, the node compares and checks it. For
    /// any other operator, this process compares.
    pub(crate) fn plan(&self, source: Source) -> Result<Plan, CliError> {
        let may_deploy = self.send(&GetOperator {})?.may(Permission::Deploy);
        let content = match source {
            Source::Files { content, .. } if !may_deploy => content,
            source @ (Source::Files { .. } | Source::Revision(_)) => {
                return self.send(&PlanRevision { source });
            }
        };
        self.plan_here(content, false)
    }

    /// Compares a content with the revision in force in this process. With `is_rollback`, it is that of an
    /// earlier revision.
    pub(crate) fn plan_here(
        &self,
        content: RevisionContent,
        is_rollback: bool,
    ) -> Result<Plan, CliError> {
        let basis = self.send(&GetPlanBasis {})?;
        let document = self.send(&GetFederationDocument {})?;
        let periods = self.send(&ListProviders {})?.periods;
        let plan = if is_rollback {
            basis.plan_rollback(content, document, &periods)
        } else {
            basis.plan(content, document, &periods)
        };
        plan.map_err(|error| {
            let exit = if error.cause == Cause::Local { Exit::Local } else { Exit::Refused };
            CliError::new(exit, error.message)
        })
    }

    /// Returns the options that select the same files and node, each after a space, for a command that a
    /// message suggests. The certificate is left out, because that command may need another role.
    pub(crate) fn options(&self) -> String {
        let Files { config, state } = &self.files;
        let config = Some(config).filter(|config| **config != default_config());
        let options = [
            ("config", config.map(|path| path.display().to_string())),
            ("state", state.as_ref().map(|path| path.display().to_string())),
            ("address", self.remote.address.clone()),
        ];
        let mut text = String::new();
        for (name, value) in options {
            text.extend(
                value.map(|value| format!(" --{name} {}", exequatur_core::shell::word(&value))),
            );
        }
        text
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
        runtime()?.block_on(async {
            let client = self.connect().await?;
            let answer = within_rate(async || call(&client).await).await;
            answer.map_err(|error| outcome::call_error(&error, id))
        })
    }

    /// Opens a connection, for a command that sends many requests.
    pub(crate) async fn connect(&self) -> Result<AdminClient, CliError> {
        let connected = AdminClient::connect(&self.target()?, given_name().as_deref()).await;
        connected.map_err(|error| outcome::connect_error(&error))
    }

    fn target(&self) -> Result<OperatorEndpoint, CliError> {
        let Some(address) = self.remote.address() else {
            return Ok(OperatorEndpoint::Unix(admin_socket(&self.files.state_directory())));
        };
        let file = |given: &Option<PathBuf>, option: &str, name: &str| {
            given.clone().or_else(|| variable(name).map(PathBuf::from)).ok_or_else(|| {
                let text = format_args!("a connection to `{address}` needs {option}, or {name}");
                CliError::new(Exit::Local, text)
            })
        };
        let RemoteArguments { tls_certificate, tls_key, ca, .. } = &self.remote;
        let credentials = OperatorCredentials {
            certificate: file(tls_certificate, "--tls-certificate", "EXEQUATUR_TLS_CERTIFICATE")?,
            private_key: file(tls_key, "--tls-key", "EXEQUATUR_TLS_KEY")?,
            ca: file(ca, "--ca", "EXEQUATUR_CA")?,
        };
        Ok(OperatorEndpoint::Tcp { address, credentials })
    }
}

impl RemoteArguments {
    /// Returns the address of the node, unless it is on this machine.
    fn address(&self) -> Option<String> {
        let inherited = variable(ADDRESS_VARIABLE).filter(|_| !self.ignores_environment);
        self.address.clone().or_else(|| Some(inherited?.to_string_lossy().into_owned()))
    }
}

/// Returns a variable of the environment. An empty one counts as unset, so that `NAME= exequatur …` works.
pub(crate) fn variable(name: &str) -> Option<OsString> {
    env::var_os(name).filter(|value| !value.is_empty())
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
    /// Sends changes to a node, each with a new id.
    pub(crate) fn at(connection: &Connection) -> Self {
        Self { connection: connection.clone(), request_id: None }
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
        self.run(async |node, id| node.send_with_id(Some(id), request).await)
    }

    /// Runs a command over one connection. It sends its one change with the given id.
    pub(crate) fn run<T>(
        &self,
        mut command: impl AsyncFnMut(&AdminClient, OperatorRequestId) -> Result<T, CallError>,
    ) -> Result<T, CliError> {
        let drawn = || OperatorRequestId::draw(&SystemEntropy::default());
        // The id is drawn before the first attempt, so every retry has the same one and the node
        // applies the change only once.
        let id = self.request_id.map_or_else(drawn, Ok)?;
        self.connection.call(Some(id), async |node| command(node, id).await)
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
