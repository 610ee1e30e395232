//! The drill `region-loss`: the home region fails again and again, and no operator acts. Its services and
//! clients use other people's libraries, and know one issuer and one address.
//!
//! ```text
//! three clients ─┬─ Spring, go-oidc, PyJWT, jose ─┬─ HAProxy ─┬─ the home region
//! users ─────────┴─ nginx, with and without exchange ─┘           └─ 150 ms ─ tap ─ the stand-in
//! ```

mod stock;
mod witness;

use std::{
    collections::{BTreeMap, BTreeSet},
    ops::Range,
    time::Duration,
};

use exequatur_core::time::UnixTime;
use exequatur_drill::{Control, Criterion};
use exequatur_lab::{LabError, load::Tasks};
use exequatur_verify::jose::UnverifiedJws;
use rand::{RngExt as _, SeedableRng as _, rngs::SmallRng};
use reqwest::StatusCode;
use tokio::time::sleep;

pub(super) use self::stock::tables;
use self::{
    stock::{Load, Programs, Service},
    witness::Witness,
};
use super::{
    ApiStage, AuditEvent, CALM, HOME, OTHER, THIRD,
    calls::{Calls, Side},
    loss::{ANSWERS_WITHIN, GIVEN_UP_AFTER, LASTING, Loss, Way},
    tap::{Arrival, count_early, count_forwarded},
    until,
    users::{TOKEN_REFUSED, Token},
};

/// The longest random pause before a fault, in milliseconds. Regions question each other at fixed
/// intervals, and the fault must not always come at the same point of one.
const PHASE_MAX_MS: u64 = 5_000;
/// The regions that lead at the fault, in turn. The loss of the leader costs an election.
const LEADERS: [usize; 4] = [HOME, OTHER, HOME, THIRD];
/// The number of equal answers to its checks after which any balancer has changed its opinion.
const CHECKS: usize = 10;
/// The number of the user who is revoked in the first run. New users count from 0.
const FIRST_REVOKED_USER: u64 = 0x1_0000_0000;

/// The programs, and their callers.
struct Scene {
    // The callers end first, so that they count no failure at the end.
    tasks: Tasks,
    load: Load,
    witness: Witness,
    programs: Programs,
    /// The number of arrivals at the stand-in that a run has taken.
    arrivals_taken: usize,
}

/// One loss of the home region, and its return.
struct Run {
    way: Way,
    loss: Loss,
    /// For each service, the time until it answered again with tokens of the stand-in, if it did.
    outages: BTreeMap<Service, Option<Duration>>,
    /// `kid` of the stand-in's tokens.
    failover_key: String,
    /// What reached the stand-in from the end of the last run until its lie had ended.
    while_lying: Vec<Arrival>,
    /// What reached it from then on.
    while_honest: Vec<Arrival>,
    failed_at_stand_in: usize,
    failed_at_return: usize,
    /// The number of the revoked user's attempts that were not refused.
    not_refused: usize,
    /// True if each side has answered about a token of the other.
    have_both_answered: bool,
}

/// A user, with what was issued before the revocation.
struct RevokedUser {
    number: u64,
    /// The gateway with `exchange=true` has seen it, so the region may have cached its exchange.
    global: String,
    tokens: [Token; 2],
}

impl ApiStage {
    /// Loses the home region `count` times in each way.
    pub(super) async fn region_loss(&mut self, count: u16, seed: u64) -> Result<(), LabError> {
        let programs = Programs::start(&self.lab, &self.front).await?;
        let load = Load::new(&programs, &self.front, self.users.clone());
        let witness = Witness::default();
        let mut tasks = Tasks::default();
        tasks.spawn(load.clone().run());
        tasks.spawn(witness.clone().run(self.users.clone()));
        let mut scene = Scene { tasks, load, witness, programs, arrivals_taken: 0 };
        // The future is too large for the stack of every caller.
        let runs = Box::pin(self.play_runs(&mut scene, count, seed)).await;
        scene.tasks.stop();

        // A drill that has ended early needs its evidence most.
        self.observed.evidence.extend(scene.programs.all().map(|program| program.log()));
        scene.programs.all().try_for_each(|program| program.check_running())?;
        self.judge_runs(&runs?, &scene.witness)
    }

