//! The history of keys and logs: how two histories are merged, and which keys a verifier gets.

use std::collections::{BTreeMap, BTreeSet};

use exequatur_archive::{KeyList, KeyRow, WindowRow};
use exequatur_core::{fixed::FixedBytes, region::RegionNumber, time::UnixTime};
use exequatur_ledger::{
    IdentityKey, KeyPurpose, KeyState, KeyThumbprint, Ledger, LogName, TreeHead, VerifierKey,
    log_verifier_key, membership::ClusterId, read_checkpoint, witness_verifier_key,
};
use exequatur_store::{CheckpointKeys, LogId};
use exequatur_verify::jose::from_base64url;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// The audit and witness keys that a region has seen of all regions, with their logs. It has only
/// public data. Histories can be joined in any order, with the same result.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct KeyHistory {
    /// One entry for each region of each ledger, ordered by both.
    pub(super) regions: Vec<RegionKeyHistory>,
}

/// The keys and logs of a region in one ledger. The epochs of a ledger continue its logs.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub(super) struct RegionKeyHistory {
    /// The id of the ledger, which is a part of each log's origin.
    pub(super) cluster: ClusterId,
    /// The number of the region.
    pub(super) number: RegionNumber,
    /// The latest state in which the region was seen.
    pub(super) last_seen: RegionSighting,
    /// True if the region has ever been a witness.
    pub(super) was_witness: bool,
    /// The numbers of the logs.
    pub(super) logs: BTreeSet<FixedBytes<8>>,
    /// When logs were first anchored, by the number of the log in hexadecimal digits.
    #[serde(default)]
    pub(super) starts: BTreeMap<String, LogStart>,
    /// The keys by their public key: `ed25519:` or `p256:`, and the key in base64url.
    pub(super) keys: BTreeMap<String, EvidenceKey>,
    /// The windows of failover keys for the region's issuer. The ledger keeps only the last ones.
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    pub(super) windows: BTreeSet<SeenWindow>,
}

/// A time in which a stand-in could sign under a region's issuer.
// The order of the fields puts the sightings of one window side by side, the latest end last.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, JsonSchema)]
pub(super) struct SeenWindow {
    /// The first second.
    pub(super) since: UnixTime,
    /// The name of the stand-in.
    pub(super) stand_in: String,
    /// The last second, if the window was seen with an end.
    pub(super) until: Option<UnixTime>,
}

/// Two replicated times between which a log was first anchored.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub(super) struct LogStart {
    /// The latest time at which a node has seen the ledger without the log, if one has.
    pub(super) absent_at: Option<UnixTime>,
    /// The time of the earliest anchor that a node has seen.
    pub(super) anchored_at: UnixTime,
}

impl LogStart {
    /// Returns a time before which the log did not exist, if one is known. The first anchor limits
    /// it, because a ledger that has lost the log and anchors it again must not make the log
    /// younger.
    fn began_after(self) -> Option<UnixTime> {
        self.absent_at.map(|absent_at| absent_at.min(self.anchored_at))
    }
}

/// The state of a region under one federation document.
// The order of the fields makes the later sighting the greater one: only a new document ends the
// revocation of a region.
#[derive(
    Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, JsonSchema,
)]
pub(super) struct RegionSighting {
    /// The epoch of the ledger.
    pub(super) epoch: u32,
    /// The version of the federation document.
    pub(super) version: u64,
    /// True if other regions have revoked the region.
    pub(super) is_revoked: bool,
    /// True if the region cosigns the logs of others.
    pub(super) is_witness: bool,
    /// The name of the region.
    pub(super) name: String,
}

/// A key that signs or cosigns checkpoints.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub(super) struct EvidenceKey {
    /// `audit` or `witness`.
    pub(super) purpose: KeyPurpose,
    /// The replicated time at which the key was first published.
    pub(super) published_at: UnixTime,
    /// True if the key itself was revoked, which is final.
    pub(super) is_revoked: bool,
}

/// The region of an audit key.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct AuditKeyOwner {
    /// The name of the region.
    pub region: String,
    /// True if the key or its region is revoked.
    pub is_revoked: bool,
}

/// A key, with the region that has published it first.
struct OwnedKey<'a> {
    region: &'a RegionKeyHistory,
    public: IdentityKey,
    /// The key, which is revoked if the region has revoked it in any ledger.
    key: EvidenceKey,
}

impl KeyHistory {
    /// Returns the number of audit logs, of all regions.
    #[must_use]
    pub fn logs(&self) -> usize {
        self.regions.iter().map(|region| region.logs.len()).sum()
    }

