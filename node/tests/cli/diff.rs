//! `plan --from` names every change, and calls only equal configurations equal.

use std::fs;

use exequatur_lab::harness::{
    cli::{
        exequatur,
        region::{Region, SECOND_CLIENT},
    },
    files::REGIONS,
    region::REGION,
};
use exequatur_testkit::certificate::Authority;

const EQUAL: &str = "no change\n";
const ISSUER: &str = "issuer = \"https://login.example.com/realms/global\"";
const HASH: &str = "sha256:BBBBBBBBBBBBBBBBBBBBBA:BBBBBBBBBBBBBBBBBBBBBBBBBBBBBBBBBBBBBBBBBBA";

fn diff(old: &Region, new: &Region) -> String {
    exequatur(["plan", "--from", &old.config(), "--config", &new.config()]).done()
}

fn at_provider(line: &str) -> String {
    REGION.replacen(ISSUER, &format!("{ISSUER}\n{line}"), 1)
}

#[test]
fn a_changed_key_of_the_region_is_named_with_both_values() {
    let old = Region::new();
    assert_eq!(diff(&old, &Region::with(&format!("# moved\n{REGION}"))), EQUAL);
    for (text, expected) in [
        (
            at_provider("jwks_uri = \"https://keys.example\""),
            "provider[\"global\"].jwks_uri: not set -> \"https://keys.example\"",
        ),
        (at_provider("scopes = \"policy\""), "provider[\"global\"].scopes: not set -> \"policy\""),
        (at_provider("clock_slack = \"60s\""), "clock_slack: \"5s\" -> \"1m\""),
        (format!("{REGION}\n[audit]\nkeep = \"1d\"\n"), "audit.keep: \"400d\" -> \"1d\""),
        (
            REGION.replace("region.db", "other.db"),
            "store.url: \"sqlite:region.db\" -> \"sqlite:other.db\"",
        ),
    ] {
        let said = diff(&old, &Region::with(&text));
        assert!(said.contains(expected) && !said.contains(EQUAL), "{expected}\n{said}");
    }
}

#[test]
fn a_plan_leads_with_what_leaves_and_who_gains_access() {
    let old = Region::new();
    let with_client = format!("{REGION}{SECOND_CLIENT}");
    let said = diff(&old, &Region::with(&with_client));
    let beginning = "nothing newly leaves the region\nwho gains access:\n  `orders-batch` exchanges \
                     global tokens for https://api.eu.example/orders\n";
    assert!(said.starts_with(beginning), "{said}");
    assert!(!said.contains("every tenant") && !said.contains("acts_as"), "{said}");

    let stand_in = with_client.replace("\"EU\"", "\"EU\"\nstand_ins.eu-west = \"EU\"");
    let new = Region::with(&stand_in);
    let said = diff(&old, &new);
    let beginning =
        "newly leaves the region:\n  to eu-west (EU), by the path `stand-in` (line 4):\n";
    assert!(said.starts_with(beginning) && said.contains("    the whole global token\n"), "{said}");
    let said = diff(&new, &old);
    assert!(said.contains("no longer leaves the region:\n  to eu-west (EU)"), "{said}");
}

#[test]
fn a_change_of_what_other_regions_approve_is_named() {
    let old = Region::new();
    let new = Region::new();
    for (text, expected) in [
        (REGION.replace("[\"eu\"]", "[\"eu\", \"uk\"]"), "whose /region is \"eu\" or \"uk\""),
        (REGION.replace("127.0.0.1:8443", "127.0.0.1:8444"), "region.issuer"),
        (
            REGION.replace(
                "[region]",
                &format!("[region]\n{}", REGIONS[0].stand_in_line(REGIONS[1])),
            ),
            "region.stand_ins.us-east",
        ),
    ] {
        new.file("region.toml", &text);
        for said in [diff(&old, &new), diff(&new, &old)] {
            assert!(said.contains(expected) && !said.contains(EQUAL), "{expected}\n{said}");
        }
    }
}

