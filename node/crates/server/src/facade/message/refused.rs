//! The result of a refused request, before it is recorded and rendered.

use std::error::Error;

use exequatur_core::refusal::{self, Refusal, RefusalId};
use exequatur_platform::{error_chain::with_causes, rate::RetryAfter};

/// A refused request.
#[derive(Clone, Debug)]
pub(crate) struct RequestRefusal {
    pub(crate) refusal: Refusal,
    pub(crate) retry_after_seconds: Option<u32>,
    /// The fault that caused the refusal. It is logged once, not for each request.
    pub(crate) fault: Option<String>,
}

impl RequestRefusal {
    /// Refuses a request that may succeed after this number of seconds.
    pub(crate) fn until(id: RefusalId, seconds: u32) -> Self {
        Self { retry_after_seconds: Some(seconds), ..id.into() }
    }

    /// Refuses a request because of a fault of the node or of a part that it needs.
    pub(crate) fn because(id: RefusalId, fault: &(dyn Error + 'static)) -> Self {
        Self { fault: Some(with_causes(fault)), ..id.into() }
    }

    /// Refuses a request that has exceeded a rate limit.
    pub(crate) fn after(id: RefusalId, wait: RetryAfter) -> Self {
        Self::until(id, u32::try_from(wait.seconds).unwrap_or(u32::MAX))
    }
}

/// Returns a function for `map_err` that refuses a request with `internal_fault`, because the node
/// could not do a `step`, such as "encode the answer".
///
/// The remedy of that id sends the operator to the log with the request id. So the error becomes
/// the cause of the refusal, which is logged with that id; a [fault](RequestRefusal::fault) would
/// be logged without it. The error's text must contain no value of the request.
pub(crate) fn internal_fault<E: Error + 'static>(step: &'static str) -> impl FnOnce(E) -> Refusal {
    move |error| refusal::INTERNAL_FAULT.because(format!("cannot {step}: {}", with_causes(&error)))
}

impl From<RefusalId> for RequestRefusal {
    fn from(id: RefusalId) -> Self {
        Refusal::from(id).into()
    }
}

impl From<Refusal> for RequestRefusal {
    fn from(refusal: Refusal) -> Self {
        Self { refusal, retry_after_seconds: None, fault: None }
    }
}
