//! A comparison names every key and every named file.

use super::*;
use crate::{
    change::Difference,
    config::{
        CompiledConfig, FileContent, SourceFile, compile, keys,
        region_file::REGION,
        schema::paths,
        tests::{CERTIFICATE, EXAMPLES, JWKS},
    },
    values::ChangedValue,
};

const HASH: &str = "sha256:AAAAAAAAAAAAAAAAAAAAAA:AAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAA";

fn changes(old: &str, new: &str) -> Vec<ChangedValue> {
    let [old, new] = [old, new].map(|text| {
        assert!(DeTable::parse(text).is_ok(), "{text}");
        ConfigValues::from_file(text)
    });
    old.compare(&new)
}

/// Returns two different values of a kind for each key below it, with the path of that key.
fn pairs(path: &str, kind: &Kind) -> Vec<(String, [String; 2])> {
    let plain = |values: [&str; 2]| vec![(path.to_owned(), values.map(str::to_owned))];
    let wrapped = |all: Vec<(String, [String; 2])>, wrap: fn(String) -> String| {
        all.into_iter().map(|(path, values)| (path, values.map(wrap))).collect()
    };
    match kind {
        Kind::Choice(names) => {
            // A comparison does not check values, so any text serves if a key has only one.
            let second = names.get(1).map_or("other", String::as_str);
            plain([&format!("{:?}", names[0]), &format!("{second:?}")])
        }
        Kind::Text(Format::Date) => plain(["2027-01-01", "2027-01-02"]),
        Kind::Text(Format::Duration) => plain(["'7s'", "'7m'"]),
        Kind::Text(_) => plain(["'/one'", "'/two'"]),
        Kind::Flag => plain(["true", "false"]),
        Kind::Integer(..) => plain(["2", "3"]),
        Kind::Either(kinds) => kinds.iter().flat_map(|kind| pairs(path, kind)).collect(),
        Kind::List(item) => wrapped(pairs(path, item), |value| format!("[{value}]")),
        Kind::Map(item) => {
            wrapped(pairs(&format!("{path}.NAME"), item), |value| format!("{{ NAME = {value} }}"))
        }
        Kind::Table(fields) => {
            wrapped(lines(&format!("{path}."), fields), |line| format!("{{ {line} }}"))
        }
    }
}

fn lines(prefix: &str, fields: &[Field]) -> Vec<(String, [String; 2])> {
    let lines = fields.iter().flat_map(|field| {
        let line = |value| format!("{} = {value}", field.name);
        let pairs = pairs(&format!("{prefix}{}", field.name), &field.kind);
        pairs.into_iter().map(move |(path, two)| (path, two.map(line)))
    });
    lines.collect()
}

/// Removes the ids of tables from a path.
fn plain(path: &str) -> String {
    path.split(['[', ']']).step_by(2).collect()
}

#[test]
fn each_key_of_the_schema_is_named_if_it_is_changed_added_or_removed() {
    let mut covered = BTreeSet::new();
    for (path, [one, two]) in lines("", &REGION) {
        let names = |old: &str, new: &str| {
            let mut found = changes(old, new).into_iter();
            found.any(|change| plain(&change.key) == path)
        };
        assert!(names(&one, &two), "{one} -> {two}");
        // One of the values may be the default.
        assert!(names("", &one) || names("", &two), "{one}");
        assert!(names(&one, "") || names(&two, ""), "{one}");
        assert_eq!(changes(&one, &one), []);
        covered.insert(path);
    }
    for path in keys().iter().map(|doc| plain(&doc.path)) {
        let is_table = covered.iter().any(|known| known.starts_with(&format!("{path}.")));
        assert!(is_table || covered.contains(&path), "{path}");
    }
}

#[test]
fn notation_defaults_and_table_order_are_no_change() {
    for (old, new) in [
        ("limits = { connections = 16 }", "[limits]\nconnections = 0x10 # a comment"),
        ("client = [{ id = 'x' }, { id = 'y' }]", "[[client]]\nid = 'y'\n[[client]]\nid = 'x'"),
        ("resource = [{ id = 'x' }]", "resource = [{ id = 'x', token = 'jwt' }]"),
        ("provider = [{ name = 'x' }]", "provider = [{ name = 'x', profile = {} }]"),
        ("", "limits.access_token_ttl = '5m'"),
        ("", "[audit]"),
    ] {
        assert_eq!(changes(old, new), [], "{old} {new}");
    }
}

#[test]
fn similar_documents_are_distinguished() {
    for (old, new) in [
        ("claim = [{ to = 'x' }, { to = 'y' }]", "claim = [{ to = 'y' }, { to = 'x' }]"),
        (
            "claim = [{ to = 'x', keys = true }, { to = 'x' }]",
            "claim = [{ to = 'x' }, { to = 'x', keys = true }]",
        ),
        ("client = [{ id = 'x' }]", "client = [{ id = 'x' }, { id = 'x' }]"),
        ("client = [{ id = 'x' }]", "client = [{ id = 'x', rate = {} }]"),
        ("client = [{ scopes = ['x', 'y'] }]", "client = [{ scopes = ['x\", \"y'] }]"),
        ("claim = [{ when.equals = 1 }]", "claim = [{ when.equals = '1' }]"),
        ("provider = [{}]", "provider = [{ scopes = {} }]"),
        ("provider = [{}]", "provider = [{ profile.service = [] }]"),
        ("audit.stream = [{}]", "audit.stream = [{ events = [] }]"),
        ("", "cluster.directory = 'cluster'"),
    ] {
        assert_ne!(changes(old, new), [], "{old} {new}");
    }
}

