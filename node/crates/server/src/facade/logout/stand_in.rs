//! The duty of a stand-in for the users of other regions. [`LogoutDuty`] has the rule and its reason.

use std::sync::Arc;

use exequatur_core::{refusal, region::RegionNumber};
use exequatur_ledger::{
    LogoutDuty,
    freshness::{DataScope, Freshness, judge},
};
use exequatur_platform::failpoint;
use exequatur_policy::trust::Provider;
use exequatur_verify::jose::UnverifiedJws;

use crate::facade::{
    call::Call,
    message::refused::RequestRefusal,
    state::{Facade, logout_channels::LogoutChannels},
};

/// Returns true in the mutant of this name. It changes two functions, because [`check_copies`] would refuse
/// the logout that [`duty`] ignores, and the provider would send it again.
fn is_logout_left_to_home() -> bool {
    failpoint!("logout-left-to-home", true);
    false
}

fn duty(facade: &Facade, home: RegionNumber) -> LogoutDuty {
    if is_logout_left_to_home() {
        let serves = facade.issuance_gate.not_serving_refusal().is_none();
        return if serves && is_for_home(facade) { LogoutDuty::Apply } else { LogoutDuty::None };
    }
    facade.shared.revocations.ledger().load().ledger.logout_duty(facade.seal.region, home)
}

/// Returns whether these are the endpoints for the users of another region.
pub(super) fn is_for_home(facade: &Facade) -> bool {
    facade.policy.home_elsewhere().is_some()
}

/// Returns the state for each other region whose users a provider's logout also concerns.
pub(super) fn homes(facade: &Facade) -> impl Iterator<Item = &Arc<Facade>> {
    facade.stand_ins.iter().filter(|home| duty(home, home.policy.region_number) != LogoutDuty::None)
}

/// Checks that this region may end the logins of the users that a call is for.
pub(super) fn check_duty(call: &Call<'_>) -> Result<(), RequestRefusal> {
    if !is_for_home(call.facade) {
        return Ok(());
    }
    let home = call.policy().region_number;
    match duty(call.facade, home) {
        LogoutDuty::Apply => Ok(()),
        LogoutDuty::None => Err(refusal::STAND_IN_NOT_ASKED.into()),
    }
}

/// What this machine knows of another region after it has handled a token.
#[derive(Clone, Copy)]
struct HomeFacts {
    /// The duty by the ledger of that moment. It may be newer than the ledger at the token's arrival.
    duty: LogoutDuty,
    /// True if that ledger is fresh. Only then does it show that there is no duty: the ledger of a new or
    /// recovered node is empty at first, and names no stand-in.
    is_fresh: bool,
    /// True if this region [expects](exequatur_control::expected_homes) to be that region's stand-in.
    is_expected: bool,
    /// True if the token was judged for that region's users.
    was_tried: bool,
    has_copy: bool,
    /// True if the file names a region to stand in for whose copy this machine does not serve.
    lacks_copy: bool,
    /// True if this machine lacks the revision in force, which may have a new `[[stand_in]]`.
    lacks_revision: bool,
}

impl HomeFacts {
    /// Returns why the provider must send the token again, if it must.
    fn omission(self) -> Option<&'static str> {
        if self.was_tried {
            None
        } else if self.duty == LogoutDuty::None && self.is_expected {
            Some(
                "the region file has a `[[stand_in]]` for it, and the ledger does not name this region \
                 as its stand-in yet: see `exequatur status`, or remove the table",
            )
        } else if self.duty == LogoutDuty::None {
            let may_stand_in = self.has_copy || self.lacks_copy || self.lacks_revision;
            (may_stand_in && !self.is_fresh).then_some(
                "this machine has no fresh view of the ledger, and cannot tell whether it is the \
                 stand-in: see `exequatur status`",
            )
        } else if self.has_copy {
            Some("this machine has only just learned that it is the stand-in")
        } else if self.lacks_revision {
            Some("this machine lacks the revision in force: see `exequatur status`")
        } else if self.lacks_copy {
            Some("this machine has no usable copy: see the health check `stand_ins`")
        } else {
            // The file has no `[[stand_in]]` any longer, so the region will serve none of those users.
            None
        }
    }
}

/// Checks that the regions for which a token was `tried` are all those for which this machine must apply
/// it. Without a copy the machine has no digest key, while another machine or a later copy may serve
/// that region's users.
pub(super) fn check_copies(facade: &Facade, tried: &[RegionNumber]) -> Result<(), RequestRefusal> {
    if is_for_home(facade) || is_logout_left_to_home() {
        return Ok(());
    }
    // The age is read first, so that the ledger is at least as new as it says.
    let view = facade.shared.view_age.facts();
    let is_fresh = judge(&facade.policy.freshness, DataScope::Border, &view) == Freshness::Fresh;
    let regions = facade.policy.region_numbers.iter();
    for (name, home) in regions.filter(|(_, number)| **number != facade.policy.region_number) {
        let facts = HomeFacts {
            duty: duty(facade, *home),
            is_fresh,
            is_expected: facade.expected_homes.contains(name),
            was_tried: tried.contains(home),
            has_copy: facade.stand_ins.iter().any(|copy| copy.policy.region_number == *home),
            lacks_copy: facade.lacks_copy(),
            lacks_revision: facade.check_revision().is_err(),
        };
        if let Some(reason) = facts.omission() {
            let cause =
                format!("the token has ended no login of the users of `{name}`, because {reason}");
            return Err(refusal::STAND_IN_OUTDATED.because(cause).into());
        }
    }
    Ok(())
}

