//! Opens the region's key store for `run`, and fills it for `init`. `run` never creates a key
//! store.

use std::{num::NonZeroU8, sync::Arc};

use exequatur_issuance::keyring::HeldKeys;
use exequatur_keystore::{
    KeyStore, Purpose,
    delegated::Delegating,
    doctor::{self, Check, DoctorReport, Examination},
    pkcs11::{self, DEADLINE_DEFAULT, Pkcs11Config, Pkcs11KeyStore, ProbeStep, SESSIONS_DEFAULT},
    software::{SoftwareConfig, SoftwareKeyStore},
};
use exequatur_policy::config::{KeyProvider, NodeSettings};
use exequatur_verify::jose::Algorithm;

use super::{Configured, Seams, StartError, check_file_access, resolve, seal::SECRETS};

/// The name of the secret from which users' pseudonyms are derived.
pub const PAIRWISE: &str = "pairwise";
/// The algorithm of a region's identity key, which every HSM supports.
pub const IDENTITY_ALGORITHM: Algorithm = Algorithm::Es256;
/// The algorithm of signed introspection responses.
pub(super) const RESPONSE_ALGORITHM: Algorithm = Algorithm::Es256;

/// Returns the keys that sign tokens and introspection responses.
#[must_use]
pub fn token_keys(settings: &NodeSettings) -> [(Purpose, Algorithm); 2] {
    [(Purpose::AccessToken, settings.keys.algorithm), (Purpose::Response, RESPONSE_ALGORITHM)]
}

/// The key that signs status lists.
pub const STATUS_LIST_KEY: (Purpose, Algorithm) = (Purpose::StatusList, Algorithm::Es256);

/// The keys that sign heads of the region's audit logs, and cosign those of other regions. If the
/// key store lacks the algorithm, they have [another one](Purpose::fallback).
const HEAD_KEYS: [(Purpose, Algorithm); 2] =
    [(Purpose::Audit, Algorithm::EdDsa), (Purpose::Witness, Algorithm::EdDsa)];

/// The key that signs border grants.
const BORDER_GRANT_KEY: (Purpose, Algorithm) = (Purpose::BorderGrant, Algorithm::Es256);

/// Returns all keys that a node signs with, and the preferred algorithm of each.
#[must_use]
pub fn key_plan(settings: &NodeSettings) -> Vec<(Purpose, Algorithm)> {
    let federation = [(Purpose::Identity, IDENTITY_ALGORITHM), BORDER_GRANT_KEY];
    let federation = federation.into_iter().chain(HEAD_KEYS);
    let asked = settings.keys.of_resources.iter();
    let asked = asked.map(|algorithm| (Purpose::of_tokens(*algorithm), *algorithm));
    let every = token_keys(settings).into_iter().chain([STATUS_LIST_KEY]);
    every.chain(asked).chain(federation).collect()
}

/// Returns all keys that a running node signs with, including the key in memory.
pub(super) fn running_plan(settings: &NodeSettings) -> Vec<(Purpose, Algorithm)> {
    let delegated = (Purpose::AccessTokenDelegated, settings.keys.algorithm);
    let delegated = settings.keys.delegated.then_some(delegated);
    key_plan(settings).into_iter().chain(delegated).collect()
}

/// Opens the key store for a running node. If the settings delegate signing, access tokens are
/// signed by a key in memory.
pub(super) fn open_running_key_store(
    configured: &Configured,
    seams: &Seams,
) -> Result<Arc<dyn KeyStore>, StartError> {
    let store = open_key_store(configured, seams)?;
    let keys = &configured.compiled.settings.keys;
    if !keys.delegated {
        return Ok(store);
    }
    tracing::warn!(
        "access tokens are signed by a key in memory, which a key in the key store certifies"
    );
    let store = Delegating::over(store);
    store.create(Purpose::AccessTokenDelegated, keys.algorithm, seams.clock.now())?;
    Ok(Arc::new(store))
}

