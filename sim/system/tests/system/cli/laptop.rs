//! Commands on a machine that has only the program and an operator's certificate.

use std::{
    collections::BTreeSet,
    fs,
    net::SocketAddr,
    path::PathBuf,
    process::{Command, Stdio},
};

use exequatur_dev::kit::{self, GlobalIssuer, RegionFile};
use exequatur_lab::harness::{
    files::{CLIENT, REGIONS, SECRET, tables},
    process::{Process, require, run_to_end},
    region::serve,
    site::{self, CommandOutput, Site},
};
use exequatur_platform::{
    clock::{Clock as _, SystemClock},
    net::loopback::free_port,
};
use exequatur_testkit::{
    certificate::Authority,
    http::{FORM, HttpRequest, basic},
    wait::{retry, wait_for, wait_until},
};
use serde_json::{Value, json};

const ROLES: [&str; 5] = ["viewer", "responder", "privacy", "auditor", "admin"];
const PERSON: &str = "a-person-of-this-test";

/// Running regions, of which the first has `listen.admin`, and a laptop with a certificate for each role.
struct Scene {
    sites: Vec<Site>,
    nodes: Vec<Process>,
    admin: SocketAddr,
    provider: GlobalIssuer,
    place: tempfile::TempDir,
}

/// The records of the tokens that a test has asked for.
struct RecordedTokens {
    /// The id of the key that has signed the tokens.
    kid: String,
    /// The numbers of the `token_authorized` records.
    numbers: Vec<u64>,
}

impl Scene {
    /// Starts regions. The second stands in for the first one. With three, the first one can be lost,
    /// and its issuer leads to the port of a balancer.
    fn start(regions: usize) -> Self {
        let place = tempfile::tempdir().unwrap();
        let provider = require(GlobalIssuer::start());
        let site = |region: &kit::Region| {
            let mut file = require(RegionFile::new(*region, provider.issuer()));
            file.issuer = format!("http://{}", file.public);
            file.tables = tables(*region);
            if region.name == REGIONS[0].name {
                file.stand_ins = REGIONS[1..regions.min(2)].to_vec();
                if regions > 2 {
                    file.issuer = format!("http://{}", free_port().unwrap());
                }
            }
            Site::new(&place.path().join(region.name), file)
        };
        let mut sites: Vec<Site> = REGIONS[..regions].iter().map(site).collect();
        let admin = free_port().unwrap();
        let certificates = place.path().join("certificates");
        for directory in [&certificates, &place.path().join("laptop")] {
            fs::create_dir(directory).unwrap();
        }
        let authority = Authority::new("operators");
        authority.sign("localhost").write(sites[0].directory(), "admin");
        for ca in [sites[0].path("operators.pem"), certificates.join("ca.pem")] {
            fs::write(ca, &authority.pem).unwrap();
        }
        let mut text = fs::read_to_string(sites[0].path("region.toml")).unwrap();
        text = text.replace("[listen]\n", &format!("[listen]\nadmin = \"{admin}\"\n"));
        text.push_str(
            "\n[admin]\ntls = { certificate = \"admin.pem\", private_key = \"admin.key\" }\n",
        );
        text.push_str("client_ca = \"operators.pem\"\n[roles]\n");
        for role in ROLES {
            authority.sign(&uri(role)).write(&certificates, role);
            text.push_str(&format!("\"{}\" = \"{role}\"\n", uri(role)));
        }
        fs::write(sites[0].path("region.toml"), text).unwrap();
        site::form(&mut sites);
        let start =
            |site: &Site| Process::start(&mut site.command(&["run"]), &site.path("run.log"));
        let mut nodes: Vec<Process> = sites.iter().map(start).collect();
        for (node, site) in nodes.iter_mut().zip(&sites) {
            require(node.wait_until_ready(site.node.file.operations));
        }
        Self { sites, nodes, admin, provider, place }
    }

    fn path(&self, name: &str) -> PathBuf {
        self.place.path().join("laptop").join(name)
    }

    /// Returns a command in an empty directory, whose environment names the node and a role's certificate.
    fn command(&self, role: &str, line: &str) -> Command {
        let file = |name: String| self.place.path().join("certificates").join(name);
        let mut command = Command::new(site::program());
        command
            .args(line.split(' '))
            .current_dir(self.path(""))
            .stdin(Stdio::null())
            .env_clear()
            .env("EXEQUATUR_ADDRESS", format!("localhost:{}", self.admin.port()))
            .env("EXEQUATUR_TLS_CERTIFICATE", file(format!("{role}.pem")))
            .env("EXEQUATUR_TLS_KEY", file(format!("{role}.key")))
            .env("EXEQUATUR_CA", file("ca.pem".to_owned()));
        command
    }

