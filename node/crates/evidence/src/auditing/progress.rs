//! Reports the progress of long steps. The caller decides whether and how it is drawn.

use indicatif::ProgressBar;

/// Creates the display of a step. Each function gets the step's name, such as `verifying`.
#[derive(Clone, Copy)]
pub struct Progress {
    /// For a step that sets its length later.
    pub bar: fn(&'static str) -> ProgressBar,
    /// For a step of unknown length.
    pub spinner: fn(&'static str) -> ProgressBar,
}

impl Progress {
    pub(crate) fn bar(self, doing: &'static str) -> ProgressBar {
        (self.bar)(doing)
    }

    pub(crate) fn spinner(self, doing: &'static str) -> ProgressBar {
        (self.spinner)(doing)
    }
}
