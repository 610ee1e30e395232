//! The calls of the services, and the criteria that follow from them. Times are since the drill began.

use std::{collections::BTreeMap, ops::Range, time::Duration};

use exequatur_drill::{Control, Criterion};
use reqwest::StatusCode;

use super::super::{calls::Side, loss::ANSWERS_WITHIN};
use crate::report::DrillObservations;

/// `status_list.ttl` of the regions.
pub(super) const LIST_TTL: Duration = Duration::from_secs(10);
/// `status_list.publish_every` of the regions.
pub(super) const LIST_PUBLISH_EVERY: Duration = Duration::from_secs(2);
/// The libraries' `max_staleness` for a token without `status`, as the stand-in's are.
const UNLISTED_STALENESS: Duration = Duration::from_secs(150);
/// The libraries count whole seconds, and need another one for the call that fetches a list.
const ROUNDING: Duration = Duration::from_secs(2);

/// Returns the names of a service's criteria.
macro_rules! criteria {
    ($service:literal) => {
        CriterionNames {
            failed: concat!($service, "_failed_requests"),
            revoked: concat!($service, "_revoked_user_served"),
            switches: [concat!($service, "_switch_s"), concat!($service, "_return_s")],
        }
    };
}

struct CriterionNames {
    failed: &'static str,
    revoked: &'static str,
    switches: [&'static str; 2],
}

/// A program of `node/sdk/examples`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Service {
    SpringIntrospection,
    SpringLibrary,
    GoIntrospection,
    GoLibrary,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Caller {
    /// A user who keeps a token for as long as the service does not refuse it.
    Returning,
    /// A user who has just logged in.
    New,
    /// The user who is revoked, with a token from before the loss.
    RevokedWithHomeToken,
    /// That user with a token from the outage.
    RevokedWithStandInToken,
    /// That user, who logs in again for each call.
    RevokedLogin,
}

/// The end of a call. A side is the issuer of the call's token.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Reply {
    /// The client got no token, for this reason.
    NoToken(String),
    /// The service did not answer, for this reason.
    NoAnswer(Side, String),
    Status(Side, StatusCode),
}

/// A call that has ended.
#[derive(Clone, Debug)]
pub(super) struct Call {
    pub(super) service: Service,
    pub(super) caller: Caller,
    pub(super) period: Range<Duration>,
    /// The issuer of a first token that got 401, and was replaced.
    pub(super) replaced: Option<Side>,
    pub(super) reply: Reply,
}

/// All calls, in the order in which they ended.
#[derive(Debug, Default)]
pub(super) struct Calls(Vec<Call>);

/// The steps of the script, and the periods in which it has waited for calls.
#[derive(Debug)]
pub(super) struct Milestones {
    pub(super) before_loss: Range<Duration>,
    /// From just before the first machine is killed until the last one has ended.
    pub(super) loss: Range<Duration>,
    /// The end of `revoke subject`.
    pub(super) revoked: Duration,
    pub(super) at_once: Range<Duration>,
    pub(super) after_delays: Range<Duration>,
    pub(super) after_restart: Range<Duration>,
    pub(super) return_command: Range<Duration>,
    pub(super) after_return: Range<Duration>,
}

impl Service {
    pub(super) const ALL: [Self; 4] =
        [Self::SpringIntrospection, Self::SpringLibrary, Self::GoIntrospection, Self::GoLibrary];

    /// Returns the name of the example's folder.
    pub(super) const fn name(self) -> &'static str {
        match self {
            Self::SpringIntrospection => "spring-introspection",
            Self::SpringLibrary => "spring-library",
            Self::GoIntrospection => "go-introspection",
            Self::GoLibrary => "go-library",
        }
    }

    const fn criteria(self) -> CriterionNames {
        match self {
            Self::SpringIntrospection => criteria!("spring_introspection"),
            Self::SpringLibrary => criteria!("spring_library"),
            Self::GoIntrospection => criteria!("go_introspection"),
            Self::GoLibrary => criteria!("go_library"),
        }
    }

    const fn has_library(self) -> bool {
        matches!(self, Self::SpringLibrary | Self::GoLibrary)
    }
}

