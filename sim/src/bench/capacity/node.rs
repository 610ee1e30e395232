//! The interface between this benchmark and the product: the state of one node, and what changes it
//! when users log out. A design that stores logouts in another way needs changes in this file only.
//! If it spreads logouts over nodes, [`Node`] is a node of the first region, and a logout that such
//! a node never learns of changes nothing.

use std::{collections::BTreeMap, sync::Arc};

use exequatur_cluster::identity::sign_command;
use exequatur_core::{
    region::RegionNumber,
    time::{Ttl, UnixTime},
};
use exequatur_exchange::{
    revocation::{
        Login, Revocable, RevocationMode, RevocationStatus, RevocationTarget, RevocationView,
        RevokedParty, order,
    },
    seal::{Ancestor, ClientReference, DigestKey, LoginTime, ReaderKey, SealKeys, Versions},
};
use exequatur_ledger::{
    Batch, BatchBuilder, Command, Header, Join, Ledger, Mode, Outcome, Proposal, Revoke,
    SnapshotHead, StatusTarget, Target, Tick, membership::NodeId,
};
use exequatur_policy::{region_policy::RegionPolicy, subject::Subject};
use exequatur_server::node::{Membership, open_identity_with};
use exequatur_verify::status_list::{LIST_SIZE, ListId, StatusReference};

use crate::{
    bench::request::SecretClient,
    world::{Layout, OnStale, Region, WorldError, form},
};

/// The number of regions that found the federation. The others join.
const FOUNDERS: usize = 3;
/// The name of the provider in the regions' files.
const PROVIDER: &str = "global";
/// The number of entries in which the ledger removes every expired row, after a pause of any length.
const ENTRIES_TO_PURGE: usize = 60;

/// A logout that the provider reports to the user's region.
#[derive(Clone, Copy, Debug)]
pub(super) struct Logout {
    /// The region of the user, from 0.
    pub(super) home: usize,
    /// The number of the user in that region.
    pub(super) user: u64,
    /// `true` if one session ends, which the provider names with its user; `false` if all sessions of
    /// the user end.
    pub(super) names_session: bool,
    /// Another region in which the user has tokens.
    pub(super) abroad: Option<usize>,
}

/// The state of one node, with everything that is revoked. A copy is cheap.
#[derive(Clone)]
pub(super) struct Node {
    ledger: Ledger,
    /// The last entry that was applied.
    index: u64,
    /// The time of all regions.
    now: UnixTime,
    homes: Arc<[Home]>,
}

/// A region whose users log out.
struct Home {
    header: Header,
    policy: RegionPolicy,
    keys: SealKeys,
}

impl Node {
    /// Forms a federation, and returns the state of a node that has applied its log.
    pub(super) fn form(regions: usize) -> Result<Self, WorldError> {
        let directory = tempfile::tempdir()?;
        let client = SecretClient::generate("gateway").map_err(WorldError::prepared)?;
        let runtime = tokio::runtime::Builder::new_current_thread().build()?;
        let layout = Layout::new(regions, FOUNDERS);
        let forming = form(directory.path(), 1, layout, &client, OnStale::Refuse);
        let regions = runtime.block_on(forming)?;
        let (ledger, index) = runtime.block_on(found(&regions))?;
        let nodes: BTreeMap<RegionNumber, NodeId> =
            ledger.members().map(|(node, row)| (row.region, node)).collect();
        let homes = regions.iter().map(|region| Home::new(region, &nodes, &ledger));
        let homes = homes.collect::<Result<Arc<[Home]>, _>>()?;
        Ok(Self { now: ledger.time(), ledger, index, homes })
    }

    /// Returns the number of regions.
    pub(super) fn regions(&self) -> usize {
        self.homes.len()
    }

