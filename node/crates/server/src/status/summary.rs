//! A node's answer to the question for its summary, and what follows from the answers of one region.
//!
//! Everything in an answer is an unverified claim of another node. It is read leniently, so that a
//! node of another release still counts as answering, and no text of it is shown unchecked.

use std::collections::{BTreeMap, BTreeSet};

use exequatur_admin_api::model::{DrillOverview, NodeSummary, TrialOverview, TrialPart};
use exequatur_control::NotedMachine;
use exequatur_core::{
    region::RegionNumber,
    time::{Ttl, UnixTime},
};
use exequatur_drill::MachineCounters;
use exequatur_exchange::comparison::Comparison;
use exequatur_ledger::{
    AnnounceDrill, DRILL_RETURN_MAX, DrillKind, Ledger,
    drill::{Drill, SilenceStage},
};
use exequatur_policy::{
    machine::{Absence, FigureGap, MachineName},
    revision::Fingerprint,
};
use serde::{Deserialize, Serialize};

/// The answer of a node.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct Answer {
    #[serde(flatten)]
    pub(crate) summary: NodeSummary,
    /// The name of its machine.
    pub(crate) name: Option<String>,
    /// The drill that it runs.
    pub(crate) drill: Option<OwnDrill>,
    /// What the notes in its database say of the machines of its region, by node id.
    pub(crate) noted: BTreeMap<String, NotedMachine>,
    /// Only a node of its own region gets these, and only on request.
    pub(crate) figures: Option<MachineFigures>,
}

/// A drill as the node that runs it describes it.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct OwnDrill {
    pub(crate) drill: String,
    pub(crate) seconds_left: u64,
    /// The number of requests that have failed in the whole region.
    pub(crate) failed: u64,
    /// How far the region has fallen silent. Only the loss of a region has it.
    pub(crate) stage: Option<SilenceStage>,
}

/// What the ledger has of a region's drills. For a silent region, this is the only source.
#[derive(Debug, Default)]
pub(crate) struct LedgerDrills {
    /// True if the region has left service for a drill.
    has_left: bool,
    announced: Vec<AnnounceDrill>,
}

impl LedgerDrills {
    pub(crate) fn of(ledger: &Ledger, region: RegionNumber) -> Self {
        Self {
            has_left: ledger.drill(region).is_some(),
            announced: ledger.announced_drills(region).collect(),
        }
    }

    fn find(&self, drill: Drill) -> Option<&AnnounceDrill> {
        self.announced.iter().find(|announced| match announced.kind {
            DrillKind::LeaderLoss => drill == Drill::LeaderLoss,
            DrillKind::RegionLoss | DrillKind::Silence => drill == Drill::RegionLoss,
        })
    }
}

/// What a machine has counted.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct MachineFigures {
    pub(crate) trial: Option<TrialFigures>,
    pub(crate) counters: MachineCounters,
}

/// The requests to a machine that a candidate has decided too.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct TrialFigures {
    candidate: Fingerprint,
    comparison: Comparison,
    gap: Option<FigureGap>,
}

impl From<TrialOverview> for TrialFigures {
    fn from(own: TrialOverview) -> Self {
        let gap = own.gaps().next().map(|(_, gap)| gap);
        Self { candidate: own.candidate, comparison: own.comparison, gap }
    }
}

/// The answers of a region's members, by node id. That of a silent one is `None`.
pub(crate) struct RegionAnswers(pub(crate) BTreeMap<String, Option<Answer>>);

impl RegionAnswers {
    fn answered(&self) -> impl Iterator<Item = (&String, &Answer)> {
        self.0.iter().filter_map(|(node, answer)| Some((node, answer.as_ref()?)))
    }

    /// Returns each silent member with what the notes say of it. A node speaks only for its own region.
    fn silent(&self) -> impl Iterator<Item = (&String, &NotedMachine)> {
        let silent = self.0.iter().filter(|(_, answer)| answer.is_none());
        silent.filter_map(|(node, _)| {
            Some((node, self.answered().find_map(|(_, answer)| answer.noted.get(node))?))
        })
    }

    /// Returns the valid names: the reported name of each machine that answers, and the noted name
    /// of each silent one.
    pub(crate) fn names(&self) -> impl Iterator<Item = (String, MachineName)> {
        let own = self.answered().map(|(node, answer)| (node, &answer.name));
        let all = own.chain(self.silent().map(|(node, noted)| (node, &noted.name)));
        all.filter_map(|(node, name)| Some((node.clone(), MachineName::new(name.as_ref()?).ok()?)))
    }

    pub(crate) fn absences(&self) -> BTreeMap<String, Absence> {
        let silent = self.silent().filter_map(|(node, noted)| {
            let newcomers = noted.newcomers.as_ref()?.iter();
            let members = newcomers.filter(|newcomer| self.0.contains_key(*newcomer));
            Some((node.clone(), members.cloned().collect::<BTreeSet<_>>()))
        });
        Absence::judge(silent.collect())
    }

