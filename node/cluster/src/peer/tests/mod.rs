//! Tests with real TLS on loopback: which nodes are accepted, and what happens when certificates
//! change.

mod asserted;
mod greeting;
mod identity;
mod inquiry;
mod reload;
mod tls;
mod wire;
