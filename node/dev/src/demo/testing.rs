//! Sample results for tests of the output. No process runs.

use std::{path::Path, time::Duration};

use exequatur_platform::{entropy::SystemEntropy, seams::Seams};
use exequatur_policy::residency::{ClaimOutcome, DropCause, Step};
use http::StatusCode;
use serde_json::{Map, Value, json};

use super::{
    border::Border,
    commands::Commands,
    configuration::{BILLING_API, ORDERS_API, SITES, SecretHashes, Tables},
    federation::{AgreedState, Failover, LogoutEntry},
    files::{self, Layout, Surroundings},
    journey::{Audit, Endpoints, Exchange, Journey, RefusalResponse, VerifiedRegionalToken},
    propagation::Spread,
    stage::StoryResult,
    stolen::KeyReplacement,
};
use crate::{directory::DemoDirectory, kit::Authority};

pub(crate) fn seams() -> Seams {
    Seams::system()
}

/// Writes the files of all regions, as they are before `exequatur init`. The story's region is the
/// first.
pub(crate) fn written(outer: &Path, plain_http: bool) -> Vec<Layout> {
    let above = DemoDirectory::prepare(Some(outer), &SystemEntropy::default()).unwrap();
    let hash = format!("sha256:{}:{}", "A".repeat(22), "A".repeat(43));
    let secret_hashes = SecretHashes { gateway: &hash, introspector: &hash };
    for id in [ORDERS_API, BILLING_API] {
        files::new_key_client(&above, id).unwrap();
    }
    let provider = "http://127.0.0.1:1/realms/global";
    let authority = (!plain_http).then(|| Authority::new("an authority").unwrap());
    let program = Path::new("/usr/bin/exequatur");
    let authority = authority.as_ref();
    let around = Surroundings { program, provider, authority, hsm: false };
    let tables = |site| Tables { site, shared: above.path(), secret_hashes };
    let nodes = SITES.map(|site| files::write_tables(tables(site), around).unwrap());
    nodes.iter().map(Layout::new).collect()
}

pub(crate) fn layout() -> Layout {
    Layout {
        site: SITES[0],
        config: "/tmp/exequatur-demo-0123456789abcdef/eu-central/region.toml".into(),
        authority: Some("/tmp/exequatur-demo-0123456789abcdef/ca.pem".into()),
        issuer: "https://localhost:40001/eu-central".to_owned(),
    }
}

/// Returns the commands that the demo prints for a journey.
pub(crate) fn commands<'a>(journey: &'a Journey, layout: &'a Layout) -> Commands<'a> {
    Commands {
        directory: Path::new("/tmp/exequatur-demo-0123456789abcdef"),
        layout,
        endpoints: &journey.endpoints,
        mint_url: "http://127.0.0.1:40000/realms/global/mint",
        executable: Path::new("/usr/bin/exequatur"),
        error_id: &journey.refused.error_id,
    }
}

