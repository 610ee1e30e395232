//! The realm of the benchmark, in the form of Keycloak's admin API.

use exequatur_dev::kit::{AUDIENCE, REGIONS};
use exequatur_lab::services::{AUTHORIZED_PARTY, SCOPE};
use serde_json::{Value, json};

pub(super) const NAME: &str = "bench";
/// The client that Keycloak's exchange issues tokens for.
pub(super) const SERVICE: &str = "orders";
/// The client with which a region asks about users.
pub(super) const USER_READER: &str = "user-reader";
/// The lifetime of tokens and sessions, in seconds. It is far longer than a run.
const LIFETIME: u32 = 4 * 3_600;

pub(super) fn user_name(number: u16) -> String {
    format!("person-{number}")
}

/// Returns a realm in which `secret` is the secret of each client and the password of each user.
pub(super) fn representation(users: u16, secret: &str) -> Value {
    let mut users: Vec<Value> = (0..users).map(|number| user(number, secret)).collect();
    users.push(json!({
        "username": format!("service-account-{USER_READER}"),
        "enabled": true,
        "serviceAccountClientId": USER_READER,
        "clientRoles": { "realm-management": ["view-users"] },
    }));
    json!({
        "realm": NAME,
        "enabled": true,
        // A region records each exchange, so Keycloak does too.
        "eventsEnabled": true,
        "accessTokenLifespan": LIFETIME,
        "ssoSessionIdleTimeout": LIFETIME,
        // Logins are not measured, and Argon2 would add to Keycloak's memory.
        "passwordPolicy": "hashAlgorithm(pbkdf2-sha256) and hashIterations(1)",
        // Without this attribute, `clientScopes` replaces the built-in scopes.
        "attributes": { "CreateDefaultClientScopes": "true" },
        "clientScopes": [{ "name": SCOPE, "protocol": "openid-connect" }],
        "clients": clients(secret),
        "users": users,
    })
}

fn user(number: u16, password: &str) -> Value {
    let name = user_name(number);
    json!({
        "username": name,
        "enabled": true,
        "email": format!("{name}@example.com"),
        "firstName": "Person",
        "lastName": "of a benchmark",
        "realmRoles": [format!("default-roles-{NAME}")],
        "credentials": [{ "type": "password", "value": password }],
    })
}

fn clients(secret: &str) -> Value {
    let region = json!({
        "name": "region",
        "protocol": "openid-connect",
        "protocolMapper": "oidc-hardcoded-claim-mapper",
        "config": {
            "claim.name": "region",
            "claim.value": REGIONS[0].name,
            "access.token.claim": "true",
        },
    });
    let application = json!({
        "clientId": AUTHORIZED_PARTY,
        "secret": secret,
        "directAccessGrantsEnabled": true,
        "defaultClientScopes": ["acr", "basic", "email", "profile", "roles", SCOPE],
        "protocolMappers": [audience_mapper(AUDIENCE), region],
    });
    // Like a regional token, the new token has one audience, and no roles or names.
    let exchanger = json!({
        "clientId": AUDIENCE,
        "secret": secret,
        "fullScopeAllowed": false,
        "defaultClientScopes": ["basic", "email"],
        "optionalClientScopes": [SCOPE],
        "protocolMappers": [audience_mapper(SERVICE)],
        "attributes": {
            "standard.token.exchange.enabled": "true",
            "access.token.signed.response.alg": "ES256",
        },
    });
    let reader =
        json!({ "clientId": USER_READER, "secret": secret, "serviceAccountsEnabled": true });
    json!([application, exchanger, reader, { "clientId": SERVICE }])
}

fn audience_mapper(client: &str) -> Value {
    json!({
        "name": "audience",
        "protocol": "openid-connect",
        "protocolMapper": "oidc-audience-mapper",
        "config": { "included.client.audience": client, "access.token.claim": "true" },
    })
}
