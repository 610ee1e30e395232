//! Judges and describes the state of a federation, for `exequatur status` and the status page.

mod condition;
mod drawing;
mod next;
mod page;
mod step;
pub mod text;
mod verdict;

pub use self::{
    condition::Condition,
    page::Observation,
    step::{Action, NextStep, Place},
    verdict::Verdict,
};
