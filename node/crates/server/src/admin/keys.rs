//! Requests that show the region's keys, and that create new keys and secrets.
//!
//! The functions that use the key store are public, because a command runs them itself while the node is
//! stopped. The states of all regions' keys are in the [status](super::status::GetStatus).

use std::{collections::BTreeSet, sync::Arc, time::Duration};

use exequatur_admin_api::{
    AdminError, AdminRequest, Api, Authorized, Recorded, RecordedRequest, Route,
};
use exequatur_audit::Action;
use exequatur_consensus::consensus::Consensus;
use exequatur_core::time::UnixTime;
use exequatur_issuance::{
    key_plan::key_plan,
    key_rotation::{KeyRotator, TurnError},
    refetch,
    secrets::{DIGEST, TRAILER, next_version},
};
use exequatur_keystore::{KeyStore, KeyStoreExt as _, Purpose, Secret32};
use exequatur_ledger::{FailoverKeyState, KeyPurpose, KeyState, KeyThumbprint};
use exequatur_membership::{LoadedConfig, StoredSecrets};
use exequatur_platform::{clock::rfc3339, entropy::Entropy, seams::Seams};
use exequatur_policy::{config::NodeSettings, operator::Permission, region_policy::TokenForm};
use exequatur_verify::jose::base64url;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use serde_json::Value;
use tokio::{runtime::Handle, sync::watch};

use super::{key_store::KeyStoreAccess, parts::AdminParts};
use crate::facade::{ActiveFacade, KeySet};

pub use super::key_store::KeyError;

/// The time for which a rotation waits until the ledger has a key. That takes about a second.
const PUBLICATION_MAX: Duration = Duration::from_secs(4);

pub(super) fn routes(api: &mut Api<AdminParts>) {
    api.with(|parts| parts.facade.clone()).read(get_published_keys);
    api.with(|parts| parts.key_store.for_readers()).read(describe_key);
    api.with(|parts| {
        let seams = parts.key_store.seams.clone();
        (parts.facade.clone(), parts.configured.clone(), Arc::clone(&parts.consensus), seams)
    })
    .read(get_key_advice);
    api.with(|parts| {
        let rotator = Arc::clone(&parts.revoker.key_rotator);
        (parts.key_store.clone(), parts.configured.clone(), Arc::clone(&parts.consensus), rotator)
    })
    .record(rotate_key);
    api.with(|parts| (parts.key_store.clone(), parts.configured.clone())).record(rotate_secret);
}

type Configured = watch::Receiver<Arc<LoadedConfig>>;

/// Returns the keys of the JWK sets that this node publishes (RFC 7517, section 5).
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct GetPublishedKeys {}

impl AdminRequest for GetPublishedKeys {
    type Reply = PublishedKeys;
    const ROUTE: Route = Route::get("/v1/keys/published");
    const PERMISSION: Permission = Permission::View;
}

/// The JWK set at `jwks_uri`, with the keys of the other sets as further members.
#[derive(Debug, Serialize, Deserialize, JsonSchema)]
pub struct PublishedKeys {
    /// The public keys at `jwks_uri`.
    pub keys: Vec<Value>,
    /// The public keys at `status_list_jwks_uri`.
    pub status_list_keys: Vec<Value>,
    /// The public keys at `border_grant_jwks_uri`.
    pub border_grant_keys: Vec<Value>,
}

async fn get_published_keys(
    facade: ActiveFacade,
    _: Authorized<GetPublishedKeys>,
) -> Result<PublishedKeys, AdminError> {
    let facade = facade.load();
    Ok(PublishedKeys {
        keys: facade.jwks(KeySet::Tokens),
        status_list_keys: facade.jwks(KeySet::StatusLists),
        border_grant_keys: facade.jwks(KeySet::BorderGrants),
    })
}

/// Returns what the operators of services that verify offline need to know after a key was revoked.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct GetKeyAdvice {}

