//! What operators and clients have done and seen in a world, with the times.

use std::{collections::BTreeSet, time::Duration};

use exequatur_admin_api::{CallError, Cause};

/// The observations of a world with operators.
#[derive(Clone, Debug, Default)]
pub(in crate::world) struct Journal {
    pub(in crate::world) commands: Vec<Command>,
    pub(in crate::world) rounds: Vec<Round>,
    /// The machines whose node runs, from each time on at which that has changed.
    pub(in crate::world) running: Vec<(Duration, BTreeSet<usize>)>,
    /// The times of the looks that have found no leader with a majority.
    pub(in crate::world) leaderless: Vec<Duration>,
}

/// A command of an operator.
#[derive(Clone, Copy, Debug)]
pub(in crate::world) struct Command {
    pub(in crate::world) deed: Deed,
    /// The region that it is about.
    pub(in crate::world) region: usize,
    /// The region in which it was run.
    pub(in crate::world) by: usize,
    pub(in crate::world) began: Duration,
    /// The time of its end, or [`Duration::MAX`] while it runs.
    pub(in crate::world) ended: Duration,
    pub(in crate::world) exit: Exit,
}

/// What a command is meant to do.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(in crate::world) enum Deed {
    Apply,
    Rollback,
    Approve,
    Evacuate { has_stand_in: bool },
    Return,
    Drill { length: Duration, is_silent: bool },
    RotateKey,
    RevokeKey,
    HandOver,
    RemoveNode,
    RemoveRegion,
}

/// How a command has ended.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(in crate::world) enum Exit {
    /// With the code 0.
    Done,
    /// With the code 4: something waits, or does not work.
    Incomplete,
    /// With the code 3: nothing was done.
    Refused,
    /// By the operator's interruption.
    Interrupted,
    /// With an error, after which it may or may not take effect.
    Unknown,
}

/// One attempt of a client of `region` to get a token, in the region and at its stand-in.
#[derive(Clone, Copy, Debug)]
pub(in crate::world) struct Round {
    pub(in crate::world) region: usize,
    pub(in crate::world) asked: Duration,
    pub(in crate::world) answered: Duration,
    pub(in crate::world) at_home: bool,
    pub(in crate::world) at_stand_in: bool,
}

impl Command {
    /// Returns whether this is an apply in `region` that has not ended.
    pub(super) fn is_applying(&self, region: usize) -> bool {
        matches!(self.deed, Deed::Apply | Deed::Rollback)
            && self.region == region
            && self.ended == Duration::MAX
    }
}

impl Deed {
    /// Returns the name in traces and summaries.
    pub(in crate::world) const fn name(self) -> &'static str {
        match self {
            Self::Apply => "apply",
            Self::Rollback => "rollback",
            Self::Approve => "approval",
            Self::Evacuate { .. } => "evacuation",
            Self::Return => "return",
            Self::Drill { is_silent: false, .. } => "drill",
            Self::Drill { is_silent: true, .. } => "silent drill",
            Self::RotateKey => "key rotated",
            Self::RevokeKey => "key ended",
            Self::HandOver => "hand-over",
            Self::RemoveNode => "node removed",
            Self::RemoveRegion => "removal of a region",
        }
    }
}

impl Exit {
    pub(super) fn from_error(error: &CallError) -> Self {
        match error.cause() {
            Some(Cause::Pending) => Self::Incomplete,
            Some(Cause::Refused) => Self::Refused,
            Some(_) | None => Self::Unknown,
        }
    }
}

impl Round {
    pub(in crate::world) const fn is_served(&self) -> bool {
        self.at_home || self.at_stand_in
    }
}
