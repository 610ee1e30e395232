//! A region of several machines, the events that a case draws, and the list of its tokens.

use std::{sync::Arc, time::Duration};

use exequatur_audit::{EventKind, HEARTBEAT_INTERVAL_MAX, ORDER_MARGIN};
use exequatur_core::time::{Ttl, UnixTime};
use exequatur_platform::{
    clock::{Clock as _, testing::HandClock},
    seams::Seams,
};
use exequatur_policy::config::OnLoss;
use exequatur_store::Store;
use futures_util::future::join_all;

use super::{
    database::Database,
    ledger::{MachineLedger, Quorum, View},
    machine::Machine,
};

/// The number of machines that a region has at one time.
const MACHINES_MAX: usize = 3;
/// The time after which the ledger marks the next head of a log, in seconds.
pub(crate) const MARK_INTERVAL: u32 = 10;

/// What stays the same in a case.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Setup {
    /// The number of machines at the beginning.
    pub(crate) machines: usize,
    pub(crate) heartbeat: Ttl,
    pub(crate) on_loss: OnLoss,
}

/// An event. A number of a machine wraps around, and an event that does not apply does nothing.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Step {
    /// The first request began `lag` seconds ago, and the others at any time within the order margin.
    Tokens {
        machine: usize,
        count: u32,
        lag: u32,
    },
    /// Seconds pass, and then each task of each node and witness takes one step.
    Pass(u32),
    Join,
    Start(usize),
    Stop(usize),
    Crash(usize),
    /// A machine that is cut off goes on serving. The first machine is never removed.
    Remove(usize),
    Cut(usize),
    CutRegion,
    Reconnect,
    /// Says which of the two witnesses work from now on.
    Witnesses([bool; 2]),
    /// The database fails for some seconds, in which each machine tries to write.
    Outage(u32),
    /// The machines stop, the database is copied, and they start again.
    Backup,
    /// The database goes back to the backup, under the running machines or after all have crashed.
    Restore {
        is_live: bool,
    },
    /// A machine issues tokens and stops in order. The database then goes back to before those tokens, which
    /// leaves no trace in it, and the machine starts again.
    Rewind {
        machine: usize,
        count: u32,
    },
    /// An operator runs `audit new-origin` on every machine that has halted.
    AcceptLosses,
    /// A machine deletes the requests that are older than `keep` seconds.
    Prune {
        machine: usize,
        keep: u32,
    },
}

/// A token that a client has got.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Token {
    pub(crate) id: u64,
    pub(crate) machine: usize,
    pub(crate) at: UnixTime,
}

pub(crate) struct Region {
    setup: Setup,
    clock: Arc<HandClock>,
    seams: Seams,
    database: Database,
    quorum: Arc<Quorum>,
    machines: Vec<Machine>,
    witnesses: [bool; 2],
    has_backup: bool,
    /// The number of requests for tokens.
    requests: u64,

    /// The database, as the exporter reads it.
    pub(crate) reader: Arc<dyn Store>,
    /// The tokens in the order of their answers. They are what every verdict is compared with.
    pub(crate) tokens: Vec<Token>,
    /// The earlier states of the ledger. A region that was cut off then still prints their keys.
    pub(crate) stale_views: Vec<Arc<View>>,
    /// No machine was allowed to delete a token of this time, or a later one.
    pub(crate) due_before: UnixTime,
    pub(crate) was_restored: bool,
}

impl Region {
    pub(crate) async fn new(server: Option<&str>, setup: Setup) -> Self {
        let clock = Arc::new(HandClock::default());
        let seams = Seams::with_clock(Arc::<HandClock>::clone(&clock));
        let database = Database::new(server).await;
        let quorum = Quorum::found(Arc::clone(&seams.clock));
        let mut first = Machine::new(MachineLedger::join(&quorum, 0));
        Box::pin(first.start(&database, &seams, setup.on_loss)).await;
        let reader = database.reader(first.ledger.first_log()).await;
        let mut region = Self {
            setup,
            clock,
            seams,
            database,
            quorum,
            machines: vec![first],
            witnesses: [true; 2],
            has_backup: false,
            requests: 0,
            reader,
            tokens: Vec::new(),
            stale_views: Vec::new(),
            due_before: UnixTime::default(),
            was_restored: false,
        };
        for _ in 1..setup.machines {
            region.run(&[Step::Join]).await;
        }
        region
    }

    pub(crate) fn now(&self) -> UnixTime {
        self.clock.now()
    }

    pub(crate) fn view(&self) -> Arc<View> {
        self.quorum.view()
    }

