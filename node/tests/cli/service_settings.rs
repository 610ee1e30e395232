//! `config export spring`, `quarkus` and `kafka`, and the warning of a client that services share.

use std::fs;

use exequatur_lab::harness::{cli::region::Region, region::REGION};

const ORDERS: &str = "https://api.eu.example/orders";

#[test]
fn no_file_is_written_until_the_resource_fits() {
    let region = Region::new();
    let file = region.path("orders.properties");
    let path = file.display().to_string();
    let export = || region.run(&["config", "export", "spring", "orders", "--write", &path]);
    assert!(export().failed(1).contains("write typ = \"JWT\""));
    assert!(!file.exists());

    let mended = REGION.replace("audience = \"orders\"", "audience = \"orders\"\ntyp = \"JWT\"");
    region.file("region.toml", &mended);
    assert_eq!(export().done(), format!("wrote `{path}`\n"));
    let written = fs::read_to_string(&file).unwrap();
    assert!(written.contains(&format!(".jwt.audiences={ORDERS}\n")), "{written}");
    assert_eq!(region.run(&["config", "export", "spring", "orders"]).done(), written);
}

#[test]
fn json_has_the_properties_by_their_keys() {
    let region = Region::new();
    let quarkus = region.run(&["config", "export", "quarkus", "orders", "--output", "json"]).json();
    assert_eq!(quarkus["properties"]["quarkus.oidc.token.audience"], ORDERS);
    let kafka = ["config", "export", "kafka", "orders", "--listener", "OUTER", "--output", "json"];
    let key = "listener.name.outer.oauthbearer.sasl.oauthbearer.expected.audience";
    assert_eq!(region.run(&kafka).json()["properties"][key], ORDERS);
}

#[test]
fn a_client_that_introspects_for_several_resources_is_a_warning_unless_it_is_their_gateway() {
    let asks = "introspect_as = [\"orders-gateway\"]";
    let shared = REGION.replace("audience = \"orders\"", &format!("audience = \"orders\"\n{asks}"));
    let shared = format!("{shared}\n[[resource]]\nid = \"urn:example:stock\"\n{asks}\n");
    let checked = Region::with(&shared).run(&["config", "check"]).done();
    let warning = format!("may introspect the tokens of `{ORDERS}`, `urn:example:stock`");
    assert!(checked.contains(&warning), "{checked}");

    let both = format!("[\"{ORDERS}\", \"urn:example:stock\"]");
    let gateway = shared.replace(&format!("[\"{ORDERS}\"]"), &both);
    let checked = Region::with(&gateway).run(&["config", "check"]).done();
    assert!(checked.starts_with("ok: "), "{checked}");
}

#[test]
fn a_gateway_without_grants_names_the_resources_that_it_verifies() {
    let checked = |resources: &str| {
        let hash = format!("sha256:{}:{}", "A".repeat(22), "A".repeat(43));
        let file = format!(
            "{REGION}\n[[resource]]\nid = 'urn:example:a'\nintrospect_as = ['edge']\n\
             [[resource]]\nid = 'urn:example:b'\nintrospect_as = ['edge']\n\
             [[client]]\nid = 'edge'\nauth = {{ secret_sha256 = ['{hash}'] }}\ngrants = []\n\
             resources = [{resources}]\n"
        );
        Region::with(&file).run(&["config", "check"]).done()
    };
    let both = "'urn:example:a', 'urn:example:b'";
    let gateway = checked(both);
    assert!(gateway.starts_with("ok: "), "{gateway}");
    assert!(checked("").contains("list them in its `resources`"));
    assert!(checked(&format!("{both}, '{ORDERS}'")).contains("no grant, so it gets no token"));
}
