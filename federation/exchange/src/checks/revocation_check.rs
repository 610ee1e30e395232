//! Checks that no revocation covers this client or login, including revocations that are not yet
//! committed to the ledger.

use exequatur_core::{
    refusal::{self, Hint, Refusal},
    region::RegionNumber,
    time::{Ttl, UnixTime},
};
use exequatur_ledger::{
    revocation::{Login, RevocationStatus, RevocationView},
    trailer::{Ancestor, LoginTime, RuleReference},
};
use exequatur_policy::{
    client::ClientId, region_policy::RegionPolicy, subject::Subject, trust::issued_at,
};
use serde_json::Value;

use crate::{
    checks::{Crossing, acting::ActingParty},
    context::IssueContext,
    party::{Identity, digests},
    seal::SealKeys,
    token::RegionalToken,
    verified::AdmittedToken,
    withdrawal::withdrawal,
};

/// Clock slack for a login of which only the token's issue time is known, because the provider
/// sends neither a session nor `auth_time`.
const UNTIMED_SLACK: Ttl = Ttl::from_seconds(60);

/// Checks the client, and the parties: the subject, the actor, and the actors that their tokens name.
pub(crate) fn check<'a, 'policy: 'a>(
    context: &IssueContext<'_>,
    parties: impl IntoIterator<Item = &'a AdmittedToken<'policy>>,
) -> Result<(), Refusal> {
    let IssueContext { policy, client, now, status, revocations, .. } = *context;
    let here = policy.region_number;
    let of_client = revocations.client(here, client.client().id.number(), now);
    // A token in a list that is revoked as a whole would be invalid from the start.
    let of_list = revocations.list(status.list, now);
    let logins = parties.into_iter().map(|party| token_status(context, party));
    match logins.fold(of_client.max(of_list), RevocationStatus::max) {
        RevocationStatus::Free => Ok(()),
        RevocationStatus::Undecided => Err(refusal::REVOCATION_UNDECIDED.into()),
        RevocationStatus::Blocked if of_client == RevocationStatus::Blocked => {
            Err(refusal::CLIENT_BLOCKED.into())
        }
        // A new login does not help, so this refusal must not ask for one. It is the same for the
        // subject and its actors, so that a client learns nothing about a party that `act` only names.
        RevocationStatus::Blocked => Err(refusal::SUBJECT_BLOCKED.into()),
        RevocationStatus::LoggedOut => Err(login_revoked()),
    }
}

/// Checks a token of this region for which another one is requested. The login comes first, because
/// the user can remedy its end.
pub(crate) fn check_token(
    context: &IssueContext<'_>,
    token: &RegionalToken,
) -> Result<(), Refusal> {
    let IssueContext { policy, now, revocations, .. } = *context;
    let revocable = token.revocable();
    match revocations.login_status(&revocable, now) {
        RevocationStatus::Free => {}
        RevocationStatus::Undecided => return Err(refusal::REVOCATION_UNDECIDED.into()),
        RevocationStatus::Blocked => return Err(refusal::SUBJECT_BLOCKED.into()),
        RevocationStatus::LoggedOut => return Err(login_revoked()),
    }
    if !has_registered_clients(policy, token.client_id(), revocable.ancestors) {
        let text = "the client that got the token, or one before it, is no longer registered";
        return Err(refusal::SUBJECT_TOKEN_REVOKED.because(text));
    }
    if let Some(cause) = withdrawal(policy, token) {
        return Err(refusal::SUBJECT_TOKEN_REVOKED.because(cause));
    }
    if revocations.is_revoked(&revocable, now) {
        let text = "the token, a token before it in the chain, or the client of one is revoked";
        return Err(refusal::SUBJECT_TOKEN_REVOKED.because(text));
    }
    Ok(())
}

/// Returns whether the client that got a token is registered, and those that got the tokens from
/// which it was derived. Clients of other regions are not known here.
pub(crate) fn has_registered_clients(
    policy: &RegionPolicy,
    client_id: &str,
    ancestors: &[Ancestor],
) -> bool {
    let is_registered = |ancestor: &Ancestor| {
        ancestor.client.region != Some(policy.region_number)
            || policy.client_numbers.contains(&ancestor.client.number)
    };
    policy.clients.contains_key(&ClientId::new(client_id)) && ancestors.iter().all(is_registered)
}

/// Checks that a person's logins have not ended since a session of theirs `began`.
pub(crate) fn check_person(
    keys: &SealKeys,
    revocations: &RevocationView,
    here: RegionNumber,
    person: &Identity<'_>,
    began: UnixTime,
    now: UnixTime,
) -> Result<(), Refusal> {
    let seconds = began.seconds().try_into().unwrap_or_default();
    let asked = keys.digest.all().map(|key| {
        let login = Login {
            subject: Some((here, key.subject(here, &person.subject).fixed())),
            session: None,
            names_session: false,
            authenticated: began,
            // With slack, a login just after a cut-off would be refused for as long as its session lasts.
            clock_slack: Ttl::from_seconds(0),
            time: LoginTime { seconds, dates_session: false },
        };
        revocations.login(&login, now)
    });
    match asked.max().unwrap_or(RevocationStatus::Free) {
        RevocationStatus::Free => Ok(()),
        RevocationStatus::Undecided => Err(refusal::REVOCATION_UNDECIDED.into()),
        RevocationStatus::Blocked => Err(refusal::SUBJECT_BLOCKED.into()),
        RevocationStatus::LoggedOut => Err(login_revoked()),
    }
}

