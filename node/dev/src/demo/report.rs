//! `demo --output json`: the journey as one JSON object. Its members are a stable interface.

use std::{collections::BTreeMap, time::Duration};

use serde_json::{Value, json};

use super::{files::Layout, rules::describe_action, stage::StoryResult};

/// Returns the report of a journey through these regions.
pub(crate) fn report<'l>(
    results: &StoryResult,
    layouts: impl Iterator<Item = &'l Layout>,
) -> Value {
    let StoryResult { journey, agreed, failover, .. } = results;
    let exchange = &journey.exchange;
    let revocation = &journey.revocation;
    let regions = layouts.map(|layout| {
        json!({
            "name": layout.site.name,
            "issuer": layout.issuer,
            "token_endpoint": format!("{}/token", layout.issuer),
            // `null` over plain HTTP.
            "ca_file": layout.authority.as_ref().map(|path| path.display().to_string()),
        })
    });
    let rules = journey.steps.iter().map(|step| {
        json!({
            "claim": step.claim,
            "action": describe_action(step),
            // `null` for a claim that no rule names.
            "rule": step.line.map(|line| format!("region.toml:{line}")),
        })
    });
    let refused = revocation.refused.iter().map(|(region, took)| (*region, milliseconds(*took)));
    json!({
        "regions": regions.collect::<Vec<_>>(),
        "exchange": {
            "global_claims": journey.global_claims,
            "regional_claims": journey.regional.claims,
            "rules": rules.collect::<Vec<_>>(),
            "access_token": exchange.access_token,
            "issued_token_type": exchange.issued_token_type,
            "token_type": exchange.token_type,
            "expires_in": exchange.expires_in,
            "milliseconds": milliseconds(exchange.took),
        },
        "introspection": { "before": journey.before, "after_revocation": journey.after },
        "audit": { "records": journey.audit.records, "root": journey.audit.root },
        "federation": {
            "leader": agreed.leader,
            "voters": agreed.voters,
            "applied_index": agreed.applied_index,
        },
        // The times since the revocation was requested.
        "revocation": {
            "acknowledged_ms": milliseconds(revocation.acknowledged),
            "visible_ms": refused.collect::<BTreeMap<_, _>>(),
        },
        "border": {
            "grant_claims": journey.border.grant_claims,
            "regional_claims": journey.border.regional_claims,
            "rule": journey.border.rule,
        },
        "cascade": { "milliseconds": milliseconds(journey.border.ended) },
        "stolen_key": {
            "kid": journey.stolen.kid,
            "successor": journey.stolen.successor,
            "milliseconds": milliseconds(journey.stolen.took),
        },
        "failover": {
            "killed": failover.killed,
            "new_leader": failover.new_leader,
            "milliseconds": milliseconds(failover.took),
        },
    })
}

/// Returns a duration in milliseconds, accurate to a microsecond.
pub(crate) fn milliseconds(took: Duration) -> f64 {
    let microseconds = u32::try_from(took.as_micros()).unwrap_or(u32::MAX);
    f64::from(microseconds) / 1_000.0
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::demo::testing;

    #[test]
    fn the_object_has_the_members_that_programs_rely_on() {
        let results = testing::results();
        let layout = testing::layout();
        let value = report(&results, [&layout].into_iter());
        let names = |value: &Value| {
            let mut names: Vec<String> = value.as_object().unwrap().keys().cloned().collect();
            names.sort();
            names
        };
        assert_eq!(
            names(&value),
            [
                "audit",
                "border",
                "cascade",
                "exchange",
                "failover",
                "federation",
                "introspection",
                "regions",
                "revocation",
                "stolen_key"
            ]
        );
        assert_eq!(names(&value["regions"][0]), ["ca_file", "issuer", "name", "token_endpoint"]);
        assert_eq!(
            names(&value["exchange"]),
            [
                "access_token",
                "expires_in",
                "global_claims",
                "issued_token_type",
                "milliseconds",
                "regional_claims",
                "rules",
                "token_type"
            ]
        );
        assert_eq!(names(&value["exchange"]["rules"][0]), ["action", "claim", "rule"]);
        assert_eq!(names(&value["introspection"]), ["after_revocation", "before"]);
        assert_eq!(names(&value["audit"]), ["records", "root"]);
        assert_eq!(names(&value["federation"]), ["applied_index", "leader", "voters"]);
        assert_eq!(names(&value["border"]), ["grant_claims", "regional_claims", "rule"]);
        assert_eq!(value["cascade"]["milliseconds"], 3.25);
        assert_eq!(names(&value["failover"]), ["killed", "milliseconds", "new_leader"]);
        assert_eq!(value["exchange"]["milliseconds"], 2.417);
        let visible = json!({ "us-east": 3.25, "eu-west": 3.5 });
        let revocation = json!({ "acknowledged_ms": 2.75, "visible_ms": visible });
        assert_eq!(value["revocation"], revocation);
    }

    #[test]
    fn a_claim_that_no_rule_names_has_no_rule_and_says_that_it_was_dropped() {
        let results = testing::results();
        let layout = testing::layout();
        let value = report(&results, [&layout].into_iter());
        let rules = value["exchange"]["rules"].as_array().unwrap();
        let of = |claim: &str| rules.iter().find(|r| r["claim"] == claim).unwrap();
        assert_eq!(of("/phone_number")["action"], "drop");
        assert_eq!(of("/phone_number")["rule"], Value::Null);
        assert_eq!(of("/sid")["action"], "protocol");
        assert!(of("/email")["rule"].as_str().unwrap().starts_with("region.toml:"));
    }
}
