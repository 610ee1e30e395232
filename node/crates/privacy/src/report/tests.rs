//! Reports from the answers of regions, as they are on the wire.

use exequatur_fixtures::region::RegionFiles;
use serde_json::{Value, json};

use super::*;
use crate::processing::PermittedBorder;

const DAY: u32 = 86_400;

fn region(name: &str) -> RegionId {
    RegionId::new(name).unwrap()
}

fn record(resource: &str, sub: Option<&str>, border: &Value) -> Value {
    json!({
        "log": "1", "seq": 1, "home": null, "role": "subject", "regional_subject": sub, "retained": null,
        "at": 60, "token_id": "t", "client": "gateway", "resource": resource, "scope": "read",
        "claims": ["roles"], "border": border, "by_stand_in": false,
    })
}

fn answered(reason: Reason, records: &[Value], stored_claims: u64) -> RegionReport {
    let page = json!({
        "records": records, "refresh_tokens": 0, "stored_claims": stored_claims, "unreadable": 0,
    });
    let found = serde_json::from_value(page).unwrap();
    RegionReport { found, searched: true, ..RegionReport::new(reason) }
}

fn processing() -> Processing {
    let processing = serde_json::from_value(json!({
        "home": "eu", "regions": { "eu": "EU", "us": "US", "ap": "SG" },
        "periods": { "personal": 2_000 * DAY, "public": 2_000 * DAY, "minimum": 2_000 * DAY },
        "services": { "own": [] }, "borders": [], "stand_ins": ["us"], "forwarded_by": ["ap"],
        "archives": [{ "name": "far", "jurisdiction": "BR", "legal_basis": null }], "streams": ["siem"],
    }));
    processing.unwrap()
}

fn report(home: RegionReport, us: RegionReport) -> Report {
    report_with(home, us, Accounts::default())
}

fn report_with(home: RegionReport, us: RegionReport, accounts: Accounts) -> Report {
    let account = |service: &str| ServiceAccount {
        service: service.to_owned(),
        sub: format!("at-{service}"),
        gets_provider_id: service == "billing",
    };
    let accounts = Accounts {
        services: vec![account("orders"), account("billing")],
        blocks: Some(Vec::new()),
        ..accounts
    };
    let regions = [(region("eu"), home), (region("us"), us)].into();
    Report::new("ada".to_owned(), BTreeSet::new(), accounts, regions, processing())
}

fn written(report: &Report) -> String {
    report.lines().join("\n")
}

#[test]
fn a_report_says_what_a_region_has_not_told() {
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
        "your identifier there: at-us\n    claims: roles",
        "This region has not told your identifier at orders.",
        "has not told the values of the stored claims of 1 token",
        "sent to a wrong region: that region could read it, but it leaves no trace in this copy.",
        "These regions were not searched: ap",
        "ap (SG) may forward your requests to your home region",
    ] {
        assert!(text.contains(part), "{part}: {text}");
    }
    assert!(!text.contains("exequatur") && !text.contains("--"), "{text}");
    assert!(report.faults().concat().contains("incomplete in us: it has not told the values"));
}

