//! The verdict and the lines of `exequatur status` in each state of a federation, on each of its machines.

use std::collections::BTreeSet;

use exequatur_consensus::consensus::control::{ClusterStatus, NodeStatus};
use exequatur_core::{region::RegionId, time::UnixTime};
use exequatur_exchange::comparison::Comparison;
use exequatur_issuance::drills::DrillOutcome;
use exequatur_ledger::{LossCause, RegionState, drill::Drill, membership::NodeId};
use exequatur_platform::telemetry::health::Fault;
use exequatur_policy::{
    agreement::{Awaited, Keeping, Proposal, StandIns},
    machine::{Absence, FigureGap, MachineName},
    revision::Fingerprint,
    stand_in::StandInFault,
};

use super::{
    Action, Degradation, NextStep, Observation, Outlook, Place, Verdict,
    degradation::tests::{healthy_status, voter},
    due_evacuation,
    text::{describe_balancer, describe_node, describe_region, warnings, write_open},
    traffic::tests::busy,
};
use crate::model::{
    Arrivals, BorderOverview, ConfigurationOverview, CopyOverview, CopyState, DrillOverview,
    KeyOverview, NodeSummary, OpenAgreement, Overview, RefusedUsers, RegionLoss, RegionOverview,
    Subject, TrafficOverview, TrialOverview, TrialPart, WaitingRequest,
};

const NOW: UnixTime = UnixTime::from_seconds(1_000);
/// Each machine with its region. The first machine of a region votes, and `us` stands in for `eu`.
const MACHINES: [(&str, &str); 5] =
    [("eu-1", "eu"), ("eu-2", "eu"), ("eu-3", "eu"), ("us-1", "us"), ("ap-1", "ap")];

fn number(machine: &str) -> u64 {
    (1..).zip(MACHINES).find(|(_, (name, _))| *name == machine).unwrap().0
}

fn id(machine: &str) -> String {
    NodeId::new(number(machine)).unwrap().to_string()
}

/// The replies of one machine.
struct Scene {
    status: ClusterStatus,
    overview: Overview,
}

impl Scene {
    /// Returns what a machine replies after a change of a healthy federation.
    fn seen_by(machine: &str, change: fn(&mut Self)) -> Self {
        let node = |(name, region): (&str, &str)| NodeStatus {
            region: region.to_owned(),
            voter: name.ends_with('1'),
            ..voter(number(name), None)
        };
        let region = |region: &str| {
            let machines = || MACHINES.into_iter().filter(move |(_, of)| *of == region);
            RegionOverview {
                region: region.to_owned(),
                serves: true,
                nodes: machines()
                    .map(|(name, _)| (id(name), Some(NodeSummary::default())))
                    .collect(),
                names: machines()
                    .map(|(name, _)| (id(name), MachineName::new(name).unwrap()))
                    .collect(),
                ..RegionOverview::default()
            }
        };
        let own = node(MACHINES.into_iter().find(|(name, _)| *name == machine).unwrap());
        let status = ClusterStatus {
            node: own.node,
            region: own.region,
            level: 2,
            nodes: MACHINES.map(node).into(),
            ..healthy_status()
        };
        let overview =
            Overview { regions: ["eu", "us", "ap"].map(region).into(), ..Overview::default() };
        let mut scene = Self { status, overview };
        scene.region("eu").stand_ins = vec!["us".to_owned()];
        scene.stand_in_has(&[]);
        change(&mut scene);
        scene
    }

    fn region(&mut self, name: &str) -> &mut RegionOverview {
        self.overview.regions.iter_mut().find(|region| region.region == name).unwrap()
    }

    fn answer(&mut self, machine: &str) -> &mut Option<NodeSummary> {
        self.region(machine.split_once('-').unwrap().0).nodes.get_mut(&id(machine)).unwrap()
    }

    fn summary(&mut self, machine: &str) -> &mut NodeSummary {
        self.answer(machine).as_mut().unwrap()
    }

    fn stand_in_has(&mut self, faults: &[StandInFault]) {
        let faults: BTreeSet<_> = faults.iter().copied().collect();
        self.summary("us-1").stand_in_faults.insert("eu".to_owned(), faults.clone());
        self.region("eu").stand_in_faults.insert("us".to_owned(), faults);
    }

    fn fail(&mut self, machine: &str, check: &str, reason: &str) {
        self.summary(machine).failed.insert(check.to_owned(), 60);
        if self.status.node.to_string() == id(machine) {
            let fault = Fault {
                name: check.to_owned(),
                is_met: false,
                reason: reason.to_owned(),
                seconds: 60,
            };
            self.overview.faults.push(fault);
        }
    }

    /// Lets `eu` be lost for a minute.
    fn lose(&mut self, cause: LossCause) {
        self.region("eu").loss = Some(RegionLoss { cause, seconds: 60 });
        self.region("eu").silent_seconds = (cause == LossCause::Silent).then_some(60);
        for machine in ["eu-1", "eu-2", "eu-3"] {
            match cause {
                LossCause::Silent => *self.answer(machine) = None,
                LossCause::Database => self.fail(machine, "audit_log", ""),
                LossCause::KeyStore => self.fail(machine, "key_store", ""),
            }
        }
    }

    fn automate(&mut self, after: u32) {
        self.region("eu").failover_after_seconds = Some(after.into());
        self.summary("us-1").failover_after.insert("eu".to_owned(), after);
    }

    fn evacuate(&mut self, stand_in: Option<&str>) {
        self.region("eu").serves = false;
        self.region("eu").served_by = stand_in.map(str::to_owned);
    }

    /// Lets a request and a check for `eu` have reached a machine so many seconds ago.
    fn arrive(&mut self, machine: &str, request: Option<u64>, check: Option<u64>) {
        let arrivals = Arrivals {
            requests: request.map_or(0, |_| 7),
            request_age_seconds: request,
            check_age_seconds: check,
        };
        self.summary(machine).arrivals.insert("eu".to_owned(), arrivals);
    }

    /// Lets `eu` be silent while its stand-in is out of service.
    fn lose_without_stand_in(&mut self) {
        self.lose(LossCause::Silent);
        self.region("us").serves = false;
        self.stand_in_has(&[StandInFault::OutOfService]);
    }

