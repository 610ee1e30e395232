//! The duty of a stand-in for the users of other regions. [`LogoutDuty`] has the rule and its reason.

use std::sync::Arc;

use exequatur_core::{refusal, region::RegionNumber};
use exequatur_ledger::LogoutDuty;
use exequatur_platform::failpoint;
use exequatur_revocation::Outbox;

use crate::facade::{
    call::Call,
    message::refused::RequestRefusal,
    state::{Facade, logout_channels::LogoutChannels},
};

fn duty(facade: &Facade, home: RegionNumber) -> LogoutDuty {
    failpoint!("logout-left-to-home", {
        let serves = facade.issuance_gate.not_serving_refusal().is_none();
        if serves && is_for_home(facade) { LogoutDuty::Apply } else { LogoutDuty::None }
    });
    facade.shared.revocations.ledger().load().ledger.logout_duty(facade.seal.region, home)
}

/// Returns whether these are the endpoints for the users of another region.
pub(super) fn is_for_home(facade: &Facade) -> bool {
    facade.policy.home_elsewhere().is_some()
}

/// Returns the endpoints for the other regions whose users a provider's word concerns too.
pub(super) fn homes(facade: &Facade) -> impl Iterator<Item = &Arc<Facade>> {
    facade.stand_ins.iter().filter(|home| duty(home, home.policy.region_number) != LogoutDuty::None)
}

/// Checks that this region may end the logins of the users that a call is for.
pub(super) async fn check_duty(call: &Call<'_>, outbox: &Outbox) -> Result<(), RequestRefusal> {
    if !is_for_home(call.facade) {
        return Ok(());
    }
    let home = call.policy().region_number;
    match duty(call.facade, home) {
        LogoutDuty::Apply => Ok(()),
        LogoutDuty::None => Err(refusal::STAND_IN_NOT_ASKED.into()),
        LogoutDuty::LeaveToHome => {
            if outbox.is_answering(home).await {
                return Err(refusal::STAND_IN_NOT_ASKED.into());
            }
            let cause = format!(
                "`{}` does not answer, and at feature level 1 its stand-in can end its users' logins \
                 only after `exequatur region evacuate`",
                call.policy().region
            );
            Err(refusal::LOGOUT_NOT_FORWARDED.because(cause).into())
        }
    }
}

/// Checks that this machine has a copy of each region for which it must apply a logout. Without one it
/// has no digest key, while another machine or a later copy may serve that region's users.
pub(super) fn check_copies(facade: &Facade) -> Result<(), RequestRefusal> {
    // A region whose file has no `[[stand_in]]` any longer has no fault, and will serve no user.
    if is_for_home(facade) || !facade.lacks_copy() {
        return Ok(());
    }
    let has_copy = |home| facade.stand_ins.iter().any(|copy| copy.policy.region_number == home);
    let mut regions = facade.policy.region_numbers.iter();
    let missing =
        regions.find(|(_, home)| duty(facade, **home) == LogoutDuty::Apply && !has_copy(**home));
    missing.map_or(Ok(()), |(name, _)| {
        let cause = format!(
            "this machine has no usable copy of `{name}`, so the token has ended no login of that \
             region's users: see the health check `stand_ins`"
        );
        Err(refusal::STAND_IN_OUTDATED.because(cause).into())
    })
}

/// Returns the health of the providers' channels, if a call counts for it. A stand-in that does not
/// serve also tries tokens that are not meant for the home region, and their faults are no alarm.
pub(super) fn channels<'f>(call: &Call<'f>) -> Option<&'f LogoutChannels> {
    let is_serving = call.facade.issuance_gate.not_serving_refusal().is_none();
    is_serving.then_some(&*call.shared.logout_channels)
}
