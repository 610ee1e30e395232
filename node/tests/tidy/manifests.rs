//! What the crates may depend on, and how the workspace's list of dependencies is kept.

use toml::{Table, Value};

use super::tree::{SourceFile, Violation, assert_bites, assert_none, file};

/// The crates below `federation`.
const FEDERATION: [&str; 7] =
    ["archive", "audit", "core", "exchange", "ledger", "policy", "verify"];

/// Everything that these crates may be built with, besides each other. None of these opens a file or a socket, asks for
/// the time, or draws a random number on its own. A new line here is a decision: say why in its
/// commit.
const FEDERATION_MAY_USE: [&str; 28] = [
    "aws-lc-rs",
    "base64",
    "cedar-policy",
    "crc32c",
    "curve25519-dalek",
    "encoding_rs",
    "flate2",
    "hex",
    "http",
    "jiff",
    "memchr",
    "miette",
    "percent-encoding",
    "postcard",
    "rangemap",
    "roaring",
    "rustls-pki-types",
    "schemars",
    "serde",
    "serde_json",
    "shlex",
    "strsim",
    "thiserror",
    "tlog_tiles",
    "toml",
    "toml_edit",
    "x509-parser",
    "zeroize",
];
const FEDERATION_TESTS_MAY_USE: [&str; 2] = ["exequatur-fixtures", "proptest"];

fn federation_manifests() -> impl Iterator<Item = SourceFile> {
    FEDERATION.into_iter().map(|name| file(&format!("federation/{name}/Cargo.toml")))
}

/// The crate of the node with unsafe code. Apart from that, it has the workspace's lints.
const UNSAFE_CALLS: &str = "node/crates/keystore/pkcs11-calls";
/// The crates with unsafe code, because they use or offer an interface of C. They list their own lints.
const UNSAFE_MEMBERS: [&str; 2] = [UNSAFE_CALLS, "sim/faulty-hsm"];

/// A dependency of a manifest: the section it stands in, its name, its value.
struct Dependency {
    section: String,
    name: String,
    value: Value,
}

impl Dependency {
    fn is_for_tests(&self) -> bool {
        self.section.ends_with("dev-dependencies")
    }
}

/// Every dependency, of every kind and target. A renamed one counts under its real name.
fn dependencies(manifest: &SourceFile) -> Vec<Dependency> {
    let table: Table = manifest.text.parse().unwrap();
    let mut found = Vec::new();
    collect("", &table, &mut found);
    let targets = table.get("target").and_then(Value::as_table).into_iter().flatten();
    for (target, sections) in targets {
        collect(&format!("{target}."), sections.as_table().unwrap(), &mut found);
    }
    found
}

fn collect(prefix: &str, table: &Table, found: &mut Vec<Dependency>) {
    for section in ["dependencies", "dev-dependencies", "build-dependencies"] {
        let entries = table.get(section).and_then(Value::as_table).into_iter().flatten();
        for (key, value) in entries {
            let renamed = value.get("package").and_then(Value::as_str);
            found.push(Dependency {
                section: format!("{prefix}{section}"),
                name: renamed.unwrap_or(key).to_owned(),
                value: value.clone(),
            });
        }
    }
}

fn unlisted(manifest: &SourceFile) -> Vec<Violation> {
    let mut found = Vec::new();
    for dependency in dependencies(manifest) {
        let name = dependency.name.as_str();
        let listed = FEDERATION_MAY_USE.contains(&name)
            || name.strip_prefix("exequatur-").is_some_and(|name| FEDERATION.contains(&name))
            || (dependency.is_for_tests() && FEDERATION_TESTS_MAY_USE.contains(&name));
        if !listed {
            let message = format!("`{name}` in [{}] is not on the list", dependency.section);
            found.push(manifest.violation(line_of(manifest, name), message));
        }
    }
    found
}