impl Caller {
    pub(super) const VALID: [Self; 2] = [Self::Returning, Self::New];
    const REVOKED: [Self; 3] =
        [Self::RevokedWithHomeToken, Self::RevokedWithStandInToken, Self::RevokedLogin];
    pub(super) const BEFORE_LOSS: [Self; 4] =
        [Self::Returning, Self::New, Self::RevokedWithHomeToken, Self::RevokedLogin];
    pub(super) const AFTER_REVOCATION: [Self; 5] = [
        Self::Returning,
        Self::New,
        Self::RevokedWithHomeToken,
        Self::RevokedWithStandInToken,
        Self::RevokedLogin,
    ];

    pub(super) const fn name(self) -> &'static str {
        match self {
            Self::Returning => "a returning user",
            Self::New => "a new user",
            Self::RevokedWithHomeToken => "the revoked user with the home region's token",
            Self::RevokedWithStandInToken => "the revoked user with the stand-in's token",
            Self::RevokedLogin => "the revoked user after a new login",
        }
    }
}

/// Returns the time from which a library must refuse a revoked token of this side.
fn end_of_delay(side: Side, killed: Duration, revoked: Duration) -> Duration {
    match side {
        // A stand-in has no lists, and the token is older than the revocation.
        Side::StandIn => revoked + UNLISTED_STALENESS,
        // A lost region publishes no list. Its last one counts for `max_staleness` of `node/sdk/README.md`.
        Side::Home => revoked.max(killed + LIST_TTL * 2 + Duration::from_secs(30) + ROUNDING),
    }
}

/// Returns the time from which every service must refuse the revoked user.
pub(super) fn end_of_delays(killed: Duration, revoked: Duration) -> Duration {
    end_of_delay(Side::Home, killed, revoked).max(end_of_delay(Side::StandIn, killed, revoked))
}

const fn issuer(side: Side) -> &'static str {
    match side {
        Side::Home => "the home region",
        Side::StandIn => "the stand-in",
    }
}

impl Call {
    fn is_accepted(&self) -> bool {
        matches!(self.reply, Reply::Status(_, status) if status.is_success())
    }

    /// Returns whether a valid user's call has failed. A 401 is right only from a library that can no
    /// longer check the status of the lost region's token, and then the stand-in's token must help.
    fn has_failed(&self) -> bool {
        let Reply::Status(side, StatusCode::OK) = self.reply else { return true };
        let is_stale =
            |first| self.service.has_library() && (first, side) == (Side::Home, Side::StandIn);
        self.replaced.is_some_and(|first| !is_stale(first))
    }

    fn overlaps(&self, period: &Range<Duration>) -> bool {
        self.period.start <= period.end && period.start <= self.period.end
    }

    /// Returns whether the revoked user got something after the documented delay.
    fn serves_revoked_user(&self, milestones: &Milestones) -> bool {
        let is_after_revocation = self.period.start >= milestones.revoked;
        if !Caller::REVOKED.contains(&self.caller) || !is_after_revocation {
            return false;
        }
        match self.reply {
            Reply::NoToken(_) => false,
            // A new token is a fault, whatever the service makes of it.
            Reply::NoAnswer(..) | Reply::Status(..) if self.caller == Caller::RevokedLogin => true,
            Reply::Status(side, _) if self.service.has_library() => {
                let end = end_of_delay(side, milestones.loss.end, milestones.revoked);
                self.is_accepted() && self.period.start >= end
            }
            Reply::NoAnswer(..) | Reply::Status(..) => self.is_accepted(),
        }
    }

    /// Returns whether the call can prove something: someone has judged the caller, rightly or not.
    fn is_conclusive(&self) -> bool {
        // Each failure of a valid user counts.
        if Caller::VALID.contains(&self.caller) {
            return true;
        }
        match &self.reply {
            Reply::NoToken(reason) => reason.contains("`subject_blocked`"),
            Reply::NoAnswer(..) => false,
            Reply::Status(_, status) => self.is_accepted() || *status == StatusCode::UNAUTHORIZED,
        }
    }