pub(crate) fn journey() -> Journey {
    let at = |path: &str| format!("https://localhost:40001/eu-central{path}");
    Journey {
        endpoints: Endpoints {
            token: at("/token"),
            introspection: at("/introspect"),
            revocation: at("/revoke"),
            jwks: at("/jwks"),
        },
        global_claims: object(&json!({
            "iss": "http://127.0.0.1:40000/realms/global",
            "sid": "4vLq0mUSxJrM7oyG2vCkGA",
            "email": "demo.person@example.com",
            "phone_number": "+493023125000",
            "realm_access": { "roles": ["reader", "offline_access"] },
        })),
        steps: vec![
            step("/realm_access/roles", Some((38, "map")), Ok("roles")),
            step("/email", Some((50, "coarsen to email-domain")), Ok("email_domain")),
            step("/name", Some((62, "drop")), Err(DropCause::ByRule)),
            step("/iss", None, Err(DropCause::Protocol)),
            step("/phone_number", None, Err(DropCause::NoRule)),
            step("/sid", None, Err(DropCause::Protocol)),
        ],
        exchange: Exchange {
            access_token: "eyJhbGciOiJFUzI1NiJ9.e30.c2ln".to_owned(),
            issued_token_type: "urn:ietf:params:oauth:token-type:access_token".to_owned(),
            token_type: "Bearer".to_owned(),
            expires_in: 300,
            scope: "orders:read".to_owned(),
            took: Duration::from_micros(2417),
        },
        regional: VerifiedRegionalToken {
            claims: object(&json!({
                "iss": at(""),
                "sub": "b0HkUqHZ3zW6Jb1Z8mJmC3mXyPqk9o2nYkq3f1hV0aE",
                "roles": ["reader"],
                "email_domain": "example.com",
            })),
            kid: "NzbLsXh8uDCcd-6MNwXF4W_7noWXFZAfHkxZsRGC9Xs".to_owned(),
            algorithm: "ES256",
        },
        before: object(&json!({ "active": true, "scope": "orders:read" })),
        revocation: spread(),
        after: object(&json!({ "active": false })),
        border: border(),
        stolen: stolen(),
        logout: spread(),
        refused: RefusalResponse {
            status: StatusCode::BAD_REQUEST,
            error: "invalid_request".to_owned(),
            error_id: "home_region_elsewhere".to_owned(),
            description: "The home region of the token's subject is another region.".to_owned(),
            request_id: "kD0a8cJvS1C3nS4m0o3k5w".to_owned(),
            home_issuer: Some("https://us-east.id.example".to_owned()),
        },
        audit: Audit {
            records: 5,
            root: "0f".repeat(32),
            record: object(&json!({
                "event": "token_authorized",
                "signing_input_sha256": "n4bQgYhMfWWaL-qgxVrQFaO_TxsrC4Is0V1sFbDwCgg",
            })),
        },
    }
}

fn border() -> Border {
    Border {
        region: "us-east",
        rule: "eu-us-support",
        global_claims: object(&json!({"sub": "demo", "email": "demo.person@example.com"})),
        grant_claims: object(&json!({"sub": "p1", "roles": ["reader"], "exq": ["x"]})),
        regional_claims: object(&json!({"sub": "p2", "roles": ["reader"]})),
        ended: Duration::from_micros(3_250),
    }
}

fn stolen() -> KeyReplacement {
    KeyReplacement {
        kid: "NzbLsXh8uDCcd-6MNwXF4W_7noWXFZAfHkxZsRGC9Xs".to_owned(),
        successor: "gSGjfSNd8JqmXZTS9Qg2rLrdZqQ6WmVnRiTGUVQhAfM".to_owned(),
        took: Duration::from_millis(2_870),
    }
}

fn spread() -> Spread {
    let refused =
        vec![("us-east", Duration::from_micros(3_250)), ("eu-west", Duration::from_micros(3_500))];
    Spread { acknowledged: Duration::from_micros(2_750), refused }
}

pub(crate) fn results() -> StoryResult {
    StoryResult {
        journey: journey(),
        agreed: AgreedState { leader: "eu-central".to_owned(), voters: 3, applied_index: 5 },
        entry: LogoutEntry { index: 5, frame: "01".repeat(90) },
        failover: Failover {
            killed: "eu-central".to_owned(),
            new_leader: "us-east".to_owned(),
            took: Duration::from_millis(612),
        },
    }
}

fn step(
    claim: &str,
    rule: Option<(usize, &'static str)>,
    released: Result<&str, DropCause>,
) -> Step {
    Step {
        claim: claim.to_owned(),
        rule: rule.map(|_| 0),
        line: rule.map(|(line, _)| line),
        action: rule.map_or("none", |(_, action)| action),
        to: released.ok().map(str::to_owned),
        outcome: if released.is_ok() { ClaimOutcome::Released } else { ClaimOutcome::Dropped },
        cause: released.err(),
        defect: None,
    }
}

fn object(value: &Value) -> Map<String, Value> {
    value.as_object().cloned().unwrap_or_default()
}
