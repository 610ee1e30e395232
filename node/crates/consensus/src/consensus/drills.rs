//! Announces this region's drills, and keeps this node silent in one.

use std::time::Duration;

use exequatur_core::time::Ttl;
use exequatur_ledger::{
    AnnounceDrill, Command, Objection,
    drill::{DrillPlan, Obstacle},
};

use super::{Consensus, control::ControlError};

/// The time that the announced end is later than the planned one: the clock has only whole seconds, and
/// the leader stops a second after the beginning of its drill.
const END_MARGIN: Ttl = Ttl::from_seconds(2);

impl Consensus {
    /// Tells all regions that a drill begins on this node. It does nothing for a drill that they do not
    /// notice.
    ///
    /// # Errors
    /// The ledger does not answer, or another drill runs.
    pub async fn announce_drill(&self, plan: &DrillPlan) -> Result<(), ControlError> {
        let Some(kind) = plan.announced_as() else { return Ok(()) };
        let until = self.clock.now().plus(plan.length).plus(END_MARGIN);
        let drill = AnnounceDrill { kind, node: self.own.node, until, is_over: false };
        match self.decide(Command::AnnounceDrill(drill)).await {
            Err(ControlError::Refused(Objection::Conflict)) => {
                Err(ControlError::Obstacle(Obstacle::OtherDrill))
            }
            result => result,
        }
    }

    /// Tells all regions that a drill of this region has ended.
    ///
    /// # Errors
    /// The ledger does not answer.
    pub async fn announce_end(&self, drill: AnnounceDrill) -> Result<(), ControlError> {
        self.decide(Command::AnnounceDrill(AnnounceDrill { is_over: true, ..drill })).await
    }

    /// Lets this node exchange nothing with other regions for this time, except its own questions to a
    /// stand-in. Zero ends the silence.
    pub fn keep_silent(&self, time: Duration) {
        self.silence.keep_for(time);
    }

    /// Returns whether a drill keeps this node silent. It then hears no other region.
    #[must_use]
    pub fn is_silent_in_drill(&self) -> bool {
        self.silence.is_kept()
    }
}
