//! The messages and stubs that are generated from `proto/peer.proto`.
#![expect(
    unreachable_pub,
    unused_qualifications,
    unnameable_types,
    clippy::allow_attributes,
    clippy::allow_attributes_without_reason,
    reason = "generated code"
)]

include!("../../../proto/peer.rs");
