//! Tests with real TLS on loopback: which nodes are accepted, and what happens when certificates
//! change.

mod asserted;
mod greeting;
mod identity;
mod inquiry;
mod key_exchange;
mod reload;
mod tls;
mod wire;
