//! Tests of the token endpoint.

mod interrupted;
mod refresh;
mod trial;
