//! Certificates that others renew under a running node. The page on a node's settings lists these files.

use std::{
    fs,
    os::unix::fs::{MetadataExt as _, chown},
};

use exequatur_lab::{
    harness::cli::region::Region, harness::region::REGION, postgres::PostgresServer,
};
use exequatur_testkit::{
    certificate::{Authority, write_whole},
    collector::Collector,
    http::HttpRequest,
    region::Variation,
};

use super::{exchange, program, wait_until};

#[test]
fn new_connections_to_postgresql_use_the_renewed_files() {
    let server = PostgresServer::start_primary().unwrap();
    let data = server.data();
    let region = Region::new();
    let directory = region.path("");
    // Both ends get a new CA, and no longer trust the former one.
    let certify = |name: &str| {
        let authority = Authority::new(name);
        authority.sign("localhost").write(&data, "tls");
        chown(data.join("tls.key"), Some(data.metadata().unwrap().uid()), None).unwrap();
        write_whole(&data.join("clients.pem"), &authority.pem);
        authority.sign("spiffe://example/node").write(&directory, "client");
        // As an editor on Windows saves it.
        write_whole(&region.path("ca.pem"), &format!("\u{feff}{}", authority.pem));
    };
    let restart = || {
        server.stop().unwrap();
        server.start().unwrap();
    };
    certify("first");
    for setting in [
        "ssl_cert_file = 'tls.pem'",
        "ssl_key_file = 'tls.key'",
        "ssl_ca_file = 'clients.pem'",
        "ssl = on",
    ] {
        server.query(&format!("ALTER SYSTEM SET {setting}")).unwrap();
    }
    server.query("CREATE ROLE node LOGIN; ALTER DATABASE postgres OWNER TO node").unwrap();
    let rules = "host all exequatur all trust\nhostssl all node all trust clientcert=verify-ca\n";
    fs::write(data.join("pg_hba.conf"), rules).unwrap();
    restart();
    let [ca, certificate, key] = region.paths(["ca.pem", "client.pem", "client.key"]);
    let url = format!(
        "postgres://node@localhost:{}/postgres?sslmode=verify-full&sslrootcert={ca}\
         &sslcert={certificate}&sslkey={key}",
        server.address().port()
    );
    region.file("region.toml", &REGION.replace("sqlite:region.db", &url));
    region.run(&["init"]).done();
    let mut node = region.serve();

    certify("second");
    restart();
    node.wait_for_line("acquired the lock on the region's database again");
    wait_until("a recorded action", || region.run(&["keys", "rotate", "audit"]).code == Some(0));
}

#[test]
fn a_new_ca_of_the_collector_or_of_the_system_needs_no_restart() {
    for variable in ["OTEL_EXPORTER_OTLP_CERTIFICATE", "SSL_CERT_FILE"] {
        let lab = program::lab(Variation::default());
        let directory = tempfile::tempdir().unwrap();
        let collector = Collector::start_with_tls(directory.path());
        let trusted = directory.path().join("trusted.pem");
        write_whole(&trusted, &Authority::new("former").pem);
        program::initialise(program::exequatur(&lab, "init"));
        let mut command = program::exequatur(&lab, "run");
        command.envs(collector.variables()).env(variable, &trusted).env_remove("SSL_CERT_DIR");
        command.env("OTEL_TRACES_SAMPLER", "always_on").env("OTEL_EXPORTER_OTLP_TIMEOUT", "500");
        let _node = program::run(&lab, command);
        wait_until("a failed export", || {
            lab.send(&exchange(&lab));
            let metrics = HttpRequest::new("GET", "/metrics").send(lab.operations()).body;
            metrics.lines().any(|line| line.contains("export_failed") && !line.ends_with(" 0"))
        });
        assert!(collector.spans().is_empty());
        write_whole(&trusted, &fs::read_to_string(directory.path().join("ca.pem")).unwrap());
        wait_until(variable, || {
            lab.send(&exchange(&lab));
            !collector.spans().is_empty()
        });
    }
}
