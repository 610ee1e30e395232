//! Recognises a node that only `exequatur recover` can bring back, so that no command names `init` for it.

use exequatur_membership::{
    InitialiseError, LoadedConfig, RegisterError, check_unused_ledger, location, log_binding,
    node_id,
};
use exequatur_store::{OpenError, OpenMode};

use super::{CliError, Exit};

/// Fails if the database shows that this machine's node is removed, or does not know a node that has run.
///
/// This only chooses the advice. What cannot be read passes, because the caller reports that itself, and a
/// node checks its registration when it starts.
pub(crate) async fn check_node_is_known(configured: &LoadedConfig) -> Result<(), CliError> {
    let Ok(node) = node_id(configured) else { return Ok(()) };
    let has_run = matches!(check_unused_ledger(configured), Err(InitialiseError::EmptyDatabase));
    let place = location(&configured.compiled.settings, &configured.directory);
    let binding = log_binding(&configured.compiled.policy.region, node);
    let store = match exequatur_store::open(&place, &binding, OpenMode::Read).await {
        Ok(store) => store,
        Err(OpenError::Missing { .. }) if has_run => {
            return Err(InitialiseError::EmptyDatabase.into());
        }
        Err(OpenError::NoLog { location }) if has_run => {
            let text = format!(
                "this machine's node has run, but the database `{location}` does not know it: check \
                 `store.url`. If the region was recovered without this machine, or its database was \
                 restored, run `exequatur recover`"
            );
            return Err(CliError::new(Exit::Local, text));
        }
        Err(_) => return Ok(()),
    };
    let rows = store.registrations().await.unwrap_or_default();
    store.close().await;
    if rows.iter().any(|row| row.node == node.bits() && row.document.is_empty()) {
        return Err(RegisterError::Removed.into());
    }
    Ok(())
}
