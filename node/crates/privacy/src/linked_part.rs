//! Reads the personal part of one record, to which an earlier search has led.

use exequatur_audit::PersonalData;
use exequatur_evidence::retention::RetentionError;
use exequatur_store::{RecordId, StoreError, StoredRecord};

use crate::Custodian;

impl Custodian {
    /// Returns a record with its personal part, or `None` if there is no such record, if the part was
    /// erased, or if it does not match its digest.
    ///
    /// # Errors
    /// The database fails.
    pub async fn read_linked_part(
        &self,
        id: RecordId,
    ) -> Result<Option<(StoredRecord, PersonalData)>, RetentionError> {
        let page = match self.store.audit_page_of(id.log, id.seq, 1).await {
            Ok(page) => page,
            Err(StoreError::Altered { .. } | StoreError::Deleted { .. }) => return Ok(None),
            Err(error) => return Err(error.into()),
        };
        // The key of a part depends only on the salt, which can be copied to another record with it.
        let stored = page.into_iter().next().filter(|stored| stored.sealed.verify().is_ok());
        Ok(stored.and_then(|stored| {
            let personal = self.persons.open(&stored.sealed)?;
            Some((stored, personal))
        }))
    }
}
