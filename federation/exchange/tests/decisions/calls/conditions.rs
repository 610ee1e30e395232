//! Tests of conditions in chains of calls: no way through other services leads around them.

use exequatur_core::oauth::GRANT_CLIENT_CREDENTIALS;
use exequatur_exchange::decision::GrantInput;
use serde_json::{Value, json};

use super::{
    super::{
        borders::{person, refused},
        world::with,
    },
    BILLING, EU_CENTRAL, Region, Regions,
};

/// Returns the regions with one policy for tokens for the billing service.
fn with_policy(principal: &str, condition: &str) -> Regions {
    Regions::with(&format!(
        "{EU_CENTRAL}\n[[condition]]\nid = \"test\"\npolicies = '''\n\
         forbid ({principal}, action, resource == Resource::\"{BILLING}\")\n\
         when {{ {condition} }};\n'''\n"
    ))
}

/// Returns the refusal of a call to the billing service for a user with these claims.
fn called(regions: &Regions, claims: &Value) -> &'static str {
    let token = regions.first_of(&with(&person(), claims));
    regions.eu.refusal("orders-api", &token, |_| ())
}

/// The orders service does not get the domain of the address, and no service gets the methods.
#[test]
fn a_condition_reads_facts_that_the_presented_token_lacks() {
    let domain = "principal has email_domain && principal.email_domain == \"example.com\"";
    let methods = "context.authentication.methods.contains(\"sms\")";
    for (condition, applies, other) in [
        (domain, json!({}), json!({ "email": null })),
        (methods, json!({"amr": ["pwd", "sms"]}), json!({"amr": ["pwd", "otp"]})),
    ] {
        let regions = with_policy("principal is Person", condition);
        assert_eq!(called(&regions, &applies), "condition_not_met", "{condition}");
        assert_eq!(called(&regions, &other), "", "{condition}");
    }
}

#[test]
fn client_condition_applies_to_downstream_calls() {
    for (client, expected) in [("nightly", "condition_not_met"), ("orders-api", "")] {
        let regions = with_policy(&format!("principal == Client::\"{client}\""), "true");
        let region = &regions.eu;
        let mut ask =
            region.world.ask(&person()).by_client("nightly").with_random_byte(region.draw());
        ask.request.grant_type = GRANT_CLIENT_CREDENTIALS.to_owned();
        let own = region.deliver(&ask.decide_by(GrantInput::Nothing).unwrap());
        assert_eq!(region.refusal("orders-api", &own, |_| ()), expected, "{client}");
    }
}

/// Another provider may use the name of a class for a strong login.
#[test]
fn acr_is_judged_by_the_original_provider() {
    let order = "acr    = { order = [\"urn:example:pwd\", \"urn:example:mfa\"] }\n";
    assert_eq!(EU_CENTRAL.matches(order).count(), 1);
    let elsewhere = EU_CENTRAL.replace(order, "");
    let refused = |region: &str| {
        let regions = Regions::with(&format!(
            "{region}\n[[provider]]\naudience = [\"https://exequatur.example\"]\nname = \"partner\"\nissuer = \"https://id.partner.example\"\n\
             algorithms = [\"EdDSA\"]\n{order}\n[[condition]]\nid = \"test\"\npolicies = '''\n\
             @acr(\"urn:example:mfa\")\n\
             forbid (principal, action, resource == Resource::\"{BILLING}\");\n'''\n"
        ));
        called(&regions, &json!({"acr": "urn:example:mfa"}))
    };
    assert_eq!(refused(EU_CENTRAL), "");
    assert_eq!(refused(&elsewhere), "authentication_insufficient");
}

/// A border grant does not say by which methods the user has logged in.
#[test]
fn unknown_login_method_refuses_a_foreign_user() {
    for (fact, expected) in [("methods.contains(\"sms\")", "condition_not_met"), ("age < 0", "")] {
        let mut regions = Regions::new();
        regions.us = Region::new(&format!(
            "{}\n[[condition]]\nid = \"test\"\npolicies = '''\n\
             forbid (principal, action, resource) when {{ context.authentication.{fact} }};\n'''\n",
            include_str!("us-east.toml"),
        ));
        regions.poll();
        let grant = regions.grant(&regions.chain(&[("orders-api", BILLING)]).unwrap());
        assert_eq!(refused(regions.redeem(&grant, |_| ())), expected, "{fact}");
    }
}

/// The first service does not get these claims, so it has got a token.
#[test]
fn a_claim_stays_unreadable_in_a_chain() {
    let sms = "context.authentication.methods.contains(\"sms\")";
    for (condition, claims) in [
        ("principal has email_domain", json!({"email": ["ada@example.com"]})),
        (sms, json!({"amr": ["otp", ["sms"]]})),
    ] {
        let regions = with_policy("principal is Person", condition);
        assert_eq!(called(&regions, &claims), "condition_not_met", "{condition}");
    }
}

#[test]
fn the_time_of_a_login_stays_unreadable_in_another_region() {
    let old = "context.authentication has age && context.authentication.age > 3600";
    for (claims, expected) in [
        (json!({ "auth_time": null }), ""),
        (json!({"auth_time": "yesterday"}), "condition_not_met"),
    ] {
        let mut regions = Regions::new();
        regions.us = Region::new(&format!(
            "{}\n[[condition]]\nid = \"test\"\npolicies = '''\n\
             forbid (principal is Person, action, resource) when {{ {old} }};\n'''\n",
            include_str!("us-east.toml"),
        ));
        regions.poll();
        let first = regions.first_of(&with(&person(), &claims));
        let grant = regions.grant(&regions.eu.call("orders-api", &first, BILLING).unwrap());
        assert_eq!(refused(regions.redeem(&grant, |_| ())), expected, "{claims}");
    }
}