    fn describe(&self) -> String {
        let reply = match &self.reply {
            Reply::NoToken(reason) => format!("no token: {reason}"),
            Reply::NoAnswer(side, reason) => {
                format!("no answer for a token of {}: {reason}", issuer(*side))
            }
            Reply::Status(side, status) => {
                format!("{} for a token of {}", status.as_u16(), issuer(*side))
            }
        };
        match self.replaced {
            Some(side) => format!("401 for a token of {}, then {reply}", issuer(side)),
            None => reply,
        }
    }
}

impl Calls {
    pub(super) fn add(&mut self, call: Call) {
        self.0.push(call);
    }

    fn of(&self, service: Service, caller: Caller) -> impl Iterator<Item = &Call> {
        self.0.iter().filter(move |call| call.service == service && call.caller == caller)
    }

    /// Returns the number of calls that began at this time or later.
    pub(super) fn count(&self, service: Service, caller: Caller, since: Duration) -> usize {
        self.of(service, caller).filter(|call| call.period.start >= since).count()
    }

    /// Returns when a service first accepted a new user's token of this side, from `since` on.
    pub(super) fn first_served(
        &self,
        service: Service,
        since: Duration,
        side: Side,
    ) -> Result<Duration, String> {
        let later = || self.of(service, Caller::New).filter(|call| call.period.end >= since);
        let first = later().find(|call| call.reply == Reply::Status(side, StatusCode::OK));
        first.map(|call| call.period.end).ok_or_else(|| {
            format!("{} accepts no token of {}: {}", service.name(), issuer(side), tally(later()))
        })
    }

    /// Returns the two periods in which a service's valid users may fail. Each ends with a success,
    /// and not with the last failure, so no later failure can extend it.
    fn switches(
        &self,
        service: Service,
        milestones: &Milestones,
    ) -> Result<[Range<Duration>; 2], String> {
        let Milestones { loss, return_command, .. } = milestones;
        let moved = self.first_served(service, loss.start, Side::StandIn)?;
        let returned = self.first_served(service, return_command.start, Side::Home)?;
        Ok([loss.start..moved, return_command.start..returned.max(return_command.end)])
    }

    /// Returns whether each service has had a call of each of these callers that passes a test.
    fn all_have(&self, callers: &[Caller], test: impl Fn(&Call) -> bool) -> bool {
        let has_all = |service| callers.iter().all(|caller| self.of(service, *caller).any(&test));
        Service::ALL.into_iter().all(has_all)
    }

    /// Adds the criteria and the controls, and the statuses of each service to the timeline.
    pub(super) fn judge(
        &self,
        milestones: &Milestones,
        observed: &mut DrillObservations,
    ) -> Result<(), String> {
        for service in Service::ALL {
            self.judge_service(service, milestones, observed)?;
        }
        let are_judged = |callers: &[Caller], period: &Range<Duration>| {
            self.all_have(callers, |call| {
                period.contains(&call.period.start) && call.is_conclusive()
            })
        };
        let Milestones { loss, revoked, return_command, .. } = milestones;
        let outage = loss.start..return_command.start;
        let later = &Caller::AFTER_REVOCATION;
        observed.controls.extend([
            Control::new(
                "each service judges its users before the loss",
                are_judged(&Caller::BEFORE_LOSS, &milestones.before_loss),
            ),
            Control::new(
                "new users of each service fail after the loss",
                self.all_have(&[Caller::New], |call| call.overlaps(&outage) && call.has_failed()),
            ),
            Control::new(
                "each service accepts each token of the user before the revocation",
                self.all_have(&Caller::REVOKED, |call| {
                    call.period.start < *revoked && call.is_accepted()
                }),
            ),
            Control::new(
                "each service judges valid users and the revoked one after the revocation",
                are_judged(later, &milestones.at_once),
            ),
            Control::new(
                "each service judges them after the delay",
                are_judged(later, &milestones.after_delays),
            ),
            Control::new(
                "each service judges them after its restart",
                are_judged(later, &milestones.after_restart),
            ),
            Control::new(
                "each service judges them after the return",
                are_judged(later, &milestones.after_return),
            ),
        ]);
        Ok(())
    }