    /// Lets `eu` be silent while only its stand-in could confirm that.
    fn lose_without_second_region(&mut self) {
        self.lose(LossCause::Silent);
        self.region("ap").serves = false;
        self.stand_in_has(&[StandInFault::NoSecondRegion]);
    }

    fn copy(&mut self, state: CopyState) {
        let copy = CopyOverview {
            revision: 4,
            applied_at: NOW,
            age_seconds: 7_200,
            minimum_revision: 5,
            state,
        };
        self.summary("us-1").copies.insert("eu".to_owned(), copy);
        if state == CopyState::Outdated {
            self.stand_in_has(&[StandInFault::OutdatedCopy]);
        }
    }

    fn drill(&mut self, drill: Drill, is_silent: bool) {
        let nodes = vec![id("eu-2")];
        let drill = DrillOverview {
            drill: drill.as_str().to_owned(),
            nodes,
            is_silent,
            ..DrillOverview::default()
        };
        self.region("eu").drills.push(drill);
    }

    fn request(&mut self, state: RegionState) {
        self.region("eu").requests.push(WaitingRequest {
            by: "ap".to_owned(),
            state,
            stand_in: (state != RegionState::Active).then(|| "us".to_owned()),
            is_automatic: false,
            until: UnixTime::from_seconds(1_040),
        });
    }

    fn lose_leader(&mut self, seconds: u64) {
        self.status.leader = None;
        let fault =
            Fault { name: "consensus".to_owned(), is_met: true, reason: String::new(), seconds };
        self.overview.faults.push(fault);
    }

    /// Leaves two regions, of which `eu` decides.
    fn without_third_region(&mut self) {
        self.overview.regions.pop();
        self.status.nodes.pop();
        self.status.nodes.iter_mut().for_each(|node| node.voter = node.region == "eu");
        self.stand_in_has(&[StandInFault::NoQuorum]);
    }

    fn try_candidate(&mut self, compared: u64, gap: Option<FigureGap>) {
        let trial = TrialOverview {
            operator: String::new(),
            share: 0,
            withdrawn: None,
            candidate: Fingerprint([0; 32]),
            comparison: Comparison { compared, ..Comparison::default() },
            machines: [(id("eu-2"), TrialPart { compared: 0, gap })].into(),
        };
        self.overview.configuration =
            Some(ConfigurationOverview { trial: Some(trial), ..ConfigurationOverview::default() });
    }

    /// Lets a machine refuse nine of its ten users of `eu`.
    fn refuse_users(&mut self, machine: &str, error_id: &str) {
        let users = RefusedUsers { error_id: error_id.to_owned(), refused: 9, served: 1 };
        self.summary(machine).refused_users.insert("eu".to_owned(), users);
    }

    fn line_of_eu(&self) -> String {
        describe_region(self.overview.region("eu").unwrap(), &self.overview)
    }

    fn html(&self) -> String {
        let (status, overview) = (self.status.clone(), self.overview.clone());
        Observation { at: NOW, status, overview }.to_html(NOW, false).unwrap()
    }

    fn verdict(&self) -> Verdict {
        Verdict::new(&self.status, &self.overview, NOW)
    }
}

/// A state of the federation, and for some machines the beginning of the next step after `exequatur `.
struct Case {
    name: &'static str,
    change: fn(&mut Scene),
    steps: &'static [(&'static str, &'static str)],
}

const RETURN: &str = "region return eu  (in another region than eu)";

const RECOVER: &str = "status  (after you have started the nodes of eu, or, if they are lost, run there: \
                       exequatur recover. If its key store is lost too, first: exequatur region invite eu)";

