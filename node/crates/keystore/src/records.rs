//! Records that a device keeps besides keys.

use crate::KeyStoreError;

/// Stores small records in a device, so that they are not lost or restored together with a disk.
/// It does not interpret their content.
pub trait Records: Send + Sync {
    /// Returns the label of the device's slot.
    fn slot(&self) -> &str;

    /// Returns the records with this label. There is one, or two after a crash during
    /// [`Self::write`].
    ///
    /// # Errors
    /// The device does not answer.
    fn read(&self, label: &str) -> Result<Vec<Vec<u8>>, KeyStoreError>;

    /// Replaces the record with this label.
    ///
    /// # Errors
    /// The device does not answer, or does not support data objects.
    fn write(&self, label: &str, bytes: &[u8]) -> Result<(), KeyStoreError>;
}