/// Checks that a logout token does not name a provider for which the stand-in has no keys.
pub(super) fn check_logout_keys(facade: &Facade, token: &str) -> Result<(), RequestRefusal> {
    check_keys(facade, token, |provider, issuer| {
        provider.iss == issuer && !provider.logout_audience.is_empty()
    })
}

/// Checks the same for the token of a transmitter. An alias has no stream of its own.
pub(super) fn check_transmitter_keys(facade: &Facade, token: &str) -> Result<(), RequestRefusal> {
    check_keys(facade, token, |provider, issuer| {
        provider.iss == provider.issuer
            && provider.transmitter.as_ref().is_some_and(|transmitter| transmitter.issuer == issuer)
    })
}

/// Refuses a token with a temporary error if its provider is one for which the stand-in has no
/// keys. The policy lacks such a provider, so the token would otherwise get a final refusal, or a
/// success that covers only this region's users. The provider would not repeat it, and the user
/// would be served after the repair.
fn check_keys(
    facade: &Facade,
    token: &str,
    is_sender: impl Fn(&Provider, &str) -> bool,
) -> Result<(), RequestRefusal> {
    if facade.keyless_providers.is_empty() {
        return Ok(());
    }
    let jws = UnverifiedJws::parse(token).ok();
    // `iss` is not verified, which is safe here: it only selects the refusal.
    let Some(issuer) = jws.as_ref().and_then(UnverifiedJws::issuer) else { return Ok(()) };
    let sender = facade.keyless_providers.iter().find(|provider| is_sender(provider, issuer));
    let Some(provider) = sender else { return Ok(()) };
    let cause = format!(
        "the `[[stand_in]]` for `{}` lacks a file or credentials for the provider `{}`: see the health \
         check `stand_ins`",
        facade.policy.region, provider.name
    );
    Err(refusal::ISSUER_KEYS_UNAVAILABLE.because(cause).into())
}

/// Returns the health of the providers' channels, if a call counts for it. A stand-in that does not
/// serve also tries tokens that are not meant for the home region, and their faults are no alarm.
pub(super) fn channels<'f>(call: &Call<'f>) -> Option<&'f LogoutChannels> {
    let is_serving = call.facade.issuance_gate.not_serving_refusal().is_none();
    is_serving.then_some(&*call.shared.logout_channels)
}

#[cfg(test)]
mod tests {
    use std::sync::atomic::Ordering;

    use super::*;
    use crate::facade::tests::lab::{Lab, policy};

    const WITHOUT_TABLE: HomeFacts = HomeFacts {
        duty: LogoutDuty::Apply,
        is_fresh: true,
        is_expected: false,
        was_tried: false,
        has_copy: false,
        lacks_copy: false,
        lacks_revision: false,
    };

    #[test]
    fn a_machine_that_is_behind_acknowledges_no_logout_that_it_has_not_applied() {
        assert_eq!(WITHOUT_TABLE.omission(), None);
        for behind in [
            HomeFacts { lacks_copy: true, ..WITHOUT_TABLE },
            HomeFacts { lacks_revision: true, ..WITHOUT_TABLE },
            HomeFacts { has_copy: true, ..WITHOUT_TABLE },
        ] {
            assert!(behind.omission().is_some());
            assert_eq!(HomeFacts { was_tried: true, ..behind }.omission(), None);
            assert_eq!(HomeFacts { duty: LogoutDuty::None, ..behind }.omission(), None);
        }
    }

    #[test]
    fn only_a_fresh_ledger_shows_that_a_stand_in_has_no_duty() {
        let stale = HomeFacts { duty: LogoutDuty::None, is_fresh: false, ..WITHOUT_TABLE };
        assert_eq!(stale.omission(), None, "the file names no region to stand in for");
        for unsure in [
            HomeFacts { has_copy: true, ..stale },
            HomeFacts { lacks_copy: true, ..stale },
            HomeFacts { lacks_revision: true, ..stale },
        ] {
            assert!(unsure.omission().is_some());
            assert_eq!(HomeFacts { was_tried: true, ..unsure }.omission(), None);
            assert_eq!(HomeFacts { is_fresh: true, ..unsure }.omission(), None);
        }
    }

    #[test]
    fn a_recovered_stand_in_acknowledges_no_logout_before_it_has_its_role_again() {
        let without_role = HomeFacts { duty: LogoutDuty::None, ..WITHOUT_TABLE };
        for held in [
            HomeFacts { has_copy: true, ..without_role },
            HomeFacts { lacks_copy: true, ..without_role },
        ] {
            assert!(HomeFacts { is_expected: true, ..held }.omission().is_some());
            assert_eq!(held.omission(), None, "the home region has removed its stand-in");
        }
    }

    #[tokio::test]
    async fn a_node_with_an_empty_ledger_asks_for_the_token_again_until_its_view_is_fresh() {
        let refused =
            |lab: &Lab| check_copies(&lab.facade, &[]).err().map(|refused| refused.refusal.id);
        let mut lab = Lab::start().await;
        lab.facade.shared.lacks_revision.store(true, Ordering::Relaxed);
        let mut alone = policy();
        let own = alone.region_number;
        alone.region_numbers.retain(|_, number| *number == own);
        lab.install(alone, None);
        assert_eq!(refused(&lab), None, "the only region is nobody's stand-in");

        lab.install(policy(), None);
        assert_eq!(refused(&lab), Some(refusal::STAND_IN_OUTDATED));
        lab.confirm();
        assert_eq!(refused(&lab), None);
    }
}
