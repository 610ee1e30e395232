//! What the documentation tells people to type works: every line that begins with `$ ` in a
//! `console` block of a Markdown file is run by the built binary, is a target of the Makefile, or is
//! a `curl` that asks the region of the file's own `region.toml`, which is started for it.
//!
//! A file's commands run one after the other in a directory that holds `region-configs`, a global
//! token `token.txt`, and each block of the file whose first line names it (`# region.toml`).
//! `softhsm2-util` and the region find their slots by the directory's `softhsm2.conf`.
//! A command must exit with 0, or as its trailing comment says (`# exit 3`), and each line shown
//! below it must be among its real ones; `…` stands for anything within a line.

mod alerts;
mod commands;
pub(super) mod demo;
mod gateways;
/// What `make interop` runs.
mod interop {
    mod pipelines;
}
mod production;
mod test_issuer;

use std::{fs, net::SocketAddr, os::unix::fs::PermissionsExt as _, path::Path, process::Command};

use exequatur_lab::harness::{
    markdown::{blocks, matches},
    process, region,
    repository::{paths, root},
    site::{self, copy_directory},
    tokens::global_with,
};
use exequatur_platform::net::loopback::free_port;
use exequatur_testkit::jwt::Jwt;
use serde_json::json;
use tempfile::TempDir;

/// Commands that do not end by themselves, each with the test that runs it.
const RUN_ELSEWHERE: [(&str, &str); 1] = [("exequatur run", "node/tests/cli/status.rs")];

/// The pages whose commands need Keycloak. `providers/keycloak.py` and `services/accounts.py` in
/// `sim/interop` run them.
const RUN_BY_INTEROP: [&str; 4] = [
    "node/docs/services/existing-accounts.md",
    "node/docs/providers/home-claim.md",
    "node/docs/providers/keycloak.md",
    "node/docs/providers/keycloak-logouts.md",
];

/// Tells SoftHSM2 where its slots are.
const SLOTS: &str = "export SOFTHSM2_CONF=$PWD/softhsm2.conf";

/// Characters by which a shell would make something else of a command than its words.
const SHELL: [char; 12] = ['|', '<', '>', '&', ';', '"', '\'', '`', '\\', '*', '(', '{'];

/// Addresses of the documentation's region; ports that are free stand in for theirs.
const ADDRESSES: [&str; 2] = ["127.0.0.1:8443", "127.0.0.1:9090"];

/// A command that is shown: where, what, how it must end, and some lines that it must write.
#[derive(Debug, PartialEq, Eq)]
struct DocumentedCommand<'a> {
    line: usize,
    words: &'a str,
    exit: i32,
    output: Vec<&'a str>,
}

#[test]
fn documented_commands_work() {
    let mut commands = 0;
    let mut wrong = Vec::new();
    for path in paths(&["md"])
        .into_iter()
        .filter(|path| !RUN_BY_INTEROP.iter().any(|page| path.ends_with(page)))
    {
        let text = fs::read_to_string(&path).unwrap();
        let name = path.strip_prefix(root()).unwrap().display();
        commands += shown(&text).len();
        wrong.extend(check(&text).into_iter().map(|what| format!("{name}:{what}")));
    }
    assert!(wrong.is_empty(), "\n{}", wrong.join("\n"));
    assert!(commands > 10, "only {commands} commands were found");
}

#[test]
fn readme_shows_the_two_quick_start_commands() {
    let text = fs::read_to_string(root().join("README.md")).unwrap();
    let first: Vec<&str> = shown(&text).iter().take(2).map(|shown| shown.words).collect();
    assert_eq!(first, ["make demo", "make test"]);
}

#[test]
fn check_detects_failing_commands() {
    let cases = [
        ("$ exequatur help scope_not_allowed\nno such line", "`no such line` is not in"),
        ("$ exequatur help no_such_id", "exits with 1 and not 0"),
        ("$ exequatur help scope_not_allowed  # exit 3", "exits with 0 and not 3"),
        ("$ exequatur help | head", "more than words"),
        ("$ make coffee", "no target"),
        ("$ make", "no target"),
        ("$ wget https://example.com", "neither"),
        ("exequatur help", "no command above it"),
    ];
    for (block, words) in cases {
        let found = check(&format!("# Title\n```console\n{block}\n```\n"));
        assert_eq!(found.len(), 1, "{block}: {found:?}");
        assert!(found.iter().all(|what| what.contains(words)), "{block}: {found:?}");
    }
}