const CASES: &[Case] = &[
    Case {
        name: "a region is silent",
        change: |scene| scene.lose(LossCause::Silent),
        steps: &[("ap-1", "region evacuate eu  (one operator of any region in service but eu is")],
    },
    Case {
        name: "no machine of a region has its database",
        change: |scene| scene.lose(LossCause::Database),
        steps: &[
            ("eu-2", "region evacuate eu  (one operator of any region in service is enough)"),
            ("us-1", "region evacuate eu  (one operator of any region in service is enough)"),
        ],
    },
    Case {
        name: "no machine of a region can sign",
        change: |scene| scene.lose(LossCause::KeyStore),
        steps: &[
            ("eu-2", "region evacuate eu  (in us, "),
            ("ap-1", "region evacuate eu  (one operator"),
        ],
    },
    Case {
        name: "a region without a stand-in has no database",
        change: |scene| {
            scene.lose(LossCause::Database);
            scene.region("eu").stand_ins.clear();
        },
        steps: &[
            (
                "eu-1",
                "status  (after you have repaired what the health check audit_log says, or, if the \
                 database is permanently lost: exequatur recover)",
            ),
            ("eu-2", "status  (after you have repaired what the health check audit_log says, or"),
            ("us-1", "status  (on eu-1 in eu)"),
        ],
    },
    Case {
        name: "a region without a stand-in cannot sign",
        change: |scene| {
            scene.lose(LossCause::KeyStore);
            scene.region("eu").stand_ins.clear();
        },
        steps: &[(
            "eu-1",
            "status  (after you have repaired what the health check key_store says, or, if the key \
             store is permanently lost: exequatur recover)",
        )],
    },
    Case {
        name: "a region without a stand-in is silent",
        change: |scene| {
            scene.lose(LossCause::Silent);
            scene.region("eu").stand_ins.clear();
        },
        steps: &[("us-1", "status  (after you have started the nodes of eu, or, if they cannot")],
    },
    Case {
        name: "a region is silent, and its stand-in could return",
        change: Scene::lose_without_stand_in,
        steps: &[("us-1", "region return us  (in ap)"), ("ap-1", "region return us")],
    },
    Case {
        name: "a region is silent, and its stand-in cannot return",
        change: |scene| {
            scene.lose_without_stand_in();
            scene.fail("us-1", "audit_log", "");
        },
        steps: &[(
            "ap-1",
            "status  (after you have started the nodes of eu, or, if they are lost, run there: \
             exequatur recover)",
        )],
    },
    Case {
        name: "a region is silent, and the one that must confirm that could return",
        change: Scene::lose_without_second_region,
        steps: &[("us-1", "region return ap")],
    },
    Case {
        name: "a region is silent, and the one that must confirm that cannot return",
        change: |scene| {
            scene.lose_without_second_region();
            scene.fail("ap-1", "audit_log", "");
        },
        steps: &[(
            "us-1",
            "status  (after you have started the nodes of eu, or, if they are lost, run there: \
             exequatur recover)",
        )],
    },
    Case {
        name: "a region without a stand-in is silent, and another one is out of service",
        change: |scene| {
            scene.lose_without_stand_in();
            scene.region("eu").stand_ins.clear();
        },
        steps: &[(
            "us-1",
            "status  (after you have started the nodes of eu, or, if they cannot be started: \
             exequatur region evacuate eu, in a region that is in service)",
        )],
    },
    Case {
        name: "the nodes are about to evacuate",
        change: |scene| {
            scene.lose(LossCause::Silent);
            scene.automate(90);
        },
        steps: &[("ap-1", "status  (again, in 30 s: us takes over from eu by itself)")],
    },
    Case {
        name: "the nodes should have evacuated",
        change: |scene| {
            scene.lose(LossCause::Silent);
            scene.automate(15);
        },
        steps: &[("ap-1", "region evacuate eu")],
    },
    Case {
        name: "only a link is broken",
        change: |scene| {
            scene.lose(LossCause::Silent);
            scene.summary("ap-1").hears.insert("eu".to_owned());
        },
        steps: &[("us-1", "status  (after you have repaired what the health check regions says")],
    },
    Case {
        name: "the link to the leader has just broken",
        change: |scene| {
            *scene.answer("us-1") = None;
            scene.lose_leader(12);
        },
        steps: &[("eu-1", "status  (again, when the voters have chosen a leader")],
    },
    Case {
        name: "the leader does not move around a broken link",
        change: |scene| {
            *scene.answer("us-1") = None;
            scene.summary("ap-1").view_age_ms = Some(900);
            scene.lose_leader(50);
        },
        steps: &[("eu-1", "node drain --leadership-only --to 0000000000000005  (on ap-1 in ap")],
    },
    Case {
        name: "most voters are silent",
        change: |scene| {
            scene.lose(LossCause::Silent);
            *scene.answer("ap-1") = None;
            scene.lose_leader(50);
        },
        steps: &[("us-1", "status  (on eu-1 in eu: start its node if it does not run, or repair")],
    },
    Case {
        name: "a lost region has left an outdated copy",
        change: |scene| {
            scene.lose(LossCause::Silent);
            scene.copy(CopyState::Outdated);
        },
        steps: &[
            ("us-1", "region evacuate eu --older-copy  (only if"),
            ("ap-1", "region evacuate eu --older-copy  (in us, only if"),
        ],
    },
    Case {
        name: "it is evacuated all the same",
        change: |scene| {
            scene.lose(LossCause::Silent);
            scene.copy(CopyState::Outdated);
            scene.evacuate(Some("us"));
        },
        steps: &[("ap-1", "region evacuate eu --older-copy  (in us")],
    },
    Case {
        name: "it is back, and its stand-in does not serve",
        change: |scene| {
            scene.copy(CopyState::Outdated);
            scene.evacuate(Some("us"));
        },
        steps: &[("eu-1", RETURN), ("us-1", RETURN)],
    },
    Case {
        name: "a region in service has not sent its copy",
        change: |scene| scene.copy(CopyState::Outdated),
        steps: &[
            ("us-1", "status  (in eu)"),
            ("eu-2", "status  (in us: repair what the health check stand_ins says there)"),
        ],
    },
    Case {
        name: "the stand-in has not approved the terms",
        change: |scene| {
            scene.stand_in_has(&[StandInFault::NoCopy]);
            let us = RegionId::new("us").unwrap();
            let open = OpenAgreement {
                region: us.clone(),
                subject: Subject::Border,
                proposal: None,
                awaited: Some(Awaited::Approval),
                waits_for: [us].into(),
                absent: std::collections::BTreeMap::new(),
                fault: None,
                ends_service_of: BTreeSet::new(),
                awaits_only_keeping: false,
                awaited_stand_ins: BTreeSet::new(),
            };
            scene.overview.agreements.extend((scene.status.region == "eu").then_some(open));
        },
        steps: &[("ap-1", "status  (in eu)"), ("eu-1", "approve eu  (in us)")],
    },
    Case {
        name: "the stand-in lacks a provider's keys",
        change: |scene| scene.stand_in_has(&[StandInFault::SomeClientsFail]),
        steps: &[
            ("eu-1", "status  (on us-1 in us: repair what the health check stand_ins says there)"),
            ("us-1", "status  (after you have repaired what the health check stand_ins says)"),
        ],
    },
    Case {
        name: "an evacuated region is still silent",
        change: |scene| {
            scene.lose(LossCause::Silent);
            scene.evacuate(Some("us"));
        },
        steps: &[("us-1", RECOVER)],
    },
    Case {
        name: "an evacuated region still has no database",
        change: |scene| {
            scene.lose(LossCause::Database);
            scene.evacuate(Some("us"));
        },
        steps: &[("us-1", "status  (on eu-1 in eu)"), ("eu-3", "status  (after you have repaired")],
    },
    Case {
        name: "a region is evacuated without a stand-in",
        change: |scene| scene.evacuate(None),
        steps: &[("eu-1", RETURN), ("ap-1", RETURN)],
    },
    Case {
        name: "its return waits",
        change: |scene| {
            scene.evacuate(None);
            scene.request(RegionState::Active);
        },
        steps: &[("us-1", "status  (again, when eu has agreed to its return)")],
    },
    Case {
        name: "a region is revoked",
        change: |scene| {
            scene.evacuate(Some("us"));
            scene.region("eu").is_revoked = true;
        },
        steps: &[("us-1", "region invite eu  (")],
    },
    Case {
        name: "a revoked region is invited to return",
        change: |scene| {
            scene.lose(LossCause::Silent);
            scene.evacuate(Some("us"));
            scene.region("eu").is_revoked = true;
            scene.overview.agreements.push(OpenAgreement {
                region: RegionId::new("eu").unwrap(),
                subject: Subject::Invite,
                proposal: None,
                awaited: None,
                waits_for: BTreeSet::new(),
                absent: std::collections::BTreeMap::new(),
                fault: None,
                ends_service_of: BTreeSet::new(),
                awaits_only_keeping: false,
                awaited_stand_ins: BTreeSet::new(),
            });
        },
        steps: &[("us-1", "recover FILE --shares A B --invite INVITE  (in eu")],
    },
    Case {
        name: "a region is in a drill",
        change: |scene| {
            scene.evacuate(Some("us"));
            scene.drill(Drill::RegionLoss, false);
        },
        steps: &[
            ("eu-1", "status  (again, when the drill of eu has ended)"),
            ("us-1", "status  (again, when the drill of eu has ended)"),
        ],
    },
    Case {
        name: "a silent drill waits for an operator",
        change: |scene| {
            scene.drill(Drill::RegionLoss, true);
            if scene.status.region == "eu" {
                scene.lose_leader(60);
            } else {
                scene.lose(LossCause::Silent);
            }
        },
        steps: &[
            ("eu-1", "status  (again, when the drill has ended"),
            ("us-1", "region evacuate eu"),
        ],
    },
    Case {
        name: "a silent drill runs, and its region is evacuated",
        change: |scene| {
            scene.lose(LossCause::Silent);
            scene.evacuate(Some("us"));
            scene.drill(Drill::RegionLoss, true);
            scene.region("eu").drills[0].seconds_left = Some(20);
        },
        steps: &[("us-1", "status  (again, when the drill of eu has ended)")],
    },
    Case {
        name: "a region stays silent after the end of its drill",
        change: |scene| {
            scene.lose(LossCause::Silent);
            scene.evacuate(Some("us"));
            scene.drill(Drill::RegionLoss, true);
        },
        steps: &[("us-1", RECOVER)],
    },
    Case {
        name: "a stand-in for some clients takes over by itself",
        change: |scene| {
            scene.lose(LossCause::Database);
            scene.automate(90);
            scene.stand_in_has(&[StandInFault::SomeClientsFail]);
        },
        steps: &[("ap-1", "status  (again, in 30 s: us takes over from eu by itself)")],
    },
    Case {
        name: "a stand-in for some clients waits for an operator",
        change: |scene| {
            scene.lose(LossCause::Database);
            scene.stand_in_has(&[StandInFault::SomeClientsFail]);
        },
        steps: &[(
            "ap-1",
            "region evacuate eu  (one operator of any region in service is enough; us cannot serve all",
        )],
    },
    Case {
        name: "a machine is silent",
        change: |scene| *scene.answer("eu-2") = None,
        steps: &[(
            "eu-1",
            "status  (on eu-2 in eu: start its node if it does not run, or, if its directory is lost: \
             exequatur recover)",
        )],
    },
    Case {
        name: "an audit log is halted",
        change: |scene| {
            scene.fail(
                "eu-3",
                "audit_log",
                "the audit log is halted: run `exequatur audit new-origin`",
            );
        },
        steps: &[("us-1", "status  (on eu-3 in eu)"), ("eu-3", "audit new-origin")],
    },
    Case {
        name: "two voters answer and do not follow",
        change: |scene| {
            for voter in [3, 4] {
                scene.status.nodes[voter].problem = Some("its disk is full".to_owned());
            }
        },
        steps: &[("eu-1", "status  (on us-1 in us)"), ("ap-1", "status  (after you have repaired")],
    },
    Case {
        name: "the ledger's time is old",
        change: |scene| scene.status.replicated_time = UnixTime::from_seconds(1),
        steps: &[("eu-1", "status  (again, when this node has caught up")],
    },
];