/// Versions and features of a dependency are chosen once, in the workspace.
fn non_workspace_dependencies(manifest: &SourceFile) -> Vec<Violation> {
    dependencies(manifest)
        .iter()
        .filter(|dependency| dependency.value.get("workspace") != Some(&Value::Boolean(true)))
        .map(|Dependency { name, .. }| {
            let message = format!("`{name}` must be `workspace = true`");
            manifest.violation(line_of(manifest, name), message)
        })
        .collect()
}

fn without_lints(manifest: &SourceFile) -> Option<Violation> {
    let table: Table = manifest.text.parse().unwrap();
    let inherited = table.get("lints").and_then(|lints| lints.get("workspace"));
    (inherited != Some(&Value::Boolean(true)))
        .then(|| manifest.violation(1, "[lints] must be `workspace = true`"))
}

/// The workspace's list: in alphabetical order, each line with what the dependency is for.
fn dependency_list_violations(workspace: &SourceFile) -> Vec<Violation> {
    let mut found = Vec::new();
    let mut last = String::new();
    let lines = workspace.text.lines().enumerate();
    let list = lines
        .skip_while(|(_, line)| *line != "[workspace.dependencies]")
        .skip(1)
        .take_while(|(_, line)| !line.starts_with('['))
        .filter(|(_, line)| !line.trim().is_empty() && !line.starts_with('#'));
    for (at, line) in list {
        let name = line.split([' ', '=', '.']).next().unwrap_or_default().to_owned();
        if name < last {
            found.push(workspace.violation(at + 1, format!("`{name}` stands after `{last}`")));
        }
        if !line.contains(" # ") && !line.contains("path = ") {
            found.push(workspace.violation(at + 1, format!("say what `{name}` is for")));
        }
        last = name;
    }
    found
}

/// Returns the folders in a list of the workspace: `members` or `default-members`.
fn members(list: &str) -> Vec<String> {
    let workspace: Table = file("Cargo.toml").text.parse().unwrap();
    let folders = workspace["workspace"][list].as_array().unwrap();
    folders.iter().map(|folder| folder.as_str().unwrap().to_owned()).collect()
}

/// Where the name stands, for the reader of a violation.
fn line_of(manifest: &SourceFile, name: &str) -> usize {
    manifest.text.lines().position(|line| line.contains(name)).map_or(1, |at| at + 1)
}

#[test]
fn federation_crates_have_no_io_dependencies() {
    assert_none(
        &federation_manifests().flat_map(|manifest| unlisted(&manifest)).collect::<Vec<_>>(),
    );
}

/// Returns the crates of the workspace that a crate is built with, directly or through others.
fn crates_below(name: &str) -> Vec<String> {
    let workspace: Table = file("Cargo.toml").text.parse().unwrap();
    let path = |name: &str| workspace["workspace"]["dependencies"][name].get("path")?.as_str();
    let mut found = Vec::new();
    let mut open = vec![name.to_owned()];
    while let Some(name) = open.pop() {
        let manifest = file(&format!("{}/Cargo.toml", path(&name).unwrap()));
        for Dependency { name, .. } in dependencies(&manifest) {
            if path(&name).is_some() && !found.contains(&name) {
                found.push(name.clone());
                open.push(name);
            }
        }
    }
    found
}

/// These crates compile beside Cedar, and a new key of the configuration does not rebuild them.
#[test]
fn lower_crates_do_not_depend_on_policy() {
    for name in ["aws", "keystore", "store", "consensus"] {
        let below = crates_below(&format!("exequatur-{name}"));
        let has = |name: &str| below.iter().any(|dependency| dependency == name);
        assert!(has("exequatur-core") && !has("exequatur-policy"), "{name}: {below:?}");
    }
}

#[test]
fn federation_allow_list_has_no_unused_entries() {
    let used = federation_manifests().flat_map(|manifest| dependencies(&manifest));
    let used = used.collect::<Vec<_>>();
    for name in FEDERATION_MAY_USE.iter().chain(&FEDERATION_TESTS_MAY_USE) {
        assert!(used.iter().any(|dependency| dependency.name == *name), "`{name}` is not used");
    }
}

