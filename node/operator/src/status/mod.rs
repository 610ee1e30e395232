//! Judges and describes the state of a federation, for `exequatur status` and the status page.

mod condition;
mod drawing;
mod next;
mod page;
pub mod text;

pub use self::{condition::Condition, next::next_command, page::Observation};
