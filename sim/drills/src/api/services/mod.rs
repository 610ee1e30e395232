//! The drill `services`: the four programs of `node/sdk/examples` serve users while their region is
//! lost, a user is revoked, they are restarted, and the region returns.
//!
//! ```text
//! users ─┬─ Spring, Go by introspection ─┬─ HAProxy ─┬─ the home region
//!        ├─ Spring, Go with the library ─┤           └─ 150 ms ─ the stand-in
//!        └───────────────────────────────┘
//! ```

mod load;
mod programs;
mod verdict;

use std::{collections::BTreeMap, ops::Range, sync::Arc, time::Duration};

use exequatur_drill::Control;
use exequatur_lab::{LabError, load::Tasks};
use serde::Deserialize;
use serde_json::Value;
use tokio::{task::block_in_place, time::sleep};

use self::{
    load::{Load, REVOKED_USER},
    verdict::{Caller, LIST_PUBLISH_EVERY, LIST_TTL, Milestones, Service},
};
use super::{
    ApiStage, HOME, MACHINES, OTHER, calls::Side, programs::Program, until, users::Token,
    wait_until_healthy,
};

/// The number of calls of each kind that each service gets in a period.
const CALLS: usize = 8;

/// The services, and their users.
struct Scene {
    // The users end first, so that they count no failure at the end.
    users: Tasks,
    load: Load,
    programs: BTreeMap<Service, Program>,
}

#[derive(Deserialize)]
struct KeySet {
    keys: Vec<Value>,
}

/// Returns the tables of all regions that shorten the delays of revocations, and let a token of the home
/// region outlast the drill.
pub(super) fn further_tables() -> String {
    let ttl = LIST_TTL.as_secs();
    let every = LIST_PUBLISH_EVERY.as_secs();
    let limits = "\n[limits]\naccess_token_ttl = \"30m\"\n";
    format!("\n[status_list]\nttl = \"{ttl}s\"\npublish_every = \"{every}s\"\n{limits}")
}

impl ApiStage {
    pub(super) async fn services(&mut self) -> Result<(), LabError> {
        let programs = block_in_place(|| programs::prepare(&self.lab, &self.front))?;
        let load = Load::new(self.users.clone());
        let mut scene = Scene { users: Tasks::default(), load, programs };
        // The future is too large for the stack of every caller.
        let played = Box::pin(self.play_services(&mut scene)).await;
        scene.users.stop();

        // A drill that has ended early needs its evidence most.
        self.observed.evidence.insert("calls.txt".to_owned(), scene.load.calls().transcript());
        self.observed.evidence.extend(scene.programs.values().map(Program::log));
        scene.programs.values_mut().try_for_each(Program::check_running)?;
        let milestones = played?;
        scene.load.calls().judge(&milestones, &mut self.observed)?;
        Ok(())
    }

