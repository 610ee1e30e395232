//! What the files say. The system tests run them in nginx and Envoy.

use std::{fs, os::unix::fs::PermissionsExt as _};

use clap::Parser;
use exequatur_core::region::RegionId;
use exequatur_testkit::region::{RegionFiles, SECRET};

use super::*;

const RECIPES: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../region-configs/gateways");
const ROUTE: &str = "host = 'api.example'\nservice = 'http://127.0.0.1:8080'";

#[derive(Debug, Parser)]
struct Line {
    #[command(flatten)]
    gateway: Gateway,
}

fn policy(route: &str) -> RegionPolicy {
    let tables = format!(
        "[[resource]]\nid = 'urn:a:orders'\nintrospect_as = ['gateway']\n\
         [[client]]\nid = 'gateway'\nauth = {{ secret_sha256 = ['SECRET_HASH'] }}\ngrants = []\n\
         [[client.route]]\nresource = 'urn:a:orders'\n{route}\n"
    );
    RegionFiles::minimal().append(&tables).policy()
}

/// Returns the file and its warnings.
fn export(proxy: Proxy, policy: &RegionPolicy, options: &[&str]) -> Result<[String; 2], String> {
    let line = [&["export", "--secret-file", "a", "--write", "b"][..], options].concat();
    let options = Line::try_parse_from(line).map_err(|error| error.to_string())?.gateway;
    let values = choose_client(policy, options.client.as_deref())
        .and_then(|client| Values::new(&options, policy, client, "CREDENTIALS"))
        .map_err(|error| error.to_string())?;
    Ok([values.render(proxy).unwrap().to_string(), values.warnings(proxy).join("\n")])
}

/// Drills and trials run the files of `region-configs`, so these must be what an operator gets.
#[test]
fn the_recipes_are_the_export_of_their_region_file() {
    let read = |name: &str| fs::read_to_string(Path::new(RECIPES).join(name)).unwrap();
    let mut files = RegionFiles::minimal();
    files.region = read("region.toml");
    files.federation = files.federation.replace("eu-central.id.example", "eu.id.example");
    for (proxy, name) in
        [(Proxy::Nginx, "nginx/exequatur.conf"), (Proxy::Envoy, "envoy/envoy.yaml")]
    {
        let [text, _] = export(proxy, &files.policy(), &["--listen", "0.0.0.0:80"]).unwrap();
        assert!(text == read(name), "write {name} again, as the README.md beside it says:\n{text}");
    }
}

#[test]
fn only_the_clients_own_secret_is_written() {
    let policy = policy(ROUTE);
    let client = choose_client(&policy, None).unwrap();
    let written = credentials(client, format!("{SECRET}\n").as_bytes()).unwrap();
    assert_eq!(*written, STANDARD.encode(format!("gateway:{SECRET}")));
    let error = credentials(client, b"another-secret").unwrap_err().to_string();
    assert!(error.contains("matches no hash") && !error.contains("another-secret"), "{error}");
}

#[test]
fn a_file_that_was_open_to_others_becomes_private() {
    let directory = tempfile::tempdir().unwrap();
    let file = directory.path().join("exequatur.conf");
    fs::write(&file, "old").unwrap();
    fs::set_permissions(&file, fs::Permissions::from_mode(0o644)).unwrap();
    replace_privately(&file, "new").unwrap();
    assert_eq!(fs::read_to_string(&file).unwrap(), "new");
    assert_eq!(file.metadata().unwrap().permissions().mode() & 0o777, 0o600);
    assert_eq!(fs::read_dir(&directory).unwrap().count(), 1);
}

#[test]
fn what_no_gateway_can_serve_is_refused() {
    for (route, options, words) in [
        ("host = 'api.example'", &[][..], "has no `service`"),
        ("host = 'api.example:8443'\nservice = 'http://a'", &[], "remove the port"),
        (ROUTE, &["--client", "other"], "only [\"gateway\"] have routes"),
        (ROUTE, &["--ca-file", "/a/$b"], "contains '$'"),
        (ROUTE, &["--ca-file", "/a\nb"], r"contains '\n'"),
        (ROUTE, &["--certificate", "/a"], "--key"),
        (ROUTE, &["--listen", "127.0.0.1:0"], "an IP address and a port"),
    ] {
        let error = export(Proxy::Nginx, &policy(route), options).unwrap_err();
        assert!(error.contains(words), "{error}");
    }
}

#[test]
fn no_path_can_add_to_the_syntax() {
    for proxy in [Proxy::Nginx, Proxy::Envoy] {
        let [text, _] = export(proxy, &policy(ROUTE), &["--ca-file", r#"/a b/#";\"#]).unwrap();
        assert!(text.contains(r#" "/a b/#\";\\""#), "{text}");
    }
}

#[test]
fn an_unusable_address_of_another_region_is_left_out() {
    for (address, is_used) in [
        ("https://us.api.example", true),
        ("http://127.0.0.1:9090", false),
        ("http://us.api.example", false),
        ("https://us;include.example", false),
        ("https://us.api.example/$a", false),
    ] {
        let mut policy = policy(ROUTE);
        policy.gateways.insert(RegionId::new("us-east").unwrap(), address.to_owned());
        for proxy in [Proxy::Nginx, Proxy::Envoy] {
            let [text, warnings] = export(proxy, &policy, &[]).unwrap();
            assert_eq!(text.contains("home_us-east"), is_used, "{address}");
            assert_eq!(warnings.contains("the users of us-east get 403"), !is_used, "{address}");
        }
    }
}

#[test]
fn a_fixed_address_keeps_the_name_that_tls_checks() {
    let fixed = ["--resolve", "eu-central.id.example=10.0.0.10"];
    let [text, _] = export(Proxy::Nginx, &policy(ROUTE), &fixed).unwrap();
    assert!(text.contains("server 10.0.0.10:443;"), "{text}");
    assert!(text.contains("proxy_ssl_name eu-central.id.example;"), "{text}");
}

#[test]
fn a_gateway_with_several_addresses_of_the_region_chooses_by_the_token() {
    let first = ["--resolve", "eu-central.id.example=10.0.0.11"];
    let both = [first, ["--resolve", "eu-central.id.example=10.0.0.12"]];
    for (proxy, line) in
        [(Proxy::Nginx, "hash $exq_affinity consistent;"), (Proxy::Envoy, "lb_policy: RING_HASH")]
    {
        for (options, count) in [(first.as_slice(), 0), (both.as_flattened(), 1)] {
            let [text, _] = export(proxy, &policy(ROUTE), options).unwrap();
            assert_eq!(text.matches(line).count(), count, "{text}");
        }
    }
}
