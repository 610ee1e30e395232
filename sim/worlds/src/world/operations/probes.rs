//! The clients that show what commands do to users. Each second, one for each region asks for a token at
//! home and at the stand-in. Where it gets one, it also tries what must be refused. And the provider reports
//! logouts to both.

use std::{convert::Infallible, io, time::Duration};

use exequatur_lab::load::request::{self, Target, in_place_of};
use futures_util::future::{join_all, try_join};
use rand::{RngExt as _, rngs::SmallRng};

use super::{
    Operators,
    journal::{Command, Round},
    rules::Access,
};
use crate::world::{
    WorldError,
    gateway::{Answer, error_in, host, name, send},
    invariants::{
        effective,
        logout_holds::{self, Acknowledgement},
        withdrawn,
    },
    lock,
    provider::{Login, PEOPLE},
    sites::SITES,
    time::elapsed,
};

/// The pause between two rounds of a region's client.
pub(super) const ROUND_EVERY: Duration = Duration::from_secs(1);
/// The same while a stand-in that serves gets a new copy. A gap would be short then.
const CLOSE_ROUND_EVERY: Duration = Duration::from_millis(100);
/// The time from the beginning of an apply for which rounds are that close.
const CLOSE_FOR: Duration = Duration::from_secs(2);
/// The pause between two logouts, in milliseconds.
const LOGOUT_MS: (u64, u64) = (1_000, 5_000);
/// The user of these clients. No other client or operator knows this user.
const PERSON: u64 = PEOPLE + 1;
/// The refusals in which all machines of a region agree, so that a client tries no other machine.
const FOR_WHOLE_REGION: [&str; 2] = ["region_out_of_service", "stand_in_not_asked"];

/// A login whose logout was acknowledged.
#[derive(Clone, Debug)]
pub(super) struct EndedLogin {
    region: usize,
    login: Login,
    acknowledgements: Vec<Acknowledgement>,
}

impl Operators {
    fn log_in(&self, region: usize) -> Result<Login, WorldError> {
        let site = SITES.get(region).ok_or_else(|| WorldError::prepared("no such region"))?;
        self.shared.provider.mint(site, PERSON).map_err(WorldError::prepared)
    }

    /// Asks a machine of `region` or of its stand-in for a token.
    pub(super) async fn exchange(
        &self,
        region: usize,
        machine: usize,
        access: Access,
        login: &Login,
    ) -> Result<io::Result<Answer>, WorldError> {
        let place = self.home(machine);
        let target = Target { host: &host(place), issuer: "", resource: access.resource };
        let request = access.credentials(region)?.exchange(&target, &login.token);
        let request = if place == region { request } else { in_place_of(name(region), &request) };
        Ok(send(&self.shared, machine, &request).await)
    }

    /// Returns a machine of the region `place` that serves the users of `region`. Like a balancer, it begins
    /// with another machine in each `turn`.
    async fn find_serving(
        &self,
        region: usize,
        place: usize,
        turn: usize,
        login: &Login,
    ) -> Result<Result<usize, String>, WorldError> {
        let machines = self.shared.running_in(place);
        let mut why = "no node runs".to_owned();
        for machine in machines.iter().cycle().skip(turn).take(machines.len()) {
            why = match self.exchange(region, *machine, Access::PLAIN, login).await? {
                Ok(Answer { status: 200, body, .. }) => {
                    if let Some(losses) = &self.state.losses {
                        self.check_subject(losses, region, *machine, &body);
                    }
                    return Ok(Ok(*machine));
                }
                Ok(Answer { body, .. }) => error_in(&body),
                Err(error) => error.kind().to_string(),
            };
            if FOR_WHOLE_REGION.contains(&why.as_str()) {
                break;
            }
        }
        Ok(Err(why))
    }

    /// Returns whether an apply has just begun in a region that does not serve its users itself.
    fn is_changing_stand_in(&self, region: usize) -> bool {
        let last = self.journal().commands.last().copied();
        let is_recent =
            |command: Command| command.is_applying(region) && elapsed() < command.began + CLOSE_FOR;
        last.is_some_and(is_recent) && !self.is_served_at_home(region)
    }

