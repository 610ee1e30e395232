//! The operators who approve borders, stand-ins and changes of the federation document. They approve
//! whatever waits, also after a fault has lost an approval.

use std::{
    collections::{BTreeMap, BTreeSet},
    convert::Infallible,
    sync::Mutex,
    time::Duration,
};

use exequatur_control::AgreementKeeper;
use exequatur_membership::saved_document;
use exequatur_operator::{
    AdminError, Intent, RecordedAction, Recorder,
    model::{Decision, OpenAgreement, Subject},
};
use exequatur_policy::operator::Operator;

use super::{WorldState, invariants::approved, lock, region::Region, sites::SITES, time::elapsed};

/// The interval at which an operator looks for proposals.
pub(super) const APPROVES_EVERY: Duration = Duration::from_millis(500);
/// The users that the first region claims in a world with a new region. The second one must approve that.
pub(super) const CLAIMED_USERS: &str = "newcomers";
/// The time for which an operator in a world reads a proposal.
const READS_FOR: Duration = Duration::from_secs(3);
/// The time after which all requests have ended that began before a border opened.
const IN_FLIGHT: Duration = Duration::from_secs(3);

/// What operators have done in a world. Regions that have joined before it have approved their borders.
#[derive(Default)]
pub(super) struct Approvals {
    /// The regions whose operator has approved a border, each with the other region.
    borders: Mutex<BTreeSet<(usize, usize)>>,
    /// The regions whose operator has approved a change of the document.
    changes: Mutex<BTreeSet<usize>>,
    /// For a region and one that may introspect its tokens: the first token that is certainly sealed for it.
    sealed_from: Mutex<BTreeMap<(usize, usize), usize>>,
}

impl WorldState {
    fn is_new_border(&self, one: usize, other: usize) -> bool {
        one != other && [one, other].iter().any(|region| self.joins_at.contains_key(region))
    }

    /// Checks that both operators have approved a border that something has crossed.
    pub(super) fn check_crossing(&self, from: usize, to: usize) {
        let approvals = lock(&self.approvals.borders);
        // A region that was there before the world may have approved what it sends then.
        let is_offered = approvals.contains(&(from, to)) || !self.joins_at.contains_key(&from);
        let is_approved = is_offered && approvals.contains(&(to, from));
        if let Some(seen) =
            approved::check_border(from, to, is_approved || !self.is_new_border(from, to))
        {
            self.trace.violated(&approved::IS, elapsed(), seen);
        }
    }

    /// Returns whether a token of the region `home` was certainly issued for introspection in `reader`.
    pub(super) fn is_sealed_for(&self, home: usize, reader: usize, token: usize) -> bool {
        let first = lock(&self.approvals.sealed_from).get(&(home, reader)).copied();
        !self.is_new_border(home, reader) || first.is_some_and(|first| token >= first)
    }
}

/// Acts on a node's agreements as its operator, with the records of an operator's request.
pub(super) async fn act<T, F: Future<Output = Result<T, AdminError>>>(
    recorder: &Recorder,
    effect: impl FnOnce(RecordedAction) -> F,
) -> Result<T, AdminError> {
    Box::pin(recorder.act(&Operator::node("operator"), Intent::new("approve", None), effect)).await
}

/// Approves a proposal, if it waits for this region.
pub(super) async fn approve(
    agreements: &AgreementKeeper,
    recorder: &Recorder,
    open: &OpenAgreement,
) {
    if let Some(proposal) = open.unapproved() {
        let decision = Decision { region: open.region.clone(), id: proposal.id, approves: true };
        let _ = act(recorder, |action| async move { agreements.decide(&action, &decision).await })
            .await;
    }
}

/// Approves at one node of a world for as long as it runs.
pub(super) async fn operate(
    agreements: &AgreementKeeper,
    recorder: &Recorder,
    shared: &WorldState,
    region: &Region,
) -> Infallible {
    let (here, approvals) = (region.home, &shared.approvals);
    let (mut seen, mut settled) = (BTreeMap::new(), BTreeMap::new());
    loop {
        tokio::time::sleep(APPROVES_EVERY).await;
        let open = agreements.open_agreements().await;
        for (other, site) in SITES.iter().enumerate().take(shared.regions) {
            let about = || open.iter().filter(|open| open.region.as_str() == site.name);
            for (open, proposal) in about().filter_map(|open| Some((open, open.unapproved()?))) {
                if elapsed() < *seen.entry(proposal.id).or_insert_with(|| elapsed() + READS_FOR) {
                    continue;
                }
                match open.subject {
                    Subject::Border => lock(&approvals.borders).insert((here, other)),
                    Subject::Document | Subject::Request => lock(&approvals.changes).insert(here),
                };
                approve(agreements, recorder, open).await;
            }
            if about().all(|open| open.subject != Subject::Border)
                && elapsed() >= *settled.entry(other).or_insert_with(|| elapsed() + IN_FLIGHT)
            {
                lock(&approvals.sealed_from)
                    .entry((here, other))
                    .or_insert_with(|| shared.tokens.count());
            }
        }
        if shared.traits.claims_users {
            let document = saved_document(&region.directory.join("cluster")).ok().flatten();
            let has_users =
                document.is_some_and(|document| document.canonical().contains(CLAIMED_USERS));
            let joined = (0..shared.regions).filter(|region| !shared.joins_at.contains_key(region));
            if let Some(seen) = approved::check_change(has_users, joined, &lock(&approvals.changes))
            {
                shared.trace.violated(&approved::IS, elapsed(), seen);
            }
        }
    }
}
