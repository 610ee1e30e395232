//! Says what an erasure has done in each region, and what continues by itself.

use std::collections::{BTreeMap, BTreeSet};

use exequatur_audit::ErasureCounts;
use exequatur_core::region::RegionId;
use exequatur_platform::text::count_with_noun;
use exequatur_policy::revision::SearchScope;
use serde::Serialize;

use crate::{
    erasures::progress::{ErasureStage, ErasureState, RegionErasure},
    processing::Processing,
    wording::{UNREADABLE, amounts, as_actor, list, with_names},
};

/// The result of an erasure. It has only counts and services, so it can be kept.
#[derive(Serialize)]
pub struct Receipt {
    home: RegionId,
    /// The issuers under which the person was searched.
    issuers: BTreeSet<String>,
    ledger: LedgerState,
    regions: BTreeMap<RegionId, RegionReceipt>,
    /// The reasons why data of the person may be under another issuer or id.
    doubts: BTreeSet<String>,
    not_reached: Vec<String>,
}

/// What the steps of an erasure have done in one region.
#[derive(Default, Serialize)]
pub struct RegionReceipt {
    #[serde(flatten)]
    counts: ErasureCounts,
    /// The reason why the region has not finished the command's own steps.
    fault: Option<String>,
    /// True if the region has confirmed that it has carried out the order, and holds nothing back.
    confirmed: bool,
}

/// Whether the ledger has the erasure, from the best case to the worst.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize)]
#[serde(rename_all = "snake_case")]
enum LedgerState {
    Kept,
    WaitsForLedger,
    /// The node has not reported the state, for this reason.
    Unknown(String),
}

fn not_reached(
    processing: &Processing,
    scope: &SearchScope,
    regions: &BTreeMap<RegionId, RegionReceipt>,
) -> Vec<String> {
    let home = &processing.home;
    let fixed = |text: &str| Some(text.to_owned());
    let places = [
        fixed("the identity provider, and the clients"),
        with_names(
            "the services and outside servers that got tokens",
            regions.values().flat_map(|region| &region.counts.services),
        ),
        with_names(
            "former home regions: run the command there, if the person's home has been one of",
            regions.keys().filter(|region| *region != home),
        ),
        fixed("regions that have left the federation"),
        with_names(
            "records under the issuers of removed providers; `--issuer` searches them",
            &scope.removed,
        ),
        fixed(
            "the public parts of records, which are pseudonymous, for `audit.records` of each region",
        ),
        fixed("their copies in bundles, and in the archives and streams of each region"),
        with_names(
            &format!("archives of {home} with records"),
            processing.archives.iter().map(|archive| &archive.name),
        ),
        with_names(&format!("audit streams of {home}"), &processing.streams),
        fixed("backups, and the free space and write-ahead logs of PostgreSQL"),
        fixed(
            "keyed digests of the person in this erasure, in revocations and in unexpired tokens",
        ),
    ];
    places.into_iter().flatten().collect()
}

impl Receipt {
    /// Joins what the steps have counted with the state of each order. An error in `states` is the reason
    /// why the node has not reported that state.
    #[must_use]
    pub fn new(
        processing: &Processing,
        scope: &SearchScope,
        regions: BTreeMap<RegionId, RegionReceipt>,
        states: &[Result<ErasureState, String>],
    ) -> Self {
        let mut receipt = Self {
            home: processing.home.clone(),
            issuers: scope.issuers.iter().map(|searched| searched.issuer.clone()).collect(),
            ledger: LedgerState::Kept,
            not_reached: not_reached(processing, scope, &regions),
            regions,
            doubts: scope.doubts.clone(),
        };
        receipt.add_states(states);
        receipt
    }

    /// Records the progress of the erasure orders. There is one for each issuer, and the slowest
    /// counts.
    fn add_states(&mut self, states: &[Result<ErasureState, String>]) {
        let ledger = states.iter().map(|state| match state.as_ref().map(|state| &state.stage) {
            Ok(ErasureStage::InLedger) => LedgerState::Kept,
            Ok(ErasureStage::WaitsForLedger) => LedgerState::WaitsForLedger,
            Err(error) => LedgerState::Unknown(error.clone()),
        });
        self.ledger = ledger.max().unwrap_or(LedgerState::WaitsForLedger);
        for (name, region) in &mut self.regions {
            region.confirmed = states.iter().all(|state| {
                let state = state.as_ref().ok().and_then(|state| state.regions.get(name));
                matches!(state, Some(RegionErasure::CarriedOut))
            });
        }
    }

