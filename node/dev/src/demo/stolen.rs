//! Revokes a signing key that may have been stolen. The region continues with another key.

use std::time::Duration;

use super::{
    journey::{Endpoints, JourneyContext, JourneyError},
    requests::signing_key_id,
};

/// A revoked signing key, and its successor.
pub(crate) struct KeyReplacement {
    pub(crate) kid: String,
    pub(crate) successor: String,
    /// The time from the operator's command until the revocation was in effect in every region.
    pub(crate) took: Duration,
}

impl JourneyContext<'_> {
    /// Revokes the signing key. Checks that a token of this key becomes inactive, and that a token
    /// of the next key is active.
    pub(super) async fn lose_key(&self, at: &Endpoints) -> Result<KeyReplacement, JourneyError> {
        let token = self.exchange(at, &self.mint(&[]).await?).await?.access_token;
        let kid = signing_key_id("regional", &token)?;
        self.introspect(at, &token, true, "before its key was revoked").await?;
        let started = self.seams.clock.monotonic();
        self.program.run(&["keys", "revoke", "--", &kid]).await?;
        let took = self.seams.clock.monotonic().saturating_sub(started);
        self.introspect(at, &token, false, "after its key was revoked").await?;
        let next = self.exchange(at, &self.mint(&[]).await?).await?.access_token;
        self.introspect(at, &next, true, "with the next key").await?;
        Ok(KeyReplacement { kid, successor: signing_key_id("regional", &next)?, took })
    }
}