    /// Returns the verifier keys, without the sizes of logs. `cluster` is the present ledger.
    ///
    /// The keys of a revoked region count as revoked, until the region is admitted again. `cleared`
    /// names regions whose audit keys the caller trusts nevertheless. It clears no key that was revoked
    /// by itself.
    #[must_use]
    pub fn key_list(&self, cluster: &ClusterId, cleared: &[String]) -> KeyList {
        let document = |region: &RegionKeyHistory| {
            (region.cluster == *cluster)
                .then_some((region.last_seen.epoch, region.last_seen.version))
        };
        // A region that was not seen under the latest document has been removed.
        let latest = self.regions.iter().filter_map(document).max();
        let mut list = KeyList::default();
        for OwnedKey { region, public, key } in self.owned_keys() {
            let RegionSighting { name, is_revoked, is_witness, .. } = &region.last_seen;
            let row = |log, key| KeyRow {
                region: name.clone(),
                log,
                key,
                anchored: None,
                began_after: None,
            };
            if key.purpose == KeyPurpose::Audit {
                let is_trusted = !key.is_revoked && (!*is_revoked || cleared.contains(name));
                let rows = if is_trusted { &mut list.keys } else { &mut list.revoked };
                for number in &region.logs {
                    let log = LogName { region: region.number, log: u64::from_be_bytes(number.0) };
                    let verifier = log_verifier_key(&region.cluster, log, &public);
                    let start = region.starts.get(&number.to_string());
                    let began_after = start.and_then(|start| start.began_after());
                    rows.push(KeyRow { began_after, ..row(Some(number.to_string()), verifier) });
                }
            } else if region.was_witness {
                let rows = if key.is_revoked || *is_revoked {
                    &mut list.revoked
                } else if *is_witness && latest.is_some() && document(region) == latest {
                    &mut list.keys
                } else {
                    &mut list.former_witnesses
                };
                rows.push(row(None, witness_verifier_key(&region.cluster, region.number, &public)));
            }
        }
        for region in &self.regions {
            list.failover_windows.extend(region.windows.iter().map(|window| WindowRow {
                region: region.last_seen.name.clone(),
                since: window.since,
                stand_in: window.stand_in.clone(),
                until: window.until,
            }));
        }
        list
    }

    /// Returns the keys that verify the saved checkpoints of the region `name`. Revoked ones are left out.
    #[must_use]
    pub fn checkpoint_keys(&self, name: &str) -> CheckpointKeys {
        let mut keys = CheckpointKeys::default();
        for OwnedKey { region, public, key } in self.owned_keys() {
            let is_own = region.last_seen.name == name;
            if key.is_revoked || region.last_seen.is_revoked {
                continue;
            }
            if key.purpose == KeyPurpose::Audit && is_own {
                for number in &region.logs {
                    let log = LogName { region: region.number, log: u64::from_be_bytes(number.0) };
                    let text = log_verifier_key(&region.cluster, log, &public);
                    keys.logs.entry(LogId(log.log)).or_default().extend(VerifierKey::parse(&text));
                }
            } else if key.purpose != KeyPurpose::Audit && !is_own && region.was_witness {
                let text = witness_verifier_key(&region.cluster, region.number, &public);
                keys.witnesses.extend(VerifierKey::parse(&text));
            }
        }
        keys
    }

    /// Returns the region of the audit key with this thumbprint (RFC 7638).
    #[must_use]
    pub fn audit_key_owner(&self, kid: KeyThumbprint) -> Option<AuditKeyOwner> {
        let found = self.owned_keys().into_iter().filter(|owned| {
            owned.key.purpose == KeyPurpose::Audit && thumbprint(&owned.public) == Some(kid)
        });
        let owners = found.map(|OwnedKey { region, key, .. }| AuditKeyOwner {
            region: region.last_seen.name.clone(),
            is_revoked: key.is_revoked || region.last_seen.is_revoked,
        });
        owners.max_by_key(|owner| owner.is_revoked)
    }

