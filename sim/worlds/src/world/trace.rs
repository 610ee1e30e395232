//! The trace of a world, line by line. Two runs of one seed write the same trace.

use std::{collections::BTreeMap, fmt, sync::Mutex, time::Duration};

use exequatur_core::fixed::FixedBytes;
use exequatur_verify::jose::sha256;

use super::{invariants::Invariant, lock, time};

/// The trace of one world.
#[derive(Debug, Default)]
pub(crate) struct Trace(Mutex<Lines>);

#[derive(Debug, Default)]
struct Lines {
    text: String,
    violations: Vec<Violation>,
    operations: BTreeMap<&'static str, u64>,
    faults: BTreeMap<&'static str, u64>,
}

/// An invariant that did not hold.
#[derive(Clone, Debug)]
pub(crate) struct Violation {
    /// The invariant's id, as in the documentation.
    pub(crate) invariant: &'static str,
    /// Seconds since the world began.
    pub(crate) at: f64,
    /// The observation.
    pub(crate) seen: String,
}

impl Trace {
    fn with<T>(&self, change: impl FnOnce(&mut Lines) -> T) -> T {
        change(&mut lock(&self.0))
    }

    /// Records an event at the given time of the world.
    pub(crate) fn note_at(&self, at: Duration, what: fmt::Arguments<'_>) {
        self.with(|lines| lines.text.push_str(&format!("{:>10.4}  {what}\n", at.as_secs_f64())));
    }

    /// Records an event at the current time of the world.
    pub(crate) fn note(&self, what: fmt::Arguments<'_>) {
        self.note_at(time::elapsed(), what);
    }

    /// Records a violation of an invariant.
    pub(crate) fn violated(&self, invariant: &Invariant, at: Duration, seen: String) {
        let invariant = invariant.id;
        self.note_at(at, format_args!("VIOLATION {invariant}: {seen}"));
        let at = at.as_secs_f64();
        self.with(|lines| lines.violations.push(Violation { invariant, at, seen }));
    }

    /// Counts an operation or a result.
    pub(crate) fn count(&self, what: &'static str) {
        self.with(|lines| *lines.operations.entry(what).or_default() += 1);
    }

    pub(crate) fn count_fault(&self, what: &'static str) {
        self.with(|lines| *lines.faults.entry(what).or_default() += 1);
    }

    /// Returns the text of the trace.
    pub(crate) fn text(&self) -> String {
        self.with(|lines| lines.text.clone())
    }

    pub(crate) fn violations(&self) -> Vec<Violation> {
        self.with(|lines| lines.violations.clone())
    }

    /// Returns the number of operations and results, by name.
    pub(crate) fn operations(&self) -> BTreeMap<&'static str, u64> {
        self.with(|lines| lines.operations.clone())
    }

    /// Returns the number of faults, by name.
    pub(crate) fn faults(&self) -> BTreeMap<&'static str, u64> {
        self.with(|lines| lines.faults.clone())
    }

    /// Returns the SHA-256 digest of the text, in hexadecimal.
    pub(crate) fn digest(&self) -> String {
        self.with(|lines| FixedBytes(sha256(lines.text.as_bytes())).to_string())
    }
}
