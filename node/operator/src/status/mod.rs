//! Judges and describes the state of a federation, for `exequatur status` and the status page.

mod condition;
mod next;
pub mod text;

pub use self::{condition::Condition, next::next_command};
