//! A PostgreSQL server that goes away under the running node and comes back.

use std::fs;

use exequatur_lab::harness::postgres::{database, execute, relayed_database};
use exequatur_testkit::{Lab, MARKER, clock::LabClock, http::HttpRequest, region::Variation};

use super::{exchange, outcome, process::Process, program, readiness, wait_for, wait_until};

#[test]
fn issuance_stops_without_the_database_and_recovers() {
    let (url, mut relay) = relayed_database("unsteady");
    let variation = Variation { store: Some(url), ..Variation::default() };
    let mut lab = Lab::prepare_at(LabClock::running(), variation);
    lab.initialise();
    lab.run();
    let token = lab.issued();
    let ended = lab.issued();
    let unavailable = (503, "audit_unavailable");
    let assertion = lab.assertion().header("kid", "signer-es").sign(&lab.keys.signer_es);
    let unused = exchange(&lab).assertion(&assertion);

    relay.close();
    for request in [exchange(&lab), unused.clone(), exchange(&lab)] {
        let answer = lab.send(&request);
        assert_eq!(outcome(&answer), unavailable, "{answer:?}");
        assert!(!answer.header("retry-after").is_empty());
    }
    assert_eq!(lab.send(&exchange(&lab).anonymous()).status, 401);
    let has_fault = || readiness(&lab).body.contains(r#""ready":false,"reason""#);
    wait_until("a check that is not met", has_fault);
    wait_until("the only node in rotation", || readiness(&lab).status == 200);
    // Another node may have the database, and revoke the token there.
    wait_until("no answer about a token", || {
        outcome(&lab.send(&lab.introspect(&token))) == unavailable
    });
    assert_eq!(outcome(&lab.send(&lab.introspect(MARKER))), unavailable);
    assert_eq!(outcome(&lab.send(&lab.revoke(&ended))), unavailable);
    // A refusal of a known client must be recorded, and cannot.
    let unrecorded = lab.send(&exchange(&lab).set("scope", MARKER));
    assert_eq!(outcome(&unrecorded), unavailable);

    relay.open().unwrap();
    wait_until("issuing again", || lab.send(&exchange(&lab)).status == 200);
    wait_until("ready", || !has_fault());
    wait_until("the record of the revocation", || !readiness(&lab).body.contains("wait in memory"));
    assert!(lab.is_active(&token));
    assert_eq!(lab.send(&unused).status, 200, "the assertion was not used up");
    assert_eq!(lab.send(&unused).error_id(), "client_assertion_replayed");
    assert_eq!(lab.send(&lab.introspect(&ended)).body, r#"{"active":false}"#);
    let log = lab.stop();
    assert_eq!(log.with_event("token_authorized").len(), 4, "one record for each token");
    assert_eq!(log.with_event("token_revoked").len(), 1, "recorded later");
    assert_eq!(log.counted("client_authentication_missing"), 1, "counted over the outage");
}

fn start(lab: &Lab, log: &str) -> Process {
    Process::start(&mut program::exequatur(lab, "run"), &lab.directory().join(log))
}

/// Waits until a node says that its start waits for this reason, and checks its probes.
fn assert_waits(lab: &Lab, node: &mut Process, reason: &str) {
    node.wait_for_line(&format!("the node cannot start yet, and tries again: {reason}"));
    let ask = |path| HttpRequest::new("GET", path).try_send(lab.operations()).ok();
    let ready = wait_for("the listener for health", || ask("/readyz"));
    assert!(ready.status == 503 && ready.body.contains(reason), "{ready:?}");
    assert_eq!(ask("/livez").unwrap().status, 200);
}

fn assert_begins_to_issue(lab: &Lab, node: &mut Process) {
    node.wait_until_ready(lab.operations()).unwrap();
    wait_until("a token", || lab.send(&exchange(lab)).status == 200);
    assert!(!readiness(lab).body.contains("cannot start yet"));
}

#[test]
fn a_start_waits_for_the_database_but_not_for_a_wrong_name() {
    let (url, mut relay) = relayed_database("late");
    let lab = program::lab(Variation { store: Some(url.clone()), ..Variation::default() });
    program::initialise(program::exequatur(&lab, "init"));

    let file = lab.directory().join("region.toml");
    let text = fs::read_to_string(&file).unwrap();
    fs::write(&file, text.replace(&url, &format!("{url}_misspelt"))).unwrap();
    let mut wrong = start(&lab, "wrong.log");
    assert_eq!(wrong.ended().code(), Some(1));
    assert!(!wrong.log().contains("tries again"), "{}", wrong.log());
    fs::write(&file, text).unwrap();

    relay.close();
    let mut stopped = start(&lab, "stopped.log");
    assert_waits(&lab, &mut stopped, "nothing listens at");
    assert_eq!(stopped.terminate().code(), Some(0));

    let mut node = start(&lab, "run.log");
    assert_waits(&lab, &mut node, "nothing listens at");
    relay.open().unwrap();
    assert_begins_to_issue(&lab, &mut node);
}

mod long {
    use super::*;

    #[test]
    fn a_start_waits_until_its_record_is_saved() {
        let url = database("unrecorded");
        let lab = program::lab(Variation { store: Some(url.clone()), ..Variation::default() });
        program::initialise(program::exequatur(&lab, "init"));
        program::run(&lab, program::exequatur(&lab, "run")).terminate();
        // The log cannot grow, as on a server that is shutting down.
        execute(
            &url,
            "CREATE FUNCTION refuse() RETURNS trigger LANGUAGE plpgsql AS \
             $$ BEGIN RAISE EXCEPTION USING ERRCODE = '57P03'; END $$; \
             CREATE TRIGGER refuse BEFORE UPDATE ON audit_log FOR EACH ROW \
             WHEN (NEW.size > OLD.size) EXECUTE FUNCTION refuse()",
        );
        let mut node = start(&lab, "run.log");
        assert_waits(&lab, &mut node, "cannot record the start of the node");
        execute(&url, "DROP TRIGGER refuse ON audit_log");
        assert_begins_to_issue(&lab, &mut node);
    }
}
