//! What the commands do about a change that breaks or weakens a guarantee.

use exequatur_lab::harness::{
    cli::{
        Answer,
        recovery::{Saved, names, used},
        region::Region,
        running::Running,
    },
    region::REGION,
};
use exequatur_platform::net::loopback::free_port;
use exequatur_testkit::certificate::Authority;

const AGE: &str = "{ coarsen = 'age-over', years = 18 }";
const NEVER: &str = "[[never]]\nclaims = ['/birthdate']\nclasses = ['organisation']\noutside = ['EU']\n\
    except = ['age-over']\n";
const FORCED: &str = "apply --yes --overwrite --restore-credentials --allow-irreversible";
const WEAKEN: &str = "config weaken --yes --reason assessed";

/// Returns a border of one claim to a server in the US.
fn border(id: &str, claim: &str) -> String {
    format!(
        "[[border]]\nid = '{id}'\nto = 'https://{id}.example'\njurisdiction = 'US'\n\
         clients.orders-gateway = 'ours'\npurposes = ['support']\nlegal_basis.code = 'contract'\n\
         claims = ['{claim}']\nlimits.expires = 2099-12-31\nowner = 'privacy-office'\n"
    )
}

/// Returns a region file without a guarantee that sends this claim to the US.
fn sending(claim: &str) -> String {
    format!(
        "{REGION}[[claim]]\nfrom = '/birthdate'\nclass = 'identity'\naction = {AGE}\nto = 'age'\n{}",
        border("partner", claim)
    )
}

/// A running region whose operators have certificates, and their files on another machine.
struct Remote {
    lab: Running,
    elsewhere: Region,
    port: u16,
}

impl Remote {
    fn start(text: &str) -> Self {
        let port = free_port().unwrap().port();
        let region = Region::with(&Self::with_operators(text, port));
        let authority = Authority::new("operators");
        region.file("operators.pem", &authority.pem);
        authority.sign("localhost").write(&region.path(""), "server");
        for name in ["ci", "officer", "both"] {
            authority.sign(&format!("spiffe://test/{name}")).write(&region.path(""), name);
        }
        Self { lab: Running::start_in(region), elsewhere: Region::new(), port }
    }

    fn with_operators(text: &str, port: u16) -> String {
        text.replace("[listen]", &format!("[listen]\nadmin = '127.0.0.1:{port}'"))
            + "[admin]\ntls = { certificate = 'server.pem', private_key = 'server.key' }\n\
               client_ca = 'operators.pem'\n\
               [roles]\n'spiffe://test/ci' = 'deployer'\n'spiffe://test/officer' = 'privacy'\n\
               'spiffe://test/both' = ['deployer', 'privacy']\n"
    }

    /// Runs a command over TCP with this region file.
    fn run(&self, who: &str, text: &str, line: &str) -> Answer {
        self.elsewhere.file("region.toml", &Self::with_operators(text, self.port));
        let address = format!("localhost:{}", self.port);
        let [certificate, key, ca] =
            self.lab.region.paths([&format!("{who}.pem"), &format!("{who}.key"), "operators.pem"]);
        let mut words: Vec<&str> = line.split(' ').collect();
        words.extend(["--address", &address, "--ca", &ca]);
        words.extend(["--tls-certificate", &certificate, "--tls-key", &key]);
        self.elsewhere.run(&words)
    }

    #[track_caller]
    fn require_refusal(&self, who: &str, text: &str, line: &str, words: &str) {
        let answer = self.run(who, text, line);
        assert!(answer.failed(3).contains(words), "{line}: {words}: {}", answer.err);
    }
}

