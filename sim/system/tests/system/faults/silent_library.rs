//! A PKCS#11 library whose calls do not return. SoftHSM2 is behind `p11-kit server`, which (in
//! version 0.24) starts one process for each connection. If that process stands still, the library
//! of one node is silent. If the server stands still too, the whole HSM hangs.

use std::{fs, path::PathBuf, process::Command};

use exequatur_lab::harness::softhsm::{MODULE, PIN, SLOT, SoftHsm, faulty_module};
use exequatur_testkit::{
    Lab,
    http::{Answer, HttpRequest},
    region::Variation,
};
use rustix::process::{Pid, Signal, kill_process};

use super::{
    exchange,
    process::Process,
    program::{self, exequatur},
    wait_until,
};

const NO_RESTART: &str = "a restart does not help";

/// A running node whose HSM is behind `p11-kit server`.
struct RemoteHsm {
    node: Process,
    server: Process,
    /// The processes of the server that were stopped.
    stopped: Vec<Pid>,
    lab: Lab,
}

impl RemoteHsm {
    /// Starts both. The server loads the library `provider`.
    fn start(provider: &str) -> Self {
        let folders = fs::read_dir("/usr/lib").unwrap().map(|folder| folder.unwrap().path());
        let mut clients = folders.map(|folder| folder.join("pkcs11/p11-kit-client.so"));
        let client = clients.find(|file| file.exists());
        let client = client.unwrap_or_else(|| panic!("install the package `p11-kit`"));
        let keys = format!(
            "store = \"pkcs11\"\n\
             pkcs11 = {{ module = {client:?}, slot = \"{SLOT}\", pin_file = \"pin\" }}"
        );
        let lab = program::lab(Variation { keys: Some(keys), ..Variation::default() });
        let hsm = SoftHsm::make(lab.directory());
        let socket = hsm.path("p11-kit");
        let mut server = Command::new("p11-kit");
        server.args(["server", "--foreground", "--provider", provider, "--name"]).arg(&socket);
        server.arg(format!("pkcs11:token={SLOT}")).env("SOFTHSM2_CONF", hsm.configuration());
        server.env("FAULTY_HSM_CONTROL", hsm.path("faults"));
        let server = Process::start(&mut server, &hsm.path("p11-kit.log"));
        wait_until("the socket of p11-kit", || socket.exists());
        let command = |verb| {
            let mut command = exequatur(&lab, verb);
            command.env("P11_KIT_SERVER_ADDRESS", format!("unix:path={}", socket.display()));
            command
        };
        program::initialise(command("init"));
        let node = program::run(&lab, command("run"));
        let remote = Self { node, server, stopped: Vec::new(), lab };
        remote.wait_for_token();
        remote
    }

    /// Stops the process that serves the node.
    fn silence_library(&mut self) {
        wait_until("one connection", || children(&self.server).len() == 1);
        self.stopped = children(&self.server);
        self.stopped.iter().for_each(|pid| kill_process(*pid, Signal::STOP).unwrap());
    }

    fn resume_library(&mut self) {
        self.stopped.drain(..).for_each(|pid| kill_process(pid, Signal::CONT).unwrap());
    }

    /// Asks for tokens until the node logs this text. Returns the line.
    fn fail_until(&mut self, text: &str) -> String {
        wait_until(text, || {
            assert_eq!(self.lab.send(&exchange(&self.lab)).status, 503);
            self.node.log().contains(text)
        });
        self.node.wait_for_line(text)
    }

    fn wait_for_token(&self) {
        wait_until("a token", || self.lab.send(&exchange(&self.lab)).status == 200);
    }

    fn liveness(&self) -> Answer {
        HttpRequest::new("GET", "/livez").send(self.lab.operations())
    }

    fn starts(&self) -> usize {
        self.node.log().lines().filter(|line| line.contains(" serving ")).count()
    }
}

impl Drop for RemoteHsm {
    fn drop(&mut self) {
        for pid in children(&self.server) {
            kill_process(pid, Signal::KILL).ok();
        }
    }
}

