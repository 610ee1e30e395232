//! Creates what a node needs besides its keys: its identity and its log in the region's database.
//! It also founds the region's ledger or joins one. The registrations in the database and the
//! region's invite show which of both is right.
//!
//! A region may lose the machine with its ledger, and keep its database and its keys. The ledger
//! that is founded then begins with a later epoch, so that its revocations cover every token that
//! was issued before. The revocations in the database are sent to it again.

use std::{path::PathBuf, time::Duration};

use exequatur_cluster::identity::{FoundingError, LedgerSignError, make_genesis, make_invite};
use exequatur_core::{
    fixed::{CapacityError, FixedBytes},
    region::RegionNumber,
    time::{Ttl, UnixTime},
};
use exequatur_keystore::{KeyStore, KeyStoreError};
use exequatur_ledger::{
    EnvelopeError, LedgerId,
    membership::{
        Arrival, Home, Place, PlacementError, RegionInvitation, RegionInvite, RegionRequest,
        Registration,
    },
};
use exequatur_platform::{
    clock::within,
    entropy::{EntropyError, draw},
    failpoint,
    private_file::PrivateFileError,
    seams::Seams,
};
use exequatur_policy::config::CompiledConfig;
use exequatur_store::{
    Binding, FoundingLock, Hold, Location, LogId, OpenError, RegionNodes, SharingMode, Store,
    StoreError, StoredRegistration,
};

use crate::{
    configured::{LoadedConfig, location, log_binding},
    identity::{
        IdentityError, InitialisedIdentity, Membership, initialise_identity, node_id,
        open_identity_with, with_own_identity,
    },
    key_store::open_key_store,
    machine::MemberMachine,
    new_region::{NewRegionFault, ask_to_join, with_invitation},
    registry::{RegisterError, Registry},
    stored_policies::StoredPolicies,
};

/// The maximum time that the founding waits for another node to release the database.
const RELEASED_WITHIN: Duration = Duration::from_secs(5);
/// The lifetime of the invitation that a new machine issues for itself. It uses it at once.
const INVITATION_TTL: Ttl = Ttl::from_seconds(86_400);

/// The beginning of a node. While it exists, no other machine begins in the same region.
pub struct FoundingGuard {
    entrance: Option<FoundingLock>,
    /// True if other machines can use the region's database.
    is_shared: bool,
    others_lost: bool,
    invite: Option<RegionInvite>,
}

