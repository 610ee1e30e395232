//! The proposals that a node makes on its own: it publishes its region's keys before they sign,
//! acknowledges other regions' keys once it verifies with them, retires replaced keys, announces
//! its configuration, and cosigns the heads of other regions' audit logs.
//!
//! The missing proposals are derived from the current ledger. A node can therefore derive them
//! again after any failure, and does not repeat what another node of the region has proposed.

use std::{
    collections::BTreeMap,
    ops::Bound::{Excluded, Unbounded},
    sync::Arc,
};

use exequatur_core::{
    fixed::FixedBytes,
    region::RegionNumber,
    time::{Ttl, UnixTime},
};
use exequatur_verify::jose::{Algorithm, PublicKey, from_base64url};

use super::{
    AcknowledgeKey, ActivateKey, AnnounceConfig, Bearer, COSIGNATURES_MAX, Command, ConfigScope,
    KeyAlgorithm, KeyPurpose, KeyThumbprint, Ledger, LedgerKey, LogName, PolicyVersion, PublishKey,
    RetireKey, TreeHead,
    rules::may_sign,
    state::{KeyRow, KeyState, LogRow, MemberRow, RegionRow},
};
use crate::{
    membership::{Build, LevelRange, NodeDescription, NodeId},
    rotation::{PUBLISHED_BEFORE, Periods, known_from, signs_until},
};

/// The time for which the old key may still sign after the new one has started. Nodes of the region
/// with separate key stores replace their keys in this time.
const SIDE_BY_SIDE: Ttl = Ttl::from_seconds(120);

/// The time after its planned replacement at which a key of another key store counts as abandoned.
const LEFT_BEHIND: Ttl = Ttl::from_seconds(86_400);
const LEFT_IN_MEMORY: Ttl = Ttl::from_seconds(3_600);

/// The time in seconds after which another node of a witness region cosigns a head that the node
/// whose turn it was has not cosigned.
const TURN: u64 = 2;
/// The number of turns after which all other nodes of the region cosign it.
const TURNS_MAX: u64 = 2;

/// A head that a witness must cosign.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct HeadToCosign {
    /// The log.
    pub log: LogName,
    /// The size and root of its tree.
    pub head: TreeHead,
    /// The time that the cosignature states. The head is the largest one of the log at this time,
    /// as `cosignature/v1` requires.
    pub at: UnixTime,
}

/// A key that a region signs with.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct OwnKey {
    /// The purpose of the key.
    pub purpose: KeyPurpose,
    /// The algorithm of its signatures.
    pub algorithm: KeyAlgorithm,
    /// The key.
    pub key: LedgerKey,
    /// The key's thumbprint.
    pub kid: KeyThumbprint,
}

/// A node's description of itself, from which its required proposals follow.
#[derive(Clone, Copy, Debug)]
pub struct OwnState<'a> {
    /// The node and its region.
    pub bearer: Bearer,
    /// The keys in the node's key store. Keys of one purpose are ordered from the oldest to the
    /// newest.
    pub keys: &'a [OwnKey],
    /// The age at which the region replaces a key.
    pub rotate_every: Ttl,
    /// The time for which a replaced key still verifies.
    pub overlap: Ttl,
    /// The number of the revision that the node has in force, and the digest that stand-ins compare
    /// with their copy; `None` if there is nothing to announce.
    pub configuration: Option<PolicyVersion>,
    /// The time of the node's clock.
    pub now: UnixTime,
}

impl OwnKey {
    /// Describes a key of the key store. Returns `None` if the ledger cannot contain such a key.
    #[must_use]
    pub fn new(purpose: KeyPurpose, algorithm: Algorithm, key: &PublicKey) -> Option<Self> {
        let kid = from_base64url(key.thumbprint().as_str())?.try_into().ok()?;
        Some(Self {
            purpose,
            algorithm: algorithm.into(),
            key: LedgerKey::from_public(key)?,
            kid: FixedBytes(kid),
        })
    }
}

impl Ledger {
    /// Returns the commands that the node must propose now; none before the genesis. They do not
    /// depend on each other.
    #[must_use]
    pub fn due(&self, own: &OwnState<'_>) -> Vec<Command> {
        if self.id().is_none() {
            return Vec::new();
        }
        let region = own.bearer.region;
        let unpublished = own.keys.iter().enumerate();
        let unpublished = unpublished.filter(|(position, _)| self.is_unpublished(own, *position));
        let unpublished = unpublished.map(|(_, key)| key);
        let publish = unpublished.map(|OwnKey { purpose, algorithm, key, kid }| {
            Command::PublishKey(PublishKey {
                purpose: *purpose,
                algorithm: *algorithm,
                key: key.clone(),
                kid: *kid,
            })
        });
        let published =
            || self.state.keys.iter().filter(|(_, row)| row.state == KeyState::Published);
        let unknown = published().filter(|(_, row)| !has(row, own.bearer));
        let acknowledge = unknown.map(|((region, kid), _)| {
            let node = own.bearer.node;
            Command::AcknowledgeKey(AcknowledgeKey { region: *region, kid: *kid, node })
        });
        let activate = published()
            .filter(|((of, kid), row)| {
                *of == region
                    && own.keys.iter().any(|own| own.kid == *kid)
                    && self.is_next(own, *kid, row)
                    && may_sign(&self.state, region, row, self.time())
            })
            .map(|((_, kid), _)| Command::ActivateKey(ActivateKey { kid: *kid }));
        let retire = self.replaced(own);
        let keys = publish.chain(acknowledge).chain(activate).chain(retire);
        keys.chain(self.announcement(own)).collect()
    }

