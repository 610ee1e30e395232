//! `exequatur keys rotate digest` and `trailer`: create a new version of a secret of this region.

use exequatur_issuance::secrets::{DIGEST, VERSIONS_MAX, next_version};
use exequatur_keystore::Secret32;
use exequatur_membership::StoredSecrets;
use serde_json::json;

use super::key_store;
use crate::{
    CliError, Exit, Files, Output,
    run::{runtime, system_seams},
};

pub(super) fn renew(
    name: &'static str,
    files: &Files,
    output: &mut Output<'_>,
) -> Result<(), CliError> {
    let (configured, runtime, entropy) =
        (files.load_or_copy()?, runtime()?, system_seams().entropy);
    let store = key_store(&configured)?;
    let stored = runtime.block_on(StoredSecrets::read(&configured))?;
    let mut secrets = stored.open(store.as_ref())?;
    let secret = next_version(&secrets, name).ok_or_else(|| {
        CliError::new(
            Exit::Local,
            format_args!("`{name}` has {VERSIONS_MAX} versions, and can have no more"),
        )
    })?;
    secrets.add(&secret, Secret32::generate(entropy.as_ref())?);
    runtime.block_on(stored.replace(&secrets, store.as_ref(), entropy.as_ref()))?;
    let restart = if name == DIGEST {
        "all nodes at once\nuntil then, nodes without it cannot revoke all tokens of a user or session: \
         repeat the revocations that they accept meanwhile"
    } else {
        "the nodes"
    };
    output.result(&json!({ "secret": secret }), |out| {
        writeln!(out, "made secret {secret}")?;
        writeln!(out, "make a new backup with `exequatur keys back-up`, and restart {restart}")
    })
}
