//! Logout tokens (OpenID Connect Back-Channel Logout 1.0 section 2.5).

use exequatur_core::refusal::{self, Refusal};
use exequatur_exchange::verified::{
    Logout, LogoutFault, PresentedToken, RefusedLogout, logged_out, takes_logouts,
};
use exequatur_verify::jose::UnverifiedJws;

use super::{
    notice::{Notice, present},
    stand_in::{channels, check_logout_keys},
};
use crate::facade::{
    call::Call,
    issuer_keys::issuer_keys,
    message::{
        form::Form,
        refused::{RequestRefusal, internal_fault},
    },
};

/// Verifies a logout token, and revokes the sessions or the user that it names.
pub(super) async fn accept(
    call: &Call<'_>,
    form: &Form,
    is_forwarded: bool,
) -> Result<(), RequestRefusal> {
    if let Ok(token) = form.required("logout_token") {
        // This check comes first, because a policy that lacks the provider may accept no logouts at
        // all, and status 404 would be final.
        check_logout_keys(call.facade, token)?;
    }
    if !takes_logouts(call.policy()) {
        return Err(refusal::NOT_FOUND.because("no `[[provider]]` has a `logout_audience`").into());
    }
    let token = form.required("logout_token")?;
    let presented = PresentedToken::Read(UnverifiedJws::parse(token));
    let keys = issuer_keys(call, &presented).await?;
    let PresentedToken::Read(read) = presented else {
        return Err(refusal::INTERNAL_FAULT.because("the logout token was not parsed").into());
    };
    let now = present(call);
    let logout = logged_out(call.policy(), read, keys.as_ref(), now)
        .map_err(|refused| report_and_refuse(call, refused))?;
    let revocations = logout.revocations(call.policy(), &call.facade.seal, now.latest);
    let notice = Notice {
        provider: logout.provider(),
        kind: logout.named().kind(),
        signal: None,
        targets: vec![logout.named()],
        revocations: revocations.map_err(internal_fault("determine what to revoke"))?,
        replay: logout.replay(&call.facade.seal),
        outdated_replay: None,
        credential: None,
        forward: (!is_forwarded).then(|| vec![("logout_token", token)]),
    };
    notice.carry_out(call, || report_accepted(call, &logout)).await.inspect_err(|refused| {
        if refused.refusal.id == refusal::LOGOUT_NO_ROOM
            && let Some(channels) = channels(call)
        {
            channels.add(logout.provider(), LogoutFault::NoRoom, None);
        }
    })
}

/// Reports the faults of an accepted logout token in place of the provider's earlier ones.
fn report_accepted(call: &Call<'_>, logout: &Logout<'_>) {
    call.shared.logout_channels.contacts().note_logout(call.policy(), logout, call.now);
    let Some(reported) = channels(call) else { return };
    let facade = call.facade;
    reported.clear(logout.provider());
    let is_in_step = facade.issuance_gate.is_in_step();
    // While this node's clock is in doubt, a fault of timing may be its own and not the provider's.
    let faults = logout.faults.iter().filter(|fault| is_in_step || !fault.depends_on_clock());
    let may_escape = facade.memory.logins.may_escape(logout).then_some(LogoutFault::SessionOnly);
    faults
        .copied()
        .chain(may_escape)
        .for_each(|fault| reported.add(logout.provider(), fault, None));
}

/// Returns the refusal of a logout token. Reports a fault that an operator must repair.
fn report_and_refuse(call: &Call<'_>, refused: RefusedLogout<'_>) -> Refusal {
    let RefusedLogout { refusal, fault, mismatch } = refused;
    let Some((provider, fault)) = fault else { return refusal };
    let id = refusal.id;
    let refusal = if fault.depends_on_clock() { call.judged_by_clock(refusal) } else { refusal };
    // If the refusal now blames this node's clock, the provider has no fault to report.
    if refusal.id == id
        && let Some(channels) = channels(call)
    {
        channels.add(provider, fault, mismatch.map(|boxed| *boxed));
    }
    refusal
}
