//! Decides whether a stand-in is ready: whether the users of a region would be served if that region
//! were lost now.
//!
//! A current copy is not enough, because the switch is an entry in the ledger. It needs a quorum and a
//! second region, and both must exist *without* the home region. So no fact about the home region's
//! machines enters the decision, and a stand-in that was ready stays ready when that region is lost.

use std::collections::{BTreeMap, BTreeSet};

use exequatur_core::region::RegionNumber;
use exequatur_ledger::{
    Ledger, Membership,
    membership::{NodeId, voters::has_quorum_without},
};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// A reason why a stand-in would not serve the users of a region, or does not serve them.
#[derive(
    Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, JsonSchema,
)]
#[serde(rename_all = "snake_case")]
pub enum StandInFault {
    /// The ledger has no quorum without the home region, even if all other voters run.
    NoQuorum,
    /// The stand-in is out of service itself.
    OutOfService,
    /// No machine of the stand-in answers.
    Silent,
    /// The stand-in has no copy of the home region's rules that both regions have approved.
    NoCopy,
    /// The stand-in's copy is older than the home region permits.
    OutdatedCopy,
    /// The stand-in issues no tokens.
    CannotIssue,
    /// The stand-in lacks the failover key for one of the home region's algorithms.
    NoFailoverKey,
    /// The stand-in can use none of the home region's providers, so no user would get a token.
    NoProvider,
    /// Some users or clients would get no token, for example because one provider's keys are missing.
    SomeClientsFail,
    /// Too few of the voters in other regions run now.
    VotersDown,
    /// The evacuation needs two regions, and fewer can take part now.
    NoSecondRegion,
    /// A node of another release is not ready, for a reason that this release cannot name.
    #[serde(other)]
    Unknown,
}

impl StandInFault {
    /// Returns the name in JSON and in the labels of metrics.
    #[must_use]
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::NoQuorum => "no_quorum",
            Self::OutOfService => "out_of_service",
            Self::Silent => "silent",
            Self::NoCopy => "no_copy",
            Self::OutdatedCopy => "outdated_copy",
            Self::CannotIssue => "cannot_issue",
            Self::NoFailoverKey => "no_failover_key",
            Self::NoProvider => "no_provider",
            Self::SomeClientsFail => "some_clients_fail",
            Self::VotersDown => "voters_down",
            Self::NoSecondRegion => "no_second_region",
            Self::Unknown => "unknown",
        }
    }

    /// Returns whether the fault only prevents the evacuation. A stand-in that has been asked serves
    /// in spite of it.
    #[must_use]
    pub const fn prevents_switch(self) -> bool {
        matches!(self, Self::NoQuorum | Self::VotersDown | Self::NoSecondRegion)
    }

    /// Returns the reason as a clause, given the names of both regions.
    #[must_use]
    pub fn reason(self, home: &str, stand_in: &str) -> String {
        match self {
            Self::NoQuorum => format!("the ledger has no quorum without {home}"),
            Self::OutOfService => format!("{stand_in} is out of service"),
            Self::Silent => format!("{stand_in} does not answer"),
            Self::NoCopy => format!("{stand_in} has no approved copy of the rules of {home}"),
            Self::OutdatedCopy => {
                format!("the copy that {stand_in} has of the rules of {home} is out of date")
            }
            Self::CannotIssue => format!("{stand_in} issues no tokens"),
            Self::NoFailoverKey => format!("{stand_in} has no failover key for {home}"),
            Self::NoProvider => format!("{stand_in} can use no provider of {home}"),
            Self::SomeClientsFail => format!("some clients would get no token in {stand_in}"),
            Self::VotersDown => format!("too few voters outside {home} run"),
            Self::NoSecondRegion => {
                format!("fewer than two regions could agree on the loss of {home}")
            }
            Self::Unknown => format!("a node of {stand_in} is not ready"),
        }
    }

    /// Returns what removes the fault, as an instruction.
    #[must_use]
    pub fn remedy(self, home: &str, stand_in: &str) -> String {
        match self {
            Self::NoQuorum => "add a third vote with `exequatur region invite NAME --jurisdiction \
                               JURISDICTION --tiebreaker`"
                .to_owned(),
            Self::OutOfService => "it is ready again when it is back".to_owned(),
            Self::Silent => format!("start the nodes of {stand_in}"),
            Self::NoCopy => "`exequatur status` in both regions says what waits".to_owned(),
            Self::OutdatedCopy => format!(
                "the next copy needs a node of {home} that reaches {stand_in}, and the approval of any \
                 new terms"
            ),
            Self::NoFailoverKey => format!(
                "it makes one by itself, which needs its key store and the ledger's quorum. If this lasts, \
                 see `exequatur status` in {stand_in}"
            ),
            Self::CannotIssue | Self::NoProvider | Self::SomeClientsFail | Self::Unknown => {
                format!("`exequatur status` in {stand_in} names the cause")
            }
            Self::VotersDown => "start the other voters, or repair their network".to_owned(),
            Self::NoSecondRegion => {
                "two other regions must be in service, and able to issue tokens".to_owned()
            }
        }
    }

    /// Returns the reason and the remedy.
    #[must_use]
    pub fn explain(self, home: &str, stand_in: &str) -> String {
        format!("{}: {}", self.reason(home, stand_in), self.remedy(home, stand_in))
    }
}

