//! Lets a region join a federation. A region that belongs to it writes an invite, the new region
//! answers with a request, and the first one admits it with the next policy. Both compute that
//! policy from the same file. So nothing else has to be carried between them.

use exequatur_cluster::identity::{LedgerSignError, federation_digest, sign_for_ledger};
use exequatur_core::{
    region::RegionNumber,
    time::{Ttl, UnixTime},
};
use exequatur_keystore::{KeyStore, KeyStoreError};
use exequatur_ledger::{
    PolicyVersion,
    membership::{
        Applicant, HostFederation, NewRegion, RegionInvitation, RegionInvite, RegionInviteError,
        RegionRequest, RegionRequestError, Registration,
    },
};
use exequatur_platform::private_file::PrivateFileError;
use exequatur_policy::config::{
    NewRegionError, OwnRegion, SourceFile, compile_federation, shared_rules, with_identity,
    with_region,
};
use exequatur_store::{OpenError, StoreError, StoredRegistration};

use crate::{
    configured::{LoadedConfig, location, log_binding},
    identity::{IdentityError, Membership, OpenIdentity, open_identity_with, with_own_identity},
    machine::MemberMachine,
    registry::{RegisterError, Registry, reachable_at, registrations},
    stored_policies::{NextPolicyError, StoredPolicies, compiled_with, federation_file},
};

/// The lifetime of an invite, which an operator has to carry to another region.
const INVITE_TTL: Ttl = Ttl::from_seconds(86_400);

