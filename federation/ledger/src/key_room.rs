//! The room that a region has for further keys.
//!
//! A region whose key is revoked issues nothing until the ledger accepts another one. So the last rows
//! of the table are a reserve for such keys, and rotation stops before it reaches them. The region's own
//! nodes keep this reserve, and not the rules of the ledger: a region that ignores it harms only itself.

use exequatur_core::{region::RegionNumber, time::UnixTime};
use exequatur_verify::jose::JWK_SET_KEYS_MAX;

use crate::{KeyPurpose, Ledger, rotation::DELEGATED_ROTATED_MAX, rules::keys_max};

/// One in this number of rows is reserved. These are 64 rows, enough to replace the keys of all eight
/// purposes and the three spares five times.
const RESERVED_ONE_IN: usize = 16;

/// What an operator can do for more room.
pub(crate) const KEYS_REMEDY: &str = "the last 64 rows are only for keys that replace revoked ones. Use \
    `exequatur keys rotate` less often, because a replaced key for audit logs keeps its row for 400 \
    days, and revoke only keys that may be stolen, because they keep it for good";

/// The size of the JWK set from which on an operator cannot add a key. The rest is for the keys that
/// the nodes create by themselves.
const PUBLISHED_MAX: usize = JWK_SET_KEYS_MAX - 10;

/// The size of the JWK set from which on a revocation starts no rotation. The keys that a rotation
/// replaces stay in the set for `overlap`, which may be weeks.
const FOLLOWED_MAX: usize = JWK_SET_KEYS_MAX / 2;

/// The rows of a region in the table of keys. Delegated keys have a limit of their own, and do not
/// count.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct KeyRoom {
    /// The number of rows, including revoked keys.
    pub rows: usize,
    /// The number of rows from which on the ledger refuses a key.
    pub limit: usize,
}

/// The reason why an operator cannot add a key.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum NoRoomForKey {
    /// The table of keys is full, or only its reserve is left.
    #[error(
        "no key was created, because the ledger has {} of at most {} keys of the region: {KEYS_REMEDY}",
        .0.rows,
        .0.limit
    )]
    Ledger(KeyRoom),
    /// The JWK set has this number of keys, and would soon be too large for verifiers.
    #[error(
        "no key was created, because the region's JWK set has {0} keys, and verifiers accept at most \
         {JWK_SET_KEYS_MAX}: try again when `keys.access_token.overlap` has passed for replaced keys, \
         whose ends `exequatur keys list` shows"
    )]
    JwkSet(usize),
}

impl KeyRoom {
    /// Returns whether there is room for a key besides the reserve.
    #[must_use]
    pub const fn allows_rotation(&self) -> bool {
        self.rows < self.limit - self.limit / RESERVED_ONE_IN
    }
}

impl Ledger {
    /// Returns the room of a region in the table of keys.
    #[must_use]
    pub fn key_room(&self, region: RegionNumber) -> KeyRoom {
        let counted = self.keys().filter(|(of, _, row)| {
            *of == region && row.purpose != KeyPurpose::AccessTokenDelegated
        });
        KeyRoom { rows: counted.count(), limit: keys_max(self.level()) }
    }

    /// Returns the last time at which a key was taken from a region's JWK set at `jwks_uri`, by a
    /// revocation or the end of a failover window, if there is room for the rotation of `purpose` that
    /// makes services drop the key.
    ///
    /// A token with any unknown `kid` has the same effect. So that rotation takes neither the reserve
    /// of rows nor the second half of the JWK set. A revoked key itself is always replaced.
    #[must_use]
    pub fn revocation_to_follow(
        &self,
        region: RegionNumber,
        purpose: KeyPurpose,
    ) -> Option<UnixTime> {
        // Delegated keys have few rows, which daily drills must not take from restarts. They are
        // replaced within hours in any case.
        let has_rows = purpose != KeyPurpose::AccessTokenDelegated || {
            let rows = self.keys().filter(|(of, _, row)| *of == region && row.purpose == purpose);
            rows.count() + self.state.nodes(region).count() <= DELEGATED_ROTATED_MAX as usize
        };
        let closed_at = self.window_closed_at(region).filter(|_| has_rows);
        let revoked_at = self.key_revoked_at(region).max(closed_at)?;
        let verifying = self.verifying_keys(region, self.time());
        let published = verifying.filter(|(_, row)| row.purpose.is_at_jwks_uri());
        let has_room = published.count() < FOLLOWED_MAX && self.key_room(region).allows_rotation();
        has_room.then_some(revoked_at)
    }

    /// Checks that a region has room for a key that an operator asks for. The reserve counts only if
    /// the region has no key of this purpose that signs or may sign.
    ///
    /// # Errors
    /// The ledger would refuse the key, or the key would take the room of more important ones.
    pub fn check_room_for_key(
        &self,
        region: RegionNumber,
        purpose: KeyPurpose,
    ) -> Result<(), NoRoomForKey> {
        let room = self.key_room(region);
        let has_key = self
            .keys()
            .any(|(of, _, row)| of == region && row.purpose == purpose && row.is_current());
        let fits = if has_key { room.allows_rotation() } else { room.rows < room.limit };
        if !fits {
            return Err(NoRoomForKey::Ledger(room));
        }
        let verifying = self.verifying_keys(region, self.time());
        let published = verifying.filter(|(_, row)| !row.purpose.signs_heads()).count();
        if has_key && !purpose.signs_heads() && published >= PUBLISHED_MAX {
            return Err(NoRoomForKey::JwkSet(published));
        }
        Ok(())
    }
}
