//! The public keys that an auditor trusts, and what they say about a checkpoint.

use std::collections::{BTreeMap, BTreeSet};

use exequatur_core::time::UnixTime;
use exequatur_ledger::VerifierKey;
use serde::{Deserialize, Serialize};

use crate::{Fault, LogPath};

/// What `exequatur audit export keys` prints.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub struct KeyList {
    /// The keys of all regions.
    pub keys: Vec<KeyRow>,
}

/// A key of a region.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct KeyRow {
    /// The name of the region.
    pub region: String,
    /// The log whose checkpoints the key signs, or `None` for a key that cosigns as a witness.
    pub log: Option<String>,
    /// The verifier key (C2SP `signed-note`).
    pub key: String,
    /// What the ledger had of the log when the keys were printed.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub anchored: Option<AnchoredSize>,
}

/// The size that a log had anchored at some time.
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
pub struct AnchoredSize {
    /// The number of records.
    pub records: u64,
    /// The time.
    pub at: UnixTime,
}

/// Keys that have been read.
#[derive(Debug, Default)]
pub struct Keys {
    logs: BTreeMap<LogPath, Vec<VerifierKey>>,
    witnesses: BTreeMap<String, Vec<VerifierKey>>,
    anchored: Vec<(LogPath, AnchoredSize)>,
}

/// The reason why keys cannot be used.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[expect(missing_docs, reason = "the messages explain the variants")]
pub enum KeysError {
    #[error("a key of `{region}` is no verifier key of a {role}")]
    Malformed { region: String, role: &'static str },
    #[error("`{first}` and `{second}` have the same key")]
    Shared { first: String, second: String },
}

/// Who has cosigned a checkpoint.
pub(crate) struct Cosigners {
    /// The time of each cosignature, by region.
    pub(crate) times: BTreeMap<String, UnixTime>,
    pub(crate) witnesses: usize,
}

impl Keys {
    /// Reads keys. A region may have several for the same role.
    ///
    /// # Errors
    /// A key is malformed, has another role than its row, or belongs to two regions.
    pub fn new(rows: impl IntoIterator<Item = KeyRow>) -> Result<Self, KeysError> {
        let (mut keys, mut owners) = (Self::default(), BTreeMap::new());
        for KeyRow { region, log, key, anchored } in rows {
            let key = VerifierKey::parse(&key).filter(|key| key.is_witness() == log.is_none());
            let role = if log.is_some() { "log" } else { "witness" };
            let key = key.ok_or_else(|| KeysError::Malformed { region: region.clone(), role })?;
            let first = owners.insert(key.public_key().to_string(), region.clone());
            if let Some(first) = first.filter(|first| *first != region) {
                return Err(KeysError::Shared { first, second: region });
            }
            match log {
                Some(log) => {
                    let log = LogPath { region, log };
                    keys.anchored.extend(anchored.map(|size| (log.clone(), size)));
                    keys.logs.entry(log).or_default().push(key);
                }
                None => keys.witnesses.entry(region).or_default().push(key),
            }
        }
        Ok(keys)
    }

    pub(crate) fn logs(&self) -> BTreeSet<&LogPath> {
        self.logs.keys().collect()
    }

    pub(crate) fn anchored_size(&self, log: &LogPath) -> u64 {
        let sizes = self.anchored.iter().filter(|(of, _)| of == log);
        sizes.map(|(_, it)| it.records).max().unwrap_or_default()
    }

    /// Returns the latest time at which a log had anchored no more than `size` records.
    pub(crate) fn unchanged_at(&self, log: &LogPath, size: u64) -> Option<UnixTime> {
        let sizes = self.anchored.iter().filter(|(of, it)| of == log && it.records <= size);
        sizes.map(|(_, it)| it.at).max()
    }

    /// Checks that a log has signed a checkpoint, and that enough witnesses have cosigned it: `quorum`,
    /// or else a majority.
    pub(crate) fn verify(
        &self,
        log: &LogPath,
        note: &str,
        quorum: Option<usize>,
    ) -> Result<Cosigners, Fault> {
        let own = self.logs.get(log).ok_or(Fault::UnknownLog)?;
        if !own.iter().any(|key| key.has_signed(note)) {
            return Err(Fault::Unsigned);
        }
        let others = self.witnesses.iter().filter(|(region, _)| **region != log.region);
        if own
            .iter()
            .chain(others.clone().flat_map(|(_, keys)| keys))
            .any(|key| key.is_forged_in(note))
        {
            return Err(Fault::WrongSignature);
        }
        let times = others.clone().filter_map(|(region, keys)| {
            Some((region.clone(), keys.iter().find_map(|key| key.cosigned_at(note))?))
        });
        let (times, witnesses): (BTreeMap<_, _>, _) = (times.collect(), others.count());
        let quorum = quorum.unwrap_or((witnesses / 2 + 1).min(witnesses));
        if times.len() < quorum {
            return Err(Fault::NoQuorum { cosigners: times.len(), quorum });
        }
        Ok(Cosigners { times, witnesses })
    }
}
