//! Reads the parts of a request, and writes responses. Nothing here uses the state of the region.

pub(crate) mod answer;
pub(crate) mod certificates;
pub(crate) mod credentials;
pub(crate) mod error_response;
pub mod form;
pub(crate) mod refused;
pub mod request_id;
