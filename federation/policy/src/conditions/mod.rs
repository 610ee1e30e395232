//! Conditions: Cedar policies that see the situation of a request and restrict its token.
//!
//! A condition grants nothing. It refuses a request, shortens the lifetime of the token, removes
//! scopes, or requires a stronger login. Only `forbid` policies are accepted, and their annotations
//! set the [`Effect`]. A request is also refused if a policy cannot be evaluated, for example
//! because it reads an attribute that the request does not have, or a claim that is unreadable.
//!
//! The policies are parsed once. They are checked against a schema that contains the names of the
//! region's configuration, so that a misspelt name is an error of the file. Evaluation is a pure
//! function of [`Facts`].

mod cedar;
mod effect;
mod facts;
mod policies;
mod reads;
mod vocabulary;

pub use effect::Effect;
pub use facts::{CallerAddress, Facts, LoginFacts, Principal, RequestedTarget};
pub use policies::{ConditionError, ConditionPolicy, Conditions};
pub(crate) use policies::{Finding, Source, Weight};
pub(crate) use reads::FleetingFact;
pub(crate) use vocabulary::{AttributeType, Vocabulary};

#[cfg(test)]
mod tests;
