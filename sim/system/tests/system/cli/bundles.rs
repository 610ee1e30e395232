//! `audit export`, `verify` and `evidence` with the bundles of one region, and the filters of `audit
//! show`.

use std::{
    fs,
    net::SocketAddr,
    path::{Path, PathBuf},
    process::Command,
};

use exequatur_audit::{read_bundle, write_bundle};
use exequatur_lab::harness::{
    cli::{
        Answer,
        region::{Region, answers},
    },
    files::{CLIENT, SECRET},
    process::{Process, run_to_end},
    programs,
    region::REGION,
    site,
};
use exequatur_platform::{failpoints::NO_ED25519, net::loopback::free_port};
use exequatur_policy::{client::SecretHash, config::secret_hash_text};
use exequatur_testkit::{
    http::{FORM, HttpRequest, basic},
    wait::wait_until,
};
use serde_json::{Value, json};

use super::verifiers::shared_findings;

/// More than two tiles.
const REFUSALS: u64 = 600;

/// A stopped region with the files `keys.json`, `all.tar`, and the same unpacked in `all`.
pub(crate) struct Audited {
    pub(crate) region: Region,
    public: SocketAddr,
    /// The folder of the log in `all`.
    log: PathBuf,
}

impl Audited {
    /// Creates a region with more tables in its file. It has no bundle yet.
    pub(crate) fn with(tables: &str) -> Self {
        let public = free_port().unwrap();
        let hash = "sha256:AAAAAAAAAAAAAAAAAAAAAA:AAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAA";
        let file = REGION
            .replace("public     = \"127.0.0.1:0\"", &format!("public     = \"{public}\""))
            .replace(hash, &secret_hash_text(&SecretHash::compute([7; 16], SECRET)));
        Self { region: Region::with(&(file + tables)), public, log: PathBuf::new() }
    }

    /// Lets the running node record refusals, waits for their checkpoint, and writes `keys.json`.
    /// Returns the size of the log.
    pub(crate) fn record(&self, refusals: u64) -> u64 {
        let request = HttpRequest::new("POST", "/introspect")
            .header("Authorization", &basic(CLIENT, SECRET))
            .header("Content-Type", FORM);
        let request = HttpRequest { body: b"a=b".to_vec(), ..request };
        (0..refusals).for_each(|_| assert_eq!(request.send(self.public).status, 400));
        let last =
            self.run("audit show --last 1 --output json").json()["records"][0]["seq"].clone();
        let covered = format!("audit export checkpoint --record {last}");
        wait_until("a checkpoint", || self.run(&covered).code == Some(0));
        self.region.file("keys.json", &self.run("audit export keys --output json").done());
        last.as_u64().unwrap() + 1
    }

    fn new() -> Self {
        let audited = Self::with("");
        audited.run("init").done();
        Self::exported(audited)
    }

    /// The same with a key store that lacks Ed25519.
    fn with_p256() -> Self {
        let audited = Self::with("");
        let mut init = Command::new(site::program());
        init.current_dir(audited.region.path("")).arg("init");
        let said = answer(init.env("FAILPOINTS", format!("{NO_ED25519}=return"))).done();
        assert!(said.contains("other programs can verify this region's checkpoints"), "{said}");
        Self::exported(audited)
    }

    fn exported(mut audited: Self) -> Self {
        let mut node = audited.region.serve();
        audited.record(REFUSALS);
        node.terminate();
        let written = audited.run("audit export --out all.tar --output json").json();
        audited.shell("mkdir all && tar -xf all.tar -C all");
        let log = written["logs"][0]["log"].as_str().unwrap();
        audited.log = audited.region.path("all/eu-central").join(log);
        audited
    }

    /// Runs a command in the region's folder.
    pub(crate) fn run(&self, arguments: &str) -> Answer {
        let mut command = Command::new(site::program());
        answer(command.current_dir(self.region.path("")).args(arguments.split(' ')))
    }

