//! Whether the user of a stored login has left. Most providers report a disabled or deleted account by
//! no channel, so the region asks their user API before it refreshes a login.
//!
//! Providers also say "disabled" or "not found" if their directory is down, if one query fails, or if a
//! replica lags. Such an answer refuses the refresh, which can be repeated. The end of a user's logins
//! cannot be undone, so it needs the confirmation that [`Absences`] collects.

mod absences;

use exequatur_core::{
    refusal::{self, Refusal},
    time::UnixTime,
};
use exequatur_ledger::revocation::{RevocableToken, RevocationView};
use exequatur_policy::{
    client::ClientId,
    region_policy::RegionPolicy,
    trust::Provider,
    user_api::{AccountState, UserApi},
};
use serde_json::{Value, json};

pub use self::absences::{Absence, Absences};
use crate::{
    revocation::{RevocationTarget, RevokedParty, logout_reach},
    seal::SealKeys,
    single_use::{Replay, personal_replay_key},
    stored_login::StoredLogin,
    verified::VerifiedToken,
};

/// What a node has found out about the account behind a login.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum AccountFacts {
    /// The provider has no user API, or the login gets no token anyway.
    NotAsked,
    /// The API says that the account is enabled.
    Active,
    /// The API's last answer was another.
    Absent(Absence),
    /// The API is down, since this time as far as the node knows.
    Unanswered(UnixTime),
    /// The node or the API has more requests than it can answer in time.
    Overloaded,
    /// The request about this account has failed, and the API is not known to be down.
    Failed,
}

/// An account about which a user API must be asked. It has no `Debug`, because it names a user.
#[derive(Clone, Copy)]
pub struct Account<'a> {
    /// The provider.
    pub provider: &'a Provider,
    /// The user's subject there.
    pub subject: &'a str,
    /// The user's id in the API.
    pub id: &'a str,
    /// The claim `ldap_id`, which tells the user from a later one with the same id.
    pub ldap_id: Option<&'a str>,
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
        let provider = policy.providers.get(login.issuer())?;
        let api = provider.user_api.as_ref()?;
        let first = RevocableToken::from_trailer(login.reference, &login.trailer);
        if login.client != *client || login.until <= now || revocations.is_revoked(&first, now) {
            return None;
        }
        let claims = login.token.claims();
        Some(Self {
            provider,
            subject: claims.first_text(&provider.profile.subject)?,
            id: account_id(api, &login.token)?,
            ldap_id: claims.members().get("ldap_id").and_then(Value::as_str),
            login_began: login.began,
        })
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
        let Self { provider, subject, login_began, .. } = *self;
        let AccountFacts::Absent(absence) = facts else { return None };
        if !absence.is_confirmed(provider.user_api.as_ref()?, login_began) {
            return None;
        }
        let signal = match absence.state {
            AccountState::Disabled => "user-api-disabled",
            AccountState::Deleted => "user-api-deleted",
            AccountState::Active | AccountState::Locked | AccountState::Unmatched => return None,
        };
        // The provider dates its logins, and its clock may be ahead.
        let up_to = now.plus(provider.clock_slack);
        let replay = Replay {
            key: personal_replay_key(
                keys,
                "user API",
                &provider.issuer,
                &json!([subject, absence.at]),
            ),
            made_at: None,
            expires: now.plus(logout_reach(policy, provider)),
            refusal: refusal::REFRESH_TOKEN_UNACCEPTABLE,
        };
        let target =
            RevocationTarget::LoggedOutPerson(RevokedParty::person(provider, subject), up_to);
        Some(Leaver { signal, target, replay })
    }
}

/// Returns the id by which an API knows the user of a token, or `None` if the token does not have it.
pub(crate) fn account_id<'t>(api: &UserApi, token: &'t VerifiedToken) -> Option<&'t str> {
    // An empty id would make the account's URL that of all accounts.
    token.claims().first_text(&api.id_claims).filter(|id| !id.is_empty())
}

impl AccountFacts {
    /// Refuses the login of a user who is absent, or that has gone without an answer for too long.
    /// Otherwise returns since when it has had none. The login keeps that time, so that no restart,
    /// revision or other machine grants `outage_max` anew.
    pub(crate) fn check(
        self,
        provider: &Provider,
        login: &StoredLogin,
        now: UnixTime,
    ) -> Result<Option<UnixTime>, Refusal> {
        let Some(api) = &provider.user_api else { return Ok(None) };
        if account_id(api, &login.token).is_none() {
            let cause = "the global token of the login lacks `id_claim` of `user_api`";
            return Err(refusal::REFRESH_TOKEN_UNACCEPTABLE.because(cause));
        }
        let since = match self {
            Self::Active => return Ok(None),
            Self::Absent(absence) => return Err(absence.refusal(api, login.began)),
            // A candidate that adds the API is tried with the facts of the revision in force.
            Self::NotAsked => now,
            Self::Unanswered(since) => since,
            // `outage_max` is for a provider that is down. Otherwise anybody who causes enough load could
            // keep the login of a user who has left.
            Self::Overloaded => {
                let cause = format!("the user API of `{}` has too many requests", provider.name);
                return Err(refusal::OVERLOADED.because(cause));
            }
            // A user can cause this too, for example with a profile that is too large to be read.
            Self::Failed => {
                let cause = format!("the user API of `{}` fails for this account", provider.name);
                return Err(refusal::USER_API_UNAVAILABLE.because(cause));
            }
        };
        // The node's own time begins anew at a restart, so the earlier of the two counts.
        let since = since.min(login.unconfirmed_since.unwrap_or(now));
        if now < since.plus(api.outage_max) {
            return Ok(Some(since));
        }
        let cause = format!(
            "the user API of `{}` has given no answer for {}",
            provider.name, api.outage_max
        );
        Err(refusal::USER_API_UNAVAILABLE.because(cause))
    }
}