/// Compiles a region that stands in for another and names a file in every key that can name one.
/// The file `changed` has another content, or none.
fn with_all_files(changed: &str, is_readable: bool) -> CompiledConfig {
    let client = |auth: &str, rest: &str| {
        format!("[[client]]\nid = '{auth}'\ngrants = []\nauth = {{ {auth} = '{auth}'{rest} }}\n")
    };
    let tables = [
        client("attester", ""),
        client("private_key_jwt", ""),
        client("secret_hash_file", ""),
        client("certificate", ""),
        client("certificate_authority", ", dns_name = 'a.example'"),
        "[[condition]]\nid = 'x'\nfile = 'cedar'\n".to_owned(),
        "[admin]\ntls = { certificate = 'c', private_key = 'k' }\nclient_ca = 'client_ca'\n\
         [roles]\n'spiffe://a' = 'viewer'\n"
            .to_owned(),
    ];
    let region = format!("{}\n{}", EXAMPLES[2], tables.concat())
        .replacen("[region]", "[region]\nca = 'ca'", 1)
        .replacen("[listen]", "[listen]\nmtls = '0.0.0.0:9443'", 1)
        .replacen("\n[[provider]]", "\n[[provider]]\nca_file = 'ca_file'", 1);
    let read = |path: &str| {
        let text = match path {
            "cedar" => "forbid (principal, action, resource);".to_owned(),
            "secret_hash_file" => HASH.to_owned(),
            _ if path.contains("certificate") || path.contains("ca") && !path.contains('/') => {
                CERTIFICATE.to_owned()
            }
            _ => JWKS.to_owned(),
        };
        let text = if path == changed { text.replace("= 18", "= 21") + "\n" } else { text };
        text.into_bytes()
    };
    let source = |text| SourceFile { name: "x.toml".to_owned(), text };
    let mut compiled =
        compile(&source(region), Some(&crate::config::tests::federation()), &|path| Ok(read(path)))
            .unwrap();
    compiled.fingerprint_authorities(|file| {
        (is_readable || file.path != changed).then(|| read(&file.path))
    });
    compiled
}

#[test]
fn each_file_of_the_schema_is_named_if_its_content_changes() {
    let old = with_all_files("", true);
    let difference = |changed| Difference::between(Some(&old), &with_all_files(changed, true));
    assert!(difference("").is_empty());
    for (path, field) in paths(&REGION, "") {
        let compared = [Format::PolicyFile, Format::File(FileContent::Authorities)];
        if !field.kind.format().is_some_and(|format| compared.contains(&format)) {
            continue;
        }
        let file = match path.as_str() {
            "condition[].file" => "cedar",
            _ => &field.name,
        };
        let changed = difference(file).changed;
        assert!(!changed.is_empty(), "{path}");
        assert!(
            changed.iter().all(|change| change.key.contains(&format!("{file:?}"))),
            "{changed:?}"
        );
    }
}

#[test]
fn an_unreadable_file_is_never_unchanged() {
    let [readable, unreadable] =
        [true, false].map(|is_readable| with_all_files("ca_file", is_readable));
    assert_eq!(Difference::between(Some(&readable), &unreadable).changed.len(), 1);
    let difference = Difference::between(Some(&unreadable), &unreadable);
    assert!(!difference.is_empty() && difference.changed.is_empty());
    assert_eq!(difference.unreadable, ["content of ca_file \"ca_file\""]);
}

#[test]
fn a_name_in_a_key_cannot_pass_for_its_path() {
    for (key, expected) in [
        (r#"client["a"].acts_as"#, Some(("client[].acts_as", r#"client["a"]"#))),
        (r#"client["a\"].b"].id"#, Some(("client[].id", r#"client["a\"].b"]"#))),
        (r#"claim[["/a", "/b"]].to"#, Some(("claim[].to", r#"claim[["/a", "/b"]]"#))),
        (
            r#"client["a"].route[#1].exchange"#,
            Some(("client[].route[].exchange", r#"client["a"].route[#1]"#)),
        ),
        (r#"roles."a[]""#, None),
    ] {
        let expected = expected.map(|(path, table)| (path.to_owned(), table));
        assert_eq!(in_schema(key), expected, "{key}");
    }
}

#[test]
fn only_scopes_count_as_reordered() {
    let reorders = |key: &str, old: &str, new: &str| {
        let file = |list| format!("[[resource]]\nid = \"urn:x:a\"\n{key} = {list}\n");
        let changed =
            ConfigValues::from_file(&file(old)).compare(&ConfigValues::from_file(&file(new)));
        assert_eq!(changed.len(), 1, "{changed:?}");
        changed.iter().all(ChangedValue::reorders_scopes)
    };
    assert!(reorders("scopes", "['a', 'b']", "['b', 'a']"));
    assert!(!reorders("scopes", "['a', 'b']", "['b', 'c']"));
    assert!(!reorders("scopes", "['a', 'b']", "['a,b']"));
    assert!(!reorders("claims", "['a', 'b']", "['b', 'a']"));
}
