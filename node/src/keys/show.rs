//! `exequatur keys list KID`: shows details of one key.

use exequatur_ledger::KeyThumbprint;
use exequatur_server::admin::keys::{DescribeKey, find_key};

use super::key_store;
use crate::{CliError, Output, connection::Connection};

/// Shows what the key store knows of a key. On the machine, the node may be stopped.
pub(super) fn show(
    kid: &KeyThumbprint,
    node: &Connection,
    output: &mut Output<'_>,
) -> Result<(), CliError> {
    let shown = if node.is_local() {
        find_key(key_store(&node.files().load_or_copy()?)?.as_ref(), kid)?
    } else {
        node.send(&DescribeKey { kid: *kid })?
    };
    output.result(&shown, |out| {
        writeln!(out, "purpose     {}", shown.purpose)?;
        writeln!(out, "made        {}", shown.made)?;
        writeln!(out, "kept in     {}", shown.kept_in)?;
        let attributes = shown.attributes.join(", ");
        let attributes = if attributes.is_empty() { "none" } else { &attributes };
        writeln!(out, "attributes  {attributes}")?;
        writeln!(out, "public key  {}", shown.jwk)
    })
}
