//! Loads the node's identity from the settings: its directory, its rollback guards, and the region's
//! identity key.

use std::{
    fs, io,
    path::{Path, PathBuf},
    sync::Arc,
};

use exequatur_consensus::identity::{
    ClusterDirectory, Contents, DirectoryError, DirectoryFacts, DirectoryState, FileRollbackGuard,
    LedgerSignError, NodeIdentity, Pin, Rejoin, RollbackGuardChange, RollbackGuardError,
    RollbackGuardStore, RollbackGuards, SlotRollbackGuard, StartRefusal, build, draw_node_id,
    federation_digest, make_ticket, supported_levels,
};
use exequatur_core::{
    fixed::Digest,
    region::{RegionId, RegionNumber},
};
use exequatur_issuance::key_plan::{IDENTITY_ALGORITHM, RegionKeysError};
use exequatur_keystore::{KeyStore, KeyStoreError, KeyStoreExt as _, Purpose, RemoteStore, Signer};
use exequatur_ledger::{
    IdentityKey, LedgerId,
    membership::{NodeDescription, NodeId, NodeTicket},
};
use exequatur_platform::{
    entropy::{Entropy, EntropyError},
    seams::Seams,
};
use exequatur_policy::{
    config::{ClusterSettings, CompiledConfig},
    federation::FederationDocument,
};
use exequatur_verify::jose::Algorithm;

use crate::{
    configured::{LoadedConfig, resolve},
    key_store::open_key_store,
};

/// The part of a configuration that makes a region a member of a federation.
pub struct Membership<'c> {
    configured: &'c LoadedConfig,
    cluster: &'c ClusterSettings,
    /// The region's number in the ledger.
    pub number: RegionNumber,
}

/// The node's identity, with the parts that are needed to change it.
pub struct OpenIdentity {
    /// The node's directory.
    pub directory: ClusterDirectory,
    /// The node's key and ticket.
    pub node: NodeIdentity,
    /// The rollback guards of the identity.
    pub guards: RollbackGuards,
    /// The region's identity key.
    pub region: Arc<dyn Signer>,
    /// The federation that the node has pinned.
    pub pin: Option<Pin>,
}

/// The identity that `init` created or found.
#[derive(Clone, Debug)]
pub struct InitialisedIdentity {
    /// The node's ticket.
    pub ticket: NodeTicket,
    /// The region's identity.
    pub region: IdentityKey,
    /// True if the node was created by this call.
    pub made: bool,
}

/// The reason why a node has no identity.
#[derive(Debug, thiserror::Error)]
#[expect(missing_docs, reason = "the messages describe the variants")]
pub enum IdentityError {
    #[error(transparent)]
    RollbackGuard(#[from] RollbackGuardError),
    #[error(transparent)]
    Directory(#[from] DirectoryError),
    #[error(transparent)]
    Entropy(#[from] EntropyError),
    #[error(
        "the federation has the identity {pinned} for `{region}`, but the key store has {ours}: \
         check that `[keys]` names the region's key store. Only if it is lost for good, \
         let another region run `exequatur region invite \
         {region}`, and run `exequatur recover` here, with a backup and `--invite FILE`. \
         A region without others needs no invite"
    )]
    OtherRegionKey { region: RegionId, pinned: IdentityKey, ours: IdentityKey },
    #[error("the federation document has no region `{0}`")]
    NoNumber(RegionId),
    #[error(transparent)]
    KeyStore(Box<RegionKeysError>),
    #[error("the rollback guard {place} is missing: run `exequatur init`, which makes it")]
    NoGuard { place: String },
    #[error(
        "`{}` belongs to a previous node of this machine, and cannot be moved away: move it \
         yourself, and run the command again",
        path.display()
    )]
    NotMoved { path: PathBuf, source: io::Error },
    #[error(transparent)]
    Refused(#[from] StartRefusal),
    #[error("the region's identity key cannot sign the node's ticket")]
    Sign(#[from] LedgerSignError),
    #[error(
        "the node in `cluster.directory` was made for another region or federation: configure \
         the node's own directory, or an empty one for a new node"
    )]
    OtherMembership,
}

impl IdentityError {
    /// Returns whether the key store is away or slow, so that a later attempt may succeed.
    #[must_use]
    #[expect(clippy::wildcard_enum_match_arm, reason = "any other fault needs an operator")]
    pub fn is_transient(&self) -> bool {
        match self {
            Self::RollbackGuard(RollbackGuardError::Slot { source, .. })
            | Self::Refused(StartRefusal::RollbackGuard(RollbackGuardError::Slot {
                source, ..
            })) => source.is_transient(),
            Self::KeyStore(error) => error.is_transient(),
            Self::Sign(error) => error.is_transient(),
            _ => false,
        }
    }
}