    fn judge_service(
        &self,
        service: Service,
        milestones: &Milestones,
        observed: &mut DrillObservations,
    ) -> Result<(), String> {
        let own = || self.0.iter().filter(|call| call.service == service);
        let valid = || own().filter(|call| Caller::VALID.contains(&call.caller));
        let switches = self.switches(service, milestones)?;
        let outside = || valid().filter(|call| !switches.iter().any(|span| call.overlaps(span)));

        let names = service.criteria();
        let failed = outside().filter(|call| call.has_failed()).count();
        let revoked = own().filter(|call| call.serves_revoked_user(milestones)).count();
        for (name, count) in [(names.failed, failed), (names.revoked, revoked)] {
            observed.criteria.push(Criterion::number(name, count as f64, 0.0, count == 0));
        }

        let name = service.name();
        for ((span, criterion), what) in switches.iter().zip(names.switches).zip(["loss", "return"])
        {
            let took = span.end - span.start;
            observed.criteria.push(Criterion::at_most(criterion, took, ANSWERS_WITHIN));
            let inside = tally(valid().filter(|call| call.overlaps(span)));
            observed.begin(span.start, format!("{name} in the switch at the {what}: {inside}"));
            observed.end(span.end);
        }
        let [at_loss, _] = &switches;
        observed.recovery.push(at_loss.end - at_loss.start);
        let end = milestones.after_return.end;
        observed.begin(end, format!("{name} outside the switches: {}", tally(outside())));
        Ok(())
    }

    /// Returns a line for each change of the replies that a caller has got from a service.
    pub(super) fn transcript(&self) -> String {
        let mut last = BTreeMap::new();
        let mut lines = Vec::new();
        for call in &self.0 {
            let service = call.service.name();
            let caller = call.caller.name();
            let reply = call.describe();
            if last.insert((service, caller), reply.clone()).as_ref() != Some(&reply) {
                let at = call.period.start.as_secs_f64();
                lines.push(format!("[{at:.1} s] {service}, {caller}: {reply}\n"));
            }
        }
        lines.concat()
    }
}

/// Returns every reply of these calls, with its number.
fn tally<'a>(calls: impl Iterator<Item = &'a Call>) -> String {
    let mut counts: BTreeMap<String, usize> = BTreeMap::new();
    for call in calls {
        *counts.entry(call.describe()).or_default() += 1;
    }
    let counts = counts.iter().map(|(reply, count)| format!("{count} × {reply}"));
    counts.collect::<Vec<_>>().join("; ")
}

#[cfg(test)]
mod tests {
    use super::*;

    const SECOND: Duration = Duration::from_secs(1);

    fn span(from: u32, until: u32) -> Range<Duration> {
        SECOND * from..SECOND * until
    }

    fn milestones() -> Milestones {
        Milestones {
            before_loss: span(0, 10),
            loss: span(10, 10),
            revoked: SECOND * 40,
            at_once: span(40, 45),
            after_delays: span(190, 194),
            after_restart: span(195, 199),
            return_command: span(200, 203),
            after_return: span(210, 220),
        }
    }

    fn call(service: Service, caller: Caller, second: u32, side: Side, status: u16) -> Call {
        let period = SECOND * second..SECOND * second + SECOND / 2;
        let reply = Reply::Status(side, StatusCode::from_u16(status).unwrap());
        Call { service, caller, period, replaced: None, reply }
    }

    /// Returns the calls of a drill that passes. The stand-in serves from 27 s to 202 s.
    fn good_calls() -> Calls {
        let mut calls = Calls::default();
        for second in 0..220 {
            let serving = if (27..202).contains(&second) { Side::StandIn } else { Side::Home };
            let valid = if (10..27).contains(&second) { 503 } else { 200 };
            let revoked = if second < 40 { 200 } else { 401 };
            for service in Service::ALL {
                let made = |caller, side, status| call(service, caller, second, side, status);
                calls.add(made(Caller::New, serving, valid));
                calls.add(made(Caller::Returning, serving, valid));
                calls.add(made(Caller::RevokedWithHomeToken, Side::Home, revoked));
                calls.add(made(Caller::RevokedWithStandInToken, Side::StandIn, revoked));
                let mut login = made(Caller::RevokedLogin, serving, valid);
                if second >= 40 {
                    login.reply = Reply::NoToken("`subject_blocked`".to_owned());
                }
                calls.add(login);
            }
        }
        calls
    }