    fn run(&self, role: &str, line: &str) -> CommandOutput {
        output(&mut self.command(role, line))
    }

    #[track_caller]
    fn json(&self, role: &str, line: &str) -> Value {
        serde_json::from_str(&self.run(role, &format!("--output json {line}")).done()).unwrap()
    }

    /// Runs a command on the machine of the first region.
    #[track_caller]
    fn local_json(&self, line: &str) -> Value {
        require(self.sites[0].node.json(&line.split(' ').collect::<Vec<_>>()))
    }

    #[track_caller]
    fn require_refusal(&self, role: &str, line: &str, needed: &str) {
        let said = self.run(role, line).refused(3);
        assert!(said.contains(&format!("needs the role `{needed}`")), "{role}: {line}: {said}");
    }

    /// Returns the event, the operator and the target of each record of an action.
    fn records_of(&self, action: &str) -> Vec<[String; 3]> {
        let shown = self.local_json("audit show --last 2000");
        let records = shown["records"].as_array().unwrap().iter().map(|shown| &shown["record"]);
        let members = |record: &Value| {
            ["event", "operator", "target"].map(|name| record[name].as_str().unwrap().to_owned())
        };
        records.filter(|record| record["action"] == action).map(members).collect()
    }

    /// Gets tokens for [`PERSON`] from the first region, and requires exactly one record of each.
    ///
    /// A token is recorded before it is signed. If the machine pauses after that, the node withholds the
    /// token, and the repeated request has another record. So there can be more records than tokens.
    fn issue(&self, tokens: usize) -> RecordedTokens {
        let mut request = HttpRequest::new("POST", "/token")
            .header("Authorization", &basic(CLIENT, SECRET))
            .header("Content-Type", FORM);
        let now = SystemClock::start().now().seconds();
        let file = &self.sites[0].node.file;
        let token = self.provider.sign(&json!({
            "iss": self.provider.issuer(), "aud": file.audience, "sub": PERSON, "azp": "gateway",
            "iat": now, "exp": now + 3_600, "typ": "Bearer", "scope": "orders:read", "region": file.users,
            "sid": "a-session", "email": "someone@example.com", "email_verified": true,
        }));
        let form = format!(
            "grant_type=urn:ietf:params:oauth:grant-type:token-exchange&scope=orders:read&\
             subject_token_type=urn:ietf:params:oauth:token-type:access_token&subject_token={}",
            token.unwrap()
        );
        request.body = form.into_bytes();
        let (mut granted, mut refused) = (BTreeSet::new(), BTreeSet::new());
        for _ in 0..tokens {
            retry("a token", || {
                let answer = request.send(file.public);
                let requests = if answer.status == 200 { &mut granted } else { &mut refused };
                assert!(requests.insert(answer.header("x-request-id").to_owned()), "{answer:?}");
                if answer.status == 200 { Ok(()) } else { Err(answer.error()) }
            });
        }
        let shown = self.local_json("audit show --event token_authorized --last 2000");
        let records = shown["records"].as_array().unwrap();
        for shown in records {
            let request = shown["record"]["request_id"].as_str().unwrap();
            let is_first = granted.remove(request) || refused.remove(request);
            assert!(is_first, "a second record of a request, or a record of none: {shown}");
        }
        assert!(granted.is_empty(), "tokens without a record: {granted:?}");
        RecordedTokens {
            kid: records[0]["record"]["kid"].as_str().unwrap().to_owned(),
            numbers: records.iter().map(|shown| shown["seq"].as_u64().unwrap()).collect(),
        }
    }

    /// Stops the first node, runs a statement on its database, and starts the node again.
    fn change_database(&mut self, statement: &str) {
        const EXECUTE: &str = "import sqlite3, sys
with sqlite3.connect(sys.argv[1]) as database:
    assert database.execute(sys.argv[2]).rowcount > 0";
        let site = &self.sites[0];
        self.nodes[0].terminate();
        run_to_end(
            Command::new("python3")
                .args(["-c", EXECUTE])
                .arg(site.path("region.db"))
                .arg(statement),
        );
        self.nodes[0] =
            serve(&mut site.command(&["run"]), &site.path("again.log"), site.node.file.operations);
    }
}

fn uri(role: &str) -> String {
    format!("spiffe://example/operator/{role}")
}

