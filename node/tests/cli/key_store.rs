//! `init`, `run`, `keys doctor`: keys and database are made by `init` alone.

use exequatur_lab::harness::{cli::region::Region, region::REGION};

#[test]
fn init_creates_missing_parts_and_is_idempotent() {
    let region = Region::new();
    let first = region.run(&["init"]).done();
    assert!(first.starts_with("made access_token ES256 "), "{first}");
    assert_eq!(first.matches("made access_token ").count(), 2, "a key and its spare: {first}");
    assert!(
        first.ends_with("made the database\nregion `eu-central` is ready for `exequatur run`\n")
    );
    let second = region.run(&["init"]).done();
    let node = first.lines().find_map(|line| line.strip_prefix("made node ")).unwrap();
    assert_eq!(
        second,
        format!(
            "nothing was missing\nkept node {node}\nregion `eu-central` is ready for `exequatur run`\n"
        )
    );
    let json = region.run(&["init", "--output", "json"]).json();
    assert_eq!((&json["region"], &json["database"]), (&"eu-central".into(), &false.into()));
}

#[test]
fn init_checks_folders_before_it_creates_keys() {
    for (key, text) in [
        ("cluster.directory", format!("{REGION}[cluster]\ndirectory = 'missing/cluster'\n")),
        (
            "cluster.rollback_guard",
            format!("{REGION}[cluster]\nrollback_guard = 'region.toml/node'\n"),
        ),
        (
            "store.url",
            REGION.replace("sqlite:", "sqlite:missing/")
                + "[cluster]\ndirectory = 'c'\nrollback_guard = 'a'\n",
        ),
        ("keys.software.file", REGION.replace("keys.sealed", "missing/keys.sealed")),
    ] {
        let region = Region::with(&text);
        let refused = region.run(&["init"]);
        assert!(refused.failed(1).contains(&format!("the folder for `{key}`")), "{}", refused.err);
        assert!(!region.path("passphrase").exists(), "{key}");
    }
}

#[test]
fn two_processes_do_not_initialise_a_region_at_the_same_time() {
    let region = Region::new();
    let other = std::fs::File::open(region.path("region.toml")).unwrap();
    other.try_lock().unwrap();
    let message = region.run(&["init"]).failed(1).to_owned();
    assert!(message.contains("another command of `exequatur` works with"), "{message}");
    assert!(!region.path("passphrase").exists(), "nothing was made");
    // To close the file is not enough while a child that another test is starting has a copy of it.
    other.unlock().unwrap();
    region.run(&["init"]).done();
}

#[test]
fn init_creates_nothing_while_another_process_uses_the_database() {
    let region = Region::new();
    region.run(&["init"]).done();
    let _node = region.serve();
    let keys = std::fs::read(region.path("keys.sealed")).unwrap();
    // The next start needs another key.
    let name = "audience = \"orders\"\n";
    let other = format!("{name}algorithm = \"PS256\"\n");
    region.file("region.toml", &REGION.replacen(name, &other, 1));
    let elsewhere = region.path("elsewhere").display().to_string();
    let message = region.run(&["init", "--state", &elsewhere]).failed(1).to_owned();
    assert!(message.contains("is in use by another process: stop that process"), "{message}");
    assert_eq!(std::fs::read(region.path("keys.sealed")).unwrap(), keys);
}

#[test]
fn run_does_not_create_missing_state() {
    let region = Region::new();
    let message = region.run(&["run", "--log-level", "off"]);
    assert_eq!(
        region.without_directory(message.failed(1)),
        "error: `DIR/passphrase` does not exist: check the path, and that its volume is mounted. If it \
         is lost, restore it from the backup. In a new region, run `exequatur init`\n"
    );
    region.run(&["init"]).done();
    std::fs::remove_file(region.path("region.db")).unwrap();
    let message = region.run(&["run", "--log-level", "off"]);
    assert_eq!(
        region.without_directory(message.failed(1)),
        "error: `DIR/region.db` holds no database of a region: run `exequatur init`\n"
    );
}

#[test]
fn the_only_node_of_a_federation_starts_with_another_issuer() {
    let region = Region::new();
    region.run(&["init"]).done();
    let moved = |text: &str| text.replace("http://127.0.0.1:8443", "http://127.0.0.1:8444");
    region.file("region.toml", &moved(REGION));
    let _node = region.serve();
}