    pub(crate) fn shell(&self, script: &str) {
        let mut command = Command::new("sh");
        run_to_end(
            command.current_dir(self.region.path("")).env("LOG", &self.log).args(["-ec", script]),
        );
    }

    /// Runs SQL statements on the region's database.
    fn change_database(&self, statements: &str) {
        let program =
            "import sqlite3, sys; sqlite3.connect(sys.argv[1]).executescript(sys.argv[2])";
        let mut python = Command::new("python3");
        run_to_end(python.args(["-c", program]).arg(self.region.path("region.db")).arg(statements));
    }

    /// Verifies a bundle, and checks that the verifier in Python agrees.
    pub(crate) fn verify(&self, bundle: &str) -> Answer {
        let arguments = format!("{bundle} --keys keys.json");
        let ours = || self.run(&format!("audit verify {arguments} --output json"));
        let first = ours();
        let second =
            answer(programs::bundle_verifier(&self.region.path("")).args(arguments.split(' ')));
        let record = |said: &str| said.split_once(": record ").map(|(_, rest)| rest.to_owned());
        let both = format!("{arguments}: {}{}", first.err, second.err);
        assert_eq!((first.code, record(&first.err)), (second.code, record(&second.err)), "{both}");
        if !first.out.is_empty() {
            let found = shared_findings(&first.json());
            let expected = shared_findings(&second.json());
            if found != expected && ours().out != first.out {
                // A running node has added to the archive, so the two have read different files.
                return self.verify(bundle);
            }
            assert_eq!(found, expected, "{both}");
        }
        first
    }
}

pub(crate) fn answer(command: &mut Command) -> Answer {
    let output = command.output().unwrap();
    let [out, err] = [output.stdout, output.stderr].map(|text| String::from_utf8(text).unwrap());
    Answer { code: output.status.code(), out, err }
}

/// One region for all that is asked of it, because its checkpoint takes ten seconds.
#[test]
fn a_region_without_witnesses_is_audited_from_its_bundle() {
    let audited = Audited::new();
    a_bundle_says_what_it_proves(&audited);
    a_report_counts_a_period(&audited);
    records_are_found_by_time_client_and_event(&audited);
    both_verifiers_refuse_the_same_changes(&audited);
    other_tar_files_are_refused(&audited);
    a_stopped_node_has_its_keys(&audited);
    a_wrong_signature_is_a_change(&audited);
    a_changed_database_gives_no_bundle(&audited);
}

