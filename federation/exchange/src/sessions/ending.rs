//! Extends the end of a person's logins to the sessions that the region has seen. The ledger then has them
//! too, so a stand-in, which lacks the region's database, refuses their renewed tokens.

use std::collections::BTreeSet;

use exequatur_audit::PersonName;
use exequatur_core::time::{Ttl, UnixTime};
use exequatur_ledger::{
    Mode, Revoke, Target,
    revocation::ended_at,
    trailer::{SessionDigest, Trailer},
};
use exequatur_policy::{region_policy::RegionPolicy, subject::Subject};

use super::{Bucket, SessionStart, bucket, person_name};
use crate::{
    revocation::{self, RevocationTarget, RevokedParty, SESSION_CUTOFF_LIFETIME},
    seal::{DigestKey, SealKeys},
};

/// The number of sessions that one revocation ends. A test account may have any number of them, and must not
/// fill the ledger.
const SESSIONS_MAX: usize = 256;

/// A person whose logins end, and whose provider may renew a token without `auth_time`.
pub struct EndedPerson<'a> {
    keys: &'a SealKeys,
    person: Subject<'a>,
    /// The revocation of the person. Those of the sessions have its time and its mode.
    revoke: Revoke,
    clock_slack: Ttl,
}

impl<'a> EndedPerson<'a> {
    /// Returns `None` unless `revocations` end the logins of a person in `named` who may have such sessions.
    #[must_use]
    pub fn new(
        policy: &'a RegionPolicy,
        keys: &'a SealKeys,
        named: &'a RevocationTarget<'a>,
        revocations: &[Revoke],
    ) -> Option<Self> {
        let party = if let RevocationTarget::LoggedOut(session, person, _) = *named {
            // Such a logout ends all logins if the ledger cannot keep it for long enough.
            RevokedParty { value: person?, ..session }
        } else {
            named.party().filter(|party| !party.service)?
        };
        let person = revocation::subject(policy, party).ok()?;
        let provider = policy.providers.values().find(|known| known.name == party.provider)?;
        if provider.profile.session.is_empty() || provider.requires_login_time() {
            return None;
        }
        let (_, key) = keys.digest.newest();
        let target = key.subject(policy.region_number, &person).target();
        let of_person = revocations.iter().filter(|revoke| {
            revoke.target == target && matches!(revoke.mode, Mode::Cutoff | Mode::Logout(_))
        });
        let revoke = *of_person.max_by_key(|revoke| ended_at(revoke.mode, revoke.expires_at))?;
        Some(Self { keys, person, revoke, clock_slack: provider.clock_slack })
    }

    /// Returns the name under which the person's rows are stored.
    #[must_use]
    pub fn name(&self) -> PersonName {
        person_name(&self.person)
    }

    /// Returns the first bytes of the ids of the person's starts.
    #[must_use]
    pub fn bucket(&self) -> Bucket {
        bucket(self.keys, &self.name())
    }

    /// Returns the revocations of the sessions in `starts` and of those in the trailers of live `tokens`, and
    /// whether they are all of them. Sessions that began after the person's revocation stay.
    #[must_use]
    pub fn end_sessions(
        &self,
        mut starts: Vec<SessionStart>,
        tokens: &[Trailer],
    ) -> (Vec<Revoke>, bool) {
        let Revoke { owner, mode, expires_at, .. } = self.revoke;
        let at = ended_at(mode, expires_at);
        // A logout has the time of the provider's clock, which may be ahead of that of a cut-off.
        let latest = if mode == Mode::Cutoff { at.plus(self.clock_slack) } else { at };
        let is_earlier =
            |token: &Trailer| UnixTime::from_seconds(token.login.seconds.into()) <= latest;
        starts.retain(|start| start.since <= latest);
        // If they are too many, those that were used last matter most.
        starts.sort_by_key(|start| std::cmp::Reverse(start.until));
        // A session keeps its undated tokens out for as long as an operator's cut-off of it would.
        let expires_at = match mode {
            Mode::Cutoff => expires_at.min(at.plus(SESSION_CUTOFF_LIFETIME)),
            Mode::Logout(_) | Mode::Block(_) | Mode::Lift(_) => expires_at,
        };
        let mut targets: Vec<Target> = Vec::new();
        let mut is_whole = true;
        for key in self.keys.digest.in_use() {
            let live = self.sessions_of(key, tokens);
            let stored = starts
                .iter()
                .map(|start| key.session(owner, &Subject { value: &start.session, ..self.person }));
            let earlier = live.iter().filter(|(_, token)| is_earlier(token));
            let mut ended = BTreeSet::new();
            for session in earlier.map(|(session, _)| *session).chain(stored) {
                if ended.len() < SESSIONS_MAX || ended.contains(&session) {
                    ended.insert(session);
                } else {
                    is_whole = false;
                }
            }
            // A late logout spares the tokens that were renewed since its time, unless it names their session.
            let spared = live.iter().filter(|(session, token)| {
                let is_renewed = !token.login.dates_session && !is_earlier(token);
                mode != Mode::Cutoff && is_renewed && ended.contains(session)
            });
            let spared: BTreeSet<_> = spared.map(|(session, _)| *session).collect();
            targets.extend(spared.into_iter().map(SessionDigest::target));
            targets.extend(ended.into_iter().map(|session| key.renewals(session).target()));
        }
        let revoke = |target| Revoke { owner, target, mode, expires_at };
        (targets.into_iter().map(revoke).collect(), is_whole)
    }

    /// Returns the person's tokens that name a session and were sealed with this key.
    fn sessions_of<'t>(
        &self,
        key: &DigestKey,
        tokens: &'t [Trailer],
    ) -> Vec<(SessionDigest, &'t Trailer)> {
        let owner = self.revoke.owner;
        let person = Some(key.subject(owner, &self.person));
        let unnamed = key.unnamed_session(owner, &self.person);
        let own =
            tokens.iter().filter(|token| token.home == Some(owner) && token.subject == person);
        own.filter_map(|token| Some((token.session.filter(|named| *named != unnamed)?, token)))
            .collect()
    }
}