    /// Returns whether the key at this position must be published: the newest key of its purpose,
    /// and the one before it if there must be a spare. If the ledger knows a newer key, the key has
    /// ended, and the ledger has removed it.
    fn is_unpublished(&self, own: &OwnState<'_>, position: usize) -> bool {
        let Some(key) = own.keys.get(position) else { return false };
        let newer = own.keys.iter().skip(position.saturating_add(1));
        let newer: Vec<_> = newer.filter(|newer| newer.purpose == key.purpose).collect();
        let is_unknown = |key: &OwnKey| self.key(own.bearer.region, key.kid).is_none();
        newer.len() <= usize::from(key.purpose.has_spare())
            && is_unknown(key)
            && newer.into_iter().all(is_unknown)
    }

    /// Returns whether a published key of this node's key store signs next.
    fn is_next(&self, own: &OwnState<'_>, kid: KeyThumbprint, row: &KeyRow) -> bool {
        let held = own.keys.iter().filter_map(|key| {
            let held = self.key(own.bearer.region, key.kid)?;
            held.is_current().then_some((key.kid, held))
        });
        let held: Vec<_> = held.collect();
        // The key store's key signs until a delegated key is active.
        let stands_in = |by: KeyPurpose| {
            row.purpose == KeyPurpose::AccessTokenDelegated && by == KeyPurpose::AccessToken
        };
        let in_place = held.iter().any(|(_, by)| {
            (by.purpose == row.purpose || stands_in(by.purpose)) && by.state == KeyState::Active
        });
        let alike = held.iter().filter(|(_, by)| by.purpose == row.purpose);
        if !in_place {
            // Caches are most likely to contain the key that was published first. The next one
            // remains the spare.
            let mut waiting = alike.filter(|(_, by)| by.state == KeyState::Published);
            let first = waiting.next().is_none_or(|(first, _)| *first == kid);
            return first || !row.purpose.has_spare();
        }
        // Services that verify tokens offline cache the JWK set. While another key signs, a new key
        // waits until those caches contain it. They must contain the next spare too, which signs at
        // once if this key is revoked.
        let is_known = |key: &KeyRow| known_from(key.published_at) <= self.time();
        let mut newer = alike.skip_while(|(other, _)| *other != kid).skip(1);
        is_known(row) && (!row.purpose.has_spare() || newer.any(|(_, spare)| is_known(spare)))
    }

    /// Returns the time from which services have each key that a machine of the region would sign with
    /// for a purpose, or `None` if there is no such key. Each key store has keys of its own.
    ///
    /// The spares count too, unless the purpose `is_in_use`: its rotation then waits for them by itself.
    #[must_use]
    pub fn signers_known_from(
        &self,
        region: RegionNumber,
        purpose: KeyPurpose,
        is_in_use: bool,
    ) -> Option<UnixTime> {
        let rows = || {
            self.keys()
                .filter(move |(of, _, row)| {
                    *of == region && row.purpose == purpose && row.is_current()
                })
                .map(|(_, _, row)| row)
        };
        let signing = rows().filter(|row| is_in_use && row.state == KeyState::Active);
        let youngest = signing.map(|row| row.published_at).max();
        youngest.or_else(|| rows().map(|row| row.published_at).max()).map(known_from)
    }

    /// Returns the periods of a region's keys, given its settings.
    #[must_use]
    pub fn key_periods(&self, region: RegionNumber, rotate_every: Ttl, overlap: Ttl) -> Periods {
        Periods { rotate_every, overlap, nodes: self.state.nodes(region).count() }
    }

    /// Returns whether a published key may sign, because all required verifiers have acknowledged
    /// it.
    #[must_use]
    pub fn may_activate(&self, region: RegionNumber, kid: KeyThumbprint) -> bool {
        let row = self.key(region, kid).filter(|row| row.state == KeyState::Published);
        row.is_some_and(|row| may_sign(&self.state, region, row, self.time()))
    }

