//! Where names may appear: each library has a home. What crates may know of each other, the compiler checks.

use super::tree::{SourceFile, Violation, assert_bites, assert_none, files};

/// A library and the only places that may name it.
const HOMES: [(&str, &[&str]); 15] = [
    ("cryptoki", &["node/crates/keystore/pkcs11-calls", "node/crates/keystore/src/pkcs11"]),
    ("cryptoki_sys", &["node/crates/keystore/pkcs11-calls", "sim/faulty-hsm"]),
    // The mock issuer must not become a part of the program `exequatur`.
    ("exequatur_dev", &["node/dev", "node/tests", "sim"]),
    ("exequatur_lab", &["node/tests", "sim"]),
    ("exequatur_sim", &["sim"]),
    ("object_store", &["node/crates/evidence/src/archives", "node/crates/aws/src"]),
    ("openraft", &["node/crates/consensus/src/consensus"]),
    // No other code can write an attribute of a span.
    ("opentelemetry", &["node/crates/traces/src"]),
    ("opentelemetry_otlp", &["node/crates/traces/src"]),
    ("opentelemetry_sdk", &["node/crates/traces/src"]),
    ("prost", RPC),
    ("redb", &["node/crates/consensus/src/consensus"]),
    (
        "sqlx",
        &[
            "node/crates/store",
            "sim/system/tests/system/store",
            "sim/system/tests/system/postgres",
            "node/crates/evidence/tests/periods",
        ],
    ),
    ("tonic", RPC),
    ("tonic_prost", RPC),
];

/// Protobuf types stay in conversions and services.
const RPC: &[&str] = &[
    "node/crates/consensus/src/consensus/convert",
    "node/crates/consensus/src/consensus/network",
    "node/crates/consensus/src/consensus/service",
    "node/crates/server/src/facade/gateway/ext_authz",
    "node/crates/testkit/src/collector",
    "node/crates/traces/src/collector",
];

/// Returns whether a line imports a library, or has a path that begins with it. Comments and string
/// literals do not count. A literal of several lines is read as code.
fn names_library(line: &str, library: &str) -> bool {
    let outside_literals: String = line.replace("\\\"", "").split('"').step_by(2).collect();
    let code = outside_literals.split("//").next().unwrap_or_default();
    let is_import = ["use ", "extern crate "].iter().any(|word| code.contains(word));
    code.split(|c: char| !c.is_alphanumeric() && !matches!(c, '_' | ':')).any(|path| {
        let path = path.trim_start_matches(':');
        path.split_once("::").map_or(is_import && path == library, |(first, _)| first == library)
    })
}

fn misplaced_libraries(file: &SourceFile) -> Vec<Violation> {
    let mut found = Vec::new();
    for (at, line) in file.text.lines().enumerate() {
        for (library, homes) in HOMES {
            if line.contains(library)
                && names_library(line, library)
                && !homes.iter().any(|place| file.is_within(place))
            {
                let message = format!("`{library}` may be named only in {}", homes.join(", "));
                found.push(file.violation(at + 1, message));
            }
        }
    }
    found
}

#[test]
fn libraries_are_used_only_in_their_modules() {
    assert_none(&files(&["rs"]).iter().flat_map(misplaced_libraries).collect::<Vec<_>>());
}

#[test]
fn check_detects_a_misplaced_library() {
    let cases = [
        ("node/crates/server/src/facade/token.rs", "use sqlx::Row;"),
        ("node/crates/keystore/src/software.rs", "fn a(_: cryptoki::session::Session) {}"),
        ("node/crates/keystore/src/pkcs11x.rs", "use cryptoki;"),
        ("node/crates/issuance/src/audit/writer.rs", "type A = ::sqlx::Pool<B>;"),
        ("node/crates/revocation/src/probe.rs", "use openraft::{Raft, Config};"),
        ("node/crates/consensus/src/consensus/log_store.rs", "use tonic::Status;"),
        ("node/crates/server/src/node.rs", "extern crate exequatur_sim;"),
        ("node/src/run.rs", "use exequatur_dev::kit::GlobalIssuer;"),
        ("federation/policy/src/claims.rs", "#[derive(sqlx::FromRow)] struct A;"),
    ];
    for (path, line) in cases {
        let text = format!("//! A file.\n{line}\n");
        assert_bites(&misplaced_libraries(&SourceFile::new(path, &text)), 2, "only in");
    }
}

#[test]
fn check_allows_permitted_modules_and_comments() {
    let cases = [
        ("node/crates/keystore/src/pkcs11/signer.rs", "use cryptoki::object::Attribute;"),
        ("node/crates/keystore/src/pkcs11.rs", "use cryptoki::context::Pkcs11;"),
        ("node/crates/store/src/sqlite/mod.rs", "use sqlx::SqlitePool;"),
        ("node/crates/consensus/src/consensus/service.rs", "use tonic::Request;"),
        (
            "node/crates/server/src/node.rs",
            "// sqlx::Pool is opened by the store\nuse crate::store::sqlx::A;",
        ),
        ("node/crates/server/src/node.rs", "let pool = \"sqlx::Pool\";"),
    ];
    for (path, text) in cases {
        let found = misplaced_libraries(&SourceFile::new(path, text));
        assert!(found.is_empty(), "{path}: {text}: {found:?}");
    }
}