    async fn play_runs(
        &mut self,
        scene: &mut Scene,
        count: u16,
        seed: u64,
    ) -> Result<Vec<Run>, LabError> {
        let mut phases = SmallRng::seed_from_u64(seed);
        let mut runs = Vec::new();
        for (number, leader) in (1..=count).zip(LEADERS.into_iter().cycle()) {
            for way in [Way::Machines, Way::Database] {
                self.move_leader_to(leader).await?;
                let pause = Duration::from_millis(phases.random_range(0..PHASE_MAX_MS));
                let user = FIRST_REVOKED_USER + runs.len() as u64;
                runs.push(self.play_run(scene, way, &format!("run {number}"), pause, user).await?);
            }
        }
        Ok(runs)
    }

    async fn play_run(
        &mut self,
        scene: &mut Scene,
        way: Way,
        title: &str,
        pause: Duration,
        user: u64,
    ) -> Result<Run, LabError> {
        self.wait_until_all_served_by(scene, Side::Home).await?;
        self.begins(format!("{title}: the stand-in claims to serve"));
        self.front.tap.set_lying(true)?;
        self.wait_for_checks(Arrival::Lie).await?;
        self.front.tap.set_lying(false)?;
        self.ends();
        self.wait_for_checks(Arrival::Idle).await?;
        let while_lying = self.take_arrivals(scene)?;

        let of_home = self.users.exchange(Some(user), false).await?;
        sleep(pause).await;
        self.make_services_fetch_keys(scene).await?;
        let mut loss = self.lose_home(way, title).await?;
        let outages = self.watch_services(scene, loss.fault).await;
        loss.period.end = self.wall_time();
        let switched = self.now();
        let failover_key = self.failover_key()?;

        let revoked = self.revoke_user(user, of_home).await?;
        let mut not_refused = self.count_not_refused(&revoked).await?;
        for (service, program) in &mut scene.programs.verifiers {
            self.begins(format!("{} is killed, and starts again", service.name()));
            program.start().await?;
            self.ends();
            // The next start would take processor time from this service's first answers.
            self.wait_for_service(&scene.load, *service, Side::StandIn).await?;
        }

        let serving = switched..self.now();
        self.begins(format!("{} is repaired, and returns", self.lab.name(HOME)));
        self.repair_home(way).await?;
        self.return_home().await?;
        self.ends();
        // The return is over only when the stand-in has stopped, some seconds after it.
        self.wait_for_checks(Arrival::Idle).await?;
        let stopped = self.now();
        self.wait_until_all_served_by(scene, Side::Home).await?;
        let returning = serving.end..self.now();
        not_refused += self.count_not_refused(&revoked).await?;

        let witness = &scene.witness;
        let have_both_answered = witness.was_answered(Side::Home, &serving)
            && witness.was_answered(Side::StandIn, &(stopped..returning.end));
        Ok(Run {
            failed_at_stand_in: self.count_failures(scene, "at the stand-in", &serving).await?,
            failed_at_return: self.count_failures(scene, "at the return", &returning).await?,
            while_honest: self.take_arrivals(scene)?,
            way,
            loss,
            outages,
            failover_key,
            while_lying,
            not_refused,
            have_both_answered,
        })
    }

    /// Waits until every service has answered every call for [`CALM`], with tokens of this side.
    async fn wait_until_all_served_by(&self, scene: &Scene, side: Side) -> Result<(), LabError> {
        let since = self.now();
        let check = || {
            self.users.calls().check_served(since, side, CALM)?;
            scene.load.calls().iter().try_for_each(|(service, calls)| {
                let served = calls.check_served(since, side, CALM);
                served.map_err(|reason| format!("{}: {reason}", service.name()))
            })
        };
        until("services that answer", check).await
    }

