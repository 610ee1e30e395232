//! Commands that operators run on a machine whose node is stopped. They run in that machine's process, so its
//! links and its power failures affect them.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::{Arc, Mutex},
    time::Duration,
};

use exequatur_control::{
    SavedRevision,
    recovery::{RecoveryFailure, check_no_unfinished_recovery},
};
use exequatur_ledger::membership::JoinAnswer;
use exequatur_membership::Joining;
use exequatur_platform::error_chain::with_causes;
use rand::{RngExt as _, SeedableRng as _, rngs::SmallRng};
use tokio::{
    sync::oneshot,
    time::{sleep, timeout},
};

use super::{
    LOOK_EVERY, RESTART, WorldError, WorldState,
    formation::initialise,
    lock,
    machine::SimulatedHost,
    recover::{RecoverCommand, RecoverOutput, recover},
    region::Region,
    time::elapsed,
};

/// The pause between two requests to join, and the time limit of one.
const ASK_EVERY: Duration = Duration::from_millis(500);
const ANSWER_MAX: Duration = Duration::from_secs(10);

/// A command that needs no node.
#[derive(Clone)]
pub(super) enum OfflineCommand {
    Init,
    Recover(Box<RecoverCommand>),
}

/// A command, and where its outcome goes.
type Job = (OfflineCommand, oneshot::Sender<Result<RecoverOutput, String>>);

/// The operators' access to all machines.
#[derive(Default)]
pub(super) struct Console {
    /// The machines that start no node.
    held: Mutex<BTreeSet<usize>>,
    /// The command that waits for each machine.
    jobs: Mutex<BTreeMap<usize, Job>>,
    /// The error of each machine's last start that has failed.
    refusals: Mutex<BTreeMap<usize, String>>,
}

impl Console {
    /// Keeps a machine from starting its node.
    pub(super) fn hold(&self, place: usize) {
        lock(&self.held).insert(place);
    }

    /// Lets a machine start its node.
    pub(super) fn release(&self, place: usize) {
        lock(&self.held).remove(&place);
    }

    fn is_held(&self, place: usize) -> bool {
        lock(&self.held).contains(&place)
    }

    pub(super) fn note_refusal(&self, place: usize, error: String) {
        lock(&self.refusals).insert(place, error);
    }

    /// Returns why the node of a machine has last refused to start.
    pub(super) fn refusal(&self, place: usize) -> Option<String> {
        lock(&self.refusals).get(&place).cloned()
    }

    /// Runs a command on a machine that is held, and returns its output or its error.
    pub(super) async fn run(
        &self,
        place: usize,
        command: OfflineCommand,
    ) -> Result<RecoverOutput, String> {
        let (reply, outcome) = oneshot::channel();
        lock(&self.jobs).insert(place, (command, reply));
        sleep(2 * LOOK_EVERY).await;
        if lock(&self.jobs).remove(&place).is_some() {
            return Err("the machine is off".to_owned());
        }
        outcome.await.unwrap_or_else(|_dropped| Err("the machine has lost its power".to_owned()))
    }
}

/// Kills the nodes of these machines, and holds the machines.
pub(super) async fn stop_nodes(shared: &WorldState, places: &[usize]) {
    for place in places {
        shared.console.hold(*place);
        // The supervisor then replaces the process.
        shared.running().ended.push((*place, elapsed()));
    }
    sleep(RESTART + LOOK_EVERY).await;
}

/// Runs the operators' commands while a machine is held, and then what `exequatur run` does before it starts
/// the node.
pub(super) async fn prepare_start(
    region: &Arc<Region>,
    shared: &WorldState,
    place: usize,
    seed: u64,
) -> Result<(), WorldError> {
    let mut draws = SmallRng::seed_from_u64(seed);
    let mut host = || SimulatedHost::new(region, &shared.provider, &shared.wire, draws.random());
    while shared.console.is_held(place) {
        let job = lock(&shared.console.jobs).remove(&place);
        if let Some((command, reply)) = job {
            region.follow_retired_directory()?;
            let outcome = Box::pin(execute(&host(), region, shared, &command)).await;
            // The world may have ended.
            drop(reply.send(outcome.map_err(|error| with_causes(&*error))));
        }
        sleep(LOOK_EVERY).await;
    }
    region.follow_retired_directory()?;
    let admitted = Box::pin(wait_for_admission(&host(), region, shared)).await;
    admitted.map_err(|error| WorldError::Prepared(with_causes(&*error)))
}

async fn execute(
    machine: &SimulatedHost,
    region: &Region,
    shared: &WorldState,
    command: &OfflineCommand,
) -> Result<RecoverOutput, RecoveryFailure> {
    match command {
        OfflineCommand::Init => {
            check_no_unfinished_recovery(&region.configured()?.state)?;
            Box::pin(initialise(region, machine, None)).await?;
            Ok(RecoverOutput::default())
        }
        OfflineCommand::Recover(command) => {
            Box::pin(recover(machine, region, &shared.trace, command)).await
        }
    }
}

/// Returns when the region belongs to the federation. An applicant needs TLS to reach the peer port, so its
/// request begins behind that, at a running node of the region that has written the invite.
async fn wait_for_admission(
    machine: &SimulatedHost,
    region: &Region,
    shared: &WorldState,
) -> Result<(), RecoveryFailure> {
    let files = region.configured()?;
    check_no_unfinished_recovery(&files.state)?;
    if !Joining::is_pending(&files)? {
        return Ok(());
    }
    let saved = SavedRevision::read(&files.state);
    let in_force = saved.and_then(|saved| files.with_revision(&saved.content).ok());
    let configured = in_force.as_ref().unwrap_or(&files);
    let joining = Box::pin(Joining::open(configured, region.keys.as_ref(), machine)).await?;
    let (host, _) = joining.host();
    let mut told = String::new();
    loop {
        let nodes = shared.running().nodes.clone();
        let mut state = "no node runs".to_owned();
        for node in nodes.into_values().filter(|node| node.status().region == host) {
            let asking = Box::pin(node.answer_applicant(joining.request().clone()));
            match timeout(ANSWER_MAX, asking).await {
                Ok(JoinAnswer::Admitted { document, nodes }) => {
                    Box::pin(joining.complete(machine, &document, &nodes)).await?;
                    shared.trace.note(format_args!("{} is admitted again", region.host));
                    shared.trace.count("new identity key admitted");
                    return Ok(());
                }
                Ok(JoinAnswer::Refused(reason)) => {
                    return Err(format!("{host} refuses the request to join: {reason}").into());
                }
                Ok(JoinAnswer::Pending) => {
                    state = "pending".to_owned();
                    break;
                }
                Ok(JoinAnswer::Unavailable(cause)) => state = region.repeatable(&cause),
                Err(_elapsed) => state = "no answer".to_owned(),
            }
        }
        if state != told {
            shared.trace.note(format_args!("{} asks {host} to join: {state}", region.host));
            told = state;
        }
        sleep(ASK_EVERY).await;
    }
}
