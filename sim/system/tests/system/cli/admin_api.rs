//! The admin API of a real node, as curl and Schemathesis see it.

use std::{fs, process::Command};

use exequatur_admin_api::Cause;
use exequatur_lab::harness::{
    admin_api::{operator_uri, write_region},
    cli::region::Region,
    markdown::{blocks, matches},
    process::Process,
};
use exequatur_policy::operator::Role;
use exequatur_server::admin::openapi;
use exequatur_testkit::wait::wait_until;
use serde_json::{Value, json};

const PAGE: &str = include_str!("../../../../../node/docs/operate/admin-api.md");

/// A running node whose operators connect over TCP.
struct Api {
    region: Region,
    address: String,
    _node: Process,
}

/// A request of the OpenAPI document.
struct Operation {
    method: String,
    path: String,
    described: Value,
}

impl Api {
    fn start(operators: &[(&str, Role)]) -> Self {
        let region = Region::new();
        let address = write_region(&region.path(""), operators);
        assert_eq!(region.run(&["init"]).code, Some(0));
        Self { _node: region.serve(), region, address }
    }

    /// Sends the example of a request, and again while the rate limit refuses it. Returns the status, the
    /// request id and the body.
    fn send(&self, who: &str, operation: &Operation) -> (u16, String, Value) {
        let mut curl = Command::new("curl");
        curl.current_dir(self.region.path("")).args(["--disable", "--silent", "--show-error"]);
        curl.args(["--cert", &format!("{who}.pem"), "--key", &format!("{who}.key")]);
        curl.args(["--cacert", "operators-ca.pem"]);
        curl.args(["--write-out", "\n%{http_code} %header{x-request-id}"]);
        if operation.method == "post" {
            let example =
                &operation.described["requestBody"]["content"]["application/json"]["example"];
            curl.args(["--json", &example.to_string()]);
        }
        curl.arg(format!("https://{}{}", self.address, operation.path));
        let mut answer = None;
        wait_until("an answer within the rate limit", || {
            let output = curl.output().unwrap();
            assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
            let text = String::from_utf8(output.stdout).unwrap();
            let (body, last) = text.rsplit_once('\n').unwrap();
            let (status, id) = last.split_once(' ').unwrap();
            answer =
                Some((status.parse().unwrap(), id.to_owned(), serde_json::from_str(body).unwrap()));
            status != "429"
        });
        answer.unwrap()
    }

    fn records(&self) -> Vec<Value> {
        let shown =
            self.region.run(&["audit", "show", "--last", "1000", "--output", "json"]).json();
        shown["records"].as_array().unwrap().iter().map(|shown| shown["record"].clone()).collect()
    }
}

fn operations() -> Vec<Operation> {
    let document = openapi();
    let mut all = Vec::new();
    for (path, methods) in document["paths"].as_object().unwrap() {
        for (method, described) in methods.as_object().unwrap() {
            all.push(Operation {
                method: method.clone(),
                path: path.clone(),
                described: described.clone(),
            });
        }
    }
    // A drained node takes no further proposals.
    all.sort_by_key(|operation| operation.path == "/v1/nodes/drain");
    all
}

#[test]
fn every_request_with_every_role_is_refused_or_has_two_records_with_one_id() {
    let api = Api::start(&Role::ALL.map(|role| (role.as_str(), role)));
    // The request id, and the events and causes that its records must have.
    let mut expected = Vec::new();
    for operation in operations() {
        let needed = operation.described["x-role"].as_str().unwrap();
        let action = operation.described["x-audit-action"].as_str();
        for role in Role::ALL.map(Role::as_str) {
            let (status, id, body) = api.send(role, &operation);
            let case = format!("{role}: {} {}: {status} {body}", operation.method, operation.path);
            let records = if needed != "viewer" && role != needed && role != "admin" {
                assert_eq!((status, &body["cause"]), (403, &json!("not_permitted")), "{case}");
                vec![json!(["operator_refused", "not_permitted"])]
            } else if action.is_some() {
                // An example may name a node or a region that does not exist, but it is valid.
                assert!(![400, 403].contains(&status), "{case}");
                let outcome = if status == 200 { json!("done") } else { body["cause"].clone() };
                vec![json!(["operator_acting", null]), json!(["operator_acted", outcome])]
            } else {
                assert_ne!(status, 403, "{case}");
                Vec::new()
            };
            let action = action.unwrap_or(&operation.path).to_owned();
            expected.push((id, action, operator_uri(role), records, case));
        }
    }
    let all = api.records();
    for (id, action, operator, records, case) in expected {
        let of_request = all.iter().filter(|record| record["request_id"] == id);
        let of_action: Vec<&Value> =
            of_request.filter(|record| record["action"] == action).collect();
        let summary = |record: &&Value| {
            json!([record["event"], record.get("outcome").or(record.get("cause"))])
        };
        assert_eq!(of_action.iter().map(summary).collect::<Vec<_>>(), records, "{case}");
        assert!(of_action.iter().all(|record| record["operator"] == operator), "{case}");
    }
    assert!(!json!(all).to_string().contains("248289761001"), "a record has a person's id");
}