fn a_bundle_says_what_it_proves(audited: &Audited) {
    let log = audited.verify("all.tar").json()["logs"][0].clone();
    assert!(log["size"].as_u64() > Some(REFUSALS), "{log}");
    assert_eq!(log["proven"], json!([{ "start": 0, "end": log["size"] }]));
    let said = audited.run("audit verify all --keys keys.json").done();
    for part in ["Proven:\n", "no witness has cosigned it", "Not in the file:\n", "no other log"] {
        assert!(said.contains(part), "{said}");
    }
    assert!(audited.run("audit verify all.tar").failed(1).contains("add `--keys FILE`"));
    assert!(audited.run("audit export --out all.tar").failed(1).contains("name another file"));

    assert!(
        audited.run("audit export --hashes-only --out hashes.tar").done().contains("only hashes")
    );
    audited.shell(r#"! tar -tf hashes.tar | grep entries; cp "$LOG/checkpoint" earlier"#);
    assert_eq!(audited.verify("hashes.tar").json()["logs"][0]["proven"], json!([]));
    assert_eq!(
        audited.verify("hashes.tar --checkpoint earlier").json()["logs"][0]["continues"],
        log["size"]
    );
    assert!(audited.run("audit verify --checkpoint earlier").done().contains("\nanchored  "));
    audited.shell("sed -i '2s/.*/300/' earlier");
    assert!(audited.verify("all.tar --checkpoint earlier").failed(3).contains("first 300 records"));
    assert!(audited.run("audit verify --checkpoint earlier").failed(3).contains("do not match"));

    audited.shell(r#"cp -r all gap; rm gap/*/*/tile/entries/001"#);
    assert!(audited.verify("gap").failed(4).contains("has a gap"));
}

fn a_report_counts_a_period(audited: &Audited) {
    let evidence = |arguments| audited.run(&format!("audit evidence --keys keys.json {arguments}"));
    let refusals = |report: Value| {
        let mut tables = report["tables"].as_array().unwrap().iter();
        tables.find(|table| table["id"] == "refusals").unwrap()["total"].clone()
    };
    assert!(evidence("all.tar --out report.html").done().ends_with("wrote `report.html`\n"));
    let page = fs::read_to_string(audited.region.path("report.html")).unwrap();
    assert!(page.contains("Events: 600 of refused,"), "{page}");
    assert!(page.contains("<rect class=\"refusals\""), "{page}");
    assert!(evidence("all.tar").failed(1).contains("no destination"));
    let overdue = evidence("all.tar --drills-within 90d --output json");
    assert!(overdue.failed(4).contains("lately: evacuation, leader-loss, region-loss"));
    assert_eq!(refusals(overdue.json()), REFUSALS);

    assert!(page.contains("Completeness was not checked"));

    // Each bundle has only the tile next to its period. The young region has written no heartbeat.
    let old = audited.run("audit export --to 2020-01-01 --out old.tar");
    assert!(old.failed(4).contains("has no heartbeat"));
    let future = audited.run("audit export --from 2999-01-01 --out new.tar");
    assert!(future.failed(1).contains("give an earlier `--from`"));
    let new = audited.run("audit export --from 2020-01-01 --out new.tar");
    assert!(new.failed(4).contains("no period from 2020-01-01T00:00:00Z on is proven"));
    let old = evidence("old.tar --output json");
    assert!(old.failed(4).contains("to 2020-01-01T23:59:59Z is not proven"));
    assert_eq!(
        old.json()["verification"]["logs"][0]["proven"],
        json!([{ "start": 0, "end": 256 }])
    );
    assert_eq!(refusals(old.json()), 0);
    assert!(evidence("all.tar --to 2999-01-01 --output json").failed(4).contains("not proven"));
    assert!(evidence("all.tar --from 2020-01-01 --output json").failed(1).contains("add `--to`"));
}

fn records_are_found_by_time_client_and_event(audited: &Audited) {
    for (filter, count, has_earlier) in [
        ("--event node_started,key_destroyed", 1, false),
        ("--client orders-gateway --last 600", 600, false),
        ("--client orders-gateway --event refused --since 2020-01-01 --last 599", 599, true),
        ("--client another", 0, false),
        ("--until 2020-01-01T00:00:00Z", 0, false),
    ] {
        let page = audited.run(&format!("audit show {filter} --output json")).json();
        let found = (page["records"].as_array().unwrap().len(), page["has_earlier"].as_bool());
        assert_eq!(found, (count, Some(has_earlier)), "{filter}");
    }
    assert!(audited.run("audit show --event refuse").failed(1).contains("refused_counted"));
}

fn both_verifiers_refuse_the_same_changes(audited: &Audited) {
    let with = |file: &Path, changed: &[u8]| {
        let original = fs::read(file).unwrap();
        fs::write(file, changed).unwrap();
        let said = audited.verify("all").failed(3).to_owned();
        fs::write(file, original).unwrap();
        said
    };
    for file in exequatur_drill::files(&audited.log).unwrap() {
        let mut bytes = fs::read(&file).unwrap();
        with(&file, &bytes[..bytes.len() - 1]);
        let middle = bytes.len() / 2;
        bytes[middle] ^= 1;
        with(&file, &bytes);
    }
    let file = audited.log.join("tile/entries/001");
    let bundle = fs::read(&file).unwrap();
    let mut entries = read_bundle(&bundle).unwrap();
    entries.swap(44, 200);
    assert!(with(&file, &write_bundle(entries).unwrap()).ends_with("record 300 was changed\n"));
}

fn other_tar_files_are_refused(audited: &Audited) {
    audited.shell("tar -cf again.tar -C all .");
    audited.verify("again.tar").done();
    for (make, code, expected) in [
        ("tar -rf x.tar -C all README", 3, "`README` is in it twice"),
        ("ln -s keys.json link; tar -rf x.tar link", 3, "`link` is no regular file"),
        ("tar -rPf x.tar all/../keys.json", 3, "leads out of the bundle"),
        ("tar -cf x.tar -C all --exclude checkpoint .", 3, "it has no log"),
        ("tar -cf x.tar -C all --exclude 0/001 .", 3, "`tile/0/001` is missing"),
        (
            "mkdir -p a/0000000000000001; touch a/0000000000000001/b; tar -rf x.tar a",
            4,
            "lacks a log",
        ),
        ("tar -cf x.tar keys.json", 3, "it has no log"),
        ("cat all.tar >>x.tar", 3, "data after its last file"),
        ("truncate -s 3000 x.tar", 1, "is cut short"),
        ("gzip -c all.tar >x.tar", 1, "no uncompressed tar file"),
    ] {
        audited.shell(&format!("cp all.tar x.tar; {make}"));
        let answer = audited.verify("x.tar");
        assert!(answer.failed(code).contains(expected), "{make}: {}", answer.err);
    }
}

fn a_stopped_node_has_its_keys(audited: &Audited) {
    let running: Value =
        serde_json::from_slice(&fs::read(audited.region.path("keys.json")).unwrap()).unwrap();
    let stopped = audited.run("audit export keys --output json").json();
    let keys = |list: &Value| -> Vec<Value> {
        list["keys"].as_array().unwrap().iter().map(|row| row["key"].clone()).collect()
    };
    assert_eq!(keys(&stopped), keys(&running));

    audited.shell("mv cluster/raft.redb hidden.redb");
    let without_keys = audited.run("audit export --out unverified.tar");
    assert!(without_keys.failed(4).contains("no signature was verified"));
    audited.shell("mv hidden.redb cluster/raft.redb");
}

/// Replaces eight characters within the last signature of each checkpoint.
const SPOIL_SIGNATURES: &str = "UPDATE final_head SET note = CAST(substr(note, 1, length(note) - 30) \
                                || 'AAAAAAAA' || substr(note, length(note) - 21) AS BLOB)";

fn a_wrong_signature_is_a_change(audited: &Audited) {
    assert!(!audited.run("audit verify").done().contains("not checked"));
    audited.change_database(&format!(
        "CREATE TABLE genuine AS SELECT * FROM final_head; {SPOIL_SIGNATURES}"
    ));
    for command in ["audit verify", "audit export --out spoiled.tar", "audit export checkpoint"] {
        assert!(audited.run(command).failed(3).contains("a wrong signature"), "{command}");
    }
    assert!(!audited.region.path("spoiled.tar").exists());
    audited.change_database(
        "DELETE FROM final_head; INSERT INTO final_head SELECT * FROM genuine; DROP TABLE genuine",
    );
}

fn a_changed_database_gives_no_bundle(audited: &Audited) {
    let change = "UPDATE audit_segment SET entries = (SELECT entries FROM audit_segment \
                  WHERE first_seq = 301) WHERE first_seq = 300";
    let program = format!(
        "import sqlite3; sqlite3.connect('region.db', isolation_level=None).execute('{change}')"
    );
    audited.shell(&format!("python3 -c \"{program}\""));
    assert!(audited.run("audit export --out changed.tar").failed(3).contains("record 300"));
    assert!(!audited.region.path("changed.tar").exists());
    let incident = audited.run(&format!("audit incident {}", "A".repeat(43)));
    assert!(incident.failed(3).contains("the audit log was changed"));
}

mod long {
    use super::*;

    #[test]
    fn a_period_is_complete_once_a_later_heartbeat_has_a_checkpoint() {
        let never = "[[never]]\nclaims = ['/email']\noutside = ['EU']\n";
        let audited = Audited::with(&format!("\n[audit]\nheartbeat = \"1s\"\n{never}"));
        audited.run("init").done();
        let _node = audited.region.serve();
        audited.record(3);
        let refusal = audited.run("audit show --event refused --last 1 --output json").json();
        let at = refusal["records"][0]["record"]["at"].as_i64().unwrap();
        let to = jiff::Timestamp::from_second(at).unwrap();
        let export = |arguments: &str| {
            audited.shell("rm -f logs.tar");
            audited.run(&format!("audit export {arguments} --out logs.tar"))
        };
        let verify =
            |arguments: &str| audited.run(&format!("audit verify {arguments} --keys keys.json"));

        // The checkpoint of the refusals may precede the first heartbeat. The export then names another obstacle.
        wait_until("a checkpoint of a heartbeat", || {
            export("--to 2999-01-01").failed(4).contains("Export again")
        });
        assert!(audited.verify("logs.tar").failed(4).contains("is not proven"));

        wait_until("a heartbeat after the period", || {
            export(&format!("--to {to}")).code == Some(0)
        });
        let said = verify("logs.tar").done();
        assert!(
            said.contains("eu-central: complete.") && said.contains(&format!("to {to}")),
            "{said}"
        );
        let report = audited.run("audit evidence logs.tar --keys keys.json --output json").json();
        assert_eq!(report["verification"]["completeness"]["verdict"], "complete");
        let guarantee = "`/email` never leaves EU";
        let guarantees = &report["verification"]["guarantees"];
        assert_eq!(guarantees["regions"][0]["throughout"], json!([guarantee]));
        audited.run("audit evidence logs.tar --keys keys.json --out report.html").done();
        let page = fs::read_to_string(audited.region.path("report.html")).unwrap();
        assert!(said.contains(guarantee), "{said}");
        for part in ["eu-central: in force throughout", "Not covered by any guarantee"] {
            assert!(said.contains(part) && page.contains(part), "{part}: {said}{page}");
        }
        assert!(audited.verify("logs.tar --to 2999-01-01").failed(4).contains("is not proven"));

        let found = export("--output json").json()["completeness"].clone();
        assert!(
            found["verdict"] == "complete" && found["period"]["end"].as_i64() > Some(at),
            "{found}"
        );
        assert_eq!(audited.verify("logs.tar").json()["completeness"], found);
    }

    #[test]
    fn a_node_repairs_its_newest_checkpoint_and_the_older_ones_can_be_deleted() {
        let audited = Audited::new();
        audited.change_database(SPOIL_SIGNATURES);
        let _node = audited.region.serve();
        wait_until("a true checkpoint", || audited.run("audit export checkpoint").code == Some(0));
        audited.change_database(
            "DELETE FROM final_head WHERE size < (SELECT max(size) FROM final_head)",
        );
        audited.run("audit verify").done();
    }

    #[test]
    fn a_hidden_log_is_a_change() {
        let audited = Audited::new();
        let log = audited.log.file_name().unwrap().to_str().unwrap();
        audited.change_database("DELETE FROM audit_log");
        for options in [String::new(), format!(" --from 2020-01-01 --log {log}")] {
            let export = audited.run(&format!("audit export --out hidden.tar{options}"));
            assert!(export.failed(3).contains("the audit log was changed"));
        }
    }

    #[test]
    fn the_advice_for_a_log_that_never_joined_checks_the_other_logs() {
        let audited = Audited::with("\n[audit]\nheartbeat = \"1s\"\n");
        audited.run("init").done();
        let mut node = audited.region.serve();
        wait_until("a heartbeat", || audited.run("audit show").out.contains("heartbeat"));
        audited.record(1);
        node.terminate();
        let own =
            audited.run("audit verify --output json").json()["log"].as_str().unwrap().to_owned();
        audited.change_database(
            "INSERT INTO audit_log (log, writer_epoch, size, frontier) \
             SELECT 5, 0, size, frontier FROM audit_log; \
             INSERT INTO audit_segment (log, first_seq, records, tip, newest, base, times, entries) \
             SELECT 5, first_seq, records, tip, newest, base, times, entries FROM audit_segment",
        );
        let all = audited.run("audit verify");
        assert!(all.failed(2).contains("`exequatur audit verify --log LOG`"), "{}", all.err);
        let said = audited.run(&format!("audit verify --log {own}")).done();
        assert!(said.contains("not checked       log 0000000000000005"), "{said}");
    }

    #[test]
    fn a_changed_log_that_has_ended_spoils_no_later_period() {
        let audited = Audited::with("\n[audit]\nheartbeat = \"1s\"\n");
        audited.run("init").done();
        let mut run = Command::new(site::program());
        run.current_dir(audited.region.path(""))
            .arg("run")
            .env("FAILPOINTS", "audit-check-soon=return");
        let mut node = Process::start(&mut run, &audited.region.path("run.log"));
        answers(&mut node);
        audited.record(9);
        let old =
            audited.run("audit verify --output json").json()["log"].as_str().unwrap().to_owned();
        audited
            .change_database("UPDATE audit_segment SET entries = zeroblob(9) WHERE first_seq = 0");
        let export = |arguments: &str| {
            audited.shell("rm -f logs.tar");
            audited.run(&format!("audit export --out logs.tar{arguments}"))
        };
        assert!(export("").failed(3).contains("record 0: missing, unreadable"));
        wait_until("a finding", || audited.run("audit new-origin").code == Some(0));

        wait_until("a checkpoint of the record of the change", || {
            export(" --from 2020-01-01").out.contains("recorded that it was changed")
        });
        assert!(export(" --from 2020-01-01").failed(4).contains("is proven"));

        // A loss ends 20 seconds after its record, and a period needs a heartbeat 20 seconds later.
        for heartbeats in [10, 20, 30, 40] {
            wait_until("more heartbeats", || {
                let shown = audited.run("audit show --last 1 --output json").json();
                shown["records"][0]["seq"].as_u64() >= Some(heartbeats)
            });
        }
        wait_until("a period after the change", || export("").code == Some(0));
        let said = export("").done();
        let left_out = format!("left out: log {old}");
        for part in [left_out.as_str(), "eu-central: complete.", "Why the period begins"] {
            assert!(said.contains(part), "{said}");
        }
        audited.region.file("keys.json", &audited.run("audit export keys --output json").done());
        assert_eq!(audited.verify("logs.tar").json()["completeness"]["verdict"], "complete");

        let number = u64::from_str_radix(&old, 16).unwrap().cast_signed();
        audited.change_database(&format!("DELETE FROM audit_log WHERE log = {number}"));
        assert!(export("").failed(3).contains(&format!("(log {old})")));
    }

    /// Founds the ledger again, and checks that the new keys verify the logs of both ledgers.
    fn found_again_and_verify(audited: &Audited) {
        let end = audited.verify("all").json()["logs"][0]["last_at"].as_u64().unwrap();
        wait_until("a later second than that of the last record", || {
            std::time::UNIX_EPOCH.elapsed().unwrap().as_secs() > end
        });
        audited.shell(
            "find . -depth \\( -name cluster -o -name cluster.rollback_guard \\) -exec rm -r {} +",
        );
        audited.run("init").done();
        let mut node = audited.region.serve();
        audited.record(1);
        node.terminate();
        audited.run("audit export --out both.tar").done();
        assert_eq!(audited.verify("both.tar").json()["logs"].as_array().unwrap().len(), 2);
        // The earlier bundle is proven, and ends before the new log.
        let old = audited.verify("all");
        assert_eq!(old.code, Some(0), "{}", old.err);
        assert_eq!(old.json()["later_logs"][0]["bundle_until"], end);

        let earlier = audited.log.file_name().unwrap().to_str().unwrap();
        let incident = audited.run(&format!("audit incident {}", "A".repeat(43))).done();
        assert!(incident.contains(&format!("not counted: log {earlier}.")), "{incident}");
        audited.run(&format!("audit verify all --keys keys.json --log {earlier}")).done();
        let one = format!("audit verify both.tar --keys keys.json --log {earlier} --output json");
        let one = audited.run(&one).json();
        assert_eq!(one["logs"][0]["log"], earlier);
        assert_eq!(one["logs"].as_array().unwrap().len(), 1);
        assert_eq!(one["not_checked"].as_array().unwrap().len(), 1);
        let unknown = audited.run("audit verify all --keys keys.json --log 0000000000000001");
        assert!(unknown.failed(1).contains("has no log 0000000000000001"));

        let number = u64::from_str_radix(earlier, 16).unwrap().cast_signed();
        audited.change_database(&format!("UPDATE audit_segment SET entries = zeroblob(9) WHERE log = {number} AND first_seq > 512"));
        let damaged = audited.run("audit export --out damaged.tar");
        assert!(damaged.failed(3).contains(&format!("(log {earlier})")));
    }

    #[test]
    fn keys_of_an_earlier_ledger_are_exported() {
        let audited = Audited::new();
        audited.shell("test -n \"$(find . -name evidence-keys)\"");
        found_again_and_verify(&audited);
    }

    #[test]
    fn an_export_has_the_p256_checkpoint_and_obeys_the_quorum() {
        let audited = Audited::with_p256();
        let note = audited.run("audit export checkpoint").done();
        assert_eq!(audited.run("audit export checkpoint --quorum 0").done(), note);
        let written = audited.run("audit export --out old.tar --output json").json();
        assert_eq!(written["warnings"], Value::Null);
        audited.shell("tar -xf old.tar -C all");
        assert_eq!(fs::read_to_string(audited.log.join("checkpoint")).unwrap(), note);

        for command in
            ["audit export checkpoint --quorum 1", "audit export --out no.tar --quorum 1"]
        {
            assert!(audited.run(command).failed(1).contains("checkpoint with 1 cosignature"));
        }
    }

    /// A region loses the history with the note and its local copies.
    #[test]
    fn keys_of_an_earlier_ledger_are_found_without_a_history() {
        let audited = Audited::new();
        let forget = "import sqlite3; sqlite3.connect('region.db', isolation_level=None)\
                      .execute('DELETE FROM region_note WHERE name = ?', [b'evidence keys'])";
        audited.shell(&format!("python3 -c \"{forget}\""));
        found_again_and_verify(&audited);
    }
}

/// What `make interop` runs.
mod interop {
    use super::*;

    #[test]
    fn libraries_of_go_verify_an_ed25519_checkpoint_and_prove_every_record() {
        go_proves_every_record(&Audited::new(), "keys");
    }

    #[test]
    fn libraries_of_go_verify_a_p256_checkpoint_and_prove_every_record() {
        let audited = Audited::with_p256();
        audited.verify("all").done();
        go_proves_every_record(&audited, "ecdsa_keys");
    }

    /// `member` is the part of the list of keys that has the log's key.
    fn go_proves_every_record(audited: &Audited, member: &str) {
        let keys: Value =
            serde_json::from_slice(&fs::read(audited.region.path("keys.json")).unwrap()).unwrap();
        let key = keys[member].as_array().unwrap().iter().find(|key| key["log"].is_string());
        let mut go = programs::go("checkpoint.go");
        go.arg(&audited.log).arg(key.unwrap()["key"].as_str().unwrap());
        assert!(programs::run(&mut go)["records"].as_u64() > Some(REFUSALS));
        audited.shell(r#"cp "$LOG/tile/entries/000" "$LOG/tile/entries/001""#);
        assert!(answer(&mut go).failed(1).contains("hash mismatch for entry 256"));
        audited.shell(r#"sed -i '2s/^/1/' "$LOG/checkpoint""#);
        assert!(answer(&mut go).failed(1).contains("invalid signature"));
    }
}
