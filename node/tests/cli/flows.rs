//! `region flows`: the register in its forms, for a region file.

use std::fs;

use exequatur_lab::harness::{
    cli::{
        Answer,
        region::{Region, document},
    },
    region::REGION,
};
use exequatur_policy::flows::NOT_COVERED;

const BORDER: &str = r#"
[[claim]]
from   = "/plan"
class  = "technical"
action = "rename"
to     = "tier"

[[border]]
id          = "support"
to          = "us-east"
clients     = { orders-gateway = "eu-gateway" }
purposes    = ["support"]
legal_basis = { code = "adequacy-decision" }
claims      = ["tier"]
limits      = { expires = 2099-12-31 }
owner       = "privacy-office"
"#;

const GUARANTEE: &str = "\n[[never]]\nclasses = ['contact']\noutside = ['EU']\n";

const US_STAND_IN: &str = "[region]\nstand_ins.us-east = { jurisdiction = 'US', legal_basis = { code = \
                           'standard-clauses' }, owner = 'privacy-office', expires = 2099-12-31 }";

fn run(region: &Region, arguments: &[&str]) -> Answer {
    let federation = region.file("document.json", &document());
    region.run(&[&["region", "flows", "--federation", federation.as_str()], arguments].concat())
}

fn register(text: &str, arguments: &[&str]) -> String {
    run(&Region::with(text), arguments).done()
}

fn page(text: &str, arguments: &[&str]) -> String {
    let region = Region::with(text);
    let [path] = region.paths(["register.html"]);
    run(&region, &[&["--html", path.as_str()], arguments].concat()).done();
    fs::read_to_string(path).unwrap()
}

/// Returns the rows of the first table, without its head.
fn first_table(text: &str) -> Vec<&str> {
    let is_row = |line: &&str| line.starts_with('|');
    text.lines().skip_while(|line| !is_row(line)).take_while(is_row).skip(2).collect()
}

#[test]
fn the_register_shows_a_changed_source_of_a_claim() {
    let text = format!("{REGION}{BORDER}");
    let line = text.lines().position(|line| line == "[[border]]").unwrap() + 1;
    let row = |source: &str| {
        format!(
            "| `{source}` (keep) as `tier`, class technical | border grant | us-east | US | \
             adequacy-decision | privacy-office | 2099-12-31 | {line} |"
        )
    };
    let before = register(&text, &[]);
    assert!(first_table(&before).contains(&row("/plan").as_str()), "{before}");
    let after = register(&text.replace("/plan", "/email"), &[]);
    assert!(first_table(&after).contains(&row("/email").as_str()), "{after}");
    assert!(!after.contains("/plan"), "{after}");
}

#[test]
fn a_stand_in_abroad_is_in_the_first_table() {
    let text = register(&REGION.replace("[region]", US_STAND_IN), &[]);
    let rows = first_table(&text);
    let way = "| stand-in | us-east | US | standard-clauses | privacy-office | 2099-12-31 | 2 |";
    let stand_in = rows.iter().position(|row| row.ends_with(way)).expect(&text);
    assert!(
        rows[stand_in].contains("with every claim, and the paths and queries of requests"),
        "{text}"
    );
    assert!(rows.iter().position(|row| row.contains("| EU |")) > Some(stand_in), "{text}");
    assert!(!text.contains("None") && text.contains("gives no guarantee"), "{text}");
}

#[test]
fn forwarded_logouts_and_requests_show_their_hosts() {
    let logouts = "[[provider]]\nlogout_audience = ['exequatur-eu']\n\
                   forward_logouts = { us-east = 'https://elsewhere.example/logout' }";
    let gateway = "[region]\ngateway = { address = 'https://eu.api.example', forwarded_by = { us-east = 'US' } }";
    let text = register(&REGION.replace("[[provider]]", logouts).replace("[region]", gateway), &[]);
    for part in [
        "| forwarded logout | us-east at https://elsewhere.example/logout | US | not stated |",
        "bodies and answers | gateway | us-east, which forwards to https://eu.api.example",
    ] {
        assert!(first_table(&text).concat().contains(part), "{part}: {text}");
    }
}

#[test]
fn closed_and_expired_paths_are_marked() {
    let closed =
        register(&format!("{REGION}{}{GUARANTEE}", BORDER.replace("/plan", "/email")), &[]);
    let (guarantees, _) = closed.split_once("## All that can leave").unwrap();
    for part in [
        "never leave EU (line ",
        "`/phone_number`",
        "It has closed a path, which would send `/email`",
    ] {
        assert!(guarantees.contains(part), "{part}: {closed}");
    }
    let expired = register(&format!("{REGION}{}", BORDER.replace("2099", "2019")), &[]);
    for (text, mark) in [(closed, "| CLOSED: "), (expired, "| EXPIRED: ")] {
        let rows = first_table(&text);
        assert!(rows.iter().any(|row| row.starts_with(mark)), "{text}");
        assert!(
            rows.iter().all(|row| row.starts_with(mark) == row.contains("| border grant |")),
            "{text}"
        );
    }
}

