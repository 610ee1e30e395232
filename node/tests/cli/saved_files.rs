//! Files as people save them, and files without an end: each gives the right result, or an error with its
//! cause.

use std::fs::{self, File};

use exequatur_lab::harness::cli::{
    exequatur,
    region::Region,
    running::{OLD, ORDERS, Running, with_provider},
};
use exequatur_testkit::keys::Key;
use rustix::fs::{CWD, FileType, Mode, mknodat};

const GUID: &str = "08a5019c-17e1-4977-8f42-65a12843ea02";
const CHECK: [&str; 4] = ["revoke", "check", "--provider", "global"];

/// Returns a text as `>` of Windows PowerShell writes it.
fn utf16(text: &str) -> Vec<u8> {
    let text = format!("\u{feff}{}", text.replace('\n', "\r\n"));
    text.encode_utf16().flat_map(u16::to_le_bytes).collect()
}

/// Replaces a file, and keeps its permissions.
fn save(region: &Region, name: &str, content: &[u8]) -> String {
    fs::write(region.path(name), content).unwrap();
    region.path(name).display().to_string()
}

#[test]
fn a_region_file_and_a_secret_in_utf16_are_read() {
    let region = Region::new();
    save(&region, "region.toml", &utf16(&fs::read_to_string(region.config()).unwrap()));
    region.run(&["config", "check"]).done();
    let secret = save(&region, "secret", &utf16("kq3VZ8tL0pXw7RbN5mYc2HdJ9sFgA4eUoT6iK1vBxQn \n"));
    assert!(exequatur(["config", "hash-secret", "--from", &secret]).done().starts_with("sha256:"));
}

#[test]
fn a_copied_token_of_any_size_reaches_the_node() {
    let key = Key::ec();
    let lab = Running::start_in(with_provider(&key));
    let issued = lab.exchange(&key, OLD, "ada");
    let copied = utf16(&format!("\"Bearer {}\"\n", issued.member("access_token")));
    lab.run(&["revoke", "token", "--from", &save(&lab.region, "token", &copied)]).done();
    let longest = lab.about(&"a".repeat(16 * 1024), &["revoke", "token", "--reason", "ticket 1"]);
    assert!(longest.failed(3).contains("this region knows no such token"), "{}", longest.err);
}

#[test]
fn an_exported_id_names_its_person_or_is_refused() {
    let key = Key::ec();
    let lab = Running::start_in(with_provider(&key));
    let sub = lab.sub(&key, OLD, GUID);
    let out = lab.region.path("table.csv");
    let map = ["subject", "map", "--resource", ORDERS, "--provider", "global"];
    let map = [&map[..], &["--out", out.to_str().unwrap()]].concat();

    let exported = save(&lab.region, "ids", &utf16(&format!("\"{GUID}\" \n\n")));
    lab.run(&[&map[..], &["--from", &exported]].concat()).done();
    let row = format!("{GUID},{}\r\n", sub.trim_matches('"'));
    assert!(fs::read_to_string(&out).unwrap().ends_with(&row));
    fs::remove_file(&out).unwrap();
    lab.block(&format!("\"{GUID}\"\r\n"));
    assert_ne!(lab.exchange(&key, OLD, GUID).status, 200);

    let commands = [
        &map[..],
        &CHECK,
        &["revoke", "subject", "--provider", "global"],
        &["revoke", "session", "--provider", "global"],
        &["subject", "report", "--provider", "global"],
        &["subject", "erase", "--provider", "global"],
    ];
    for (content, code, cause) in [
        (GUID.to_uppercase(), 3, "lower case"),
        (format!("{GUID};ada"), 1, "second column"),
        (format!("user_id\n{GUID}"), 1, "header"),
        ("1.2E+20".to_owned(), 1, "spreadsheet"),
    ] {
        for words in commands {
            let answer = lab.about(&content, words);
            assert_eq!(answer.code, Some(code), "{words:?}, {cause}: {}", answer.err);
            assert!(answer.err.contains(cause) && !answer.err.contains(&content), "{}", answer.err);
        }
    }
}

#[test]
fn a_provider_that_names_its_subject_may_have_ids_in_capitals() {
    let key = Key::ec();
    let region = with_provider(&key);
    let text = fs::read_to_string(region.config()).unwrap();
    region.file("region.toml", &text.replace("preset =", "profile.subject = [\"/sub\"]\npreset ="));
    let lab = Running::start_in(region);
    lab.sub(&key, OLD, &GUID.to_uppercase());
    lab.block(&GUID.to_uppercase());
}

#[test]
fn a_file_without_an_end_is_refused_with_its_cause() {
    let region = Region::new();
    let [huge, pipe, out] = region.paths(["huge", "pipe", "out"]);
    File::create(&huge).unwrap().set_len(4 << 30).unwrap();
    mknodat(CWD, &pipe, FileType::Fifo, Mode::RUSR | Mode::WUSR, 0).unwrap();
    let keys = region.file("keys.json", "{}");
    let map = format!("subject map --resource a --provider b --out {out} --from FILE");
    let with_keys = format!("audit verify {keys} --keys FILE");
    let commands = [
        "config test FILE",
        "config try FILE",
        "audit verify FILE",
        "revoke token --from FILE",
        "revoke subject --provider global --from FILE",
        &with_keys,
        &map,
    ];
    std::thread::scope(|scope| {
        for command in commands {
            let (region, huge, pipe) = (&region, huge.as_str(), pipe.as_str());
            scope.spawn(move || {
                for (file, cause) in
                    [(huge, "is longer than"), ("/dev/zero", "is longer than"), (pipe, "pipe that")]
                {
                    // The shell sets the cap on memory, in KiB, and `timeout` ends a command that hangs.
                    let script = format!(
                        "ulimit -v 2097152; exec timeout 60 \"$0\" {} --config \"$1\"",
                        command.replace("FILE", file)
                    );
                    let program = exequatur_lab::harness::site::program();
                    let words = ["-c", &script, program.to_str().unwrap(), &region.config()];
                    let answer = exequatur_lab::harness::cli::run("sh", "", words);
                    assert!(answer.err.contains(cause), "{command}, {file}: {}", answer.err);
                    assert_eq!(answer.code, Some(1));
                }
            });
        }
    });
}

#[test]
fn a_bundle_has_limits_for_its_headers_and_its_end() {
    let region = Region::new();
    let keys = region.file("keys.json", "{\"keys\": []}");
    // The header of GNU tar for a name of 3 GiB. The checksum counts its own field as spaces.
    let mut header = [0_u8; 512];
    header[124..135].copy_from_slice(b"30000000000");
    header[148..157].copy_from_slice(b"        L");
    header[257..264].copy_from_slice(b"ustar  ");
    let sum: u32 = header.iter().copied().map(u32::from).sum();
    header[148..155].copy_from_slice(format!("{sum:06o}\0").as_bytes());
    for (start, cause) in
        [(&header[..], "header of a file is longer"), (&[], "after its last file")]
    {
        let bundle = save(&region, "bundle.tar", start);
        File::options().write(true).open(&bundle).unwrap().set_len(4 << 30).unwrap();
        let answer = exequatur(["audit", "verify", &bundle, "--keys", &keys]);
        assert!(answer.failed(3).contains(cause), "{}", answer.err);
    }
}