    /// Returns the silent members, whose requests no figure has. A machine that has been
    /// replaced gets no requests. If it got some, the late start of the new one shows the gap.
    fn uncounted(&self) -> Vec<&String> {
        let absences = self.absences();
        let silent = self.0.iter().filter(|(_, answer)| answer.is_none()).map(|(node, _)| node);
        silent.filter(|node| absences.get(*node) != Some(&Absence::Replaced)).collect()
    }

    /// Returns the drills that run.
    pub(crate) fn drills(&self, in_ledger: &LedgerDrills, now: UnixTime) -> Vec<DrillOverview> {
        let stopped = self.silent().filter_map(|(node, noted)| {
            let seconds_left = noted.stopped_until.filter(|until| *until > now)?.since(now);
            let drill = Drill::LeaderLoss.as_str().to_owned();
            Some((node, OwnDrill { drill, seconds_left, ..OwnDrill::default() }))
        });
        let own = self.answered().filter_map(|(node, answer)| Some((node, answer.drill.clone()?)));
        let mut running: Vec<_> = own.chain(stopped).collect();
        for drill in Drill::ALL {
            let Some(announced) = in_ledger.find(drill) else { continue };
            let silent = self
                .0
                .get_key_value(&announced.node.to_string())
                .filter(|(_, answer)| answer.is_none());
            let is_known = running.iter().any(|(_, own)| own.drill == drill.as_str());
            let runs = !announced.is_over && announced.until > now;
            if let Some((node, _)) = silent.filter(|_| runs && !is_known) {
                let drill = drill.as_str().to_owned();
                running.push((
                    node,
                    OwnDrill {
                        drill,
                        seconds_left: announced.until.since(now),
                        ..OwnDrill::default()
                    },
                ));
            }
        }
        let uncounted: Vec<String> = self.uncounted().into_iter().cloned().collect();
        let overviews = Drill::ALL.into_iter().filter_map(|drill| {
            let runners = || running.iter().filter(|(_, own)| own.drill == drill.as_str());
            let longest = runners().map(|(_, own)| own.seconds_left).max();
            // The time comes from another node, so it is limited to what a drill can last.
            let left = longest.map(|left| {
                Ttl::from_seconds(left.try_into().unwrap_or(u32::MAX)).min(drill.length_max())
            });
            let announced = in_ledger.find(drill);
            let is_in_ledger =
                drill == Drill::RegionLoss && (in_ledger.has_left || announced.is_some());
            (left.is_some() || is_in_ledger).then(|| DrillOverview {
                is_silent: announced.is_some_and(|drill| drill.kind == DrillKind::Silence),
                is_overdue: announced.is_some_and(|drill| drill.until.plus(DRILL_RETURN_MAX) < now),
                drill: drill.as_str().to_owned(),
                nodes: runners().map(|(node, _)| (*node).clone()).collect(),
                seconds_left: left.map(|left| left.seconds().into()),
                until: left.map(|left| now.plus(left)),
                // Each runner reports the total of the region, so a sum would count requests twice.
                failed: runners().map(|(_, own)| own.failed).max().unwrap_or_default(),
                uncounted: uncounted.clone(),
            })
        });
        overviews.collect()
    }

    /// Returns the counters of a member, or why they are missing. One that has been replaced has neither.
    pub(crate) fn counters(&self, node: &str) -> Option<Result<MachineCounters, FigureGap>> {
        match self.0.get(node)? {
            Some(Answer { figures: Some(figures), .. }) => Some(Ok(figures.counters.clone())),
            None if self.absences().get(node) == Some(&Absence::Replaced) => None,
            Some(_) | None => Some(Err(FigureGap::Silent)),
        }
    }

    /// Adds the other machines to a trial that has the figures of this one.
    pub(crate) fn complete_trial(&self, trial: &mut TrialOverview, own: &str) {
        for (node, answer) in self.answered().filter(|(node, _)| *node != own) {
            let figures = answer.figures.as_ref().and_then(|figures| figures.trial.as_ref());
            let part = match figures.filter(|figures| figures.candidate == trial.candidate) {
                Some(TrialFigures { comparison, gap, .. }) => {
                    trial.comparison.merge(comparison.clone());
                    TrialPart { compared: comparison.compared, gap: *gap }
                }
                None => TrialPart { compared: 0, gap: Some(FigureGap::NotLoaded) },
            };
            trial.machines.insert(node.clone(), part);
        }
        for node in self.uncounted() {
            trial
                .machines
                .insert(node.clone(), TrialPart { compared: 0, gap: Some(FigureGap::Silent) });
        }
    }
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;

    const NOW: UnixTime = UnixTime::from_seconds(1_000);