/// The test above takes its roles from the types. These are the promises of the guide.
#[test]
fn requests_need_the_roles_that_the_guide_names() {
    let promised = [
        ("deployer", "revisions/plan revisions/apply revisions/withdraw"),
        (
            "responder",
            "revocations/subject revocations/client nodes/drain regions/state drills/begin",
        ),
        ("responder", "pseudonyms/find pseudonyms/revoke blocks/check"),
        ("admin", "pseudonyms/lift"),
        ("privacy", "revisions/weaken"),
        ("privacy", "subjects/report subjects/erase subjects/identify subjects/map holds"),
        ("admin", "agreements/decide invites revocations/lift revocations/key revocations/region"),
        ("admin", "holds/release disclosures/keys audit/personal-data keys/rotate nodes/remove"),
    ];
    let document = openapi();
    for (role, paths) in promised {
        for path in paths.split(' ') {
            let operation = &document["paths"][format!("/v1/{path}")]["post"];
            assert_eq!(operation["x-role"], role, "{path}");
            assert!(operation["x-audit-action"].is_string(), "{path}");
        }
    }
    for Operation { path, described, .. } in operations() {
        let is_revocation = path.starts_with("/v1/revocations/") && path != "/v1/revocations/lift";
        // The loss of the database may be the reason for an evacuation.
        let is_deferrable = is_revocation || path == "/v1/regions/state";
        if described["x-audit-action"].is_string() {
            assert_ne!(described["x-role"], "viewer", "{path}");
            assert_eq!(described["x-needs-database"], !is_deferrable, "{path}");
        }
    }
}

#[test]
fn the_calls_of_the_page_give_the_replies_that_it_shows() {
    let api = Api::start(&[("lead", Role::Admin), ("on-call", Role::Responder)]);
    let page = PAGE.replace("\n   ", "\n").replace("eu1.example:8444", &api.address);
    let mut reply = String::new();
    let mut compared = 0;
    for block in blocks(&page) {
        let text = block.lines.join("\n");
        if block.language == "sh" {
            let mut shell = Command::new("sh");
            let output =
                shell.args(["-c", &text]).current_dir(api.region.path("")).output().unwrap();
            reply = String::from_utf8(output.stdout).unwrap();
        } else if block.language == "json" {
            assert!(matches(&text, &reply), "{reply}");
            compared += 1;
        }
    }
    assert_eq!(compared, 3);
}

#[test]
fn the_page_lists_every_cause_with_its_status() {
    let reference = include_str!("../../../../../node/docs/reference/admin-api.md");
    for cause in Cause::ALL {
        let row = format!("| `{}` | {} |", cause.as_str(), cause.status().as_u16());
        assert!(reference.contains(&row), "{row}");
    }
}

mod long {
    use exequatur_lab::harness::{programs, repository::root};

    use super::*;

    /// Requests go round these operators, so that the rate limit of each hides no answer.
    const OPERATORS: usize = 64;

    #[test]
    fn schemathesis_finds_no_answer_that_the_document_does_not_describe() {
        let python = root().join("target/schemathesis/bin/python");
        assert!(python.exists(), "{} is missing: `make test-long` installs it", python.display());
        let names: Vec<String> =
            (0..OPERATORS).map(|number| format!("operator-{number}")).collect();
        let operators: Vec<_> = names.iter().map(|name| (name.as_str(), Role::Admin)).collect();
        let api = Api::start(&operators);
        fs::write(api.region.path("openapi.json"), openapi().to_string()).unwrap();
        let mut command = Command::new(python);
        command.arg("-I").arg(root().join("sim/system/third-party/python/admin_api.py"));
        command.arg(format!("https://{}", api.address)).args(&names);
        let tried = programs::run(command.current_dir(api.region.path("")));
        assert_eq!(tried, json!(operations().len()));
    }
}