/// Returns whether an evacuation to a stand-in with these faults helps the users of a lost region.
///
/// That is less than being ready. The region itself serves no user, so those whom the stand-in cannot
/// serve lose nothing while the loss lasts, and all others get tokens again.
#[must_use]
pub fn would_help(faults: &BTreeSet<StandInFault>) -> bool {
    faults.iter().all(|fault| *fault == StandInFault::SomeClientsFail)
}

/// What a node that has answered can do.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Abilities {
    /// True if it accepts entries of the ledger: it is not drained, and its disk has space.
    pub follows: bool,
    /// True if it can record and sign, as a token and a confirmation of a loss both require.
    pub issues: bool,
}

/// What one machine of a stand-in says about itself.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct StandInMachine {
    /// See [`Abilities::issues`].
    pub issues: bool,
    /// The faults that it has found.
    pub faults: BTreeSet<StandInFault>,
}

/// Whether the ledger would have a quorum without the home region.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Quorum {
    /// It would, with the voters that run now.
    Remains,
    /// It would if all other voters ran.
    VotersDown,
    /// It would not, because the home region has half of the votes or more.
    Lost,
}

/// What the federation could do without the home region.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Survivors {
    /// Whether a quorum would remain.
    pub quorum: Quorum,
    /// The number of other regions that take part in decisions when they are in service.
    pub regions: usize,
    /// The number of those that are in service, and have a node that can record and sign.
    pub able: usize,
}

impl Survivors {
    /// Counts what would remain of the federation without `home`. `answered` has the nodes that answer.
    #[must_use]
    pub fn without(
        home: RegionNumber,
        ledger: &Ledger,
        membership: &Membership,
        answered: &BTreeMap<NodeId, Abilities>,
    ) -> Self {
        let follows = |node| answered.get(&node).is_some_and(|abilities| abilities.follows);
        // The two faults have different remedies: start the voters, or add one.
        let quorum = if has_quorum_without(membership, home, follows) {
            Quorum::Remains
        } else if has_quorum_without(membership, home, |_| true) {
            Quorum::VotersDown
        } else {
            Quorum::Lost
        };
        let mut regions = BTreeSet::new();
        let mut able = BTreeSet::new();
        for (node, member) in ledger.members().filter(|(_, member)| member.region != home) {
            let Some(row) = ledger.region(member.region).filter(|row| !row.revoked) else {
                continue;
            };
            regions.insert(member.region);
            if row.serves() && answered.get(&node).is_some_and(|abilities| abilities.issues) {
                able.insert(member.region);
            }
        }
        Self { quorum, regions: regions.len(), able: able.len() }
    }

    /// Returns whether the regions could evacuate the home region without an operator. That always
    /// needs a second region, while an operator of the only other region decides alone.
    #[must_use]
    pub const fn can_confirm(&self) -> bool {
        self.able >= 2
    }
}

/// The facts that decide whether one stand-in is ready for one home region.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct StandInFacts {
    /// True if the home region is out of service, and the ledger names this stand-in for it.
    pub is_asked: bool,
    /// True if the stand-in itself is in service.
    pub is_in_service: bool,
    /// What the federation could do without the home region.
    pub survivors: Survivors,
    /// The machines of the stand-in that have answered.
    pub machines: Vec<StandInMachine>,
}

impl StandInFacts {
    /// Reads the facts of the ledger, and adds the answers of nodes.
    #[must_use]
    pub fn gather(
        (home, stand_in): (RegionNumber, RegionNumber),
        ledger: &Ledger,
        survivors: Survivors,
        machines: Vec<StandInMachine>,
    ) -> Self {
        let row = ledger.region(home);
        Self {
            is_asked: row.is_some_and(|row| !row.serves() && row.stand_in == Some(stand_in)),
            is_in_service: ledger.serves(stand_in),
            survivors,
            machines,
        }
    }

