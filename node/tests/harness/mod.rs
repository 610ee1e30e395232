//! What tests of the program have in common: its files, other programs, and regions.

pub(crate) mod admin_api;
pub(crate) mod files;
pub(crate) mod markdown;
pub(crate) mod postgres;
pub(crate) mod process;
pub(crate) mod programs;
pub(crate) mod proxy;
pub(crate) mod region;
pub(crate) mod repository;
pub(crate) mod site;
pub(crate) mod softhsm;
pub(crate) mod tokens;
pub(crate) mod vault;
