//! Checks the [invariants of consensus](exequatur_lab::cluster::invariants) during a drill.

use std::{collections::BTreeMap, thread};

use exequatur_lab::{
    LabError,
    cluster::{
        invariants::{History, Snapshot, Snapshots},
        status::Status,
    },
};
use exequatur_ledger::{Ledger, LedgerPosition, StatusTarget};
use exequatur_verify::{jose::UnverifiedJws, status_list::StatusReference};
use tokio::task::block_in_place;

use super::stage::{GIVEN_UP_AFTER, Stage, eventually};

/// The statuses that the nodes have reported during a drill.
#[derive(Default)]
pub(super) struct Statuses {
    history: History,
    /// The process that gave each node's last status. A restart may lower a node's indexes.
    processes: BTreeMap<usize, u32>,
    /// The first invariant that a status has broken.
    violation: Option<String>,
}

impl Stage<'_> {
    /// Returns the status of a node, and compares it with all earlier ones.
    pub(super) fn ledger_status(&self, node: usize) -> Result<Status, LabError> {
        let process = self.lab.process(node)?.id();
        let status = Status::read(&block_in_place(|| self.lab.node(node).status())?.to_string());
        let mut statuses = self.statuses.borrow_mut();
        if statuses.processes.insert(node, process) != Some(process) {
            statuses.history.started(node);
        }
        if let Err(violation) = statuses.history.note(node, &status) {
            statuses.violation.get_or_insert(violation);
        }
        Ok(status)
    }

    /// Returns whether a node's status meets a condition within the time limit.
    pub(super) async fn reports(&self, node: usize, holds: impl Fn(&Status) -> bool) -> bool {
        eventually(async || self.ledger_status(node).is_ok_and(|status| holds(&status))).await
    }

    /// Waits until one of these nodes leads and the others follow it. Returns the leader.
    pub(super) async fn leader_among(&self, nodes: &[usize]) -> Result<usize, LabError> {
        let look = || {
            let statuses = nodes.iter().map(|node| Some((*node, self.ledger_status(*node).ok()?)));
            let statuses = statuses.collect::<Option<Vec<_>>>()?;
            let (leader, own) = statuses.iter().find(|(_, status)| status.leads())?;
            let id = Some(&own.node);
            statuses.iter().all(|(_, status)| status.leader.as_ref() == id).then_some(*leader)
        };
        wait_for(&format!("a leader that the nodes {nodes:?} follow"), look).await
    }

    /// Lets the node of a region lead.
    pub(super) async fn hand_over(&self, region: usize) -> Result<(), LabError> {
        let attempt = || block_in_place(|| self.lab.move_leader_to(region)).ok().map(drop);
        wait_for(&format!("a leader in {}", self.name(region)), attempt).await
    }

    /// Returns whether every running node applies all entries that one of them had applied at the
    /// start, and no status of the drill has broken an invariant.
    pub(super) async fn ledgers_agree(&self) -> bool {
        let running = self.lab.running();
        let mut goal = None;
        let have_caught_up = eventually(async || {
            let mut indexes = Vec::new();
            for node in &running {
                let Ok(status) = self.ledger_status(*node) else { return false };
                indexes.push(status.applied);
            }
            let goal = *goal.get_or_insert_with(|| indexes.iter().copied().max().flatten());
            indexes.iter().all(|index| *index >= goal)
        })
        .await;
        let violation = self.statuses.borrow().violation.clone();
        if let Some(violation) = &violation {
            eprintln!("{violation}");
        }
        have_caught_up && violation.is_none()
    }

    /// Ends the load, and adds the criterion that a snapshot of each node has every acknowledged
    /// revocation. Clients can ask other regions only about the tokens of the first one.
    pub(super) async fn judge_snapshots(&mut self) {
        self.clients.end_load();
        let result = self.check_snapshots().await.inspect_err(|error| eprintln!("{error}"));
        self.require("snapshots_are_complete", result.is_ok());
    }

    async fn check_snapshots(&self) -> Result<(), LabError> {
        let revoked = self.clients.seen().revoked.clone();
        let running = self.lab.running();
        // The log of a leader has every entry that was acknowledged.
        let last = self.ledger_status(self.leader_among(&running).await?)?.last;
        let attempt = || {
            block_in_place(|| self.request_snapshots(&running));
            let covers = |node: &usize| self.ledger_status(*node).is_ok_and(|s| s.snapshot >= last);
            running.iter().all(covers).then_some(())
        };
        wait_for("snapshots of the whole log", attempt).await?;
        let mut snapshots = Snapshots::new(&self.lab.node(0).path("cluster/genesis"))?;
        for node in running {
            let directory = self.lab.node(node).path("cluster/snapshots");
            let snapshot = wait_for("a snapshot", || Snapshot::newest_in(&directory)).await?;
            let ledger = snapshots.restore(node, snapshot, &self.ledger_status(node)?)?;
            for revocation in &revoked {
                let (token, expires) = read_token(&revocation.token)
                    .ok_or("a revoked token has no valid `status` or `exp`")?;
                // A ledger drops the revocations of expired tokens.
                if expires > ledger.time().seconds() && !is_revoked(&ledger, token) {
                    return Err(format!("I-R1: the snapshot of node {node} lacks {token:?}").into());
                }
            }
        }
        Ok(())
    }

    /// Asks all nodes at once, so that their snapshots cover the same entries and can be compared.
    /// Their status shows whether a request has succeeded.
    fn request_snapshots(&self, nodes: &[usize]) {
        thread::scope(|threads| {
            for node in nodes.iter().map(|node| self.lab.node(*node)) {
                threads.spawn(move || node.run(&["node", "debug", "snapshot"]));
            }
        });
    }
}

/// Repeats a search until it has a result. Fails if [`GIVEN_UP_AFTER`] passes first.
async fn wait_for<T>(what: &str, look: impl Fn() -> Option<T>) -> Result<T, LabError> {
    let mut found = None;
    eventually(async || {
        found = look();
        found.is_some()
    })
    .await;
    found.ok_or_else(|| format!("waited {} s for {what}", GIVEN_UP_AFTER.as_secs()).into())
}

/// Returns a token's place in a status list, and its `exp`.
fn read_token(text: &str) -> Option<(StatusTarget, u64)> {
    let token = UnverifiedJws::parse(text).ok()?;
    let claims = token.payload();
    let StatusReference { list, index } =
        StatusReference::from_claim(claims.get("status")?, claims.get("iss")?.as_str()?)?;
    Some((StatusTarget { list, index }, claims.get("exp")?.as_u64()?))
}

fn is_revoked(ledger: &Ledger, token: StatusTarget) -> bool {
    // No cut-off covers this position, so only the token's own revocation counts.
    let youngest = LedgerPosition { epoch: u32::MAX, index: u64::MAX };
    let mut owners = ledger.regions().filter_map(|(region, _)| ledger.revocations(region));
    owners.any(|owner| owner.covers(token, youngest))
}