    /// Logs a user out. Returns `false` if a part of the logout is refused, or if a user with tokens
    /// abroad could still use the login in one of the two regions.
    pub(super) fn log_out(&mut self, logout: Logout) -> Result<bool, WorldError> {
        let (now, homes) = (self.now, Arc::clone(&self.homes));
        let unknown = || WorldError::prepared("a user belongs to no region");
        let home = homes.get(logout.home).ok_or_else(unknown)?;
        let (user, session) =
            (format!("user {}", logout.user), format!("session of {}", logout.user));
        let party =
            |value| RevokedParty { upstream: PROVIDER, tenant: None, value, service: false };
        let target = if logout.names_session {
            RevocationTarget::LoggedOut(party(&session), Some(user.as_str()), now)
        } else {
            RevocationTarget::LoggedOutPerson(party(&user), now)
        };
        let revocations = order(&home.policy, &home.keys, target, RevocationMode::Cutoff, now);
        let mut revocations = revocations.map_err(WorldError::prepared)?;
        // A node finds the border grant of the login in its database, and revokes its entry.
        let (region, client) = (home.header.region, ClientReference::default());
        let grant = Ancestor { region, status: entry(logout.user), client };
        if logout.abroad.is_some() {
            revocations.push(revoked(grant, now));
        }
        let revocations = revocations.into_iter();
        let proposals = revocations.filter_map(|r| home.propose(Command::Revoke(r), now));
        if !self.apply(proposals) {
            return Ok(false);
        }
        let Some(abroad) = logout.abroad.and_then(|abroad| homes.get(abroad)) else {
            return Ok(true);
        };
        let session = logout.names_session.then_some(session.as_str());
        let login = home.login(home.header.region, &user, session, now);
        let token = Revocable { ancestors: &[grant], ..Revocable::of_status(entry(u64::MAX)) };
        Ok(self.view(home).login(&login, now) != RevocationStatus::Free
            && self.view(abroad).is_revoked(&token, now))
    }

    /// Moves the time of all regions forward, and removes what has expired.
    pub(super) fn pass(&mut self, time: Ttl) {
        let now = self.now.plus(time);
        self.now = now;
        let homes = Arc::clone(&self.homes);
        let tick = |home: &Home| home.propose(Command::Tick(Tick {}), now);
        self.apply(homes.iter().filter_map(tick));
        for _ in 1..ENTRIES_TO_PURGE {
            self.apply(homes.iter().take(1).filter_map(tick));
        }
    }

    /// Returns the number of revocations that the node stores.
    pub(super) fn held(&self) -> u64 {
        self.homes.first().map_or(0, |home| self.view(home).len())
    }

    /// Returns what a new node receives.
    pub(super) fn snapshot(&self) -> Vec<u8> {
        self.ledger.snapshot(&SnapshotHead::default())
    }

    /// Returns the state of a new node that has received a snapshot of this one.
    pub(super) fn load(&self, snapshot: &[u8]) -> Result<Self, WorldError> {
        let loaded = Ledger::restore(snapshot, self.ledger.genesis());
        let (_, ledger) = loaded.map_err(WorldError::prepared)?;
        Ok(Self { ledger, homes: Arc::clone(&self.homes), ..*self })
    }

    /// Applies proposals in as few entries as possible. Returns `false` if one was refused.
    fn apply(&mut self, proposals: impl Iterator<Item = Proposal>) -> bool {
        let (mut entry, mut taken) = (BatchBuilder::default(), true);
        for proposal in proposals {
            if !entry.push(&proposal) {
                taken &= self.append(std::mem::take(&mut entry));
                entry.push(&proposal);
            }
        }
        self.append(entry) && taken
    }

    fn append(&mut self, entry: BatchBuilder) -> bool {
        self.index += 1;
        let outcomes = self.ledger.apply(self.index, &entry.finish());
        outcomes.iter().all(|outcome| matches!(outcome, Outcome::Applied | Outcome::Duplicate))
    }

    /// Returns the revocations as a node of this region reads them.
    fn view(&self, reader: &Home) -> RevocationView {
        let region = reader.header.region;
        RevocationView::united(region, &self.ledger, Arc::default(), Arc::default())
    }
}

