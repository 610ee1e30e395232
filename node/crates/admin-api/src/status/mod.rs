//! Judges and describes the state of a federation, for `exequatur status` and the status page.

mod degradation;
mod drawing;
mod lockout;
mod next;
mod outlook;
mod page;
mod step;
#[cfg(test)]
mod tests;
pub mod text;
mod traffic;
mod verdict;

pub use self::{
    degradation::Degradation,
    lockout::Lockout,
    outlook::{Outlook, due_evacuation},
    page::Observation,
    step::{Action, NextStep, Place},
    traffic::TrafficWindow,
    verdict::Verdict,
};
