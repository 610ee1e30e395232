//! The start of a session whose tokens lack `auth_time`. Its login is no later than its earliest token, so
//! that token dates all renewed ones.

use exequatur_core::{
    refusal::Refusal,
    time::{Ttl, UnixTime},
};
use exequatur_ledger::revocation::RevocationView;
use exequatur_policy::subject::PairwiseKey;
use serde_json::{Map, Value, json};

use super::{SessionRow, SessionToken, bucket, object, time};
use crate::{checks::revocation_check, party::Identity, seal::SealKeys};

const DAY: u64 = 24 * 3_600;
/// The time for which a region remembers a session after its last token. Keycloak ends an idle offline
/// session after as long.
pub const SESSION_MEMORY: Ttl = Ttl::from_seconds(30 * 24 * 3_600);

/// The earliest token of a session that the region has seen. It is personal data.
pub struct SessionStart {
    pub(super) session: String,
    pub(super) since: UnixTime,
    pub(super) until: UnixTime,
    saved: UnixTime,
}

impl SessionStart {
    /// Reads stored data; `None` if it does not describe a start.
    #[must_use]
    pub fn from_stored(stored: &Map<String, Value>) -> Option<Self> {
        Some(Self {
            session: stored.get("session")?.as_str()?.to_owned(),
            since: time(stored, "first_token")?,
            until: time(stored, "kept_until")?,
            saved: time(stored, "first_saved")?,
        })
    }
}

impl SessionToken<'_> {
    /// Returns the id under which the start of the session is stored.
    #[must_use]
    pub fn start_id(&self, keys: &SealKeys) -> [u8; 32] {
        let mut id = self.id(keys, "start of a session");
        id.iter_mut().zip(bucket(keys, &self.name())).for_each(|(byte, first)| *byte = first);
        id
    }

    /// Returns the row to save, or `None` if the `stored` one will do. It changes about once a day.
    #[must_use]
    pub fn note_start(
        &self,
        stored: Option<&SessionStart>,
        keys: &SealKeys,
        pairwise: &PairwiseKey,
    ) -> Option<SessionRow> {
        // Whole days, so that the expiry does not lead a reader of the database to the audit record.
        let needed = self.issued.plus(SESSION_MEMORY).seconds().next_multiple_of(DAY);
        let needed = UnixTime::from_seconds(needed);
        let (since, until) = match stored {
            None => (self.issued, needed),
            Some(stored) if stored.since <= self.issued && needed <= stored.until => return None,
            Some(stored) => {
                (stored.since.min(self.issued), needed.max(stored.until.plus(Ttl::from_seconds(1))))
            }
        };
        let saved = stored.map_or(self.now, |stored| stored.saved);
        let members = json!({
            "session": self.session,
            "first_token": since,
            "first_saved": saved,
            "kept_until": until,
        });
        Some(self.row(pairwise, self.start_id(keys), (saved, until), object(members)))
    }

    /// Checks that the person's logins have not ended since the session began. This also holds for a cut-off
    /// that could not name the session, because it was made at a stand-in or without the database.
    ///
    /// # Errors
    /// A revocation covers the start of the session.
    pub fn check_start(
        &self,
        start: &SessionStart,
        keys: &SealKeys,
        revocations: &RevocationView,
        now: UnixTime,
    ) -> Result<(), Refusal> {
        let person = Identity::from_token(&self.token);
        let here = self.policy.region_number;
        revocation_check::check_person(keys, revocations, here, &person, start.since, now)
    }
}
