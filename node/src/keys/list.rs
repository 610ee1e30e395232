//! `exequatur keys list`: lists the public keys and their states.

use std::io::{self, Write};

use clap::Args;
use exequatur_consensus::consensus::control::{FailoverKeyStatus, KeyStatus};
use exequatur_core::time::UnixTime;
use exequatur_keystore::Purpose;
use exequatur_ledger::{KeyState, KeyThumbprint};
use exequatur_platform::clock::rfc3339;
use exequatur_server::admin::status::GetStatus;
use exequatur_verify::jose::base64url;
use serde::Serialize;

use super::{show::show, thumbprint};
use crate::{CliError, Output, connection::Connection};

#[derive(Debug, Args)]
#[command(after_help = "\
Without KID, this command asks a running node, and lists the keys of every region.

published  other parties accept the key, but it does not sign yet. One key for access tokens always
           waits as a spare
active     the newest active key signs
retired    the key no longer signs. Its signatures are accepted until the time shown
revoked    its signatures are not accepted since the time shown

A stand-in has a `failover` key for each algorithm of the region that it serves. That key is
`waiting`, and accepted by no one, until the region is evacuated. It is retired when the stand-in's
duty ends, and the list has it for another hour.")]
pub(in super::super) struct List {
    /// Id of a key of this region. Shows its public key, and how the key store keeps it.
    #[arg(value_name = "KID", value_parser = thumbprint, allow_hyphen_values = true)]
    kid: Option<KeyThumbprint>,
    #[command(flatten)]
    connection: Connection,
}

#[derive(Serialize)]
struct ListedKey {
    region: String,
    purpose: &'static str,
    /// The region under whose issuer a failover key signs.
    #[serde(skip_serializing_if = "Option::is_none")]
    home: Option<String>,
    /// The algorithm of a failover key.
    #[serde(skip_serializing_if = "Option::is_none")]
    algorithm: Option<String>,
    kid: String,
    state: &'static str,
    /// End of a retired key's validity, or time of a revocation, in seconds since 1970.
    #[serde(skip_serializing_if = "Option::is_none")]
    at: Option<u64>,
}

impl List {
    pub(in super::super) fn run(&self, output: &mut Output<'_>) -> Result<(), CliError> {
        if let Some(kid) = &self.kid {
            return show(kid, &self.connection, output);
        }
        let status = self.connection.send(&GetStatus::default())?;
        let own = status.keys.into_iter().map(ListedKey::from_status);
        let failover = status.failover_keys.into_iter().map(ListedKey::from_failover);
        let keys: Vec<ListedKey> = own.chain(failover).collect();
        output.result(&keys, |out| write(out, &keys))
    }
}

impl ListedKey {
    fn from_status(key: KeyStatus) -> Self {
        let (state, at) = describe(key.state, "published");
        let purpose = key.purpose.as_str();
        let kid = base64url(key.kid.bytes());
        Self { region: key.region, purpose, home: None, algorithm: None, kid, state, at }
    }

    fn from_failover(key: FailoverKeyStatus) -> Self {
        let (state, at) = describe(key.state, "waiting");
        Self {
            region: key.region,
            purpose: Purpose::Failover.as_str(),
            home: Some(key.home),
            algorithm: Some(key.algorithm),
            kid: base64url(key.kid.bytes()),
            state,
            at,
        }
    }
}

/// Returns the name of a state, and its time. `unused` names the state of a key that has not signed yet.
const fn describe(state: KeyState, unused: &'static str) -> (&'static str, Option<u64>) {
    match state {
        KeyState::Published => (unused, None),
        KeyState::Active => ("active", None),
        KeyState::Retired(until) => ("retired", Some(until.seconds())),
        KeyState::Revoked(since) => ("revoked", Some(since.seconds())),
    }
}

fn write(out: &mut dyn Write, keys: &[ListedKey]) -> io::Result<()> {
    let width = keys.iter().map(|key| key.region.len()).max().unwrap_or_default().max(6);
    let purposes = keys.iter().map(|key| key.purpose.len()).max().unwrap_or_default().max(12);
    writeln!(out, "{:width$}  {:purposes$}  {:43}  STATE", "REGION", "PURPOSE", "KID")?;
    for ListedKey { region, purpose, home, algorithm, kid, state, at } in keys {
        write!(out, "{region:width$}  {purpose:purposes$}  {kid:43}  {state}")?;
        let time = at.map(|at| rfc3339(UnixTime::from_seconds(at)));
        match (time, *state) {
            (Some(time), "retired") => write!(out, " until {time}")?,
            (Some(time), _) => write!(out, " {time}")?,
            (None, _) => {}
        }
        match home.as_ref().zip(algorithm.as_ref()) {
            Some((home, algorithm)) => writeln!(out, " ({algorithm}, for {home})")?,
            None => writeln!(out)?,
        }
    }
    Ok(())
}