impl<'c> Membership<'c> {
    /// Returns the membership in this configuration.
    pub fn from_config(configured: &'c LoadedConfig) -> Result<Self, IdentityError> {
        let CompiledConfig { policy, settings, federation, .. } = &configured.compiled;
        let known = federation.regions.get(&policy.region).map(|region| region.number);
        let number = known.ok_or_else(|| IdentityError::NoNumber(policy.region.clone()))?;
        Ok(Self { configured, cluster: &settings.cluster, number })
    }

    /// Returns whether the node connects with others. A region on a single machine does not.
    #[must_use]
    pub const fn has_peers(&self) -> bool {
        self.configured.compiled.settings.listen.peer.is_some()
    }

    pub(crate) const fn configured(&self) -> &'c LoadedConfig {
        self.configured
    }

    /// Returns whether the machine has the directory or the rollback guard of a node.
    pub(crate) fn has_files(&self) -> Result<bool, IdentityError> {
        let directory = self.directory();
        let has_guard =
            || Ok::<_, IdentityError>(self.file_rollback_guard(&directory)?.read()?.is_some());
        Ok(directory.contents()? == Contents::Node || has_guard()?)
    }

    /// Returns whether the node has run.
    pub(crate) fn has_started(&self) -> Result<bool, IdentityError> {
        let guard = self.file_rollback_guard(&self.directory())?.read()?;
        Ok(guard.is_some_and(|guard| guard.starts > 0))
    }

    /// Returns whether the directory contains a node that has pinned a federation and can still
    /// join it. `invited_to` is the ledger in the region's invite.
    pub(crate) fn is_pinned(
        &self,
        keys: &dyn KeyStore,
        invited_to: Option<LedgerId>,
    ) -> Result<bool, IdentityError> {
        let directory = self.directory();
        Ok(directory.contents()? == Contents::Node
            && directory.pin()?.is_some()
            && self.is_current(keys, invited_to)?)
    }

    /// Returns whether the node in the directory belongs to the region. The region may have another
    /// identity key now. Before the node runs, the region may also join another federation.
    fn is_current(
        &self,
        keys: &dyn KeyStore,
        invited_to: Option<LedgerId>,
    ) -> Result<bool, IdentityError> {
        let (_, ours) = self.region_key(keys)?;
        let directory = self.directory();
        let ticket = directory.open()?.ticket;
        let joins_other = || {
            let pinned = directory.pin()?.map(|pin| pin.ledger);
            let is_other = invited_to.is_some_and(|ledger| pinned.is_some_and(|at| at != ledger));
            Ok::<_, IdentityError>(is_other || !self.is_own(&ticket.description))
        };
        Ok(ticket.verify(&ours) && (self.has_started()? || !joins_other()?))
    }

    /// Returns the federation document.
    #[must_use]
    pub const fn federation(&self) -> &'c FederationDocument {
        &self.configured.compiled.federation
    }

    pub(crate) fn directory(&self) -> ClusterDirectory {
        ClusterDirectory::new(resolve(&self.configured.directory, &self.cluster.directory))
    }

    pub(crate) fn file_rollback_guard(
        &self,
        directory: &ClusterDirectory,
    ) -> Result<FileRollbackGuard, RollbackGuardError> {
        FileRollbackGuard::new(
            resolve(&self.configured.directory, &self.cluster.rollback_guard),
            directory.path(),
        )
    }

    /// Moves the directory and the rollback guard of a node away if the region has another identity
    /// key now, or joins another federation. A previous key was lost with the key store, so the
    /// region can found its ledger again. Returns the new path of the directory.
    pub(crate) fn set_aside(
        &self,
        keys: &dyn KeyStore,
        invited_to: Option<LedgerId>,
    ) -> Result<Option<PathBuf>, IdentityError> {
        let directory = self.directory();
        if directory.contents()? != Contents::Node || self.is_current(keys, invited_to)? {
            return Ok(None);
        }
        let ticket = directory.open()?.ticket;
        let aside = |path: &Path| {
            let mut name = path.file_name().unwrap_or_default().to_owned();
            name.push(format!(".before-{}", ticket.description.node));
            let before = path.with_file_name(name);
            match fs::rename(path, &before) {
                Err(error) if error.kind() != io::ErrorKind::NotFound => {
                    Err(IdentityError::NotMoved { path: path.to_owned(), source: error })
                }
                Ok(()) | Err(_) => Ok(before),
            }
        };
        // The directory comes last, because it shows that this is not finished.
        aside(&resolve(&self.configured.directory, &self.cluster.rollback_guard))?;
        aside(directory.path()).map(Some)
    }

    /// Opens all rollback guards of the node.
    fn rollback_guards(
        &self,
        directory: &ClusterDirectory,
        node: &NodeIdentity,
        keys: &dyn KeyStore,
    ) -> Result<RollbackGuards, IdentityError> {
        let mut stores: Vec<Box<dyn RollbackGuardStore>> =
            vec![Box::new(self.file_rollback_guard(directory)?)];
        if let Some(records) = keys.remote().and_then(RemoteStore::records) {
            let id = node.ticket.description.node;
            stores.push(Box::new(SlotRollbackGuard::new(records, id)));
        }
        let guards = RollbackGuards::new(stores);
        Ok(match (directory.succeeds()?, directory.pin()?) {
            (Some(before), Some(pin)) => guards.succeeding(before, pin.genesis),
            _ => guards,
        })
    }

    /// Returns the region's identity key. If the document has a key, it must be the same.
    pub(crate) fn region_key(
        &self,
        keys: &dyn KeyStore,
    ) -> Result<(Arc<dyn Signer>, IdentityKey), IdentityError> {
        let algorithm: Algorithm = IDENTITY_ALGORITHM;
        let purpose = Purpose::Identity;
        let found = keys.find(purpose, algorithm).map_err(RegionKeysError::from);
        let missing = RegionKeysError::KeyMissing { purpose, algorithm: algorithm.as_str() };
        let signer = found.and_then(|signer| signer.ok_or(missing));
        let signer = signer.map_err(|error| IdentityError::KeyStore(Box::new(error)))?;
        let ours = IdentityKey::from_public(signer.public_key()).ok_or(LedgerSignError::Kind)?;
        let region = self.configured.compiled.policy.region.clone();
        let known = self.federation().regions.get(&region);
        match known.and_then(|known| known.identity).filter(|pinned| *pinned != ours) {
            Some(pinned) => Err(IdentityError::OtherRegionKey { region, pinned, ours }),
            None => Ok((signer, ours)),
        }
    }

    fn keys(&self, seams: &Seams) -> Result<Arc<dyn KeyStore>, IdentityError> {
        open_key_store(self.configured, seams)
            .map_err(|error| IdentityError::KeyStore(Box::new(error)))
    }

    fn is_own(&self, description: &NodeDescription) -> bool {
        let federation = federation_digest(&self.federation().name);
        (description.federation, description.region) == (federation, self.number)
    }
}

