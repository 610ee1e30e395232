//! A service that keeps the provider's ids. Users may choose these ids, so they are hostile input too.

use exequatur_testkit::{
    Lab, MARKER,
    http::{Answer, HttpRequest, basic},
    lab::VERIFY,
    region::{SECRET, Variation},
};

const LEGACY: &str = "https://api.example/legacy";
const TABLES: &str = r#"
[[resource]]
id            = "https://api.example/legacy"
subject       = "provider"
tenant        = "tenant-a"
token         = "opaque"
introspect_as = ["watcher"]

[[client]]
id           = "legacy-gateway"
auth         = { secret_sha256 = ["SECRET_HASH"] }
grants       = ["token-exchange"]
resources    = ["https://api.example/legacy"]
provider_ids = ["gateway-at-provider"]
"#;

fn exchange(lab: &Lab, tenant: &str, id: &str) -> Answer {
    let token = lab.tenant(tenant).claim("oid", id).sign(&lab.keys.entra_es);
    let request = lab.exchange(&token).basic("legacy-gateway", SECRET);
    lab.send(&request.remove("audience").set("resource", LEGACY))
}

#[test]
fn the_service_gets_the_id_and_the_public_log_does_not() {
    let mut lab = Lab::prepare(Variation { tables: TABLES.to_owned(), ..Variation::default() });
    lab.initialise();
    lab.run();
    let id = format!("{MARKER} ë,%");
    let issued = exchange(&lab, "tenant-a", &id);
    assert_eq!(issued.status, 200, "{issued:?}");
    let token = issued.member("access_token");
    let answer = lab.send(&lab.introspect(token));
    assert_eq!([answer.member("sub"), answer.member("provider_sub")], [id.as_str(); 2]);
    let verified = HttpRequest::new("GET", &format!("{VERIFY}?resource={LEGACY}"))
        .header("Exequatur-Authorization", &basic("watcher", SECRET))
        .header("Authorization", &format!("Bearer {token}"))
        .send(lab.public());
    assert_eq!(verified.header("exequatur-subject"), format!("{MARKER}%20%C3%AB%2C%25"));

    assert_eq!(exchange(&lab, "tenant-b", &id).error_id(), "target_tenant");
    let posing = exchange(&lab, "tenant-a", &format!("client:{MARKER}"));
    assert_eq!((posing.status, posing.error_id()), (400, "subject_id_unusable"));
    assert!(!posing.searchable_text().contains(MARKER));

    let log = lab.stop();
    assert_eq!(log.with_event("token_authorized").len(), 1);
    assert!(!log.text().contains(MARKER));
}
