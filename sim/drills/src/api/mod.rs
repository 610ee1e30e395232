//! Drills that watch an API, as its users see it.
//!
//! The home region is set up as in `node/docs/start/production.md`: three machines on
//! PostgreSQL behind HAProxy. It has a stand-in, and fails over by itself. A third region confirms
//! its loss.
//!
//! ```text
//! users ── nginx ── service
//!   │        │
//!   └────────┴── HAProxy ─┬─ three machines ── PostgreSQL      the home region
//!                         └─ 150 ms ── tap ── one machine      the stand-in
//! ```

mod applies;
mod calls;
mod front;
mod loss;
mod programs;
mod recovery;
mod region_loss;
mod routine;
mod services;
mod tap;
mod users;

use std::{ops::Range, sync::Arc, time::Duration};

use exequatur_core::time::UnixTime;
use exequatur_dev::kit::Authority;
use exequatur_drill::Criterion;
use exequatur_platform::net::loopback::free_port;
use serde::Deserialize;
use tokio::{
    task::{JoinSet, block_in_place},
    time::{Instant, sleep},
};

pub(super) use self::recovery::KeyStoreFate;
use exequatur_lab::{
    LabError,
    federation::{DrillLab, Keys, Parties, STAND_IN, Setup},
    load::Tasks,
    services::service_tables,
};

use self::{calls::Side, front::Front, recovery::claim, users::Users};
use super::{
    DrillOptions, Name, Pace, database::Servers, report::DrillObservations, scripts::CALM,
    workload::ClientObservations,
};

/// The first machine of the home region. Its other machines follow the nodes of all regions.
const HOME: usize = STAND_IN.0;
/// The only machine of the stand-in.
const OTHER: usize = STAND_IN.1;
/// The only machine of the third region.
const THIRD: usize = 0;
/// All machines of the home region.
const MACHINES: [usize; 3] = [HOME, 3, 4];
/// The home region's `failover.after`.
const AFTER: Duration = Duration::from_secs(15);
/// Maximum time to wait for a step between two faults. No criterion depends on it.
const STEP_WITHIN: Duration = Duration::from_secs(180);
/// The pause between two attempts of such a step.
const STEP_EVERY: Duration = Duration::from_secs(1);

/// A running drill. All its processes end when it is dropped.
pub(super) struct ApiStage {
    // The users end first, so that they count no failure at the end.
    load: Tasks,
    /// The service behind the gateway.
    tasks: JoinSet<()>,
    users: Users,
    front: Front,
    lab: DrillLab,
    servers: Servers,
    /// The authority of all certificates that clients see.
    authority: Arc<Authority>,
    began: Instant,
    observed: DrillObservations,
    /// The number of changes of the home region's file so far.
    changes: usize,
}

/// A record in the output of `exequatur audit show`.
#[derive(Deserialize)]
struct ShownRecord {
    record: AuditEvent,
}

#[derive(Deserialize)]
struct AuditEvent {
    at: UnixTime,
    event: String,
    operator: Option<String>,
    action: Option<String>,
}

impl ApiStage {
    /// Starts the regions, the proxies and the users.
    pub(super) async fn form(name: Name, how: &DrillOptions) -> Result<Self, LabError> {
        let servers = Servers::start()?;
        let authority = Arc::new(Authority::new("a drill")?);
        let parties = Parties::new("drill")?;
        let balancer = free_port()?;
        let mut setup = Setup {
            issuer: Some(front::issuer_at(balancer)),
            regions: 3,
            links: how.links(),
            stand_in: true,
            failover_after: Some(AFTER),
            database: Some(servers.url()),
            authority: Some(Arc::clone(&authority)),
            // No region reads another's tokens. To approve that would add a table to the home
            // region's file, which the applies write anew.
            tables: Some(service_tables(&parties.client, &[], None)),
            ..Setup::default()
        };
        if name == Name::RegionRecovery {
            // The page recovers the region with the first name.
            setup.names.swap(THIRD, HOME);
            setup.keys = Keys::MainSoftHsm;
            setup.borders = true;
            setup.tables = None;
            // A period is proven only by a later heartbeat.
            setup.heartbeat = Some("5s");
        }
        if name == Name::RegionLoss {
            setup.tables = Some(region_loss::tables(&parties));
        }
        if name == Name::Services {
            setup.tables.get_or_insert_default().push_str(&services::further_tables());
        }
        let mut lab = DrillLab::form(&how.program()?, &setup, &parties)?;
        lab.start_all().await?;
        lab.add_machines().await?;
        let mut tasks = JoinSet::new();
        let front = Front::start(&lab, balancer, &authority, &mut tasks).await?;
        wait_until_healthy(&lab, &[HOME, OTHER, THIRD]).await?;
        let began = Instant::now();
        let users = Users::new(&lab, &front, &authority, began)?;
        let mut load = Tasks::default();
        // The drill `services` has other users.
        if name != Name::Services {
            // A task of their own keeps the users on time while the script waits for a command.
            load.spawn(users.clone().run());
        }
        let observed = DrillObservations::default();
        Ok(Self { load, tasks, users, front, lab, servers, authority, began, observed, changes: 0 })
    }

    pub(super) async fn play(&mut self, name: Name, how: &DrillOptions) -> Result<(), LabError> {
        if name == Name::Services {
            Box::pin(self.services()).await?;
            return self.front.check_running();
        }
        self.wait_until_served_by(Side::Home).await?;
        let pace: Pace = how.pace();
        if name == Name::RegionLoss {
            Box::pin(self.region_loss(how.runs, how.seed)).await?;
        } else if name == Name::EvacuatedApply {
            self.evacuated_apply(pace).await?;
        } else if name == Name::RegionRecovery {
            // The future is too large for the stack of every caller.
            Box::pin(self.region_recovery(how.key_store, pace)).await?;
        } else {
            self.routine(pace).await?;
        }
        // A proxy that has ended would look like a region that does not answer.
        self.front.check_running()
    }

