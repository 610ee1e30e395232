//! Files and servers that another party names: what a plan opens, what an export writes, and the
//! records of files that no revision has.

use std::{
    fs::{self, Permissions},
    os::unix::fs::{PermissionsExt as _, symlink},
};

use exequatur_lab::harness::cli::{
    Answer,
    region::Region,
    running::{OLD, Running, with_provider},
};
use exequatur_platform::{net::loopback::free_port, private_file};
use exequatur_policy::revision::Fingerprint;
use exequatur_testkit::{
    certificate::{Authority, write_whole},
    keys::Key,
    pages::Pages,
    wait::wait_until,
};

const POLICY: &str = "forbid (principal, action, resource) when { context.time.weekday > 7 };";

/// A running region with the operator `ci` and the viewer `audit`, whose files are on another machine.
struct Remote {
    lab: Running,
    /// The region file at the start.
    first: String,
    elsewhere: Region,
    port: u16,
}

impl Remote {
    fn start() -> Self {
        let region = with_provider(&Key::ec());
        let port = free_port().unwrap().port();
        let text = fs::read_to_string(region.path("region.toml")).unwrap();
        let first = text.replace("[listen]", &format!("[listen]\nadmin = \"127.0.0.1:{port}\""))
            + "\n[admin]\ntls = { certificate = \"server.pem\", private_key = \"server.key\" }\n\
               client_ca = \"operators.pem\"\n\
               [roles]\n\"spiffe://test/ci\" = \"admin\"\n\"spiffe://test/audit\" = \"viewer\"\n";
        region.file("region.toml", &first);
        let authority = Authority::new("operators");
        region.file("operators.pem", &authority.pem);
        region.file("ca.pem", &authority.pem);
        for (name, of) in
            [("server", "localhost"), ("ci", "spiffe://test/ci"), ("audit", "spiffe://test/audit")]
        {
            authority.sign(of).write(&region.path(""), name);
        }
        Self { lab: Running::start_in(region), elsewhere: Region::with(&first), first, port }
    }

    /// Runs a command over TCP with this region file.
    fn run_as(&self, who: &str, text: &str, words: &[&str]) -> Answer {
        self.elsewhere.file("region.toml", text);
        let file = |name: &str| self.lab.region.path(name).display().to_string();
        let address = format!("localhost:{}", self.port);
        let certificate = file(&format!("{who}.pem"));
        let key = file(&format!("{who}.key"));
        let ca = file("ca.pem");
        let connection = [
            "--address",
            &address,
            "--tls-certificate",
            &certificate,
            "--tls-key",
            &key,
            "--ca",
            &ca,
        ];
        self.elsewhere.run(&[words, &connection].concat())
    }

    /// Returns the first region file with a condition in a file of this name.
    fn with_condition(&self, name: &str) -> String {
        fs::create_dir_all(self.elsewhere.path(name).parent().unwrap()).unwrap();
        self.elsewhere.file(name, POLICY);
        format!("{}\n[[condition]]\nid = \"rule\"\nfile = \"{name}\"\n", self.first)
    }
}

/// Returns the records with this action, as JSON.
fn actions(lab: &Running, action: &str) -> Vec<String> {
    let records = lab.records().into_iter().filter(|record| record["action"] == action);
    records.map(|record| record.to_string()).collect()
}

fn has_recorded(lab: &Running, content: &str) -> bool {
    actions(lab, "load_file").concat().contains(&Fingerprint::new(content.as_bytes()).to_string())
}

#[test]
fn the_plan_of_a_viewer_opens_no_file_and_calls_no_server_and_that_of_an_operator_is_recorded() {
    let remote = Remote::start();
    let trap = Pages::start();
    remote.lab.region.file("secrets/provider.token", "secret-token");
    let provider = |keys: &str| {
        let issuer = trap.url("/trap");
        let table = format!("issuer = \"{issuer}\"\n{keys}");
        remote
            .first
            .replace("jwks_file = \"provider.jwks\"\n", "")
            .replace(&format!("issuer = \"{OLD}\""), &table)
    };
    let token = provider("bearer_token_file = \"provider.token\"");
    // A node that opened the missing files would say so.
    for text in [
        token.clone(),
        provider(&format!("jwks_uri = \"{}\"", trap.url("/keys"))),
        provider("jwks_file = \"missing.jwks\""),
        provider("ca_file = \"missing.pem\""),
        format!(
            "{}\n[proxy]\nurl = \"{}\"\ncredentials_file = \"missing\"\n",
            remote.first,
            trap.url("")
        ),
    ] {
        let plan = remote.run_as("audit", &text, &["plan"]).done();
        assert!(plan.contains("changed keys:") && plan.contains("not checked"), "{plan}");
        assert_eq!(trap.visits(), 0, "{text}");
    }
    assert_eq!(actions(&remote.lab, "plan"), [""; 0]);

    remote.run_as("ci", &token, &["plan"]).done();
    wait_until("the operator's check", || trap.visits() > 0);
    let recorded = actions(&remote.lab, "describe_change").concat();
    assert!(actions(&remote.lab, "plan").concat().contains("spiffe://test/ci"));
    for part in ["spiffe://test/ci", &trap.url("/trap"), "with the token in \\\"provider.token"] {
        assert!(recorded.contains(part), "{part}: {recorded}");
    }
}