#[test]
fn a_plan_says_what_a_later_move_costs_while_users_without_the_claim_belong_here() {
    let with = |keys: &str| Region::with(&REGION.replace("[\"eu\"]", &format!("['eu'], {keys}")));
    let missing = with("missing = 'here'");
    let by_country = with("missing = 'here', otherwise = [{ from = '/country', values = ['DE'] }]");
    let cost = "blocks and audit records stay in eu-central";
    let said = diff(&Region::new(), &missing);
    assert!(said.contains(cost) && said.contains("pseudonyms change"), "{said}");
    let said = diff(&missing, &by_country);
    assert!(said.contains("without /region and /country. A user who"), "{said}");
    assert!(said.contains("whose /region is missing and whose /country is \"DE\""), "{said}");
    assert!(!diff(&missing, &Region::new()).contains(cost));
    assert_eq!(diff(&missing, &missing), EQUAL);
}

#[test]
fn another_secret_is_named_by_its_fingerprint() {
    let old = format!("{REGION}{SECOND_CLIENT}");
    let new =
        format!("{REGION}{}", SECOND_CLIENT.replace("[\"sha", &format!("[\"{HASH}\", \"sha")));
    let said = diff(&Region::with(&old), &Region::with(&new));
    assert!(said.contains("client[\"orders-batch\"].auth.secret_sha256: [fingerprint "), "{said}");
    assert!(!said.contains("sha256:A") && !said.contains("sha256:B"), "{said}");
}

#[test]
fn another_content_of_a_named_file_is_named() {
    let client =
        |auth| format!("{REGION}\n[[client]]\nid = \"x\"\ngrants = []\nauth.{auth} = \"named\"\n");
    let keys = [
        include_str!("../../../region-configs/clients/orders-api.jwks"),
        include_str!("../../../region-configs/clients/catalogue-api.jwks"),
    ];
    let policies = ["5", "6"].map(|day| {
        format!("forbid (principal, action, resource) when {{ context.time.weekday > {day} }};")
    });
    for (text, contents) in [
        (client("private_key_jwt"), keys.map(str::to_owned)),
        (client("secret_hash_file"), [HASH.to_owned(), HASH.replace('B', "A")]),
        (at_provider("ca_file = \"named\""), ["a", "b"].map(|name| Authority::new(name).pem)),
        (format!("{REGION}\n[[condition]]\nid = \"x\"\nfile = \"named\"\n"), policies),
    ] {
        let old = Region::with(&text);
        let new = Region::with(&text);
        old.file("named", &contents[0]);
        new.file("named", &contents[0]);
        assert_eq!(diff(&old, &new), EQUAL);
        new.file("named", &contents[1]);
        let said = diff(&old, &new);
        assert!(said.contains("\"named\": fingerprint "), "{text}\n{said}");
    }
}

#[test]
fn unreadable_ca_files_never_compare_equal() {
    let text = at_provider("ca_file = \"named\"");
    let old = Region::with(&text);
    let new = Region::with(&text);
    fs::write(new.path("named"), "1234").unwrap();
    let said = diff(&old, &new);
    assert!(said.starts_with("not compared") && !said.contains("fingerprint"), "{said}");
    assert!(diff(&old, &old).starts_with("not compared"));
}

#[test]
fn no_control_character_of_a_file_reaches_the_terminal() {
    let old = Region::new();
    let new = Region::new();
    for (escape, raw) in
        [("\\u001b[2K", "\u{1b}"), ("\\r", "\r"), ("\\u202e", "\u{202e}"), ("\\n", "\nx")]
    {
        let valid = REGION.replace("[\"eu\"]", &format!("[\"{escape}x\"]"));
        let invalid = REGION.replace("[region]", &format!("[region]\n\"{escape}y\" = 1"));
        for text in [valid, invalid] {
            new.file("region.toml", &text);
            let answer = exequatur(["plan", "--from", &old.config(), "--config", &new.config()]);
            let said = format!("{}{}", answer.out, answer.err);
            assert!(!said.contains(raw) && !said.contains(EQUAL), "{said:?}");
        }
    }
}
