//! Lets an invited region join a federation. Its first node sends a request to the region that has
//! written the invite, and repeats it until all regions have approved it. The answer then has the
//! federation document, with which the node starts.

use std::{sync::Arc, time::Duration};

use exequatur_consensus::{
    identity::{LedgerSignError, sign_for_ledger},
    peer::{CertificateSource, CredentialError, CredentialWatch, TlsConnector},
};
use exequatur_keystore::{KeyStore, Signer};
use exequatur_ledger::{
    EnvelopeError, IdentityKey,
    membership::{
        Applicant, JoinAnswer, RegionInvitation, RegionInvite, RegionInviteError, RegionRequest,
        Registration, fingerprint,
    },
};
use exequatur_platform::{
    clock::{Clock, within},
    error_chain::with_causes,
    private_file::PrivateFileError,
    telemetry::metrics::Metrics,
};
use exequatur_policy::{
    federation::{DocumentError, FederationDocument, RegionDescription, RegionRoles},
    revision::Succession,
};
use exequatur_store::{OpenError, Store, StoreError, StoredRegistration};

use crate::{
    cluster::{credential_files_with, peer_directory},
    configured::{LoadedConfig, location, log_binding},
    identity::{IdentityError, Membership, open_identity_with},
    known_regions::KnownRegions,
    machine::MemberMachine,
    node_files::{INVITE_FILE, save_document},
    registry::{RegisterError, Registry, addresses, reachable_at},
};

/// The time limit for the answer of one node.
const ANSWER_MAX: Duration = Duration::from_secs(10);

