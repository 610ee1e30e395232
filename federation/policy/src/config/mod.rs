//! Compiles the TOML configuration into a [`RegionPolicy`](crate::region_policy::RegionPolicy) and the
//! node's settings, and reports all errors of a file at once.
//!
//! Each table is one struct, next to the code that compiles it. The JSON Schema derives from these
//! structs. A file is parsed with the location of every value, compared with the schema (unknown
//! keys, missing keys, types), deserialized, compiled table by table, and then checked across
//! tables. This module opens no files: the caller passes the texts, and a closure that reads the
//! files named in the configuration.
//!
//! The modules import in one direction, each from those before it in this list:
//!
//! 1. What tables are made of: `diagnostic`, `scalar`, `schema` and `key`.
//! 2. The tables, such as `listen` and `client`. Each gets its own keys, not the whole file.
//! 3. `tables` and `region_file`, which collect them, and `documents`, which adds the teams' files.
//! 4. The checks across tables, such as `references`, and the walks that follow the schema, such as
//!    `values`.
//! 5. `region` and `compile`, which run the steps in order.

mod action;
mod archive;
mod auth_table;
mod aws;
mod aws_kms;
mod border;
mod call_graph;
mod calls;
mod canonical;
mod check;
mod claim;
mod client;
mod client_auth;
mod cluster;
mod compile;
mod compiled;
mod condition;
mod copy;
mod database;
mod diagnostic;
mod documents;
mod excerpt;
mod exits;
mod explain;
mod failover;
mod federation;
mod files;
mod folders;
mod freshness;
mod gateway;
mod home_region;
mod issuer_name;
mod key;
mod legal_basis;
mod lifetime;
mod listen;
mod locate;
mod machine;
mod misspellings;
mod named_file;
mod nesting;
mod never;
mod node;
mod ownership;
mod periods;
mod preset;
mod profile;
mod provider;
mod provider_files;
mod provider_ids;
mod provider_keys;
#[cfg(test)]
mod provider_openness_test;
mod provider_subjects;
mod provider_table;
#[cfg(test)]
mod provider_test;
mod proxy;
mod public_issuer;
mod published;
mod quasi;
mod references;
mod region;
mod region_file;
mod replacement;
mod resource;
mod roles;
mod route;
mod scalar;
mod schema;
mod secret;
mod security_events;
mod served_copy;
mod settings;
mod shared_rules;
mod sizes;
mod stand_in;
mod tables;
mod team_files;
mod team_rights;
mod team_table;
#[cfg(test)]
mod teams_test;
mod tiebreaker;
mod transit;
mod transmitter;
mod uri;
mod user_api;
mod values;
mod whole_file;
mod withdrawal;
mod workload;
mod workload_checks;

pub use crate::values::{ChangedValue, ConfigValues};
pub use aws::AwsCredentialsSetting;
pub use cluster::address_fault;
pub use compile::{cluster_settings, compile, compile_in_force};
pub use compiled::CompiledConfig;
pub use copy::StandInCopy;
pub use diagnostic::{Diagnostic, FILE_BYTES_MAX, Precedents, Severity, SourceFile};
pub use documents::ClientSource;
pub use explain::{KeyDoc, explain, keys};
pub use locate::{ValueFinding, locate};
pub use machine::{
    ConfigPart, MergeError, RevisionLines, add_guarantees, keep_guarantees, keep_roles,
    machine_keys, sets_machine_limits, with_limits_table, with_machine_settings,
};
pub use named_file::NamedFile;
pub use nesting::{TooDeep, check_nesting};
pub use periods::{KeptPeriods, keep_longer_periods, period_text};
pub use preset::{
    account_claims, owner_claim, preset_for_claims, preset_for_issuer, preset_for_token,
};
pub use provider_files::{InvitedRules, invited_rules, provider_files};
pub(crate) use provider_subjects::DEFAULT_SECTOR;
pub use region_file::region_schema;
pub use scalar::FileContent;
pub use secret::{SecretHashError, parse_secret_hash, secret_hash_text};
pub use served_copy::ServedCopy;
pub use settings::{
    Admin, ArchiveContent, ArchiveTarget, Audit, AuditArchive, AuditStream, AwsKms, Bucket,
    BucketFlaw, ClusterSettings, Encryption, EndpointLimits, FolderSettings, KeyLocation,
    KeyStoreSettings, Keys, Listen, NodeSettings, OnLoss, OperationsHosts, ProviderFetch,
    ProviderIntrospection, ProxySettings, StatusLists, StoreEngine, StoreSettings, StreamFormat,
    StreamTarget, TlsFiles, Transit, TransitAuth, Transport,
};
pub use shared_rules::{shared_rules, with_users};
pub use stand_in::StandInRule;
pub use team_files::is_team_file;

#[cfg(test)]
#[path = "compile_test.rs"]
pub(crate) mod tests;
