//! `subject map` with a real node: its table has the `sub` of real tokens, or there is no table.

use std::{
    fs,
    io::Write as _,
    net::SocketAddr,
    os::unix::fs::PermissionsExt as _,
    process::{Child, Command, Stdio},
};

use base64::{Engine as _, engine::general_purpose::URL_SAFE_NO_PAD};
use exequatur_dev::kit::GlobalIssuer;
use exequatur_lab::harness::{
    admin_api::write_region,
    cli::{Answer, region::Region},
    files::{AUDIENCE, CLIENT, SECRET},
    process::Process,
    site,
};
use exequatur_platform::net::loopback::free_port;
use exequatur_policy::{client::SecretHash, config::secret_hash_text, operator::Role};
use exequatur_testkit::{
    http::{FORM, HttpRequest, basic},
    wait::wait_until,
};
use serde_json::Value;

const ORDERS: &str = "https://api.eu.example/orders";
/// The line of the resource after which a test adds its own keys.
const SHORT_NAME: &str = "audience = \"orders\"";
const MAP: &str = "subject map --resource orders --provider global --out table.csv";

/// A running region with the operators `dpo` and `desk`, and its provider.
struct Mapped {
    _node: Process,
    region: Region,
    provider: GlobalIssuer,
    public: SocketAddr,
    admin: String,
}

impl Mapped {
    /// Starts a region with further keys in its resource, and further tables.
    fn start(keys: &str, tables: &str) -> Self {
        let provider = GlobalIssuer::start().unwrap();
        let region = Region::new();
        let operators = [("dpo", Role::Privacy), ("desk", Role::Responder)];
        let admin = write_region(&region.path(""), &operators);
        let public = free_port().unwrap();
        let hash = "sha256:AAAAAAAAAAAAAAAAAAAAAA:AAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAA";
        let file = fs::read_to_string(region.path("region.toml"))
            .unwrap()
            .replace("public     = \"127.0.0.1:0\"", &format!("public     = \"{public}\""))
            .replace("https://login.example.com/realms/global", provider.issuer())
            .replace(hash, &secret_hash_text(&SecretHash::compute([7; 16], SECRET)))
            .replace("[[claim]]", "[[claim]]\nprovider = \"global\"")
            .replace("provider_ids =", "provider_ids.global =")
            .replace(SHORT_NAME, &format!("{SHORT_NAME}\n{keys}"));
        region.file("region.toml", &(file + tables));
        assert_eq!(region.run(&["init"]).code, Some(0));
        Self { _node: region.serve(), region, provider, public, admin }
    }

    /// Starts a command in the region's folder.
    fn spawn(&self, arguments: &str) -> Child {
        let mut command = Command::new(site::program());
        command.current_dir(self.region.path("")).args(arguments.split(' '));
        command.stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::piped()).spawn().unwrap()
    }

    fn run(&self, arguments: &str) -> Answer {
        finish(self.spawn(arguments))
    }

    /// Replaces a text of the region's file, and applies it.
    fn change(&self, from: &str, to: &str) {
        let file = fs::read_to_string(self.region.path("region.toml")).unwrap();
        assert!(file.contains(from), "{from}");
        self.region.file("region.toml", &file.replace(from, to));
        let applied = self.run("apply --yes --allow-irreversible");
        assert_eq!(applied.code, Some(0), "{}{}", applied.out, applied.err);
    }

    /// Returns the table, and removes its file.
    fn take_table(&self) -> String {
        let path = self.region.path("table.csv");
        assert_eq!(fs::metadata(&path).unwrap().permissions().mode() & 0o777, 0o600);
        let table = fs::read_to_string(&path).unwrap();
        fs::remove_file(path).unwrap();
        self.assert_no_table();
        table
    }

    #[track_caller]
    fn assert_no_table(&self) {
        for entry in fs::read_dir(self.region.path("")).unwrap() {
            let name = entry.unwrap().file_name().into_string().unwrap();
            assert!(!name.ends_with(".csv") && !name.ends_with(".partial"), "{name}");
        }
    }

    /// Returns the targets of the outcomes of all conversions.
    fn recorded(&self) -> Vec<String> {
        let shown = self.run("audit show --last 1000 --output json").json();
        let records = shown["records"].as_array().unwrap().iter().map(|shown| &shown["record"]);
        records
            .filter(|record| record["action"] == "map_subjects" && record["outcome"] == "done")
            .map(|record| record["target"].as_str().unwrap().to_owned())
            .collect()
    }

    /// Returns the `sub` of a regional token for a user.
    fn subject_of(&self, id: &str) -> String {
        let user = [("sub", id), ("audience", AUDIENCE), ("region", "eu")];
        let global = post("/realms/global/mint", &user).send(self.provider.address()).body;
        let form = [
            ("grant_type", "urn:ietf:params:oauth:grant-type:token-exchange"),
            ("subject_token_type", "urn:ietf:params:oauth:token-type:access_token"),
            ("subject_token", global.trim()),
            ("resource", ORDERS),
        ];
        let request = post("/token", &form).header("Authorization", &basic(CLIENT, SECRET));
        let mut answer = request.send(self.public);
        wait_until("the provider's keys", || {
            if answer.status == 503 {
                answer = request.send(self.public);
            }
            answer.status != 503
        });
        assert_eq!(answer.status, 200, "{answer:?}");
        let payload = answer.member("access_token").split('.').nth(1).unwrap();
        let claims: Value =
            serde_json::from_slice(&URL_SAFE_NO_PAD.decode(payload).unwrap()).unwrap();
        claims["sub"].as_str().unwrap().to_owned()
    }
}

