//! The key store and the database of this machine, for a recovery.

use std::sync::Arc;

use exequatur_control::{
    recovery::{FoundSecrets, RecoveryFailure, RegionStorage},
    setup::{NewPairwise, initialise_key_store, open_or_create_key_store},
};
use exequatur_keystore::{KeyStore, Purpose, Secrets, recovery};
use exequatur_membership::{
    KeyStoreConfig, LoadedConfig, SecretsError, StoredSecrets, location, open_key_store,
};
use exequatur_platform::seams::Seams;
use exequatur_store::{Binding, Installation, Location, OpenError, OpenMode, SqliteImage, Store};

use crate::init::Ceremony;

/// The real storage, and what a recovery has made in it.
pub(super) struct MachineStorage<'a> {
    pub(super) seams: &'a Seams,
    pub(super) witnesses: &'a [String],
    /// The SQLite database in the backup.
    pub(super) image: Option<SqliteImage>,
    /// The labels of the new keys.
    pub(super) keys: Vec<String>,
    pub(super) ceremony: Option<Ceremony>,
    pub(super) remarks: Vec<String>,
}

impl RegionStorage for MachineStorage<'_> {
    fn open_keys(
        &self,
        configured: &LoadedConfig,
    ) -> Result<Option<Arc<dyn KeyStore>>, RecoveryFailure> {
        // If the file cannot be accessed, opening it returns the error.
        if let KeyStoreConfig::Software(config) = KeyStoreConfig::from(configured)
            && !config.key_file.try_exists().unwrap_or(true)
        {
            return Ok(None);
        }
        Ok(Some(open_key_store(configured, self.seams)?))
    }

    async fn read_secrets(
        &self,
        configured: &LoadedConfig,
        keys: Option<&dyn KeyStore>,
        backup: Option<&Secrets>,
    ) -> Result<FoundSecrets, RecoveryFailure> {
        let stored = StoredSecrets::read_or_empty(configured).await?;
        let opened = match keys.map(|keys| stored.open(keys)).transpose() {
            Err(SecretsError::Missing | SecretsError::Undecryptable { .. }) => None,
            opened => opened?,
        };
        let differences = backup.map(|secrets| stored.compare(secrets)).unwrap_or_default();
        Ok(FoundSecrets {
            is_stored: stored.generation().is_some(),
            opened,
            conflict: differences.conflict,
            beyond_backup: differences.missing.into_iter().collect(),
        })
    }

    async fn read_database(
        &self,
        configured: &LoadedConfig,
        binding: &Binding,
    ) -> Result<Arc<dyn Store>, OpenError> {
        let place = location(&configured.compiled.settings, &configured.directory);
        exequatur_store::open(&place, binding, OpenMode::Read).await
    }

    async fn restore_database(&mut self, configured: &LoadedConfig) -> Result<(), RecoveryFailure> {
        let place = location(&configured.compiled.settings, &configured.directory);
        let (Location::Sqlite { path }, Some(image)) = (&place, &mut self.image) else {
            return Ok(());
        };
        match image.install(path, &configured.compiled.policy.region).await? {
            Installation::Placed { aside: Some(aside) } => {
                self.remarks.push(format!("the older database is now `{}`", aside.display()));
            }
            Installation::Kept { lacking_records: lacking @ 1.. } => self.remarks.push(format!(
                "the database stays, and lacks audit records that the backup has ({lacking}): keep the \
                 backup"
            )),
            Installation::Placed { .. } | Installation::Kept { .. } => {}
        }
        Ok(())
    }

    async fn restore_keys(
        &mut self,
        configured: &LoadedConfig,
        secrets: &Secrets,
    ) -> Result<Arc<dyn KeyStore>, RecoveryFailure> {
        let seams = self.seams;
        let keys = open_or_create_key_store(configured, seams)?;
        let stored = StoredSecrets::read_or_empty(configured).await?;
        let mut opened = stored.open_or_empty(keys.as_ref())?;
        if !recovery::restore(&mut opened, secrets)?.restored.is_empty() {
            // Other machines may keep later generations that only the lost key store opens. Generations
            // begin less often than once a second, so the time is beyond all of them.
            let is_new = keys.held(Purpose::Identity)?.is_empty();
            let least = if is_new { seams.clock.now().seconds() } else { 1 };
            stored.replace_from(least, &opened, keys.as_ref(), seams.entropy.as_ref()).await?;
        }
        // A key file that is open here would not have the keys that the next step makes.
        drop(keys);
        let new_pairwise = NewPairwise::WithNewDatabase { database_exists: true };
        self.keys = Box::pin(initialise_key_store(configured, new_pairwise, seams)).await?;
        let ceremony = Ceremony::record(configured, &self.keys, self.witnesses, seams);
        self.ceremony = ceremony.map_err(|error| error.to_string())?;
        Ok(open_key_store(configured, seams)?)
    }
}
