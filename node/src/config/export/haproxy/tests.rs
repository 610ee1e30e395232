//! What the file says. The system tests run it in HAProxy.

use clap::Parser;
use exequatur_testkit::region::RegionFiles;
use serde_json::Value;

use super::*;

#[derive(Debug, Parser)]
struct Line {
    #[command(flatten)]
    balancer: Balancer,
}

/// Returns the files of `eu-central`, with `us-east` as its stand-in.
fn with_stand_in(issuer: &str) -> RegionFiles {
    let mut files = RegionFiles::minimal().append("[region.stand_ins]\nus-east = \"EU\"\n");
    let mut document: Value = serde_json::from_str(&files.federation).unwrap();
    let regions = &mut document["regions"];
    regions["eu-central"]["roles"]["stand_ins"] = json!(["us-east"]);
    regions["us-east"]["roles"]["stand_ins"] = json!(["ap-southeast"]);
    regions["us-east"]["profile"]["issuer"] = json!(issuer);
    regions["us-east"]["profile"]["jurisdiction"] = json!("EU");
    files.federation = document.to_string();
    files
}

fn values(files: &RegionFiles, options: &[&str]) -> Result<Values, String> {
    let line = [&["haproxy", "--machine", "127.0.0.1:8443:9090"][..], options].concat();
    let options = Line::try_parse_from(line).map_err(|error| error.to_string())?.balancer;
    Values::new(&options, &files.compile()).map_err(|error| error.to_string())
}

fn export(files: &RegionFiles, options: &[&str]) -> String {
    values(files, options).unwrap().render().unwrap()
}

#[test]
fn the_file_names_only_the_regions_own_stand_ins() {
    let text = export(&with_stand_in("https://us-east.id.example"), &[]);
    let backends: Vec<_> = text.lines().filter(|line| line.starts_with("backend stand")).collect();
    assert_eq!(backends, ["backend stand_in_us-east"]);
    assert!(text.contains("set-pathq '/for/eu-central'%"), "{text}");
    assert!(text.contains(" us-east.id.example:443 resolvers dns "), "{text}");
    assert!(text.contains("bind 0.0.0.0:443 ssl crt '/etc/haproxy/eu-central.pem'"), "{text}");
    assert!(text.contains("user  haproxy"), "{text}");
}

#[test]
fn a_stand_in_that_the_document_lacks_is_noticed() {
    let files = with_stand_in("https://us-east.id.example").append("invited = \"EU\"\n");
    assert_eq!(missing_stand_ins(&files.region, &files.compile()).unwrap(), ["invited"]);
    assert!(!export(&files, &[]).contains("invited"));
}

#[test]
fn no_value_can_add_to_the_syntax() {
    let files = with_stand_in("https://us.example/a'$b%20c");
    let text = export(&files, &["--stand-in-ca-file", "/a b/#'\"$c"]);
    assert!(text.contains(r"set-pathq '/a'\''$b%%20c/for/eu-central'%"), "{text}");
    assert!(text.contains(r#"ca-file '/a b/#'\''"$c' "#), "{text}");
    for options in [
        ["--stand-in-ca-file", "/a\nb"],
        ["--certificate", "/a\rb"],
        ["--machine", "a b"],
        ["--machine", "unix@/a"],
        ["--route", "us-east=$a:1"],
        ["--resolver", "10.0.0.2 x"],
    ] {
        assert!(values(&files, &options).is_err(), "{options:?}");
    }
    let error = values(&with_stand_in("https://a$b.example"), &[]).unwrap_err();
    assert!(error.contains("is neither a DNS name"), "{error}");
}

#[test]
fn options_that_cannot_work_or_would_expose_secrets_are_refused() {
    let files = with_stand_in("https://us-east.id.example");
    let cases: [(&[&str], &str); 10] = [
        (&["--plain-http", "--listen", "10.0.0.10:80"], "not a loopback address"),
        (&["--route", "us-east=http://10.1.0.10:80"], "remove `http://`"),
        (&["--route", "us-east=http://[::1]:80", "--route", "us-east=a:1"], "only some routes"),
        (&["--route", "us-west=10.1.0.10:443"], "approved stand-ins are [\"us-east\"]"),
        (&["--route", "us-east=10.1.0.10"], "expected REGION=HOST:PORT"),
        (&["--machine", "10.0.0.11:8443"], "the nodes serve plain HTTP"),
        (&["--listen", "127.0.0.1:0"], "has the port 0"),
        (&["--machine", "127.0.0.1:8443:9091"], "twice"),
        (&["--machine", "127.0.0.1:1:2:3"], "at most two ports"),
        (&["--machine", "[::1]8443"], "expected `:`"),
    ];
    for (options, expected) in cases {
        let error = values(&files, options).unwrap_err();
        assert!(error.contains(expected), "{options:?}: {error}");
    }
}

#[test]
fn only_a_name_other_than_localhost_needs_dns() {
    let text = export(&with_stand_in("https://localhost:8443"), &["--machine", "[::1]:1:2"]);
    assert!(!text.contains("resolvers"), "{text}");
    assert!(text.contains("server route1 127.0.0.1:8443\n"), "{text}");
    assert!(text.contains("Host localhost:8443\n") && text.contains("verifyhost localhost "));
    assert!(text.contains("server ::1:1 [::1]:1 port 2\n"), "{text}");

    let by_address = values(&with_stand_in("https://[2001:db8::1]"), &[]).unwrap();
    assert!(by_address.warnings().concat().contains("compares `2001:db8::1` only"));
    assert!(!by_address.render().unwrap().contains("sni str(2001"));
}
