//! The parts of the machine that a simulator replaces in every module.

use std::sync::Arc;

use crate::{
    blocking::{BlockingExecutor, BlockingPool},
    clock::{Clock, SystemClock},
    entropy::{Entropy, SystemEntropy},
};

/// The clock, the randomness and the executor that all parts of a node use. A simulator replaces
/// them, and the `Machine` of a node.
#[derive(Clone)]
pub struct Seams {
    /// The clock.
    pub clock: Arc<dyn Clock>,
    /// The source of randomness.
    pub entropy: Arc<dyn Entropy>,
    /// Runs blocking work.
    pub blocking: Arc<dyn BlockingExecutor>,
}

impl Seams {
    /// Returns the interfaces of this machine.
    #[must_use]
    pub fn system() -> Self {
        Self::with_clock(Arc::new(SystemClock::start()))
    }

    /// Returns the interfaces of this machine, with another clock.
    #[must_use]
    pub fn with_clock(clock: Arc<dyn Clock>) -> Self {
        Self {
            clock,
            entropy: Arc::new(SystemEntropy::default()),
            blocking: Arc::new(BlockingPool),
        }
    }
}
