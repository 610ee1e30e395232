//! An HSM whose slot vanishes under the running node and comes back. SoftHSM2 stands for it; the
//! node is a process of its own, as SoftHSM reads from the environment where its objects are.

use std::{fs, process::Command};

use exequatur_lab::harness::softhsm::{MODULE, PIN, SLOT, SoftHsm, faulty_module};
use exequatur_testkit::{Lab, audit::Log, http::HttpRequest, region::Variation};
use rustix::process::{Pid, Signal, kill_process};

use super::{
    exchange, outcome,
    process::{Process, run_to_end},
    program::{self, exequatur},
    wait_until,
};

const SIGNED: &str = "application/token-introspection+jwt";
/// The control file of the library that fails on demand.
const FAULTS: &str = "faults";

#[test]
fn issuance_stops_without_the_hsm_and_recovers() {
    let (lab, hsm) = lab();
    program::initialise(command(&lab, "init"));
    assert!(!hsm.objects().is_empty());
    let mut process = program::run(&lab, command(&lab, "run"));
    let token = lab.issued();
    let revoked = lab.issued();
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
    let (lab, hsm) = faulty_lab();
    let pipe = hsm.path(FAULTS);
    run_to_end(Command::new("mkfifo").arg(&pipe));
    let mut node = command(&lab, "run").spawn().unwrap();
    // Returns when the library opens the pipe.
    let _pipe = fs::OpenOptions::new().write(true).open(&pipe).unwrap();
    kill_process(Pid::from_child(&node), Signal::TERM).unwrap();
    assert!(node.wait().unwrap().success());
}

/// SoftHSM's handlers free what the threads that sign still use. Such a crash is rare, so the handler of
/// this library causes one each time.
#[test]
fn no_exit_handler_of_the_library_runs_after_a_command_or_a_node() {
    let (lab, hsm) = faulty_lab();
    fs::write(hsm.path(FAULTS), "exit return=CKR_GENERAL_ERROR").unwrap();
    let said = run_to_end(&mut command(&lab, "init"));
    assert!(said.contains("nothing was missing"), "{said}");

    let mut node = program::run(&lab, command(&lab, "run"));
    assert_eq!(node.terminate().code(), Some(0), "{}", node.log());
    assert!(node.log().contains("stopped after a signal"), "{}", node.log());

    hsm.write_pin("another-pin");
    let refused = command(&lab, "init").output().unwrap();
    assert_eq!(refused.status.code(), Some(1), "{refused:?}");
    assert!(String::from_utf8_lossy(&refused.stderr).contains("CKR_PIN_INCORRECT"), "{refused:?}");
}

mod long {
    use super::*;

    const WAITS: &str = "the node cannot start yet, and tries again";

    fn start(lab: &Lab, log: &str) -> Process {
        Process::start(&mut command(lab, "run"), &lab.directory().join(log))
    }

    #[test]
    fn a_node_issues_again_once_it_has_reinitialized_its_library() {
        let (lab, hsm) = faulty_lab();
        let node = program::run(&lab, command(&lab, "run"));
        let restarts = || node.log().matches("the PKCS#11 library is reinitialized").count();
        for faults in [
            "C_Sign return=CKR_SESSION_CLOSED until=C_Initialize
             C_FindObjectsInit return=CKR_SESSION_CLOSED until=C_Initialize",
            "C_Sign wrong until=C_Initialize",
        ] {
            let before = restarts();
            fs::write(hsm.path(FAULTS), faults).unwrap();
            wait_until(faults, || lab.send(&exchange(&lab)).status == 200 && restarts() > before);
        }
        assert!(!node.log().contains("restarting"));
    }

    #[test]
    fn sighup_lets_a_node_try_a_refused_pin_again() {
        let (lab, hsm) = faulty_lab();
        let node = program::run(&lab, command(&lab, "run"));
        // The restart of the library ends the login, and only the first new one is refused.
        let faults = "C_Sign return=CKR_DEVICE_ERROR until=C_Initialize
                      C_Login return=CKR_PIN_INCORRECT times=1";
        fs::write(hsm.path(FAULTS), faults).unwrap();
        let issues = || lab.send(&exchange(&lab)).status == 200;
        wait_until("a refused PIN", || {
            assert!(!issues());
            node.log().contains("C_Login: CKR_PIN_INCORRECT")
        });
        assert!(!issues());
        node.signal(Signal::HUP);
        wait_until("a token", issues);
    }

