//! Databases on the PostgreSQL server that the test command starts.

use std::{
    net::ToSocketAddrs as _,
    process::Command,
    sync::atomic::{AtomicU32, Ordering},
};

use crate::postgres::Relay;

/// Names the server.
const SERVER: &str = "EXEQUATUR_TEST_POSTGRES_URL";

/// The number of databases of this process, whose tests may name the same purpose.
static CREATED: AtomicU32 = AtomicU32::new(0);

/// Makes a database, which goes with the test's server.
#[expect(clippy::disallowed_methods, reason = "the test command names its server")]
pub fn database(purpose: &str) -> String {
    let server = std::env::var(SERVER).unwrap_or_else(|_| {
        panic!("{SERVER} is not set: run `make test`, which starts a PostgreSQL server")
    });
    let number = CREATED.fetch_add(1, Ordering::Relaxed);
    let name = format!("{purpose}_{}_{number}", std::process::id());
    execute(&server, &format!("CREATE DATABASE {name}"));
    let (server, _) = server.rsplit_once('/').unwrap();
    format!("{server}/{name}")
}

/// Runs a statement.
pub fn execute(url: &str, statement: &str) {
    let done =
        Command::new("psql").args([url, "--quiet", "--command", statement]).output().unwrap();
    assert!(done.status.success(), "{}", String::from_utf8_lossy(&done.stderr));
}

/// Makes a database behind a relay, which can close like a server that crashes. Returns its URL.
pub fn relayed_database(purpose: &str) -> (String, Relay) {
    let url = database(purpose);
    let server = url.split(['@', '/']).nth(3).unwrap();
    let relay = Relay::start(server.to_socket_addrs().unwrap().next().unwrap()).unwrap();
    (url.replace(server, &relay.address().to_string()), relay)
}