#[test]
fn keys_that_were_lost_are_not_silently_made_again() {
    let region = Region::new();
    region.run(&["init"]).done();
    std::fs::remove_file(region.path("keys.sealed")).unwrap();
    let message = region.run(&["init"]).failed(1).to_owned();
    assert!(message.contains("restore the key file"), "{message}");
    assert!(!region.path("keys.sealed").exists(), "nothing was made in its place");
    let made = region.run(&["init", "--renames-every-subject"]).done();
    assert!(made.contains("made secret pairwise\n"), "{made}");
}

#[test]
fn a_lost_key_store_gets_its_secrets_back_from_a_copy() {
    let region = Region::new();
    region.run(&["init"]).done();
    let path = |name: &str| region.path(name).display().to_string();
    let [copy, first, second] = ["copy", "first", "second"].map(path);
    let back_up = ["backup", &copy, "--shares", &first, &second];
    let message = region.run(&back_up).done();
    assert!(message.contains("secrets: digest1, pairwise, trailer1\n"), "{message}");
    let again = region.run(&back_up).failed(1).to_owned();
    assert!(again.contains("it already exists"), "{again}");
    std::fs::remove_file(region.path("keys.sealed")).unwrap();
    region.run(&["init"]).failed(1);
    let restore = |shares: [&str; 2]| {
        region.run(&["recover", &copy, "--shares", shares[0], shares[1], "--yes"])
    };
    let message = restore([&first, &first]).failed(1).to_owned();
    assert!(message.contains("give both that were written with it"), "{message}");
    let made = restore([&second, &first]).done();
    assert!(made.contains("made access_token") && !made.contains("made secret"), "{made}");
    assert!(made.ends_with("next: `exequatur run` here\n"), "{made}");
    assert!(region.run(&["init"]).done().starts_with("nothing was missing\n"));
    assert!(restore([&first, &second]).done().starts_with("nothing is lost"));
}

#[test]
fn a_start_that_fails_for_another_reason_does_not_touch_the_database() {
    let taken = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
    let address = taken.local_addr().unwrap();
    let region = Region::new();
    region.run(&["init"]).done();
    let database = || {
        ["region.db", "region.db-wal"]
            .map(|name| std::fs::read(region.path(name)).unwrap_or_default())
    };
    let before = database();
    let public = format!("public     = \"{address}\"");
    region.file("region.toml", &REGION.replace("public     = \"127.0.0.1:0\"", &public));
    let message = region.run(&["run", "--log-level", "off"]).failed(1).to_owned();
    let expected =
        format!("error: cannot listen on `{address}` (`listen.public`): Address already in use");
    assert!(message.starts_with(&expected), "{message}");
    assert_eq!(message.matches("in use").count(), 1, "{message}");
    assert!(database() == before);
}

#[test]
fn the_doctor_says_which_check_fails() {
    let region = Region::new();
    let before = region.run(&["keys", "doctor"]);
    assert_eq!(before.failed(4), "error: 1 of 1 checks of the key store failed\n");
    assert!(before.out.starts_with("FAIL  key store: "), "{}", before.out);
    region.run(&["init"]).done();
    let after = region.run(&["keys", "doctor"]).done();
    assert!(
        after.starts_with("ok    key store: it opens\nok    key access_token ES256: kid "),
        "{after}"
    );
    let json = region.run(&["keys", "doctor", "--output", "json"]).json();
    assert_eq!(json["healthy"], true);
    assert_eq!(json["checks"].as_array().unwrap().len(), 9, "{json}");
}

#[test]
fn no_command_shows_the_passphrase() {
    let region = Region::new();
    region.run(&["init"]).done();
    let passphrase = std::fs::read_to_string(region.path("passphrase")).unwrap();
    let passphrase = passphrase.trim();
    assert!(passphrase.len() >= 32);
    for command in
        [["init", "--output"], ["config", "check"], ["keys", "doctor"], ["audit", "show"]]
    {
        let arguments: Vec<&str> =
            if command[1] == "--output" { vec!["init"] } else { command.to_vec() };
        let text = region.run(&arguments).done();
        assert!(!text.contains(passphrase), "{text}");
    }
}