#[test]
fn members_take_dependencies_and_lints_from_the_workspace() {
    for member in members("members") {
        let manifest = file(&format!("{member}/Cargo.toml"));
        assert_none(&non_workspace_dependencies(&manifest));
        if !UNSAFE_MEMBERS.contains(&member.as_str()) {
            assert_none(&Vec::from_iter(without_lints(&manifest)));
        }
    }
}

#[test]
fn only_tests_of_the_product_depend_on_sim() {
    let workspace: Table = file("Cargo.toml").text.parse().unwrap();
    let path = |name: &str| workspace["workspace"]["dependencies"][name].get("path")?.as_str();
    for member in members("members").iter().filter(|member| !member.starts_with("sim/")) {
        for dependency in dependencies(&file(&format!("{member}/Cargo.toml"))) {
            let is_in_sim = path(&dependency.name).is_some_and(|path| path.starts_with("sim/"));
            assert!(!is_in_sim || dependency.is_for_tests(), "{member}: {}", dependency.name);
        }
    }
}

/// `cargo test` takes the default members, and the tests in `sim` need other programs.
#[test]
fn the_default_members_are_all_outside_sim() {
    let mut expected = members("members");
    expected.retain(|member| !member.starts_with("sim/"));
    assert_eq!(members("default-members"), expected);
}

#[test]
fn unsafe_crate_keeps_all_other_lints() {
    let manifest = |path: &str| -> Table { file(path).text.parse().unwrap() };
    let workspace = manifest("Cargo.toml");
    let own = manifest(&format!("{UNSAFE_CALLS}/Cargo.toml"));
    for (tool, lints) in workspace["workspace"]["lints"].as_table().unwrap() {
        for (name, level) in lints.as_table().unwrap() {
            let is_kept = own["lints"][tool].get(name) == Some(level);
            assert!(is_kept || name == "unsafe_code", "{tool}::{name}");
        }
    }
}

#[test]
fn every_workspace_dependency_has_a_comment() {
    assert_none(&dependency_list_violations(&file("Cargo.toml")));
}

#[test]
fn check_detects_an_unlisted_dependency() {
    let planted = [
        "[dependencies]\ntokio.workspace = true\n",
        "[build-dependencies]\ntokio.workspace = true\n",
        "[target.'cfg(unix)'.dependencies]\ntokio.workspace = true\n",
        "[dependencies]\nserde = { package = \"tokio\", version = \"1\" }\n",
        "[dev-dependencies]\ntokio.workspace = true\n",
    ];
    for text in planted {
        assert_bites(&unlisted(&SourceFile::new("federation/core/Cargo.toml", text)), 2, "`tokio`");
    }
    let tests_only = "[dependencies]\nproptest.workspace = true\n";
    assert_bites(
        &unlisted(&SourceFile::new("federation/core/Cargo.toml", tests_only)),
        2,
        "proptest",
    );
}

#[test]
fn check_detects_a_non_workspace_dependency() {
    let manifest = SourceFile::new("node/Cargo.toml", "[dependencies]\nserde = \"1\"\n");
    assert_bites(&non_workspace_dependencies(&manifest), 2, "workspace = true");
    assert_bites(&Vec::from_iter(without_lints(&manifest)), 1, "[lints]");
}

#[test]
fn check_detects_unsorted_or_uncommented_dependencies() {
    let list = |lines: &str| {
        SourceFile::new(
            "Cargo.toml",
            &format!("[workspace.dependencies]\n{lines}[workspace.lints]\n"),
        )
    };
    assert_bites(
        &dependency_list_violations(&list("b = \"1\" # x\na = \"1\" # y\n")),
        3,
        "stands after",
    );
    assert_bites(&dependency_list_violations(&list("a = \"1\"\n")), 2, "say what");
    assert!(dependency_list_violations(&list("a = \"1\" # x\nb = { path = \"b\" }\n")).is_empty());
}
