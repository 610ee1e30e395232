//! A process of its own for each test with SoftHSM.
//!
//! SoftHSM reads where its objects are from the environment, once a process. A process cannot
//! safely change its own environment, so a test starts itself again, once for each of its phases,
//! in a process whose environment is right. Every phase sees what the earlier ones left behind.

use std::{
    env,
    ffi::OsStr,
    fs,
    ops::Deref,
    path::Path,
    process::{Command, Output},
    sync::Arc,
    time::Duration,
};

use exequatur_core::{region::RegionId, slot::SlotName};
use exequatur_keystore::{
    DEADLINE_DEFAULT,
    doctor::{Check, DoctorReport, Examination, ExpectedKeys, examine_pkcs11},
    pkcs11::{Pkcs11Config, Pkcs11KeyStore, Pkcs11OpenError, SESSIONS_DEFAULT},
};
use exequatur_lab::harness::softhsm::{MODULE, SoftHsm, faulty_module};
use exequatur_platform::{
    clock::{Clock, SystemClock},
    entropy::{Entropy, SystemEntropy},
};
use exequatur_verify::jose::base64url;

pub(crate) use exequatur_lab::harness::softhsm::{PIN, SLOT};

/// The variable by which `sim/faulty-hsm` finds its control file.
const CONTROL: &str = "FAULTY_HSM_CONTROL";
const LAB: &str = "EXEQUATUR_TEST_SOFTHSM";
const PHASE: &str = "EXEQUATUR_TEST_SOFTHSM_PHASE";

/// One test's SoftHSM.
pub(crate) struct Lab(SoftHsm);

impl Deref for Lab {
    type Target = SoftHsm;

    fn deref(&self) -> &SoftHsm {
        &self.0
    }
}

/// Declares a test of one or more phases, each `|lab| { .. }`.
macro_rules! softhsm_test {
    ($name:ident, $($phase:expr),+ $(,)?) => {
        #[test]
        fn $name() {
            let name = concat!(module_path!(), "::", stringify!($name));
            // The harness leaves the name of the program out.
            let (_, name) = name.split_once("::").unwrap();
            $crate::key_stores::softhsm::run(name, &[$($phase),+]);
        }
    };
}
pub(crate) use softhsm_test;

/// Runs this test again, in a process with another environment.
pub(crate) fn rerun_in_child(test: &str, environment: &[(&str, &OsStr)], phase: &str) {
    let mut command = Command::new(env::current_exe().unwrap());
    command.args([test, "--exact", "--nocapture"]).envs(environment.iter().copied());
    let output = command.output().unwrap();
    let message = message(&output);
    assert!(output.status.success() && message.contains("1 passed"), "{phase}:\n{message}");
}

/// Runs the phases in order, each in its own process; in such a process, runs its phase.
pub(crate) fn run(test: &str, phases: &[fn(&Lab)]) {
    if let (Some(directory), Some(phase)) = (env::var_os(LAB), env::var_os(PHASE)) {
        let phase: usize = phase.to_str().unwrap().parse().unwrap();
        phases.get(phase).unwrap()(&Lab(SoftHsm::at(Path::new(&directory))));
        return;
    }
    let directory = tempfile::tempdir().unwrap();
    let hsm = SoftHsm::make(directory.path());
    for phase in 0..phases.len() {
        let number = phase.to_string();
        let environment = [
            ("SOFTHSM2_CONF", hsm.configuration().into_os_string()),
            (CONTROL, hsm.path("faults").into_os_string()),
            (LAB, directory.path().as_os_str().to_owned()),
            (PHASE, number.clone().into()),
        ];
        let environment = environment.each_ref().map(|(name, value)| (*name, value.as_os_str()));
        rerun_in_child(test, &environment, &format!("phase {number}"));
    }
}

impl Lab {
    /// One for another device than SoftHSM: its PIN.
    pub(crate) fn at(directory: &Path) -> Self {
        let place = SoftHsm::at(directory);
        if !place.path("pin").exists() {
            place.write_pin(PIN);
        }
        Self(place)
    }

    pub(crate) fn config(&self) -> Pkcs11Config {
        Pkcs11Config {
            region: RegionId::new("eu-central").unwrap(),
            module: MODULE.into(),
            slot: SlotName::new(SLOT).unwrap(),
            pin_file: self.path("pin"),
            sessions: SESSIONS_DEFAULT,
            session_copies: false,
            // SoftHSM on a busy machine is slower than any HSM.
            deadline: DEADLINE_DEFAULT.max(Duration::from_secs(30)),
        }
    }

    /// The same slot, behind a library that fails on demand.
    pub(crate) fn faulty(&self) -> Pkcs11Config {
        Pkcs11Config { module: faulty_module(), ..self.config() }
    }

    /// Has calls fail from now on, as the lines say; none if there are none.
    pub(crate) fn break_calls(&self, lines: &str) {
        fs::write(self.path("faults-new"), lines).unwrap();
        fs::rename(self.path("faults-new"), self.path("faults")).unwrap();
    }

    pub(crate) fn open(&self) -> Pkcs11KeyStore {
        self.try_open(self.config()).unwrap()
    }

    pub(crate) fn try_open(&self, config: Pkcs11Config) -> Result<Pkcs11KeyStore, Pkcs11OpenError> {
        Pkcs11KeyStore::open(config, Self::entropy(), Self::clock())
    }

    pub(crate) fn entropy() -> Arc<dyn Entropy> {
        Arc::new(SystemEntropy::default())
    }

    pub(crate) fn clock() -> Arc<dyn Clock> {
        Arc::new(SystemClock::start())
    }

    /// Runs the checks of `exequatur keys doctor`.
    pub(crate) fn examined(
        config: &Pkcs11Config,
        expected: ExpectedKeys<'_>,
        clock: &Arc<dyn Clock>,
        progress: &mut dyn FnMut(&Check),
    ) -> DoctorReport {
        let mut examination = Examination::new(progress);
        examine_pkcs11(&mut examination, config, expected, &Self::entropy(), clock);
        examination.into_report()
    }

    /// Puts a private key from outside into the slot, and its public half.
    pub(crate) fn import(&self, pkcs8: &[u8], label: &str, id: &[u8]) {
        let text = base64url(pkcs8).replace('-', "+").replace('_', "/");
        let padding = "=".repeat((4 - text.len() % 4) % 4);
        let pem =
            format!("-----BEGIN PRIVATE KEY-----\n{text}{padding}\n-----END PRIVATE KEY-----\n");
        let path = self.path("imported.pem");
        fs::write(&path, pem).unwrap();
        let id = hex::encode(id);
        let path = path.to_str().unwrap();
        let names = ["--import", path, "--token", SLOT, "--label", label, "--id", &id, "--force"];
        self.util(&names);
    }

    /// Deletes every key of every slot, behind SoftHSM's back.
    pub(crate) fn delete_objects(&self) {
        let deleted = self.objects().into_iter().map(|path| fs::remove_file(path).unwrap()).count();
        assert!(deleted > 0);
    }
}

fn message(output: &Output) -> String {
    let text = |bytes| String::from_utf8_lossy(bytes).into_owned();
    text(&output.stdout) + &text(&output.stderr)
}