    /// Returns the commands that retire replaced keys. A key of this node's key store is retired
    /// when a newer one signs. A key of another key store is retired only when it counts as
    /// abandoned, so that two nodes with different key stores do not retire each other's keys.
    fn replaced<'a>(&'a self, own: &'a OwnState<'_>) -> impl Iterator<Item = Command> + 'a {
        let region = own.bearer.region;
        let held = move || {
            let row = move |own: &'a OwnKey| Some((own.kid, self.key(region, own.kid)?));
            own.keys.iter().filter_map(row)
        };
        // Either clock may be behind, and an end that is too early would invalidate tokens.
        let verifies_until = self.time().max(own.now).plus(own.overlap);
        let settled = move |row: &KeyRow| {
            let taken_over = row.published_at.plus(PUBLISHED_BEFORE).plus(SIDE_BY_SIDE);
            row.state == KeyState::Active && taken_over <= self.time()
        };
        let older = held().enumerate().filter(move |(position, (_, row))| {
            let mut newer = held().skip(position.saturating_add(1));
            row.is_current() && newer.any(|(_, by)| by.purpose == row.purpose && settled(by))
        });
        let periods = self.key_periods(region, own.rotate_every, own.overlap);
        let others = self.state.keys.iter().filter(move |((of, kid), row)| {
            let ends = signs_until(row.purpose, row.published_at, &periods);
            // A delegated key exists only in memory and ends with its process.
            let delegated = row.purpose == KeyPurpose::AccessTokenDelegated;
            let ends = ends.plus(if delegated { LEFT_IN_MEMORY } else { LEFT_BEHIND });
            *of == region
                && row.is_current()
                && ends <= self.time()
                && own.keys.iter().all(|own| own.kid != *kid)
                && held().any(|(_, by)| by.purpose == row.purpose && settled(by))
        });
        let kids = older.map(|(_, (kid, _))| kid).chain(others.map(|((_, kid), _)| *kid));
        kids.map(move |kid| Command::RetireKey(RetireKey { kid, verifies_until }))
    }

    /// Returns the heads of other regions' logs that a node of a witness region must cosign at
    /// `now`, at most [`COSIGNATURES_MAX`]. The result is empty if the region is not a witness or
    /// not in service.
    ///
    /// The first log is the one after `last`, the log that the node cosigned last, so that every log
    /// has its turn. The nodes of a region share the work: for each log, one of them cosigns at once,
    /// and the others only if it did not.
    #[must_use]
    pub fn heads_to_cosign(
        &self,
        own: Bearer,
        last: Option<LogName>,
        now: UnixTime,
    ) -> Vec<HeadToCosign> {
        let nodes: Vec<NodeId> = self.state.nodes(own.region).collect();
        let witnesses =
            self.region(own.region).is_some_and(|row| row.entry.witness && row.serves());
        let place = nodes.iter().position(|node| *node == own.node);
        let Some(place) = place.filter(|_| witnesses) else { return Vec::new() };
        let turn = |log: LogName| log.log.wrapping_add(place as u64) % nodes.len() as u64;
        let logs: &BTreeMap<LogName, Arc<LogRow>> = &self.state.logs;
        let later = logs.range((last.map_or(Unbounded, Excluded), Unbounded));
        let earlier = last.into_iter().flat_map(|last| logs.range(..=last));
        let owed = later.chain(earlier).filter(|(log, row)| {
            log.region != own.region
                && !row.marked.cosigners.contains_key(&own.region)
                && now.since(row.marked.at) >= turn(**log).min(TURNS_MAX) * TURN
        });
        let head = |(log, row): (&LogName, &Arc<LogRow>)| {
            let marked = &row.marked.anchor;
            let is_newest = marked.head == row.anchor.head;
            // Once a larger tree head is anchored, `now` would claim that the marked one is still
            // the latest.
            let at = if is_newest { now } else { marked.anchored_at.min(now) };
            HeadToCosign { log: *log, head: marked.head, at }
        };
        owed.take(COSIGNATURES_MAX).map(head).collect()
    }

    /// Announces a later revision of the region's configuration. A region that is out of service
    /// does so too, because its stand-in must not go on with what that revision has withdrawn.
    fn announcement(&self, own: &OwnState<'_>) -> Option<Command> {
        let policy = own.configuration?;
        let before = self.config(own.bearer.region).and_then(|row| row.own);
        let announcement = AnnounceConfig { policy, scope: ConfigScope::Region };
        let is_later = before.is_none_or(|before| before.version < policy.version);
        is_later.then_some(Command::AnnounceConfig(announcement))
    }
}

impl Ledger {
    /// Returns the description with which a member must announce itself, because the ledger has
    /// another build or other feature levels of it; `None` if there is nothing to announce. The
    /// member proposes it as a [`Join`](crate::Join) with a newer ticket.
    #[must_use]
    pub fn renewed_description(
        &self,
        node: NodeId,
        levels: LevelRange,
        build: Build,
    ) -> Option<NodeDescription> {
        let federation = self.name()?;
        let row = self.member(node)?;
        let is_known = (row.levels, row.build) == (levels, build);
        let MemberRow { region, key, .. } = *row;
        (!is_known).then_some(NodeDescription { federation, region, node, key, levels, build })
    }

    /// Returns whether a region is in service according to the ledger.
    #[must_use]
    pub fn serves(&self, region: RegionNumber) -> bool {
        self.region(region).is_some_and(RegionRow::serves)
    }
}

fn has(row: &KeyRow, bearer: Bearer) -> bool {
    row.acknowledged.items().contains(&bearer.node)
}
