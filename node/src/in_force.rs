//! The configuration that a running node serves.
//!
//! A pipeline applies revisions over the network, and changes no file on the machines. So a command that
//! reads rules asks the node, and the region file counts only if no node runs.

use exequatur_membership::{LoadedConfig, Sources, first_error};
use exequatur_operator::manage::ShownRevision;
use exequatur_policy::config::SourceFile;
use exequatur_server::admin::revisions::{GetFederationDocument, GetRevision};

use crate::{CliError, Exit, connection::Connection};

/// The revision in force, compiled with the federation document that the node applies.
pub(crate) struct RevisionInForce {
    /// The number of the revision.
    pub(crate) revision: u64,
    /// Its content, with the machine settings that the node has started with.
    ///
    /// Its paths and addresses are those of the node's machine. Unless the connection
    /// [is local](Connection::is_local), a command must open none of them: whoever wrote the revision
    /// could otherwise make an operator's laptop send one of its files to a server.
    pub(crate) configured: LoadedConfig,
}

impl Connection {
    /// Asks the node for the revision in force, and compiles it. This opens no file, so it works in any
    /// directory, and for the role `viewer`.
    pub(crate) fn configuration_in_force(&self) -> Result<RevisionInForce, CliError> {
        let ShownRevision { revision, content, .. } = self.send(&GetRevision { number: None })?;
        let document = self.send(&GetFederationDocument {})?;
        let region = SourceFile { name: format!("revision {revision}"), text: content.region };
        let sources = self.files().sources(region, Some(document));
        let compiled = Sources { files: Some(content.files), ..sources }.compile();
        let configured = compiled.map_err(|findings| {
            let text = format_args!(
                "the node serves a revision that this program (version {}) cannot read: {}\nuse the \
                 program of the node's release, which `exequatur status` shows",
                env!("CARGO_PKG_VERSION"),
                first_error(&findings)
            );
            CliError::new(Exit::Local, text)
        })?;
        Ok(RevisionInForce { revision, configured })
    }
}