    /// Runs the client of a region.
    pub(super) async fn probe(&self, region: usize) -> Result<Infallible, WorldError> {
        let login = self.log_in(region)?;
        let mut told = String::new();
        let mut turn = 0;
        loop {
            let due = elapsed() + ROUND_EVERY;
            loop {
                tokio::time::sleep(CLOSE_ROUND_EVERY).await;
                if elapsed() >= due || self.is_changing_stand_in(region) {
                    break;
                }
            }
            turn += 1;
            let asked = elapsed();
            let find = |place| self.find_serving(region, place, turn, &login);
            let (home, stand_in) = try_join(find(region), find(self.stand_in(region))).await?;
            let round = Round {
                region,
                asked,
                answered: elapsed(),
                at_home: home.is_ok(),
                at_stand_in: stand_in.is_ok(),
            };
            self.journal().rounds.push(round);
            let word = |found: &Result<usize, String>| {
                found.clone().err().unwrap_or_else(|| "served".to_owned())
            };
            let state = format!("at home: {}; at the stand-in: {}", word(&home), word(&stand_in));
            if state != told {
                self.shared.trace.note(format_args!("the users of {} are {state}", name(region)));
                told = state;
            }
            for machine in home.into_iter().chain(stand_in) {
                self.try_promises(region, machine, turn, &login).await?;
            }
        }
    }

    /// Tries one thing of each kind that a machine which serves `region` must refuse or accept.
    async fn try_promises(
        &self,
        region: usize,
        machine: usize,
        turn: usize,
        login: &Login,
    ) -> Result<(), WorldError> {
        let (removed, granted) = self.with_promises(region, |promises| {
            let granted =
                promises.latest.accesses().iter().filter(|_| promises.confirmed_at.is_some());
            (in_turn(promises.withdrawn.keys(), turn).copied(), in_turn(granted, turn).copied())
        });
        if let Some(access) = removed {
            self.try_withdrawn(region, machine, access, login).await?;
        }
        // A token costs more than a refusal.
        if let Some(access) = granted.filter(|_| turn.is_multiple_of(4)) {
            self.try_granted(region, machine, access, login).await?;
        }
        if let Some(losses) = &self.state.losses {
            self.try_block(losses, region, machine, turn).await?;
        }
        let ended = {
            let all = lock(&self.state.ended_logins);
            let newest_first = all.iter().rev().filter(|ended| ended.region == region);
            // A failover puts the latest logouts at the greatest risk.
            let count = if turn.is_multiple_of(2) { 3 } else { usize::MAX };
            in_turn(newest_first.take(count), turn / 2).cloned()
        };
        match ended {
            Some(ended) => self.try_ended(machine, &ended).await,
            None => Ok(()),
        }
    }

    /// Checks at every machine of a region and of its stand-in that an apply has removed an access.
    pub(super) async fn try_everywhere(
        &self,
        region: usize,
        access: Access,
    ) -> Result<(), WorldError> {
        let login = self.log_in(region)?;
        let machines = [region, self.stand_in(region)]
            .into_iter()
            .flat_map(|place| self.shared.running_in(place));
        let tries = machines.map(|machine| self.try_withdrawn(region, machine, access, &login));
        join_all(tries).await.into_iter().collect()
    }

    async fn try_withdrawn(
        &self,
        region: usize,
        machine: usize,
        access: Access,
        login: &Login,
    ) -> Result<(), WorldError> {
        let asked = elapsed();
        let known_until = self.shared.known_until(machine);
        let Ok(answer) = self.exchange(region, machine, access, login).await? else {
            return Ok(());
        };
        // A rollback may have begun in the meantime.
        let withdrawal =
            self.with_promises(region, |promises| promises.withdrawn.get(&access).copied());
        let Some(withdrawal) = withdrawal.filter(|withdrawal| withdrawal.binds(asked, known_until))
        else {
            return Ok(());
        };
        let trace = &self.shared.trace;
        match answer.status {
            200 => {
                let what =
                    format!("`{}` of {} for {}", access.client, name(region), access.resource);
                let seen = withdrawn::describe(self.shared.host(machine), &what, withdrawal);
                trace.violated(&withdrawn::IS, elapsed(), seen);
            }
            400..500 if self.home(machine) == region => trace.count("I-O1: refused at home"),
            400..500 if self.is_served_by_stand_in(region) => {
                trace.count("I-O1: refused by a stand-in");
            }
            _ => {}
        }
        Ok(())
    }

    async fn try_granted(
        &self,
        region: usize,
        machine: usize,
        access: Access,
        login: &Login,
    ) -> Result<(), WorldError> {
        let asked = elapsed();
        let Ok(answer) = self.exchange(region, machine, access, login).await? else {
            return Ok(());
        };
        let confirmed_at = self.with_promises(region, |promises| promises.confirmed_at);
        let Some(confirmed_at) = confirmed_at.filter(|at| *at <= asked) else { return Ok(()) };
        // A wrong clock can make a machine refuse the user's token, but not the client or the resource.
        let error = error_in(&answer.body);
        if answer.status == 200 {
            self.shared.trace.count("I-O2: applied client served");
        } else if answer.status == 401 || error == "target_unknown" {
            let machine = self.shared.host(machine);
            let client = access.client;
            let seen = format!(
                "the apply for {} has exited with 0 at {confirmed_at:?}, and {machine} refuses `{client}`: {error}",
                name(region)
            );
            self.shared.trace.violated(&effective::IS, elapsed(), seen);
        }
        Ok(())
    }

