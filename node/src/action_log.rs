//! The audit record that precedes what a command does by itself: the hand-over of a key, or a reading
//! of personal data.

use exequatur_keystore::Secrets;
use exequatur_membership::LoadedConfig;
use exequatur_policy::operator::{Action, UnnamedOperator};
use exequatur_server::admin::{
    disclosures::{RecordKeyHandover, RecordPersonalReading},
    status::GetStatus,
};
use exequatur_server::node::{is_node_running, record_offline};

use super::{
    CliError, Exit,
    connection::Connection,
    operator::person,
    run::{runtime, system_seams},
};

const NO_KEY: &str = "no key was handed over";

/// The log of this machine's node, and the secrets that it needs.
pub(super) struct ActionLog<'a> {
    pub(super) connection: &'a Connection,
    pub(super) configured: &'a LoadedConfig,
    pub(super) secrets: &'a Secrets,
}

impl ActionLog<'_> {
    /// Records that secrets are about to leave the region.
    pub(super) fn record_share(&self, secrets: &str, to: &str) -> Result<(), CliError> {
        self.record(Action::ShareKey, &format!("{secrets} to {to}")).map_err(unrecorded(NO_KEY))
    }

    /// Records that the personal data of some records is about to be shown.
    pub(super) fn record_reading(&self, records: &str) -> Result<(), CliError> {
        self.record(Action::ReadPersonalData, records).map_err(unrecorded("nothing is shown"))
    }

    /// Asks the node for the record, or writes it if the node is stopped.
    fn record(&self, action: Action, target: &str) -> Result<(), CliError> {
        let Self { connection, configured, secrets } = *self;
        let seams = system_seams();
        if !is_node_running(configured)? {
            let person = person().ok_or(UnnamedOperator)?;
            let record =
                record_offline(configured, secrets, &seams, &person, action, target.to_owned());
            return Ok(runtime()?.block_on(record)?);
        }
        let own = configured.compiled.policy.region.as_str();
        let asked = connection.send(&GetStatus::default())?.region;
        if asked != own {
            let text = format_args!("the node belongs to `{asked}`: ask a node of `{own}`");
            return Err(CliError::new(Exit::Local, text));
        }
        let recorded = if action == Action::ReadPersonalData {
            connection.send(&RecordPersonalReading { records: target.to_owned() })
        } else {
            connection.send(&RecordKeyHandover { keys: target.to_owned() })
        };
        recorded.map(drop)
    }
}

fn unrecorded(outcome: &str) -> impl FnOnce(CliError) -> CliError {
    move |error| {
        let message = format!("{outcome}, because the audit log has no record of it: {error}");
        CliError { message, ..error }
    }
}