#[test]
fn each_state_has_its_step() {
    for Case { name, change, steps } in CASES {
        for (machine, expected) in *steps {
            let step = Scene::seen_by(machine, *change).verdict().next.map(|step| step.to_string());
            let begins = |step: &String| step.starts_with(&format!("exequatur {expected}"));
            assert!(step.as_ref().is_some_and(begins), "{name}, on {machine}: {step:?}");
        }
    }
}

#[test]
fn a_status_elsewhere_never_leads_to_a_third_one() {
    for Case { name, change, .. } in CASES {
        let step_of = |machine: &str| {
            let mut scene = Scene::seen_by(machine, *change);
            scene.answer(machine).is_some().then(|| scene.verdict().next)
        };
        for (machine, _) in MACHINES {
            let Some(step) = step_of(machine) else { continue };
            let NextStep { action, place, .. } =
                step.unwrap_or_else(|| panic!("{name}: {machine} has no step"));
            let is_there = |(other, of): &(&str, &str)| match &place {
                Place::Here => *other == machine,
                Place::Machine { node, .. } => *node == id(other),
                Place::Region { region } => region.as_str() == *of,
                Place::AnyRegionBut { region } => region.as_str() != *of,
            };
            for (other, _) in
                MACHINES.into_iter().filter(is_there).filter(|_| action == Action::Status)
            {
                let second = step_of(other).flatten().map(|step| step.action);
                assert!(
                    second.as_ref().is_some_and(|action| *action != Action::Status),
                    "{name}: {machine}, then {other}: {second:?}"
                );
            }
        }
    }
}

#[test]
fn a_region_whose_nodes_were_declared_lost_needs_new_ones() {
    let scene = Scene::seen_by("ap-1", |scene| {
        scene.lose_without_stand_in();
        scene.region("eu").stand_ins.clear();
        scene.region("eu").nodes.clear();
        scene.status.nodes.retain(|node| node.region != "eu");
    });
    let Verdict { degraded, next } = scene.verdict();
    assert!(degraded.contains(&Degradation::RegionLost), "{degraded:?}");
    let next = next.unwrap().to_string();
    assert!(next.contains("nodes of eu") && next.contains("recover --new-node"), "{next}");
}

#[test]
fn an_evacuation_prefers_a_stand_in_that_is_in_service() {
    let mut scene = Scene::seen_by("ap-1", Scene::lose_without_stand_in);
    scene.region("eu").stand_ins.push("ap".to_owned());
    scene.region("eu").stand_in_faults.insert("ap".to_owned(), [StandInFault::NoCopy].into());
    assert_eq!(scene.overview.preferred_stand_in("eu").unwrap().as_str(), "ap");
}

