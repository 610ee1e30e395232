//! Opens the key store that the settings name. It has the region's identity key.

use std::{num::NonZeroU8, path::Path, sync::Arc};

use exequatur_issuance::key_plan::RegionKeysError;
use exequatur_keystore::{
    DEADLINE_DEFAULT, KeyStore, Purpose,
    aws_kms::{self, CredentialSource, KmsConfig, KmsKeyStore},
    delegated::DelegatingKeyStore,
    pkcs11::{Pkcs11Config, Pkcs11KeyStore, SESSIONS_DEFAULT},
    software::{SoftwareConfig, SoftwareKeyStore},
    transit::{AuthMethod, BATCH_DEFAULT, CONNECTIONS_DEFAULT, TransitConfig, TransitKeyStore},
};
use exequatur_platform::seams::Seams;
use exequatur_policy::config::{KeyStoreSettings, Transit, TransitAuth};

use crate::configured::{LoadedConfig, resolve};

/// The settings for one type of key store.
pub enum KeyStoreConfig {
    /// AWS KMS.
    AwsKms(KmsConfig),
    /// An HSM.
    Pkcs11(Pkcs11Config),
    /// An encrypted file.
    Software(SoftwareConfig),
    /// Vault or OpenBao.
    Transit(TransitConfig),
}

impl From<&LoadedConfig> for KeyStoreConfig {
    fn from(configured: &LoadedConfig) -> Self {
        let region = &configured.compiled.policy.region;
        let directory = &configured.directory;
        match &configured.compiled.settings.keys.store {
            KeyStoreSettings::Software { file, passphrase_file } => {
                Self::Software(SoftwareConfig {
                    region: region.clone(),
                    key_file: resolve(directory, file),
                    passphrase_file: resolve(directory, passphrase_file),
                })
            }
            KeyStoreSettings::Pkcs11 { module, slot, pin_file, sessions, session_copies } => {
                let sessions = u8::try_from(*sessions).ok().and_then(NonZeroU8::new);
                Self::Pkcs11(Pkcs11Config {
                    region: region.clone(),
                    module: resolve(directory, module),
                    slot: slot.clone(),
                    pin_file: resolve(directory, pin_file),
                    sessions: sessions.unwrap_or(SESSIONS_DEFAULT),
                    session_copies: *session_copies,
                    deadline: DEADLINE_DEFAULT,
                })
            }
            KeyStoreSettings::AwsKms(kms) => Self::AwsKms(KmsConfig {
                region: region.clone(),
                aws_region: kms.region.clone(),
                alias_prefix: kms.alias_prefix.clone(),
                endpoint: kms.endpoint.clone(),
                ca_file: kms.ca_file.as_ref().map(|file| resolve(directory, file)),
                tags: kms.tags.clone(),
                key_policy_file: kms.key_policy_file.as_ref().map(|file| resolve(directory, file)),
                credentials: CredentialSource::configured(&kms.credentials, directory),
                connections: aws_kms::CONNECTIONS_DEFAULT,
                deadline: DEADLINE_DEFAULT,
                patience: aws_kms::PATIENCE_DEFAULT,
            }),
            KeyStoreSettings::Transit(Transit { addresses, mount, namespace, ca_file, auth }) => {
                Self::Transit(TransitConfig {
                    region: region.clone(),
                    addresses: addresses.clone(),
                    mount: mount.clone(),
                    namespace: namespace.clone(),
                    ca_file: ca_file.as_ref().map(|file| resolve(directory, file)),
                    auth: auth_method(auth.clone(), directory),
                    connections: CONNECTIONS_DEFAULT,
                    batch: BATCH_DEFAULT,
                    deadline: DEADLINE_DEFAULT,
                })
            }
        }
    }
}

fn auth_method(auth: TransitAuth, directory: &Path) -> AuthMethod {
    let path = |file: String| resolve(directory, &file);
    match auth {
        TransitAuth::AppRole { mount, role_id, secret_id_file } => {
            AuthMethod::AppRole { mount, role_id, secret_id_file: path(secret_id_file) }
        }
        TransitAuth::Kubernetes { mount, role, token_file } => {
            AuthMethod::Kubernetes { mount, role, token_file: path(token_file) }
        }
        TransitAuth::TokenFile(file) => AuthMethod::TokenFile(path(file)),
    }
}

/// Opens the key store in the settings. There is no fallback to another key store.
pub fn open_key_store(
    configured: &LoadedConfig,
    seams: &Seams,
) -> Result<Arc<dyn KeyStore>, RegionKeysError> {
    let entropy = Arc::clone(&seams.entropy);
    Ok(match KeyStoreConfig::from(configured) {
        KeyStoreConfig::Software(config) => Arc::new(SoftwareKeyStore::open(config, entropy)?),
        KeyStoreConfig::Pkcs11(config) => {
            Arc::new(Pkcs11KeyStore::open(config, entropy, Arc::clone(&seams.clock))?)
        }
        KeyStoreConfig::AwsKms(config) => {
            Arc::new(KmsKeyStore::open(config, entropy, Arc::clone(&seams.clock))?)
        }
        KeyStoreConfig::Transit(config) => {
            Arc::new(TransitKeyStore::open(config, entropy, Arc::clone(&seams.clock))?)
        }
    })
}

/// Opens the key store for a running node. If the settings delegate signing, access tokens are
/// signed by a key in memory.
pub fn open_running_key_store(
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
