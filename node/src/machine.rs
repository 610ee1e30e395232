//! The argument by which an operator selects a machine: its name, or the id of its node.

use exequatur_admin_api::model::Overview;
use exequatur_ledger::membership::NodeId;
use exequatur_policy::machine::MachineName;
use exequatur_server::admin::status::GetOverview;

use crate::{CliError, Exit, connection::Connection};

/// A node id, `NAME` or `REGION/NAME`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum MachineArgument {
    Id(NodeId),
    Name(String),
}

/// The machine that an argument selects.
pub(crate) struct SelectedMachine {
    pub(crate) node: NodeId,
    /// The words for it in a message. They have the id, which audit records name.
    pub(crate) label: String,
    /// True if it was selected by name, and has just answered.
    pub(crate) has_answered: bool,
}

impl MachineArgument {
    pub(crate) fn parse(text: &str) -> Result<Self, String> {
        if let Some(node) = NodeId::from_hex(text) {
            return Ok(Self::Id(node));
        }
        let name = text.split_once('/').map_or(text, |(_, name)| name);
        MachineName::new(name).map(|_| Self::Name(text.to_owned())).map_err(|error| {
            format!("a node id is 16 hexadecimal digits in lower case, and {error}")
        })
    }

    /// Finds the machine. For a name, the node asks all others, which may take seconds.
    pub(crate) fn select(&self, connection: &Connection) -> Result<SelectedMachine, CliError> {
        match self {
            Self::Id(node) => Ok(SelectedMachine {
                node: *node,
                label: format!("node {node}"),
                has_answered: false,
            }),
            Self::Name(text) => select_by_name(text, &connection.send(&GetOverview {})?),
        }
    }
}

impl std::fmt::Display for MachineArgument {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match self {
            Self::Id(node) => node.fmt(f),
            Self::Name(name) => f.write_str(name),
        }
    }
}

fn select_by_name(text: &str, overview: &Overview) -> Result<SelectedMachine, CliError> {
    let names = overview.names();
    let id = names
        .select(text)
        .map_err(|error| CliError::new(Exit::Refused, format_args!("nothing was done: {error}")))?;
    let node = NodeId::from_hex(id).ok_or_else(|| {
        CliError::new(Exit::Remote, format_args!("the node's answer has no valid id for `{text}`"))
    })?;
    let mut answers = overview.regions.iter().filter_map(|region| region.nodes.get(id));
    let has_answered = answers.any(Option::is_some);
    Ok(SelectedMachine { node, label: format!("{text} (node {node})"), has_answered })
}
