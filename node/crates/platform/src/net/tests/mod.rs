//! Tests of the server loop on loopback sockets, mostly with raw bytes.

mod drain;
mod harness;
mod http2;
mod malformed;
mod slow;
mod streaming;
mod tls;