/// Creates the node if it does not exist: its directory with key and ticket, then its rollback
/// guard. The region's identity key must be in the key store.
pub async fn initialise_identity(
    membership: &Membership<'_>,
    keys: &dyn KeyStore,
    entropy: &dyn Entropy,
) -> Result<InitialisedIdentity, IdentityError> {
    let (signer, region) = membership.region_key(keys)?;
    let directory = membership.directory();
    let made = match directory.contents()? {
        Contents::Node => false,
        Contents::Missing | Contents::Empty => {
            refuse_wiped(membership, &directory)?;
            let key = directory.make_key()?;
            // Check the rollback guard's path now that the directory exists, so that a symbolic
            // link into the directory is detected before a node id is generated.
            membership.file_rollback_guard(&directory)?;
            let description = NodeDescription {
                federation: federation_digest(&membership.federation().name),
                region: membership.number,
                node: draw_node_id(entropy)?,
                key: key.public(),
                levels: supported_levels(),
                build: build(),
            };
            directory.write_ticket(&make_ticket(signer.as_ref(), description).await?)?;
            true
        }
    };
    let node = directory.open()?;
    if !membership.is_own(&node.ticket.description) {
        return Err(IdentityError::OtherMembership);
    }
    let guards = membership.rollback_guards(&directory, &node, keys)?;
    let missing = guards.missing()?;
    let pinned = directory.pin()?.is_some();
    if !missing.is_empty() {
        // A node that has pinned a federation needs its rollback guard. Without a pinned
        // federation, there is nothing that a rollback could undo.
        let id = node.ticket.description.node;
        if pinned {
            let place = missing.iter().map(|store| store.place()).collect::<Vec<_>>().join(", ");
            let rejoin = Rejoin::GuardMissing { node: id };
            return Err(StartRefusal::Rejoin { place, rejoin }.into());
        }
        guards.remember(&new_facts(&node, None), RollbackGuardChange::Promise)?;
    }
    Ok(InitialisedIdentity { ticket: node.ticket, region, made })
}

