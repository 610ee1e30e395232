//! Power failures at exact steps of a node, and nodes with injected defects
//! (`exequatur_platform::failpoints`).

use std::{
    collections::HashMap,
    sync::{
        Arc, Mutex,
        atomic::{AtomicBool, Ordering},
    },
};

use exequatur_platform::failpoints::{EARLIER_BUILD, LEADER_LIES, MUTANTS, SNAPSHOTS_OFTEN};
use tokio::runtime::{Handle, Id};

use super::{WorldError, lock, region::Region};

/// The line on standard error from which on a world runs with its mutant. It is written at once, because a
/// world that panics or hangs has no summary.
const MUTANT_IS_ACTIVE: &str = "the mutant is active";

/// The action at a point.
const INSTEAD: &str = "return";

/// Assigns runtimes to machines, because a point does not know the machine that has reached it.
#[derive(Debug, Default)]
pub(crate) struct Steps {
    machines: Mutex<HashMap<Id, usize>>,
    /// Regions whose power has failed and whose machine is still to be stopped.
    struck: Mutex<Vec<PowerFailure>>,
}

/// A region whose power has failed.
#[derive(Clone, Copy, Debug)]
pub(crate) struct PowerFailure {
    pub(crate) region: usize,
    /// `true` if the region restarts soon. Otherwise it restarts when the fault ends.
    pub(crate) soon: bool,
}

impl Steps {
    /// Registers the current runtime as that of a region's machine.
    pub(crate) fn register_runtime(&self, region: usize) {
        lock(&self.machines).insert(Handle::current().id(), region);
    }

    fn here(&self) -> Option<usize> {
        let here = Handle::try_current().ok()?.id();
        lock(&self.machines).get(&here).copied()
    }

    /// Makes the power of a region fail when its node next reaches `step`.
    pub(crate) fn arm(
        self: &Arc<Self>,
        step: &str,
        place: usize,
        region: &Arc<Region>,
        soon: bool,
    ) -> Result<(), WorldError> {
        let steps = Arc::clone(self);
        let region = Arc::clone(region);
        let done = AtomicBool::new(false);
        fail::cfg_callback(step, move || {
            if steps.here() == Some(place) && !done.swap(true, Ordering::Relaxed) {
                // The machine continues until the end of this step of the simulation, but its
                // writes are lost.
                region.disk.cut_power_after(0);
                lock(&steps.struck).push(PowerFailure { region: place, soon });
            }
        })
        .map_err(WorldError::Prepared)
    }

    /// Removes the power failure from a step.
    pub(crate) fn disarm(step: &str) {
        fail::remove(step);
    }

    /// Returns the regions whose power has failed since the last call.
    pub(crate) fn take_power_failures(&self) -> Vec<PowerFailure> {
        std::mem::take(&mut lock(&self.struck))
    }
}

/// Injects a defect into every node. The federation is formed without it, so that an invariant
/// detects it.
pub(crate) fn break_all(mutant: Option<&str>) -> Result<(), WorldError> {
    let Some(mutant) = mutant else { return Ok(()) };
    if MUTANTS.iter().all(|(name, _)| *name != mutant) {
        return Err(WorldError::Prepared(format!(
            "unknown mutant `{mutant}`: see `exequatur-sim mutants --list`"
        )));
    }
    fail::cfg(mutant, INSTEAD).map_err(WorldError::Prepared)?;
    eprintln!("{MUTANT_IS_ACTIVE}");
    Ok(())
}

/// Makes every leader claim wrong times, or right ones again.
pub(crate) fn set_lying(lies: bool) -> Result<(), WorldError> {
    switch(LEADER_LIES, lies)
}

/// Makes every node report an earlier version, or its own again.
pub(crate) fn set_earlier_build(is_earlier: bool) -> Result<(), WorldError> {
    switch(EARLIER_BUILD, is_earlier)
}

fn switch(point: &str, is_on: bool) -> Result<(), WorldError> {
    if is_on {
        return fail::cfg(point, INSTEAD).map_err(WorldError::Prepared);
    }
    fail::remove(point);
    Ok(())
}

/// Makes every node take snapshots very often.
pub(crate) fn snapshots_often() -> Result<(), WorldError> {
    fail::cfg(SNAPSHOTS_OFTEN, INSTEAD).map_err(WorldError::Prepared)
}