#[test]
fn a_permitted_border_names_the_source_of_each_claim() {
    let text = |files: RegionFiles| {
        let policy = files.policy();
        let mut report = report(answered(Reason::Home, &[], 0), answered(Reason::StandIn, &[], 0));
        let border = PermittedBorder::new(&policy.borders["eu-us-support"], &policy);
        report.processing.borders.push(border);
        written(&report)
    };
    let files = RegionFiles::example("eu-central");
    let before = text(files.clone());
    assert!(
        before.contains("claims: roles (made from your /realm_access/roles: map);"),
        "{before}"
    );
    let after = text(files.replace("\"/realm_access/roles\"", "\"/groups\""));
    assert!(after.contains("claims: roles (made from your /groups: map);"), "{after}");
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
fn a_report_has_the_names_at_the_services_of_a_visited_region() {
    let abroad = [record("support", Some("at-support"), &Value::Null)];
    let report = report(answered(Reason::Home, &[], 0), answered(Reason::Visited, &abroad, 0));
    let text = written(&report);
    assert!(text.contains("Your identifier at support: at-support"), "{text}");
}

#[test]
fn a_report_says_to_whom_a_visited_region_passes_its_records_on() {
    let abroad = [record("support", None, &Value::Null)];
    let mut report = report(answered(Reason::Home, &[], 0), answered(Reason::Visited, &abroad, 0));
    assert!(written(&report).contains("us (US) has not told who else gets its records."));
    let transfer = |home: &str, archive: &str| OnwardTransfer {
        home: region(home),
        host: region("us"),
        in_force: Keeping {
            archives: serde_json::from_value(json!([{ "name": archive, "jurisdiction": "BR" }]))
                .unwrap(),
            ..Keeping::BASIC
        },
        unapproved: None,
        is_rejected: false,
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

/// Returns a record of a user of `home`, as a stand-in or the receiver of a border has it.
fn of_guest(home: &str, by_stand_in: bool) -> Value {
    let arrival = json!({ "to": null, "purpose": "support", "legal_basis": "consent" });
    let border = if by_stand_in { Value::Null } else { arrival };
    let mut record = record("orders", Some("at-orders"), &border);
    record["home"] = json!(home);
    record["by_stand_in"] = json!(by_stand_in);
    record
}

fn terms(home: &str, host: &str, in_force: Keeping) -> OnwardTransfer {
    OnwardTransfer {
        is_rejected: false,
        home: region(home),
        host: region(host),
        in_force,
        unapproved: None,
        is_open: false,
    }
}

fn away(reason: Reason) -> RegionReport {
    RegionReport { fault: Some("away".to_owned()), ..RegionReport::new(reason) }
}

#[test]
fn a_guest_is_told_only_the_terms_that_their_home_has_approved() {
    let text = |approved: Keeping| {
        let here = answered(Reason::Home, &[of_guest("ap", false)], 0);
        let mut report = report(here, answered(Reason::StandIn, &[], 0));
        report.apply_terms(vec![terms("ap", "eu", approved)]);
        written(&report)
    };
    let recipient = |name: &str| {
        serde_json::from_value(json!([{ "name": name, "jurisdiction": "BR" }])).unwrap()
    };
    let wide = text(Keeping {
        keep: 2_000 * DAY,
        minimum: Some(2_000 * DAY),
        archives: recipient("far"),
        streams: recipient("siem"),
        ..Keeping::BASIC
    });
    let basic = text(Keeping::BASIC);
    for part in ["names you for 2000 days", "not erased on request", "archive far (BR)", "siem"] {
        assert!(wide.contains(part) && !basic.contains(part), "{part}: {wide} {basic}");
    }
    for part in
        ["names you for 400 days", "To eu (EU), 1 time", "ap (SG): Only that region can tell"]
    {
        assert!(basic.contains(part), "{part}: {basic}");
    }
    for part in ["may stand in", "may forward", "None is in force"] {
        assert!(!basic.contains(part), "{part}: {basic}");
    }
}

#[test]
fn a_stand_in_reports_the_blocks_and_services_of_the_home_region() {
    let block = |source: &str| {
        serde_json::from_value(
            json!([{ "source": source, "since": 1, "until": 9, "agreed": true }]),
        )
        .unwrap()
    };
    let served_blocks =
        [(region("ap"), block("operator")), (region("us"), block("provider"))].into();
    let here = answered(Reason::Home, &[of_guest("ap", true)], 0);
    let accounts = Accounts { served_blocks, ..Accounts::default() };
    let mut report = report_with(here, answered(Reason::StandIn, &[], 0), accounts);
    report.apply_terms(Vec::new());
    assert_eq!(report.served_blocks.len(), 1);
    let text = written(&report);
    for part in ["ap (SG): Blocked by an operator", "eu (EU) stood in for", "tokens for: orders"] {
        assert!(text.contains(part), "{part}: {text}");
    }
    for part in ["None is in force", "no such place", "The service own"] {
        assert!(!text.contains(part), "{part}: {text}");
    }
}

#[test]
fn a_former_stand_in_is_asked_and_its_tokens_count() {
    let asked = |transfers: &[OnwardTransfer]| {
        reasons(&processing(), transfers, &[], &[], &[]).get(&region("ap")).copied()
    };
    assert!(asked(&[]) == Some(Reason::Member));
    assert!(asked(&[terms("eu", "ap", Keeping::BASIC)]) == Some(Reason::Agreed));
    let mut served = of_guest("eu", true);
    served["has_actor"] = json!(true);
    let text =
        written(&report(answered(Reason::Home, &[], 0), answered(Reason::Member, &[served], 0)));
    for part in
        ["at-orders (1 token on record)", "us (US) stood in for", "another party acted for you"]
    {
        assert!(text.contains(part), "{part}: {text}");
    }
}

#[test]
fn a_report_needs_the_answer_of_a_region_unless_it_is_known_to_be_unrelated() {
    let home = || answered(Reason::Home, &[record("orders", Some("at-orders"), &Value::Null)], 0);
    let unrelated = report(home(), away(Reason::Member));
    assert_eq!(unrelated.faults(), Vec::<String>::new());
    assert!(written(&unrelated).contains("These regions were not searched: ap, us"));
    assert!(unrelated.notes().concat().contains("have not answered"));
    assert_eq!(report(home(), away(Reason::Agreed)).faults().len(), 1);
}

#[test]
fn an_open_erasure_is_told_and_needs_the_answer_of_its_regions() {
    let erasures: Vec<OpenErasure> =
        serde_json::from_value(json!([{ "at": 60, "regions": ["us"] }])).unwrap();
    let processing = Processing { stand_ins: BTreeSet::new(), ..processing() };
    let reason = reasons(&processing, &[], &erasures, &[], &[])[&region("us")];
    let accounts = Accounts { erasures, ..Accounts::default() };
    let report = report_with(answered(Reason::Home, &[], 0), away(reason), accounts);
    let text = written(&report);
    assert!(
        text.contains("not confirmed yet in: us (US)") && !text.contains("no such place"),
        "{text}"
    );
    assert_eq!(report.faults(), ["the report is incomplete in us: away"]);
}

#[test]
fn thirty_logins_have_each_value_once_and_explained() {
    let login = |number: u64| {
        let login = json!({
            "kind": "login", "role": "subject", "entries": 1, "until": 600,
            "claims": { "azp": "shop", "auth_time": 60, "iat": 60 + number, "sid": format!("session-{number}") },
        });
        serde_json::from_value(login).unwrap()
    };
    let logins: Vec<exequatur_audit::StoredClaims> = (0..30).map(login).collect();
    let lines = stored::lines(&logins);
    let text = lines.join("\n");
    assert!(lines.len() < 12, "{text}");
    for part in [
        "for 30 tokens",
        "azp: \"shop\" (the application",
        "auth_time: 60 = 1970-01-01T00:01:00Z (when you logged in)",
        "to 89 = 1970-01-01T00:01:29Z",
    ] {
        assert_eq!(text.matches(part).count(), 1, "{part}: {text}");
    }
    assert!((0..30).all(|number| text.contains(&format!("\"session-{number}\""))), "{text}");
}