    /// Takes steps. Each begins one second after the one before.
    pub(crate) async fn run(&mut self, steps: &[Step]) {
        for step in steps {
            self.wait(1);
            Box::pin(self.take(*step)).await;
        }
    }

    /// Ends every fault, and lets the tasks work until each log has a heartbeat or an end.
    pub(crate) async fn heal(&mut self) {
        self.run(&[Step::Reconnect, Step::Witnesses([true; 2])]).await;
        for machine in 0..self.machines.len() {
            self.run(&[Step::Start(machine)]).await;
        }
        self.run(&[Step::AcceptLosses]).await;
        // A log that no machine writes ends only after each of them has said so in a first round.
        for round in 1.. {
            if Box::pin(self.pass(HEARTBEAT_INTERVAL_MAX.seconds())).await && round > 1 {
                return;
            }
            assert!(round < 10, "a log does not end");
        }
    }

    pub(crate) async fn close(mut self) {
        for machine in &mut self.machines {
            machine.stop(false).await;
        }
        self.reader.close().await;
        self.database.remove().await;
    }

    async fn take(&mut self, step: Step) {
        let machines = self.machines.len();
        match step {
            Step::Tokens { machine, count, lag } => {
                self.issue(machine % machines, count, lag).await;
            }
            Step::Pass(seconds) => {
                Box::pin(self.pass(seconds)).await;
            }
            Step::Join => {
                if self.machines.iter().filter(|machine| !machine.is_removed).count() < MACHINES_MAX
                {
                    self.machines.push(Machine::new(MachineLedger::join(&self.quorum, machines)));
                    self.start(machines).await;
                }
            }
            Step::Start(machine) => self.start(machine % machines).await,
            Step::Stop(machine) => self.machines[machine % machines].stop(true).await,
            Step::Crash(machine) => self.machines[machine % machines].stop(false).await,
            Step::Remove(machine) => self.remove(machine % machines).await,
            Step::Cut(machine) => self.machines[machine % machines].ledger.cut(),
            Step::CutRegion => self.machines.iter().for_each(|machine| machine.ledger.cut()),
            Step::Reconnect => {
                for machine in &mut self.machines {
                    machine.ledger.reconnect();
                    if machine.is_removed {
                        machine.stop(false).await;
                    }
                }
            }
            Step::Witnesses(witnesses) => self.witnesses = witnesses,
            Step::Outage(seconds) => Box::pin(self.fail_database(seconds)).await,
            Step::Backup => Box::pin(self.back_up()).await,
            Step::Restore { is_live } => Box::pin(self.restore(is_live)).await,
            Step::Rewind { machine, count } => {
                Box::pin(self.rewind(machine % machines, count)).await;
            }
            Step::AcceptLosses => {
                for process in self.machines.iter().filter_map(|machine| machine.process.as_ref()) {
                    while process.works().await && process.log().halted().is_some() {
                        let _ = process.log().accept_losses().await; // The loop checks the result.
                    }
                }
            }
            Step::Prune { machine, keep } => Box::pin(self.prune(machine % machines, keep)).await,
        }
    }

    fn wait(&self, seconds: u32) {
        self.clock.pass(Duration::from_secs(seconds.into()));
    }

    async fn start(&mut self, machine: usize) {
        Box::pin(self.machines[machine].start(&self.database, &self.seams, self.setup.on_loss))
            .await;
    }

    async fn remove(&mut self, place: usize) {
        let machine = &mut self.machines[place];
        if place == 0 || machine.is_removed {
            return;
        }
        machine.ledger.remove();
        machine.is_removed = true;
        if !machine.ledger.is_cut() {
            machine.stop(false).await;
        }
    }

    async fn issue(&mut self, machine: usize, count: u32, lag: u32) {
        let Some(process) = &self.machines[machine].process else { return };
        let now = self.clock.now();
        let first = self.requests;
        let token = |number: u32| {
            let lag = Ttl::from_seconds((lag + 8 * number) % (ORDER_MARGIN.seconds() + 1));
            Token { id: first + u64::from(number), machine, at: now.minus(lag) }
        };
        let requests = (0..count).map(token).map(|token| async move {
            process.authorize(token.id, token.at).await.then_some(token)
        });
        let answers = join_all(requests).await;
        self.tokens.extend(answers.into_iter().flatten());
        self.requests += u64::from(count);
    }

