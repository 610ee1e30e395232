//! The drill `services`: the four programs of `node/sdk/examples` serve users while their region is
//! lost, a user is revoked, they are restarted, and the region returns.
//!
//! ```text
//! users ─┬───────────────────────────────┬─ failover proxy ─┬─ HAProxy ── the home region
//!        ├─ Spring, Go by introspection ─┘                  │
//!        └─ Spring, Go with the library ────────────────────┴─ 150 ms ─── the stand-in
//! ```

mod load;
mod programs;
mod verdict;

use std::{fs, ops::Range, time::Duration};

use exequatur_drill::Control;
use exequatur_lab::{LabError, load::Tasks};
use tokio::{
    task::{JoinSet, block_in_place},
    time::sleep,
};

use self::{
    load::{Load, REVOKED_USER, Token},
    programs::Programs,
    verdict::{Caller, LIST_PUBLISH_EVERY, LIST_TTL, Milestones, Service},
};
use super::{
    ApiStage, HOME, MACHINES, OTHER, calls::Side, recovery::claim, until, wait_until_healthy,
};

/// The number of calls of each kind that each service gets in a period.
const CALLS: usize = 8;
/// The user who gets a token of the stand-in before the loss.
const EARLY_USER: u64 = REVOKED_USER + 1;

/// The services, and their users.
struct Scene {
    // The users end first, so that they count no failure at the end.
    users: Tasks,
    /// The callers who must be refused, each at all services.
    probes: Vec<Tasks>,
    /// What the programs need in the background.
    tasks: JoinSet<()>,
    load: Load,
    programs: Programs,
}

/// Returns the table of all regions that shortens the delays of revocations, and so the drill.
pub(super) fn status_list_table() -> String {
    let ttl = LIST_TTL.as_secs();
    let every = LIST_PUBLISH_EVERY.as_secs();
    format!("\n[status_list]\nttl = \"{ttl}s\"\npublish_every = \"{every}s\"\n")
}

impl ApiStage {
    pub(super) async fn services(&mut self) -> Result<(), LabError> {
        let mut tasks = JoinSet::new();
        let programs = block_in_place(|| {
            Programs::prepare(&self.lab, &self.front, &self.authority, &mut tasks)
        })?;
        let load = Load::new(&self.lab, programs.proxy_address, self.users.clone(), self.began)?;
        let mut scene =
            Scene { users: Tasks::default(), probes: Vec::new(), tasks, load, programs };
        // The future is too large for the stack of every caller.
        let played = Box::pin(self.play_services(&mut scene)).await;
        scene.users.stop();
        scene.probes.iter_mut().for_each(Tasks::stop);
        scene.tasks.abort_all();

        // A drill that has ended early needs its evidence most.
        self.observed.evidence.insert("calls.txt".to_owned(), scene.load.calls().transcript());
        for (name, log) in scene.programs.logs() {
            self.observed.evidence.insert(name, fs::read_to_string(log).unwrap_or_default());
        }
        scene.programs.check_running()?;
        let milestones = played?;
        scene.load.calls().judge(&milestones, &mut self.observed)?;
        Ok(())
    }