impl AdminRequest for GetKeyAdvice {
    type Reply = KeyAdvice;
    const ROUTE: Route = Route::get("/v1/keys/advice");
    const PERMISSION: Permission = Permission::View;
}

/// What services may lack, and how to make them fetch the JWK set.
#[derive(Debug, Serialize, Deserialize, JsonSchema)]
pub struct KeyAdvice {
    /// The ids of the revoked keys that were in the region's JWK set, and of the failover keys of the
    /// region and its stand-ins that were revoked in the last hour.
    pub revoked_keys: Vec<String>,
    /// The keys that sign access tokens although services may not have fetched them yet.
    pub young_keys: Vec<YoungKey>,
    /// Tokens with an unknown `kid`, for all resources whose tokens are JWTs.
    pub refetch_tokens: Vec<RefetchToken>,
}

/// A key that signs before every cached JWK set contains it.
#[derive(Debug, Serialize, Deserialize, JsonSchema)]
pub struct YoungKey {
    /// Its id in the JWK set.
    pub kid: String,
    /// What it signs.
    pub purpose: KeyPurpose,
    /// The time until which verifiers with default settings may refuse its tokens (RFC 3339).
    pub refused_until: String,
}

/// A token that no key has signed. A service refuses it, and may fetch the JWK set to decide that.
#[derive(Debug, Serialize, Deserialize, JsonSchema)]
pub struct RefetchToken {
    /// Its `iss`: the region's issuer, or that of a region that it stands in for.
    pub issuer: String,
    /// The ids of the resources that it suits.
    pub resources: Vec<String>,
    /// The token. It is no secret, and has its effect for a day.
    pub token: String,
}

async fn get_key_advice(
    (facade, configured, consensus, seams): (ActiveFacade, Configured, Arc<Consensus>, Seams),
    _: Authorized<GetKeyAdvice>,
) -> Result<KeyAdvice, AdminError> {
    let facade = facade.load();
    let ring = Arc::clone(facade.issuer().keys());
    let ledger = consensus.ledger();
    let region = consensus.own().region;
    let keys = configured.borrow().compiled.settings.keys.clone();

    let of_resources = keys.of_resources.iter().map(|asked| KeyPurpose::for_tokens(Some(*asked)));
    let purposes: BTreeSet<_> =
        of_resources.chain([KeyPurpose::AccessToken, KeyPurpose::AccessTokenDelegated]).collect();
    let young = ring.young_signers(&purposes).into_iter().map(|(kid, (purpose, until))| YoungKey {
        kid: base64url(kid.bytes()),
        purpose,
        refused_until: rfc3339(until),
    });
    // After a change of the algorithm, the previous keys still sign for a while.
    let algorithm = ring.signing(KeyPurpose::AccessToken).map_or(keys.algorithm, |(_, used)| used);
    let mut refetch_tokens = Vec::new();
    for policy in facade.served_policies() {
        let signed =
            policy.resources.values().filter(|resource| resource.form != TokenForm::Opaque);
        for (resources, token) in
            refetch::tokens(&policy.issuer, signed, algorithm, seams.clock.now())
        {
            refetch_tokens.push(RefetchToken { issuer: policy.issuer.clone(), resources, token });
        }
    }
    let revoked = ledger.keys().filter(|(of, _, row)| {
        *of == region && matches!(row.state, KeyState::Revoked(_)) && !row.purpose.signs_heads()
    });
    let failover = ledger.failover_keys().filter(|key| {
        [key.home, key.stand_in].contains(&region)
            && matches!(key.state, FailoverKeyState::Revoked(_))
    });
    let revoked = revoked.map(|(_, kid, _)| kid).chain(failover.map(|key| key.kid));
    let revoked_keys = revoked.map(|kid| base64url(kid.bytes())).collect();
    let young_keys = young.collect();
    Ok(KeyAdvice { revoked_keys, young_keys, refetch_tokens })
}

/// Returns the public key of a key in this node's key store, and how the key store keeps it.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct DescribeKey {
    /// The key's thumbprint (RFC 7638).
    pub kid: KeyThumbprint,
}

