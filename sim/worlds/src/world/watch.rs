//! Checks every node while the world runs, and the audit logs and network traffic at the end.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
    time::Duration,
};

use exequatur_audit::Frontier;
use exequatur_consensus::consensus::{
    Consensus, LedgerView,
    control::{ClusterStatus, NodeState},
};
use exequatur_core::fixed::Digest;
use exequatur_ledger::{LogName, membership::NodeId};

use super::{
    WorldState,
    disk::facts_without_power,
    failovers::{AuditFindings, RecordedLoss, token_id},
    invariants::{
        advances::{self, RaftProgress},
        anchored, announced, elected,
        final_heads::{self, Sizes},
        ids,
        known_until::{self, CommitTimes},
        log_order, not_early, one_record, recovery, remembered, residency, restartable,
        revoked_everywhere::STALENESS_MAX,
        same_ledger, saved_again, vote_kept,
    },
    region::Region,
    replacement,
    tokens::TokenIndex,
    trace::Trace,
};

/// Interval between two checks of a node's disk. Each one reads the whole log.
const DISK_EVERY: Duration = Duration::from_secs(10);
/// Time for which the disk is checked with each look after its log was truncated. The node can then
/// be between two steps.
const AFTER_CUT: Duration = Duration::from_secs(1);

/// The observations of all nodes so far.
#[derive(Debug, Default)]
pub(crate) struct Watch {
    /// The leaders of each term. In one term, a node may take over from another that had fewer
    /// votes.
    leaders: BTreeSet<(u64, String)>,
    /// The digest of the ledger after each entry, by epoch and index.
    digests: BTreeMap<(u32, u64), Digest>,
    /// The progress of each process, by region and number of the start.
    reached: BTreeMap<(usize, u64), RaftProgress>,
    /// The entries that leaders have committed so far.
    committed: CommitTimes,
    /// The last state of each region's node, with the number of its start and its id.
    views: BTreeMap<usize, (u64, NodeId, Arc<LedgerView>)>,
    /// The checks of each disk, by region and number of the start.
    disks: BTreeMap<(usize, u64), DiskChecks>,
    /// The end of the last time with a leader that was too long ago.
    leaderless_since: Option<Duration>,
    /// The sizes of all audit logs that a final checkpoint must cover at the end.
    sizes: Option<Sizes>,
}

/// The checks of a node's disk.
#[derive(Clone, Copy, Debug, Default)]
struct DiskChecks {
    /// The last entry of the log.
    last: Option<u64>,
    checked: Duration,
    /// The time until which each look includes the disk.
    close_until: Duration,
}

impl Watch {
    /// Checks the node of a region. `start` is the number of its start, and `until` the time up to
    /// which it knows all revocations.
    pub(crate) fn poll(
        &mut self,
        region: usize,
        start: u64,
        consensus: &Consensus,
        until: Option<Duration>,
        trace: &Trace,
        at: Duration,
    ) {
        let status = consensus.status();
        let view = consensus.view();
        let name = &status.region;
        if status.state == NodeState::Leader && self.leaders.insert((status.term, name.clone())) {
            trace.note_at(at, format_args!("{name} leads in term {}", status.term));
        }
        let now = RaftProgress::from_status(&status);
        let before = self.reached.insert((region, start), now).unwrap_or_default();
        let last = self.views.insert(region, (start, status.node, Arc::clone(&view)));
        // A new node on the same machine has applied nothing that it could forget.
        let last = last.filter(|(of, node, _)| *of != start && *node == status.node);
        let last = last.map(|(_, _, view)| view);
        self.committed.note(&status, at);
        let committed = &self.committed;
        for (invariant, seen) in [
            (
                &same_ledger::IS,
                same_ledger::check(name, consensus.epoch(), &view, &mut self.digests),
            ),
            (&advances::IS, advances::check(name, before, now)),
            (&log_order::IS, log_order::check(name, &status)),
            (
                &known_until::IS,
                until.and_then(|until| known_until::check(&status, until, committed)),
            ),
            (
                &remembered::IS,
                last.and_then(|last| remembered::check(name, consensus.own().region, &last, &view)),
            ),
        ] {
            if let Some(seen) = seen {
                trace.violated(invariant, at, seen);
            }
        }
    }
}

impl Watch {
    /// Checks whether a node could start from its disk, if that is due. `start` is the number of
    /// its current start.
    pub(crate) fn check_disk(
        &mut self,
        place: usize,
        start: u64,
        region: &Region,
        consensus: &Consensus,
        trace: &Trace,
        at: Duration,
    ) {
        // Each later epoch has a disk of its own.
        if consensus.epoch() > 0 {
            return;
        }
        let last = consensus.last_entry().map(|id| id.index);
        let checks = self.disks.entry((place, start)).or_default();
        if last < checks.last {
            checks.close_until = at + AFTER_CUT;
        }
        checks.last = last;
        if at < checks.close_until || checks.checked + DISK_EVERY <= at {
            checks.checked = at;
            let facts = facts_without_power(&region.disk);
            if let Ok(facts) = &facts
                && let Some(seen) = vote_kept::check(region.host, facts)
            {
                trace.violated(&vote_kept::IS, at, seen);
            }
            if let Some(seen) = restartable::check(region, facts) {
                trace.violated(&restartable::IS, at, seen);
            }
        }
    }

