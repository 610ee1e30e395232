//! Reads and changes the region's secrets, which its database stores sealed.
//!
//! A restored backup, a failover or a writer of the database can remove the newest generation. A node
//! without it would not find the tokens of a revoked user. So each node keeps the sealed generation with
//! which it has started. The newer of the two counts, and a start returns it to the database.

use std::path::PathBuf;

use exequatur_keystore::{Differences, KeyStore, KeyStoreError, Secrets};
use exequatur_platform::{entropy::Entropy, private_file::PrivateFileError};
use exequatur_store::{Location, OpenError, SealedSecrets, add_secrets, newest_secrets};

use crate::{
    configured::{LoadedConfig, location},
    identity::node_id,
    node_files::SECRETS_FILE,
};

/// The newest generation of the region's secrets that this machine can find.
pub struct StoredSecrets<'c> {
    configured: &'c LoadedConfig,
    database: Location,
    newest: Option<SealedSecrets>,
    /// The generation in the other of the two places.
    other: Option<SealedSecrets>,
    /// True if only the node's directory has the newest one.
    is_only_here: bool,
}

/// The reason why the region's secrets cannot be read or changed.
#[derive(Debug, thiserror::Error)]
#[expect(missing_docs, reason = "the messages describe the variants")]
pub enum SecretsError {
    #[error("another command has changed the region's secrets meanwhile: run this one again")]
    Conflict,
    #[error("cannot use this node's copy of the region's sealed secrets")]
    Copy(#[from] PrivateFileError),
    #[error(transparent)]
    Database(#[from] OpenError),
    #[error(
        "the secret `{name}` in the database is not the one that this node has used: the database has \
         lost it, and it was made again. To accept the new one, remove `{}`, and repeat the revocations \
         of users since the first was made",
        copy.display()
    )]
    Diverged { name: String, copy: PathBuf },
    #[error(transparent)]
    KeyStore(#[from] KeyStoreError),
    #[error(
        "the region has begun, but the database in `store.url` lacks its secrets: name the region's \
         database, or restore it. Machines cannot share an SQLite database: move it to PostgreSQL with \
         `exequatur node copy-store`. Only if it is lost for good, {RECOVERY}"
    )]
    Missing,
    #[error(
        "the key store cannot decrypt the region's secrets: {} generation {generation} in the table \
         `sealed_secrets` is forged or a mistake, delete its row. Only if the key store is lost for \
         good, {RECOVERY}",
        first_advice(searched.as_deref())
    )]
    Undecryptable {
        generation: u64,
        /// The place of the keys, unless they are in a file.
        searched: Option<String>,
    },
}

/// Returns the likeliest remedy for secrets that cannot be decrypted, and the words that lead to the next.
fn first_advice(searched: Option<&str>) -> String {
    let for_file = || {
        "configure the key store of the region's other machines, or copy or restore the key file and \
         its passphrase. If"
            .to_owned()
    };
    searched.map_or_else(for_file, |place| {
        format!(
            "no key that opens them was found in the {place}. First check the settings in `[keys]` that \
             name this place, such as `alias_prefix`, `mount` or `slot`: they must be those with which \
             the region has run. Only if they are, and"
        )
    })
}

/// A wrong setting causes the same errors as a loss, so they do not offer to create new secrets.
const RECOVERY: &str = "run `exequatur recover FILE --shares FIRST SECOND` with a backup";

impl<'c> StoredSecrets<'c> {
    /// Reads the database and the node's directory, and changes nothing.
    ///
    /// # Errors
    /// The database does not exist, or one of the two cannot be read.
    pub async fn read(configured: &'c LoadedConfig) -> Result<Self, SecretsError> {
        let database = location(&configured.compiled.settings, &configured.directory);
        Self::new(configured, newest_secrets(&database, &configured.compiled.policy.region).await?)
    }

    /// Does the same as [`Self::read`], but accepts a database without tables.
    pub async fn read_or_empty(configured: &'c LoadedConfig) -> Result<Self, SecretsError> {
        match Self::read(configured).await {
            Err(SecretsError::Database(OpenError::Missing { .. })) => Self::new(configured, None),
            read => read,
        }
    }

    fn new(configured: &'c LoadedConfig, row: Option<SealedSecrets>) -> Result<Self, SecretsError> {
        let file = SECRETS_FILE.read(&configured.node_directory())?;
        let copy = file.as_ref().and_then(|bytes| bytes.split_first_chunk()).map(
            |(generation, sealed)| SealedSecrets {
                generation: u64::from_be_bytes(*generation),
                sealed: sealed.to_vec(),
            },
        );
        let generation =
            |sealed: &Option<SealedSecrets>| sealed.as_ref().map(|secrets| secrets.generation);
        // A database that was restored may lack the newest generation, or any.
        let is_only_here = generation(&row) < generation(&copy);
        let (newest, other) = if is_only_here { (copy, row) } else { (row, copy) };
        let database = location(&configured.compiled.settings, &configured.directory);
        Ok(Self { configured, database, newest, other, is_only_here })
    }