impl AdminRequest for DescribeKey {
    type Reply = KeyDetails;
    const ROUTE: Route = Route::get("/v1/keys/details");
    const PERMISSION: Permission = Permission::View;
}

/// What a key store knows of a key.
#[derive(Debug, Serialize, Deserialize, JsonSchema)]
pub struct KeyDetails {
    /// What the key signs.
    pub purpose: String,
    /// The time of its creation (RFC 3339).
    pub made: String,
    /// The slot and its library, the mount, or the file.
    pub kept_in: String,
    /// The attributes that the device must report for the private key.
    pub attributes: Vec<String>,
    /// The public key.
    pub jwk: Value,
}

async fn describe_key(
    key_store: KeyStoreAccess,
    request: Authorized<DescribeKey>,
) -> Result<KeyDetails, AdminError> {
    let kid = request.kid;
    key_store.run(move |store| find_key(store, &kid)).await
}

/// Looks a key up. This blocks.
///
/// # Errors
/// The key store fails, or has no such key.
pub fn find_key(store: &dyn KeyStore, kid: &KeyThumbprint) -> Result<KeyDetails, KeyError> {
    let kid = base64url(kid.bytes());
    for purpose in Purpose::ALL {
        let held = store.held(purpose)?;
        if let Some(key) = held.iter().find(|key| key.signer.key_id().as_str() == kid) {
            let custody = store.custody();
            return Ok(KeyDetails {
                purpose: purpose.as_str().to_owned(),
                made: rfc3339(key.made_at),
                kept_in: custody.kept_in,
                attributes: custody.attributes.iter().map(|name| (*name).to_owned()).collect(),
                jwk: key.signer.public_key().to_jwk(key.signer.algorithm()),
            });
        }
    }
    Err(KeyError::Unknown { kid })
}

/// Creates a signing key in this node's key store. The node publishes it within seconds, and it signs once
/// every cached JWK set contains it. The request is refused if the ledger or the JWK set has no room for it.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct RotateKey {
    /// What the key signs.
    pub purpose: KeyPurpose,
}

impl AdminRequest for RotateKey {
    type Reply = NewKey;
    const ROUTE: Route = Route::post("/v1/keys/rotate");
    const PERMISSION: Permission = Permission::Administer;
}

impl RecordedRequest for RotateKey {
    const ACTION: Action = Action::RotateKey;
    const EXAMPLE: &'static str = r#"{"purpose": "status_list"}"#;

    fn audit_target(&self) -> Option<String> {
        Some(self.purpose.as_str().to_owned())
    }
}

/// A key that was created.
#[derive(Debug, Serialize, Deserialize, JsonSchema)]
pub struct NewKey {
    /// Its id in the JWK set.
    pub kid: String,
    /// The number of keys that the key store had for the purpose before.
    pub earlier_keys: usize,
}

async fn rotate_key(
    (key_store, configured, consensus, rotator): (
        KeyStoreAccess,
        Configured,
        Arc<Consensus>,
        Arc<KeyRotator>,
    ),
    request: Recorded<RotateKey>,
) -> Result<NewKey, AdminError> {
    let (RotateKey { purpose }, action) = request.into_parts();
    let region = consensus.own().region;
    consensus.ledger().check_room_for_key(region, purpose).map_err(AdminError::refused)?;
    let turn = rotator.begin_turn(purpose, PUBLICATION_MAX).await.map_err(|error| match error {
        TurnError::Busy | TurnError::Unpublished(_) => AdminError::refused(error),
        TurnError::Failed(_) => AdminError::local(error),
    })?;
    let configured = Arc::clone(&configured.borrow());
    let now = key_store.seams.clock.now();
    let make =
        move |store: &dyn KeyStore| make_key(store, &configured.compiled.settings, purpose, now);
    // The turn must end after a failure too, so the error is returned only afterwards.
    let made = key_store.run(make).await;
    rotator.end_turn(turn, PUBLICATION_MAX).await;
    let made = made?;
    action.set_target(format!("{} {}", purpose.as_str(), made.kid));
    Ok(made)
}