    /// Checks that the federation is not without a leader for long. `led` is the last time at which
    /// a leader was in contact with a majority.
    pub(crate) fn check_leader(&mut self, led: Option<Duration>, trace: &Trace, at: Duration) {
        if self.leaderless_since != led
            && let Some(seen) = led.and_then(|led| elected::check(led, at))
        {
            trace.violated(&elected::IS, at, seen);
            self.leaderless_since = led;
        }
    }

    /// Notes the sizes of the audit logs. At the end, final checkpoints must cover them.
    pub(crate) fn expect_final_heads(&mut self, nodes: &BTreeMap<usize, Arc<Consensus>>) {
        let status = nodes.values().next().map(|node| node.status());
        self.sizes = status.map(|status| final_heads::sizes(&status.audit_logs));
    }

    /// Checks at the end what no node may have missed.
    pub(crate) fn end(
        &self,
        regions: &[Arc<Region>],
        nodes: &BTreeMap<usize, Arc<Consensus>>,
        shared: &WorldState,
        at: Duration,
    ) {
        let trace = &shared.trace;
        for region in regions.iter().take(shared.regions) {
            let early = region.database.deleted_early();
            if let Some(seen) = not_early::check(region.site.name, early) {
                trace.violated(&not_early::IS, at, seen);
            }
        }
        let status: Vec<ClusterStatus> = nodes.values().map(|node| node.status()).collect();
        for (status, node) in status.iter().zip(nodes.values()) {
            if let Some(seen) = announced::check(&status.region, node) {
                trace.violated(&announced::IS, at, seen);
            }
        }
        if shared.traits.replaces {
            return replacement::end(shared, nodes, at);
        }
        // Without clients, only the views show whether the regions have recovered.
        let known_until = shared.running().known_until.clone();
        for place in (0..regions.len()).filter(|_| shared.traits.is_quiet) {
            let until = known_until.get(&place).and_then(|until| until());
            let is_fresh = until.is_some_and(|until| until + STALENESS_MAX > at);
            for seen in recovery::check(place, is_fresh && nodes.contains_key(&place), 0) {
                trace.violated(&recovery::IS, at, seen);
            }
        }
        if let (Some(status), Some(sizes)) = (status.first(), &self.sizes) {
            for seen in final_heads::check(&status.audit_logs, sizes) {
                trace.violated(&final_heads::IS, at, seen);
            }
        }
    }
}

/// Checks each region's audit log against its anchors in all ledgers, and the id and audit record
/// of each token.
pub(crate) fn audit(
    regions: &[Arc<Region>],
    nodes: &BTreeMap<usize, Arc<Consensus>>,
    shared: &WorldState,
    at: Duration,
) {
    let trace = &shared.trace;
    let read = |region| shared.failovers.read_logs(region);
    let readings: Vec<AuditFindings> = (0..shared.regions).map(read).collect();
    for (region, reading) in regions.iter().zip(&readings) {
        reading.losses.iter().for_each(|loss| explain_ends(shared, region.home, loss));
        for (log, records) in region.database.records() {
            if reading.losses.iter().any(|loss| loss.log == log) {
                continue;
            }
            let mut edge = Frontier::empty();
            let mut roots = vec![edge.root()];
            for record in &records {
                edge.push(record.sealed.leaf);
                roots.push(edge.root());
            }
            let log = LogName { region: region.number, log: log.0 };
            for consensus in nodes.values() {
                if let Some(seen) = anchored::check(region.site.name, log, &roots, consensus) {
                    trace.violated(&anchored::IS, at, seen);
                }
            }
        }
    }
    let mut before = BTreeSet::new();
    for index in 0..shared.tokens.count() {
        let Some((text, home)) = shared.tokens.get(index) else { continue };
        let (Some(reading), request) = (readings.get(home), shared.failovers.issuance(&text))
        else {
            continue;
        };
        let records = reading.records(&text);
        let is_in_loss =
            request.is_some_and(|request| reading.losses.iter().any(|loss| loss.covers(request)));
        let may_be_lost = request.is_some_and(|request| shared.failovers.may_be_lost(request));
        if let Some(seen) = one_record::check(index, records, is_in_loss) {
            trace.violated(&one_record::IS, at, seen);
        } else if let Some(seen) = saved_again::check(index, records, may_be_lost) {
            trace.violated(&saved_again::IS, at, seen);
        }
        if records == 0 {
            trace.count("record lost");
        } else if request.is_some_and(|request| shared.failovers.lost_until(request).is_some()) {
            trace.count("record saved again");
        }
        if let Some(seen) = token_id(&text).and_then(|id| ids::check(index, &id, &mut before)) {
            trace.violated(&ids::IS, at, seen);
        }
    }
}

/// Allows a region to have ended the tokens from before a loss that it has recorded.
fn explain_ends(shared: &WorldState, region: usize, loss: &RecordedLoss) {
    let WorldState { tokens, failovers, trace, .. } = shared;
    trace.count("loss recorded");
    let is_earlier = |token: &TokenIndex| {
        let request = tokens.get(*token).and_then(|(text, _)| failovers.issuance(&text));
        request.is_some_and(|request| request.asked <= failovers.committed_by(loss))
    };
    let earlier: Vec<TokenIndex> =
        tokens.for_region(region).into_iter().filter(is_earlier).collect();
    tokens.explain(&earlier, *loss.interval.start());
}

/// Checks that no personal data has crossed a border.
pub(crate) fn residency(regions: &[Arc<Region>], shared: &WorldState, at: Duration) {
    for seen in residency::check(regions, shared) {
        shared.trace.violated(&residency::IS, at, seen);
    }
}