    async fn try_ended(&self, machine: usize, ended: &EndedLogin) -> Result<(), WorldError> {
        let EndedLogin { region, login, acknowledgements } = ended;
        let asked = elapsed();
        let known_until = self.shared.known_until(machine);
        let Ok(answer) = self.exchange(*region, machine, Access::PLAIN, login).await? else {
            return Ok(());
        };
        let binding = acknowledgements
            .iter()
            .find(|answer| answer.binds(machine, asked, known_until))
            .copied();
        let Some(Acknowledgement { machine: by, at }) = binding else { return Ok(()) };
        let trace = &self.shared.trace;
        let is_at_home = self.home(machine) == *region;
        let has_home_answered =
            acknowledgements.iter().any(|answer| self.home(answer.machine) == *region);
        match answer.status {
            200 => {
                let machine = self.shared.host(machine);
                let by = self.shared.host(by);
                let session = &login.session;
                let seen = format!(
                    "{machine} issued a token for {session}, whose logout {by} acknowledged at {at:?}"
                );
                trace.violated(&logout_holds::IS, elapsed(), seen);
            }
            400..500 => trace.count(match (is_at_home, has_home_answered) {
                (true, true) => "I-O4: refused at home",
                (true, false) => "I-O4: refused at home, which had missed the logout",
                (false, _) => "I-O4: refused by a stand-in",
            }),
            _ => {}
        }
        Ok(())
    }

    /// Tries every removed access and every ended login of a region once more, at home.
    pub(super) async fn try_all(&self, region: usize) -> Result<(), WorldError> {
        let machine = self.shared.machine_of(region);
        let login = self.log_in(region)?;
        for access in self.with_promises(region, |promises| promises.withdrawn.clone()).into_keys()
        {
            self.try_withdrawn(region, machine, access, &login).await?;
        }
        let ended = lock(&self.state.ended_logins).clone();
        for ended in ended.iter().filter(|ended| ended.region == region) {
            self.try_ended(machine, ended).await?;
        }
        Ok(())
    }

    /// Logs users out, for as long as it is polled.
    pub(super) async fn log_users_out(
        &self,
        mut draws: SmallRng,
    ) -> Result<Infallible, WorldError> {
        loop {
            tokio::time::sleep(Duration::from_millis(draws.random_range(LOGOUT_MS.0..LOGOUT_MS.1)))
                .await;
            let region = self.draw_region(&mut draws);
            // One answer must be enough, because the other request can get lost.
            let told = match draws.random_range(0..4_u32) {
                0 => vec![region],
                1 => vec![self.stand_in(region)],
                _ => vec![region, self.stand_in(region)],
            };
            self.log_out(region, &told).await?;
        }
    }

    /// Ends a new login of a user of `region`. The provider tells each of the regions `told` once.
    pub(super) async fn log_out(&self, region: usize, told: &[usize]) -> Result<(), WorldError> {
        let login = self.log_in(region)?;
        let token = self.shared.provider.log_out(&login).map_err(WorldError::prepared)?;
        let tell = async |place: usize| {
            let machine = self.shared.machine_of(place);
            let request = request::log_out(&host(place), &token);
            let status =
                send(&self.shared, machine, &request).await.map(|answer| answer.status).ok();
            let by = self.shared.host(machine);
            let session = &login.session;
            self.shared.trace.note(format_args!(
                "{by} answers {status:?} to the end of {session} of {}",
                name(region)
            ));
            (status == Some(200)).then(|| Acknowledgement { machine, at: elapsed() })
        };
        let answers = join_all(told.iter().map(|place| tell(*place))).await;
        let acknowledgements: Vec<_> = answers.into_iter().flatten().collect();
        if !acknowledgements.is_empty() {
            lock(&self.state.ended_logins).push(EndedLogin { region, login, acknowledgements });
        }
        Ok(())
    }
}

/// Returns another item in each turn.
pub(super) fn in_turn<T>(mut items: impl Iterator<Item = T> + Clone, turn: usize) -> Option<T> {
    let place = turn.checked_rem(items.clone().count())?;
    items.nth(place)
}