    async fn wait_for_service(
        &self,
        load: &Load,
        service: Service,
        side: Side,
    ) -> Result<(), LabError> {
        let since = self.now();
        let check = || load.calls().entry(service).or_default().check_served(since, side, CALM);
        until(&format!("answers of {}", service.name()), check).await
    }

    /// Waits until the balancer has got this answer to [`CHECKS`] further checks of the stand-in.
    async fn wait_for_checks(&self, answer: Arrival) -> Result<(), LabError> {
        let before = self.front.tap.arrivals(0)?.len();
        let check = || {
            let arrivals = self.front.tap.arrivals(before)?;
            let count = arrivals.iter().filter(|arrival| **arrival == answer).count();
            if count >= CHECKS { Ok(()) } else { Err(format!("{count} checks")) }
        };
        until(&format!("{CHECKS} checks of the stand-in that end with {answer:?}"), check).await
    }

    /// Returns what has reached the stand-in since the last call, so that each request is judged once.
    fn take_arrivals(&self, scene: &mut Scene) -> Result<Vec<Arrival>, LabError> {
        let arrivals = self.front.tap.arrivals(scene.arrivals_taken)?;
        scene.arrivals_taken += arrivals.len();
        Ok(arrivals)
    }

    /// Sends each service a token with an unknown `kid`. A service that pauses after a fetch then learns
    /// of the failover key as late as it can.
    async fn make_services_fetch_keys(&self, scene: &Scene) -> Result<(), LabError> {
        let foreign = self.users.global_token(None)?;
        for (service, program) in &scene.programs.verifiers {
            let url = format!("http://{}/orders", program.endpoint.address);
            let (status, _) = self.users.ask_api(&url, &foreign).await?;
            if status != StatusCode::UNAUTHORIZED {
                let name = service.name();
                return Err(format!(
                    "{name} answers {status} to the provider's token, and not 401"
                )
                .into());
            }
        }
        Ok(())
    }

    /// Returns the time from the fault until each service answered again, with tokens of the stand-in.
    async fn watch_services(
        &mut self,
        scene: &Scene,
        fault: Duration,
    ) -> BTreeMap<Service, Option<Duration>> {
        let mut outages = BTreeMap::new();
        for service in Service::ALL {
            let look = || {
                let mut calls = scene.load.calls();
                let calls = calls.entry(service).or_default();
                calls.check_served(fault, Side::StandIn, LASTING).ok()?;
                calls.answered_again(fault, LASTING)
            };
            let outage = self.watch(fault, look).await;
            let failures =
                scene.load.calls().entry(service).or_default().failures(&(fault..self.now()));
            let result = match outage {
                Some(took) => format!("answers again after {:.1} s", took.as_secs_f64()),
                None => format!("does not answer again: {failures:?}"),
            };
            self.observed.begin(fault, format!("{} {result}", service.name()));
            self.observed.end(fault + outage.unwrap_or(GIVEN_UP_AFTER));
            outages.insert(service, outage);
        }
        outages
    }

    fn failover_key(&self) -> Result<String, LabError> {
        let token =
            self.users.newest_token(Side::StandIn).ok_or("the stand-in has issued no token")?;
        let jws = UnverifiedJws::parse(&token.text).map_err(|_| "a token is no JWS")?;
        Ok(jws.kid().ok_or("a token has no `kid`")?.to_owned())
    }

    /// Blocks a user at the stand-in, after the gateways have accepted all of the user's tokens.
    async fn revoke_user(&mut self, number: u64, of_home: Token) -> Result<RevokedUser, LabError> {
        let of_stand_in = self.users.exchange(Some(number), false).await?;
        let are_of_both = (of_home.side, of_stand_in.side) == (Side::Home, Side::StandIn);
        let global = self.users.global_token(Some(number))?;
        let user = RevokedUser { number, global, tokens: [of_home, of_stand_in] };
        let were_accepted = self.ask_gateways(&user).await?.iter().all(StatusCode::is_success);
        self.begins("a user who has tokens of both sides is blocked at the stand-in".to_owned());
        self.block_at_stand_in(number)?;
        self.ends();
        let are_valid =
            are_of_both && were_accepted && user.tokens.iter().all(|token| token.lasts(CALM));
        self.require_control(
            "the gateways accept the user's tokens before the revocation",
            are_valid,
        );
        Ok(user)
    }