/// The parts that [`initialise_node`] created or found.
#[derive(Clone, Debug)]
pub struct InitialisedNode {
    /// The node's identity.
    pub identity: InitialisedIdentity,
    /// True if the node's log was created.
    pub log: bool,
    /// True if the node joins a ledger of other machines when it runs.
    pub joins: bool,
    /// The new path of a previous node's directory, which belonged to another region key or number.
    pub before: Option<PathBuf>,
    /// The request of an invited region, and the `federation.toml` of all regions once it is
    /// admitted.
    pub request: Option<(RegionRequest, String)>,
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
        "the key store has the keys of a region that has begun, but its database is not on this \
         machine, and machines cannot share an SQLite database. To run the region on several \
         machines, move it to PostgreSQL with `exequatur node copy-store`, and copy the region file to \
         this machine again. If the database is permanently lost, or `init` was interrupted, add \
         `--others-lost`"
    )]
    NotShared,
    #[error(transparent)]
    Open(#[from] OpenError),
    #[error(transparent)]
    NewRegion(#[from] NewRegionFault),
    #[error(transparent)]
    Place(#[from] PlacementError),
    #[error("cannot save a copy of federation.toml in `cluster.directory`")]
    Policy(#[from] PrivateFileError),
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
    /// Waits until no other machine begins in the region. Call this before the keys are created.
    /// `others_lost` is true if the operator says that the region's other machines are permanently
    /// lost.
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
        Ok(Self { entrance, is_shared, others_lost, invite: None })
    }

    /// Lets the region join the federation that has invited it, unless the region has joined
    /// before.
    #[must_use]
    pub fn invited(self, invite: RegionInvite) -> Self {
        Self { invite: Some(invite), ..self }
    }

    /// Refuses to begin a region with an SQLite database if its keys exist, but nothing else. They
    /// were probably copied from the machine with the database.
    ///
    /// # Errors
    /// The keys belong to another machine.
    pub fn refuse_copied_keys(&self, configured: &LoadedConfig) -> Result<(), InitialiseError> {
        let membership = Membership::from_config(configured)?;
        let may_begin = self.is_shared || self.others_lost;
        if may_begin || membership.has_files()? { Ok(()) } else { Err(InitialiseError::NotShared) }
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
        let configured = with_own_identity(configured.clone(), keys)?;
        let known = self.known(&configured, machine).await?;
        let now = seams.clock.now();
        let invite = self.invite_to_follow(&configured, keys, &known, now)?;
        let (configured, invitation) = match invite {
            Some(invite) => {
                let invited = Box::pin(with_invitation(configured, &invite, keys, now)).await?;
                (invited, Some(invite.invitation))
            }
            None => (configured, None),
        };
        let membership = Membership::from_config(&configured)?;
        // Decide before anything is created.
        let ledger = invitation.as_ref().and_then(invited_ledger);
        let step = self.decide(&membership, keys, known, invitation.as_ref())?;
        let before = membership.set_aside(keys, ledger)?;
        let identity = initialise_identity(&membership, keys, entropy).await?;
        let database_existed = has_database(&configured, machine).await?;
        // Create the node before its log, because the log's id is the node's id.
        let binding =
            log_binding(&configured.compiled.policy.region, identity.ticket.description.node);
        let place = location(&configured.compiled.settings, &configured.directory);
        let log = machine.create_log(&place, &binding).await?;
        let (joins, founds) = (matches!(step, Step::Join(_)), matches!(step, Step::Found));
        // The request of an invited region registers the node.
        let registers = invitation.is_none() && matches!(step, Step::Register);
        match step {
            Step::Found => {
                let epoch = if database_existed {
                    next_epoch(machine, &place, &binding, membership.number).await?
                } else {
                    0
                };
                Box::pin(found_alone(&configured, keys, seams, epoch)).await?;
            }
            Step::Join(home) => join(&membership, keys, seams, home).await?,
            Step::Register | Step::Nothing => {}
        }
        let request = match invitation {
            Some(invitation) => {
                let asked = ask_to_join(&membership, &configured, keys, machine, invitation);
                Some((Box::pin(asked).await?, configured.federation_text.clone()))
            }
            None => None,
        };
        if founds || registers {
            register(&membership, &configured, keys, machine, &place).await?;
        }
        if let Some(entrance) = self.entrance {
            entrance.release().await;
        }
        Ok(InitialisedNode { identity, log, joins, before, request })
    }

    /// Reads the nodes in the region's database. Another machine cannot use an SQLite database, so
    /// such a database has only those of other regions.
    async fn known(
        &mut self,
        configured: &LoadedConfig,
        machine: &impl MemberMachine,
    ) -> Result<KnownNodes, InitialiseError> {
        let CompiledConfig { policy, settings, federation, .. } = &configured.compiled;
        let place = location(settings, &configured.directory);
        let RegionNodes { registrations, in_use } =
            machine.region_nodes(&place, &policy.region, self.entrance.as_mut()).await?;
        let nodes = registrations.iter().map(|document| Registration::open(document));
        let mut nodes: Vec<Registration> = nodes.collect::<Result<_, _>>()?;
        let own = federation.regions.get(&policy.region).and_then(|region| region.number);
        nodes.retain(|known| self.is_shared || Some(known.node.region()) != own);
        Ok(KnownNodes { nodes, in_use })
    }

    /// Returns the region's invite if the region still joins with it. Another machine may have done
    /// so, and a region that has asked to join needs the invite no more.
    fn invite_to_follow(
        &mut self,
        configured: &LoadedConfig,
        keys: &dyn KeyStore,
        known: &KnownNodes,
        now: UnixTime,
    ) -> Result<Option<RegionInvite>, InitialiseError> {
        let Some(invite) = self.invite.take() else { return Ok(None) };
        let membership = Membership::from_config(configured)?;
        let own = node_id(configured).ok();
        let mut others = known.nodes.iter().map(|known| &known.node);
        if membership.has_started()?
            || others.any(|node| node.region() == membership.number && Some(node.id()) != own)
        {
            return Ok(None);
        }
        let is_expired = invite.invitation.expires_at <= now;
        let has_asked = membership.is_pinned(keys, invited_ledger(&invite.invitation))?;
        Ok((!is_expired || !has_asked).then_some(invite))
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
        nodes.extend(invitation.into_iter().flat_map(|invitation| invitation.nodes.clone()));
        let CompiledConfig { federation, .. } = &membership.configured().compiled;
        let arrival = Arrival {
            region: membership.number,
            identities: &federation.identities(),
            registrations: &nodes,
            in_use,
            has_peers: membership.has_peers(),
            others_lost: self.others_lost,
            policy: federation.policy.digest,
        };
        Ok(match arrival.place()? {
            Place::Founds => Step::Found,
            Place::Joins(home) => Step::Join(home),
        })
    }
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
    let (settings, now) = (membership.federation(), seams.clock.now());
    let genesis =
        make_genesis(open.region.as_ref(), settings, open.node.ticket, ledger, now).await?;
    // Every later change of the file is compared with this copy.
    let policies = StoredPolicies::new(open.directory.path().to_owned());
    policies.keep(&configured.federation_text)?;
    open.pin_federation(|directory| directory.pin_genesis(&genesis.seal()))?;
    Ok(())
}

/// Calls [`begin_epoch`] while no other node uses the region's database.
async fn next_epoch(
    machine: &impl MemberMachine,
    place: &Location,
    binding: &Binding,
    region: RegionNumber,
) -> Result<u32, InitialiseError> {
    let held = take(machine, place).await?;
    let store = machine.open_database(place, binding).await?;
    let epoch = begin_epoch(store.as_ref(), binding.log, region).await;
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
) -> Result<u32, StoreError> {
    // No epoch is earlier than this one, so nothing changes.
    let epoch = epoch_after(store.reopen_outbox(0, u64::MAX).await?);
    // The region's nodes of the earlier ledger must not serve again, because they would not receive
    // the revocations of the next one.
    for StoredRegistration { node, document } in store.registrations().await? {
        if node != own.0 && !Registration::is_foreign(&document, region) {
            store.register(StoredRegistration { node, document: Vec::new() }).await?;
        }
    }
    store.reopen_outbox(epoch, 0).await
}

fn epoch_after(latest: u32) -> u32 {
    failpoint!("epoch-not-counted", latest);
    latest.saturating_add(1)
}

/// Takes the lock on the region's database, unless another node has it.
async fn take(
    machine: &impl MemberMachine,
    place: &Location,
) -> Result<Option<Hold>, InitialiseError> {
    loop {
        match within(RELEASED_WITHIN, machine.hold_database(place, SharingMode::Alone)).await {
            // The other node has just ended.
            Ok(Err(OpenError::Released { .. })) => {}
            Ok(taken) => return Ok(taken?),
            Err(_late) => return Err(PlacementError::InUse.into()),
        }
    }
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
