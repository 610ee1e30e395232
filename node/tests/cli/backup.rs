//! `backup` and `backup verify`.

use std::{
    fs::{self, File},
    process::Command,
};

use exequatur_testkit::{keys::Key, wait::wait_for};
use serde_json::json;

use crate::{
    Answer, exequatur,
    region::{REGION, Region},
};

fn initialised() -> Region {
    let region = Region::new();
    region.run(&["init"]).done();
    region
}

fn paths<const N: usize>(region: &Region, names: [&str; N]) -> [String; N] {
    names.map(|name| region.path(name).display().to_string())
}

fn verify_without_region(file: &str, [first, second]: [&str; 2]) -> Answer {
    exequatur(["backup", "verify", file, "--shares", first, second, "--config", "none.toml"])
}

#[test]
fn later_backups_open_with_the_shares_of_the_first() {
    let region = initialised();
    let [one, two, first, second] = paths(&region, ["one", "two", "first", "second"]);
    assert!(region.run(&["backup", &one]).failed(1).contains("make one with `--shares"));
    region.run(&["backup", &one, "--shares", &first, &second]).done();
    region.run(&["backup", &two]).done();
    let said = verify_without_region(&two, [&second, &first]).done();
    for line in ["backup of eu-central", "integrity check", "lacks the key store", "not compared"] {
        assert!(said.contains(line), "{line}: {said}");
    }
    for entry in fs::read_dir(region.path("")).unwrap() {
        let name = entry.unwrap().file_name().into_string().unwrap();
        assert!(!name.ends_with(".snapshot") && !name.ends_with(".partial"), "{name}");
    }
}

#[test]
fn a_backup_that_fails_leaves_no_file_and_no_new_key() {
    let region = initialised();
    let [file, lost, first, second] = paths(&region, ["file", "no/file", "first", "second"]);
    region.run(&["backup", &lost, "--shares", &first, &second]).failed(1);
    region.run(&["backup", &first, "--shares", &first, &second]).failed(1);
    assert!(
        ["first", "second", "region.db.snapshot"].iter().all(|name| !region.path(name).exists())
    );
    assert!(region.run(&["backup", &file]).failed(1).contains("no authentic key"));
}

#[test]
fn a_wrong_file_or_share_is_named() {
    let region = initialised();
    let [file, first, second] = paths(&region, ["file", "first", "second"]);
    let [next, third, fourth] = paths(&region, ["next", "third", "fourth"]);
    region.run(&["backup", &file, "--shares", &first, &second]).done();
    region.run(&["backup", &next, "--shares", &third, &fourth]).done();
    let [cut, changed] = paths(&region, ["cut", "changed"]);
    let mut bytes = fs::read(&file).unwrap();
    let middle = bytes.len() / 2;
    fs::write(&cut, &bytes[..middle]).unwrap();
    *bytes.last_mut().unwrap() ^= 1;
    fs::write(&changed, bytes).unwrap();
    for (file, [one, other], expected) in [
        (&cut, [&first, &second], "it is incomplete"),
        (&changed, [&first, &second], "it is damaged"),
        (&region.config(), [&first, &second], "not written by `exequatur backup`"),
        (&file, [&first, &first], "the same one"),
        (&file, [&first, &third], "of two pairs"),
        (&file, [&third, &fourth], "give those of this backup"),
    ] {
        let refused = verify_without_region(file, [one, other]);
        assert!(refused.failed(1).contains(expected), "{expected}: {}", refused.err);
    }
    let verify = ["backup", "verify", &file, "--shares", &first, &second];
    assert!(exequatur(&verify[..5]).failed(1).contains("2 values required"));
    assert!(initialised().run(&verify).failed(1).contains("another installation"));
    let other = Region::with(&REGION.replacen("eu-central", "us-east", 1));
    assert!(other.run(&verify).failed(1).contains("made in the region `eu-central`"));
}

#[test]
fn a_backup_and_its_shares_pass_through_the_standard_streams() {
    let region = initialised();
    let command = |arguments: &[&str]| {
        let mut command = Command::new(env!("CARGO_BIN_EXE_exequatur"));
        command.args(arguments).args(["-", "--shares", "-", "-", "--config", &region.config()]);
        command
    };
    let written = command(&["backup"]).output().unwrap();
    assert!(written.status.success(), "{}", String::from_utf8_lossy(&written.stderr));
    fs::write(region.path("stream"), written.stdout).unwrap();
    let stream = File::open(region.path("stream")).unwrap();
    let read = command(&["backup", "verify"]).stdin(stream).output().unwrap();
    assert!(read.status.success(), "{}", String::from_utf8_lossy(&read.stderr));
}

#[test]
fn a_guess_at_the_command_leads_to_it() {
    assert!(exequatur(["keys", "back-up"]).failed(1).contains("try `exequatur backup FILE`"));
}

mod long {
    use super::*;

    #[test]
    fn a_rotated_secret_outdates_the_last_backup_until_the_next_one() {
        // `status` exits with 0 only while the region has the keys of its provider.
        let provider = "issuer = \"provider\"\njwks_file = \"keys.json\"";
        let region = Region::with(
            &REGION.replace("issuer = \"https://login.example.com/realms/global\"", provider),
        );
        region
            .file("keys.json", &json!({"keys": [Key::ec().published("k1", "ES256")]}).to_string());
        region.run(&["init"]).done();
        let _node = region.serve();
        let status_says = |text: &str| {
            wait_for(text, || {
                let status = region.run(&["status"]);
                (status.code == Some(0) && status.out.contains(text)).then_some(status.out)
            })
        };
        assert!(!status_says("no backup yet").contains("warn  backup"));
        status_says("revision 1 of");
        let [one, two, first, second] = paths(&region, ["one", "two", "first", "second"]);
        region.run(&["backup", &one, "--shares", &first, &second]).done();
        status_says("last backup at ");

        assert!(
            region.run(&["keys", "rotate", "digest"]).done().contains("`exequatur backup FILE`")
        );
        status_says("the last backup lacks digest2");
        let verified = region
            .run(&["backup", "verify", &one, "--shares", &first, &second, "--output", "json"]);
        verified.failed(4);
        let report = verified.json();
        assert_eq!(report["later_secrets"], json!(["digest2"]));
        assert_eq!((&report["revision"], &report["revision_in_force"]), (&json!(1), &json!(1)));

        region.run(&["backup", &two]).done();
        wait_for("no warning", || {
            (!status_says("last backup at ").contains("warn  backup")).then_some(())
        });
    }
}