    /// Returns every reason why the stand-in would not serve all users, the most lasting one first. The
    /// stand-in is ready, or serves, if there is none.
    #[must_use]
    pub fn faults(&self) -> BTreeSet<StandInFault> {
        // A machine that cannot issue leaves rotation while another one can, so it gets no request.
        // Each of the others may get one.
        let has_issuer = self.machines.iter().any(|machine| machine.issues);
        let in_rotation = self.machines.iter().filter(|machine| machine.issues || !has_issuer);
        let mut faults: BTreeSet<_> =
            in_rotation.flat_map(|machine| machine.faults.iter().copied()).collect();
        if self.machines.is_empty() {
            faults.insert(StandInFault::Silent);
        } else if !has_issuer {
            faults.insert(StandInFault::CannotIssue);
        }
        if !self.is_in_service {
            // It issues no tokens because of that, so the cause replaces its effect.
            faults.remove(&StandInFault::CannotIssue);
            faults.insert(StandInFault::OutOfService);
        }
        let Survivors { quorum, regions, able } = self.survivors;
        // A stand-in that cannot act is missing from the count, and is named already.
        let able = able + usize::from(!has_issuer || !self.is_in_service);
        faults.extend((able < regions.min(2)).then_some(StandInFault::NoSecondRegion));
        faults.extend(match quorum {
            Quorum::Remains => None,
            Quorum::VotersDown => Some(StandInFault::VotersDown),
            Quorum::Lost => Some(StandInFault::NoQuorum),
        });
        // The stand-in's machines report these too, and may not have seen the switch yet.
        faults.retain(|fault| !(self.is_asked && fault.prevents_switch()));
        faults
    }
}

#[cfg(test)]
mod tests {
    use super::{StandInFault::*, *};

    fn machine(issues: bool, faults: &[StandInFault]) -> StandInMachine {
        StandInMachine { issues, faults: faults.iter().copied().collect() }
    }

    /// The name of a case, how it differs from three healthy regions, and the faults.
    type Case = (&'static str, fn(&mut StandInFacts), &'static [StandInFault]);

    const CASES: &[Case] = &[
        ("healthy", |_| {}, &[]),
        (
            "two regions, and the home region decides",
            |facts| facts.survivors = Survivors { quorum: Quorum::Lost, regions: 1, able: 1 },
            &[NoQuorum],
        ),
        (
            "two regions, and the stand-in decides",
            |facts| facts.survivors = Survivors { quorum: Quorum::Remains, regions: 1, able: 1 },
            &[],
        ),
        (
            "the third region is down",
            |facts| facts.survivors = Survivors { quorum: Quorum::VotersDown, regions: 2, able: 1 },
            &[VotersDown, NoSecondRegion],
        ),
        ("the third region is out of service", |facts| facts.survivors.able = 1, &[NoSecondRegion]),
        ("the fourth region is down", |facts| facts.survivors.regions = 3, &[]),
        (
            "the stand-in is out of service",
            |facts| {
                facts.is_in_service = false;
                facts.survivors.able = 1;
                facts.machines = vec![machine(true, &[CannotIssue])];
            },
            &[OutOfService],
        ),
        (
            "the stand-in is silent",
            |facts| {
                facts.survivors = Survivors { quorum: Quorum::VotersDown, regions: 2, able: 1 };
                facts.machines.clear();
            },
            &[Silent, VotersDown],
        ),
        (
            "the stand-in has lost its database",
            |facts| {
                facts.survivors.able = 1;
                facts.machines = vec![machine(false, &[]), machine(false, &[])];
            },
            &[CannotIssue],
        ),
        (
            "one of its machines has left rotation",
            |facts| facts.machines.push(machine(false, &[CannotIssue, OutdatedCopy])),
            &[],
        ),
        (
            "one of its machines in rotation has an old copy",
            |facts| facts.machines.push(machine(true, &[OutdatedCopy])),
            &[OutdatedCopy],
        ),
        (
            "one of its machines in rotation lacks the failover key",
            |facts| facts.machines.push(machine(true, &[NoFailoverKey])),
            &[NoFailoverKey],
        ),
        (
            "only the stand-in does not reach the third region",
            |facts| facts.machines = vec![machine(true, &[VotersDown])],
            &[VotersDown],
        ),
        (
            "a stand-in that serves needs no second switch",
            |facts| {
                facts.is_asked = true;
                facts.survivors = Survivors { quorum: Quorum::Lost, regions: 2, able: 1 };
                facts.machines = vec![machine(true, &[VotersDown])];
            },
            &[],
        ),
        (
            "a stand-in that should serve has no copy",
            |facts| {
                facts.is_asked = true;
                facts.machines = vec![machine(true, &[NoCopy])];
            },
            &[NoCopy],
        ),
    ];

    #[test]
    fn each_fault_has_its_cause() {
        for (name, change, expected) in CASES {
            let mut facts = StandInFacts {
                is_asked: false,
                is_in_service: true,
                survivors: Survivors { quorum: Quorum::Remains, regions: 2, able: 2 },
                machines: vec![machine(true, &[])],
            };
            change(&mut facts);
            assert_eq!(Vec::from_iter(facts.faults()), *expected, "{name}");
        }
    }

    #[test]
    fn a_fault_of_a_later_release_still_counts() {
        let read: Vec<StandInFault> = serde_json::from_str(r#"["no_copy", "of_later"]"#).unwrap();
        assert_eq!(read, [NoCopy, Unknown]);
    }
}
