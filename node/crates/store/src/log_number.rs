//! A [`LogId`] as 16 hexadecimal digits, because many readers of JSON round numbers above 2^53.

use exequatur_core::fixed::FixedBytes;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::LogId;

/// The number of an audit log.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(transparent)]
pub struct LogNumber(FixedBytes<8>);

impl From<LogId> for LogNumber {
    fn from(log: LogId) -> Self {
        Self(FixedBytes(log.0.to_be_bytes()))
    }
}

impl From<LogNumber> for LogId {
    fn from(LogNumber(bytes): LogNumber) -> Self {
        Self(u64::from_be_bytes(bytes.0))
    }
}