#[test]
fn a_viewer_gets_the_plan_of_a_deployer_and_the_node_compiles_nothing_for_it() {
    let remote = Remote::start();
    let text = remote.with_condition("rule.cedar") + "[audit]\nkeep = \"30d\"\n";
    let [mut of_viewer, mut of_deployer] =
        ["audit", "ci"].map(|who| remote.run_as(who, &text, &["plan", "--output", "json"]).json());
    assert!(of_viewer["warnings"].to_string().contains("not checked"), "{of_viewer}");
    for plan in [&mut of_viewer, &mut of_deployer] {
        plan["warnings"].take();
        assert_eq!(plan["irreversible"][0]["key"], "audit.keep", "{plan}");
        plan["irreversible"].take();
    }
    assert_eq!(of_viewer, of_deployer);
}

#[test]
fn a_revision_names_no_file_of_the_machine() {
    let remote = Remote::start();
    let Remote { lab, first, elsewhere, .. } = &remote;
    let trap = Pages::start();
    let with_token = |name: &str| {
        let keys = format!("jwks_uri = \"{}\"\nbearer_token_file = \"{name}\"", trap.url("/keys"));
        first.replace("jwks_file = \"provider.jwks\"", &keys)
    };
    let outside = lab.region.file("identity.token", "the-role-of-the-node");
    for name in [&outside, "../identity.token", "/proc/self/environ"] {
        let answer = remote.run_as("ci", &with_token(name), &["plan"]);
        assert!(answer.failed(1).contains("is not a plain name"), "{}", answer.err);
    }
    for name in ["identity.token", "passphrase"] {
        // The folder is a machine setting, so that of a revision has no effect.
        let text = with_token(name) + "[folders]\nsecrets = \".\"\n";
        let answer = remote.run_as("ci", &text, &["plan"]);
        assert!(answer.failed(3).contains(&format!("secrets/{name}")), "{}", answer.err);
    }
    assert_eq!(trap.visits(), 0);
    // Kubernetes mounts each secret as a symbolic link.
    lab.region.file("secrets/..data/mounted", "token");
    symlink("..data/mounted", lab.region.path("secrets/mounted")).unwrap();
    remote.run_as("ci", &with_token("mounted"), &["plan"]).done();
    wait_until("the provider's request", || trap.visits() > 0);

    // The machine has this file, but the revision lacks it.
    let shared = first.replace("preset =", "ca_file = \"operators.pem\"\npreset =");
    let answer = remote.run_as("ci", &shared, &["plan"]);
    assert!(answer.failed(3).contains("lacks the certificates"), "{}", answer.err);

    // The names of public files are only labels for the node, and an export keeps off the machine's own.
    symlink("cluster", lab.region.path("link")).unwrap();
    for name in ["./keys.sealed", "region.db-journal", "link/new", "state/new", "secrets/new"] {
        remote.run_as("ci", &remote.with_condition(name), &["apply", "--yes"]).done();
        let export = lab.run(&["config", "export", "revision"]);
        assert!(export.failed(1).contains("data of this machine"), "{name}: {}", export.err);
    }
    // A company may have one CA for its operators and its provider.
    fs::copy(lab.region.path("operators.pem"), elsewhere.path("operators.pem")).unwrap();
    remote.run_as("ci", &shared, &["apply", "--yes"]).done();

    // The machine's CA changes later. The export does not bring the old one back.
    let next = Authority::new("next").pem;
    lab.region.file("operators.pem", &next);
    assert!(
        lab.run(&["config", "export", "revision"])
            .failed(1)
            .contains("a setting or data of this machine")
    );
    assert_eq!(fs::read_to_string(lab.region.path("operators.pem")).unwrap(), next);
}

#[test]
fn no_folder_may_contain_a_file_of_the_machine() {
    let region = Region::new();
    region.run(&["init"]).done();
    symlink(".", region.path("link")).unwrap();
    fs::create_dir(region.path("linked")).unwrap();
    symlink("../keys.sealed", region.path("linked/keys")).unwrap();
    symlink("../cluster/new", region.path("linked/new")).unwrap();
    symlink("../state/revision.json", region.path("linked/state")).unwrap();
    // A node can follow a link in a folder that it may not list.
    fs::set_permissions(region.path("linked"), Permissions::from_mode(0o300)).unwrap();
    fs::create_dir(region.path("private")).unwrap();
    symlink("../passphrase", region.path("private/passphrase")).unwrap();
    let first = fs::read_to_string(region.path("region.toml")).unwrap();
    let first = first.replace("\"passphrase\"", "\"private/passphrase\"");
    for tables in [
        "secrets = '.'",
        "secrets = 'link'",
        "secrets = 'private'",
        "secrets = 'linked'\n[proxy]\nurl = 'http://127.0.0.1:1'\ncredentials_file = 'keys'",
        "streams = 'linked'\n[[audit.stream]]\nname = 'a'\nto = 'file:keys'",
        "streams = 'linked'\n[[audit.stream]]\nname = 'a'\nto = 'file:new'",
        "streams = 'linked'\n[[audit.stream]]\nname = 'a'\nto = 'file:state'",
        "archives = 'linked'\n[[audit.archive]]\nname = 'a'\nto = 'file:keys'\njurisdiction = 'EU'",
        "streams = 'cluster'",
        "streams = 'cluster/below'",
        "streams = 'secrets'",
        "archives = '/'",
    ] {
        region.file("region.toml", &format!("{first}\n[folders]\n{tables}\n"));
        for command in [&["config", "check"][..], &["run"]] {
            let answer = region.run(command);
            let said = format!("{}{}", answer.out, answer.err);
            assert!(
                answer.code != Some(0) && said.contains("a revision could use"),
                "{tables}: {said}"
            );
        }
    }
    region.file("region.toml", &format!("{first}\n[folders]\nsecrets = 'other'\n"));
    region.run(&["config", "check"]).done();
    fs::set_permissions(region.path("linked"), Permissions::from_mode(0o700)).unwrap();
}

