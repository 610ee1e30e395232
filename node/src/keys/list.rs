//! `exequatur keys list`: lists the public keys and their states.

use std::io::{self, Write};

use clap::Args;
use exequatur_consensus::consensus::control::KeyStatus;
use exequatur_core::time::UnixTime;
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
revoked    its signatures are not accepted since the time shown")]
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
        let keys: Vec<ListedKey> = status.keys.into_iter().map(ListedKey::from_status).collect();
        output.result(&keys, |out| write(out, &keys))
    }
}

impl ListedKey {
    fn from_status(key: KeyStatus) -> Self {
        let (state, at) = match key.state {
            KeyState::Published => ("published", None),
            KeyState::Active => ("active", None),
            KeyState::Retired(until) => ("retired", Some(until.seconds())),
            KeyState::Revoked(since) => ("revoked", Some(since.seconds())),
        };
        let purpose = key.purpose.as_str();
        let kid = base64url(key.kid.bytes());
        Self { region: key.region, purpose, kid, state, at }
    }
}

fn write(out: &mut dyn Write, keys: &[ListedKey]) -> io::Result<()> {
    let width = keys.iter().map(|key| key.region.len()).max().unwrap_or_default().max(6);
    let purposes = keys.iter().map(|key| key.purpose.len()).max().unwrap_or_default().max(12);
    writeln!(out, "{:width$}  {:purposes$}  {:43}  STATE", "REGION", "PURPOSE", "KID")?;
    for ListedKey { region, purpose, kid, state, at } in keys {
        write!(out, "{region:width$}  {purpose:purposes$}  {kid:43}  {state}")?;
        let time = at.map(|at| rfc3339(UnixTime::from_seconds(at)));
        match (time, *state) {
            (Some(time), "retired") => writeln!(out, " until {time}")?,
            (Some(time), _) => writeln!(out, " {time}")?,
            (None, _) => writeln!(out)?,
        }
    }
    Ok(())
}
