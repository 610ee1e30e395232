//! The connection to a node, and the arguments for it that every verb has.

use std::path::PathBuf;

use clap::Args;
use exequatur_ledger::membership::NodeId;
use exequatur_membership::resolve;
use exequatur_operator::{
    AdminClient, CallError, OperatorCredentials, OperatorEndpoint, OperatorRequestId,
};
use exequatur_platform::entropy::SystemEntropy;
use exequatur_policy::config::AdminAddress;

use super::{
    super::{CliError, Exit, Files, run::runtime},
    outcome,
};

/// Arguments that select a node.
#[derive(Debug, Args)]
pub(crate) struct Connection {
    #[command(flatten)]
    files: Files,
    #[command(flatten)]
    remote: RemoteArguments,
}

/// Arguments for a node on another machine.
#[derive(Clone, Debug, Default, Args)]
pub(crate) struct RemoteArguments {
    /// Address of the node. The default is the node of the region file.
    #[arg(long, value_name = "HOST:PORT", requires = "tls_certificate")]
    address: Option<String>,
    /// PEM file of the operator's certificate, for a connection over TCP.
    #[arg(long, value_name = "FILE", requires_all = ["tls_key", "ca"])]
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
        Self::with(files.clone(), RemoteArguments::default())
    }

    /// Selects the node of these files, or one on another machine.
    pub(crate) const fn with(files: Files, remote: RemoteArguments) -> Self {
        Self { files, remote }
    }

    /// Returns the region's files.
    pub(crate) const fn files(&self) -> &Files {
        &self.files
    }

    /// Sends a request that changes nothing.
    pub(crate) fn ask<T>(
        &self,
        call: impl AsyncFnOnce(&mut AdminClient) -> Result<T, CallError>,
    ) -> Result<T, CliError> {
        self.call(None, call)
    }

    fn call<T>(
        &self,
        id: Option<OperatorRequestId>,
        call: impl AsyncFnOnce(&mut AdminClient) -> Result<T, CallError>,
    ) -> Result<T, CliError> {
        let target = self.target()?;
        runtime()?.block_on(async {
            let connected = AdminClient::connect(&target).await;
            let mut client = connected.map_err(|error| outcome::connect_error(&error))?;
            call(&mut client).await.map_err(|error| outcome::call_error(&error, id))
        })
    }

    fn target(&self) -> Result<OperatorEndpoint, CliError> {
        if let Some(address) = &self.remote.address {
            return self.remote.tcp(address.clone());
        }
        let configured = self.files.load()?;
        match &configured.compiled.settings.listen.admin {
            AdminAddress::Unix(path) => {
                Ok(OperatorEndpoint::Unix(resolve(&configured.directory, path)))
            }
            AdminAddress::Tcp(address) => self.remote.tcp(address.to_string()),
        }
    }
}

impl RemoteArguments {
    /// Returns whether any argument names another machine.
    pub(crate) const fn is_given(&self) -> bool {
        self.address.is_some() || self.tls_certificate.is_some()
    }

    fn tcp(&self, address: String) -> Result<OperatorEndpoint, CliError> {
        match (&self.tls_certificate, &self.tls_key, &self.ca) {
            (Some(certificate), Some(private_key), Some(ca)) => {
                let credentials = OperatorCredentials {
                    certificate: certificate.clone(),
                    private_key: private_key.clone(),
                    ca: ca.clone(),
                };
                Ok(OperatorEndpoint::Tcp { address, credentials })
            }
            _ => {
                let text = format_args!(
                    "the node listens on `{address}`, where operators need a certificate: add \
                     --tls-certificate, --tls-key and --ca"
                );
                Err(CliError::new(Exit::Local, text))
            }
        }
    }
}

impl Change {
    /// Selects the node of these files, over its Unix socket.
    pub(crate) fn local(files: &Files) -> Self {
        Self { connection: Connection::local(files), request_id: None }
    }

    /// Returns the region's files.
    pub(crate) const fn files(&self) -> &Files {
        &self.connection.files
    }

    /// Returns the region's files if the node is on this machine.
    pub(super) fn local_files(&self) -> Option<&Files> {
        (!self.connection.remote.is_given()).then_some(&self.connection.files)
    }

    /// Sends a request that changes nothing to the same node.
    pub(crate) fn query<T>(
        &self,
        call: impl AsyncFnOnce(&mut AdminClient) -> Result<T, CallError>,
    ) -> Result<T, CliError> {
        self.connection.ask(call)
    }

    /// Sends a request for a change, with an id that makes it safe to repeat.
    pub(crate) fn ask<T>(
        &self,
        call: impl AsyncFnOnce(&mut AdminClient, OperatorRequestId) -> Result<T, CallError>,
    ) -> Result<T, CliError> {
        let drawn = || OperatorRequestId::draw(&SystemEntropy::default());
        let id = self.request_id.map_or_else(drawn, Ok)?;
        self.connection.call(Some(id), async |client| call(client, id).await)
    }
}

/// Reads a node's id.
pub(super) fn node_id(text: &str) -> Result<NodeId, String> {
    let none = || "a node id is 16 hexadecimal digits in lower case, and not 0".to_owned();
    NodeId::from_hex(text).ok_or_else(none)
}

fn request_id(text: &str) -> Result<OperatorRequestId, String> {
    let none = || "a request id is 32 hexadecimal digits in lower case".to_owned();
    OperatorRequestId::from_hex(text).ok_or_else(none)
}
