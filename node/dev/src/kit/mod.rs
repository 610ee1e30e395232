//! Starts real regions on one machine, for the demo and the test issuer. The laboratory in
//! `sim/lab` builds on this kit, and has what only tests, drills and benchmarks need.
//!
//! A [`RegionFile`] describes a region, and a [`Node`] is its directory with the program that runs
//! there. [`form`] makes nodes a federation with the commands that operators use. A [`Process`] ends
//! when its value is dropped. A [`Balancer`] keeps a region's address through a failover.
//!
//! All functions block. An async caller uses `spawn_blocking` or `block_in_place`.

mod balancer;
mod certificate;
mod error;
mod federation;
mod gateway;
mod http;
mod issuer;
pub mod key;
mod node;
mod process;
mod region_file;
mod relay;
mod server;
mod service;
mod softhsm;
mod wait;

pub use self::{
    balancer::{Balancer, BalancerOptions, HomeNode, routing},
    certificate::{Authority, CertifiedKey},
    error::KitError,
    federation::{JoinRequest, Leader, apply_all, approve_all, form, invite, wait_for_leader},
    http::{blocking_http_client, http_client},
    issuer::{AUDIENCE, GlobalIssuer, PARTY},
    node::{Node, REGION_FILE, create_directory, write_private},
    process::{Output, Process, find_program, output, program_directory, run},
    region_file::{EU_WEST, REGIONS, Region, RegionFile},
    softhsm::{SOFTHSM2_CONF, Slot},
    wait::{PATIENCE, wait_for},
};
pub(crate) use self::{
    gateway::{Gateway, GatewayOptions, GatewayRoute},
    service::{Service, ServiceOptions},
};
