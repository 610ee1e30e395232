//! Whether the user of a stored login has left. Most providers report a disabled or deleted account by
//! no channel, so the region asks their user API before it refreshes a login.

use exequatur_core::{
    refusal::{self, Refusal},
    time::UnixTime,
};
use exequatur_ledger::revocation::{RevocableToken, RevocationView};
use exequatur_policy::{client::ClientId, region_policy::RegionPolicy, trust::Upstream};
use serde_json::json;

use crate::{
    revocation::{RevocationTarget, RevokedParty, logout_reach},
    seal::SealKeys,
    single_use::{Replay, personal_replay_key},
    stored_login::StoredLogin,
};

/// What a user API says about an account.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum AccountState {
    /// The account exists and is enabled.
    Active,
    /// The account exists and is disabled.
    Disabled,
    /// The API does not find the account, but finds the control account.
    Deleted,
}

/// What a node has found out about the account behind a login.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum AccountFacts {
    /// The upstream has no user API, or the login gets no token anyway.
    NotAsked,
    /// The API has given this answer at this time.
    Answered(AccountState, UnixTime),
    /// The API gives no answer, since this time as far as the node knows.
    Unanswered(UnixTime),
}

/// An account about which a user API must be asked. It has no `Debug`, because it names a user.
#[derive(Clone, Copy)]
pub struct Account<'a> {
    /// The provider.
    pub upstream: &'a Upstream,
    /// The user's id there.
    pub id: &'a str,
    /// The time at which the region stored the login.
    pub login_began: UnixTime,
}

/// The end of all logins of a user who has left.
pub struct Leaver<'a> {
    /// The reason, for the audit record.
    pub signal: &'static str,
    /// What to revoke.
    pub target: RevocationTarget<'a>,
    /// The entry that lets several refreshes with the same answer cause one revocation.
    pub replay: Replay,
}

impl<'a> Account<'a> {
    /// Returns the account to ask about before `client` refreshes a login. A login that has ended, or
    /// that is another client's, causes no request to the provider.
    #[must_use]
    pub fn of_login(
        policy: &'a RegionPolicy,
        client: &ClientId,
        login: &'a StoredLogin,
        revocations: &RevocationView,
        now: UnixTime,
    ) -> Option<Self> {
        let upstream =
            policy.upstreams.get(login.issuer()).filter(|upstream| upstream.user_api.is_some())?;
        let first = RevocableToken::from_trailer(login.reference, &login.trailer);
        if login.client != *client || login.until <= now || revocations.is_revoked(&first, now) {
            return None;
        }
        let id = login.token.claims().first_text(&upstream.profile.subject)?;
        Some(Self { upstream, id, login_began: login.began })
    }

    /// Returns what must end if the user has left. It is a cut-off and no block, because no notice would
    /// lift a block when the account is enabled again.
    #[must_use]
    pub fn leaver(
        &self,
        facts: AccountFacts,
        policy: &RegionPolicy,
        keys: &SealKeys,
        now: UnixTime,
    ) -> Option<Leaver<'a>> {
        let AccountFacts::Answered(state, answered_at) = facts else { return None };
        let signal = match state {
            AccountState::Active => return None,
            AccountState::Disabled => "user-api-disabled",
            AccountState::Deleted => "user-api-deleted",
        };
        let Self { upstream, id, .. } = *self;
        // The provider dates its logins, and its clock may be ahead.
        let up_to = now.plus(upstream.clock_slack);
        let replay = Replay {
            key: personal_replay_key(keys, "user API", &upstream.issuer, &json!([id, answered_at])),
            made_at: None,
            expires: now.plus(logout_reach(policy, upstream)),
            refusal: refusal::REFRESH_TOKEN_UNACCEPTABLE,
        };
        let target = RevocationTarget::LoggedOutPerson(RevokedParty::person(upstream, id), up_to);
        Some(Leaver { signal, target, replay })
    }
}

impl AccountFacts {
    /// Refuses the login of a user who has left.
    pub(crate) fn check_not_left(self) -> Result<(), Refusal> {
        if matches!(self, Self::Answered(AccountState::Disabled | AccountState::Deleted, _)) {
            let cause = "the provider's user API says that the account is disabled or deleted";
            return Err(refusal::REFRESH_TOKEN_UNACCEPTABLE.because(cause));
        }
        Ok(())
    }

    /// Refuses a login that has gone without an answer for too long. Otherwise returns since when it has
    /// had none. The login keeps that time, so that no restart, revision or other machine grants
    /// `outage_max` anew.
    pub(crate) fn check_outage(
        self,
        upstream: &Upstream,
        login: &StoredLogin,
        now: UnixTime,
    ) -> Result<Option<UnixTime>, Refusal> {
        let Some(api) = &upstream.user_api else { return Ok(None) };
        let since = match self {
            Self::Answered(..) => return Ok(None),
            // A candidate that adds the API is tried with the facts of the revision in force.
            Self::NotAsked => now,
            Self::Unanswered(since) => since,
        };
        // The node's own time begins anew at a restart, so the earlier of the two counts.
        let since = since.min(login.unconfirmed_since.unwrap_or(now));
        if now < since.plus(api.outage_max) {
            return Ok(Some(since));
        }
        let cause = format!(
            "the user API of `{}` has given no answer for {}",
            upstream.name, api.outage_max
        );
        Err(refusal::USER_API_UNAVAILABLE.because(cause))
    }
}
