//! `help ERROR_ID`, `config add-client --print`, and what wrong arguments get.

use crate::exequatur;
use crate::region::{REGION, Region};

#[test]
fn an_error_id_is_explained_also_as_a_whole_uri() {
    let text = "target_missing\n  \
                answer  HTTP 400, error `invalid_target`\n  \
                means   The request names no target, and the client does not have exactly one \
                service.\n  \
                remedy  Name one service by `resource` or `audience`. For a border grant, name the \
                other region's issuer by `audience`. For an identity assertion whose rule has \
                several `resources`, also name one by `resource`.\n";
    assert_eq!(exequatur(["help", "target_missing"]).done(), text);
    let uri = "https://eu.id.example/errors/target_missing";
    assert_eq!(exequatur(["help", uri]).done(), text);
    let all = exequatur(["help", "--errors", "--output", "json"]).json();
    assert!(all.as_array().unwrap().iter().any(|e| e["error_id"] == "target_missing"));
}

#[test]
fn unknown_error_id_is_reported() {
    assert_eq!(
        exequatur(["help", "nonsense"]).failed(1),
        "error: `nonsense` is neither a command nor an error id: `exequatur help --errors` lists every id\n"
    );
}

#[test]
fn new_secret_matches_its_printed_hash() {
    let made = exequatur(["config", "add-client", "gateway", "--print", "--output", "json"]).json();
    let (secret, hash) = (made["client_secret"].as_str().unwrap(), &made["secret_sha256"]);
    assert_eq!(secret.len(), 43);
    let old = "sha256:AAAAAAAAAAAAAAAAAAAAAA:AAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAA";
    let region = Region::with(&REGION.replace(old, hash.as_str().unwrap()));
    let checked = region.run(&["config", "check"]).done();
    assert!(!checked.contains(secret), "{checked}");
    let text = exequatur(["config", "add-client", "gateway", "--print"]).done();
    assert!(text.starts_with("secret, shown once: "), "{text}");
    assert!(text.contains("auth = { secret_sha256 = [\"sha256:"), "{text}");
}

#[test]
fn wrong_arguments_fail_locally_with_a_suggestion() {
    let answer = exequatur(["confg", "check"]);
    assert!(
        answer.failed(1).contains("tip: a similar subcommand exists: 'config'"),
        "{}",
        answer.err
    );
    exequatur(["config", "check", "--confg", "x"]).failed(1);
    exequatur(["--output", "yaml", "help"]).failed(1);
    assert_eq!(
        exequatur([""; 0]).failed(1).lines().next().unwrap_or_default(),
        "Exchanges a global identity provider's token for a regional one"
    );
}
