//! Files that release 0.3.0 has written. Its secrets give the same names, and its bundle verifies. Its
//! database, directory and backup are refused, and stay as they are.

use std::{
    collections::BTreeMap,
    fs,
    os::unix::fs::PermissionsExt as _,
    path::{Path, PathBuf},
    process::Command,
};

use exequatur_keystore::{Secret32, Secrets};
use exequatur_lab::harness::{
    cli::region::{Region, answers},
    postgres::database,
    process::run_to_end,
    programs,
    region::REGION,
    repository::root,
    site,
};
use exequatur_membership::{StoredSecrets, open_key_store};
use exequatur_platform::{net::loopback::free_port, seams::Seams};
use exequatur_testkit::node::{configuration, runtime};
use serde_json::Value;

use super::bundles::{Audited, answer};

const REFUSAL: &str = "was written by a release before 0.4.0";

/// Commands that open the directory and the database of a stopped node.
const COMMANDS: [&str; 8] = [
    "run",
    "init",
    "init --renames-every-subject",
    "recover --yes",
    "backup new.backup --shares new.first new.second",
    "audit show",
    "audit show --personal --operator ops",
    "audit verify",
];
const COPY_STORE: &str = "node copy-store --to postgres://node@127.0.0.1:9/none";

fn kept(name: &str) -> PathBuf {
    root().join("sim/system/releases/0.3.0").join(name)
}

/// Unpacks these members of an archive into a region's folder, or all of them.
fn unpack(archive: &str, members: &[&str], region: &Region) {
    let mut tar = Command::new("tar");
    // The region keeps its own file, because no command gets past the keys of the archived one.
    tar.current_dir(region.path("")).args(["--no-same-owner", "--exclude=region.toml", "-xzf"]);
    run_to_end(tar.arg(kept(archive)).args(members));
}

/// Returns the mode and the bytes of each file below a folder.
fn files(folder: &Path) -> BTreeMap<PathBuf, (u32, Vec<u8>)> {
    let mut found = BTreeMap::new();
    for entry in fs::read_dir(folder).unwrap() {
        let path = entry.unwrap().path();
        let metadata = fs::metadata(&path).unwrap();
        if metadata.is_dir() {
            found.extend(files(&path));
        } else if metadata.is_file() {
            found.insert(path.clone(), (metadata.permissions().mode(), fs::read(path).unwrap()));
        }
    }
    found
}

/// Requires that a command refuses something, and changes, adds and removes no file whose name in the
/// region's folder begins with `untouched`.
fn assert_refused(region: &Region, arguments: &str, what: &str, untouched: &str) {
    let folder = region.path("");
    let before = files(&folder);
    let mut command = Command::new(site::program());
    let said = answer(command.current_dir(&folder).args(arguments.split(' ')));
    let is_named = said.err.contains(REFUSAL) && said.err.contains(what);
    // `audit verify` has an exit code of its own for a log that it could not check.
    let code = if arguments == "audit verify" && what.contains("database") { 2 } else { 1 };
    assert!(said.code == Some(code) && is_named, "{arguments}: {:?} {}", said.code, said.err);
    let after = files(&folder);
    for path in before.keys().chain(after.keys()) {
        let name = path.strip_prefix(&folder).unwrap().to_str().unwrap();
        let is_same = before.get(path) == after.get(path);
        assert!(is_same || !name.starts_with(untouched), "`{arguments}` has touched {name}");
    }
}

/// Returns a region of this program whose node has run.
fn stopped_region() -> Region {
    let region = Region::new();
    region.run(&["init"]).done();
    assert!(region.serve().terminate().success());
    region
}

#[test]
fn its_directory_is_refused_and_untouched() {
    let region = Region::new();
    unpack("region.tar.gz", &[], &region);
    for arguments in COMMANDS.into_iter().chain([COPY_STORE, "keys doctor"]) {
        assert_refused(&region, arguments, "the directory `", "");
    }
}

/// Changes only what the refusal names, so the new region shows that the advice is complete.
#[test]
fn the_advice_of_a_refusal_gives_a_new_region_beside_it() {
    for members in [&[][..], &["region.db"]] {
        let region = Region::new();
        unpack("region.tar.gz", members, &region);
        let advice = region.run(&["init"]).failed(1).to_owned();
        assert!(advice.contains(REFUSAL), "{advice}");

        unpack("region.tar.gz", &[], &region);
        let mut file = fs::read_to_string(region.path("region.toml")).unwrap() + "\n[cluster]\n";
        for (named, old, new) in [
            ("database", "sqlite:region.db", "sqlite:new.db"),
            ("key store", "keys.sealed", "new.sealed"),
            ("`cluster.directory`", "[cluster]", "[cluster]\ndirectory = 'new'"),
            ("`cluster.rollback_guard`", "[cluster]", "[cluster]\nrollback_guard = 'new.guard'"),
        ] {
            if advice.contains(named) {
                file = file.replace(old, new);
            }
        }
        region.file("region.toml", &file);
        let [state] =
            region.paths([if advice.contains("--state") { "new.state" } else { "state" }]);
        let before = files(&region.path(""));

        region.run(&["init", "--state", &state]).done();
        let mut node = region.start_with(&["--state", &state]);
        answers(&mut node);
        assert!(node.terminate().success());
        let after = files(&region.path(""));
        for (path, content) in &before {
            assert!(after.get(path) == Some(content), "{} has changed", path.display());
        }
    }
}

