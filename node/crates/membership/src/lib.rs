//! A node's membership in its federation: its identity, the founding of a ledger, the joining of
//! machines and regions, changes of the federation document, and recovery in a new epoch.
//!
//! The rules are in `exequatur_ledger`, and Raft is in `exequatur_consensus`. This crate applies them to
//! a node's configuration, directory, database and key store.

mod cluster;
mod cluster_error;
mod configured;
mod consensus_settings;
pub mod database_lock;
mod default_places;
mod document_follower;
mod folders;
mod founding;
mod health_exchange;
mod identity;
mod identity_history;
mod key_store;
mod known_regions;
mod leaving;
mod losses;
mod machine;
#[cfg(debug_assertions)]
mod mutants;
mod new_region;
mod node_files;
mod proposals;
mod registry;
mod rehearsal;
mod secrets;

pub use cluster::{
    CONSENSUS_MAX, ClusterPart, FoundNode, HAND_OVER_MAX, NextEpoch, PeerPort, RecoverError,
    Startability, Survivor, ViewParts, check_peer_certificate, examine_node, follow_epoch,
    retire_node, retired_directory,
};
pub use cluster_error::{ClusterError, ClusterFault};
pub use configured::{
    LoadedConfig, RegionSource, Sources, address_in_environment, admin_socket, first_error,
    location, log_binding, read_file, read_public_file, read_text, resolve,
};
pub use consensus_settings::{genesis_settings, peer_regions};
pub use default_places::place_installed;
pub use document_follower::{DocumentFollower, KnownDocument, KnownDocuments};
pub use folders::{Folders, SharedFolder, real_path};
pub use founding::{
    FoundingGuard, InitialiseError, InitialisedNode, check_unused_ledger, has_database,
    initialise_node, take_database,
};
pub use health_exchange::HealthExchange;
pub use identity::{
    IdentityError, InitialisedIdentity, Membership, OpenIdentity, initialise_identity, node_id,
    open_identity, open_identity_with, with_own_identity,
};
pub use identity_history::IdentityKeysNote;
pub use key_store::{KeyStoreConfig, open_key_store, open_running_key_store};
pub use leaving::leave;
pub use losses::loss_parts;
pub use machine::{Connected, MemberMachine, PeerLinks};
pub use new_region::{Joining, NewRegionFault};
pub use node_files::{KEY_SETS_FILE, SavedDocumentError, saved_document};
pub use proposals::{OwnConfiguration, RequiredProposals};
pub use registry::{RegisterError, Registry, addresses, own_address, registrations};
pub use rehearsal::{RehearsalError, check_isolation, check_rehearsal, mark_rehearsal};
pub use secrets::{SecretsError, StoredSecrets};
