//! Tests of tokens that a party with the right to sign has changed or invented.

use exequatur_exchange::seal::{DigestKey, Versions};
use exequatur_platform::telemetry::{health::Health, metrics::Endpoint};
use exequatur_testkit::jwt::{header_of, parts, payload_of, with};
use serde_json::{Value, json};

use super::lab::{Lab, ORDERS, PAYROLL};

const INACTIVE: &str = r#"{"active":false}"#;

fn changed(lab: &Lab, token: &str, change: &Value) -> String {
    lab.sign_as_region("at+jwt", &with(&payload_of(token), change))
}

/// Returns the series of the alert's metric, and the text of the health check.
fn alerts(lab: &Lab) -> (Vec<String>, Option<String>) {
    let health = Health::new();
    lab.facade.review_forgeries(&health);
    let text = lab.facade.shared.metrics.text().unwrap();
    let series = text.lines().filter(|line| line.starts_with("exequatur_forged_tokens{"));
    (series.map(str::to_owned).collect(), health.faults().pop().map(|fault| fault.reason))
}

#[tokio::test]
async fn each_endpoint_refuses_records_and_reports_a_changed_token() {
    let lab = Lab::start().await;
    lab.confirm();
    let token = lab.token(ORDERS).await;
    let forged = changed(&lab, &token, &json!({"sub": "invented"}));
    assert_eq!(lab.introspect(&forged).await.body, INACTIVE);
    let form = [("token", forged.as_str()), ("resource", ORDERS)];
    assert_eq!(lab.post(Endpoint::Verify, &form, "*/*").await.status, 401);
    let revoked = lab.post(Endpoint::Revoke, &[("token", &forged)], "*/*").await;
    assert_eq!(revoked.error_id(), "token_unconfirmed");
    assert_eq!(lab.exchange_token(&forged, ORDERS).await.error_id(), "subject_token_untrusted");
    assert_eq!(lab.introspect(&token).await.json["active"], true);

    let kid = header_of(&token)["kid"].as_str().unwrap().to_owned();
    let records = lab.records("token_forged").await;
    let endpoints: Vec<_> = records.iter().map(|record| record["endpoint"].clone()).collect();
    assert_eq!(endpoints, ["introspect", "verify", "revoke", "token"]);
    assert!(records.iter().all(|record| record["kid"] == kid && record["client"] == "gateway"));
    let (series, warning) = alerts(&lab);
    let region = &lab.facade.policy.region;
    assert_eq!(
        series,
        [format!(r#"exequatur_forged_tokens{{key_region="{region}",kid="{kid}"}} 4"#)]
    );
    assert!(warning.unwrap().ends_with(&format!("exequatur keys revoke -- {kid}")));
}

#[tokio::test]
async fn each_kind_of_forgery_is_counted_and_a_flood_writes_few_records() {
    let lab = Lab::start().await;
    lab.confirm();
    let token = lab.token(ORDERS).await;
    let other = payload_of(&lab.token(ORDERS).await);
    let changes = [
        json!({"aud": PAYROLL}),
        json!({"exp": other["exp"].as_u64().unwrap() + 3_600, "status": other["status"]}),
        json!({"jti": other["jti"]}),
        json!({"exq": other["exq"]}),
        json!({"exq": null}),
        json!({"exq": ["junk"]}),
        json!({"exq": null, "status": null}),
        json!({"exq_stored": true}),
    ];
    // A token is cached at its second use.
    for change in changes.iter().flat_map(|change| [change; 3]) {
        assert_eq!(lab.introspect(&changed(&lab, &token, change)).await.body, INACTIVE, "{change}");
    }
    assert!(alerts(&lab).0[0].ends_with("} 24"), "{:?}", alerts(&lab));
    assert_eq!(lab.records("token_forged").await.len(), 5);
}

#[tokio::test]
async fn neither_a_stranger_nor_another_secret_raises_the_alert() {
    let mut lab = Lab::start().await;
    lab.confirm();
    let token = lab.token(ORDERS).await;
    let [_, _, signature] = parts(&token);
    for change in [json!({"sub": "invented"}), json!({"exq": null, "status": null})] {
        let signed = changed(&lab, &token, &change);
        let [header, payload, _] = parts(&signed);
        let altered = format!("{header}.{payload}.{signature}");
        assert_eq!(lab.introspect(&altered).await.body, INACTIVE);
        assert_eq!(lab.post(Endpoint::Revoke, &[("token", &altered)], "*/*").await.status, 200);
    }
    // The region signs these with the same key, and gives them no trailer.
    let claims = with(&payload_of(&token), &json!({"exq": null, "status": null}));
    let assertion = lab.sign_as_region("oauth-id-jag+jwt", &claims);
    assert_eq!(lab.introspect(&assertion).await.body, INACTIVE);

    // After a recovery, the same version can name another secret.
    lab.facade_mut().seal.digest = Versions::only(DigestKey::new(&[9; 32]));
    assert_eq!(lab.introspect(&token).await.error_id(), "seal_key_missing");
    let revoked = lab.post(Endpoint::Revoke, &[("token", &token)], "*/*").await;
    assert_eq!(revoked.error_id(), "seal_key_missing");

    assert_eq!(alerts(&lab), (Vec::new(), None));
    assert!(lab.records("token_forged").await.is_empty());
}
