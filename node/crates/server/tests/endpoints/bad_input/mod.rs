//! Tables of bad input. Each line of a table is one request to a real node: its status, error and
//! error id, what must not be in the answer, and what must be in the audit log. RFC 6749, 7009,
//! 7515, 7519, 7523, 7662, 8693, 8725, 9701; Token Status List draft -21.

mod actors;
mod attested_clients;
mod calls;
mod client_authentication;
mod client_certificates;
mod database;
mod exchange_parameters;
mod forgeries;
mod gateways;
mod http;
mod identity_assertions;
mod introspection;
mod leavers;
mod logouts;
mod newest_claims;
mod opaque_subjects;
mod outside_servers;
mod provider_subjects;
mod requests;
mod revocation;
mod security_events;
mod sessions;
mod status_lists;
mod stored_tokens;
mod subject_keys;
mod token_answers;
