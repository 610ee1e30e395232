//! Tests of the dispatcher, the listeners and the client, with a small API of their own.

mod audit;
mod authorities;
mod hostile;
mod lab;
mod requests;
mod roles;
