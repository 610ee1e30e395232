//! Asks the provider's user API before a refresh. Once it is confirmed that the account is disabled or
//! deleted, the user's logins are revoked in the same way as after a logout.

use exequatur_core::refusal;
use exequatur_exchange::{
    account::{Account, AccountFacts},
    revocation::{RevocationMode, order},
    stored_login::StoredLogin,
};
use exequatur_policy::client::ClientId;

use super::notice::{Notice, present};
use crate::facade::{
    call::Call,
    message::refused::{RequestRefusal, internal_fault},
};

/// Returns what the provider says about the user of a login. If the user has left, all their logins and
/// tokens have ended by then.
pub(in crate::facade) async fn check_account(
    call: &Call<'_>,
    client: &ClientId,
    login: &StoredLogin,
) -> Result<AccountFacts, RequestRefusal> {
    let policy = call.policy();
    let account =
        Account::of_login(policy, client, login, &call.shared.revocations.current(), call.now);
    let api = account.and_then(|account| call.facade.user_apis.get(&account.provider.issuer));
    let Some((account, api)) = account.zip(api) else { return Ok(AccountFacts::NotAsked) };
    let count = |result| call.shared.metrics.count_user_api_request(&account.provider.name, result);
    let facts = api.ask(&account, count).await;
    let now = present(call).latest;
    let Some(leaver) = account.leaver(facts, policy, &call.facade.seal, now) else {
        return Ok(facts);
    };
    let revocations = order(policy, &call.facade.seal, leaver.target, RevocationMode::Cutoff, now);
    let notice = Notice {
        provider: account.provider,
        kind: leaver.target.kind(),
        signal: Some(leaver.signal),
        targets: vec![leaver.target],
        revocations: revocations.map_err(internal_fault("determine what to revoke"))?,
        replay: leaver.replay,
        outdated_replay: None,
        credential: None,
        forward: None,
    };
    // Leavers are rare, and the future of every token request would need room for this one.
    match Box::pin(notice.carry_out(call, || {})).await {
        // Other regions need not have the revocation yet: the client asks only for a token, and
        // this region already refuses that.
        Err(refused) if refused.refusal.id != refusal::REVOCATION_PENDING => Err(refused),
        Ok(()) | Err(_) => Ok(facts),
    }
}
