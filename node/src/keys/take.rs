//! `exequatur keys take`: imports a key that another region shares with this one.

use std::path::PathBuf;

use clap::Args;
use exequatur_cluster::identity::{
    HandoverError, check_share, check_stand_in_share, open_share, open_stand_in, read_document,
};
use exequatur_core::region::{RegionId, RegionNumber};
use exequatur_exchange::seal::StandInShare;
use exequatur_issuance::secrets::{
    OFFERED, border, next_version, stand_in_digest, stand_in_pairwise,
};
use exequatur_keystore::{KeyStore, Secret32};
use exequatur_membership::Membership;
use serde_json::json;

use super::{
    super::action_log::ActionLog,
    super::{CliError, Exit, Output, connection::Connection},
    file_refused_error, key_store,
};

#[derive(Debug, Args)]
#[command(after_help = "\
`exequatur keys share` writes the file in the other region. Copy the secrets to every node of this
region, and restart these nodes before those of the other region. Importing the same file twice
changes no secret.

The audit log records the hand-over first (`take_key`). Without that record, nothing is imported.

Example:
  exequatur keys take eu-us.key --config region.toml")]
pub(in super::super) struct Take {
    /// The file that the other region made.
    key: PathBuf,
    #[command(flatten)]
    connection: Connection,
}

impl Take {
    pub(in super::super) fn run(&self, output: &mut Output<'_>) -> Result<(), CliError> {
        let configured = self.connection.files().load_or_copy()?;
        let membership = Membership::from_config(&configured)?;
        let frame = read_document(&self.key)?;
        let (federation, here) = (membership.federation(), membership.number);
        let refused = |error: HandoverError| file_refused_error(&self.key, &error);
        let key_store = || {
            let store = key_store(&configured)?;
            let offered = store.secret(OFFERED)?;
            Ok::<_, CliError>((store, offered.ok_or_else(|| refused(HandoverError::OtherOffer))?))
        };
        let record = |store: &dyn KeyStore, secrets: &str, source: &RegionId| {
            let log = ActionLog { connection: &self.connection, configured: &configured, store };
            log.record_take(secrets, source.as_str())
        };
        // If the file is neither, report the error for the more common kind.
        if StandInShare::open(&frame).is_ok() {
            let share = check_stand_in_share(&frame, federation, here);
            let (handover, source) = share.map_err(refused)?;
            let (store, offered) = key_store()?;
            let (pairwise, digests) = open_stand_in(&handover, &offered).map_err(refused)?;
            let number = handover.route.source;
            let families = format!("{}, {}", stand_in_pairwise(number), stand_in_digest(number));
            record(store.as_ref(), &families, source)?;
            return store_stand_in_secrets(
                output,
                store.as_ref(),
                source,
                number,
                &pairwise,
                &digests,
            );
        }
        let (handover, source) = check_share(&frame, federation, here).map_err(refused)?;
        let (store, offered) = key_store()?;
        let secret = open_share(&handover, &offered).map_err(refused)?;
        let route = handover.route;
        let name = format!("{}{}", border(route.source, route.reader), route.version);
        record(store.as_ref(), &name, source)?;
        let taken = keep(store.as_ref(), &name, &secret, || {
            format!("have `{source}` share a new one with `exequatur keys share --renew`")
        })?;
        report(output, source, &name, taken, &format!("secret {name} of"))
    }
}

/// Stores the secrets for standing in for a region. The newest key creates the pseudonyms.
fn store_stand_in_secrets(
    output: &mut Output<'_>,
    store: &dyn KeyStore,
    source: &RegionId,
    number: RegionNumber,
    pairwise: &Secret32,
    digests: &[Secret32],
) -> Result<(), CliError> {
    let mut taken = false;
    // Digests first: they identify blocked users.
    for digest in digests {
        taken |= keep_next(store, &stand_in_digest(number), digest)?;
    }
    let family = stand_in_pairwise(number);
    taken |= keep_next(store, &family, pairwise)?;
    report(output, source, &family, taken, "the secrets for standing in for")
}

/// Reports a secret. `taken` is false if the key store already had it.
fn report(
    output: &mut Output<'_>,
    source: &RegionId,
    secret: &str,
    taken: bool,
    what: &str,
) -> Result<(), CliError> {
    let done = json!({ "region": source.as_str(), "secret": secret, "taken": taken });
    let outcome = if taken { "imported" } else { "already had" };
    output.result(&done, |out| writeln!(out, "{outcome} {what} `{source}`"))
}

/// Stores a secret as the next version of its family, unless it is already there. Returns true if
/// it was new.
fn keep_next(store: &dyn KeyStore, family: &str, secret: &Secret32) -> Result<bool, CliError> {
    let (next, name) = next_version(store, family)?;
    for version in 1..next.number() {
        let known = store.secret(&format!("{family}{version}"))?;
        if known.is_some_and(|known| known.expose() == secret.expose()) {
            return Ok(false);
        }
    }
    store.keep_secret(&name, secret)?;
    Ok(true)
}

/// Stores a secret. Returns true if it was new. If it exists with another value, the error contains
/// `way_out`.
fn keep(
    store: &dyn KeyStore,
    name: &str,
    secret: &Secret32,
    way_out: impl Fn() -> String,
) -> Result<bool, CliError> {
    match store.secret(name)? {
        None => {
            store.keep_secret(name, secret)?;
            Ok(true)
        }
        Some(present) if present.expose() == secret.expose() => Ok(false),
        Some(_) => {
            let text = format_args!("the key store has a different `{name}`: {}", way_out());
            Err(CliError::new(Exit::Local, text))
        }
    }
}