/// Returns the region's identity key, if the key store has one.
pub(crate) fn own_identity(keys: &dyn KeyStore) -> Result<Option<IdentityKey>, KeyStoreError> {
    let signer = keys.find(Purpose::Identity, IDENTITY_ALGORITHM)?;
    Ok(signer.and_then(|signer| IdentityKey::from_public(signer.public_key())))
}

/// Adds the region's identity key to a document that has none for it. Without a key in the key store,
/// nothing changes.
pub fn with_own_identity(
    mut configured: LoadedConfig,
    keys: &dyn KeyStore,
) -> Result<LoadedConfig, KeyStoreError> {
    let CompiledConfig { policy, federation, description, .. } = &mut configured.compiled;
    if let Some(region) = federation
        .regions
        .get_mut(&policy.region)
        .filter(|description| description.identity.is_none())
    {
        region.identity = own_identity(keys)?;
        description.identity = region.identity;
    }
    Ok(configured)
}

/// Returns the node's id.
///
/// # Errors
/// `init` has not created the node.
pub fn node_id(configured: &LoadedConfig) -> Result<NodeId, IdentityError> {
    let directory = Membership::from_config(configured)?.directory();
    Ok(directory.open()?.ticket.description.node)
}

/// Opens the node's identity.
///
/// # Errors
/// `init` has not created it, or a part of it was lost.
pub fn open_identity(
    membership: &Membership<'_>,
    seams: &Seams,
) -> Result<OpenIdentity, IdentityError> {
    open_identity_with(membership, membership.keys(seams)?.as_ref())
}

/// Does the same as [`open_identity`], with an open key store.
pub fn open_identity_with(
    membership: &Membership<'_>,
    keys: &dyn KeyStore,
) -> Result<OpenIdentity, IdentityError> {
    let (region, _) = membership.region_key(keys)?;
    let directory = membership.directory();
    if directory.contents()? != Contents::Node {
        // If a rollback guard remembers a node, its error is more useful than that of a missing
        // directory.
        refuse_wiped(membership, &directory)?;
    }
    let node = directory.open()?;
    if !membership.is_own(&node.ticket.description) {
        return Err(IdentityError::OtherMembership);
    }
    let guards = membership.rollback_guards(&directory, &node, keys)?;
    let pin = directory.pin()?;
    Ok(OpenIdentity { directory, node, guards, region, pin })
}

impl OpenIdentity {
    /// Returns the node's description with the current build and its levels.
    #[must_use]
    pub fn description(&self) -> NodeDescription {
        NodeDescription {
            levels: supported_levels(),
            build: build(),
            ..self.node.ticket.description
        }
    }

    /// Pins a federation that the caller has verified: in the directory first, then in the rollback
    /// guards.
    ///
    /// # Errors
    /// A rollback guard is missing or does not match the directory, or a file cannot be written.
    pub fn pin_federation(
        &self,
        write: impl FnOnce(&ClusterDirectory) -> Result<Digest, DirectoryError>,
    ) -> Result<Digest, IdentityError> {
        if let Some(guard) = self.guards.missing()?.first() {
            // The node belongs to no federation yet, so a missing rollback guard hides nothing.
            return Err(IdentityError::NoGuard { place: guard.place() });
        }
        self.guards.examine(&DirectoryState::Present(self.unstarted(None)))?;
        let digest = write(&self.directory)?;
        let pinned = self.directory.pin()?;
        self.guards.remember(&self.unstarted(pinned), RollbackGuardChange::Promise)?;
        Ok(digest)
    }

    /// Returns the facts about a directory in which the node has never started, for the rollback
    /// guard.
    #[must_use]
    pub fn unstarted(&self, pin: Option<Pin>) -> DirectoryFacts {
        new_facts(&self.node, pin)
    }
}

/// Refuses to create a node if the rollback guard still remembers another one.
fn refuse_wiped(
    membership: &Membership<'_>,
    directory: &ClusterDirectory,
) -> Result<(), IdentityError> {
    // A new node under a remembered rollback guard would hide that a voter has lost its log and its
    // votes.
    let guard = membership.file_rollback_guard(directory)?;
    match guard.read()? {
        None => Ok(()),
        Some(remembered) => {
            let place = guard.place();
            let node = remembered.node;
            Err(StartRefusal::Rejoin { place, rejoin: Rejoin::DirectoryMissing { node } }.into())
        }
    }
}

fn new_facts(node: &NodeIdentity, pin: Option<Pin>) -> DirectoryFacts {
    DirectoryFacts {
        node: node.ticket.description.node,
        starts: 0,
        genesis: pin.map(|pin| pin.genesis),
        vote: None,
        last: None,
    }
}