fn output(command: &mut Command) -> CommandOutput {
    require(kit::output(command)).into()
}

#[test]
fn an_auditor_reads_exports_and_verifies_the_log() {
    let scene = Scene::start(1);
    // More than one page, and more than two tiles.
    let RecordedTokens { kid, numbers } = scene.issue(600);
    let tokens = u64::try_from(numbers.len()).unwrap();
    let last = *numbers.iter().max().unwrap();
    let range = "audit show --from 3 --count 590";
    assert_eq!(scene.json("auditor", range), scene.local_json(range));
    let search = format!("audit show --client {CLIENT} --event token_authorized --last 1000");
    assert_eq!(scene.json("auditor", &search)["records"].as_array().unwrap().len(), numbers.len());
    assert_eq!(scene.json("auditor", "audit show --logs")["logs"][0]["own"], true);
    let unknown = scene.run("auditor", "audit show --log 0000000000000001").refused(1);
    assert!(unknown.contains("has no audit log 0000000000000001"), "{unknown}");

    let note = wait_for("a checkpoint of all tokens", || {
        let answer = scene.run("auditor", &format!("audit export checkpoint --record {last}"));
        (answer.code == Some(0)).then_some(answer.out)
    });
    fs::write(scene.path("checkpoint"), note).unwrap();
    for line in ["audit verify", "audit verify --checkpoint checkpoint"] {
        let verified = scene.json("auditor", line);
        assert!(verified["anchored"].as_u64().unwrap() > last, "{verified}");
        assert_eq!(verified["personal_checked_by"], "node");
        let count = |name: &str| verified[name].as_u64().unwrap();
        assert_eq!(count("records") - count("without_personal"), tokens, "{verified}");
    }

    scene.run("auditor", "audit export --out logs.tar").done();
    fs::write(scene.path("keys.json"), scene.json("auditor", "audit export keys").to_string())
        .unwrap();
    let verdict = scene.json("auditor", "audit verify logs.tar --keys keys.json");
    assert!(verdict["logs"][0]["size"].as_u64().unwrap() > last, "{verdict}");
    scene.run("auditor", "audit evidence logs.tar --keys keys.json --out evidence.html").done();

    let incident = scene.json("auditor", &format!("audit incident --write incident.jwt -- {kid}"));
    assert_eq!(incident["tokens"], tokens);
    let signed = scene.json("viewer", "audit verify incident.jwt");
    assert_eq!(
        (&signed["region"], &signed["statement"]["tokens"]),
        (&json!("eu-central"), &json!(tokens))
    );

    for line in [
        "audit show",
        "audit verify",
        "audit export --out other.tar",
        "audit export checkpoint",
        &format!("audit incident --write other.jwt -- {kid}"),
    ] {
        for role in ["viewer", "responder", "privacy"] {
            scene.require_refusal(role, line, "auditor");
        }
    }
    assert!(!scene.path("other.tar").exists() && !scene.path("other.jwt").exists());
}

#[test]
fn only_an_admin_gets_personal_parts_and_the_node_records_it() {
    let scene = Scene::start(1);
    let numbers = scene.issue(2).numbers;
    let line = "audit show --event token_authorized --personal";
    scene.require_refusal("auditor", line, "admin");
    let shown = scene.json("admin", line);
    let records = shown["records"].as_array().unwrap();
    assert!(
        records.iter().all(|record| record["personal"].to_string().contains(PERSON)),
        "{shown}"
    );
    let log = records[0]["log"].as_str().unwrap();
    let [first, .., last] = numbers[..] else { panic!("{numbers:?}") };
    let target = format!("{} records of log {log}, {first} to {last}", numbers.len());
    let expected = [("refused", "auditor"), ("acting", "admin"), ("acted", "admin")]
        .map(|(event, role)| [format!("operator_{event}"), uri(role), target.clone()]);
    assert_eq!(scene.records_of("read_personal_data"), expected);
}

#[test]
fn the_command_itself_finds_a_changed_log() {
    let mut scene = Scene::start(1);
    scene.issue(3);
    scene.run("auditor", "audit verify").done();
    // The node hands out this row without an error: only the recomputed tree contradicts it.
    scene.change_database("UPDATE audit_segment SET tip = 7 WHERE first_seq = 0");
    scene.run("auditor", "audit show --from 0 --count 1").done();
    let said = scene.run("auditor", "audit verify").refused(3);
    assert!(said.starts_with("error: the audit log was changed: record"), "{said}");
    let said = scene
        .run("auditor", &format!("audit incident --write x.jwt {}", "A".repeat(43)))
        .refused(3);
    assert!(said.contains("signs no report of a log that was changed"), "{said}");
    assert!(!scene.path("x.jwt").exists());

    // A node that cannot be reached is no finding about the log.
    scene.nodes[0].terminate();
    scene.run("auditor", "audit verify").refused(2);
}