/// Returns the status list entry of a user's border grant.
fn entry(user: u64) -> StatusReference {
    let index = u32::try_from(user % u64::from(LIST_SIZE)).unwrap_or_default();
    StatusReference { list: ListId::new(user / u64::from(LIST_SIZE)), index }
}

fn revoked(grant: Ancestor, now: UnixTime) -> Revoke {
    let StatusReference { list, index } = grant.status;
    let target = Target::Status(StatusTarget { list, index });
    let expires_at = now.plus(Ttl::from_seconds(3_600));
    Revoke { owner: grant.region, target, mode: Mode::Cutoff, expires_at }
}

impl Home {
    fn new(
        region: &Region,
        nodes: &BTreeMap<RegionNumber, NodeId>,
        ledger: &Ledger,
    ) -> Result<Self, WorldError> {
        let outside = || WorldError::prepared(format!("region {} did not join", region.number));
        let node = *nodes.get(&region.number).ok_or_else(outside)?;
        let (level, proposed_at) = (ledger.level(), ledger.time());
        let keys = SealKeys {
            region: region.number,
            digest: Versions::only(DigestKey::new(&[1; 32])),
            own: Versions::only(ReaderKey::new(&[2; 32])),
            to: BTreeMap::new(),
            from: BTreeMap::new(),
        };
        Ok(Self {
            header: Header { region: region.number, node, serial: 0, level, proposed_at },
            policy: region.configured()?.compiled.policy,
            keys,
        })
    }

    /// Returns a proposal of the region's node, or `None` if the command needs a signature.
    fn propose(&self, command: Command, now: UnixTime) -> Option<Proposal> {
        Proposal::unsigned(Header { proposed_at: now, ..self.header }, command)
    }

    /// Returns a login of a user of this region as the region `reader` sees it.
    fn login(
        &self,
        reader: RegionNumber,
        user: &str,
        session: Option<&str>,
        authenticated: UnixTime,
    ) -> Login {
        let issuer = self.policy.upstreams.keys().next().map_or("", String::as_str);
        let named = |value| Subject { issuer, tenant: None, value };
        let (home, (_, key)) = (self.header.region, self.keys.digest.newest());
        let ended = match session {
            Some(session) => key.session(reader, &named(session)),
            None => key.unnamed_session(reader, &named(user)),
        };
        Login {
            subject: Some((home, key.subject(reader, &named(user)).fixed())),
            session: Some((home, ended.fixed())),
            names_session: session.is_some(),
            authenticated,
            clock_slack: Ttl::from_seconds(0),
            time: LoginTime {
                seconds: authenticated.seconds().try_into().unwrap_or_default(),
                dates_session: session.is_none(),
            },
        }
    }
}

/// Returns the ledger of a federation that all its regions have joined, and its last entry.
async fn found(regions: &[Arc<Region>]) -> Result<(Ledger, u64), WorldError> {
    let unfounded = || WorldError::prepared("the first region has founded no federation");
    let first = regions.first().ok_or_else(unfounded)?;
    let configured = first.configured()?;
    let membership = Membership::of(&configured).map_err(WorldError::prepared)?;
    let open = open_identity_with(&membership, first.keys.as_ref());
    let open = open.map_err(WorldError::prepared)?;
    let genesis = open.directory.genesis().map_err(WorldError::prepared)?;
    let (genesis, pin) = genesis.zip(open.pin).ok_or_else(unfounded)?;
    let mut ledger = Ledger::new(pin.genesis);
    let mut index = 0;
    ledger.apply(index, &Batch::of(&genesis).ok_or_else(unfounded)?);
    for ticket in regions.iter().filter_map(|region| region.joins_with.get()) {
        index += 1;
        let header = Header { serial: index, ..genesis.header };
        let command = Command::Join(Join { ticket: *ticket });
        let joins = sign_command(open.region.as_ref(), pin.ledger, header, command).await;
        let joins = joins.map_err(WorldError::prepared)?;
        ledger.apply(index, &Batch::of(&joins).ok_or_else(unfounded)?);
    }
    Ok((ledger, index))
}
