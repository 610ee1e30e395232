//! Tests the decisions of a region through the public interface. Policies are compiled from
//! configuration files, and tokens are signed as providers sign them.

#![expect(
    clippy::indexing_slicing,
    clippy::panic,
    clippy::unwrap_used,
    reason = "a step of a test that fails should fail the test"
)]

mod decisions {
    mod attested_clients;
    mod authorization_details;
    mod borders;
    mod bound;
    mod cached_subject;
    mod calls;
    mod client_authentication;
    mod comparison;
    mod conditions;
    mod contacts;
    mod delivery;
    mod exchange_actors;
    mod exchange_home_region;
    mod exchange_presets;
    mod exchange_scopes;
    mod exchange_subjects;
    mod exchange_targets;
    mod exchange_tenants;
    mod flows;
    mod freshness;
    mod gateways;
    mod identity_assertions;
    mod introspected_subjects;
    mod introspection;
    mod jobs;
    #[expect(dead_code, reason = "the ledger's own tests need more of it")]
    #[path = "../../../ledger/tests/ledger/world.rs"]
    mod ledger;
    mod logout;
    mod outside_servers;
    mod own_tokens;
    mod properties;
    mod provider_subjects;
    mod reach;
    mod recorded_tokens;
    mod records;
    mod refresh;
    mod refusals;
    mod revocation;
    mod revocation_check;
    mod sealed;
    mod second_border;
    mod service_formats;
    mod shapes;
    mod stand_in;
    mod unreadable;
    mod view;
    mod world;
}
