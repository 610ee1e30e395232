//! Creates what a node needs besides its keys: its identity and its log in the region's database.
//! It also founds the region's ledger or joins one. The registrations in the database and the
//! region's invite show which of both is right.
//!
//! A region may lose the machine with its ledger, and keep its database and its keys. The ledger
//! that is founded then begins with a later epoch, so that its revocations cover every token that
//! was issued before. The revocations in the database are sent to it again.

use std::{path::PathBuf, time::Duration};

use exequatur_consensus::identity::{FoundingError, LedgerSignError, make_genesis, make_invite};
use exequatur_core::{
    fixed::{CapacityError, FixedBytes},
    region::RegionNumber,
    time::{Ttl, UnixTime},
};
use exequatur_keystore::{KeyStore, KeyStoreError};
use exequatur_ledger::{
    EnvelopeError, IdentityKey, LedgerId,
    membership::{
        Arrival, Home, Place, PlacementError, RegionInvitation, RegionInvite, Registration,
    },
};
use exequatur_platform::{
    clock::within,
    entropy::{EntropyError, draw},
    failpoint,
    private_file::PrivateFileError,
    seams::Seams,
};
use exequatur_policy::{config::CompiledConfig, federation::FederationDocument};
use exequatur_store::{
    AdvisoryLock, Binding, FoundingLock, Location, LogId, OpenError, RegionNodes, SharingMode,
    Store, StoreError, StoredRegistration,
};

use crate::{
    configured::{LoadedConfig, location, log_binding},
    consensus_settings::genesis_settings,
    identity::{
        IdentityError, InitialisedIdentity, Membership, initialise_identity, node_id,
        open_identity_with, own_identity, with_own_identity,
    },
    key_store::open_key_store,
    machine::MemberMachine,
    new_region::{Joining, NewRegionFault, saved_invite, with_invitation},
    node_files::{INVITE_FILE, save_document},
    registry::{RegisterError, Registry},
};

/// The maximum time that the founding waits for another node to release the database.
const RELEASED_WITHIN: Duration = Duration::from_secs(5);
/// The lifetime of the invitation that a new machine issues for itself. It uses it at once.
const INVITATION_TTL: Ttl = Ttl::from_seconds(86_400);

/// The right to create a node. While the guard exists, no other machine creates one in the same
/// region, so two machines cannot both found a ledger.
pub struct FoundingGuard {
    entrance: Option<FoundingLock>,
    /// True if other machines can use the region's database.
    is_shared: bool,
    others_lost: bool,
    /// The least epoch of a ledger that is founded.
    epoch_min: u32,
    invite: Option<RegionInvite>,
    /// The registrations to use instead of those in the database.
    given_nodes: Option<Vec<Registration>>,
}

/// The parts that [`initialise_node`] created or found.
#[derive(Clone)]
pub struct InitialisedNode {
    /// The node's identity.
    pub identity: InitialisedIdentity,
    /// True if the node's log was created.
    pub log: bool,
    /// True if the node joins a ledger of other machines when it runs.
    pub joins: bool,
    /// The new path of a previous node's directory, which belonged to another region key or number.
    pub before: Option<PathBuf>,
    /// The request of a region that is not admitted yet.
    pub joining: Option<Joining>,
}

/// The nodes that a region's database has, and whether one of them uses it now.
struct KnownNodes {
    nodes: Vec<Registration>,
    in_use: bool,
}

/// What `init` does with the region's ledger.
enum Step {
    /// Found it.
    Found,
    /// Join the other machines of the region, or the other regions.
    Join(Home),
    /// Register the node, which belongs to a ledger already.
    Register,
    /// Nothing is missing.
    Nothing,
}

