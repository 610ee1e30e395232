//! Decides the end of a log that no node writes any more.
//!
//! An end without a loss lets a verifier call a period complete. So it needs proof, and every doubt
//! counts as a loss.

use exequatur_core::time::UnixTime;

use crate::{Gap, LogEnd, ORDER_MARGIN, StopCause, StoppedLog};

/// What a node has found of a [`StoppedLog`], after it has shut out the log's writer.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct EndEvidence {
    /// The log.
    pub stopped: StoppedLog,
    /// The number of its anchored records.
    pub anchored: u64,
    /// The time of its last anchored record, or of an earlier one, if that record is proven.
    pub anchored_until: Option<UnixTime>,
    /// How the database's end of the log compares with the anchor.
    pub tail: Tail,
    /// True if its row names a loss, or shows that its writer has missed a failover. The row has no
    /// HMAC for that, so false proves nothing.
    pub row_shows_loss: bool,
    /// The loss in the proven first record of the log that continues it.
    pub gap: Option<Gap>,
    /// The time of the region's last recovery, if the database may have lost commits before it.
    pub recovered_at: Option<UnixTime>,
    /// The node's time.
    pub now: UnixTime,
}

/// The end of a log in the database.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Tail {
    /// It is missing, empty, not authentic, or does not continue the anchor.
    Unproven,
    /// It is authentic, and is the anchor. The last record is proven, unless it was deleted.
    Anchored,
    /// It is authentic, and is proven to continue the anchor.
    Longer {
        /// The time of its last record.
        until: UnixTime,
    },
}

/// The next step towards the end of a log.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum EndStep {
    /// The log that continues it is about to get its first record.
    Wait,
    /// Anchor the records that follow the anchor, and look again.
    AnchorTail,
    /// Save the checkpoint of the anchor, and declare this end.
    Declare(LogEnd),
}

impl EndEvidence {
    /// Returns the next step.
    #[must_use]
    pub fn next_step(&self) -> EndStep {
        let Self { stopped, now, .. } = *self;
        if let StopCause::Continued { by: Some(_), since } = stopped.cause
            && self.gap.is_none()
            && (since..since.plus(ORDER_MARGIN)).contains(&now)
        {
            return EndStep::Wait;
        }
        if let Tail::Longer { until } = self.tail
            && self.is_unbroken_until(until)
        {
            return EndStep::AnchorTail;
        }
        if self.is_whole() {
            let until = self.anchored_until.unwrap_or(now).plus(ORDER_MARGIN);
            return EndStep::Declare(LogEnd { records: self.anchored, until, lost_from: None });
        }
        // A record is at most the margin older than one before it.
        let lost_from =
            self.anchored_until.map_or(stopped.began_after, |at| at.minus(ORDER_MARGIN));
        let last = self.gap.map_or(now, |gap| gap.lost_until);
        let until = last.max(self.anchored_until.unwrap_or_default()).plus(ORDER_MARGIN);
        let lost_from = Some(lost_from.min(until));
        EndStep::Declare(LogEnd { records: self.anchored, until, lost_from })
    }

    /// Returns whether no record is lost before the one with this time. A halted node writes some
    /// events behind a loss. Under a checkpoint, they would prove a period that lacks tokens.
    fn is_unbroken_until(&self, time: UnixTime) -> bool {
        match self.stopped.cause {
            StopCause::Continued { .. } => {
                self.gap.is_some_and(|gap| time <= gap.lost_from.plus(ORDER_MARGIN))
            }
            StopCause::Removed => !self.stopped.has_loss && !self.row_shows_loss,
            StopCause::Disowned => false,
        }
    }

    fn is_whole(&self) -> bool {
        let may_be_restored = self
            .recovered_at
            .is_some_and(|recovered_at| self.anchored_until.is_none_or(|at| at <= recovered_at));
        self.stopped.cause == StopCause::Removed
            && self.tail == Tail::Anchored
            && self.anchored >= self.stopped.seen
            && !(self.stopped.has_loss || self.row_shows_loss || may_be_restored)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::LossCause;

    const fn at(seconds: u64) -> UnixTime {
        UnixTime::from_seconds(seconds)
    }

    const STOPPED: StoppedLog = StoppedLog {
        log: 2,
        cause: StopCause::Removed,
        has_loss: false,
        seen: 0,
        began_after: at(100),
    };
    const WHOLE: EndEvidence = EndEvidence {
        stopped: STOPPED,
        anchored: 7,
        anchored_until: Some(at(500)),
        tail: Tail::Anchored,
        row_shows_loss: false,
        gap: None,
        recovered_at: None,
        now: at(900),
    };
    const LONGER: Tail = Tail::Longer { until: at(510) };

    fn end(until: u64, lost_from: Option<u64>) -> EndStep {
        EndStep::Declare(LogEnd { records: 7, until: at(until), lost_from: lost_from.map(at) })
    }

    #[test]
    fn the_log_of_a_removed_node_is_whole_only_without_any_doubt() {
        let lost = end(920, Some(480));
        let recorded = StoppedLog { has_loss: true, ..STOPPED };
        let disowned = StoppedLog { cause: StopCause::Disowned, ..STOPPED };
        for (evidence, expected) in [
            (WHOLE, end(520, None)),
            (EndEvidence { anchored_until: None, ..WHOLE }, end(920, None)),
            (EndEvidence { recovered_at: Some(at(499)), ..WHOLE }, end(520, None)),
            (EndEvidence { tail: LONGER, ..WHOLE }, EndStep::AnchorTail),
            (EndEvidence { tail: Tail::Unproven, ..WHOLE }, lost),
            (EndEvidence { row_shows_loss: true, ..WHOLE }, lost),
            (EndEvidence { row_shows_loss: true, tail: LONGER, ..WHOLE }, lost),
            (EndEvidence { stopped: recorded, ..WHOLE }, lost),
            (EndEvidence { stopped: recorded, tail: LONGER, ..WHOLE }, lost),
            (EndEvidence { stopped: StoppedLog { seen: 8, ..STOPPED }, ..WHOLE }, lost),
            (EndEvidence { recovered_at: Some(at(500)), ..WHOLE }, lost),
            (EndEvidence { stopped: disowned, ..WHOLE }, lost),
            (EndEvidence { stopped: disowned, tail: LONGER, ..WHOLE }, lost),
            (
                EndEvidence { tail: Tail::Unproven, anchored_until: None, ..WHOLE },
                end(920, Some(100)),
            ),
        ] {
            assert_eq!(evidence.next_step(), expected, "{evidence:?}");
        }
    }

    #[test]
    fn a_continued_log_ends_with_its_recorded_loss() {
        let cause = StopCause::Continued { by: Some(3), since: at(800) };
        let unread = EndEvidence { stopped: StoppedLog { cause, ..STOPPED }, ..WHOLE };
        let gap = Gap {
            cause: LossCause::Failover,
            lost_records: 0,
            lost_from: at(500),
            lost_until: at(600),
        };
        let read = EndEvidence { gap: Some(gap), ..unread };
        for (evidence, expected) in [
            (read, end(620, Some(480))),
            (EndEvidence { tail: LONGER, ..read }, EndStep::AnchorTail),
            // The node wrote that record while it was halted.
            (EndEvidence { tail: Tail::Longer { until: at(590) }, ..read }, end(620, Some(480))),
            (EndEvidence { now: at(819), ..unread }, EndStep::Wait),
            (EndEvidence { tail: LONGER, ..unread }, end(920, Some(480))),
        ] {
            assert_eq!(evidence.next_step(), expected, "{evidence:?}");
        }
    }
}