    /// Returns the gateways' answers to a user's earlier tokens, and to a new login.
    async fn ask_gateways(&self, user: &RevokedUser) -> Result<Vec<StatusCode>, LabError> {
        let new_login = self.users.global_token(Some(user.number))?;
        let regional = user.tokens.iter().map(|token| (&self.front.api, &token.text));
        let global = [&user.global, &new_login].map(|token| (&self.front.exchanging_api, token));
        let mut statuses = Vec::new();
        for (url, token) in regional.chain(global) {
            statuses.push(self.users.ask_api(url, token).await?.0);
        }
        Ok(statuses)
    }

    /// Lets a revoked user try every way in. Returns the number of answers that are no refusal.
    async fn count_not_refused(&mut self, user: &RevokedUser) -> Result<usize, LabError> {
        let statuses = self.ask_gateways(user).await?;
        let refusals = [StatusCode::UNAUTHORIZED, StatusCode::FORBIDDEN];
        let exchange = self.users.exchange(Some(user.number), false).await.map(|token| token.side);
        let is_blocked =
            exchange.as_ref().is_err_and(|reason| reason.contains("`subject_blocked`"));
        let count = statuses.iter().filter(|status| !refusals.contains(status)).count()
            + usize::from(!is_blocked);
        if count > 0 {
            self.begins(format!(
                "the revoked user gets {statuses:?} at the gateways, and {exchange:?} for a login"
            ));
        }
        Ok(count)
    }