#[test]
fn named_toml_blocks_are_written_as_files() {
    let text = "```toml\n# region.toml\n[region]\nname = 7\n```\n```console\n\
                $ exequatur config check --config region.toml  # exit 1\n\
                …region.toml:3:…\n```\n";
    let found = check(text);
    assert!(found.is_empty(), "{found:?}");
}

#[test]
fn wildcard_matches_only_within_a_line() {
    for (pattern, line, fits) in [
        ("made …", "made a key", true),
        ("kid …, …", "kid x, y", true),
        ("made …", "it made a key", false),
        ("… key", "made a key 7", false),
        ("a…a", "a", false),
        ("as it stands", "as it stands", true),
    ] {
        assert_eq!(matches(pattern, line), fits, "{pattern} / {line}");
    }
}

/// What is wrong with the commands of one file: `LINE: what`.
fn check(text: &str) -> Vec<String> {
    let scratch = scratch(text);
    let mut wrong: Vec<String> = blocks(text)
        .iter()
        .filter(|block| block.language == "console")
        .filter(|block| block.lines.first().is_some_and(|first| !first.starts_with("$ ")))
        .map(|block| format!("{}: the first line has no command above it", block.line + 1))
        .collect();
    let commands = shown(text);
    let asks = commands.iter().any(|shown| shown.words.starts_with("curl "));
    let region = asks.then(|| Region::start(scratch.path()));
    for shown in commands {
        let found = judge(&shown, scratch.path(), region.as_ref());
        wrong.extend(found.into_iter().map(|what| format!("{}: {what}", shown.line)));
    }
    wrong
}

fn judge(shown: &DocumentedCommand<'_>, directory: &Path, region: Option<&Region>) -> Vec<String> {
    let DocumentedCommand { words, .. } = shown;
    if let Some((_, test)) = RUN_ELSEWHERE.iter().find(|(command, _)| command == words) {
        assert!(root().join(test).exists(), "{test}");
        return Vec::new();
    }
    if words.contains(SHELL) {
        return vec![format!("`{words}` is more than words, and no shell runs it here")];
    }
    let mut split = words.split_whitespace();
    match split.next() {
        Some("exequatur") => run(shown, Command::new(site::program()).args(split), directory, None),
        Some(other @ ("chmod" | "mkdir" | "softhsm2-util")) => {
            run(shown, Command::new(other).args(split), directory, None)
        }
        // So it is for every command here.
        Some("export") if *words == SLOTS => Vec::new(),
        Some("curl") => {
            let asked = split.map(|word| region.map_or(word.to_owned(), |r| r.real(word)));
            let mut curl = Command::new("curl");
            run(shown, curl.arg("--disable").args(asked), directory, region)
        }
        Some("make") => {
            let target = split.next().unwrap_or_default();
            let known = !target.is_empty() && makefile_targets().iter().any(|t| t == target);
            if known { Vec::new() } else { vec![format!("`{target}` is no target of make")] }
        }
        _ => vec![format!("`{words}` is neither exequatur's nor make's nor curl's")],
    }
}

fn run(
    shown: &DocumentedCommand<'_>,
    command: &mut Command,
    directory: &Path,
    region: Option<&Region>,
) -> Vec<String> {
    let slots = directory.join("softhsm2.conf");
    let ended = command.current_dir(directory).env("SOFTHSM2_CONF", slots).output().unwrap();
    let written = format!(
        "{}{}",
        String::from_utf8_lossy(&ended.stdout),
        String::from_utf8_lossy(&ended.stderr)
    );
    let written = region.map_or(written.clone(), |region| region.shown(&written));
    let mut wrong = Vec::new();
    let code = ended.status.code().unwrap_or(-1);
    if code != shown.exit {
        let words = shown.words;
        let exit = shown.exit;
        wrong.push(format!("`{words}` exits with {code} and not {exit}:\n{written}"));
    }
    for pattern in &shown.output {
        if !written.lines().any(|line| matches(pattern, line)) {
            wrong.push(format!("`{pattern}` is not in what `{}` writes:\n{written}", shown.words));
        }
    }
    wrong
}

