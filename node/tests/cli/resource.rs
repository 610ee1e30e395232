//! `config export resource`: what a service publishes about itself, written and compared.

use std::fs;

use exequatur_lab::harness::{cli::region::Region, region::REGION};
use exequatur_testkit::pages::Pages;
use serde_json::{Value, json};

const PATH: &str = "/.well-known/oauth-protected-resource/orders";

#[test]
fn the_document_names_the_region_and_its_address_is_on_the_services_host() {
    let region = Region::new();
    let file = region.path("orders.json").display().to_string();
    let said = region.run(&["config", "export", "resource", "orders", "--write", &file]).done();
    let address = format!("https://api.eu.example{PATH}");
    let challenge = format!("Bearer scope=\"orders:read\", resource_metadata=\"{address}\"");
    let expected =
        format!("serve it at   {address}\nand with 401  WWW-Authenticate: {challenge}\n");
    assert_eq!(said, expected);
    let written: Value = serde_json::from_str(&fs::read_to_string(&file).unwrap()).unwrap();
    let metadata = json!({
        "resource": "https://api.eu.example/orders",
        "authorization_servers": ["http://127.0.0.1:8443"],
        "bearer_methods_supported": ["header"],
        "scopes_supported": ["orders:read"],
    });
    assert_eq!(written, metadata);
    let arguments =
        ["config", "export", "resource", "https://api.eu.example/orders", "--output", "json"];
    let all = region.run(&arguments).json();
    assert_eq!((&all["address"], &all["metadata"]), (&json!(address), &metadata));
    let unknown = region.run(&["config", "export", "resource", "bank"]);
    assert!(unknown.failed(1).starts_with("error: `bank` is not a resource of this region"));
}

#[test]
fn service_metadata_is_compared_with_the_region() {
    let pages = Pages::start();
    let id = pages.url("/orders");
    let bound = "audience = \"orders\"\nrequire_sender_constraint = true";
    let region = REGION.replace("https://api.eu.example/orders", &id);
    let region = Region::with(&region.replace("audience = \"orders\"", bound));
    let check = || region.run(&["config", "export", "resource", "orders", "--check"]);
    assert!(check().failed(2).contains("answered with status 404"));
    let mut published =
        region.run(&["config", "export", "resource", "orders", "--output", "json"]).json();
    let metadata = &mut published["metadata"];
    assert_eq!(metadata["dpop_bound_access_tokens_required"], true);
    metadata["resource_name"] = json!("Orders");
    pages.put(PATH, metadata);
    let same = format!("ok: `{}` has the metadata of this region\n", pages.url(PATH));
    assert_eq!(check().done(), same);
    metadata["resource"] = json!(format!("{id}/"));
    pages.put(PATH, metadata);
    let expected = format!("`resource` is \"{id}/\", not \"{id}\"\n");
    assert!(check().failed(2).ends_with(&expected));
}