    /// Returns what a ledger shows now, of the regions that have a name in `names`. `before` is an earlier
    /// state of the ledger, which dates the logs that it lacks.
    #[must_use]
    pub fn of_ledger(
        ledger: &Ledger,
        before: Option<&Ledger>,
        names: &BTreeMap<RegionNumber, String>,
    ) -> Self {
        let Some(id) = ledger.id() else { return Self::default() };
        let before = before.filter(|before| before.id() == Some(id));
        let regions = ledger.regions().filter_map(|(number, row)| {
            let logs = ledger.logs().filter(|(log, _)| log.region == number);
            let starts = ledger.logs().filter(|(log, _)| log.region == number).map(|(log, row)| {
                let absent_at = before.filter(|before| before.log(log).is_none()).map(Ledger::time);
                let start = LogStart { absent_at, anchored_at: row.anchor.anchored_at };
                (FixedBytes(log.log.to_be_bytes()).to_string(), start)
            });
            let keys =
                ledger.keys().filter(|(of, _, row)| *of == number && row.purpose.signs_heads());
            let keys = keys.filter_map(|(_, _, row)| {
                let key = EvidenceKey {
                    purpose: row.purpose,
                    published_at: row.published_at,
                    is_revoked: matches!(row.state, KeyState::Revoked(_)),
                };
                Some((row.key.to_identity()?.to_string(), key))
            });
            let windows = ledger.failover_windows(number).iter().filter_map(|window| {
                let stand_in = names.get(&window.stand_in)?.clone();
                let until = window.end.map(|end| end.until);
                Some(SeenWindow { since: window.since, stand_in, until })
            });
            Some(RegionKeyHistory {
                cluster: id.cluster,
                number,
                last_seen: RegionSighting {
                    epoch: id.epoch,
                    version: ledger.policy().version,
                    is_revoked: row.revoked,
                    is_witness: row.entry.witness,
                    name: names.get(&number)?.clone(),
                },
                was_witness: row.entry.witness,
                logs: logs.map(|(log, _)| FixedBytes(log.log.to_be_bytes())).collect(),
                starts: starts.collect(),
                keys: keys.collect(),
                windows: latest_sightings(windows.collect()),
            })
        });
        Self { regions: regions.collect() }
    }

    /// Adds another history, and returns whether that has changed this one.
    pub fn add(&mut self, other: &Self) -> bool {
        let mut is_changed = false;
        for region in &other.regions {
            let place = |region: &RegionKeyHistory| (region.cluster, region.number);
            match self.regions.binary_search_by_key(&place(region), place) {
                Ok(at) => {
                    is_changed |= self.regions.get_mut(at).is_some_and(|known| known.add(region));
                }
                Err(at) => {
                    self.regions.insert(at, region.clone());
                    is_changed = true;
                }
            }
        }
        is_changed
    }

    /// Marks the keys with these thumbprints as revoked.
    pub(super) fn revoke(&mut self, kids: &BTreeSet<KeyThumbprint>) {
        for (text, key) in self.regions.iter_mut().flat_map(|region| &mut region.keys) {
            let kid = IdentityKey::parse(text).ok().as_ref().and_then(thumbprint);
            key.is_revoked |= kid.is_some_and(|kid| kids.contains(&kid));
        }
    }

    pub(super) fn has_log(&self, name: &str, log: LogId) -> bool {
        let log = FixedBytes(log.0.to_be_bytes());
        self.regions
            .iter()
            .any(|region| region.last_seen.name == name && region.logs.contains(&log))
    }

    /// Returns the logs that the region `name` has had in any ledger.
    pub(crate) fn logs_of(&self, name: &str) -> impl Iterator<Item = LogId> {
        let regions = self.regions.iter().filter(move |region| region.last_seen.name == name);
        regions.flat_map(|region| &region.logs).map(|log| LogId(u64::from_be_bytes(log.0)))
    }

    /// Returns the head in a checkpoint of `log`, if a trusted audit key of the region `name` has signed it.
    pub(crate) fn signed_head(&self, name: &str, log: LogId, checkpoint: &str) -> Option<TreeHead> {
        let (_, head) = read_checkpoint(checkpoint)?;
        let mut keys = self.clone();
        // In a copy without logs, only a valid signature can add `log`. A log that was known before
        // must not make an unsigned checkpoint pass.
        keys.regions.iter_mut().for_each(|region| region.logs.clear());
        keys.add_signed_log(name, checkpoint);
        keys.has_log(name, log).then_some(head)
    }

