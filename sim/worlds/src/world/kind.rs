//! The kinds of worlds: which regions and machines they have, and what happens in them.

use std::time::Duration;

use clap::ValueEnum as _;
use rand::{RngExt as _, rngs::SmallRng};

use super::{
    LONG_TICK, TICK,
    faults::{self, Fault, PlannedFault},
    operations::Incident,
    region::Layout,
    sites::{Site, sites},
    survivors,
};

/// The time at which a region starts that joins in the world, in milliseconds.
const JOINS_MS: (u64, u64) = (2_000, 9_000);

/// A kind of world. Each seed is another world of its kind.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, clap::ValueEnum)]
pub(crate) enum Kind {
    /// Three, five or seven regions under random faults.
    #[default]
    Faults,
    /// The same, and the global provider reports logouts.
    Logouts,
    /// Three regions that stand in for each other, under random faults and in drills.
    Drills,
    /// The first of three regions claims further users, which the last one rejects. That region then
    /// runs drills.
    ChangeRejected,
    /// One region on a single machine, under random faults.
    OneMachine,
    /// One region with three machines, under random faults.
    OneRegion,
    /// Two regions, of which the first one decides, under random faults.
    TwoRegions,
    /// A third region joins while the second one is cut off, and machines may lose power.
    NewRegion,
    /// One to three regions whose databases lose their last commits and turn read-only, also while
    /// nodes crash. Clients present single-use values again.
    DatabaseFailovers,
    /// After each failover of a database, one of three machines reaches the new primary late. The others
    /// meanwhile accept the single-use values that it had accepted.
    LateMachine,
    /// The only voter of a region loses the database, and another machine continues the region.
    /// There are no clients.
    MachineReplaced,
    /// For a few seconds, every leader claims wrong times in the name of other regions.
    LyingLeader,
    /// The HSMs of all regions hang, and one leader after the other is cut off.
    HungHsms,
    /// A leader writes after it was cut off, and the others replace its entries. There are no
    /// clients.
    DeposedLeader,
    /// Three of five regions are lost permanently. The operators of both survivors try to recover
    /// the federation. There are no clients.
    MajorityLost,
    /// Operators change, evacuate and drill two or three regions, under random faults and long losses.
    Operators,
    /// The same, and a region loses its database, its key store or its machines permanently. Operators make
    /// backups, and recover it.
    Losses,
    /// Clients and services know only the address of a region with two balancers and two stand-ins, through
    /// several failovers and until their windows have ended.
    OneAddress,
    /// The same with one failover. The world then waits for 21 minutes or more, until the region signs with a key
    /// from after each window.
    KeyAfterWindow,
    /// A region guarantees that some claims never leave the EU. Operators try to send them abroad by every
    /// path, under random faults and long losses.
    Guarantees,
    /// An operator applies changes in a region that is evacuated.
    ApplyWhileEvacuated,
    /// The first of two regions is lost, if `status` says that its stand-in is ready.
    DeciderLost,
    /// A user logs out after the loss of a region, and before its evacuation.
    LogoutInGap,
    /// The leader's region cuts its link to another region, and asks for that region's evacuation.
    OneSidedEvacuation,
    /// An evacuation is refused, and the region later stops for half a minute.
    ForgottenRequest,
    /// An operator evacuates a region that stands in for another one.
    StandInEvacuated,
    /// An evacuated region removes a client while it does not reach its stand-in, whose operator then accepts
    /// the older copy.
    CopyNotDelivered,
    /// A user logs out in a region that is cut off. That region is then lost, and evacuated.
    LogoutCutOff,
    /// The link between the leader's region and another one breaks. The third region reaches both.
    BrokenLink,
    /// Operators remove one of three regions.
    RegionRemoved,
}

/// The properties of a kind of world.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Traits {
    /// `true` if the provider reports logouts to the regions.
    pub(super) logs_out: bool,
    /// `true` if operators also take regions out of service.
    pub(super) evacuates: bool,
    /// `true` if clients use the stand-ins, and operators often begin drills.
    pub(super) has_stand_ins: bool,
    /// `true` if there are no clients, and operators only follow orders.
    pub(super) is_quiet: bool,
    /// `true` if a majority of the voters is always connected.
    pub(super) has_majority: bool,
    /// `true` if there are witnesses, and no fault disturbs them towards the end.
    pub(super) has_witnesses: bool,
    /// `true` if users may be unable to log in again for a long time after a logout.
    pub(super) locks_out: bool,
    /// `true` if the second machine continues the region when the first one loses the database.
    pub(super) replaces: bool,
    /// `true` if databases lose commits, and clients present single-use values again.
    pub(super) fails_over: bool,
    /// `true` if the first region claims further users.
    pub(super) claims_users: bool,
    /// `true` if the operator of the last region rejects every change of the federation document.
    pub(super) rejects_changes: bool,
    /// `true` if a region loses something permanently, and operators stop nodes to recover it.
    pub(super) recovers: bool,
    /// `true` if clients use the first region's balancers, and one operator causes all faults.
    pub(super) has_balancers: bool,
    /// `true` if the world lasts until keys have been rotated after each failover.
    pub(super) awaits_rotation: bool,
    /// `true` if the first region gives a guarantee, which operators try to break.
    pub(super) has_guarantees: bool,
}