/// The reason why a region cannot be invited or admitted, or cannot join.
#[derive(Debug, thiserror::Error)]
#[expect(missing_docs, reason = "the messages describe the variants")]
pub enum NewRegionFault {
    #[error("no region number is left: choose an unused one with --number")]
    NoNumber,
    #[error("this node belongs to no federation yet: run `exequatur init`")]
    NotPinned,
    #[error(
        "no node of this region has an address for other regions: set `listen.peer`, and \
         `cluster.address` if others reach the machine at another address, and restart the node"
    )]
    NoAddress,
    #[error("other regions could not reach this machine: set `listen.peer` in the region file")]
    NoPeerPort,
    #[error("the invite is for the region `{invited}`, but the region file is that of `{here}`")]
    OtherRegion { invited: String, here: String },
    #[error(
        "the policy of the federation has changed since `{region}` was invited. Write another \
         invite with `exequatur region invite`. In `{region}`, remove federation.toml, and run \
         `exequatur config new --invite FILE` and `exequatur init` again"
    )]
    PolicyChanged { region: String },
    #[error(
        "version {version} of the policy waits until all regions accept it: admit `{region}` after \
         that, or withdraw the other change with `exequatur region activate-policy {in_force}`, \
         which is in force"
    )]
    OtherChange { version: u64, in_force: u64, region: String },
    #[error(
        "federation.toml and the rules of this region do not fit into an invite of 64 KiB: shorten \
         their comments"
    )]
    TooLarge,
    #[error("the region file does not fit the federation.toml of the invite: {0}")]
    RegionFile(String),
    #[error(transparent)]
    Policy(#[from] NewRegionError),
    #[error(transparent)]
    Invite(#[from] RegionInviteError),
    #[error(transparent)]
    Request(#[from] RegionRequestError),
    #[error(transparent)]
    Identity(#[from] IdentityError),
    #[error("the region's identity key cannot sign the document")]
    Sign(#[from] LedgerSignError),
    #[error(transparent)]
    Stored(#[from] NextPolicyError),
    #[error("cannot save a copy of federation.toml in `cluster.directory`")]
    NotSaved(#[from] PrivateFileError),
    #[error(transparent)]
    Register(#[from] RegisterError),
    #[error(transparent)]
    Open(#[from] OpenError),
    #[error(transparent)]
    Store(#[from] StoreError),
    #[error(transparent)]
    KeyStore(#[from] KeyStoreError),
}

/// A region that is invited.
#[derive(Clone, Debug)]
pub struct InvitedRegion {
    /// The name of the region.
    pub name: String,
    /// The number of the region in the ledger. Without one, it gets the next number.
    pub number: Option<RegionNumber>,
    /// The jurisdiction of the region.
    pub jurisdiction: String,
    /// `iss` of the tokens that the region issues.
    pub issuer: String,
    /// The value that the region's users have in the claim for the home region.
    pub users: String,
}

/// A region that a federation may admit.
#[derive(Clone, Debug)]
pub struct Admission {
    /// The region.
    pub applicant: Applicant,
    /// The policy in force.
    pub before: SourceFile,
    /// The policy that admits the region.
    pub after: SourceFile,
    /// The version and the digest of the policy that admits the region.
    pub policy: PolicyVersion,
    /// True if the policy in force has admitted the region already.
    pub is_in_force: bool,
}

/// This region's part of the federation, as one of its machines knows it.
struct OwnMembership {
    configured: LoadedConfig,
    open: OpenIdentity,
    number: RegionNumber,
    in_force: SourceFile,
    nodes: Vec<Registration>,
}

impl OwnMembership {
    async fn open(
        configured: &LoadedConfig,
        keys: &dyn KeyStore,
        machine: &impl MemberMachine,
    ) -> Result<Self, NewRegionFault> {
        let configured = with_own_identity(configured.clone(), keys)?;
        let membership = Membership::from_config(&configured)?;
        let (open, number) = (open_identity_with(&membership, keys)?, membership.number);
        let kept = StoredPolicies::new(open.directory.path().to_owned()).in_force()?;
        let in_force = kept.unwrap_or_else(|| federation_file(&configured.federation_text));
        let nodes = registrations(&configured, machine).await?;
        Ok(Self { configured, open, number, in_force, nodes })
    }

    /// Returns the policy in force with another region.
    fn with_region(&self, region: &NewRegion) -> Result<SourceFile, NewRegionFault> {
        let policy = &self.configured.compiled.policy;
        let identities = self.configured.compiled.federation.identities();
        let identity = identities.get(&self.number).ok_or(NewRegionFault::NotPinned)?;
        let own = OwnRegion { name: &policy.region, number: self.number, identity };
        Ok(with_region(&self.in_force, own, region)?)
    }

    /// Returns the number after that of the last region.
    fn next_number(&self) -> Option<RegionNumber> {
        let settings = compile_federation(&self.in_force).ok()?;
        let numbers = settings.regions.values().filter_map(|region| region.number);
        let highest = numbers.chain([self.number]).max()?;
        RegionNumber::new(highest.number().checked_add(1)?)
    }
}

/// Returns an invite for a region.
pub async fn invite_region(
    configured: &LoadedConfig,
    keys: &dyn KeyStore,
    machine: &impl MemberMachine,
    region: InvitedRegion,
) -> Result<RegionInvite, NewRegionFault> {
    let own = OwnMembership::open(configured, keys, machine).await?;
    let pin = own.open.pin.ok_or(NewRegionFault::NotPinned)?;
    let InvitedRegion { name, number, jurisdiction, issuer, users } = region;
    let number = number.or_else(|| own.next_number()).ok_or(NewRegionFault::NoNumber)?;
    let region = NewRegion { name, number, jurisdiction, issuer, users };
    let federation = own.with_region(&region)?.text;
    let mut nodes = own.nodes;
    nodes.retain(|known| known.node.ledger() == pin.ledger && !known.node.address.is_empty());
    if !nodes.iter().any(|known| known.node.region() == own.number) {
        return Err(NewRegionFault::NoAddress);
    }
    let identities = own.configured.compiled.federation.identities();
    let signer = own.open.region.as_ref();
    let expires_at = machine.seams().clock.now().plus(INVITE_TTL);
    let invitation = RegionInvitation {
        approval: sign_for_ledger(signer, &region.approval_bytes(pin.ledger, expires_at)).await?,
        region,
        identity: *identities.get(&own.number).ok_or(NewRegionFault::NotPinned)?,
        federation,
        rules: shared_rules(&own.configured.content.region),
        nodes,
        expires_at,
    };
    let signature = sign_for_ledger(signer, &invitation.signing_bytes()).await?;
    let invite = RegionInvite { invitation, signature };
    // A larger frame cannot be read again.
    if RegionInvite::open(&invite.seal()).is_err() {
        return Err(NewRegionFault::TooLarge);
    }
    Ok(invite)
}

/// Checks a region's request, and returns the policy that admits the region. Nothing is changed.
pub async fn examine_request(
    configured: &LoadedConfig,
    keys: &dyn KeyStore,
    machine: &impl MemberMachine,
    request: RegionRequest,
) -> Result<Admission, NewRegionFault> {
    let own = OwnMembership::open(configured, keys, machine).await?;
    let pin = own.open.pin.ok_or(NewRegionFault::NotPinned)?;
    let checked = request.check(&HostFederation {
        federation: federation_digest(&own.configured.compiled.federation.name),
        ledger: pin.ledger,
        genesis: pin.genesis,
        identities: &own.configured.compiled.federation.identities(),
        nodes: &own.nodes,
        now: machine.seams().clock.now(),
    });
    let applicant = request.applicant;
    let admitted = admitted_by(&own.in_force, &applicant);
    // An admission that has taken effect can be repeated at any time.
    if admitted.is_none() || !matches!(checked, Err(RegionRequestError::Expired { .. })) {
        checked?;
    }
    if let Some(policy) = admitted {
        let (before, after) = (own.in_force.clone(), own.in_force);
        return Ok(Admission { applicant, before, after, policy, is_in_force: true });
    }
    let Applicant { region, identity, node, .. } = &applicant;
    let changed = || NewRegionFault::PolicyChanged { region: region.name.clone() };
    let with_region = own.with_region(region);
    if let Err(NewRegionFault::Policy(NewRegionError::Number { .. })) = with_region {
        // The number was free when the region was invited.
        return Err(changed());
    }
    let after = with_identity(&with_region?, &region.name, identity)?;
    let policy = compile_federation(&after).ok().map(|settings| settings.policy);
    let Some(policy) = policy.filter(|policy| policy.digest == node.node.policy) else {
        return Err(changed());
    };
    let waiting = own.configured.next.as_ref().map(|next| next.settings.policy);
    if let Some(other) = waiting.filter(|waiting| *waiting != policy) {
        let (version, region) = (other.version, region.name.clone());
        let in_force = own.configured.compiled.federation.policy.version;
        return Err(NewRegionFault::OtherChange { version, in_force, region });
    }
    Ok(Admission { applicant, before: own.in_force, after, policy, is_in_force: false })
}

/// Returns the version of a policy if it has the region with the same identity key and number.
fn admitted_by(policy: &SourceFile, applicant: &Applicant) -> Option<PolicyVersion> {
    let Applicant { region: new, identity, .. } = applicant;
    let settings = compile_federation(policy).ok()?;
    let has_region = settings.regions.iter().any(|(name, region)| {
        let known = (name.as_str(), region.number, region.identity);
        known == (new.name.as_str(), Some(new.number), Some(*identity))
    });
    has_region.then_some(settings.policy)
}

/// Returns the configuration of an invited region with the policy that admits it.
pub(crate) async fn with_invitation(
    configured: LoadedConfig,
    invite: &RegionInvite,
    keys: &dyn KeyStore,
    now: UnixTime,
) -> Result<LoadedConfig, NewRegionFault> {
    invite.check(now)?;
    let RegionInvitation { region, federation, .. } = &invite.invitation;
    let here = configured.compiled.policy.region.as_str();
    if region.name != here {
        let (invited, here) = (region.name.clone(), here.to_owned());
        return Err(NewRegionFault::OtherRegion { invited, here });
    }
    let peer = configured.compiled.settings.listen.peer.ok_or(NewRegionFault::NoPeerPort)?;
    if reachable_at(&configured, peer).await.is_none() {
        return Err(NewRegionFault::NoAddress);
    }
    let (_, identity) = Membership::from_config(&configured)?.region_key(keys)?;
    let policy = with_identity(&federation_file(federation), &region.name, &identity)?.text;
    let compiled = compiled_with(&configured, &policy).map_err(NewRegionFault::RegionFile)?;
    Ok(LoadedConfig { compiled, federation_text: policy, ..configured })
}

/// Registers the first node of an invited region, and returns the region's request.
pub(crate) async fn ask_to_join(
    membership: &Membership<'_>,
    configured: &LoadedConfig,
    keys: &dyn KeyStore,
    machine: &impl MemberMachine,
    invitation: RegionInvitation,
) -> Result<RegionRequest, NewRegionFault> {
    let identity = open_identity_with(membership, keys)?;
    let pin = identity.pin.ok_or(NewRegionFault::NotPinned)?;
    // The node applies this copy, because `federation.toml` may be on a disk that is only read.
    let policies = StoredPolicies::new(identity.directory.path().to_owned());
    policies.keep(&configured.federation_text)?;
    let peer = configured.compiled.settings.listen.peer.ok_or(NewRegionFault::NoPeerPort)?;
    let address = reachable_at(configured, peer).await.ok_or(NewRegionFault::NoAddress)?;
    let registry = Registry::new(configured, &identity, &pin, &machine.seams().clock);
    let place = location(&configured.compiled.settings, &configured.directory);
    let node = identity.node.ticket.description.node;
    let binding = log_binding(&configured.compiled.policy.region, node);
    let store = machine.open_database(&place, &binding).await?;
    let registered = async {
        for known in &invitation.nodes {
            let (node, document) = (known.node.id().bits(), known.seal());
            store.register(StoredRegistration { node, document }).await?;
        }
        registry.register(store.as_ref(), &address).await
    };
    let registered = registered.await;
    store.close().await;
    let (signer, key) = membership.region_key(keys)?;
    let RegionInvitation { region, approval, expires_at, .. } = invitation;
    let applicant = Applicant { region, approval, expires_at, identity: key, node: registered? };
    let signature = sign_for_ledger(signer.as_ref(), &applicant.signing_bytes()).await?;
    Ok(RegionRequest { applicant, signature })
}