    /// Returns true if no machine has a log left to end.
    async fn pass(&mut self, seconds: u32) -> bool {
        self.wait(seconds.max(MARK_INTERVAL));
        let mut is_done = true;
        // The first machine comes last. So a removed one learns of its end only by the fence.
        for process in self.machines.iter_mut().rev().filter_map(|machine| machine.process.as_mut())
        {
            is_done &= process.end_logs().await;
            process.beat_if_due(self.setup.heartbeat).await;
        }
        for machine in &mut self.machines {
            let Some(process) = &machine.process else { continue };
            if process.is_fenced().await {
                machine.stop(false).await;
            }
        }
        Box::pin(self.save_checkpoints()).await;
        is_done
    }

    async fn save_checkpoints(&mut self) {
        for process in self.machines.iter_mut().filter_map(|machine| machine.process.as_mut()) {
            // A machine that returns first finds the cosignatures of its old head.
            process.keep_head().await;
            process.seal().await;
        }
        for witness in (0..self.witnesses.len()).filter(|witness| self.witnesses[*witness]) {
            self.quorum.cosign(witness);
        }
        for process in self.machines.iter_mut().filter_map(|machine| machine.process.as_mut()) {
            process.keep_head().await;
        }
        self.stale_views.push(self.quorum.view());
    }

    async fn fail_database(&mut self, seconds: u32) {
        self.database.set_available(false).await;
        self.wait(seconds);
        let issued = self.tokens.len();
        for machine in 0..self.machines.len() {
            self.issue(machine, 2, 0).await;
            if let Some(process) = &mut self.machines[machine].process {
                process.end_logs().await;
                process.beat().await;
            }
        }
        assert_eq!(self.tokens.len(), issued, "a token without a record");
        self.database.set_available(true).await;
        for process in self.machines.iter().filter_map(|machine| machine.process.as_ref()) {
            process.works().await;
        }
    }

    /// The first machine starts in any case, so that a restore leaves a trace. A machine that crashes has
    /// kept its last records only after seconds of real time, which no case has.
    async fn back_up(&mut self) {
        let mut running = vec![0];
        for (place, machine) in self.machines.iter_mut().enumerate() {
            running.extend(machine.process.is_some().then_some(place));
            machine.stop(true).await;
            machine.has_run_since_backup = false;
        }
        self.database.back_up().await;
        self.has_backup = true;
        self.wait(1);
        for machine in running {
            self.start(machine).await;
        }
    }

    async fn restore(&mut self, is_live: bool) {
        if !std::mem::take(&mut self.has_backup) {
            return;
        }
        self.was_restored = true;
        // A running writer hides the restore if it can save its records again. Nothing would then show what
        // a dead machine has lost.
        let can_notice =
            |machine: &Machine| machine.process.is_some() || !machine.has_run_since_backup;
        if !(is_live && self.machines.iter().all(can_notice)) {
            for machine in &mut self.machines {
                machine.stop(false).await;
                machine.lacks_start |= machine.has_run_since_backup;
            }
        }
        self.database.restore().await;
        for process in self.machines.iter_mut().filter_map(|machine| machine.process.as_mut()) {
            process.forget_saved_head();
            Box::pin(process.record(EventKind::OperatorRevoked)).await;
        }
    }

    async fn rewind(&mut self, machine: usize, count: u32) {
        // The directory of a removed machine is never read again.
        if self.machines[machine].is_removed || self.machines[machine].process.is_none() {
            return;
        }
        self.database.back_up().await;
        self.has_backup = false;
        self.was_restored = true;
        self.issue(machine, count, 0).await;
        self.machines[machine].stop(true).await;
        self.database.restore().await;
        self.start(machine).await;
    }

    async fn prune(&mut self, machine: usize, keep: u32) {
        let Some(process) = &self.machines[machine].process else { return };
        let (pruner, archiver) = process.pruner(keep);
        let mut log = process.log().clone();
        let now = self.clock.now();
        self.due_before = self.due_before.max(now.minus(Ttl::from_seconds(keep)));
        pruner.store.retention().pack(now).await.unwrap();
        let mut pruning = Box::pin(pruner.prune(&archiver));
        // The pruner rests while its record gets a checkpoint, so its first look finds that.
        loop {
            let size = log.head().size;
            let recorded = async { while log.head().size == size && log.changed().await {} };
            tokio::select! {
                biased;
                () = recorded => {}
                pruned = &mut pruning => {
                    // An old anchor proves nothing once another machine has deleted its tile.
                    let may_fail = self.was_restored || self.machines[machine].ledger.is_cut();
                    assert!(pruned.is_ok() || may_fail, "{pruned:?}");
                    return;
                }
            }
            self.wait(MARK_INTERVAL);
            let Some(process) = &self.machines[machine].process else { return };
            // Without an anchor the pruner gives up, and the record names what still exists.
            if log.head().size == size || !process.seal().await {
                return;
            }
            Box::pin(self.save_checkpoints()).await;
        }
    }
}