    /// Returns the receipt as text. Other regions have written parts of the lines, so escape their line
    /// feeds and control characters.
    #[must_use]
    pub fn lines(&self) -> Vec<String> {
        let mut regions: Vec<_> = self.regions.iter().collect();
        regions.sort_by_key(|(name, _)| **name != self.home);
        let mut lines = Vec::new();
        for (name, region) in regions {
            let is_home = *name == self.home;
            let place = if is_home { " (this region)" } else { "" };
            lines.push(format!("{name}{place}: {}", region.summary(is_home)));
            let mut open = Vec::from_iter(as_actor(region.counts.as_actor));
            open.extend(region.obstacles());
            if !region.is_done() {
                let rest = if is_home || self.ledger == LedgerState::Kept {
                    "continues by itself: the region erases the rest as soon as it can and may"
                } else {
                    "continues by itself only once the ledger has the erasure"
                };
                open.push(rest.to_owned());
            }
            lines.extend(open.iter().map(|line| format!("  {line}")));
        }
        lines.push(format!("The erasure {}.", self.ledger.describe()));
        lines.push(self.ledger.describe_later().to_owned());
        lines.extend(with_names("Searched under", &self.issuers));
        lines.push("Not reached:".to_owned());
        lines.extend(self.not_reached.iter().map(|place| format!("  {place}")));
        lines
    }

    /// Returns the reasons why the erasure cannot be called done.
    #[must_use]
    pub fn faults(&self) -> Vec<String> {
        let mut faults = Vec::new();
        let open =
            list(self.regions.iter().filter(|(_, region)| !region.is_done()).map(|(name, _)| name));
        if !open.is_empty() {
            faults.push(if self.ledger == LedgerState::Kept {
                format!(
                    "the erasure is incomplete in: {open}. It continues by itself, and `exequatur status` \
                     shows what is open"
                )
            } else {
                format!(
                    "the erasure is incomplete in: {open}. Until the ledger has it, other regions continue \
                     only if you repeat the command"
                )
            });
        }
        if self.ledger != LedgerState::Kept {
            faults.push(format!("the erasure {}", self.ledger.describe()));
        }
        let here = self.regions.get(&self.home);
        faults.extend(with_names(
            "this region has served the person as a guest: run the command also in",
            here.iter().flat_map(|region| &region.counts.homes),
        ));
        let has_nothing =
            |region: &RegionReceipt| region.has_searched() && region.counts.is_empty();
        if self.regions.values().all(has_nothing) {
            faults.push(
                "nothing was found: the id is wrong, the person has another home region, or all was \
                 erased before. The erasure also applies to data that a restore brings back"
                    .to_owned(),
            );
        }
        let doubts = self.doubts.iter();
        faults.extend(doubts.map(|doubt| format!("the erasure may be incomplete: {doubt}")));
        faults
    }
}

impl LedgerState {
    /// Describes what happens to the data that earlier tokens and border grants still lead to.
    const fn describe_later(&self) -> &'static str {
        match self {
            Self::Kept => {
                "A border grant from before the erasure can be redeemed for another minute. The regions \
                 erase by themselves what earlier grants and tokens lead to: within minutes, and a last \
                 time after about an hour. Data of a new login stays."
            }
            Self::WaitsForLedger | Self::Unknown(_) => {
                "A border grant from before the erasure can be redeemed for another minute. Other regions \
                 erase what it leads to only once the ledger has the erasure, or if you repeat the command \
                 after that minute."
            }
        }
    }

    /// Returns the rest of a sentence that begins with "the erasure".
    fn describe(&self) -> String {
        match self {
            Self::Kept => {
                "is kept in the ledger, so each region repeats it after a failover or a restore"
                    .to_owned()
            }
            Self::WaitsForLedger => {
                "is not in the ledger yet. This region has saved it, and adds it \
                by itself as soon as the ledger takes it: see `exequatur status`"
                    .to_owned()
            }
            Self::Unknown(fault) => format!(
                "is saved in this region, but the node has not said whether the ledger has it ({fault}): \
                 see `exequatur status`"
            ),
        }
    }
}

impl RegionReceipt {
    /// Takes the sum of the steps, and the reason why they have not reached the end.
    #[must_use]
    pub const fn new(counts: ErasureCounts, fault: Option<String>) -> Self {
        Self { counts, fault, confirmed: false }
    }

    /// Returns whether the command's own steps have read everything.
    const fn has_searched(&self) -> bool {
        self.fault.is_none() && self.counts.unreadable == 0
    }

    /// Returns whether nothing is left. Data that the steps have seen outweighs the region's
    /// confirmation.
    const fn is_done(&self) -> bool {
        !self.counts.has_kept()
            && self.counts.unreadable == 0
            && (self.fault.is_none() || self.confirmed)
    }