    async fn play_services(&mut self, scene: &mut Scene) -> Result<Milestones, LabError> {
        let home = self.lab.name(HOME);
        self.begins("the services start, and get load".to_owned());
        for service in Service::ALL {
            let program = scene.program(service)?;
            program.start().await?;
            let endpoint = Arc::clone(&program.endpoint);
            scene.load.start_users(service, &endpoint, &mut scene.users);
            scene.wait_for_calls(&[service], &Caller::VALID, self.now()).await?;
        }
        self.ends();

        let of_home = scene.load.wait_for_token(REVOKED_USER, Side::Home).await?;
        scene.start_probes(Caller::RevokedWithHomeToken, Some(&of_home));
        scene.start_probes(Caller::RevokedLogin, None);
        let before_loss = self.observe(scene, &Caller::BEFORE_LOSS).await?;
        let early_keys = self.count_failover_keys().await?;
        self.require_none("failover_keys_before_loss", early_keys);

        self.begins(format!("all machines of {home} are killed"));
        let loss = self.now();
        MACHINES.into_iter().for_each(|machine| self.lab.kill(machine));
        let killed = self.now();
        scene.wait_for_switch(loss, Side::StandIn).await?;
        self.ends();

        let of_stand_in = scene.load.wait_for_token(REVOKED_USER, Side::StandIn).await?;
        scene.start_probes(Caller::RevokedWithStandInToken, Some(&of_stand_in));
        self.observe(scene, &[Caller::RevokedWithStandInToken]).await?;
        self.begins("a user who has tokens of both regions is blocked".to_owned());
        self.block_at_stand_in(REVOKED_USER)?;
        let revoked = self.now();
        self.ends();
        let at_once = self.observe(scene, &Caller::AFTER_REVOCATION).await?;
        self.require_unexpired(
            "the revoked user's token of the stand-in has not expired",
            &of_stand_in,
        );
        // This waits for no condition: the libraries are allowed this time.
        sleep(verdict::end_of_delays(killed, revoked).saturating_sub(self.now())).await;
        let after_delays = self.observe(scene, &Caller::AFTER_REVOCATION).await?;

        for service in Service::ALL {
            self.begins(format!("{} is killed, and starts again", service.name()));
            scene.program(service)?.start().await?;
            self.ends();
            // The next start would take processor time from this service's first answers.
            scene.wait_for_calls(&[service], &Caller::VALID, self.now()).await?;
        }
        let after_restart = self.observe(scene, &Caller::AFTER_REVOCATION).await?;

        self.begins(format!("the machines of {home} start"));
        self.restart_home().await?;
        self.ends();
        self.begins(format!("{home} returns"));
        let return_began = self.now();
        self.run_return().await?;
        let return_command = return_began..self.now();
        scene.wait_for_switch(return_began, Side::Home).await?;
        self.ends();
        wait_until_healthy(&self.lab, &[HOME, OTHER]).await?;
        let after_return = self.observe(scene, &Caller::AFTER_REVOCATION).await?;
        self.require_unexpired(
            "the revoked user's token of the home region has not expired",
            &of_home,
        );
        let has_window = self.count_failover_keys().await? > 0;
        self.observed
            .controls
            .push(Control::new("the keys have a failover key after the return", has_window));

        Ok(Milestones {
            before_loss,
            loss: loss..killed,
            revoked,
            at_once,
            after_delays,
            after_restart,
            return_command,
            after_return,
        })
    }

    /// Returns the number of keys that services trust, and that are not the home region's own.
    async fn count_failover_keys(&self) -> Result<usize, LabError> {
        let all: KeySet = self.users.document("/jwks").await?;
        let own: KeySet = self.users.document("/jwks/home").await?;
        Ok(all.keys.iter().filter(|key| !own.keys.contains(key)).count())
    }

    /// Waits until each service has had [`CALLS`] calls of each of these callers. Returns that period.
    async fn observe(
        &self,
        scene: &Scene,
        callers: &[Caller],
    ) -> Result<Range<Duration>, LabError> {
        let since = self.now();
        scene.wait_for_calls(&Service::ALL, callers, since).await?;
        Ok(since..self.now())
    }

    /// Adds the control that no refusal so far was due to the expiry of this token.
    fn require_unexpired(&mut self, name: &'static str, token: &Token) {
        self.observed.controls.push(Control::new(name, token.lasts(Duration::ZERO)));
    }
}

impl Scene {
    /// Lets a caller who must be refused call every service, with this token or else with new ones.
    fn start_probes(&mut self, caller: Caller, token: Option<&Token>) {
        for (service, program) in &self.programs {
            let endpoint = Arc::clone(&program.endpoint);
            self.users.spawn(self.load.clone().probe(*service, endpoint, caller, token.cloned()));
        }
    }

    fn program(&mut self, service: Service) -> Result<&mut Program, LabError> {
        Ok(self.programs.get_mut(&service).ok_or("the service has no program")?)
    }

    async fn wait_for_calls(
        &self,
        services: &[Service],
        callers: &[Caller],
        since: Duration,
    ) -> Result<(), LabError> {
        for service in services {
            for caller in callers {
                let check = || {
                    let count = self.load.calls().count(*service, *caller, since);
                    if count >= CALLS { Ok(()) } else { Err(format!("{count} calls")) }
                };
                let what = format!("{CALLS} calls of {} by {}", service.name(), caller.name());
                until(&what, check).await?;
            }
        }
        Ok(())
    }

    /// Waits until each service has accepted a new user's token of this side.
    async fn wait_for_switch(&self, since: Duration, side: Side) -> Result<(), LabError> {
        for service in Service::ALL {
            let check = || self.load.calls().first_served(service, since, side);
            until("a switch", check).await?;
        }
        Ok(())
    }
}