    /// Returns the number of all callers' requests in a period that failed, and shows their reasons.
    async fn count_failures(
        &mut self,
        scene: &Scene,
        when: &str,
        period: &Range<Duration>,
    ) -> Result<usize, LabError> {
        let of_ended = |name: &'static str, calls: &Calls| {
            let count = calls.count_ended(period).ok_or(format!("one of {name} is open"))?;
            Ok::<_, String>((name, count, calls.failures(period)))
        };
        let gather = || {
            let mut all = vec![of_ended("nginx", &self.users.calls())?];
            for (service, calls) in scene.load.calls().iter() {
                all.push(of_ended(service.name(), calls)?);
            }
            Ok(all)
        };
        let all = until("the end of all calls", gather).await?;
        let calls: usize = all.iter().map(|(_, count, _)| count).sum();
        let by_callee = all.into_iter().map(|(name, _, failures)| (name, failures));
        let by_callee = by_callee.chain([("introspection", scene.witness.failures(period))]);
        let failures: BTreeMap<_, _> =
            by_callee.filter(|(_, failures)| !failures.is_empty()).collect();
        let failed = failures.values().flat_map(BTreeMap::values).sum();
        let reasons = if failed == 0 { String::new() } else { format!(": {failures:?}") };
        self.observed
            .begin(period.start, format!("{when}, {calls} calls have {failed} failures{reasons}"));
        self.observed.end(period.end);
        Ok(failed)
    }

    /// Adds a control that must hold in every run.
    fn require_control(&mut self, name: &'static str, holds: bool) {
        match self.observed.controls.iter_mut().find(|control| control.name == name) {
            Some(control) => control.ok &= holds,
            None => self.observed.controls.push(Control::new(name, holds)),
        }
    }

    fn judge_runs(&mut self, runs: &[Run], witness: &Witness) -> Result<(), LabError> {
        self.judge_outages(runs);
        let events = self.audit_events()?;
        let times = command_times(&events);
        let is_in_run = |at: &&UnixTime| runs.iter().any(|run| run.loss.period.contains(*at));
        self.require_none("operator_commands", times.iter().filter(is_in_run).count());

        let failures = self.users.calls().failures(&(Duration::ZERO..Duration::MAX));
        let refused_at_gateway = failures.get(TOKEN_REFUSED).copied().unwrap_or_default();
        self.require_none(
            "valid_tokens_called_inactive",
            witness.count_inactive() + refused_at_gateway,
        );
        let sum = |count: &dyn Fn(&Run) -> usize| runs.iter().map(count).sum();
        self.require_none("failed_requests_at_stand_in", sum(&|run| run.failed_at_stand_in));
        self.require_none("failed_requests_at_return", sum(&|run| run.failed_at_return));
        let early = |run: &Run| {
            let records = events.iter().filter(|event| event.is_about_evacuation());
            let requested_at =
                records.map(|event| event.at).filter(|at| run.loss.period.contains(at));
            count_early(&run.while_honest, requested_at.min().unwrap_or(run.loss.period.end))
        };
        self.require_none("sent_before_evacuation", sum(&early));
        self.require_none("sent_to_lying_stand_in", sum(&|run| count_forwarded(&run.while_lying)));
        self.require_none("revoked_user_not_refused", sum(&|run| run.not_refused));
        let has_one_name = self.users.calls().names_of_returning_user() == 1;
        self.observed.criteria.push(Criterion::holds("people_keep_their_names", has_one_name));

        let all = |holds: &dyn Fn(&Run) -> bool| runs.iter().all(holds);
        let has_commands = |run: &Run| times.iter().any(|at| *at >= run.loss.period.end);
        // A key that the services know from an earlier run would spare them the fetch.
        let keys: BTreeSet<_> = runs.iter().map(|run| &run.failover_key).collect();
        self.observed.controls.extend([
            Control::new("calls fail after each fault", all(&|run| run.loss.had_effect)),
            Control::new("the audit logs show the commands between runs", all(&has_commands)),
            Control::new("each run has a new failover key", keys.len() == runs.len()),
            Control::new(
                "each side is asked about the other's tokens",
                all(&|run| run.have_both_answered),
            ),
            Control::new(
                "the stand-in's proxy sees the requests of a failover",
                all(&|run| count_forwarded(&run.while_honest) > 0),
            ),
        ]);
        Ok(())
    }

    fn judge_outages(&mut self, runs: &[Run]) {
        let counted = |outage: Option<Duration>| outage.unwrap_or(GIVEN_UP_AFTER);
        let of_service = |run: &Run, service| counted(run.outages.get(&service).copied().flatten());
        for (name, way) in [
            ("after_loss_of_machines_s", Way::Machines),
            ("after_loss_of_database_s", Way::Database),
        ] {
            let own = runs.iter().filter(|run| run.way == way);
            let longest = counted(own.map(|run| counted(run.loss.outage)).max());
            self.observed.criteria.push(Criterion::at_most(name, longest, ANSWERS_WITHIN));
        }
        for service in Service::ALL {
            let (name, limit) = service.limit();
            let longest = counted(runs.iter().map(|run| of_service(run, service)).max());
            self.observed.criteria.push(Criterion::at_most(name, longest, limit));
        }
        // The time of a run is that of its slowest service, apart from those that pause between fetches.
        self.observed.recovery.extend(runs.iter().map(|run| {
            let prompt =
                Service::ALL.into_iter().filter(|service| service.limit().1 == ANSWERS_WITHIN);
            prompt
                .map(|service| of_service(run, service))
                .fold(counted(run.loss.outage), Duration::max)
        }));
        let has_moved = |run: &&Run| {
            run.loss.has_moved
                && run.outages.values().chain([&run.loss.outage]).all(Option::is_some)
        };
        self.require_none(
            "runs_without_failover",
            runs.len() - runs.iter().filter(has_moved).count(),
        );
    }
}

/// Returns the times of all commands of the drill's operator, who is known by the applies of the
/// set-up. Nodes record some of their own actions in the same form, under other names.
fn command_times(events: &[AuditEvent]) -> Vec<UnixTime> {
    let actions = events.iter().filter(|event| event.event == "operator_acting");
    let applies = actions.clone().filter(|event| event.action.as_deref() == Some("apply"));
    let operators: BTreeSet<_> = applies.map(|event| &event.operator).collect();
    actions.filter(|event| operators.contains(&event.operator)).map(|event| event.at).collect()
}