    async fn play_services(&mut self, scene: &mut Scene) -> Result<Milestones, LabError> {
        let home = self.lab.name(HOME);
        let early = self.get_early_token(&scene.load).await?;

        // The libraries accept a stand-in's tokens from an outage that they have seen.
        self.begins("the services start, and get load".to_owned());
        for service in Service::ALL {
            scene.programs.start(service).await?;
            let endpoint = scene.programs.endpoint(service)?;
            scene.load.start_users(&endpoint, &mut scene.users);
            scene.wait_for_calls(&[service], &Caller::VALID, self.now()).await?;
        }
        self.ends();

        self.begins("the services get the stand-in's token from that evacuation".to_owned());
        let of_home = scene.load.wait_for_token(REVOKED_USER, Side::Home).await?;
        scene.probes.push(scene.start_probes(Caller::RevokedWithHomeToken, Some(&of_home))?);
        scene.probes.push(scene.start_probes(Caller::RevokedLogin, None)?);
        let mut early_probes = scene.start_probes(Caller::Early, Some(&early))?;
        let before_loss = self.observe(scene, &Caller::BEFORE_LOSS).await?;
        early_probes.stop();
        self.require_unexpired("the stand-in's early token has not expired", &[&early]);
        self.ends();

        self.begins(format!("all machines of {home} are killed"));
        let loss = self.now();
        MACHINES.into_iter().for_each(|machine| self.lab.kill(machine));
        let killed = self.now();
        scene.wait_for_switch(loss, Side::StandIn).await?;
        self.ends();

        let of_stand_in = scene.load.wait_for_token(REVOKED_USER, Side::StandIn).await?;
        scene.probes.push(scene.start_probes(Caller::RevokedWithStandInToken, Some(&of_stand_in))?);
        self.observe(scene, &[Caller::RevokedWithStandInToken]).await?;
        self.begins("a user who has tokens of both regions is blocked".to_owned());
        self.block_at_stand_in()?;
        let revoked = self.now();
        self.ends();
        // This waits for no condition: the libraries are allowed this time.
        sleep(verdict::end_of_delays(killed, revoked).saturating_sub(self.now())).await;
        let after_delays = self.observe(scene, &Caller::AFTER_REVOCATION).await?;

        for service in Service::ALL {
            self.begins(format!("{} is killed, and starts again", service.name()));
            scene.programs.start(service).await?;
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
        let tokens = [&of_home, &of_stand_in];
        self.require_unexpired("the revoked user's tokens have not expired", &tokens);

        Ok(Milestones {
            before_loss,
            loss: loss..killed,
            revoked,
            after_delays,
            after_restart,
            return_command,
            after_return,
        })
    }

    /// Evacuates the home region for a moment, and returns a token that the stand-in has issued.
    async fn get_early_token(&mut self, load: &Load) -> Result<Token, LabError> {
        let home = self.lab.name(HOME);
        self.begins(format!("{home} is evacuated, and returns, before any service runs"));
        let evacuate = ["region", "evacuate", home, "--stand-in", self.lab.name(OTHER)];
        block_in_place(|| self.lab.node(HOME).run(&evacuate))?;
        let token = load.wait_for_token(EARLY_USER, Side::StandIn).await?;
        let is_active = load.is_active(&token).await?;
        let control = Control::new("the stand-in calls its early token active", is_active);
        self.observed.controls.push(control);
        self.run_return().await?;
        wait_until_healthy(&self.lab, &MACHINES).await?;
        wait_until_healthy(&self.lab, &[OTHER]).await?;
        load.wait_for_token(EARLY_USER, Side::Home).await?;
        self.ends();
        Ok(token)
    }

    fn block_at_stand_in(&self) -> Result<(), LabError> {
        let home = self.lab.name(HOME);
        let global = self.lab.parties.provider.mint_for(REVOKED_USER, home, self.wall_time())?;
        let subject = claim(&global, "sub")?;
        let stand_in = self.lab.node(OTHER);
        stand_in.write("user.txt", subject.as_str().ok_or("`sub` is no text")?)?;
        let whom = ["revoke", "subject", "--upstream", "global", "--from", "user.txt"];
        let words = [&whom[..], &["--home", home, "--mode", "block", "--for", "30d"]].concat();
        block_in_place(|| stand_in.run(&words))?;
        Ok(())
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

    /// Adds the control that no refusal so far was due to the expiry of these tokens.
    fn require_unexpired(&mut self, name: &'static str, tokens: &[&Token]) {
        let are_unexpired = tokens.iter().all(|token| token.lasts(Duration::ZERO));
        self.observed.controls.push(Control::new(name, are_unexpired));
    }
}

impl Scene {
    /// Lets a caller who must be refused call every service, with this token or else with new ones.
    fn start_probes(&self, caller: Caller, token: Option<&Token>) -> Result<Tasks, LabError> {
        let mut probes = Tasks::default();
        for service in Service::ALL {
            let endpoint = self.programs.endpoint(service)?;
            probes.spawn(self.load.clone().probe(endpoint, caller, token.cloned()));
        }
        Ok(probes)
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
