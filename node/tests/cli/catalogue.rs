//! `help ERROR_ID`, `config add-client --print`, and what wrong arguments get.

use std::{collections::BTreeSet, fs, path::Path};

use exequatur_core::refusal::RefusalId;
use exequatur_lab::harness::{
    cli::{exequatur, exequatur_reading, region::Region},
    region::REGION,
};
use exequatur_policy::config::parse_secret_hash;

#[test]
fn an_error_id_is_explained_also_as_a_whole_uri() {
    let text = "target_missing\n  \
                answer  HTTP 400, error `invalid_target`\n  \
                means   The request names no target, and the region cannot infer one.\n  \
                remedy  Name one service by `resource` or `audience`, or ask for scopes that only \
                one of the client's services has. For a border grant, name the \
                other region's issuer by `audience`. For an identity assertion whose rule has \
                several `resources`, also name one by `resource`.\n";
    assert_eq!(exequatur(["help", "target_missing"]).done(), text);
    let uri = "https://eu.id.example/errors/target_missing";
    assert_eq!(exequatur(["help", uri]).done(), text);
    let all = exequatur(["help", "--errors", "--output", "json"]).json();
    assert!(all.as_array().unwrap().iter().any(|e| e["error_id"] == "target_missing"));
}

/// A unit test keeps these files equal to what `config export` writes.
#[test]
fn the_errors_of_the_exported_gateways_are_those_that_help_explains() {
    let all = exequatur(["help", "--errors", "--output", "json"]).json();
    let ids = all.as_array().unwrap().iter().map(|error| error["error_id"].as_str().unwrap());
    let listed: BTreeSet<&str> = ids.filter(|id| id.starts_with("gateway_")).collect();
    let recipes = Path::new(env!("CARGO_MANIFEST_DIR")).join("../region-configs/gateways");
    for file in ["nginx/exequatur.conf", "envoy/envoy.yaml"] {
        let text = fs::read_to_string(recipes.join(file)).unwrap();
        let is_of_word = |letter: char| letter.is_ascii_lowercase() || letter == '_';
        let words: Vec<&str> =
            text.split(|letter| !is_of_word(letter)).filter(|word| !word.is_empty()).collect();
        let answered = words.windows(2).filter(|pair| pair[0] == "error_id").map(|pair| pair[1]);
        let mut own = BTreeSet::new();
        for id in answered {
            let explained = exequatur(["help", id]).done();
            assert!(explained.starts_with(id) && explained.contains("  remedy  "), "{explained}");
            own.extend(RefusalId::find(id).is_none().then_some(id));
        }
        let of_gateways = listed.iter().copied().filter(|id| RefusalId::find(id).is_none());
        assert_eq!(own, of_gateways.collect(), "{file}");
    }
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
    let secret = made["client_secret"].as_str().unwrap();
    let hash = &made["secret_sha256"];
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
fn a_secret_of_another_generator_is_hashed_unless_it_is_weak() {
    let hash = |input: &str| exequatur_reading(input, ["config", "hash-secret", "--from", "-"]);
    let secret = "q3+Zr8/LmW0xTb5vNc7YhK2dPf9sGj4aUe6oRi1wXyA=";
    let printed = hash(&format!("{secret}\n")).done();
    assert!(parse_secret_hash(printed.trim_end()).unwrap().matches(secret), "{printed}");
    assert_ne!(printed, hash(secret).done(), "each hash has its own salt");
    let weak = hash("hunter2\n");
    assert!(weak.failed(1).contains("32 to 128 characters"), "{}", weak.err);
    assert!(!weak.err.contains("hunter2") && weak.out.is_empty());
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
