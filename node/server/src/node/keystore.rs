//! Opens the region's key store for `run`, and fills it for `init`. `run` never creates a key
//! store.

use std::sync::Arc;

use exequatur_issuance::{
    key_plan::{RegionKeysError, key_plan},
    secrets::{PAIRWISE, SECRETS},
};
use exequatur_keystore::{
    KeyStore, Purpose,
    delegated::DelegatingKeyStore,
    doctor::{self, Check, DoctorReport, Examination},
    pkcs11::{self, ProbeStep},
    software::SoftwareKeyStore,
};
use exequatur_membership::{KeyStoreConfig, LoadedConfig, open_key_store};
use exequatur_platform::seams::Seams;

use super::{StartError, check_file_access};

/// Opens the key store for a running node. If the settings delegate signing, access tokens are
/// signed by a key in memory.
pub(super) fn open_running_key_store(
    configured: &LoadedConfig,
    seams: &Seams,
) -> Result<Arc<dyn KeyStore>, RegionKeysError> {
    let store = open_key_store(configured, seams)?;
    let keys = &configured.compiled.settings.keys;
    if !keys.delegated {
        return Ok(store);
    }
    tracing::warn!(
        "access tokens are signed by a key in memory, which a key in the key store certifies"
    );
    let store = DelegatingKeyStore::new(store);
    store.create(Purpose::AccessTokenDelegated, keys.algorithm, seams.clock.now())?;
    Ok(Arc::new(store))
}

/// Opens the key store to restore secrets into it. If a software key store is missing, it is
/// created first.
pub fn open_or_create_key_store(
    configured: &LoadedConfig,
    seams: &Seams,
) -> Result<Arc<dyn KeyStore>, StartError> {
    make_key_file(&KeyStoreConfig::from(configured), seams)?;
    Ok(open_key_store(configured, seams)?)
}

/// Creates the encrypted file of a software key store if there is none.
fn make_key_file(provider: &KeyStoreConfig, seams: &Seams) -> Result<(), StartError> {
    match provider {
        // If the file cannot be accessed, opening it returns the error.
        KeyStoreConfig::Software(config) if !config.key_file.try_exists().unwrap_or(true) => {
            SoftwareKeyStore::initialise(config.clone(), Arc::clone(&seams.entropy))?;
            Ok(())
        }
        KeyStoreConfig::Pkcs11(_) | KeyStoreConfig::Software(_) => Ok(()),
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
    configured: &LoadedConfig,
    new_pairwise: NewPairwise,
    seams: &Seams,
) -> Result<Vec<String>, StartError> {
    check_file_access(configured)?;
    let lost_if_missing = new_pairwise == NewPairwise::WithNewDatabase { database_exists: true };
    let provider = KeyStoreConfig::from(configured);
    if let KeyStoreConfig::Software(config) = &provider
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
    configured: &LoadedConfig,
    seams: &Seams,
    progress: &mut dyn FnMut(&Check),
) -> DoctorReport {
    let expected = key_plan(&configured.compiled.settings);
    let Seams { entropy, clock, .. } = seams;
    let mut examination = Examination::new(progress);
    match KeyStoreConfig::from(configured) {
        KeyStoreConfig::Software(config) => {
            doctor::examine_software(&mut examination, &config, &expected, entropy);
        }
        KeyStoreConfig::Pkcs11(config) => {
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
    configured: &LoadedConfig,
    seams: &Seams,
    progress: &mut dyn FnMut(ProbeStep),
) {
    match KeyStoreConfig::from(configured) {
        KeyStoreConfig::Pkcs11(config) => {
            pkcs11::probe(config, &seams.entropy, &seams.clock, progress);
        }
        KeyStoreConfig::Software(_) => {
            progress(ProbeStep::Failure("the region file names no HSM".to_owned()));
        }
    }
}
