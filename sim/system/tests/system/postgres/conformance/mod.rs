//! The store's conformance suite on PostgreSQL, and the cases that only a server has.

mod copying;
mod failing;
mod holding;
mod login;
mod outbox;
mod panics;
mod restoring;
mod schema;
mod sharing;
#[path = "../../../../../../node/crates/store/tests/conformance/suite/mod.rs"]
mod suite;

use exequatur_platform::entropy::{SystemEntropy, draw};
use exequatur_store::{Location, LoginFiles};
use sqlx::{AssertSqlSafe, Connection as _, PgConnection};

use self::suite::fixture::Fixture;
use super::server_url;

async fn new_database() -> Fixture {
    let server = server_url();
    let id = u64::from_be_bytes(draw(&SystemEntropy::default()).unwrap());
    let name = format!("exequatur_test_{id:016x}");
    let mut admin = PgConnection::connect(&server).await.unwrap();
    let statement = format!("CREATE DATABASE {name}");
    sqlx::query(AssertSqlSafe(statement)).execute(&mut admin).await.unwrap();
    let url = with_database(&server, &name);
    Fixture {
        location: Location::Postgres { url, files: LoginFiles::default() },
        _directory: None,
        server: Some((server, name)),
    }
}

fn with_database(server: &str, name: &str) -> String {
    let (base, query) = server.split_once('?').unwrap_or((server, ""));
    let (scheme, rest) = base.split_once("://").unwrap();
    let authority = rest.split('/').next().unwrap();
    format!("{scheme}://{authority}/{name}?{query}")
}