    fn summary(&self, is_home: bool) -> String {
        let ErasureCounts { records, refresh_tokens, stored_claims, .. } = self.counts;
        if !self.counts.is_empty() {
            // Another command may have found the same data, and have been the one to erase it.
            return format!(
                "no longer has the personal part of {}",
                amounts(records, refresh_tokens, stored_claims)
            );
        }
        let text = match (self.has_searched(), is_home) {
            (false, _) => "unknown",
            (true, true) => "nothing found",
            (true, false) => "nothing found as a guest",
        };
        text.to_owned()
    }

    /// Returns a line for each reason why the steps have not erased everything.
    fn obstacles(&self) -> Vec<String> {
        let kept = |count: u64, rule: &str| {
            let records = count_with_noun(count, "record");
            (count > 0).then(|| format!("kept {records}: {rule} wins over an erasure"))
        };
        let fault = self.fault.as_ref().map(|fault| {
            if self.confirmed {
                format!("not counted ({fault}), but the region has confirmed the erasure")
            } else {
                format!("not finished: {fault}")
            }
        });
        let lines = [
            kept(self.counts.kept_by_hold, "a hold of that region"),
            kept(self.counts.kept_by_minimum, "`audit.minimum`"),
            (self.counts.unreadable > 0).then(|| UNREADABLE.to_owned()),
            fault,
        ];
        lines.into_iter().flatten().collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn region(name: &str) -> RegionId {
        RegionId::new(name).unwrap()
    }

    /// Returns the receipt of an erasure of one record in `eu`, whose order has this state in `us`.
    fn receipt(us: RegionReceipt, stage: ErasureStage, in_us: RegionErasure) -> Receipt {
        let counts = ErasureCounts { records: 1, ..ErasureCounts::default() };
        let eu = RegionReceipt { counts, ..RegionReceipt::default() };
        let mut receipt = Receipt {
            home: region("eu"),
            issuers: BTreeSet::new(),
            ledger: LedgerState::Kept,
            regions: [(region("eu"), eu), (region("us"), us)].into(),
            doubts: BTreeSet::new(),
            not_reached: Vec::new(),
        };
        let regions = [(region("eu"), RegionErasure::CarriedOut), (region("us"), in_us)].into();
        receipt.add_states(&[Ok(ErasureState { stage, regions })]);
        receipt
    }

    fn away() -> RegionReceipt {
        RegionReceipt { fault: Some("no answer".to_owned()), ..RegionReceipt::default() }
    }

    #[test]
    fn an_erasure_is_done_only_when_the_ledger_has_it() {
        let done = |stage| receipt(RegionReceipt::default(), stage, RegionErasure::Waiting);
        let kept = done(ErasureStage::InLedger);
        assert_eq!(kept.faults(), Vec::<String>::new());
        assert!(kept.lines().contains(&"us: nothing found as a guest".to_owned()));
        assert!(kept.lines().concat().contains("erase by themselves what earlier grants"));
        let unsent = done(ErasureStage::WaitsForLedger);
        assert!(unsent.faults().concat().contains("not in the ledger yet"));
        assert!(!unsent.lines().concat().contains("by themselves"));
    }

    #[test]
    fn the_receipt_counts_the_records_that_other_persons_lose() {
        let text = |as_actor| {
            let counts = ErasureCounts { records: 3, as_actor, ..ErasureCounts::default() };
            let us = RegionReceipt { counts, ..RegionReceipt::default() };
            receipt(us, ErasureStage::InLedger, RegionErasure::CarriedOut).lines().join("\n")
        };
        assert!(text(2).contains("us: no longer has the personal part of 3 records"));
        assert!(text(2).contains("\n  as an actor for others: 2 records, whose link"));
        assert!(!text(0).contains("actor"));
    }

    #[test]
    fn a_region_that_has_not_answered_is_open_until_it_confirms() {
        for state in [RegionErasure::Waiting, RegionErasure::CarriedOutAndSomeHeldBack] {
            let open = receipt(away(), ErasureStage::InLedger, state);
            assert!(open.lines().contains(&"us: unknown".to_owned()));
            assert!(open.faults().concat().contains("incomplete in: us. It continues by itself"));
        }
        let unsent = receipt(away(), ErasureStage::WaitsForLedger, RegionErasure::Waiting);
        assert!(unsent.faults().concat().contains("only if you repeat the command"));
        let confirmed = receipt(away(), ErasureStage::InLedger, RegionErasure::CarriedOut);
        assert_eq!(confirmed.faults(), Vec::<String>::new());
    }
}