/// Loads the region's keys. Returns an error if a purpose has no key.
pub(super) fn held_keys(
    keys: &dyn KeyStore,
    settings: &NodeSettings,
) -> Result<HeldKeys, StartError> {
    let plan = running_plan(settings);
    let held = HeldKeys::read(keys, plan.iter().map(|(purpose, _)| *purpose))?;
    let missing = |(purpose, _): &&(Purpose, Algorithm)| {
        purpose.in_ledger().is_some_and(|published| !held.has(published))
    };
    match plan.iter().find(missing) {
        Some((purpose, algorithm)) => {
            Err(StartError::KeyMissing { purpose: *purpose, algorithm: algorithm.as_str() })
        }
        None => Ok(held),
    }
}

/// Opens the key store in the settings. There is no fallback to another key store.
pub fn open_key_store(
    configured: &Configured,
    seams: &Seams,
) -> Result<Arc<dyn KeyStore>, StartError> {
    let entropy = Arc::clone(&seams.entropy);
    Ok(match plan(configured) {
        Provider::Software(config) => Arc::new(SoftwareKeyStore::open(config, entropy)?),
        Provider::Pkcs11(config) => {
            Arc::new(Pkcs11KeyStore::open(config, entropy, Arc::clone(&seams.clock))?)
        }
    })
}

/// Opens the key store to restore secrets into it. If a software key store is missing, it is
/// created first.
pub fn open_or_create_key_store(
    configured: &Configured,
    seams: &Seams,
) -> Result<Arc<dyn KeyStore>, StartError> {
    make_key_file(&plan(configured), seams)?;
    open_key_store(configured, seams)
}

/// Creates the encrypted file of a software key store if there is none.
fn make_key_file(provider: &Provider, seams: &Seams) -> Result<(), StartError> {
    match provider {
        // If the file cannot be accessed, opening it returns the error.
        Provider::Software(config) if !config.key_file.try_exists().unwrap_or(true) => {
            SoftwareKeyStore::initialise(config.clone(), Arc::clone(&seams.entropy))?;
            Ok(())
        }
        Provider::Pkcs11(_) | Provider::Software(_) => Ok(()),
    }
}

/// Specifies if `init` may create the secret from which users' pseudonyms are derived.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum NewPairwise {
    /// Creates the secret in every case. The `sub` of every user changes.
    RenamesEverySubject,
    /// Creates the secret only if the region has no database yet. Otherwise the secret was lost and
    /// must be restored.
    WithNewDatabase {
        /// True if the region has a database.
        database_exists: bool,
    },
}

/// Creates missing parts: the encrypted file of a software key store, then every key, spare key and
/// secret that a node needs. Existing parts are not changed. Returns the labels of the created keys
/// and secrets.
///
/// # Errors
/// A part cannot be created, or was lost. Parts that were created before remain.
pub fn initialise_key_store(
    configured: &Configured,
    new_pairwise: NewPairwise,
    seams: &Seams,
) -> Result<Vec<String>, StartError> {
    check_file_access(configured)?;
    let lost_if_missing = new_pairwise == NewPairwise::WithNewDatabase { database_exists: true };
    let provider = plan(configured);
    if let Provider::Software(config) = &provider
        && lost_if_missing
        && !config.key_file.try_exists().unwrap_or(true)
    {
        return Err(StartError::PairwiseLost);
    }
    make_key_file(&provider, seams)?;
    let store = open_key_store(configured, seams)?;
    if lost_if_missing && store.secret(PAIRWISE)?.is_none() {
        return Err(StartError::PairwiseLost);
    }
    let mut made = Vec::new();
    for (purpose, algorithm) in key_plan(&configured.compiled.settings) {
        let held = store.held(purpose)?;
        if !held.iter().any(|key| purpose.accepts(algorithm, key.signer.algorithm())) {
            let signer = store.create_preferring(purpose, algorithm, seams.clock.now())?;
            let algorithm = signer.algorithm().as_str();
            made.push(format!("{purpose} {algorithm} {}", signer.key_id()));
        }
    }
    let spared = key_plan(&configured.compiled.settings).into_iter();
    for (purpose, algorithm) in spared.filter(|(purpose, _)| purpose.has_spare()) {
        let held = store.held(purpose)?.into_iter();
        if held.filter(|key| key.signer.algorithm() == algorithm).count() < 2 {
            let spare = store.create(purpose, algorithm, seams.clock.now())?;
            made.push(format!("{purpose} {} {}", algorithm.as_str(), spare.key_id()));
        }
    }
    for name in SECRETS {
        if store.secret(name)?.is_none() {
            store.create_secret(name)?;
            made.push(format!("secret {name}"));
        }
    }
    Ok(made)
}