/// The reason why a node cannot be created.
#[derive(Debug, thiserror::Error)]
#[expect(missing_docs, reason = "the messages describe the variants")]
pub enum InitialiseError {
    #[error(transparent)]
    Entropy(#[from] EntropyError),
    #[error(transparent)]
    Founding(#[from] FoundingError),
    #[error(transparent)]
    Identity(#[from] IdentityError),
    #[error("the region's identity key cannot sign the documents of this node")]
    Sign(#[from] LedgerSignError),
    #[error(transparent)]
    KeyStore(#[from] KeyStoreError),
    #[error(
        "this machine's node has run, but the database in `store.url` is empty: name the region's \
         database, or restore it. `exequatur node copy-store` moves an SQLite database to PostgreSQL. \
         If the database is permanently lost, run `exequatur recover`"
    )]
    EmptyDatabase,
    #[error(
        "nodes of the region run with an identity key that this key store lacks: configure their key \
         store, or restore the key. If it is lost, stop all nodes, and run `exequatur recover`"
    )]
    OtherKeyStore,
    #[error(transparent)]
    Open(#[from] OpenError),
    #[error(transparent)]
    NewRegion(#[from] NewRegionFault),
    #[error(transparent)]
    Place(#[from] PlacementError),
    #[error("cannot save the federation document in `cluster.directory`")]
    Document(#[from] PrivateFileError),
    #[error(transparent)]
    Register(#[from] RegisterError),
    #[error(
        "cannot read the registration of a node in the region's database: run the version of \
         `exequatur` that the region's other machines run"
    )]
    Registration(#[from] EnvelopeError),
    #[error(transparent)]
    Store(#[from] StoreError),
    #[error(transparent)]
    TooMany(#[from] CapacityError),
}

/// Creates the node if it does not exist: its identity, its log and, for a region without others, its
/// ledger. The keys must exist.
pub async fn initialise_node(
    configured: &LoadedConfig,
    machine: &impl MemberMachine,
) -> Result<InitialisedNode, InitialiseError> {
    let beginning = FoundingGuard::new(configured, machine, false).await?;
    let keys = open_key_store(configured, machine.seams())
        .map_err(|error| IdentityError::KeyStore(Box::new(error)))?;
    Box::pin(beginning.initialise_node(configured, machine, keys.as_ref())).await
}

impl FoundingGuard {
    /// Waits until no other machine creates a node in the region. Call this before the keys are
    /// created. `others_lost` is true if the operator says that the region's other machines are
    /// permanently lost.
    ///
    /// # Errors
    /// The region's database does not respond, or another machine does not finish.
    pub async fn new(
        configured: &LoadedConfig,
        machine: &impl MemberMachine,
        others_lost: bool,
    ) -> Result<Self, OpenError> {
        let place = location(&configured.compiled.settings, &configured.directory);
        let entrance = machine.enter_database(&place).await?;
        let is_shared = matches!(place, Location::Postgres { .. });
        Ok(Self { entrance, is_shared, others_lost, epoch_min: 0, invite: None, given_nodes: None })
    }

    /// Makes a ledger that is founded begin in a later epoch than every earlier one of the region, also
    /// if the database is empty or old, and so does not know the last epoch. Otherwise its revocations
    /// would spare the tokens of the lost ledger, whose positions are greater.
    ///
    /// The epoch is `now` in seconds since 1970, because epochs begin less often than once a second.
    #[must_use]
    pub fn recovering(self, now: UnixTime) -> Self {
        Self { epoch_min: u32::try_from(now.seconds()).unwrap_or(u32::MAX), ..self }
    }

    /// Lets the region join the federation that has invited it, unless the region has joined
    /// before. Call this before the keys are created, so that a wrong invite leaves nothing behind.
    ///
    /// # Errors
    /// The machine has no node, and the invite has expired or does not fit the region file.
    pub async fn invited(
        self,
        configured: &LoadedConfig,
        invite: RegionInvite,
        now: UnixTime,
    ) -> Result<Self, InitialiseError> {
        if !self.is_shared && !Membership::from_config(configured)?.has_files()? {
            invite.check(now).map_err(NewRegionFault::from)?;
            Box::pin(with_invitation(configured, &invite.invitation, None)).await?;
        }
        Ok(Self { invite: Some(invite), ..self })
    }

    /// Lets this machine continue the region alone, because all its nodes are lost. `others` are the nodes of
    /// the other regions. They count in place of the database's, which may be out of date or missing.
    #[must_use]
    pub fn replacing_all(self, others: Vec<Registration>) -> Self {
        Self { others_lost: true, given_nodes: Some(others), ..self }
    }

    /// Checks that no node uses the region's database.
    ///
    /// # Errors
    /// One does, or the database does not respond.
    pub async fn check_unused(
        &mut self,
        configured: &LoadedConfig,
        machine: &impl MemberMachine,
    ) -> Result<(), InitialiseError> {
        // This fails if another process has an SQLite file.
        has_database(configured, machine).await?;
        let is_used = self.known(configured, machine).await?.in_use;
        if is_used { Err(PlacementError::InUse.into()) } else { Ok(()) }
    }

    /// Does the same as [`initialise_node`].
    pub async fn initialise_node(
        mut self,
        configured: &LoadedConfig,
        machine: &impl MemberMachine,
        keys: &dyn KeyStore,
    ) -> Result<InitialisedNode, InitialiseError> {
        let seams = machine.seams();
        let entropy = seams.entropy.as_ref();
        let mut known = self.known(configured, machine).await?;
        let (configured, invite) =
            Box::pin(self.find_federation(configured, machine, keys, &known)).await?;
        let invitation = invite.as_ref().map(|invite| &invite.invitation);
        // Another machine cannot use an SQLite database, so the nodes of this region in it are gone.
        known.nodes.retain(|registration| {
            self.is_shared || registration.node.region() != configured.compiled.description.number
        });
        let membership = Membership::from_config(&configured)?;
        // Decide before anything is created.
        let ledger = invitation.and_then(invited_ledger);
        let step = self.decide(&membership, keys, known, invitation)?;
        let before = membership.set_aside(keys, ledger)?;
        let identity = initialise_identity(&membership, keys, entropy).await?;
        if let Some(invite) = &invite {
            INVITE_FILE.write(&configured.node_directory(), &invite.seal())?;
        }
        save_document(&configured.node_directory(), &configured.compiled.federation)?;
        // This is read before `create_log`, which creates the database. An existing database may
        // have tokens of an earlier ledger, so the new ledger then needs a later epoch.
        let database_existed = has_database(&configured, machine).await?;
        // Create the node before its log, because the log's id is the node's id.
        let binding =
            log_binding(&configured.compiled.policy.region, identity.ticket.description.node);
        let place = location(&configured.compiled.settings, &configured.directory);
        let log = machine.create_log(&place, &binding).await?;
        let joins = matches!(step, Step::Join(_));
        let founds = matches!(step, Step::Found);
        // The request of an invited region registers the node.
        let registers = invitation.is_none() && matches!(step, Step::Register);
        match step {
            Step::Found => {
                let epoch = if database_existed || self.epoch_min > 0 {
                    next_epoch(machine, &place, &binding, membership.number, self.epoch_min).await?
                } else {
                    0
                };
                Box::pin(found_alone(&configured, keys, seams, epoch)).await?;
            }
            Step::Join(home) => join(&membership, keys, seams, home).await?,
            Step::Register | Step::Nothing => {}
        }
        let joining = match invitation {
            Some(_) => Some(Box::pin(Joining::open(&configured, keys, machine)).await?),
            None => None,
        };
        if founds || registers {
            register(&membership, &configured, keys, machine, &place).await?;
        }
        // The lock is released after the registration, so the next machine finds this node and does
        // not found a second ledger.
        if let Some(entrance) = self.entrance {
            entrance.release().await;
        }
        Ok(InitialisedNode { identity, log, joins, before, joining })
    }

    /// Reads the nodes in the region's database.
    async fn known(
        &mut self,
        configured: &LoadedConfig,
        machine: &impl MemberMachine,
    ) -> Result<KnownNodes, InitialiseError> {
        let CompiledConfig { policy, settings, .. } = &configured.compiled;
        let place = location(settings, &configured.directory);
        let RegionNodes { registrations, in_use } =
            machine.region_nodes(&place, &policy.region, self.entrance.as_mut()).await?;
        if let Some(nodes) = self.given_nodes.clone() {
            return Ok(KnownNodes { nodes, in_use });
        }
        let nodes = registrations.iter().map(|document| Registration::open(document));
        Ok(KnownNodes { nodes: nodes.collect::<Result<_, _>>()?, in_use })
    }

    /// Returns the configuration with the document that the node begins with, and the invite if the region
    /// still joins with one. The document is that of the invite, the node's own copy, the one in the
    /// region's database, or else a new one.
    async fn find_federation(
        &mut self,
        configured: &LoadedConfig,
        machine: &impl MemberMachine,
        keys: &dyn KeyStore,
        known: &KnownNodes,
    ) -> Result<(LoadedConfig, Option<RegionInvite>), InitialiseError> {
        let ours = own_identity(keys)?;
        let own = &configured.compiled;
        let is_ours = own.description.identity == ours;
        let has_run = is_ours && Membership::from_config(configured)?.has_started()?;
        // A writer of the database can add registrations, so only those that the region's identity
        // key has signed may select a document.
        let nodes = known
            .nodes
            .iter()
            .filter(|registration| ours.is_some_and(|key| registration.verify(&key)));
        let nodes: Vec<&Registration> = nodes.collect();
        let invite = self
            .invite
            .take()
            .map_or_else(|| saved_invite(configured), |invite| Ok(Some(invite)))?;
        if let Some(invite) = invite {
            let ledger = invited_ledger(&invite.invitation);
            let id = node_id(configured).ok();
            let mut joined =
                nodes.iter().filter(|registration| Some(registration.node.ledger()) == ledger);
            if has_run && joined.clone().next().is_none() {
                return Err(NewRegionFault::HasRun.into());
            }
            if !has_run
                && !joined.any(|registration| self.is_shared && Some(registration.node.id()) != id)
            {
                let invited =
                    Box::pin(with_invitation(configured, &invite.invitation, ours)).await?;
                // The request may have been approved before the invite expired.
                if !Membership::from_config(&invited)?.is_pinned(keys, ledger)? {
                    invite.check(machine.seams().clock.now()).map_err(NewRegionFault::from)?;
                }
                return Ok((invited, Some(invite)));
            }
        }
        let stored =
            if has_run { None } else { stored_document(configured, machine, &nodes, ours).await? };
        let recompile =
            |document| configured.recompile(document).map_err(NewRegionFault::RegionFile);
        let configured =
            match stored.filter(|document| !is_ours || document.version > own.federation.version) {
                Some(document) => recompile(Some(document))?,
                // No other region knows the key that is lost.
                None if !is_ours
                    && own.description.identity.is_some()
                    && own.federation.is_alone(&own.policy.region) =>
                {
                    recompile(None)?
                }
                None => configured.clone(),
            };
        Ok((with_own_identity(configured, keys)?, None))
    }

    /// Decides what to do with the region's ledger.
    fn decide(
        &self,
        membership: &Membership<'_>,
        keys: &dyn KeyStore,
        known: KnownNodes,
        invitation: Option<&RegionInvitation>,
    ) -> Result<Step, InitialiseError> {
        let KnownNodes { mut nodes, in_use } = known;
        if membership.is_pinned(keys, invitation.and_then(invited_ledger))? {
            // A previous `init` may have been interrupted.
            let is_registered = !self.is_shared || in_use || !nodes.is_empty();
            return Ok(if is_registered { Step::Nothing } else { Step::Register });
        }
        // The invite of a region that has lost its keys may still name its old nodes.
        let invited = invitation.into_iter().flat_map(|invitation| invitation.nodes.clone());
        nodes
            .extend(invited.filter(|registration| registration.node.region() != membership.number));
        let CompiledConfig { federation, .. } = &membership.configured().compiled;
        let arrival = Arrival {
            region: membership.number,
            identities: &federation.identities(),
            registrations: &nodes,
            in_use,
            has_peers: membership.has_peers(),
            others_lost: self.others_lost,
        };
        Ok(match arrival.place()? {
            Place::Founds => Step::Found,
            Place::Joins(home) => Step::Join(home),
        })
    }
}

/// Returns the latest document that one of the region's own nodes has registered with.
async fn stored_document(
    configured: &LoadedConfig,
    machine: &impl MemberMachine,
    nodes: &[&Registration],
    identity: Option<IdentityKey>,
) -> Result<Option<FederationDocument>, InitialiseError> {
    let place = location(&configured.compiled.settings, &configured.directory);
    let region = &configured.compiled.policy.region;
    let mut found = Vec::new();
    for Registration { node, .. } in nodes {
        let text =
            machine.read_object(&place, &log_binding(region, node.id()), node.policy.0).await?;
        let document =
            text.and_then(|text| FederationDocument::parse(&String::from_utf8_lossy(&text)).ok());
        let is_own = |document: &FederationDocument| {
            document.regions.get(region).is_some_and(|own| own.identity == identity)
        };
        // The database is not trusted: the document must have the digest that the signed
        // registration names.
        found.extend(
            document
                .filter(|document| document.policy().digest == node.policy && is_own(document))
                .map(|document| (node.epoch, node.registered_at, document)),
        );
    }
    Ok(found
        .into_iter()
        .max_by_key(|(epoch, at, document)| (*epoch, document.version, *at))
        .map(|(_, _, document)| document))
}

/// Returns the ledger that a region is invited to.
fn invited_ledger(invitation: &RegionInvitation) -> Option<LedgerId> {
    invitation.nodes.first().map(|known| known.node.ledger())
}

/// Joins a ledger. Its leader adds the node when it runs.
async fn join(
    membership: &Membership<'_>,
    keys: &dyn KeyStore,
    seams: &Seams,
    home: Home,
) -> Result<(), InitialiseError> {
    let open = open_identity_with(membership, keys)?;
    let expires_at = seams.clock.now().plus(INVITATION_TTL);
    let invitation = home.invitation(open.node.ticket.description.node, expires_at)?;
    let invite = make_invite(open.region.as_ref(), invitation).await?;
    open.pin_federation(|directory| directory.pin_invite(&invite))?;
    Ok(())
}

/// Registers the node before its first start, so that no other machine founds the region's ledger as
/// well. Other machines can also reach an SQLite database later, after `exequatur node copy-store`.
async fn register(
    membership: &Membership<'_>,
    configured: &LoadedConfig,
    keys: &dyn KeyStore,
    machine: &impl MemberMachine,
    place: &Location,
) -> Result<(), InitialiseError> {
    let identity = open_identity_with(membership, keys)?;
    let Some(pin) = identity.pin else { return Ok(()) };
    let registry = Registry::new(configured, &identity, &pin, &machine.seams().clock);
    let node = identity.node.ticket.description.node;
    let binding = log_binding(&configured.compiled.policy.region, node);
    let store = machine.open_database(place, &binding).await?;
    let registered = registry.register(store.as_ref(), "").await;
    store.close().await;
    registered?;
    Ok(())
}

/// Founds a ledger with this node as its only member. The node's identity must exist.
async fn found_alone(
    configured: &LoadedConfig,
    keys: &dyn KeyStore,
    seams: &Seams,
    epoch: u32,
) -> Result<(), InitialiseError> {
    let membership = Membership::from_config(configured)?;
    let open = open_identity_with(&membership, keys)?;
    let ledger = LedgerId { cluster: FixedBytes(draw(seams.entropy.as_ref())?), epoch };
    let settings = membership.federation();
    let now = seams.clock.now();
    let genesis = make_genesis(
        open.region.as_ref(),
        genesis_settings(settings)?,
        open.node.ticket,
        ledger,
        now,
    )
    .await?;
    open.pin_federation(|directory| directory.pin_genesis(&genesis.seal()))?;
    Ok(())
}

/// Calls [`begin_epoch`] while no other node uses the region's database.
async fn next_epoch(
    machine: &impl MemberMachine,
    place: &Location,
    binding: &Binding,
    region: RegionNumber,
    epoch_min: u32,
) -> Result<u32, InitialiseError> {
    let held = take_database(machine, place).await?;
    let store = machine.open_database(place, binding).await?;
    let epoch = begin_epoch(store.as_ref(), binding.log, region, epoch_min).await;
    store.close().await;
    if let Some(held) = held {
        held.release().await;
    }
    Ok(epoch?)
}

/// Returns the epoch of a ledger that follows an earlier one of the region, and has the region's
/// revocations sent again. `own` is the log of the node that founds the ledger.
async fn begin_epoch(
    store: &dyn Store,
    own: LogId,
    region: RegionNumber,
    epoch_min: u32,
) -> Result<u32, StoreError> {
    // No epoch is earlier than this one, so nothing changes.
    let epoch = epoch_after(store.reopen_outbox(0, u64::MAX).await?, epoch_min);
    // The region's nodes of the earlier ledger must not serve again, because they would not receive
    // the revocations of the next one.
    for StoredRegistration { node, document } in store.registrations().await? {
        if node != own.0 && !Registration::is_foreign(&document, region) {
            store.register(StoredRegistration { node, document: Vec::new() }).await?;
        }
    }
    store.reopen_outbox(epoch, 0).await
}

fn epoch_after(latest: u32, least: u32) -> u32 {
    failpoint!("epoch-not-counted", latest);
    latest.saturating_add(1).max(least)
}

/// Takes the lock on the region's database for this process alone, if the database has one.
///
/// # Errors
/// Another node keeps it, or the database does not respond.
pub async fn take_database(
    machine: &impl MemberMachine,
    place: &Location,
) -> Result<Option<AdvisoryLock>, InitialiseError> {
    loop {
        match within(RELEASED_WITHIN, machine.lock_database(place, SharingMode::Alone)).await {
            // The other node has just ended.
            Ok(Err(OpenError::Released { .. })) => {}
            Ok(taken) => return Ok(taken?),
            Err(_late) => return Err(PlacementError::InUse.into()),
        }
    }
}

/// Checks that this machine may begin a new database. Its ledger would otherwise know of audit records
/// and tokens that the database lacks.
///
/// # Errors
/// The machine's node has run.
pub fn check_unused_ledger(configured: &LoadedConfig) -> Result<(), InitialiseError> {
    let has_run = Membership::from_config(configured)?.has_started()?;
    if has_run { Err(InitialiseError::EmptyDatabase) } else { Ok(()) }
}

/// Returns true if the region's database exists, with any logs and of any version.
///
/// # Errors
/// Another process uses the SQLite file, or the database cannot be used.
pub async fn has_database(
    configured: &LoadedConfig,
    machine: &impl MemberMachine,
) -> Result<bool, OpenError> {
    let place = location(&configured.compiled.settings, &configured.directory);
    machine.has_database(&place, &configured.compiled.policy.region).await
}

#[cfg(test)]
mod tests {
    use exequatur_core::region::RegionId;
    use exequatur_store::{OpenMode, create, open};

    use super::*;

    #[tokio::test]
    async fn a_recovery_begins_an_epoch_that_an_empty_database_does_not_know() {
        let directory = tempfile::tempdir().unwrap();
        let location = Location::Sqlite { path: directory.path().join("region.db") };
        let binding = Binding::for_node(RegionId::new("eu-central").unwrap(), LogId(9));
        create(&location, &binding).await.unwrap();
        let store = open(&location, &binding, OpenMode::Write).await.unwrap();
        for (epoch_min, expected) in [(0, 1), (1_800_000_000, 1_800_000_000), (0, 1_800_000_001)] {
            let begun = begin_epoch(store.as_ref(), binding.log, RegionNumber::FIRST, epoch_min);
            assert_eq!(begun.await.unwrap(), expected);
        }
    }
}
