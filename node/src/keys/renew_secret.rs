//! `exequatur keys rotate digest` and `trailer`: create a new version of a secret of this region.

use exequatur_issuance::secrets::{DIGEST, next_version};
use serde_json::json;

use super::key_store;
use crate::{CliError, Files, Output};

pub(super) fn renew(
    name: &'static str,
    files: &Files,
    output: &mut Output<'_>,
) -> Result<(), CliError> {
    let store = key_store(&files.load_or_copy()?)?;
    let (_, secret) = next_version(store.as_ref(), name)?;
    store.create_secret(&secret)?;
    let restart = if name == DIGEST {
        "all nodes at once\nuntil then, nodes without it cannot revoke all tokens of a user or session: \
         repeat the revocations that they accept meanwhile"
    } else {
        "the nodes"
    };
    output.result(&json!({ "secret": secret }), |out| {
        writeln!(out, "made secret {secret}")?;
        writeln!(out, "copy it to every node of the region, then restart {restart}")
    })
}