    /// Reads the answers of the nodes `a`, `b` and so on. `null` is that of a silent one.
    fn answers<const N: usize>(all: [Value; N]) -> RegionAnswers {
        let all = all.map(|answer| serde_json::from_value(answer).unwrap());
        RegionAnswers(('a'..='z').map(String::from).zip(all).collect())
    }

    #[test]
    fn names_are_checked_and_only_those_of_the_regions_members_count() {
        let noted =
            json!({ "b": { "name": "forged" }, "c": { "name": "eu-3" }, "x": { "name": "us-1" } });
        let region = answers([
            json!({ "name": "eu-1", "noted": noted }),
            json!({ "name": "\u{1b}[2J", "noted": {} }),
            Value::Null,
            json!({}),
        ]);
        let names: Vec<_> = region.names().map(|(node, name)| format!("{node}={name}")).collect();
        assert_eq!(names, ["a=eu-1", "c=eu-3"]);
    }

    #[test]
    fn a_trial_adds_up_the_machines_and_names_every_gap() {
        let figures = |candidate: u8, compared, gap| {
            let comparison = Comparison { compared, ..Comparison::default() };
            let trial = TrialFigures { candidate: Fingerprint([candidate; 32]), comparison, gap };
            json!({ "noted": {}, "figures": { "trial": trial } })
        };
        let restarted = Some(FigureGap::Restarted);
        let region = answers([
            figures(1, 2, None),
            figures(1, 30, None),
            figures(1, 33, restarted),
            figures(2, 500, None),
            Value::Null,
        ]);
        let mut trial = TrialOverview {
            operator: String::new(),
            share: 0,
            withdrawn: None,
            candidate: Fingerprint([1; 32]),
            comparison: Comparison { compared: 2, ..Comparison::default() },
            machines: [("a".to_owned(), TrialPart { compared: 2, gap: None })].into(),
        };
        region.complete_trial(&mut trial, "a");
        assert_eq!(trial.comparison.compared, 65);
        let expected =
            [("c", FigureGap::Restarted), ("d", FigureGap::NotLoaded), ("e", FigureGap::Silent)];
        assert_eq!(Vec::from_iter(trial.gaps()), expected);
    }

    #[test]
    fn a_region_that_answers_nothing_is_in_the_drill_that_it_has_announced() {
        let node = exequatur_ledger::membership::NodeId::new(1).unwrap();
        let region = RegionAnswers([(node.to_string(), None)].into());
        let shown = |kind, now| {
            let drill =
                AnnounceDrill { kind, node, until: UnixTime::from_seconds(1_060), is_over: false };
            let in_ledger = LedgerDrills { has_left: false, announced: vec![drill] };
            let drill = region.drills(&in_ledger, UnixTime::from_seconds(now)).pop()?;
            Some((drill.nodes.len(), drill.seconds_left, drill.is_silent, drill.is_overdue))
        };
        assert_eq!(shown(DrillKind::LeaderLoss, 1_000), Some((1, Some(60), false, false)));
        assert_eq!(shown(DrillKind::LeaderLoss, 1_060), None, "the node is missing from now on");
        assert_eq!(shown(DrillKind::Silence, 1_000), Some((1, Some(60), true, false)));
        assert_eq!(shown(DrillKind::Silence, 1_150), Some((0, None, true, false)));
        assert_eq!(shown(DrillKind::Silence, 1_151), Some((0, None, true, true)));
    }

    #[test]
    fn drills_come_from_their_machines_from_notes_and_from_the_ledger() {
        let runs = |drill: &str, left: u64| {
            let noted = json!({ "d": { "stopped_until": 1_020 } });
            json!({ "noted": noted, "drill": { "drill": drill, "seconds_left": left, "failed": 3 } })
        };
        let region = answers([
            runs("evacuation", 50),
            runs("evacuation", u64::MAX),
            runs("<script>", 5),
            Value::Null,
        ]);
        let found = |has_left, now| -> Vec<_> {
            let drills =
                region.drills(&LedgerDrills { has_left, announced: Vec::new() }, now).into_iter();
            drills.map(|drill| (drill.drill, drill.nodes.join(""), drill.seconds_left)).collect()
        };
        let drill = |name: &str, nodes: &str, left| (name.to_owned(), nodes.to_owned(), left);
        let evacuation = drill("evacuation", "ab", Some(3_600));
        assert_eq!(found(false, NOW), [drill("leader_loss", "d", Some(20)), evacuation.clone()]);
        let later = UnixTime::from_seconds(1_020);
        assert_eq!(found(true, later), [evacuation, drill("region_loss", "", None)]);
        let shown = region.drills(&LedgerDrills::default(), later).remove(0);
        assert_eq!((shown.failed, shown.uncounted), (3, vec!["d".to_owned()]));
    }
}