/// Examines the key store in the settings. The keys and secrets of the region do not change. With
/// an HSM, this blocks for a few seconds. `progress` receives each check as soon as its result is
/// known.
#[must_use]
pub fn examine_key_store(
    configured: &Configured,
    seams: &Seams,
    progress: &mut dyn FnMut(&Check),
) -> DoctorReport {
    let expected = key_plan(&configured.compiled.settings);
    let Seams { entropy, clock, .. } = seams;
    let mut examination = Examination::new(progress);
    match plan(configured) {
        Provider::Software(config) => {
            doctor::examine_software(&mut examination, &config, &expected, entropy);
        }
        Provider::Pkcs11(config) => {
            doctor::examine_pkcs11(&mut examination, &config, &expected, entropy, clock);
        }
    }
    if examination.report().is_healthy() {
        let store = open_key_store(configured, seams).map_err(|error| error.to_string());
        for name in SECRETS {
            let secret = store.as_ref().map_err(Clone::clone);
            let secret = secret.and_then(|s| s.secret(name).map_err(|error| error.to_string()));
            let missing = || "missing: run `exequatur init` to create it".to_owned();
            let secret = secret.and_then(|secret| secret.ok_or_else(missing));
            examination.check(format!("secret {name}"), secret, |_| "present".to_owned());
        }
    }
    examination.into_report()
}

/// Signs once in the HSM of the settings, and changes nothing. `progress` receives each step.
pub fn probe_key_store(
    configured: &Configured,
    seams: &Seams,
    progress: &mut dyn FnMut(ProbeStep),
) {
    match plan(configured) {
        Provider::Pkcs11(config) => pkcs11::probe(config, &seams.entropy, &seams.clock, progress),
        Provider::Software(_) => {
            progress(ProbeStep::Failure("the region file names no HSM".to_owned()));
        }
    }
}

/// The settings for one type of key store.
enum Provider {
    Pkcs11(Pkcs11Config),
    Software(SoftwareConfig),
}

fn plan(configured: &Configured) -> Provider {
    let (region, directory) = (&configured.compiled.policy.region, &configured.directory);
    match &configured.compiled.settings.keys.provider {
        KeyProvider::Software { file, passphrase_file } => Provider::Software(SoftwareConfig {
            region: region.clone(),
            key_file: resolve(directory, file),
            passphrase_file: resolve(directory, passphrase_file),
        }),
        KeyProvider::Pkcs11 { module, slot, pin_file, sessions, session_copies } => {
            let sessions = u8::try_from(*sessions).ok().and_then(NonZeroU8::new);
            Provider::Pkcs11(Pkcs11Config {
                region: region.clone(),
                module: resolve(directory, module),
                slot: slot.clone(),
                pin_file: resolve(directory, pin_file),
                secrets_file: directory.join(format!("{region}.secrets")),
                sessions: sessions.unwrap_or(SESSIONS_DEFAULT),
                session_copies: *session_copies,
                deadline: DEADLINE_DEFAULT,
            })
        }
    }
}