    /// Adds the log of a checkpoint, if a trusted audit key of the region `name` has signed it.
    pub(super) fn add_signed_log(&mut self, name: &str, checkpoint: &str) {
        let cluster = checkpoint.split('/').nth(1).and_then(ClusterId::from_hex);
        let Some((cluster, (log, _))) = cluster.zip(read_checkpoint(checkpoint)) else { return };
        let signer = self.owned_keys().into_iter().find(|OwnedKey { region, public, key }| {
            region.last_seen.name == name
                && key.purpose == KeyPurpose::Audit
                && !(key.is_revoked || region.last_seen.is_revoked)
                && VerifierKey::parse(&log_verifier_key(&cluster, log, public))
                    .is_some_and(|verifier| verifier.has_signed(checkpoint))
        });
        let Some(OwnedKey { public, key, .. }) = signer else { return };
        let region = RegionKeyHistory {
            cluster,
            number: log.region,
            last_seen: RegionSighting { name: name.to_owned(), ..RegionSighting::default() },
            was_witness: false,
            logs: BTreeSet::from([FixedBytes(log.log.to_be_bytes())]),
            starts: BTreeMap::new(),
            keys: BTreeMap::from([(public.to_string(), key)]),
            windows: BTreeSet::new(),
        };
        self.add(&Self { regions: vec![region] });
    }

    /// Returns each key under the region that has published it first.
    ///
    /// Once the ledger has dropped a key, any region can publish it as its own. That must neither
    /// revoke the key, nor give it to two regions, for which verifiers refuse the whole list.
    fn owned_keys(&self) -> Vec<OwnedKey<'_>> {
        let mut first: BTreeMap<&str, (UnixTime, &str)> = BTreeMap::new();
        let mut revoked: BTreeSet<(&str, &str)> = BTreeSet::new();
        for region in &self.regions {
            let name = region.last_seen.name.as_str();
            for (text, key) in &region.keys {
                let claim = (key.published_at, name);
                let earliest = first.entry(text.as_str()).or_insert(claim);
                *earliest = claim.min(*earliest);
                if key.is_revoked {
                    revoked.insert((text.as_str(), name));
                }
            }
        }
        let mut owned = Vec::new();
        for region in &self.regions {
            let name = region.last_seen.name.as_str();
            for (text, key) in &region.keys {
                if first.get(text.as_str()).is_some_and(|(_, owner)| *owner == name)
                    && let Ok(public) = IdentityKey::parse(text)
                {
                    let is_revoked = revoked.contains(&(text.as_str(), name));
                    owned.push(OwnedKey {
                        region,
                        public,
                        key: EvidenceKey { is_revoked, ..*key },
                    });
                }
            }
        }
        owned
    }
}

impl RegionKeyHistory {
    /// Adds what another history has of this region, and returns whether that has changed anything.
    fn add(&mut self, other: &Self) -> bool {
        // Every field is merged by a union, a minimum or a maximum. So the order of merges does not
        // matter, and an old copy cannot undo a revocation.
        let mut is_changed = other.was_witness && !self.was_witness;
        self.was_witness |= other.was_witness;
        if other.last_seen > self.last_seen {
            self.last_seen.clone_from(&other.last_seen);
            is_changed = true;
        }
        for log in &other.logs {
            is_changed |= self.logs.insert(*log);
        }
        for (log, start) in &other.starts {
            let known = self.starts.get(log).copied();
            let joined = known.map_or(*start, |known| LogStart {
                absent_at: known.absent_at.max(start.absent_at),
                anchored_at: known.anchored_at.min(start.anchored_at),
            });
            if known != Some(joined) {
                self.starts.insert(log.clone(), joined);
                is_changed = true;
            }
        }
        for (text, key) in &other.keys {
            let known = self.keys.get(text).copied();
            let joined = known.map_or(*key, |known| {
                let (published_at, purpose) =
                    (known.published_at, known.purpose).min((key.published_at, key.purpose));
                EvidenceKey {
                    purpose,
                    published_at,
                    is_revoked: known.is_revoked || key.is_revoked,
                }
            });
            if known != Some(joined) {
                self.keys.insert(text.clone(), joined);
                is_changed = true;
            }
        }
        if !other.windows.is_subset(&self.windows) {
            let windows = latest_sightings(&self.windows | &other.windows);
            is_changed |= windows != self.windows;
            self.windows = windows;
        }
        is_changed
    }
}

/// Returns each window once, with its latest end.
fn latest_sightings(windows: BTreeSet<SeenWindow>) -> BTreeSet<SeenWindow> {
    let by_start = windows.into_iter().map(|seen| ((seen.since, seen.stand_in.clone()), seen));
    by_start.collect::<BTreeMap<_, _>>().into_values().collect()
}

pub(super) fn thumbprint(key: &IdentityKey) -> Option<KeyThumbprint> {
    let bytes = from_base64url(key.to_public().ok()?.thumbprint().as_str())?;
    bytes.try_into().ok().map(FixedBytes)
}
