//! An HSM whose slot vanishes under the running node and comes back. SoftHSM2 stands for it; the
//! node is a process of its own, as SoftHSM reads from the environment where its objects are.

use std::{env, fs, process::Command};

use exequatur_testkit::{Lab, audit::Log, http::HttpRequest, region::Variation};
use rustix::process::{Pid, Signal, kill_process};

use super::{
    exchange, outcome,
    process::run_to_end,
    program::{self, exequatur},
    wait_until,
};
use crate::harness::softhsm::{MODULE, SLOT, SoftHsm};

const SIGNED: &str = "application/token-introspection+jwt";

#[test]
fn issuance_stops_without_the_hsm_and_recovers() {
    let (lab, hsm) = lab();
    program::initialise(command(&lab, "init"));
    assert!(!hsm.objects().is_empty());
    let mut process = program::run(&lab, command(&lab, "run"));
    let (token, revoked) = (lab.issued(), lab.issued());
    let keys = HttpRequest::new("GET", "/jwks").send(lab.operations()).body;
    let unavailable = (503, "signing_unavailable");

    let away = lab.directory().join("away");
    fs::rename(hsm.tokens(), &away).unwrap();
    for _ in 0..3 {
        let answer = lab.send(&exchange(&lab));
        assert_eq!(outcome(&answer), unavailable, "{answer:?}");
        assert!(!answer.header("retry-after").is_empty());
    }
    // What the request's own record used up is no replay.
    let assertion = lab.assertion().header("kid", "signer-es").sign(&lab.keys.signer_es);
    let asserted = exchange(&lab).assertion(&assertion);
    assert_eq!(outcome(&lab.send(&asserted)), unavailable);
    assert!(lab.is_active(&token));
    let signed = lab.send(&lab.introspect(&token).header("Accept", SIGNED));
    assert_eq!(outcome(&signed), unavailable, "no unsigned answer in its place");
    assert_eq!(lab.send(&lab.revoke(&revoked)).status, 200);
    assert_eq!(lab.send(&lab.introspect(&revoked)).body, r#"{"active":false}"#);
    process.require_running();

    fs::rename(&away, hsm.tokens()).unwrap();
    wait_until("issuing again", || lab.send(&exchange(&lab)).status == 200);
    assert_eq!(
        HttpRequest::new("GET", "/jwks").send(lab.operations()).body,
        keys,
        "no key was made"
    );
    assert_eq!(lab.send(&lab.introspect(&token).header("Accept", SIGNED)).status, 200);
    process.require_running();
    let log = Log::read_directory(lab.directory());
    let failed = log.with_event("signing_failed");
    let authorized = log.with_event("token_authorized");
    assert!(failed.len() >= 3, "each token that was not issued is recorded");
    assert_eq!(authorized.len(), failed.len() + 3, "and each other one was issued");
    for record in failed {
        assert!(authorized.iter().any(|a| a["token_id"] == record["token_id"]), "{record}");
    }
}

/// The library reads a pipe into which nothing is written, so that its first call hangs.
#[test]
fn sigterm_ends_a_start_that_hangs_in_the_hsm() {
    let (lab, _) = lab();
    program::initialise(command(&lab, "init"));
    let (region, pipe) = (lab.directory().join("region.toml"), lab.directory().join("faults"));
    run_to_end(Command::new("mkfifo").arg(&pipe));
    let faulty = env::current_exe().unwrap().with_file_name("libexequatur_faulty_hsm.so");
    let text = fs::read_to_string(&region).unwrap();
    fs::write(&region, text.replace(MODULE, &faulty.display().to_string())).unwrap();
    let mut run = command(&lab, "run");
    let mut node = run.env("FAULTY_HSM_CONTROL", &pipe).spawn().unwrap();
    // Returns when the library opens the pipe.
    let _pipe = fs::OpenOptions::new().write(true).open(&pipe).unwrap();
    kill_process(Pid::from_child(&node), Signal::TERM).unwrap();
    assert!(node.wait().unwrap().success());
}

fn lab() -> (Lab, SoftHsm) {
    let keys = format!(
        "provider = \"pkcs11\"\n\
         pkcs11 = {{ module = \"{MODULE}\", slot = \"{SLOT}\", pin_file = \"pin\" }}"
    );
    let lab = program::lab(Variation { keys: Some(keys), ..Variation::default() });
    let hsm = SoftHsm::make(lab.directory());
    (lab, hsm)
}

/// The program with the lab's files and its HSM.
fn command(lab: &Lab, verb: &str) -> Command {
    let mut command = exequatur(lab, verb);
    command.env("SOFTHSM2_CONF", SoftHsm::at(lab.directory()).configuration());
    command
}