#[test]
fn its_sqlite_database_is_refused_and_untouched() {
    let new_machine = Region::new();
    unpack("region.tar.gz", &["region.db"], &new_machine);
    for arguments in ["init", "recover --yes"] {
        assert_refused(&new_machine, arguments, "the database `", "");
    }

    let region = stopped_region();
    for file in ["region.db.lock", "region.db-wal", "region.db-shm"].map(|name| region.path(name)) {
        if file.exists() {
            fs::remove_file(file).unwrap();
        }
    }
    unpack("region.tar.gz", &["region.db"], &region);
    for arguments in COMMANDS.into_iter().chain([COPY_STORE]) {
        assert_refused(&region, arguments, "the database `", "region.db");
    }
}

#[test]
fn its_postgresql_database_is_refused_and_untouched() {
    let url = database("obsolete");
    let region = stopped_region();
    unpack("postgres.tar.gz", &["dump.sql"], &region);
    let mut psql = Command::new("psql");
    run_to_end(
        psql.args([url.as_str(), "--set=ON_ERROR_STOP=1", "--file"]).arg(region.path("dump.sql")),
    );
    let dump = || {
        let text = run_to_end(Command::new("pg_dump").args(["--inserts", &url]));
        // The lines `\restrict` and `\unrestrict` have a random key.
        text.lines().filter(|line| !line.starts_with('\\')).collect::<Vec<_>>().join("\n")
    };
    let before = dump();
    assert_refused(&region, &format!("node copy-store --to {url}"), "the database `", "keys");

    let file = REGION.replace("sqlite:region.db", &url);
    region.file("region.toml", &file);
    for arguments in COMMANDS {
        assert_refused(&region, arguments, "the database `", "keys");
    }
    assert_refused(&Region::with(&file), "init", "the database `", "");
    assert_eq!(dump(), before);
}

#[test]
fn its_backup_is_refused_and_untouched() {
    let region = Region::new();
    unpack("postgres.tar.gz", &[], &region);
    for command in ["backup verify", "recover --yes"] {
        let arguments = format!("{command} region.backup --shares first second");
        assert_refused(&region, &arguments, "region.backup", "");
    }
}

/// Gives a stopped region another secret `pairwise`, sealed and stored by this program.
fn replace_pairwise(directory: &Path, pairwise: &str) {
    let configured = configuration(directory);
    let seams = Seams::system();
    let keys = open_key_store(&configured, &seams).unwrap();
    let mut secrets = Secrets::default();
    secrets
        .add("pairwise", Secret32::from_bytes(hex::decode(pairwise).unwrap().try_into().unwrap()));
    // A node refuses secrets that contradict its own copy.
    fs::remove_file(configured.node_directory().join("sealed-secrets")).unwrap();
    runtime().block_on(async {
        let stored = Box::pin(StoredSecrets::read(&configured)).await.unwrap();
        for (name, secret) in stored.open(keys.as_ref()).unwrap().iter() {
            secrets.add(name, secret.clone());
        }
        Box::pin(stored.replace(&secrets, keys.as_ref(), seams.entropy.as_ref())).await.unwrap();
    });
}

#[test]
fn the_same_secrets_give_the_same_subjects() {
    let noted: Value = serde_json::from_slice(&fs::read(kept("subjects.json")).unwrap()).unwrap();
    let directory = tempfile::tempdir().unwrap();
    let subjects = |action: &str| {
        let mut command = programs::python("subjects.py");
        command.arg(action).arg(site::program()).arg(directory.path());
        command
    };
    let peers = [(); 2].map(|()| free_port().unwrap().to_string());
    programs::run(subjects("set-up").args(peers));
    for (region, pairwise) in noted["pairwise"].as_object().unwrap() {
        replace_pairwise(&directory.path().join(region), pairwise.as_str().unwrap());
    }
    assert_eq!(programs::run(&mut subjects("ask")), noted["names"]);
}

/// [`Audited::verify`] also runs the verifier in Python, and requires the same findings.
#[test]
fn its_bundle_verifies_unless_a_record_is_changed() {
    let audited = Audited::with("");
    unpack("bundle.tar.gz", &[], &audited.region);
    let verified = audited.verify("bundle.tar");
    assert_eq!(verified.json()["completeness"]["verdict"], "complete");
    assert!(verified.json()["logs"][0]["cosigners"]["us-east"].is_u64());
    verified.done();

    let mut bytes = fs::read(audited.region.path("bundle.tar")).unwrap();
    let client = br#""client":"gateway""#;
    let at = bytes.windows(client.len()).position(|found| found == client).unwrap();
    bytes[at..at + client.len()].copy_from_slice(br#""client":"getaway""#);
    fs::write(audited.region.path("changed.tar"), bytes).unwrap();
    assert!(audited.verify("changed.tar").failed(3).contains(": record "));
}