#[test]
fn a_viewer_lists_keys_and_an_admin_replaces_them() {
    let scene = Scene::start(1);
    for line in ["keys rotate access_token", "keys rotate trailer"] {
        scene.require_refusal("responder", line, "admin");
    }
    let made = scene.json("admin", "keys rotate access_token");
    assert_eq!(made["node"], "up_to_date");
    let kid = made["kid"].as_str().unwrap();
    let acted = ["operator_acted".to_owned(), uri("admin"), format!("access_token {kid}")];
    assert_eq!(scene.records_of("rotate_key").last(), Some(&acted));

    let state = || {
        let keys = scene.json("viewer", "keys list");
        let key = keys.as_array().unwrap().iter().find(|key| key["kid"] == kid)?;
        Some(key["state"].clone())
    };
    assert_eq!(wait_for("the key in the ledger", state), "published");
    let details = format!("keys list -- {kid}");
    assert_eq!(scene.json("viewer", &details)["jwk"]["kid"], kid);
    scene.run("viewer", "keys export --format pem --directory public").done();
    assert!(scene.path(&format!("public/{kid}.pem")).exists());

    let revoke = format!("keys revoke -- {kid}");
    scene.require_refusal("responder", &revoke, "admin");
    scene.run("admin", &revoke).done();
    assert_eq!(state(), Some(json!("revoked")));

    assert_eq!(scene.json("admin", "keys rotate trailer"), json!({"secret": "trailer2"}));
    assert!(scene.sites[0].exequatur(&["keys", "doctor"]).done().contains("trailer1, trailer2"));
    assert_eq!(scene.records_of("rotate_secret").last().unwrap()[2], "trailer2");
}

#[test]
fn everyday_commands_need_no_file() {
    let scene = Scene::start(1);
    fs::write(scene.path("person.txt"), "someone\n").unwrap();
    let invite = "region invite us-east --jurisdiction US --issuer https://us-east.id.example";
    for (role, line) in [
        ("viewer", "status --ready"),
        ("viewer", "revoke show"),
        ("responder", &format!("revoke client {CLIENT} --mode block --for 1h")),
        ("admin", &format!("revoke lift --client {CLIENT}")),
        ("privacy", "audit hold add case-1 --from 2026-01-01"),
        ("privacy", "audit hold list"),
        ("admin", "audit hold end case-1"),
        ("admin", "node debug entry"),
        ("admin", "node debug snapshot"),
        ("admin", invite),
    ] {
        // A revocation that the ledger does not have yet exits with 4.
        let answer = scene.run(role, line);
        assert!(
            answer.code == Some(0) || line.starts_with("revoke") && answer.code == Some(4),
            "{line}: {answer:?}"
        );
    }
    for verb in ["report", "erase"] {
        let line = format!("--output json subject {verb} --provider global --from person.txt");
        let answer = scene.run("privacy", &line);
        assert!(answer.code == Some(4) && answer.out.contains("eu-central"), "{answer:?}");
    }
    scene.run("responder", "node drain").done();
}

#[test]
fn no_command_mixes_this_machine_with_the_node_at_an_address() {
    let scene = Scene::start(1);
    let site = &scene.sites[0];
    let on_machine = |line: &str| {
        let mut command = scene.command("admin", line);
        command.current_dir(site.directory());
        command
    };
    for (command, more) in [
        ("init", ""),
        ("backup", " copy --shares first second"),
        ("recover", " copy --shares first second"),
        ("keys doctor", ""),
        ("recover", " --unsafe"),
        ("node copy-store", " --to postgres://db.example/region"),
    ] {
        let expected =
            format!("error: `exequatur {command}` works only on a machine of the region, because ");
        let said = output(&mut on_machine(&format!("{command}{more}"))).refused(1);
        assert!(
            said.starts_with(&expected) && said.ends_with("without EXEQUATUR_ADDRESS\n"),
            "{said}"
        );
        let mut with_option = on_machine(&format!("{command}{more} --address localhost:1"));
        let said = output(with_option.env_clear()).refused(1);
        assert!(said.starts_with(&expected) && said.ends_with("without --address\n"), "{said}");
    }
    assert!(!site.path("copy").exists());
    let said = output(&mut on_machine("run --address=localhost:1")).refused(1);
    assert!(said.contains("because it is the node itself"), "{said}");

    for option in ["--config region.toml", "--state state"] {
        let said = output(&mut on_machine(&format!("audit show {option}"))).refused(1);
        assert!(said.contains("remove the option, or unset the variable"), "{said}");
    }
    // The database is in this directory, and is not read in place of the node.
    output(on_machine("audit show").env("EXEQUATUR_ADDRESS", "localhost:1")).refused(2);
    output(on_machine("audit show").env("EXEQUATUR_ADDRESS", "")).done();
    let option = format!("audit show --address localhost:{}", scene.admin.port());
    output(on_machine(&option).env("EXEQUATUR_ADDRESS", "localhost:1")).done();
    let said = output(on_machine("audit show").env_remove("EXEQUATUR_CA")).refused(1);
    assert!(said.ends_with("needs --ca, or EXEQUATUR_CA\n"), "{said}");
    let said = output(on_machine("audit show --ca ca.pem").env_clear()).refused(1);
    assert!(said.contains("a certificate needs a node"), "{said}");
}