/// The reason why a region cannot join.
#[derive(Debug, thiserror::Error)]
#[expect(missing_docs, reason = "the messages describe the variants")]
pub enum NewRegionFault {
    #[error("this node belongs to no federation yet: run `exequatur init --invite FILE`")]
    NotPinned,
    #[error(
        "other regions would not know where to reach this machine: set `cluster.address` in the \
         region file"
    )]
    NoAddress,
    #[error("other regions could not reach this machine: set `listen.peer` in the region file")]
    NoPeerPort,
    #[error("the invite is for the region `{invited}`, but the region file is that of `{here}`")]
    OtherRegion { invited: String, here: String },
    #[error(
        "this region has run in another federation, whose revocations it would lose: use new keys, a \
         new database, a new `cluster.directory` and a new `cluster.rollback_guard`"
    )]
    HasRun,
    #[error("the region file does not fit the federation: {0}")]
    RegionFile(String),
    #[error("the federation document of the other region cannot be used")]
    Document(#[from] DocumentError),
    #[error("the other region has sent a federation document without this region's identity key")]
    NotAdmitted,
    #[error(transparent)]
    Invite(#[from] RegionInviteError),
    #[error(
        "the invite in `cluster.directory` is damaged: run `exequatur init --invite FILE` again"
    )]
    Damaged(#[source] EnvelopeError),
    #[error(transparent)]
    Identity(#[from] IdentityError),
    #[error("the region's identity key cannot sign the request")]
    Sign(#[from] LedgerSignError),
    #[error(transparent)]
    Credentials(#[from] CredentialError),
    #[error(transparent)]
    File(#[from] PrivateFileError),
    #[error(transparent)]
    Register(#[from] RegisterError),
    #[error(transparent)]
    Open(#[from] OpenError),
    #[error(transparent)]
    Store(#[from] StoreError),
}

impl NewRegionFault {
    /// Returns whether the database or the key store is away, so that a later attempt may succeed.
    #[must_use]
    #[expect(clippy::wildcard_enum_match_arm, reason = "any other fault needs an operator")]
    pub fn is_transient(&self) -> bool {
        match self {
            Self::Credentials(error) => error.is_transient(),
            Self::Identity(error) => error.is_transient(),
            Self::Open(error) => error.is_transient(),
            Self::Register(error) => error.is_transient(),
            Self::Sign(error) => error.is_transient(),
            Self::Store(error) => error.is_transient(),
            _ => false,
        }
    }
}

/// The first node of a region that is invited, and not admitted yet.
#[derive(Clone)]
pub struct Joining {
    configured: LoadedConfig,
    invitation: RegionInvitation,
    request: RegionRequest,
    signer: Arc<dyn Signer>,
    clock: Arc<dyn Clock>,
}

/// Returns the invite that a node has kept until its region is admitted.
pub(crate) fn saved_invite(
    configured: &LoadedConfig,
) -> Result<Option<RegionInvite>, NewRegionFault> {
    let frame = INVITE_FILE.read(&configured.node_directory())?;
    frame.map(|frame| RegionInvite::open(&frame).map_err(NewRegionFault::Damaged)).transpose()
}

/// Returns the configuration of an invited region. Its document is that of the invite with this region,
/// which has no users yet.
pub(crate) async fn with_invitation(
    configured: &LoadedConfig,
    invitation: &RegionInvitation,
    identity: Option<IdentityKey>,
) -> Result<LoadedConfig, NewRegionFault> {
    let invited = &invitation.region;
    let here = &configured.compiled.policy.region;
    if invited.name != here.as_str() {
        return Err(NewRegionFault::OtherRegion {
            invited: invited.name.clone(),
            here: here.to_string(),
        });
    }
    own_address(configured).await?;
    let mut document = FederationDocument::parse(&invitation.federation)?;
    let mut profile = configured.compiled.description.profile.clone();
    // The region has no users before all regions have approved its admission.
    profile.users.clear();
    let own = RegionDescription {
        number: invited.number,
        identity,
        profile,
        roles: RegionRoles::default(),
    };
    let is_returning = document.regions.insert(here.clone(), own).is_some();
    document.check()?;
    let invited = configured.recompile(Some(document)).map_err(NewRegionFault::RegionFile)?;
    // A region that returns must not depend on a change of its revision, which needs its node.
    if !is_returning {
        invited.refuse_new_conflicts(configured).map_err(NewRegionFault::RegionFile)?;
        Succession { old: &configured.compiled, new: &invited.compiled }
            .check_breaches()
            .map_err(|refusal| NewRegionFault::RegionFile(refusal.to_string()))?;
    }
    Ok(invited)
}

async fn own_address(configured: &LoadedConfig) -> Result<String, NewRegionFault> {
    let peer = configured.compiled.settings.listen.peer.ok_or(NewRegionFault::NoPeerPort)?;
    reachable_at(configured, peer).await.ok_or(NewRegionFault::NoAddress)
}

/// Saves the registrations of other regions' nodes.
async fn keep_nodes(
    store: &dyn Store,
    configured: &LoadedConfig,
    nodes: &[Registration],
) -> Result<(), StoreError> {
    let regions = KnownRegions::new(&configured.compiled.federation);
    let own = configured.compiled.description.number;
    for known in nodes.iter().filter(|known| known.node.region() != own && regions.verify(known)) {
        store
            .register(StoredRegistration { node: known.node.id().bits(), document: known.seal() })
            .await?;
    }
    Ok(())
}

impl Joining {
    /// Returns whether the node waits for the admission of its region.
    pub fn is_pending(configured: &LoadedConfig) -> Result<bool, NewRegionFault> {
        Ok(saved_invite(configured)?.is_some())
    }

    /// Registers the node, and signs the request with what the region file has now.
    pub async fn open(
        configured: &LoadedConfig,
        keys: &dyn KeyStore,
        machine: &impl MemberMachine,
    ) -> Result<Self, NewRegionFault> {
        let RegionInvite { invitation, .. } =
            saved_invite(configured)?.ok_or(NewRegionFault::NotPinned)?;
        let membership = Membership::from_config(configured)?;
        let open = open_identity_with(&membership, keys)?;
        let (signer, identity) = membership.region_key(keys)?;
        let pin = open.pin.ok_or(NewRegionFault::NotPinned)?;
        let clock = Arc::clone(&machine.seams().clock);
        let registry = Registry::new(configured, &open, &pin, &clock);
        let address = own_address(configured).await?;
        let binding =
            log_binding(&configured.compiled.policy.region, open.node.ticket.description.node);
        let place = location(&configured.compiled.settings, &configured.directory);
        let store = machine.open_database(&place, &binding).await?;
        let registered = async {
            keep_nodes(store.as_ref(), configured, &invitation.nodes).await?;
            registry.register(store.as_ref(), &address).await
        };
        let registered = registered.await;
        store.close().await;
        let applicant = Applicant {
            region: invitation.region.clone(),
            approval: invitation.approval,
            expires_at: invitation.expires_at,
            identity,
            description: configured.compiled.description.to_json(),
            node: registered?,
        };
        let signature = sign_for_ledger(signer.as_ref(), &applicant.signing_bytes()).await?;
        let request = RegionRequest { applicant, signature };
        Ok(Self { configured: configured.clone(), invitation, request, signer, clock })
    }

    /// Returns the region's request.
    #[must_use]
    pub const fn request(&self) -> &RegionRequest {
        &self.request
    }

    /// Returns the fingerprint of this region.
    #[must_use]
    pub fn fingerprint(&self) -> String {
        fingerprint(&self.request.applicant.identity)
    }

    /// Returns the name and the fingerprint of the region that has written the invite.
    #[must_use]
    pub fn host(&self) -> (String, String) {
        let mut regions = self.configured.compiled.federation.regions.iter();
        let host = regions.find(|(_, region)| region.identity == Some(self.invitation.identity));
        (
            host.map(|(name, _)| name.to_string()).unwrap_or_default(),
            fingerprint(&self.invitation.identity),
        )
    }

    /// Sends the request to the nodes of that region, until one of them answers.
    pub async fn send(&self) -> Result<JoinAnswer, NewRegionFault> {
        let mut nodes = self.invitation.nodes.clone();
        // Only the inviting region's nodes are asked: its fingerprint is the one that the operator
        // has compared.
        nodes.retain(|known| known.verify(&self.invitation.identity));
        let directory = peer_directory(
            &self.configured,
            addresses(&self.configured.compiled.federation, &nodes).into(),
        );
        let own = self.request.applicant.node.node.id();
        let certificate = CertificateSource::Identity(Arc::clone(&self.signer));
        let files = credential_files_with(&self.configured, &directory.regions, own, certificate);
        let credentials =
            CredentialWatch::open(files, Arc::clone(&self.clock), Arc::new(Metrics::new())).await?;
        let connector =
            TlsConnector::new(Arc::new(directory), credentials.current(), Arc::clone(&self.clock));
        let mut faults = Vec::new();
        for Registration { node, .. } in &nodes {
            faults.push(
                match within(ANSWER_MAX, Box::pin(connector.ask_to_join(node.id(), &self.request)))
                    .await
                {
                    Ok(Ok(JoinAnswer::Unavailable(cause))) => cause,
                    Ok(Ok(answer)) => return Ok(answer),
                    Ok(Err(error)) => with_causes(&error),
                    Err(_) => format!("`{}` does not answer", node.address),
                },
            );
        }
        Ok(JoinAnswer::Unavailable(faults.join("; ")))
    }

    /// Saves the document and the nodes of an [admission](JoinAnswer::Admitted). Returns the
    /// configuration with which the node starts.
    pub async fn complete(
        &self,
        machine: &impl MemberMachine,
        document: &str,
        nodes: &[Registration],
    ) -> Result<LoadedConfig, NewRegionFault> {
        let document = FederationDocument::parse(document)?;
        let applicant = &self.request.applicant;
        let own = document.regions.get(&self.configured.compiled.policy.region);
        if own.is_none_or(|own| {
            (own.number, own.identity) != (applicant.region.number, Some(applicant.identity))
        }) {
            return Err(NewRegionFault::NotAdmitted);
        }
        let configured =
            self.configured.recompile(Some(document)).map_err(NewRegionFault::RegionFile)?;
        let binding = log_binding(&configured.compiled.policy.region, applicant.node.node.id());
        let store = machine
            .open_database(
                &location(&configured.compiled.settings, &configured.directory),
                &binding,
            )
            .await?;
        let kept = keep_nodes(store.as_ref(), &configured, nodes).await;
        store.close().await;
        kept?;
        // The invite is removed last. After a crash before that, the node asks again and repeats
        // these steps.
        save_document(&configured.node_directory(), &configured.compiled.federation)?;
        INVITE_FILE.remove(&configured.node_directory())?;
        Ok(configured)
    }
}