fn post(path: &str, form: &[(&str, &str)]) -> HttpRequest {
    let body = form_urlencoded::Serializer::new(String::new()).extend_pairs(form).finish();
    let request = HttpRequest::new("POST", path).header("Content-Type", FORM);
    HttpRequest { body: body.into_bytes(), ..request }
}

/// Closes the input of a command, and waits for its end.
fn finish(child: Child) -> Answer {
    let output = child.wait_with_output().unwrap();
    Answer {
        code: output.status.code(),
        out: String::from_utf8(output.stdout).unwrap(),
        err: String::from_utf8(output.stderr).unwrap(),
    }
}

fn id(number: usize) -> String {
    format!("6f3a1c52-0000-4000-8000-{number:012x}")
}

fn ids(count: usize) -> String {
    (0..count).map(|number| id(number) + "\n").collect()
}

#[test]
fn the_table_has_the_sub_of_tokens_and_the_log_has_only_a_count() {
    let mapped = Mapped::start("subject = \"provider\"\nsector = \"orders\"", "");
    mapped.region.file("ids", &ids(2));
    let map = format!("{MAP} --from ids");
    let said = mapped.run(&map).done();
    assert!(said.contains("ids: 2") && said.contains("only if `sector` stays `orders`"), "{said}");
    assert!(mapped.run(&map).failed(1).contains("it exists"));
    let early = mapped.take_table();
    assert_eq!(mapped.recorded(), [format!("ids: 2, resource: {ORDERS}")]);
    let log = mapped.run("audit show --last 1000 --output json").out;
    assert!(
        early.split([',', '\r', '\n']).skip(3).all(|name| name.is_empty() || !log.contains(name))
    );

    let of_tokens = || {
        let rows = [id(0), id(1)].map(|id| format!("{id},{}\r\n", mapped.subject_of(&id)));
        format!("provider_sub,sub\r\n{}", rows.concat())
    };
    mapped.change("subject = \"provider\"", "subject = \"base64url\"");
    assert_eq!(early, of_tokens());
    mapped.change("subject = \"base64url\"", "subject = \"lowercase\"");
    assert!(!mapped.run(&map).done().contains("still have"));
    let lowercase = mapped.take_table();
    assert_ne!(lowercase, early);
    assert_eq!(lowercase, of_tokens());
}

#[test]
fn a_failure_leaves_no_file_and_another_machine_needs_the_role() {
    let mapped = Mapped::start("", "");
    mapped.region.file("bad", &format!("{}{},b\n", ids(10_001), id(7)));
    let bad = mapped.run(&format!("{MAP} --from bad")).failed(1).to_owned();
    assert!(bad.contains("line 10002 has a second column") && !bad.contains(&id(7)), "{bad}");
    mapped.assert_no_table();

    mapped.region.file("ids", &ids(1));
    let remote = |who: &str| {
        let certificate = format!("--tls-certificate {who}.pem --tls-key {who}.key");
        let node = format!("--address {} --ca operators-ca.pem", mapped.admin);
        mapped.run(&format!("{MAP} --from ids {node} {certificate}"))
    };
    assert!(remote("desk").failed(3).contains("needs the role `privacy`"));
    mapped.assert_no_table();
    remote("dpo").done();
    assert!(mapped.take_table().ends_with(&format!(",{}\r\n", mapped.subject_of(&id(0)))));
}