/// Returns the refusal of a login that has ended. The user can log in again.
fn login_revoked() -> Refusal {
    let hint = Some(Hint::Authentication { acr_values: None, max_age: Some(0) });
    Refusal { hint, ..refusal::LOGIN_REVOKED.into() }
}

/// Checks the border, and whether the target region is in service.
pub(crate) fn check_border(
    context: &IssueContext<'_>,
    crossing: &Crossing<'_>,
) -> Result<(), Refusal> {
    let IssueContext { now, revocations, .. } = *context;
    let RuleReference { region, number } = crossing.rule_reference();
    match revocations.rule(region, number, now) {
        // A cut-off ends only the tokens that were issued before it.
        RevocationStatus::Free | RevocationStatus::LoggedOut => {}
        RevocationStatus::Undecided => return Err(refusal::REVOCATION_UNDECIDED.into()),
        RevocationStatus::Blocked => return Err(refusal::BORDER_SUSPENDED.into()),
    }
    if crossing.there.is_none_or(|there| revocations.serves(there)) {
        Ok(())
    } else {
        Err(refusal::TARGET_REGION_CLOSED.into())
    }
}

/// Returns the revocation status of the login of a global token, and of the actors that it names.
fn token_status(context: &IssueContext<'_>, token: &AdmittedToken<'_>) -> RevocationStatus {
    let identity = Identity::from_token(token);
    let untimed = claim(token, "auth_time").is_none() && identity.session.is_none();
    let slack = if untimed { UNTIMED_SLACK } else { token.provider.clock_slack };
    let of_party = login_status(
        context,
        &identity,
        login_time(token, context.now),
        offline_renewal(token),
        slack,
    );
    let named = ActingParty::named_in(context.policy, token);
    let of_actors = named.iter().filter_map(|actor| {
        Some(login_status(
            context,
            &actor.identity()?,
            actor.login,
            None,
            token.provider.clock_slack,
        ))
    });
    of_actors.fold(of_party, RevocationStatus::max)
}

/// Returns the time at which a token for offline access was issued (OpenID Connect Core section 11).
fn offline_renewal(token: &AdmittedToken<'_>) -> Option<LoginTime> {
    if !token.scopes().contains(&"offline_access") {
        return None;
    }
    let seconds = issued_at(token.token.claims().members())?.seconds().try_into().ok()?;
    Some(LoginTime { seconds, dates_session: true })
}

/// Returns the revocation status of a login, under every version of the digest key. `renewal` is the
/// time of its token, if that is for offline access.
fn login_status(
    context: &IssueContext<'_>,
    identity: &Identity<'_>,
    time: LoginTime,
    renewal: Option<LoginTime>,
    clock_slack: Ttl,
) -> RevocationStatus {
    let here = context.policy.region_number;
    let asked = context.sealing.keys.digest.all().map(|key| {
        let (subject, session) = digests(key, here, identity);
        let login = Login {
            subject: Some((here, subject.fixed())),
            session: session.map(|session| (here, session.fixed())),
            names_session: identity.session.is_some(),
            authenticated: UnixTime::from_seconds(time.seconds.into()),
            clock_slack,
            time,
        };
        let status = |login: Login| context.revocations.login(&login, context.now);
        // Without the time of the login, a renewed token is later than the revocation of its person. That
        // revocation therefore names the person's sessions too.
        let renewed =
            session.filter(|_| !time.dates_session).map_or(RevocationStatus::Free, |session| {
                let session = Some((here, key.renewals(session).fixed()));
                status(Login { subject: None, session, ..login })
            });
        let Some((renewal, value)) = renewal.zip(identity.session) else {
            return renewed.max(status(login));
        };
        // Offline access keeps the id of the session in which it was granted, and outlives it (OpenID
        // Connect Back-Channel Logout section 2.7). A token from after the session's logout shows that.
        // All other revocations still compare with the time of the login.
        let offline = key.offline_access(here, &Subject { value, ..identity.subject });
        let of_session = status(Login { subject: None, time: renewal, ..login });
        renewed
            .max(of_session)
            .max(status(Login { session: Some((here, offline.fixed())), ..login }))
    });
    asked.max().unwrap_or(RevocationStatus::Free)
}

/// Returns the time of a party's login. If the token does not state it, the token's age is used
/// instead. A time that is required or stated, but is unreadable or in the future, counts as older
/// than every logout and cut-off.
pub(crate) fn login_time(party: &AdmittedToken<'_>, now: UnixTime) -> LoginTime {
    let stated = claim(party, "auth_time");
    let is_required = party.provider.requires_login_time();
    let time = stated.or_else(|| claim(party, "iat").filter(|_| !is_required));
    let time = time
        .and_then(exequatur_policy::trust::login_time)
        .filter(|at| *at <= now.plus(party.provider.clock_slack));
    let seconds = time.and_then(|at| at.seconds().try_into().ok()).unwrap_or_default();
    LoginTime { seconds, dates_session: stated.is_some() || party.session().is_none() }
}

fn claim<'p>(party: &'p AdmittedToken<'_>, name: &str) -> Option<&'p Value> {
    party.token.claims().members().get(name).filter(|value| !value.is_null())
}
