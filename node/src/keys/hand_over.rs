//! The audit record that precedes each hand-over of a key.

use exequatur_keystore::KeyStore;
use exequatur_membership::LoadedConfig;
use exequatur_operator::OperatorRequestId;
use exequatur_policy::operator::Action;
use exequatur_server::node::{is_node_running, record_hand_over};

use super::super::{
    CliError, Exit,
    cluster::connection::Connection,
    run::{runtime, system_seams},
};

/// The key store whose secrets are handed over, and the log that records it.
pub(super) struct HandOverLog<'a> {
    pub(super) connection: &'a Connection,
    pub(super) configured: &'a LoadedConfig,
    pub(super) store: &'a dyn KeyStore,
}

impl HandOverLog<'_> {
    /// Records that secrets are about to leave the key store.
    pub(super) fn record_share(&self, secrets: &str, to: &str) -> Result<(), CliError> {
        self.record(Action::ShareKey, &format!("{secrets} to {to}")).map_err(unrecorded_error)
    }

    /// Records that secrets of another region are about to enter the key store.
    pub(super) fn record_take(&self, secrets: &str, from: &str) -> Result<(), CliError> {
        self.record(Action::TakeKey, &format!("{secrets} from {from}")).map_err(unrecorded_error)
    }

    /// Asks the node for the record, or writes it if the node is stopped.
    fn record(&self, action: Action, target: &str) -> Result<(), CliError> {
        let Self { connection, configured, store } = *self;
        let seams = system_seams();
        if !is_node_running(configured)? {
            let record = record_hand_over(configured, store, &seams, action, target.to_owned());
            return Ok(runtime()?.block_on(record)?);
        }
        let own = configured.compiled.policy.region.as_str();
        let asked = connection.ask(async |node| node.status().await)?.region;
        if asked != own {
            let text = format_args!("the node belongs to `{asked}`: ask a node of `{own}`");
            return Err(CliError::new(Exit::Local, text));
        }
        let id = OperatorRequestId::draw(seams.entropy.as_ref())?;
        let recorded = connection.ask(async |node| {
            if action == Action::TakeKey {
                node.take_key(id, target).await
            } else {
                node.share_key(id, target).await
            }
        });
        recorded.map(drop)
    }
}

fn unrecorded_error(mut error: CliError) -> CliError {
    error
        .message
        .insert_str(0, "no key was handed over, because the audit log has no record of it: ");
    error
}