#[test]
fn only_a_revision_that_changes_the_pseudonyms_ends_the_command() {
    let mapped = Mapped::start("sector = \"first\"\nttl = \"2m\"", "");
    let across = |from: &str, to: &str| {
        let before = mapped.recorded().len();
        let mut map = mapped.spawn(&format!("{MAP} --from -"));
        map.stdin.as_mut().unwrap().write_all(ids(10_001).as_bytes()).unwrap();
        wait_until("the first batch", || mapped.recorded().len() > before);
        assert!(!mapped.region.path("table.csv").exists());
        mapped.change(from, to);
        finish(map)
    };
    across("ttl = \"2m\"", "ttl = \"3m\"").done();
    assert_eq!(mapped.take_table().lines().count(), 10_002);
    for (from, to) in [("\"first\"", "\"second\""), ("ttl = \"3m\"", "subject = \"lowercase\"")] {
        assert!(across(from, to).failed(3).contains("have changed after line 10000"));
        mapped.assert_no_table();
    }
}

#[test]
fn only_users_who_can_reach_the_service_are_converted() {
    let tables = r#"
[[provider]]
name        = "staff"
preset      = "entra"
issuer      = "https://login.staff.example/{tenant}/v2.0"
audience    = ["api://exequatur"]
home_region = { services = "here" }
tenants     = ["one", "two"]

[[resource]]
id     = "https://api.eu.example/wages"
scopes = ["wages:read"]
tenant = "one"
"#;
    let mapped = Mapped::start("", tables);
    mapped.region.file("ids", &ids(1));
    let map =
        |options: &str| mapped.run(&format!("subject map --from ids --out table.csv {options}"));
    let wages = "--resource https://api.eu.example/wages --provider staff";
    let tables = [
        "--resource orders --provider global",
        "--resource orders --provider staff --tenant two",
        "--resource orders --provider staff --tenant one",
        wages,
    ];
    let [global, two, one, by_default] = tables.map(|options| {
        map(options).done();
        mapped.take_table()
    });
    assert!(global != one && global != two && one != two);
    // Both services are in the default sector.
    assert_eq!(by_default, one);
    let other_tenant = format!("{wages} --tenant two");
    for (options, error) in [
        ("--resource bills --provider global", "also while this one is its stand-in"),
        ("--resource orders --provider other", "no such provider"),
        ("--resource orders --provider staff", "none was named"),
        ("--resource orders --provider global --tenant one", "no such tenant"),
        (other_tenant.as_str(), "only users of the tenant `one`"),
    ] {
        let refused = map(options);
        assert!(refused.failed(3).contains(error), "{options}: {}", refused.err);
        mapped.assert_no_table();
    }
}

/// What `make test-long` runs.
mod long {
    use std::collections::BTreeSet;

    use exequatur_lab::harness::{postgres, process::run_to_end, repository::root};

    use super::*;

    #[test]
    fn a_million_ids_get_the_sub_of_their_tokens() {
        const COUNT: usize = 1_000_000;
        let mapped = Mapped::start("", "");
        mapped.region.file("ids", &ids(COUNT));
        assert_eq!(mapped.run(&format!("{MAP} --from ids --output json")).json()["ids"], COUNT);
        assert_eq!(mapped.recorded(), vec![format!("ids: 10000, resource: {ORDERS}"); 100]);

        let table = mapped.take_table();
        let mut pseudonyms = BTreeSet::new();
        for (number, row) in table.lines().skip(1).enumerate() {
            let (found, pseudonym) = row.split_once(',').unwrap();
            assert_eq!(found, id(number));
            // The first and the last row of each batch, and one that is elsewhere in each.
            if [0, 9_999].contains(&(number % 10_000)) || number.is_multiple_of(9_973) {
                assert_eq!(pseudonym, mapped.subject_of(found), "row {number}");
            }
            pseudonyms.insert(pseudonym);
        }
        assert_eq!(pseudonyms.len(), COUNT);
    }

    /// `make interop ARGS=accounts` follows the same page with Keycloak.
    #[test]
    fn a_service_keeps_its_accounts_through_the_steps_of_the_page() {
        let directory = tempfile::tempdir().unwrap();
        let mut python = Command::new(root().join(".venv/bin/python"));
        python.arg("-B").arg(root().join("sim/interop/migration.py"));
        python.arg(site::program()).arg(directory.path());
        run_to_end(python.arg(postgres::database("accounts")));
    }
}
