//! A token in the form in which a node keeps one for each active user.

use std::{fmt, ops::Range, sync::Arc};

use exequatur_core::{region::RegionNumber, time::UnixTime};
use exequatur_ledger::{
    revocation::RevocableToken,
    trailer::{SubjectDigest, Trailer},
};
use exequatur_verify::status_list::StatusReference;

use super::RegionalToken;
use crate::{gateway::application_of_regional, introspection::ActiveClaims};

/// A verified token of a region, reduced to what a check needs: the facts by which it is judged, and the
/// response for as long as it is active. It holds no verdict, so each check
/// [judges](crate::introspection::introspect) it by the revocations of that moment.
pub struct CompactToken {
    pub(crate) claims: Arc<ActiveClaims>,
    key: Option<Box<str>>,
    signer: Option<RegionNumber>,
    status: StatusReference,
    /// `None` if the trailer could not be opened.
    trailer: Option<Trailer>,
    /// The period in which regions accept the token.
    pub(crate) accepted: Range<UnixTime>,
    /// True if another region can revoke the token: that of a guest, or a stand-in.
    pub(crate) is_shared: bool,
    /// True for a wrapped token that lacks its stored claims.
    pub(crate) is_incomplete: bool,
    application: u32,
}

impl CompactToken {
    /// Reduces a token that was opened.
    #[must_use]
    pub fn new(token: &RegionalToken) -> Self {
        Self {
            claims: Arc::new(ActiveClaims::of(token)),
            key: token.key().map(Box::from),
            signer: token.signer(),
            status: token.status(),
            trailer: token.sealed().ok().cloned(),
            accepted: token.accepted(),
            is_shared: token.is_of_guest() || token.is_of_stand_in(),
            is_incomplete: token.stored_id().is_some(),
            application: application_of_regional(token),
        }
    }

    /// Returns the id of the signing key, which may have been revoked since. `None` for an opaque token.
    #[must_use]
    pub fn key(&self) -> Option<&str> {
        self.key.as_deref()
    }

    /// Returns the region that has issued the token.
    #[must_use]
    pub const fn signer(&self) -> Option<RegionNumber> {
        self.signer
    }

    /// Returns the time from which regions no longer accept the token.
    #[must_use]
    pub const fn accepted_until(&self) -> UnixTime {
        self.accepted.end
    }

    /// Returns the [number](crate::gateway::application_of_global) of the application that got the token.
    #[must_use]
    pub const fn application(&self) -> u32 {
        self.application
    }

    /// Returns the digest of the subject. Unlike `sub`, it is the same at every service.
    #[must_use]
    pub fn subject_digest(&self) -> Option<SubjectDigest> {
        self.trailer.as_ref()?.subject
    }

    /// Returns the memory that the value takes, in bytes, without the allocator's overhead.
    #[must_use]
    pub fn bytes(&self) -> usize {
        let lists = |trailer: &Trailer| {
            size_of_val(trailer.ancestors.items()) + size_of_val(trailer.actors.as_slice())
        };
        let key = self.key().map_or(0, str::len);
        size_of::<Self>() + self.claims.bytes() + key + self.trailer.as_ref().map_or(0, lists)
    }

    /// Returns the attributes that a revocation can match; `None` without a trailer.
    pub(crate) fn revocable(&self) -> Option<RevocableToken<'_>> {
        let token = RevocableToken::from_trailer(self.status, self.trailer.as_ref()?);
        Some(RevocableToken { issuer: self.signer, ..token })
    }
}

impl fmt::Debug for CompactToken {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("CompactToken(redacted)")
    }
}
