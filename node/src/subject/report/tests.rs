//! Reports from the answers of regions, as they are on the wire.

use serde_json::{Value, json};

use super::*;

fn region(name: &str) -> RegionId {
    RegionId::new(name).unwrap()
}

/// Returns a record with the members that 0.2.0 sends.
fn record(resource: &str, sub: Option<&str>, border: &Value) -> Value {
    json!({
        "log": "1", "seq": 1, "home": null, "role": "subject", "regional_subject": sub, "retained": null,
        "at": 60, "token_id": "t", "client": "gateway", "resource": resource, "scope": "read",
        "claims": ["roles"], "border": border,
    })
}

fn answered(reason: Reason, records: &[Value], stored_claims: u64) -> RegionReport {
    let page = json!({
        "records": records, "refresh_tokens": 0, "stored_claims": stored_claims, "unreadable": 0,
    });
    let found = serde_json::from_value(page).unwrap();
    RegionReport { found, searched: true, ..RegionReport::new(reason) }
}

fn report(home: RegionReport, us: RegionReport) -> Report {
    let processing = serde_json::from_value(json!({
        "home": "eu", "regions": { "eu": "EU", "us": "US", "ap": "SG" },
        "periods": { "personal": 60, "public": 60, "minimum": null }, "services": {}, "transfers": [],
        "stand_ins": ["us"], "archives": [], "streams": [],
    }));
    let account = |service: &str| ServiceAccount {
        service: service.to_owned(),
        sub: format!("at-{service}"),
        gets_provider_id: service == "billing",
    };
    let accounts = Accounts {
        services: vec![account("orders"), account("billing")],
        blocks: Some(Vec::new()),
    };
    let regions = [(region("eu"), home), (region("us"), us)].into();
    Report::new("ada".to_owned(), BTreeSet::new(), accounts, regions, processing.unwrap())
}

fn written(report: &Report) -> String {
    let mut out = Vec::new();
    write_lines(&mut out, &text::lines(report)).unwrap();
    String::from_utf8(out).unwrap()
}

#[test]
fn a_report_says_what_a_region_of_the_previous_release_cannot_tell() {
    let crossing = json!({ "to": "us", "purpose": "support", "legal_basis": "standard-clauses" });
    let at_home = [
        record("orders", Some("at-orders"), &Value::Null),
        record("https://us.example", Some("at-us"), &crossing),
    ];
    let abroad = [record("orders", None, &Value::Null)];
    let report = report(answered(Reason::Home, &at_home, 0), answered(Reason::Visited, &abroad, 1));
    let text = written(&report);
    for part in [
        "This copy may be incomplete.",
        "orders: at-orders (1 token on record)",
        "billing: at-billing (no token on record); it gets your id",
        "To us (US), 1 time at 1970-01-01T00:01:00Z:\n    purpose: support; legal basis: standard contractual",
        "your name there: at-us\n    claims: roles",
        "This region has not told your name at orders.",
        "us (US) may have stood in for your home region",
        "has not told the values of the stored claims of 1 token",
        "These regions were not searched: ap",
    ] {
        assert!(text.contains(part), "{part}: {text}");
    }
    assert!(!text.contains("exequatur") && !text.contains("--"), "{text}");
    assert!(report.faults().concat().contains("incomplete in us: it has not told the values"));
}

#[test]
fn nothing_is_found_only_where_the_search_has_ended_and_abroad_only_as_a_guest() {
    let home = || answered(Reason::Home, &[], 0);
    let empty = report(home(), answered(Reason::StandIn, &[], 0));
    assert!(written(&empty).contains("Nothing was found of you as a guest"));
    assert!(empty.notes().concat().contains("former home regions"));
    assert!(empty.faults().concat().contains("nothing was found"));

    let away =
        RegionReport { fault: Some("away".to_owned()), ..RegionReport::new(Reason::StandIn) };
    let partial = report(home(), away);
    assert!(!written(&partial).contains("as a guest"));
    assert_eq!(partial.faults(), ["the report is incomplete in us: away"]);
}

#[test]
fn what_others_wrote_begins_no_line_and_controls_no_terminal() {
    let forged = [record("x\nYour rights\u{1b}[2J", None, &Value::Null)];
    let report = report(answered(Reason::Home, &[], 0), answered(Reason::Visited, &forged, 0));
    let text = written(&report);
    assert_eq!(text.matches("\nYour rights").count(), 1);
    assert!(!text.contains('\u{1b}'));
}

#[test]
fn a_report_has_the_names_at_the_services_of_a_visited_region() {
    let abroad = [record("support", Some("at-support"), &Value::Null)];
    let report = report(answered(Reason::Home, &[], 0), answered(Reason::Visited, &abroad, 0));
    let text = written(&report);
    assert!(text.contains("Your name at support: at-support"), "{text}");
}

#[test]
fn a_report_says_to_whom_a_visited_region_passes_its_records_on() {
    let abroad = [record("support", None, &Value::Null)];
    let mut report = report(answered(Reason::Home, &[], 0), answered(Reason::Visited, &abroad, 0));
    assert!(written(&report).contains("us (US) has not told who else gets its records."));
    let transfer = |home: &str, archive: &str| OnwardTransfer {
        home: region(home),
        host: region("us"),
        in_force: Some(Keeping {
            archives: serde_json::from_value(json!([{ "name": archive, "jurisdiction": "BR" }]))
                .unwrap(),
            ..Keeping::BASIC
        }),
        unapproved: None,
        is_open: true,
    };
    report.terms_abroad =
        terms_abroad(vec![transfer("eu", "far"), transfer("ap", "other")], &region("eu"));
    let text = written(&report);
    assert!(
        text.contains("us (US) gives its records, without your id, to the archive far (BR)."),
        "{text}"
    );
}