#[test]
fn an_archive_uses_the_authorities_of_its_revision() {
    let remote = Remote::start();
    let credentials = remote.lab.region.path("secrets/s3");
    private_file::write_new(&credentials, b"id:secret").unwrap();
    remote.elsewhere.file("s3.pem", &Authority::new("storage").pem);
    // Nothing listens at this port, which an archiver without its authorities does not find out.
    let archive = "[[audit.archive]]\nname = 'a'\nto = 's3://logs'\njurisdiction = 'EU'\n\
        s3 = { endpoint = 'https://127.0.0.1:1', credentials_file = 's3', ca_file = 's3.pem' }\n";
    remote.run_as("ci", &format!("{}{archive}", remote.first), &["apply", "--yes"]).done();
    wait_until("an attempt to connect", || {
        let status = remote.lab.run(&["status"]).out;
        assert!(!status.contains("s3.pem"), "{status}");
        status.contains("cannot use `eu-central/")
    });
}

#[test]
fn an_export_replaces_only_the_public_files_that_the_machine_names() {
    let remote = Remote::start();
    let lab = &remote.lab;
    let outside = tempfile::tempdir().unwrap();
    symlink(outside.path(), lab.region.path("link")).unwrap();
    symlink(outside.path().join("new"), lab.region.path("dangling")).unwrap();
    lab.region.file("notes.txt", "mine");
    for name in ["notes.txt", "ci.key", "secrets/provider.jwks", "link/new", "dangling", ".profile"]
    {
        let before = fs::read(lab.region.path(name)).ok();
        remote.run_as("ci", &remote.with_condition(name), &["apply", "--yes"]).done();
        let export = lab.run(&["config", "export", "revision"]);
        assert!(export.failed(1).contains("nothing was written"), "{name}: {}", export.err);
        assert_eq!(
            (fs::read(lab.region.path(name)).ok(), &lab.text()),
            (before, &remote.first),
            "{name}"
        );
    }

    let text = remote.with_condition("rules/night.cedar");
    for policy in [POLICY.to_owned(), POLICY.replace('7', "8")] {
        remote.elsewhere.file("rules/night.cedar", &policy);
        remote.run_as("ci", &text, &["apply", "--yes"]).done();
        lab.region.file("region.toml.new", "mine");
        lab.run(&["config", "export", "revision"]).done();
        assert_eq!(fs::read_to_string(lab.region.path("rules/night.cedar")).unwrap(), policy);
        assert_eq!(fs::read_to_string(lab.region.path("region.toml.new")).unwrap(), "mine");
    }
}

#[test]
fn a_key_in_a_file_gets_a_token_only_after_its_record() {
    let [first, added, offline] = [(); 3].map(|()| Key::ec());
    let mut lab = Running::start_in(with_provider(&first));
    for (key, restarts) in [(&added, false), (&offline, true)] {
        write_whole(&lab.region.path("secrets/provider.jwks"), &key.jwks());
        if restarts {
            lab.restart(&[]);
        }
        wait_until("a token", || lab.exchange(key, OLD, "invented").status == 200);
        let records: Vec<_> = lab.records().iter().map(ToString::to_string).collect();
        let loaded =
            records.iter().position(|record| record.contains(key.public().thumbprint().as_str()));
        let issued = records.iter().rposition(|record| record.contains("token_authorized"));
        assert!(
            loaded.is_some() && loaded < issued && has_recorded(&lab, &key.jwks()),
            "{records:#?}"
        );
    }
}

#[test]
fn authorities_that_no_revision_has_are_recorded() {
    let remote = Remote::start();
    let lab = &remote.lab;
    let present = fs::read_to_string(lab.region.path("operators.pem")).unwrap();
    wait_until("the CA of the start", || has_recorded(lab, &present));
    let wider = present + &Authority::new("foreign").pem;
    write_whole(&lab.region.path("operators.pem"), &wider);
    wait_until("the further CA", || has_recorded(lab, &wider));
}