    #[test]
    fn each_login_has_the_pin_that_the_file_has_then() {
        let (lab, hsm) = faulty_lab();
        let node = program::run(&lab, command(&lab, "run"));
        hsm.write_pin("another-pin");
        fs::write(hsm.path(FAULTS), "C_Sign return=CKR_DEVICE_ERROR until=C_Initialize").unwrap();
        let issues = || lab.send(&exchange(&lab)).status == 200;
        wait_until("a refused PIN", || {
            assert!(!issues());
            node.log().contains("C_Login: CKR_PIN_INCORRECT")
        });
        hsm.write_pin(PIN);
        wait_until("a token", issues);
    }

    #[test]
    fn only_a_node_that_has_run_waits_for_its_slot() {
        let (lab, hsm) = faulty_lab();
        fs::write(hsm.path(FAULTS), "C_GetSlotList wrong").unwrap();
        let mut first = start(&lab, "first.log");
        assert_eq!(first.ended().code(), Some(1));
        assert!(first.log().contains("no slot matches") && !first.log().contains(WAITS));
        fs::write(hsm.path(FAULTS), "").unwrap();
        program::run(&lab, command(&lab, "run")).terminate();

        // SoftHSM looks for its slots only in `C_Initialize`.
        fs::rename(hsm.tokens(), hsm.path("away")).unwrap();
        fs::create_dir(hsm.tokens()).unwrap();
        let mut node = start(&lab, "slot.log");
        assert!(node.wait_for_line(WAITS).contains("no slot matches"));
        fs::rename(hsm.path("away"), hsm.tokens()).unwrap();
        node.wait_for_line(" serving ");
        assert!(!node.log().contains("restarting"));
        node.wait_until_ready(lab.operations()).unwrap();
    }

    #[test]
    fn a_start_waits_for_an_hsm_but_repeats_no_login_that_the_slot_may_count() {
        let (lab, hsm) = faulty_lab();
        program::run(&lab, command(&lab, "run")).terminate();
        for call in ["C_Initialize", "C_OpenSession", "C_Login"] {
            fs::write(hsm.path(FAULTS), format!("{call} return=CKR_DEVICE_ERROR")).unwrap();
            let mut node = start(&lab, &format!("{call}.log"));
            assert!(node.wait_for_line(WAITS).contains("CKR_DEVICE_ERROR"));
            fs::write(hsm.path(FAULTS), "").unwrap();
            node.wait_until_ready(lab.operations()).unwrap();
            node.terminate();
        }
        // A second login would succeed, and the node would then not end.
        for (code, said) in
            [("CKR_PIN_INCORRECT", "refused the PIN"), ("0x80000001", "may have counted")]
        {
            fs::write(hsm.path(FAULTS), "C_Initialize return=CKR_DEVICE_ERROR").unwrap();
            let mut node = start(&lab, &format!("{code}.log"));
            node.wait_for_line(WAITS);
            fs::write(hsm.path(FAULTS), format!("C_Login return={code} times=1")).unwrap();
            assert_eq!(node.ended().code(), Some(1));
            assert!(node.log().contains(said));
        }
    }
}

/// Returns an initialised region whose library fails as the file [`FAULTS`] says.
fn faulty_lab() -> (Lab, SoftHsm) {
    let (lab, hsm) = lab();
    program::initialise(command(&lab, "init"));
    let faulty = faulty_module();
    let region = lab.directory().join("region.toml");
    let text = fs::read_to_string(&region).unwrap();
    fs::write(&region, text.replace(MODULE, &faulty.display().to_string())).unwrap();
    (lab, hsm)
}

fn lab() -> (Lab, SoftHsm) {
    let keys = format!(
        "store = \"pkcs11\"\n\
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
    command.env("FAULTY_HSM_CONTROL", lab.directory().join(FAULTS));
    command
}
