//! Checks the registrations in the region's database against the identity keys of the regions.

use std::collections::BTreeMap;

use exequatur_core::region::{RegionId, RegionNumber};
use exequatur_ledger::{IdentityKey, membership::Registration};
use exequatur_policy::federation::FederationDocument;
use exequatur_store::{Store, StoreError, StoredRegistration};

/// The regions that have an identity key.
pub(crate) struct KnownRegions(pub(crate) BTreeMap<RegionNumber, (RegionId, IdentityKey)>);

impl KnownRegions {
    pub(crate) fn new(federation: &FederationDocument) -> Self {
        let known = federation.regions.iter();
        let known =
            known.filter_map(|(id, region)| Some((region.number, (id.clone(), region.identity?))));
        Self(known.collect())
    }

    pub(crate) fn name(&self, region: RegionNumber) -> Option<&RegionId> {
        self.0.get(&region).map(|(name, _)| name)
    }

    /// Returns the registrations that the identity key of their region has signed. Others are
    /// ignored.
    pub(crate) fn verified<'d>(
        &self,
        documents: impl Iterator<Item = &'d [u8]>,
    ) -> Vec<Registration> {
        let known = documents.filter_map(|document| Registration::open(document).ok());
        known.filter(|known| self.verify(known)).collect()
    }

    /// Returns whether a row can be true: it removes a node, or has the registration of that node.
    /// The signature of an unknown region cannot be checked, and [`Self::verified`] omits its rows.
    pub(crate) fn is_authentic(&self, stored: &StoredRegistration) -> bool {
        let is_signed = |known: Registration| {
            // The id is compared so that a valid registration cannot be copied into another node's
            // row.
            known.node.id().bits() == stored.node
                && (self.name(known.node.region()).is_none() || self.verify(&known))
        };
        stored.document.is_empty() || Registration::open(&stored.document).is_ok_and(is_signed)
    }

    /// Reads the registrations. Returns those that can be true, and then all others. The rows in
    /// `checked` are known to be authentic.
    pub(crate) async fn read(
        &self,
        store: &dyn Store,
        checked: &[StoredRegistration],
    ) -> Result<(Vec<StoredRegistration>, Vec<StoredRegistration>), StoreError> {
        let stored = store.registrations().await?.into_iter();
        Ok(stored.partition(|row| checked.contains(row) || self.is_authentic(row)))
    }

    pub(crate) fn verify(&self, known: &Registration) -> bool {
        let region = self.0.get(&known.node.region());
        region.is_some_and(|(_, identity)| known.verify(identity))
    }
}
