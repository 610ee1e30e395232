//! Guarantees: claims that never leave some jurisdictions, whatever else the files say.
//!
//! A guarantee holds in two ways. A change that would [break](Breach) one is refused. And because a
//! breach can also come from another region or from a recovery, which cannot be refused, the compilation
//! closes each exit that has one: no policy that a node serves has a breach.
//!
//! That leaves changes that make a guarantee say less, or give its claims to a party whose place no file
//! declares. [`weakenings`] finds them, and they need the consent of the role `privacy`.

mod closing;
#[cfg(test)]
mod recipients_test;
mod rule;
mod spelling;
#[cfg(test)]
mod spelling_test;
#[cfg(test)]
mod tests;
mod weakening;

pub(crate) use closing::close;
pub(crate) use rule::claims_of_classes;
pub use rule::{Breach, Guarantee, breaches, recorded_guarantees};
pub(crate) use spelling::KnownClaims;
pub use weakening::{lacking_guarantees, new_breaches, weakenings};