#[test]
fn no_approval_is_advised_that_ends_a_serving_stand_in() {
    let eu = RegionId::new("eu").unwrap();
    for (is_approved, ends_service) in [(false, false), (false, true), (true, false), (true, true)]
    {
        let mut scene = Scene::seen_by("us-1", |scene| {
            scene.lose(LossCause::Silent);
            scene.evacuate(Some("us"));
        });
        let proposal = Proposal {
            id: Fingerprint([0; 32]),
            outgoing: None,
            incoming: None,
            keeping: None,
            stand_ins: StandIns::new(),
            breach: None,
            is_approved,
            is_rejected: false,
            words: Vec::new(),
        };
        let open = OpenAgreement {
            region: eu.clone(),
            subject: Subject::Document,
            proposal: Some(proposal),
            awaited: Some(Awaited::Approval),
            waits_for: [RegionId::new("ap").unwrap()].into(),
            absent: std::collections::BTreeMap::new(),
            fault: None,
            ends_service_of: ends_service.then(|| eu.clone()).into_iter().collect(),
            awaits_only_keeping: false,
            awaited_stand_ins: BTreeSet::new(),
        };
        let mut line = Vec::new();
        write_open(&open, &mut line).unwrap();
        let line = String::from_utf8(line).unwrap();
        assert_eq!(line.contains("exequatur approve"), !ends_service, "{line}");
        scene.overview.agreements.push(open);
        let approval = Action::Approve { region: "eu".to_owned() };
        let expected = if ends_service { Action::StartNodes } else { approval };
        assert_eq!(scene.verdict().next.unwrap().action, expected);
    }
}

#[test]
fn terms_for_records_are_not_called_a_border() {
    let other = RegionId::new("us").unwrap();
    for is_rejected in [false, true] {
        let at_host = OpenAgreement {
            region: other.clone(),
            subject: Subject::Border,
            proposal: None,
            awaited: Some(if is_rejected { Awaited::Rejected } else { Awaited::Approval }),
            waits_for: [other.clone()].into(),
            absent: std::collections::BTreeMap::new(),
            fault: None,
            ends_service_of: BTreeSet::new(),
            awaits_only_keeping: true,
            awaited_stand_ins: BTreeSet::new(),
        };
        let proposal = Proposal {
            id: Fingerprint([0; 32]),
            outgoing: None,
            incoming: None,
            keeping: Some(Keeping::BASIC),
            stand_ins: StandIns::new(),
            breach: None,
            is_approved: false,
            is_rejected,
            words: Vec::new(),
        };
        let at_home = OpenAgreement {
            proposal: Some(proposal),
            awaited: None,
            awaits_only_keeping: false,
            ..at_host.clone()
        };
        for open in [at_host, at_home] {
            let mut line = Vec::new();
            write_open(&open, &mut line).unwrap();
            let line = String::from_utf8(line).unwrap();
            assert!(line.contains("wider terms") && !line.contains("border"), "{line}");
            assert_eq!(line.contains("has rejected"), is_rejected, "{line}");
        }
    }
}

#[test]
fn no_step_is_advised_for_what_is_as_it_should_be() {
    let healthy = Verdict { degraded: Vec::new(), next: None };
    assert_eq!(Scene::seen_by("us-1", |_| {}).verdict(), healthy);
    let stopped_by_drill = Scene::seen_by("eu-1", |scene| {
        *scene.answer("eu-2") = None;
        scene.drill(Drill::LeaderLoss, false);
    });
    assert_eq!(stopped_by_drill.verdict(), healthy);
}

#[test]
fn only_a_replaced_node_is_advised_to_be_removed() {
    let mut scene = Scene::seen_by("eu-1", |scene| *scene.answer("eu-2") = None);
    let old = id("eu-2");
    assert_eq!(describe_node(&old, scene.region("eu")).unwrap(), "does not answer");
    scene.region("eu").absences.insert(old.clone(), Absence::Replaced);
    let text = describe_node(&old, scene.region("eu")).unwrap();
    let command = format!("`exequatur node remove {old} --yes-permanently {old}` in eu");
    assert!(text.ends_with(&command), "{text}");
}

#[test]
fn a_region_whose_nodes_are_removed_is_advised_to_leave() {
    for stand_in in [None, Some("us")] {
        let mut scene = Scene::seen_by("us-1", |_| {});
        scene.evacuate(stand_in);
        scene.region("eu").nodes.clear();
        scene.status.nodes.retain(|node| node.region != "eu");
        scene.status.leader = Some(scene.status.node);
        let step = scene.verdict().next.unwrap().to_string();
        assert!(step.contains("only if it is new or recovered"), "{step}");
        assert!(step.contains("exequatur recover --new-node"), "{step}");
        assert!(step.contains("exequatur region remove eu"), "{step}");
    }
}

#[test]
fn an_apply_is_advised_only_after_all_figures_were_shown() {
    let step = |compared, gap| {
        let mut scene = Scene::seen_by("eu-1", |_| {});
        scene.try_candidate(compared, gap);
        scene.verdict().next.unwrap().to_string()
    };
    assert!(step(63, None).starts_with("exequatur apply"));
    assert!(step(63, Some(FigureGap::Restarted)).starts_with("exequatur apply"));
    assert!(step(0, None).starts_with("exequatur status  (again"));
    assert!(step(63, Some(FigureGap::NotLoaded)).starts_with("exequatur status  (on eu-2 in eu,"));
}

#[test]
fn two_regions_pass_the_gate_and_are_advised_a_tiebreaker() {
    for machine in ["eu-1", "us-1"] {
        let scene = Scene::seen_by(machine, Scene::without_third_region);
        let Verdict { degraded, next } = scene.verdict();
        assert_eq!((degraded, next.unwrap().action), (vec![], Action::InviteTiebreaker));
    }
}