    /// Returns the number of the generation, or `None` if there are no secrets.
    #[must_use]
    pub fn generation(&self) -> Option<u64> {
        self.newest.as_ref().map(|newest| newest.generation)
    }

    /// Decrypts the secrets. This may block.
    ///
    /// # Errors
    /// There are none, the key store cannot decrypt them, or the two places disagree about one.
    pub fn open(&self, keys: &dyn KeyStore) -> Result<Secrets, SecretsError> {
        let region = &self.configured.compiled.policy.region;
        let open = |sealed: &SealedSecrets| {
            Secrets::open(keys.wrapper(), region, sealed.generation, &sealed.sealed)
        };
        let newest = self.newest.as_ref().ok_or(SecretsError::Missing)?;
        let secrets = open(newest)?.ok_or_else(|| SecretsError::Undecryptable {
            generation: newest.generation,
            searched: keys.remote().is_some().then(|| keys.custody().kept_in),
        })?;
        // Secrets of a lost key store were replaced on purpose.
        if let Some(other) = &self.other
            && let Some(name) = secrets.compare(&other.sealed).conflict
            && open(other)?.is_some()
        {
            return Err(SecretsError::Diverged {
                name,
                copy: SECRETS_FILE.path(&self.configured.node_directory()),
            });
        }
        Ok(secrets)
    }

    /// Compares `secrets` with the newest generation, even if no key store opens it.
    #[must_use]
    pub fn compare(&self, secrets: &Secrets) -> Differences {
        self.newest.as_ref().map(|newest| secrets.compare(&newest.sealed)).unwrap_or_default()
    }

    /// Does the same as [`Self::open`] for a command that replaces lost secrets. The result is empty if
    /// there are none, or if they belong to another key store.
    pub fn open_or_empty(&self, keys: &dyn KeyStore) -> Result<Secrets, SecretsError> {
        match self.open(keys) {
            Err(SecretsError::Missing | SecretsError::Undecryptable { .. }) => {
                Ok(Secrets::default())
            }
            opened => opened,
        }
    }

    /// Saves `secrets` as the next generation. Earlier ones stay in the database.
    ///
    /// # Errors
    /// The key store or the database fails, or another process has saved that generation.
    pub async fn replace(
        self,
        secrets: &Secrets,
        keys: &dyn KeyStore,
        entropy: &dyn Entropy,
    ) -> Result<(), SecretsError> {
        self.replace_from(1, secrets, keys, entropy).await
    }

    /// Does the same as [`Self::replace`] with a generation whose number is at least `least`.
    pub async fn replace_from(
        self,
        least: u64,
        secrets: &Secrets,
        keys: &dyn KeyStore,
        entropy: &dyn Entropy,
    ) -> Result<(), SecretsError> {
        let generation = self.generation().map_or(1, |newest| newest.saturating_add(1)).max(least);
        let region = &self.configured.compiled.policy.region;
        let sealed = secrets.seal(keys.wrapper(), region, generation, entropy)?;
        let is_added = add_secrets(&self.database, &SealedSecrets { generation, sealed }).await?;
        if is_added { Ok(()) } else { Err(SecretsError::Conflict) }
    }

    /// Gives the generation to the database or the node's directory, whichever lacks it. Call this only
    /// after [`Self::open`] has authenticated it.
    ///
    /// # Errors
    /// It cannot be written.
    pub async fn synchronise(&self) -> Result<(), SecretsError> {
        let Some(newest) = &self.newest else { return Ok(()) };
        let generation = newest.generation;
        let directory = self.configured.node_directory();
        if self.is_only_here {
            add_secrets(&self.database, newest).await?;
            tracing::warn!(generation, "the database lacked the newest secrets: saved them again");
        } else if node_id(self.configured).is_ok() {
            let bytes = [generation.to_be_bytes().as_slice(), &newest.sealed].concat();
            SECRETS_FILE.write(&directory, &bytes)?;
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_remote_key_store_is_named_and_its_setting_is_the_first_advice() {
        let searched = Some("aliases `alias/typo/` of AWS KMS".to_owned());
        let text = SecretsError::Undecryptable { generation: 1, searched }.to_string();
        let (first, _) = text.split_once("`sealed_secrets`").unwrap();
        assert!(first.contains("`alias/typo/`") && first.contains("`alias_prefix`"), "{text}");
        assert!(!text.contains("key file"), "{text}");
        let text = SecretsError::Undecryptable { generation: 1, searched: None }.to_string();
        assert!(text.contains("key file and its passphrase. If generation 1"), "{text}");
    }
}