impl Traits {
    /// Returns the duration of one step of the simulation.
    pub(super) const fn tick(self) -> Duration {
        if self.has_balancers || self.has_guarantees { LONG_TICK } else { TICK }
    }
}

impl Kind {
    /// Returns the name on the command line.
    pub(crate) fn name(self) -> String {
        self.to_possible_value().map(|value| value.get_name().to_owned()).unwrap_or_default()
    }

    /// Returns the regions in the order in which these worlds use them.
    pub(crate) fn sites(self) -> &'static [Site] {
        sites(self.traits().has_guarantees)
    }

    /// Returns the fixed sequence of faults and commands, if the kind has one.
    pub(super) fn incident(self) -> Option<Incident> {
        let all = [
            (Self::ApplyWhileEvacuated, Incident::ApplyWhileEvacuated),
            (Self::DeciderLost, Incident::DeciderLost),
            (Self::LogoutInGap, Incident::LogoutInGap),
            (Self::OneSidedEvacuation, Incident::OneSidedEvacuation),
            (Self::ForgottenRequest, Incident::ForgottenRequest),
            (Self::StandInEvacuated, Incident::StandInEvacuated),
            (Self::CopyNotDelivered, Incident::CopyNotDelivered),
            (Self::LogoutCutOff, Incident::LogoutCutOff),
            (Self::BrokenLink, Incident::BrokenLink),
            (Self::RegionRemoved, Incident::RegionRemoved),
        ];
        all.into_iter().find(|(kind, _)| *kind == self).map(|(_, incident)| incident)
    }

    pub(super) fn traits(self) -> Traits {
        Traits {
            logs_out: matches!(self, Self::Logouts | Self::Operators | Self::Losses),
            evacuates: matches!(
                self,
                Self::Faults | Self::Logouts | Self::Drills | Self::ChangeRejected
            ),
            has_stand_ins: matches!(
                self,
                Self::Drills | Self::ChangeRejected | Self::Operators | Self::Losses
            ) || self.incident().is_some(),
            is_quiet: matches!(self, Self::DeposedLeader | Self::MachineReplaced),
            has_majority: matches!(self, Self::HungHsms),
            has_witnesses: matches!(self, Self::LyingLeader),
            locks_out: matches!(self, Self::LyingLeader),
            replaces: matches!(self, Self::MachineReplaced),
            claims_users: matches!(self, Self::NewRegion | Self::ChangeRejected),
            rejects_changes: matches!(self, Self::ChangeRejected),
            fails_over: matches!(self, Self::DatabaseFailovers | Self::LateMachine),
            recovers: matches!(self, Self::Losses),
            has_balancers: matches!(self, Self::OneAddress | Self::KeyAfterWindow),
            awaits_rotation: matches!(self, Self::KeyAfterWindow),
            has_guarantees: matches!(self, Self::Guarantees),
        }
    }

    /// Draws the regions of a world and their machines.
    pub(super) fn layout(self, draws: &mut SmallRng) -> Layout {
        match self {
            Self::Faults | Self::Logouts => {
                let regions = match draws.random_range(0..10_u32) {
                    0..7 => 3,
                    7..9 => 5,
                    _ => 7,
                };
                // The other regions join later.
                let joined = if regions > 3 && draws.random() { regions - 2 } else { regions };
                Layout { stand_ins: true, ..Layout::new(regions, joined) }
            }
            Self::Drills | Self::ChangeRejected => Layout { stand_ins: true, ..Layout::new(3, 3) },
            Self::OneMachine => Layout::new(1, 1),
            Self::OneRegion => Layout { machines: 3, updated: true, ..Layout::new(1, 1) },
            Self::TwoRegions => {
                let machines = if draws.random() { 3 } else { 1 };
                // In one world of two, the second region joins later.
                let joined = draws.random_range(1..=2);
                Layout { machines, updated: true, ..Layout::new(2, joined) }
            }
            Self::NewRegion => Layout::new(3, 2),
            Self::DatabaseFailovers => {
                let layout = match draws.random_range(0..6_u32) {
                    0 => Layout::new(1, 1),
                    1 => Layout { machines: 3, ..Layout::new(1, 1) },
                    2 => Layout::new(3, 3),
                    _ => Layout { machines: 3, ..Layout::new(2, 2) },
                };
                Layout { standbys: true, ..layout }
            }
            // A region without others issues no refresh tokens.
            Self::LateMachine => Layout { machines: 3, standbys: true, ..Layout::new(2, 2) },
            Self::MachineReplaced => Layout { machines: 2, spares: true, ..Layout::new(1, 1) },
            Self::HungHsms => Layout { hsms: true, ..Layout::new(3, 3) },
            Self::LyingLeader | Self::DeposedLeader => Layout::new(3, 3),
            Self::MajorityLost => Layout::new(survivors::REGIONS, survivors::REGIONS),
            Self::Operators => {
                let (regions, has_tiebreaker) = match draws.random_range(0..10_u32) {
                    0..6 => (3, false),
                    6..9 => (2, true),
                    _ => (2, false),
                };
                // A world costs in proportion to its machines.
                let mut draw_machines = || if draws.random_ratio(1, 4) { 3 } else { 1 };
                let machines = draw_machines();
                let stand_in_machines = draw_machines();
                let fails_over = draws.random();
                Layout {
                    machines,
                    stand_in_machines,
                    has_tiebreaker,
                    fails_over,
                    ..with_operators(regions)
                }
            }
            Self::Losses => {
                let layout = Self::Operators.layout(draws);
                // A new node needs a quorum without its region.
                Layout { has_tiebreaker: layout.regions == 2, standbys: true, ..layout }
            }
            Self::OneAddress | Self::KeyAfterWindow => {
                let mut draw_machines = || if draws.random_ratio(1, 5) { 3 } else { 1 };
                let machines = draw_machines();
                // A long world is costly enough without further machines of the stand-in.
                let stand_in_machines = if self == Self::OneAddress { draw_machines() } else { 1 };
                Layout {
                    machines,
                    stand_in_machines,
                    stand_ins: true,
                    fails_over: true,
                    standbys: true,
                    has_balancers: true,
                    ..Layout::new(3, 3)
                }
            }
            Self::Guarantees => Layout { has_guarantees: true, ..Layout::new(3, 3) },
            Self::DeciderLost => with_operators(2),
            Self::ApplyWhileEvacuated
            | Self::LogoutInGap
            | Self::OneSidedEvacuation
            | Self::ForgottenRequest
            | Self::StandInEvacuated
            | Self::CopyNotDelivered
            | Self::LogoutCutOff
            | Self::BrokenLink
            | Self::RegionRemoved => with_operators(3),
        }
    }

    /// Draws the time at which a region starts that joins in the world.
    pub(super) fn joins_at(self, draws: &mut SmallRng) -> Duration {
        if self == Self::NewRegion {
            return faults::CALM;
        }
        Duration::from_millis(draws.random_range(JOINS_MS.0..JOINS_MS.1))
    }

    /// Returns the faults of a world, ordered by their start.
    pub(super) fn faults(self, seed: u64, layout: Layout, until: Duration) -> Vec<PlannedFault> {
        let machines = layout.homes().count();
        match self {
            // A key is used only after every region has acknowledged it. A region that joins while
            // another is lost would wait for the lost one.
            Self::Faults => faults::plan(seed, machines, until, layout.joined == layout.regions),
            Self::Logouts | Self::Drills => faults::plan(seed, machines, until, false),
            Self::OneMachine | Self::OneRegion | Self::TwoRegions => {
                let mut planned = faults::plan(seed, machines, until, false);
                // With fewer than three regions, nothing shows which clock is wrong.
                planned.retain(|planned| !matches!(planned.fault, Fault::Clock { .. }));
                planned.retain(|planned| machines > 1 || !planned.fault.affects_links());
                planned
            }
            Self::NewRegion => faults::new_region(seed, machines, until),
            Self::DatabaseFailovers => faults::failovers(seed, machines, until),
            Self::LateMachine => faults::late_machine(seed, layout, until),
            Self::MachineReplaced => faults::database_cut(seed, until),
            Self::LyingLeader => faults::lying_leader_faults(machines, until),
            Self::HungHsms => faults::hung_hsms(machines, until),
            Self::DeposedLeader => faults::deposed_leader(seed, machines, until),
            Self::Operators => faults::losses(seed, layout, until),
            Self::Losses | Self::Guarantees => faults::around_recovery(seed, layout, until),
            // These worlds cause their faults while they run, and drills need none.
            Self::MajorityLost
            | Self::OneAddress
            | Self::KeyAfterWindow
            | Self::ChangeRejected
            | Self::ApplyWhileEvacuated
            | Self::DeciderLost
            | Self::LogoutInGap
            | Self::OneSidedEvacuation
            | Self::ForgottenRequest
            | Self::StandInEvacuated
            | Self::CopyNotDelivered
            | Self::LogoutCutOff
            | Self::BrokenLink
            | Self::RegionRemoved => Vec::new(),
        }
    }
}

/// Returns regions that operators change, and that stand in for each other.
const fn with_operators(regions: usize) -> Layout {
    Layout { stand_ins: true, has_operators: true, ..Layout::new(regions, regions) }
}
