//! The audit record that precedes what a command does by itself on the node's machine: the hand-over of a
//! key, or a reading of personal data.

use exequatur_audit::Action;
use exequatur_control::{is_node_running, record_offline};
use exequatur_keystore::Secrets;
use exequatur_membership::LoadedConfig;
use exequatur_policy::operator::UnnamedOperator;
use exequatur_server::admin::{disclosures::RecordKeyHandover, status::GetStatus};

use super::{
    CliError, Exit, Files,
    connection::Connection,
    operator::person,
    run::{runtime, system_seams},
};

/// Records that secrets are about to leave the region. The node writes the record, unless it is stopped.
pub(super) fn record_share(
    files: &Files,
    configured: &LoadedConfig,
    secrets: &Secrets,
    keys: String,
) -> Result<(), CliError> {
    let record = || {
        if !is_node_running(configured)? {
            return write_record(configured, secrets, Action::ShareKey, keys);
        }
        let node = Connection::local(files);
        let own = configured.compiled.policy.region.as_str();
        let asked = node.send(&GetStatus::default())?.region;
        // The socket may belong to the node of another region, whose log would then get the record.
        if asked != own {
            let text = format_args!("the node belongs to `{asked}`: ask a node of `{own}`");
            return Err(CliError::new(Exit::Local, text));
        }
        node.send(&RecordKeyHandover { keys }).map(drop)
    };
    record().map_err(unrecorded("no key was handed over"))
}

/// Records that the personal data of some records is about to be shown. The node must be stopped.
pub(super) fn record_reading(
    configured: &LoadedConfig,
    secrets: &Secrets,
    records: String,
) -> Result<(), CliError> {
    write_record(configured, secrets, Action::ReadPersonalData, records)
        .map_err(unrecorded("nothing is shown"))
}

fn write_record(
    configured: &LoadedConfig,
    secrets: &Secrets,
    action: Action,
    target: String,
) -> Result<(), CliError> {
    let person = person().ok_or(UnnamedOperator)?;
    let seams = system_seams();
    Ok(runtime()?.block_on(record_offline(configured, secrets, &seams, &person, action, target))?)
}

fn unrecorded(outcome: &str) -> impl FnOnce(CliError) -> CliError {
    move |error| {
        let message = format!("{outcome}, because the audit log has no record of it: {error}");
        CliError { message, ..error }
    }
}
