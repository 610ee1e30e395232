//! The CA certificates with which the key store verifies KMS.

use std::{fs, sync::Arc};

use axum::Router;
use exequatur_keystore::{KeyStore as _, Purpose, aws_kms::KmsConfig};
use exequatur_platform::{
    clock::SystemClock,
    net::{
        certificate::{CertificateWatch, PairFiles},
        limits::Limits,
        listener::bind,
        serve::Server,
        tls::{Tls, no_client_certificates},
    },
    telemetry::metrics::Metrics,
};
use exequatur_testkit::certificate::{self, Authority};

use super::{Account, open, refusal};

#[test]
fn each_connection_trusts_what_the_ca_file_has_then() {
    let directory = tempfile::tempdir().unwrap();
    let ca_file = certificate::write(directory.path());
    let [certificates, key] = ["tls.pem", "tls.key"].map(|name| directory.path().join(name));
    let runtime = tokio::runtime::Runtime::new().unwrap();
    let metrics = Arc::new(Metrics::new());
    let clock = Arc::new(SystemClock::start());
    let watch =
        CertificateWatch::open(PairFiles { certificates, key }, clock, Arc::clone(&metrics));
    let pair = runtime.block_on(watch).unwrap().current();
    let listener = runtime.block_on(async { bind("127.0.0.1:0".parse().unwrap()) }).unwrap();
    let endpoint = format!("https://localhost:{}", listener.local_addr().unwrap().port());
    // An account without keys. Each call needs a handshake of its own.
    let no_keys = || async { ([("connection", "close")], r#"{"Aliases":[],"Truncated":false}"#) };
    let server = Server {
        service: Router::new().fallback(no_keys),
        tls: Tls::terminate(pair, no_client_certificates()).unwrap(),
        limits: Limits::public(),
        meters: metrics.connections("public"),
    };
    runtime.spawn(server.serve(listener, std::future::pending()));

    let account = Account::new();
    let config = account.config.clone();
    let store =
        open(KmsConfig { endpoint: Some(endpoint), ca_file: Some(ca_file.clone()), ..config })
            .unwrap();
    let right = fs::read(&ca_file).unwrap();
    fs::write(&ca_file, Authority::new("another").pem).unwrap();
    let said = refusal(store.held(Purpose::Response));
    assert!(said.contains("is not trusted"), "{said}");
    fs::write(&ca_file, right).unwrap();
    assert!(store.held(Purpose::Response).unwrap().is_empty());
}
