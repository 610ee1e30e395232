//! The public keys that an auditor trusts, and what they say about a checkpoint.

use std::{
    collections::{BTreeMap, BTreeSet},
    ops::Range,
};

use exequatur_core::time::UnixTime;
use exequatur_ledger::{VerifierKey, default_quorum};
use serde::{Deserialize, Serialize};

use crate::{Fault, LogPath};

/// What `exequatur audit export keys` prints.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub struct KeyList {
    /// The keys of all logs, and those of the present witnesses.
    pub keys: Vec<KeyRow>,
    /// The keys of regions that are no longer witnesses. They are apart from `keys`, so that no verifier
    /// demands their cosignatures on new checkpoints.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub former_witnesses: Vec<KeyRow>,
    /// The keys that verify nothing, even if an earlier list has them.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub revoked: Vec<KeyRow>,
    /// The times in which stand-ins could sign under the regions' issuers.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub failover_windows: Vec<WindowRow>,
}

/// A time in which a stand-in could sign tokens under a region's issuer. Only the stand-in's logs have
/// those tokens.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct WindowRow {
    /// The name of the region.
    pub region: String,
    /// The first second.
    pub since: UnixTime,
    /// The name of the stand-in.
    pub stand_in: String,
    /// The last second, or `None` if no end was known when the keys were printed.
    #[serde(default)]
    pub until: Option<UnixTime>,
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
    /// A time at which the ledger did not have the log yet.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub began_after: Option<UnixTime>,
}

/// The size that a log had anchored at some time.
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
pub struct AnchoredSize {
    /// The number of records.
    pub records: u64,
    /// The time.
    pub at: UnixTime,
}

/// The parsed and checked keys, by log and by witness.
#[derive(Debug, Default)]
pub struct Keys {
    logs: BTreeMap<LogPath, Vec<VerifierKey>>,
    witnesses: BTreeMap<String, Vec<VerifierKey>>,
    former_witnesses: BTreeMap<String, Vec<VerifierKey>>,
    revoked: Vec<VerifierKey>,
    anchored: Vec<(LogPath, AnchoredSize)>,
    /// The earliest `began_after` of each log. A row without one makes it `None`.
    began_after: BTreeMap<LogPath, Option<UnixTime>>,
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

/// The regions that have cosigned a checkpoint.
pub(crate) struct Cosigners {
    /// The time of each region's latest cosignature.
    pub(crate) times: BTreeMap<String, UnixTime>,
    pub(crate) witnesses: usize,
}

impl KeyList {
    /// Returns the P-256 keys of logs in `keys` once more, in the type for ECDSA that other programs read.
    #[must_use]
    pub fn ecdsa_keys(&self) -> Vec<KeyRow> {
        let recode = |row: &KeyRow| {
            Some(KeyRow { key: VerifierKey::parse(&row.key)?.to_ecdsa()?, ..row.clone() })
        };
        self.keys.iter().filter_map(recode).collect()
    }
}

impl WindowRow {
    /// Returns the windows of several lists in order, each once and with its latest known end. With a
    /// period, returns only those that overlap it.
    #[must_use]
    pub fn from_lists(lists: &[KeyList], period: Option<&Range<UnixTime>>) -> Vec<Self> {
        let mut ends = BTreeMap::new();
        for row in lists.iter().flat_map(|list| &list.failover_windows) {
            let end = ends.entry((&row.region, row.since, &row.stand_in)).or_insert(row.until);
            *end = row.until.max(*end);
        }
        let rows = ends.into_iter().map(|((region, since, stand_in), until)| Self {
            region: region.clone(),
            since,
            stand_in: stand_in.clone(),
            until,
        });
        rows.filter(|row| {
            period.is_none_or(|period| {
                row.since < period.end && row.until.is_none_or(|until| period.start <= until)
            })
        })
        .collect()
    }
}

impl KeyRow {
    fn parse(&self) -> Result<VerifierKey, KeysError> {
        let key =
            VerifierKey::parse(&self.key).filter(|key| key.is_witness() == self.log.is_none());
        let role = if self.log.is_some() { "log" } else { "witness" };
        key.ok_or_else(|| KeysError::Malformed { region: self.region.clone(), role })
    }
}

impl Keys {
    /// Reads keys. A region may have several for the same role.
    ///
    /// # Errors
    /// A key is malformed, has another role than its row, or belongs to two regions.
    pub fn new(rows: impl IntoIterator<Item = KeyRow>) -> Result<Self, KeysError> {
        Self::from_lists(&[KeyList { keys: rows.into_iter().collect(), ..KeyList::default() }])
    }