/// Returns the children of a process, also those that have ended and were not collected.
fn children(process: &Process) -> Vec<Pid> {
    let is_child = |pid: &i32| {
        let status = fs::read_to_string(format!("/proc/{pid}/status")).unwrap_or_default();
        status.contains(&format!("\nPPid:\t{}\n", process.pid()))
    };
    let names = fs::read_dir("/proc").unwrap().map(|entry| entry.unwrap().file_name());
    let pids = names.filter_map(|name| name.to_str()?.parse().ok());
    pids.filter(is_child).filter_map(Pid::from_raw).collect()
}

mod long {
    use super::*;

    #[test]
    fn a_silent_library_fails_livez_and_the_node_restarts() {
        let mut remote = RemoteHsm::start(MODULE);
        remote.silence_library();
        remote.fail_until("a new process signs with the HSM: restart the node");
        wait_until("a failing /livez", || remote.liveness().status == 503);
        assert!(remote.liveness().body.contains("the PKCS#11 library does not answer"));
        let asked = exequatur(&remote.lab, "status").arg("--live").output().unwrap();
        assert_eq!(asked.status.code(), Some(4));
        assert!(String::from_utf8_lossy(&asked.stderr).contains("restart the node"), "{asked:?}");

        remote.node.wait_for_line("the PKCS#11 library is stuck: restarting");
        wait_until("a second start", || remote.starts() == 2);
        remote.wait_for_token();
        assert_eq!(remote.liveness().status, 200);
        assert_eq!(children(&remote.node), []);
    }

    #[test]
    fn a_hung_hsm_passes_livez_and_restarts_nothing() {
        let mut remote = RemoteHsm::start(MODULE);
        let token = remote.lab.issued();
        remote.silence_library();
        remote.server.pause();
        let mut probe = None;
        wait_until("a probe", || {
            assert_eq!(remote.lab.send(&exchange(&remote.lab)).status, 503);
            probe = children(&remote.node).pop();
            probe.is_some()
        });
        let probe = PathBuf::from(format!("/proc/{}", probe.unwrap().as_raw_nonzero()));
        wait_until("the arguments of the probe", || {
            let arguments = fs::read_to_string(probe.join("cmdline")).unwrap();
            assert!(!arguments.contains(PIN));
            arguments.contains("keys\0probe")
        });
        assert!(remote.node.wait_for_line(NO_RESTART).contains("no answer within"));
        assert!(!probe.exists(), "the probe is killed and collected");
        assert_eq!(remote.liveness().status, 200);
        assert!(remote.lab.is_active(&token));

        // The HSM returns, but not for the node's connection.
        remote.server.resume();
        wait_until("a failing /livez", || remote.liveness().status == 503);
        remote.resume_library();
        remote.wait_for_token();
        wait_until("a passing /livez", || remote.liveness().status == 200);
        assert_eq!(remote.starts(), 1);
    }

    #[test]
    fn an_hsm_that_lists_its_slot_but_does_not_sign_passes_livez() {
        let faulty = faulty_module();
        let mut remote = RemoteHsm::start(faulty.to_str().unwrap());
        fs::write(remote.lab.directory().join("faults"), "C_Sign delay_ms=300000").unwrap();
        assert!(remote.fail_until(NO_RESTART).contains("no answer within"));
        assert_eq!(remote.liveness().status, 200);
    }

    #[test]
    fn a_refused_pin_ends_the_probes_and_sigterm_still_ends_the_node() {
        let mut remote = RemoteHsm::start(MODULE);
        SoftHsm::at(remote.lab.directory()).write_pin("another-pin");
        remote.silence_library();
        let line = remote.fail_until("This node starts no other, because the slot could lock");
        assert!(line.contains("CKR_PIN_INCORRECT") && !line.contains("another-pin"), "{line}");
        assert_eq!(remote.liveness().status, 200);
        remote.node.terminate();
    }
}