#[test]
fn a_stand_in_degrades_all_regions_only_if_it_should_serve() {
    for (machine, is_stand_in) in [("eu-1", false), ("us-1", true), ("ap-1", false)] {
        let mut scene = Scene::seen_by(machine, |scene| scene.copy(CopyState::Outdated));
        assert_eq!(
            scene.verdict().degraded,
            Vec::from_iter(is_stand_in.then_some(Degradation::StandIn))
        );
        scene.evacuate(Some("us"));
        for fault in [StandInFault::OutdatedCopy, StandInFault::NoCopy, StandInFault::OutOfService]
        {
            scene.stand_in_has(&[fault]);
            assert_eq!(
                scene.verdict().degraded,
                [Degradation::StandInFails],
                "{machine}: {fault:?}"
            );
        }
        scene.stand_in_has(&[]);
        assert_eq!(scene.verdict().degraded, []);
    }
}

#[test]
fn an_evacuation_is_due_if_it_helps_some_users_and_the_stand_in_is_still_not_ready() {
    let mut scene = Scene::seen_by("ap-1", |scene| scene.lose(LossCause::Silent));
    for (fault, due, line) in [
        (
            StandInFault::SomeClientsFail,
            Some("us"),
            "NOT ALL of its users are served (some are, after `exequatur region evacuate eu`)",
        ),
        (StandInFault::NoProvider, None, "NONE of its users are served, because us can use no"),
    ] {
        scene.stand_in_has(&[fault]);
        let overview = &scene.overview;
        let (home, outlook) = Outlook::of_all(overview).next().unwrap();
        assert_eq!(due_evacuation(home, overview).as_deref(), due);
        assert_eq!(overview.is_ready_to_stand_in("us", "eu"), Some(false));
        let said = outlook.describe(home, overview);
        assert!(said.contains(line), "{said}");
    }
}

#[test]
fn a_stand_in_for_some_users_is_preferred_only_to_one_for_none() {
    let mut scene = Scene::seen_by("us-1", |scene| {
        scene.region("eu").stand_ins.push("ap".to_owned());
    });
    for (of_us, of_ap, expected) in [
        (StandInFault::SomeClientsFail, None, "ap"),
        (StandInFault::NoProvider, Some(StandInFault::SomeClientsFail), "ap"),
        (StandInFault::SomeClientsFail, Some(StandInFault::NoCopy), "us"),
    ] {
        scene.stand_in_has(&[of_us]);
        scene.region("eu").stand_in_faults.insert("ap".to_owned(), of_ap.into_iter().collect());
        assert_eq!(scene.overview.preferred_stand_in("eu").unwrap().as_str(), expected);
    }
}