mod long {
    use exequatur_dev::kit::{Balancer, BalancerOptions};
    use exequatur_lab::harness::service::start_credulous_service;

    use super::*;

    #[test]
    fn a_responder_runs_a_drill_with_the_revision_in_force_and_gets_its_report() {
        // With two regions, the first one could not be lost.
        let scene = Scene::start(3);
        let nodes: Vec<_> = scene.sites.iter().map(|site| site.node.clone()).collect();
        require(kit::approve_all(&nodes));
        // A pipeline adds a client, which the machine's file does not have.
        let machine = fs::read_to_string(scene.sites[0].path("region.toml")).unwrap();
        let client = machine.split_once("[[client]]").unwrap().1.split_once("[admin]").unwrap().0;
        let added = client.replace(CLIENT, "orders-batch");
        let checkout = scene.place.path().join("checkout.toml");
        fs::write(&checkout, format!("{machine}\n[[client]]{added}")).unwrap();
        scene.run("admin", &format!("apply --yes --config {}", checkout.display())).done();
        require(kit::approve_all(&nodes));

        let [home, stand_in] = [0, 1].map(|site| &scene.sites[site].node.file);
        let listen = home.issuer.trim_start_matches("http://").parse().unwrap();
        let _balancer =
            require(Balancer::start(BalancerOptions::for_region(listen, home, &[stand_in])));
        fs::write(scene.path("probe.secret"), SECRET).unwrap();
        let start = format!(
            "drill start region-loss --for 25m --probe http://{}/ --client {CLIENT} --secret-file \
             probe.secret --scope orders:read",
            start_credulous_service()
        );
        let plan = format!("{start} --dry-run");
        retry("room for the drill", || {
            let answer = scene.run("responder", &plan);
            if answer.code == Some(0) { Ok(()) } else { Err(answer) }
        });
        let clients = json!(["orders-batch", CLIENT]);
        assert_eq!(scene.json("responder", &plan)["clients"], clients);
        assert_eq!(scene.local_json("drill start region-loss --dry-run")["clients"], clients);
        scene.require_refusal("auditor", &start, "responder");

        let log = scene.place.path().join("probe.log");
        let lines = fs::File::options().create(true).append(true).open(&log).unwrap();
        let reporting = format!("{start} --out probed");
        let mut probe = Process::spawn(scene.command("responder", &reporting).stdout(lines), &log);
        probe.wait_for_line("the service accepts a token of the failover key of us-east");
        scene.require_refusal("auditor", "drill stop", "responder");
        scene.run("responder", "drill stop").done();
        assert!(probe.ended().success(), "{}", probe.log());
        assert!(scene.path("probed/report.jwt").exists(), "{}", probe.log());

        let report = "drill report --out report";
        scene.require_refusal("viewer", report, "responder");
        wait_until("a signed report", || scene.run("responder", report).code == Some(0));
        let signed =
            scene.run("responder", "audit verify report/report.jwt --file report/report.json");
        assert!(signed.done().starts_with("signed by us-east"));
        let report = fs::read_to_string(scene.path("report/report.json")).unwrap();
        assert!(report.contains("region-loss") && report.contains(&uri("responder")), "{report}");
        scene.require_refusal("responder", "audit show", "auditor");

        scene.run("responder", "region evacuate eu-central").done();
        let said = scene.run("responder", "region return eu-central");
        assert!(matches!(said.code, Some(0 | 4)), "{said:?}");
    }
}
