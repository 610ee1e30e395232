//! The time and the randomness of the test issuer. Only the work in a [`Scope`] gets random bytes
//! from the seed. Background tasks use the machine's, so that their timing changes no token.

use std::{cell::Cell, sync::Arc, time::Duration};

use exequatur_core::time::{Moment, Ttl, UnixTime};
use exequatur_platform::{
    clock::Clock,
    entropy::{Entropy, EntropyError},
    seams::Seams,
};
use exequatur_verify::jose::sha256;

/// The time since the machine started, at least. An isolated region may have lost the others up to
/// a day ago, and a machine of a pipeline has often just started.
const UPTIME: Duration = Duration::from_secs(2 * 86_400);

tokio::task_local! {
    static SCOPE: Scope;
}

/// A piece of work whose random bytes follow from the seed.
pub(super) struct Scope {
    key: [u8; 32],
    /// The number of blocks that were drawn.
    drawn: Cell<u64>,
    /// The time by which the clock is behind.
    behind: Ttl,
}

impl Scope {
    /// Creates a scope. Its random bytes depend on the seed and the label.
    pub(super) fn new(seed: u64, label: &str) -> Self {
        let key = sha256(format!("exequatur-dev test-issuer {seed} {label}").as_bytes());
        Self { key, drawn: Cell::new(0), behind: Ttl::default() }
    }

    /// Sets the clock back for the work in this scope.
    pub(super) fn with_clock_behind(self, behind: Ttl) -> Self {
        Self { behind, ..self }
    }

    /// Runs a function in this scope.
    #[cfg(test)]
    fn run<T>(self, work: impl FnOnce() -> T) -> T {
        SCOPE.sync_scope(self, work)
    }

    /// Runs a future in this scope, but not the tasks that it spawns.
    pub(super) async fn run_async<F: Future>(self, work: F) -> F::Output {
        SCOPE.scope(self, work).await
    }

    fn fill(&self, bytes: &mut [u8]) {
        for chunk in bytes.chunks_mut(self.key.len()) {
            let number = self.drawn.get();
            self.drawn.set(number.wrapping_add(1));
            let block = sha256(&[self.key.as_slice(), &number.to_be_bytes()].concat());
            chunk.iter_mut().zip(block).for_each(|(byte, random)| *byte = random);
        }
    }
}

/// Returns the interfaces of a test issuer on this machine. If `at` is given, its clock stands
/// still.
pub(super) fn seams(machine: &Seams, at: Option<UnixTime>) -> Seams {
    Seams {
        clock: Arc::new(TestClock { machine: Arc::clone(&machine.clock), at }),
        entropy: Arc::new(SeededEntropy(Arc::clone(&machine.entropy))),
        blocking: Arc::clone(&machine.blocking),
    }
}

/// The machine's randomness, except for the work in a [`Scope`].
struct SeededEntropy(Arc<dyn Entropy>);

impl Entropy for SeededEntropy {
    fn fill(&self, bytes: &mut [u8]) -> Result<(), EntropyError> {
        match SCOPE.try_with(|scope| scope.fill(bytes)) {
            Ok(()) => Ok(()),
            Err(_) => self.0.fill(bytes),
        }
    }
}

struct TestClock {
    machine: Arc<dyn Clock>,
    at: Option<UnixTime>,
}

impl Clock for TestClock {
    fn now(&self) -> UnixTime {
        let now = self.at.unwrap_or_else(|| self.machine.now());
        SCOPE.try_with(|scope| now.minus(scope.behind)).unwrap_or(now)
    }

    fn monotonic(&self) -> Duration {
        // Deadlines and rate limits need a clock that runs.
        self.machine.monotonic()
    }

    fn moment(&self) -> Moment {
        match self.at {
            Some(at) => Moment { boottime: UPTIME, wall: Duration::from_secs(at.seconds()) },
            None => {
                let Moment { boottime, wall } = self.machine.moment();
                Moment { boottime: boottime + UPTIME, wall }
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use exequatur_platform::entropy::draw;

    use super::*;

    fn random_bytes(seams: &Seams) -> [u8; 40] {
        draw(seams.entropy.as_ref()).unwrap()
    }

    #[tokio::test]
    async fn random_values_depend_only_on_seed_and_label() {
        let seams = seams(&Seams::system(), None);
        let of = |seed, label| Scope::new(seed, label).run(|| random_bytes(&seams));
        let first = of(7, "a");
        assert_eq!(Scope::new(7, "a").run_async(async { random_bytes(&seams) }).await, first);
        for other in [of(8, "a"), of(7, "b"), random_bytes(&seams), random_bytes(&seams)] {
            assert_ne!(other, first);
        }
        let twice = Scope::new(7, "a").run(|| [random_bytes(&seams), random_bytes(&seams)]);
        assert_eq!(twice[0], first);
        assert_ne!(twice[1], first);
    }

    #[test]
    fn clock_is_fixed_and_offset_within_a_scope() {
        let at = UnixTime::from_seconds(1_800_000_000);
        let seams = seams(&Seams::system(), Some(at));
        assert_eq!((seams.clock.now(), seams.clock.moment().unix_time()), (at, at));
        let hour = Ttl::from_seconds(3_600);
        let behind = Scope::new(1, "").with_clock_behind(hour).run(|| seams.clock.now());
        assert_eq!(behind, at.minus(hour));
    }
}
