//! Another PKCS#11 library: a TPM 2.0 in software (`swtpm`) behind `tpm2-pkcs11`. It has neither Ed25519 nor
//! RSASSA-PSS nor AES-GCM.

use std::{
    env,
    ffi::{OsStr, OsString},
    fs,
    net::{Ipv4Addr, TcpStream},
    path::Path,
    process::{Child, Command, Stdio},
    thread,
    time::Duration,
};

use exequatur_keystore::{
    Purpose, RemoteStore as _,
    pkcs11::{Pkcs11Config, Pkcs11KeyStore},
};
use exequatur_platform::net::loopback::free_port;
use exequatur_verify::jose::Algorithm;

use crate::key_stores::{
    conformance::conforms,
    softhsm::{Lab, PIN, SLOT, rerun_in_child},
};

const MODULE: &str = "/usr/lib/x86_64-linux-gnu/libtpm2_pkcs11.so.1";
const LAB: &str = "EXEQUATUR_TEST_TPM";
const SO_PIN: &str = "so-pin-1";
const ALGORITHMS: [Algorithm; 2] = [Algorithm::Es256, Algorithm::Rs256];

/// A TPM that ends with the test. It holds three keys at a time, so that a resource manager stands before it, as
/// the kernel does before a real one.
struct Tpm(Vec<Child>);

impl Tpm {
    /// Starts one that keeps its state in a directory, and returns what a client needs to know.
    fn start(directory: &Path) -> (Self, [(&'static str, OsString); 2]) {
        let (port, control) = ports();
        let state = directory.join("tpm");
        fs::create_dir(&state).unwrap();
        let at = |port: u16| format!("type=tcp,port={port},bindaddr=127.0.0.1");
        let state = format!("dir={}", state.display());
        let flags = ["socket", "--tpm2", "--flags", "not-need-init,startup-clear"];
        let of_ports = ["--server", &at(port), "--ctrl", &at(control), "--tpmstate", &state];
        let mut tpm = Self(Vec::new());
        tpm.add(Command::new("swtpm").args(flags).args(of_ports));

        // The manager below tries it once.
        while TcpStream::connect((Ipv4Addr::LOCALHOST, control)).is_err() {
            pause();
        }
        let bus = format!("unix:path={}", directory.join("bus").display());
        let of_bus = ["--session", "--nofork", "--nopidfile", "--address", &bus];
        tpm.add(Command::new("dbus-daemon").args(of_bus));
        let environment = [
            ("DBUS_SESSION_BUS_ADDRESS", OsString::from(bus)),
            ("TPM2_PKCS11_TCTI", OsString::from("tabrmd:bus_type=session")),
        ];
        while !directory.join("bus").exists() {
            pause();
        }
        let of_manager = ["--session", "--allow-root", &format!("--tcti=swtpm:port={port}")];
        tpm.add(
            exequatur_lab::installed::command("tpm2-abrmd")
                .args(of_manager)
                .envs(environment.clone()),
        );
        (tpm, environment)
    }

    fn add(&mut self, command: &mut Command) {
        let process = command.stdout(Stdio::null()).stderr(Stdio::null()).spawn();
        let missing = |error| panic!("install the package of {command:?} ({error})");
        self.0.push(process.unwrap_or_else(missing));
    }
}

impl Drop for Tpm {
    fn drop(&mut self) {
        for process in self.0.iter_mut().rev() {
            process.kill().unwrap();
            process.wait().unwrap();
        }
    }
}

#[expect(clippy::disallowed_methods, reason = "another program needs a moment")]
fn pause() {
    thread::sleep(Duration::from_millis(50));
}

/// Two free ports, one after the other, as the library wants them.
fn ports() -> (u16, u16) {
    let port = || free_port().unwrap().port();
    let mut first = port();
    loop {
        let next = port();
        if next == first + 1 {
            return (first, next);
        }
        first = next;
    }
}

/// Whether the tool does what it is asked to.
fn pkcs11_tool(environment: &[(&str, &OsStr)], arguments: &[&str]) -> bool {
    let mut command = Command::new("pkcs11-tool");
    command.args(["--module", MODULE, "--so-pin", SO_PIN]).args(arguments);
    let output = command.envs(environment.iter().copied()).output();
    output.unwrap_or_else(|error| panic!("install the package `opensc` ({error})")).status.success()
}

#[test]
fn tpm_passes_the_key_store_conformance_suite() {
    if let Some(directory) = env::var_os(LAB) {
        return examined(&Lab::at(Path::new(&directory)));
    }
    assert!(Path::new(MODULE).exists(), "install the package `libtpm2-pkcs11-1`");
    let directory = tempfile::tempdir().unwrap();
    let (_tpm, [bus, manager]) = Tpm::start(directory.path());
    let store = directory.path().join("store");
    fs::create_dir(&store).unwrap();
    let environment = [
        (bus.0, bus.1.as_os_str()),
        (manager.0, manager.1.as_os_str()),
        ("TPM2_PKCS11_STORE", store.as_os_str()),
        (LAB, directory.path().as_os_str()),
    ];
    // The manager needs a moment.
    let ready = (0..600).any(|_| {
        pause();
        pkcs11_tool(&environment, &["--list-slots"])
    });
    assert!(ready, "no TPM answers");
    let slot = ["--slot-index", "0", "--init-token", "--label", SLOT];
    let pin = ["--token-label", SLOT, "--login", "--init-pin", "--pin", PIN];
    assert!(pkcs11_tool(&environment, &slot) && pkcs11_tool(&environment, &pin));
    let test = "key_stores::long::tpm::tpm_passes_the_key_store_conformance_suite";
    rerun_in_child(test, &environment, "with a TPM");
}

fn examined(lab: &Lab) {
    let config = || Pkcs11Config { module: MODULE.into(), ..lab.config() };
    let open = || -> Pkcs11KeyStore { lab.try_open(config()).unwrap() };
    conforms(&|| Box::new(open()), &ALGORITHMS);
    // Where the node keeps what a disk could lose.
    let records = open().records().unwrap();
    for value in [b"first", b"other"] {
        records.write("guard", value).unwrap();
        assert_eq!(records.read("guard").unwrap(), [value]);
    }
    let expected = ALGORITHMS.map(|algorithm| (Purpose::AccessToken, algorithm));
    let report = Lab::examined(&config(), &expected, &Lab::clock(), &mut |_| {});
    assert!(report.is_healthy(), "{report:?}");
}