#[test]
fn the_line_of_a_region_says_who_serves_its_users() {
    type Line = (fn(&mut Scene), &'static str);
    let lines: [Line; 9] = [
        (
            |scene| scene.stand_in_has(&[StandInFault::NoQuorum]),
            "if eu is lost: NONE of its users are served, because the ledger has no quorum without eu: a \
             third region is admitted, and gets its vote once its node has joined",
        ),
        (|_| {}, "if eu is lost: us takes over after `exequatur region evacuate eu`"),
        (|scene| scene.automate(15), "if eu is lost: us takes over, automatically after 15 s"),
        (
            |scene| scene.region("eu").stand_ins.clear(),
            "if eu is lost: no region serves its users, because it has no stand-in",
        ),
        (
            Scene::without_third_region,
            "if eu is lost: NONE of its users are served, because the ledger has no quorum without eu: add \
             a third vote with `exequatur region invite NAME --jurisdiction JURISDICTION --tiebreaker`",
        ),
        (
            |scene| {
                scene.evacuate(Some("us"));
                scene.region("eu").is_evacuated_automatically = true;
                scene.arrive("us-1", Some(2), Some(0));
            },
            "eu was evacuated automatically: us serves its users (the last request arrived 2 s ago)",
        ),
        (
            |scene| {
                scene.evacuate(Some("us"));
                scene.copy(CopyState::OlderAccepted);
                scene.arrive("us-1", Some(2), Some(0));
            },
            "eu is out of service: us serves its users (the last request arrived 2 s ago) by an OLDER COPY: \
             the copy of revision 4, which was applied 2 h ago and has what revisions up to 5 have withdrawn",
        ),
        (|scene| scene.evacuate(None), "eu is out of service: no region serves its users"),
        (
            |scene| {
                scene.evacuate(Some("us"));
                scene.region("eu").stand_ins.clear();
            },
            "eu is out of service: no region serves its users",
        ),
    ];
    for (change, expected) in lines {
        let Scene { overview, .. } = Scene::seen_by("us-1", change);
        let (home, outlook) = Outlook::of_all(&overview).next().unwrap();
        assert_eq!(outlook.describe(home, &overview), expected);
    }
}

#[test]
fn a_stand_in_is_said_to_serve_only_while_requests_arrive() {
    for (request, check, says) in [
        (None, None, "NO REQUEST has arrived there since its duty or its nodes began. No check"),
        (None, Some(1), "began. The last check arrived 1 s ago"),
        (Some(121), Some(61), "NO REQUEST has arrived there for 2 min. No check"),
    ] {
        let mut scene = Scene::seen_by("ap-1", |scene| scene.evacuate(Some("us")));
        scene.arrive("us-1", request, check);
        let Scene { status, overview } = scene;
        let (home, outlook) = Outlook::of_all(&overview).next().unwrap();
        assert!(matches!(outlook, Outlook::NotReached { .. }), "{outlook:?}");
        let page = Observation { at: NOW, status, overview: overview.clone() };
        for text in [outlook.describe(home, &overview), page.to_html(NOW, false).unwrap()] {
            assert!(text.contains(says), "{text}");
            assert!(!text.contains("us serves its") && !text.contains("serves them"), "{text}");
        }
    }
}

#[test]
fn the_copy_of_a_revoked_region_is_not_called_ready() {
    let mut scene = Scene::seen_by("ap-1", |scene| scene.evacuate(None));
    scene.region("eu").is_revoked = true;
    let line = describe_region(scene.overview.region("eu").unwrap(), &scene.overview);
    assert!(line.starts_with("out of service; REVOKED;"), "{line}");
    assert!(
        line.ends_with("us has a copy of its files, which an attacker may have written"),
        "{line}"
    );
}

#[test]
fn the_arrivals_of_all_machines_of_a_stand_in_count() {
    let mut scene = Scene::seen_by("ap-1", |scene| scene.evacuate(Some("us")));
    let line = |scene: &Scene| {
        let (home, outlook) = Outlook::of_all(&scene.overview).next().unwrap();
        outlook.describe(home, &scene.overview)
    };
    scene.arrive("us-1", Some(3), None);
    let busy = scene.answer("us-1").clone();
    scene.arrive("us-1", Some(500), Some(1));
    scene.region("us").nodes.insert("second".to_owned(), busy);
    assert!(line(&scene).ends_with("(the last request arrived 3 s ago)"), "{}", line(&scene));
    assert_eq!(scene.overview.arrivals("us", "eu").requests, 14);
    scene.region("us").nodes.insert("second".to_owned(), None);
    assert!(line(&scene).contains("at its machines that answer"), "{}", line(&scene));
}

#[test]
fn home_says_when_a_drill_last_proved_its_balancer() {
    let mut scene = Scene::seen_by("eu-1", |_| {});
    let line = |scene: &Scene| describe_balancer("eu", &scene.overview, NOW).concat();
    let never = line(&scene);
    for part in ["no drill has proved", "config export haproxy", "drill start region-loss"] {
        assert!(never.contains(part), "{never}");
    }
    scene.overview.balancer_proofs.insert("us".to_owned(), UnixTime::from_seconds(400));
    assert!(line(&scene).contains("but no check of a balancer arrives"), "{}", line(&scene));
    scene.arrive("us-1", None, Some(0));
    let proof =
        "a drill last proved that the balancer reaches us at 1970-01-01T00:06:40Z (10 min ago)";
    assert_eq!(line(&scene), proof);
    for (drill, ended_at, note) in [
        ("region-loss", 500, "; a LATER drill ended with `invalid`"),
        ("region-loss", 300, ""),
        ("leader-loss", 500, ""),
    ] {
        scene.overview.last_drill = Some(DrillOutcome {
            ended_at: UnixTime::from_seconds(ended_at),
            drill: drill.to_owned(),
            verdict: "invalid".to_owned(),
            node: String::new(),
            began_at: UnixTime::from_seconds(0),
        });
        assert_eq!(line(&scene), format!("{proof}{note}"));
    }
    assert_eq!(describe_balancer("us", &scene.overview, NOW), [""; 0]);
    let Scene { status, overview } = scene;
    let page = Observation { at: NOW, status, overview }.to_html(NOW, false).unwrap();
    assert!(page.contains(proof), "{page}");
}

#[test]
fn a_stand_in_that_serves_some_users_is_not_called_unready() {
    let line = |fault, is_evacuated: bool| {
        let mut scene = Scene::seen_by("us-1", |_| {});
        scene.stand_in_has(&[fault]);
        if is_evacuated {
            scene.evacuate(Some("us"));
        }
        describe_region(scene.overview.region("eu").unwrap(), &scene.overview)
    };
    let serving = line(StandInFault::SomeClientsFail, true);
    assert!(serving.ends_with("us stands in, but NOT FOR ALL of its users"), "{serving}");
    for unready in
        [line(StandInFault::SomeClientsFail, false), line(StandInFault::NoProvider, true)]
    {
        assert!(unready.ends_with("us is NOT READY to stand in"), "{unready}");
    }
}

#[test]
fn a_waiting_request_and_an_expiring_border_are_warnings_in_text_and_page() {
    let Scene { status, overview } = Scene::seen_by("eu-1", |scene| {
        scene.request(RegionState::Evacuated);
        for (rule, days) in [("soon", 7), ("later", 31)] {
            scene.overview.borders.push(BorderOverview {
                rule: rule.to_owned(),
                from: "eu".to_owned(),
                to: "us".to_owned(),
                claims: Vec::new(),
                purposes: Vec::new(),
                expires: UnixTime::from_seconds(days * 86_400),
                closed: None,
            });
        }
    });
    let request = "an operator of ap has asked to evacuate eu to us: that happens if a second region \
                   agrees within 40 s";
    let border = " from eu to us expires within 7 days, after 1970-01-07";
    let found = warnings(&overview, NOW);
    assert!(found.len() == 2 && found[0] == request && found[1].contains(border), "{found:?}");
    let page = Observation { at: NOW, status, overview }.to_html(NOW, false).unwrap();
    for text in ["Something needs attention", request, border, "if eu is lost: us takes over"] {
        assert!(page.contains(text), "{text} is missing in {page}");
    }
}

#[test]
fn a_stand_in_that_expires_soon_is_a_warning() {
    let end = |(stand_in, days): (&str, u64)| crate::model::StandInEnd {
        home: "eu".to_owned(),
        stand_in: stand_in.to_owned(),
        expires: UnixTime::from_seconds(days * 86_400),
    };
    let stand_in_ends = [("us", 7), ("ap", 31)].map(end).into();
    let found = warnings(&Overview { stand_in_ends, ..Overview::default() }, NOW);
    let expected = "the stand-in us of eu expires within 7 days, after 1970-01-07";
    assert!(found.len() == 1 && found[0].starts_with(expected), "{found:?}");
}

#[test]
fn a_small_cache_is_a_warning_on_every_machine_and_degrades_nothing() {
    let verdict = |scene: &Scene| Verdict::new(&scene.status, &scene.overview, NOW);
    let scene = Scene::seen_by("us-1", |scene| {
        scene.summary("eu-3").is_cache_too_small = true;
        scene.summary("eu-2").is_cache_too_small = true;
    });
    assert_eq!(verdict(&scene), verdict(&Scene::seen_by("us-1", |_| {})));
    let expected = "the cache of tokens is too small on eu-2, eu-3, so it keeps evicting valid tokens: \
                    raise `limits.cache_mib` and the memory limit there and restart the node, or add \
                    machines to eu";
    assert_eq!(warnings(&scene.overview, NOW), [expected]);
    let Scene { status, overview } = scene;
    let page = Observation { at: NOW, status, overview }.to_html(NOW, false).unwrap();
    assert!(page.contains("raise <code>limits.cache_mib</code>"), "{page}");
}

#[test]
fn the_page_shows_the_traffic_of_its_own_machine() {
    let idle = TrafficOverview { window_ms: 6_000, ..TrafficOverview::default() };
    let of_gateway = [
        "<dt>Requests a second</dt><dd>33</dd>",
        "<td>1 %</td><td>≤ 50 µs</td><td>≤ 3.2 ms</td>",
        "<tr><td>20</td><td><code>home_region_elsewhere</code></td><td>verify</td>",
        "<tr class=\"bad\"><td>20</td><td><code>overloaded</code></td><td>unrouted</td>",
        "<dt>Cache hits</dt><dd>97 %</dd>",
        "<dd>2.8 of 224 MiB</dd>",
    ];
    for (traffic, texts) in [
        (None, &["The node has just started"][..]),
        (Some(idle), &["The last 6 s on this machine alone", "<dt>Cache hits</dt><dd>–</dd>"][..]),
        (Some(busy()), &of_gateway[..]),
    ] {
        let Scene { status, overview } = Scene::seen_by("eu-2", |_| {});
        let overview = Overview { traffic, ..overview };
        let page = Observation { at: NOW, status, overview }.to_html(NOW, false).unwrap();
        for text in texts.iter().copied().chain(["Traffic of eu-2"]) {
            assert!(page.contains(text), "{text} is missing in {page}");
        }
    }
}

#[test]
fn the_page_has_ids_only_behind_a_fold() {
    let Scene { status, overview } = Scene::seen_by("eu-1", |scene| {
        let purpose = "access_token".to_owned();
        let key = KeyOverview { purpose, kid: "the-id-of-a-key".to_owned(), rotation_due: None };
        scene.overview.signing_keys.push(key);
    });
    let page = Observation { at: NOW, status, overview }.to_html(NOW, true).unwrap();
    let (shown, folded) = page.split_once("<details>").unwrap();
    for value in ["the-id-of-a-key".to_owned(), id("eu-2")] {
        assert!(folded.contains(&value) && !shown.contains(&value), "{value} in {page}");
    }
}

#[test]
fn the_end_of_provider_sub_is_a_warning_before_and_after() {
    let Scene { overview, .. } = Scene::seen_by("eu-1", |scene| {
        for (resource, days) in [("urn:ended", 0), ("urn:later", 40), ("urn:soon", 7)] {
            let until = UnixTime::from_seconds(days * 86_400 + 1);
            scene.overview.provider_subjects_until.insert(resource.to_owned(), until);
        }
    });
    let found = warnings(&overview, NOW);
    assert_eq!(found.len(), 2, "{found:?}");
    assert!(found[0].contains("urn:ended have had no `provider_sub`"), "{found:?}");
    assert!(found[1].contains("urn:soon expires within 7 days"), "{found:?}");
}

#[test]
fn a_tiebreaker_is_not_said_to_serve_or_to_have_users() {
    let Scene { overview, .. } =
        Scene::seen_by("eu-1", |scene| scene.region("ap").is_tiebreaker = true);
    let line = describe_region(overview.region("ap").unwrap(), &overview);
    assert_eq!(line, "is a tiebreaker; answers from 1 of 1 node");
    assert!(Outlook::of_all(&overview).all(|(home, _)| home.region != "ap"));
}

#[test]
fn one_machine_that_refuses_users_leads_the_status_on_every_machine() {
    for (machine, _) in MACHINES {
        let scene =
            Scene::seen_by(machine, |scene| scene.refuse_users("eu-2", "home_region_unknown"));
        let Verdict { degraded, next } = scene.verdict();
        assert_eq!(degraded, [Degradation::UsersRefused]);
        assert!(next.unwrap().to_string().starts_with("exequatur help home_region_unknown  ("));
        assert!(scene.line_of_eu().starts_with("REFUSES USERS; answers from 3 of 3"));
        let page = scene.html();
        let lead = "<h2>Users of eu are refused</h2>\n<ul><li>eu REFUSES USERS: 9 of 10 recent users on \
                    eu-2, most often with <code>home_region_unknown</code>. The token does not name";
        assert!(page.contains(lead), "{page}");
    }
}

#[test]
fn only_the_region_that_serves_users_reports_their_lockout() {
    let mut scene = Scene::seen_by("ap-1", |scene| scene.refuse_users("us-1", "\u{1b}[2J"));
    assert_eq!(scene.verdict().degraded, []);
    scene.evacuate(Some("us"));
    scene.arrive("us-1", Some(1), Some(1));
    assert_eq!(scene.verdict().degraded, [Degradation::UsersRefused]);
    assert!(scene.line_of_eu().starts_with("out of service, us stands in and REFUSES USERS"));
    let page = scene.html();
    assert!(page.contains("<code>unknown</code>") && !page.contains("[2J"), "{page}");
    assert!(!page.contains("us serves its") && !page.contains("serves them"), "{page}");
}

#[test]
fn a_region_whose_nodes_would_refuse_every_exchange_does_not_serve() {
    for (error_id, degraded) in
        [("clock_apart", &[Degradation::NodeFails][..]), ("region_out_of_service", &[])]
    {
        let mut scene = Scene::seen_by("us-1", |_| {});
        for machine in ["eu-1", "eu-2", "eu-3"] {
            scene.summary(machine).refusal = Some(error_id.to_owned());
        }
        assert!(scene.line_of_eu().starts_with("REFUSES EXCHANGES; "), "{}", scene.line_of_eu());
        assert!(!scene.html().contains("Every region serves"));
        assert_eq!(scene.verdict().degraded, degraded);
    }
}

#[test]
fn a_warning_about_the_revision_in_force_is_shown_and_degrades_nothing() {
    let warning = "a new file may not have what line 7 of the revision in force has";
    let mut scene = Scene::seen_by("eu-1", |_| {});
    scene.status.warnings.push(warning.to_owned());
    assert_eq!(scene.verdict(), Verdict { degraded: Vec::new(), next: None });
    let page = scene.html();
    assert!(page.contains("Something needs attention") && page.contains(warning), "{page}");
}

#[test]
fn a_step_quotes_what_a_shell_would_split() {
    let step = NextStep::here(Action::Return { region: "a; b".to_owned() });
    assert_eq!(step.to_string(), "exequatur region return 'a; b'");
}
