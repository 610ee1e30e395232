//! Takes regions out of service and brings them back, for drills.

use exequatur_core::region::{RegionId, RegionNumber};
use exequatur_ledger::{Command, SetRegionState};

use super::{
    Consensus,
    control::{ControlError, RegionChange},
};

impl Consensus {
    /// Takes this node's region out of service for a drill, or brings it back. Another region's
    /// agreement to the return [follows by itself](exequatur_ledger::Ledger::due_in_failover).
    pub async fn set_region(&self, change: &RegionChange) -> Result<(), ControlError> {
        let region = self.region_number(&change.region)?;
        let state = change.state;
        let stand_in = change.stand_in.as_ref().map(|name| self.region_number(name)).transpose()?;
        let ledger = self.ledger();
        if let (Some(number), Some(name)) = (stand_in, &change.stand_in)
            && !ledger.stand_ins(region).any(|declared| declared == number)
        {
            let region = change.region.clone();
            let stand_in = name.clone();
            return Err(ControlError::NoStandIn { region, stand_in });
        }
        self.decide(Command::SetRegionState(SetRegionState { region, state, stand_in })).await?;
        // A repeated request of the same region still waits for another region.
        let now = self.ledger().region(region).map(|row| (row.state, row.stand_in));
        if now == Some((state, stand_in)) { Ok(()) } else { Err(ControlError::Pending) }
    }

    /// Returns the number of a region in the federation.
    ///
    /// # Errors
    /// The federation has no region with this name.
    pub fn region_number(&self, name: &RegionId) -> Result<RegionNumber, ControlError> {
        let number = self.map.regions.number(name);
        number.ok_or_else(|| ControlError::UnknownRegion(name.clone()))
    }
}