    /// Returns the names of the criteria and controls that do not hold.
    fn faults(calls: &Calls) -> Vec<&'static str> {
        let mut observed = DrillObservations::default();
        calls.judge(&milestones(), &mut observed).unwrap();
        let criteria = observed.criteria.iter().map(|criterion| (criterion.name, criterion.ok));
        let controls = observed.controls.iter().map(|control| (control.name, control.ok));
        criteria.chain(controls).filter(|(_, ok)| !ok).map(|(name, _)| name).collect()
    }

    #[test]
    fn one_wrong_reply_fails_its_criterion_unless_a_switch_or_a_delay_excuses_it() {
        let failed = Some("go_library_failed_requests");
        let served = Some("go_library_revoked_user_served");
        for (caller, second, side, status, expected) in [
            (Caller::Returning, 9, Side::Home, 503, failed),
            (Caller::Returning, 27, Side::Home, 503, None),
            (Caller::Returning, 28, Side::Home, 503, failed),
            (Caller::Returning, 199, Side::StandIn, 503, failed),
            (Caller::Returning, 203, Side::StandIn, 503, None),
            (Caller::Returning, 204, Side::StandIn, 503, failed),
            (Caller::RevokedWithStandInToken, 189, Side::StandIn, 200, None),
            (Caller::RevokedWithStandInToken, 190, Side::StandIn, 200, served),
            (Caller::RevokedWithHomeToken, 61, Side::Home, 200, None),
            (Caller::RevokedWithHomeToken, 62, Side::Home, 200, served),
            // A switch excuses no acceptance.
            (Caller::RevokedWithHomeToken, 201, Side::Home, 200, served),
            (Caller::RevokedLogin, 40, Side::StandIn, 401, served),
        ] {
            let mut calls = good_calls();
            calls.add(call(Service::GoLibrary, caller, second, side, status));
            assert_eq!(faults(&calls), Vec::from_iter(expected), "{caller:?} at {second} s");
        }
    }

    #[test]
    fn introspection_has_no_delay() {
        let mut calls = good_calls();
        let service = Service::GoIntrospection;
        calls.add(call(service, Caller::RevokedWithStandInToken, 40, Side::StandIn, 200));
        assert_eq!(faults(&calls), ["go_introspection_revoked_user_served"]);
    }

    #[test]
    fn a_replaced_token_is_a_failure_unless_a_library_cannot_check_the_lost_regions_list() {
        let served = call(Service::GoLibrary, Caller::Returning, 50, Side::StandIn, 200);
        assert!(!Call { replaced: Some(Side::Home), ..served.clone() }.has_failed());
        assert!(Call { replaced: Some(Side::StandIn), ..served.clone() }.has_failed());
        let service = Service::GoIntrospection;
        assert!(Call { service, replaced: Some(Side::Home), ..served }.has_failed());
    }

    #[test]
    fn no_criterion_holds_for_lack_of_calls() {
        let Milestones { before_loss, at_once, after_delays, after_restart, after_return, .. } =
            milestones();
        for (callers, period) in [
            (&Caller::BEFORE_LOSS[..], before_loss),
            (&Caller::AFTER_REVOCATION, at_once),
            (&Caller::AFTER_REVOCATION, after_delays),
            (&Caller::AFTER_REVOCATION, after_restart),
            (&Caller::AFTER_REVOCATION, after_return),
        ] {
            for caller in callers.iter().copied() {
                let mut calls = good_calls();
                calls.0.retain(|call| {
                    let is_own = call.service == Service::SpringLibrary && call.caller == caller;
                    !(is_own && period.contains(&call.period.start))
                });
                assert!(!faults(&calls).is_empty(), "{caller:?} in {period:?}");
            }
        }
    }
}