/// Creates a key with the algorithm that the settings have for its purpose. This blocks.
///
/// # Errors
/// The key store fails, or the region has no such keys.
pub fn make_key(
    store: &dyn KeyStore,
    settings: &NodeSettings,
    wanted: KeyPurpose,
    now: UnixTime,
) -> Result<NewKey, KeyError> {
    let planned = key_plan(settings).into_iter().find(|(of, _)| of.in_ledger() == Some(wanted));
    let Some((purpose, algorithm)) = planned else {
        let why = if Purpose::OF_SERVICES.iter().any(|of| of.in_ledger() == Some(wanted)) {
            "no `[[resource]]` uses its `algorithm`"
        } else {
            "nodes create these keys by themselves"
        };
        return Err(KeyError::NotUsed { purpose: wanted.as_str(), why });
    };
    let earlier_keys = store.held(purpose)?.len();
    let made = store.create_preferring(purpose, algorithm, now)?;
    Ok(NewKey { kid: made.key_id().to_string(), earlier_keys })
}

/// Creates the next version of a secret, and saves it sealed in the region's database. Nodes read it when
/// they start. No reply contains a secret.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct RotateSecret {
    /// The secret.
    pub secret: VersionedSecret,
}

/// A secret of the region that has versions.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
pub enum VersionedSecret {
    /// Makes the digests of users and sessions.
    Digest,
    /// Encrypts what the region writes into its tokens and its database for itself.
    Trailer,
}

impl VersionedSecret {
    /// Returns the name without a version.
    #[must_use]
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::Digest => DIGEST,
            Self::Trailer => TRAILER,
        }
    }
}

impl AdminRequest for RotateSecret {
    type Reply = NewSecret;
    const ROUTE: Route = Route::post("/v1/secrets/rotate");
    const PERMISSION: Permission = Permission::Administer;
}

impl RecordedRequest for RotateSecret {
    const ACTION: Action = Action::RotateSecret;
    const EXAMPLE: &'static str = r#"{"secret": "trailer"}"#;

    fn audit_target(&self) -> Option<String> {
        Some(self.secret.as_str().to_owned())
    }
}

/// A version of a secret that was created.
#[derive(Debug, Serialize, Deserialize, JsonSchema)]
pub struct NewSecret {
    /// Its name with the version, such as `trailer2`.
    pub secret: String,
}

async fn rotate_secret(
    (key_store, configured): (KeyStoreAccess, Configured),
    request: Recorded<RotateSecret>,
) -> Result<NewSecret, AdminError> {
    let (RotateSecret { secret }, action) = request.into_parts();
    let configured = Arc::clone(&configured.borrow());
    let entropy = Arc::clone(&key_store.seams.entropy);
    let runtime = Handle::current();
    let make = move |store: &dyn KeyStore| {
        runtime.block_on(make_secret(store, &configured, secret, entropy.as_ref()))
    };
    let made = key_store.run(make).await?;
    action.set_target(made.secret.clone());
    Ok(made)
}

/// Creates and saves the next version of a secret. The future blocks while the key store works.
///
/// # Errors
/// The key store or the database fails, or the secret has its last version.
pub async fn make_secret(
    store: &dyn KeyStore,
    configured: &LoadedConfig,
    secret: VersionedSecret,
    entropy: &dyn Entropy,
) -> Result<NewSecret, KeyError> {
    let stored = StoredSecrets::read(configured).await?;
    let mut secrets = stored.open(store)?;
    let name = secret.as_str();
    let version = next_version(&secrets, name).ok_or(KeyError::TooManyVersions { name })?;
    secrets.add(&version, Secret32::generate(entropy)?);
    stored.replace(&secrets, store, entropy).await?;
    Ok(NewSecret { secret: version })
}
