//! Encrypts the revision in force for the region's stand-ins, which keep it for a recovery. A backup may be
//! revisions old, and have clients that were removed since.
//!
//! The first machine that settles the agreements for a revision stores the ciphertext as an object, and the
//! agreements name it: see [`DepositedRevision`].

use exequatur_admin_api::AdminError;
use exequatur_platform::sync::lock;
use exequatur_policy::{
    agreement::{Agreements, DepositedRevision},
    revision::Fingerprint,
};

use super::{AgreementKeeper, InForce, unchanged};
use crate::{BundleError, RevisionBundle, SealedRevision, run_blocking, sealed_store::SealedError};

/// The maximum number of headers. Both regions store each package, so a whole history in each would grow
/// with the square of the revisions. A backup has the earlier headers.
const HEADERS_MAX: usize = 128;

impl InForce {
    /// Returns [`DepositedRevision::basis`], or `None` without a revision. A new identity key signs the headers
    /// again, so it needs a new deposit.
    fn deposit_basis(&self) -> Option<Fingerprint> {
        let identity = self.configured.compiled.description.identity;
        Some(Fingerprint::of_json(&(self.label?, self.digest, identity)))
    }

    /// Returns the deposit of the agreements, if it is of this revision.
    fn deposit_in(&self, agreements: &Agreements) -> Option<DepositedRevision> {
        agreements.deposit.filter(|deposit| Some(deposit.basis) == self.deposit_basis())
    }
}

impl AgreementKeeper {
    /// Returns the encrypted revision that the agreements name, if this machine has read it.
    pub(super) fn known_deposit(
        &self,
        in_force: &InForce,
        agreements: &Agreements,
    ) -> Option<(Fingerprint, SealedRevision)> {
        let named = in_force.deposit_in(agreements)?.object?;
        lock(&self.deposit).clone().filter(|(object, _)| *object == named)
    }

    /// Returns the deposit that the agreements must name, and reads or makes it if necessary.
    pub(super) async fn settle_deposit(
        &self,
        in_force: &InForce,
        agreements: &Agreements,
    ) -> Result<Option<DepositedRevision>, AdminError> {
        let has_stand_in = agreements.links.values().any(|link| link.outgoing().stand_in.is_some());
        let needed = in_force.deposit_basis().zip(in_force.label).filter(|_| has_stand_in);
        let Some((basis, label)) = needed else { return Ok(None) };
        if let Some(named) = in_force.deposit_in(agreements) {
            let unread =
                named.object.filter(|_| self.known_deposit(in_force, agreements).is_none());
            let Some(object) = unread else { return Ok(Some(named)) };
            match self.sealed.read(object).await {
                Ok(bytes) => {
                    *lock(&self.deposit) = Some((object, SealedRevision::from_bytes(&bytes)));
                    return Ok(Some(named));
                }
                Err(SealedError::Missing) => {}
                Err(error) => return Err(unchanged(error)),
            }
        }
        let bundle = match RevisionBundle::read_newest(&self.sealed, HEADERS_MAX).await {
            Ok(Some((number, bundle))) if number == label.revision => bundle,
            // The machine is about to load a later revision, or to give this one back to the database. The
            // copy may withdraw a client, so it does not wait for that. The next round tries again.
            Ok(_) | Err(BundleError::Missing { .. }) => return Ok(None),
            Err(error) => return Err(unchanged(error)),
        };
        let sealed = self.sealed.clone();
        let region = in_force.configured.compiled.policy.region.clone();
        let ciphertext = run_blocking(&self.seams.blocking, move || {
            SealedRevision::seal(&sealed, &region, bundle).map_err(|error| error.to_string())
        });
        let Some(ciphertext) = ciphertext.await.map_err(unchanged)? else {
            tracing::warn!(
                revision = label.revision,
                "the revision is too large for stand-ins to keep"
            );
            return Ok(Some(DepositedRevision { basis, object: None }));
        };
        let object = self.sealed.write(&ciphertext).await.map_err(unchanged)?;
        *lock(&self.deposit) = Some((object, SealedRevision::from_bytes(&ciphertext)));
        Ok(Some(DepositedRevision { basis, object: Some(object) }))
    }

    /// Returns a warning for each stand-in whose package has no room for the revision in force.
    pub(super) fn deposit_warnings(&self) -> Vec<String> {
        let agreements = self.agreements();
        let Some(in_force) = self.in_force() else { return Vec::new() };
        let Some(named) = in_force.deposit_in(&agreements) else { return Vec::new() };
        // Until this machine has read the object, its packages say nothing about the size.
        if named.object.is_some() && in_force.deposit.is_none() {
            return Vec::new();
        }
        let mut warnings = Vec::new();
        for (region, link) in &agreements.links {
            let outgoing = self.outgoing(&in_force, region, link);
            let kept = outgoing.as_ref().and_then(|outgoing| outgoing.package.stand_in.as_ref());
            if kept.is_some_and(|kept| kept.revision.is_none()) {
                warnings.push(format!(
                    "this revision is too large for {region} to keep for a recovery. A failover does not \
                     need that, but a recovery then needs these files, or a backup from after this apply"
                ));
            }
        }
        warnings
    }
}