#[test]
fn a_deployer_gets_no_guaranteed_claim_abroad() {
    let remote = Remote::start(&sending("department"));
    let guarded = sending("age") + NEVER;
    remote.run("ci", &guarded, "apply --yes").done();

    let year = guarded.replace(AGE, "{ coarsen = 'year' }");
    let other_age = guarded.replace("years = 18", "years = 21");
    let false_class = sending("department").replace("\"organisation\"", "\"entitlement\"") + NEVER;
    let false_place = guarded.replace("jurisdiction = 'US'", "jurisdiction = 'EU'");
    for (text, line, words) in [
        (&year, FORCED, "breaks the guarantee"),
        (&year, "apply --yes --share 5%", "breaks the guarantee"),
        (&guarded, "config rollback --allow-irreversible", "breaks the guarantee"),
        (&sending("age"), FORCED, "ends or says less"),
        (&(guarded.clone() + &border("other", "age")), FORCED, "new or changed destination"),
        (&false_place, FORCED, "new or changed destination"),
        (&false_class, FORCED, "exactly this change: `/department`"),
        (&other_age, FORCED, "newly leaves"),
        (&other_age, "apply --yes --share 5%", "newly leaves"),
        (&other_age, WEAKEN, "needs the role `privacy`"),
    ] {
        remote.require_refusal("ci", text, line, words);
    }
    remote.run("both", &other_age, WEAKEN).done();
    remote.require_refusal("both", &other_age, FORCED, "another operator");
    let history = remote.lab.json(&["config", "history"]);
    assert_eq!(history["revisions"].as_array().unwrap().len(), 2, "{history}");
    assert!(history["candidates"].as_array().unwrap().is_empty(), "{history}");
}

#[test]
fn a_consent_of_the_role_privacy_lets_a_deployer_apply_one_change_once() {
    let guarded = sending("age") + NEVER;
    let wider = guarded.clone() + &border("other", "age");
    let remote = Remote::start(&guarded);
    remote.require_refusal("officer", &guarded, WEAKEN, "weakens no guarantee");
    let planned = remote.run("ci", &wider, "plan").done();
    assert!(planned.contains("must run: exequatur config weaken --config "), "{planned}");

    let shown = remote.run("officer", &wider, WEAKEN).done();
    assert!(
        shown.contains("https://other.example (US) is a new or changed destination"),
        "{shown}"
    );
    remote.lab.wait_for_status("spiffe://test/officer has consented");
    let other = guarded.clone() + &border("third", "age");
    remote.require_refusal("ci", &other, FORCED, "no consent covers");
    let applied = remote.run("ci", &wider, "apply --yes").done();
    assert!(applied.contains("spiffe://test/officer has consented"), "{applied}");
    let records = remote.lab.records();
    let recorded = records.iter().find(|record| record["action"] == "weaken_guarantee").unwrap();
    assert_eq!(recorded["operator"], "spiffe://test/officer");
    assert_eq!(recorded["reason"], "assessed");

    remote.run("ci", &guarded, FORCED).done();
    remote.require_refusal("ci", &wider, FORCED, "no consent covers");
    remote.require_refusal("ci", &guarded, "config rollback", "config weaken --rollback 2");
    remote.run("officer", &guarded, &format!("{WEAKEN} --rollback 2")).done();
    assert!(remote.run("ci", &guarded, "config rollback").done().contains("it equals 2"));
}

#[test]
fn commands_without_a_node_refuse_a_breach() {
    let guarded = sending("age") + NEVER;
    let checked = Region::with(&guarded).run(&["config", "check"]).done();
    assert!(checked.contains(", 1 guarantee"), "{checked}");

    let region = Region::with(&(sending("department") + NEVER));
    let checked = region.run(&["config", "check"]);
    assert!(checked.failed(1).contains("1 error") && checked.out.contains("breaks the guarantee"));
    let old = region.file("old.toml", &guarded);
    for words in [&["plan", "--from", old.as_str()][..], &["init"]] {
        assert!(region.run(words).failed(3).contains("breaks the guarantee"), "{words:?}");
    }
    assert!(!names(&region).contains("keys.sealed"));
}

#[test]
fn a_recovery_prints_the_guarantees_that_it_restores() {
    let saved = Saved::new(&used(&(sending("age") + NEVER)));
    let planned =
        saved.run(&Region::with(&sending("department")), &["recover", "--dry-run"]).done();
    for words in [
        "the recovery restores these guarantees:\n  `/birthdate` and claims of the class",
        "may have had further guarantees",
        "the files lack these",
        "a path is closed, because sending `/department`",
    ] {
        assert!(planned.contains(words), "{words}: {planned}");
    }
}