/// The region of a file's `region.toml`, for its `curl` commands.
struct Region {
    real: [SocketAddr; 2],
    _process: process::Process,
}

impl Region {
    fn start(directory: &Path) -> Self {
        let real = ADDRESSES.map(|_| free_port().unwrap());
        let path = directory.join("region.toml");
        let text = fs::read_to_string(&path).unwrap();
        fs::write(path, replaced(&text, ADDRESSES, &real.map(|a| a.to_string()))).unwrap();
        let command = |verb: &str| {
            let mut command = Command::new(site::program());
            command.args([verb, "--config", "region.toml"]).current_dir(directory);
            command
        };
        process::run_to_end(&mut command("init"));
        let process = region::serve(&mut command("run"), &directory.join("run.log"), real[1]);
        Self { real, _process: process }
    }

    /// A word of a command as it is typed here.
    fn real(&self, word: &str) -> String {
        replaced(word, ADDRESSES, &self.real.map(|address| address.to_string()))
    }

    /// What was written as the documentation shows it.
    fn shown(&self, written: &str) -> String {
        let real = self.real.map(|address| address.to_string());
        replaced(written, [&real[0], &real[1]], &ADDRESSES.map(str::to_owned))
    }
}

fn replaced(text: &str, from: [&str; 2], to: &[String; 2]) -> String {
    from.iter().zip(to).fold(text.to_owned(), |text, (from, to)| text.replace(from, to))
}

fn shown(text: &str) -> Vec<DocumentedCommand<'_>> {
    let mut found: Vec<DocumentedCommand<'_>> = Vec::new();
    for block in blocks(text).into_iter().filter(|block| block.language == "console") {
        let before = found.len();
        for (at, line) in block.lines.iter().enumerate() {
            if let Some(typed) = line.strip_prefix("$ ") {
                let (words, exit) = typed.split_once("# exit ").unwrap_or((typed, "0"));
                found.push(DocumentedCommand {
                    line: block.line + 1 + at,
                    words: words.trim(),
                    exit: exit.trim().parse().unwrap(),
                    output: Vec::new(),
                });
            } else if found.len() > before
                && let Some(last) = found.last_mut()
            {
                last.output.push(line.trim_end());
            }
        }
    }
    found
}

/// A directory in which the commands of a file find what they name.
fn scratch(text: &str) -> TempDir {
    let directory = tempfile::tempdir().unwrap();
    copy_directory(&root().join("region-configs"), &directory.path().join("region-configs"));
    fs::write(directory.path().join("token.txt"), global_token()).unwrap();
    for block in blocks(text).iter().filter(|block| block.language != "console") {
        let Some((first, lines)) = block.lines.split_first() else { continue };
        let name = first.strip_prefix("# ").filter(|name| !name.contains([' ', '/']));
        match name {
            // The file contains only the secret, and no other user may read it.
            Some(name @ ("pin" | "gateway.secret")) => {
                write_private(&directory.path().join(name), &lines.join("\n"));
            }
            Some(name) if name.contains('.') => {
                fs::write(directory.path().join(name), block.lines.join("\n")).unwrap();
            }
            Some(_) | None => {}
        }
    }
    directory
}

fn write_private(path: &Path, text: &str) {
    fs::write(path, text).unwrap();
    fs::set_permissions(path, fs::Permissions::from_mode(0o600)).unwrap();
}

/// A person's token. Its signature is none: `config try` looks at signatures only with a key set.
fn global_token() -> String {
    let header = json!({"alg": "ES256", "typ": "JWT", "kid": "example"});
    Jwt { header, payload: global_with("home_region", "eu".into()) }.sign_by(|_| vec![7; 64])
}

fn makefile_targets() -> Vec<String> {
    let text = fs::read_to_string(root().join("Makefile")).unwrap();
    let targets = text.lines().filter(|line| line.starts_with(|c: char| c.is_ascii_lowercase()));
    targets.filter_map(|line| line.split_once(':')).map(|(name, _)| name.to_owned()).collect()
}