#[test]
fn a_question_is_answered_first_and_with_its_rows_alone() {
    let text = format!("{REGION}{BORDER}{GUARANTEE}");
    for (arguments, answer, rows) in [
        (["--claim", "email"], "`/email` does not leave eu-central; a guarantee (line ", 0),
        (["--claim", "/plan"], "`/plan` can go to us-east (US), and nowhere else; only today's", 1),
        (
            ["--legal-basis", "adequacy-decision"],
            "1 path must stop if `adequacy-decision` falls",
            2,
        ),
        (["--legal-basis", "consent"], "no open path depends on `consent`", 0),
    ] {
        let said = register(&text, &arguments);
        assert!(said.lines().nth(2).unwrap().contains(answer), "{said}");
        assert_eq!(first_table(&said).len(), rows, "{said}");
    }
    let unknown = run(&Region::new(), &["--legal-basis", "dpf"]);
    assert!(unknown.failed(1).contains("adequacy-decision"), "{}", unknown.err);
}

#[test]
fn every_form_ends_with_what_is_not_covered() {
    let text = format!("{REGION}{BORDER}");
    let last = NOT_COVERED.last().unwrap();
    let questions: [&[&str]; 3] =
        [&[], &["--claim", "tier"], &["--legal-basis", "adequacy-decision"]];
    for question in questions {
        let markdown = register(&text, question);
        assert!(markdown.ends_with(&format!("- {}\n", NOT_COVERED.join("\n- "))), "{markdown}");
        let json = register(&text, &[question, &["--output", "json"]].concat());
        assert!(json.ends_with(&format!("{last}\"]}}\n")), "{json}");
        let html = page(&text, question);
        assert!(
            html.contains(&format!("{last}</li>\n</ul>\n</body>")) && html.contains("<svg"),
            "{html}"
        );
    }
}

#[test]
fn json_has_an_entry_for_each_flow() {
    let json = run(&Region::with(&format!("{REGION}{BORDER}")), &["--output", "json"]).json();
    let flows = json["flows"].as_array().unwrap();
    let ledger = flows.iter().filter(|flow| flow["path"] == "ledger");
    let receivers: Vec<&str> = ledger.map(|flow| flow["receiver"].as_str().unwrap()).collect();
    assert_eq!(receivers, ["ap-southeast", "us-east", "eu-west"]);
    let tier = flows.iter().find(|flow| flow["claim"]["name"] == "tier").unwrap();
    assert!(tier["claim"]["source"] == "/plan" && tier["state"] == "open", "{tier}");
    assert!(json["unknown"][0].as_str().unwrap().contains("without a running node"), "{json}");
}

#[test]
fn the_page_escapes_every_text_and_needs_no_other_file() {
    let border = BORDER
        .replace("/plan", "/<script>")
        .replace("\"adequacy-decision\"", "\"contract\", note = \"`<img src=x>` & <b>\"");
    let html = page(&format!("{REGION}{border}{GUARANTEE}"), &[]);
    for part in ["<script", "<img", "<b>", "<link", "href="] {
        assert!(!html.contains(part), "{part}: {html}");
    }
    assert!(html.contains("<code>&lt;img src=x&gt;</code> &amp; &lt;b&gt;"), "{html}");
    let (_, diagram) = html.split_once("<figure>").unwrap();
    let (inside, outside) = diagram.split_once("outside guarantee 1").unwrap();
    assert!(inside.contains(">eu-west<") && !inside.contains("us-east"), "{diagram}");
    assert!(outside.contains(">us-east<") && outside.contains("&lt;script&gt;"), "{diagram}");
}

#[test]
fn markup_of_a_file_stays_text_in_markdown() {
    let note = "\"contract\", note = \"<b> <!-- [x](y) *z* | `\"";
    let border = BORDER.replace("/plan", "/<script>").replace("\"adequacy-decision\"", note);
    let text = register(&format!("{REGION}{border}"), &[]);
    for part in ["<script", "<b>", "<!--", "[x](y)", "*z*"] {
        assert!(!text.contains(part), "{part}: {text}");
    }
    for row in first_table(&text) {
        assert_eq!(row.replace("\\|", "").matches('|').count(), 9, "{row}");
    }
}

#[test]
fn without_the_document_an_answer_says_how_far_it_reaches() {
    let text = Region::new().run(&["region", "flows", "--claim", "/email"]).done();
    for part in ["As far as the region file alone shows", "Unknown without the federation document"]
    {
        assert!(text.contains(part), "{part}: {text}");
    }
}