    /// Reads several lists as one. A key that one of them names as revoked is left out of all.
    ///
    /// # Errors
    /// As for [`Self::new`].
    pub fn from_lists(lists: &[KeyList]) -> Result<Self, KeysError> {
        let mut keys = Self::default();
        let mut revoked = BTreeSet::new();
        for row in lists.iter().flat_map(|list| &list.revoked) {
            let key = row.parse()?;
            revoked.insert((&row.region, *key.public_key()));
            keys.revoked.push(key);
        }
        let present = lists.iter().flat_map(|list| &list.keys).map(|row| (row, false));
        let former = lists.iter().flat_map(|list| &list.former_witnesses).map(|row| (row, true));
        let mut owners = BTreeMap::new();
        for (row, is_former) in present.chain(former) {
            let key = row.parse()?;
            if revoked.contains(&(&row.region, *key.public_key())) {
                continue;
            }
            let region = row.region.clone();
            let first = owners.insert(*key.public_key(), region.clone());
            // One signature would otherwise count for two regions, and could make a quorum alone.
            if let Some(first) = first.filter(|first| *first != region) {
                return Err(KeysError::Shared { first, second: region });
            }
            match (row.log.clone(), is_former) {
                (Some(log), false) => {
                    let log = LogPath { region, log };
                    keys.anchored.extend(row.anchored.map(|size| (log.clone(), size)));
                    let earliest = keys.began_after.entry(log.clone()).or_insert(row.began_after);
                    *earliest = row.began_after.min(*earliest);
                    keys.logs.entry(log).or_default().push(key);
                }
                (Some(_), true) => return Err(KeysError::Malformed { region, role: "witness" }),
                (None, false) => keys.witnesses.entry(region).or_default().push(key),
                (None, true) => keys.former_witnesses.entry(region).or_default().push(key),
            }
        }
        Ok(keys)
    }

    pub(crate) fn logs(&self) -> BTreeSet<&LogPath> {
        self.logs.keys().collect()
    }

    /// Returns a time at which a log did not exist yet, by every row that names it.
    pub(crate) fn began_after(&self, log: &LogPath) -> Option<UnixTime> {
        self.began_after.get(log).copied().flatten()
    }

    pub(crate) fn anchored_size(&self, log: &LogPath) -> u64 {
        let sizes = self.anchored.iter().filter(|(of, _)| of == log);
        sizes.map(|(_, anchor)| anchor.records).max().unwrap_or_default()
    }

    /// Checks that a log has signed a checkpoint, and that enough witnesses have cosigned it: `quorum`,
    /// or else the [`default_quorum`] of the present ones.
    pub(crate) fn verify(
        &self,
        log: &LogPath,
        note: &str,
        quorum: Option<usize>,
    ) -> Result<Cosigners, Fault> {
        let own = self.logs.get(log).map(Vec::as_slice).unwrap_or_default();
        if !own.iter().any(|key| key.has_signed(note)) {
            if self.revoked.iter().any(|key| key.has_signed(note)) {
                return Err(Fault::Revoked);
            }
            return Err(if own.is_empty() { Fault::UnknownLog } else { Fault::Unsigned });
        }
        // A region that has left still has its keys, and can cosign anything with any time. So it
        // replaces a present witness only if the auditor chooses the quorum.
        let former = self.former_witnesses.iter().filter(|_| quorum.is_some());
        // A region cannot witness its own log.
        let others: Vec<_> = self
            .witnesses
            .iter()
            .chain(former)
            .filter(|(region, _)| **region != log.region)
            .collect();
        let of_others = others.iter().flat_map(|(_, keys)| keys.iter());
        // A wrong signature of a known key shows that the note was changed, even if enough other
        // signatures are valid.
        if own.iter().chain(of_others).any(|key| key.is_forged_in(note)) {
            return Err(Fault::WrongSignature);
        }
        // The latest time counts, so that the order of a region's keys does not decide where a log ends.
        let mut times = BTreeMap::<String, UnixTime>::new();
        for &(region, keys) in &others {
            for at in keys.iter().filter_map(|key| key.cosigned_at(note)) {
                let latest = times.entry(region.clone()).or_insert(at);
                *latest = at.max(*latest);
            }
        }
        let witnesses = others.iter().map(|(region, _)| *region).collect::<BTreeSet<_>>().len();
        let quorum = quorum.unwrap_or(default_quorum(witnesses));
        if times.len() < quorum {
            return Err(Fault::NoQuorum { cosigners: times.len(), quorum, witnesses });
        }
        Ok(Cosigners { times, witnesses })
    }
}
