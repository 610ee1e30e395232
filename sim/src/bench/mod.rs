//! Benchmarks of a real region: the release binary runs on one core, and the load generator on
//! another. Throughput is compared with the floor, which is measured in the same run.
//!
//! The machine is shared and noisy: windows of floor and node alternate, and a row is the median of
//! its windows. Nothing here is a test, and no test depends on a number from here.

mod chains;
pub(crate) mod exchange;
pub(crate) mod floor;
pub(crate) mod pin;
pub(crate) mod regions;

mod disk;
pub(crate) mod driven;
pub(crate) mod error;
pub(crate) mod federation;
mod histogram;
pub(crate) mod issuer;
pub(crate) mod keys;
mod leader;
pub(crate) mod load;
pub(crate) mod network;
mod policies;
pub(crate) mod program;
mod region;
pub(crate) mod report;
pub(crate) mod request;
pub(crate) mod response;
mod rows;
mod site;
mod slots;
mod softhsm;
pub(crate) mod wan;

pub(crate) use exequatur_dev::kit::key;

/// Maximum length of a window, in seconds. Tokens are minted before a window starts, and an hour of
/// them would fill the memory.
pub(crate) const SECONDS_MAX: i64 = 60;