    /// Stops the users, and returns the names of the regions and all observations.
    pub(super) fn finish(mut self) -> (Vec<&'static str>, DrillObservations, ClientObservations) {
        self.load.stop();
        self.tasks.abort_all();
        self.observed.evidence.extend(self.front.logs());
        let regions = (0..=HOME).map(|region| self.lab.name(region)).collect();
        (regions, self.observed, self.users.take_requests())
    }

    pub(super) fn now(&self) -> Duration {
        self.began.elapsed()
    }

    fn wall_time(&self) -> UnixTime {
        self.lab.parties.provider.now()
    }

    fn begins(&mut self, what: String) {
        self.observed.begin(self.began.elapsed(), what);
    }

    fn ends(&mut self) {
        self.observed.end(self.began.elapsed());
    }

    /// Adds a criterion that a count is 0.
    fn require_none(&mut self, name: &'static str, count: usize) {
        self.observed.criteria.push(Criterion::number(name, count as f64, 0.0, count == 0));
    }

    /// Waits until the API has answered every call for [`CALM`], and new users have tokens of this side.
    async fn wait_until_served_by(&self, side: Side) -> Result<(), LabError> {
        let since = self.now();
        until("an API that answers", || self.users.calls().check_served(since, side, CALM)).await
    }

    /// Starts the home region's machines that are not running, and waits until all are ready.
    async fn restart_home(&mut self) -> Result<(), LabError> {
        for machine in MACHINES {
            if self.lab.process(machine).is_err() {
                self.lab.start(machine)?;
            }
        }
        for machine in MACHINES {
            self.lab.ready(machine).await?;
        }
        Ok(())
    }

    /// Returns the home region to service with the one command that this needs.
    async fn return_home(&self) -> Result<(), LabError> {
        self.run_return().await?;
        wait_until_healthy(&self.lab, &[HOME, OTHER]).await?;
        self.wait_until_served_by(Side::Home).await
    }

    /// Repeats `region return` until it succeeds.
    async fn run_return(&self) -> Result<(), LabError> {
        let words = ["region", "return", self.lab.name(HOME)];
        let command = || self.lab.node(OTHER).run(&words).map_err(|error| error.to_string());
        until("the return of the home region", command).await.map(drop)
    }

    /// Blocks the user with this number, as an operator of the stand-in.
    fn block_at_stand_in(&self, user: u64) -> Result<(), LabError> {
        let subject = claim(&self.users.global_token(Some(user))?, "sub")?;
        let stand_in = self.lab.node(OTHER);
        stand_in.write("user.txt", subject.as_str().ok_or("`sub` is no text")?)?;
        let whom = ["revoke", "subject", "--provider", "global", "--from", "user.txt"];
        let block = ["--home", self.lab.name(HOME), "--mode", "block", "--for", "30d"];
        block_in_place(|| stand_in.run(&[whom, block].concat()))?;
        Ok(())
    }

    /// Lets a machine of a node's region lead, and returns that machine.
    async fn move_leader_to(&self, region: usize) -> Result<usize, LabError> {
        let attempt = || self.lab.move_leader_to(region).map_err(|error| error.to_string());
        until("a leader in another region", attempt).await
    }

    /// Returns the records of all audit logs of all regions.
    fn audit_events(&self) -> Result<Vec<AuditEvent>, LabError> {
        let mut events = Vec::new();
        for region in [HOME, OTHER, THIRD] {
            let shown: Vec<ShownRecord> = self.lab.audit_records(region, &[])?;
            events.extend(shown.into_iter().map(|shown| shown.record));
        }
        Ok(events)
    }
}

impl AuditEvent {
    /// Returns whether a region asks for an evacuation by itself, or confirms one.
    fn is_about_evacuation(&self) -> bool {
        // This record precedes the action. That of its outcome could be lost with the machine.
        self.event == "operator_acting"
            && matches!(self.action.as_deref(), Some("request_evacuation" | "confirm_evacuation"))
    }
}

/// Returns the number of records in a period that ask for an evacuation or confirm one.
fn count_evacuation_records(events: &[AuditEvent], period: &Range<UnixTime>) -> usize {
    events.iter().filter(|event| period.contains(&event.at) && event.is_about_evacuation()).count()
}

/// Waits until `exequatur status` exits with 0 on these machines, as an operator does between two steps.
async fn wait_until_healthy(lab: &DrillLab, machines: &[usize]) -> Result<(), LabError> {
    for machine in machines {
        let status = || lab.node(*machine).run(&["status"]).map_err(|error| error.to_string());
        until("a healthy federation", status).await?;
    }
    Ok(())
}

/// Repeats an attempt, which may block, until it succeeds.
async fn until<T>(
    what: &str,
    mut attempt: impl FnMut() -> Result<T, String>,
) -> Result<T, LabError> {
    let started = Instant::now();
    loop {
        match block_in_place(&mut attempt) {
            Ok(found) => return Ok(found),
            Err(last) if started.elapsed() > STEP_WITHIN => {
                let seconds = STEP_WITHIN.as_secs();
                return Err(format!("waited {seconds} s for {what}; last result: {last}").into());
            }
            Err(_) => sleep(STEP_EVERY).await,
        }
    }
}
