//! One module for each grant type, with what only this grant checks and issues.

pub(crate) mod border_grant;
pub(crate) mod border_redemption;
pub(crate) mod call;
pub(crate) mod client_credentials;
pub(crate) mod identity_assertion;
pub(crate) mod refresh_token;
pub(crate) mod token_exchange;

pub use call::{RegionalSubject, RequestedCall};
