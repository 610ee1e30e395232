//! The configuration that a running node serves.
//!
//! A pipeline applies revisions over the network, and changes no file on the machines. So a command that
//! reads rules asks the node, and the region file counts only if no node runs.

use std::path::PathBuf;

use clap::Args;
use exequatur_admin_api::model::ShownRevision;
use exequatur_membership::{LoadedConfig, Sources, first_error};
use exequatur_policy::{config::SourceFile, federation::FederationDocument};
use exequatur_server::admin::revisions::{GetFederationDocument, GetRevision};

use crate::{
    CliError, Exit,
    apply::describe_share,
    connection::Connection,
    files::{CheckedFiles, compile, read},
    operator::note,
};

/// Arguments of a command that reads the region's rules.
#[derive(Clone, Debug, Args)]
pub(crate) struct RulesArguments {
    /// Use the region file although a node runs, for example to try a change before you apply it. The
    /// default is the revision in force.
    #[arg(long)]
    pub(crate) from_file: bool,
    /// The output of `exequatur config show --federation`, for the region file. This implies
    /// --from-file. The default is the document of the node.
    #[arg(long, value_name = "FILE")]
    pub(crate) federation: Option<PathBuf>,
    #[command(flatten)]
    pub(crate) connection: Connection,
}

/// The rules that a command works with.
pub(crate) struct Rules {
    pub(crate) configured: LoadedConfig,
    /// The number of the revision in force, or `None` if the rules are those of the region file.
    pub(crate) revision: Option<u64>,
    /// False for a file without a federation document, which knows neither other regions nor stand-ins.
    pub(crate) has_document: bool,
}

/// The revision in force, compiled with the federation document that the node applies.
pub(crate) struct RevisionInForce {
    /// The number of the revision.
    pub(crate) revision: u64,
    /// The share of the candidate that is being tried at the same time, in hundredths of a percent.
    pub(crate) candidate_share: Option<u16>,
    /// Its content, with the machine settings that the node has started with.
    ///
    /// Its paths and addresses are those of the node's machine. Unless the connection [is
    /// local](Connection::is_local), a command must open none of them: the author of the revision
    /// could otherwise make an operator's laptop send one of its files to a server.
    pub(crate) configured: LoadedConfig,
}

impl Connection {
    /// Asks the node for the revision in force, and compiles it. This opens no file, so it works in any
    /// directory, and for the role `viewer`.
    pub(crate) fn configuration_in_force(&self) -> Result<RevisionInForce, CliError> {
        let ShownRevision { revision, content, candidate_share } =
            self.send(&GetRevision { number: None })?;
        let document = self.send(&GetFederationDocument {})?;
        let region = SourceFile { name: format!("revision {revision}"), text: content.region };
        let sources = self.files().sources(region, Some(document));
        let compiled = Sources { files: Some(content.files), ..sources }.compile();
        let configured = compiled.map_err(|findings| {
            let text = format_args!(
                "the node serves a revision that this program (version {}) cannot read: {}\nuse the \
                 program of the node's release",
                env!("CARGO_PKG_VERSION"),
                first_error(&findings)
            );
            CliError::new(Exit::Local, text)
        })?;
        Ok(RevisionInForce { revision, candidate_share, configured })
    }
}

impl RulesArguments {
    /// Returns whether the rules come from a node.
    pub(crate) fn asks_node(&self) -> bool {
        !self.from_file && self.federation.is_none() && !self.connection.is_stopped()
    }

    /// Returns the revision in force, or else the region file, and says which on standard error.
    ///
    /// # Errors
    /// A node that does not answer is an error, because the file may be out of date.
    pub(crate) fn load(&self) -> Result<Rules, CliError> {
        if self.asks_node() { self.load_revision() } else { self.load_file() }
    }

    fn load_revision(&self) -> Result<Rules, CliError> {
        let with_way_out = |error: CliError| {
            let message = format!(
                "the revision in force cannot be read: {error}\nto use the region file instead, which \
                 may be out of date, run the command with --from-file and without --address"
            );
            CliError { message, ..error }
        };
        let RevisionInForce { revision, candidate_share, configured } =
            self.connection.configuration_in_force().map_err(with_way_out)?;
        let candidate = candidate_share
            .filter(|share| *share > 0)
            .map(|share| format!(", and not the candidate that {}", describe_share(share)));
        note(&format!(
            "using revision {revision}, which is in force in {}{}",
            configured.compiled.policy.region,
            candidate.unwrap_or_default()
        ));
        Ok(Rules { configured, revision: Some(revision), has_document: true })
    }

    fn load_file(&self) -> Result<Rules, CliError> {
        let files = self.connection.files();
        let sources = if self.federation.is_none() && !self.connection.is_local() {
            let region = read(&files.config)?;
            files.sources(region, Some(self.connection.send(&GetFederationDocument {})?))
        } else {
            CheckedFiles { files: files.clone(), federation: self.federation.clone() }.read()?
        };
        let has_document = sources.federation.is_some();
        let configured = compile(sources)?;
        let why = if self.from_file || self.federation.is_some() {
            ""
        } else {
            ", because no node runs here. For the revision in force, add --address"
        };
        note(&format!("using the file `{}`{why}", files.config.display()));
        Ok(Rules { configured, revision: None, has_document })
    }
}

impl Rules {
    /// Returns the federation document, if there is one.
    pub(crate) fn document(&self) -> Option<FederationDocument> {
        self.has_document.then(|| self.configured.compiled.federation.clone())
    }
}
