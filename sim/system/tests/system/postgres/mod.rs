//! The crates' tests on PostgreSQL. What they share with the tests on SQLite stays in each crate's
//! folder `tests`, and is included from there.

mod conformance;
mod periods;

/// The environment variable with the URL of the server on which tests create databases. The URL has
/// no password.
const POSTGRES_URL: &str = "EXEQUATUR_TEST_POSTGRES_URL";

#[expect(clippy::disallowed_methods, reason = "`make test` sets the server's URL")]
pub(crate) fn server_url() -> String {
    std::env::var(POSTGRES_URL).unwrap_or_else(|_| {
        panic!(
            "{POSTGRES_URL} is not set: run `make test`, which starts a PostgreSQL server, or set it \
             to the URL of a server on which databases may be made"
        )
    })
}
