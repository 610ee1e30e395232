//! The checks of `exequatur keys doctor`. They find out if the key store is reachable, what it
//! supports, which keys exist, and how fast they sign. In a store outside the process, they make keys and other
//! objects as a node does, and destroy them again.

use std::{fmt::Display, sync::Arc, time::Duration};

use exequatur_platform::{clock::Clock, entropy::Entropy};
use exequatur_verify::jose::Algorithm;
use serde::Serialize;

use super::{
    KeyStore, Purpose,
    aws_kms::{KmsConfig, KmsKeyStore},
    pkcs11::{self, Pkcs11Config, Pkcs11KeyStore, Trial, TrialKey},
    software::{SoftwareConfig, SoftwareKeyStore},
    transit::{TransitConfig, TransitKeyStore},
};

/// The numbers of sessions for which the signing speed is measured.
const SESSIONS_MEASURED: [u8; 3] = [1, 2, 4];

/// The share of the highest speed from which other settings are not worthwhile.
const ENOUGH: f64 = 0.9;

/// The factor by which twice as many sessions are faster if even more sessions are likely to help.
const GROWS: f64 = 1.5;

/// The time from the start of an examination after which no other measurement begins. A slow device
/// is then examined within 20 s.
const MEASURED_UNTIL: Duration = Duration::from_secs(15);

/// The result of the trial of an algorithm.
pub(crate) const KEY_TRIED: &str = "a new key pair was made, checked and signed with";

/// The result of a check.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct Check {
    /// The subject of the check, for example `slot` or `key access_token ES256`.
    pub name: String,
    /// True if the check passed.
    pub ok: bool,
    /// True if the check passed, but an operator must attend to its finding.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub warning: bool,
    /// The finding, or the problem and its solution.
    pub detail: String,
}

/// The signing speed of an HSM with certain settings.
#[derive(Clone, Copy, Debug, PartialEq, Serialize)]
pub struct Speed {
    /// The number of sessions.
    pub sessions: u8,
    /// True if each session signs with its own copy of the key.
    pub session_copies: bool,
    /// The signatures per second when each session sends its next request as soon as it has a
    /// response.
    pub bare_per_s: f64,
    /// The signatures per second with the same number of workers in a node's session pool.
    pub pool_per_s: f64,
}

/// The settings in `keys.pkcs11` that sign fastest.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
pub struct Advice {
    /// The value of `sessions`.
    pub sessions: u8,
    /// The value of `session_copies`.
    pub session_copies: bool,
}

/// The results of all checks, in order. A check that depends on a failed one is left out.
#[derive(Clone, Debug, Default, PartialEq, Serialize)]
pub struct DoctorReport {
    /// The checks.
    pub checks: Vec<Check>,
    /// The signing speed of an HSM by its settings.
    pub speeds: Vec<Speed>,
    /// The best settings of an HSM, if its speed was measured.
    pub advice: Option<Advice>,
}

impl DoctorReport {
    /// Returns whether every check passed.
    #[must_use]
    pub fn is_healthy(&self) -> bool {
        self.checks.iter().all(|check| check.ok)
    }
}

/// A running examination. It passes on each check as soon as its result is known.
pub struct Examination<'a> {
    report: DoctorReport,
    progress: &'a mut dyn FnMut(&Check),
}

impl<'a> Examination<'a> {
    /// Creates an examination without checks.
    #[must_use]
    pub fn new(progress: &'a mut dyn FnMut(&Check)) -> Self {
        Self { report: DoctorReport::default(), progress }
    }

    /// Adds a check. Returns the value if the check passed; `detail` describes it.
    pub fn check<T>(
        &mut self,
        name: impl Into<String>,
        outcome: Result<T, impl Display>,
        detail: impl FnOnce(&T) -> String,
    ) -> Option<T> {
        let (value, detail) = match outcome {
            Ok(value) => {
                let detail = detail(&value);
                (Some(value), detail)
            }
            Err(error) => (None, error.to_string()),
        };
        let check = Check { name: name.into(), ok: value.is_some(), warning: false, detail };
        (self.progress)(&check);
        self.report.checks.push(check);
        value
    }

    /// Adds a finding that is neither good nor bad.
    pub(crate) fn note(&mut self, name: &str, detail: String) {
        self.check(name, Ok::<_, String>(detail), Clone::clone);
    }

    /// Adds a finding that needs an operator, although a node can run.
    pub(crate) fn warn(&mut self, name: &str, detail: String) {
        let check = Check { name: name.to_owned(), ok: true, warning: true, detail };
        (self.progress)(&check);
        self.report.checks.push(check);
    }

    /// Returns the results so far.
    #[must_use]
    pub const fn report(&self) -> &DoctorReport {
        &self.report
    }

    /// Ends the examination.
    #[must_use]
    pub fn into_report(self) -> DoctorReport {
        self.report
    }
}

/// The keys that a region's configuration requires.
pub type ExpectedKeys<'a> = &'a [(Purpose, Algorithm)];

/// Examines an HSM. This function blocks for a few seconds.
pub fn examine_pkcs11(
    examination: &mut Examination<'_>,
    config: &Pkcs11Config,
    expected: ExpectedKeys<'_>,
    entropy: &Arc<dyn Entropy>,
    clock: &Arc<dyn Clock>,
) {
    let started = clock.monotonic();
    if !pkcs11::check_reachable(examination, config, clock) {
        return;
    }
    // Keys with a fallback do not require their preferred algorithm.
    let (preferred, required): (Vec<_>, Vec<_>) =
        expected.iter().copied().partition(|(purpose, _)| purpose.fallback().is_some());
    let algorithms = algorithms(&required);
    pkcs11::mechanisms_checked(examination, config, &algorithms, clock);
    let store = Pkcs11KeyStore::open(config.clone(), Arc::clone(entropy), Arc::clone(clock));
    let Some(store) = check_opens(examination, store) else { return };
    let trial = Trial::new(&store);
    let key = run_trial(examination, &trial, &algorithms, expected);
    let preferred = preferred.into_iter().find(|(_, algorithm)| !algorithms.contains(algorithm));
    if let Some((_, algorithm)) = preferred {
        preferred_tried(examination, &trial, algorithm);
    }
    keys_examined(examination, &store, "it cannot leave the HSM", expected);
    if let Some(key) = key {
        let until = started.saturating_add(MEASURED_UNTIL);
        speeds_measured(examination, &trial, &key, until);
        add_advice(examination, config);
        destroy_trial_key(examination, &trial, &key);
    }
}

/// Tries what a node will do in the slot. Returns a new key pair for the first algorithm.
fn run_trial(
    examination: &mut Examination<'_>,
    trial: &Trial,
    algorithms: &[Algorithm],
    expected: ExpectedKeys<'_>,
) -> Option<TrialKey> {
    let mut first = None;
    for algorithm in algorithms {
        let name = format!("trial key {}", algorithm.as_str());
        let made = |_: &TrialKey| KEY_TRIED.to_owned();
        let Some(key) = examination.check(name, trial.key(*algorithm), made) else { continue };
        if first.is_none() {
            first = Some(key);
        } else {
            destroy_trial_key(examination, trial, &key);
        }
    }
    let sealed = "a secret was sealed and opened";
    examination.check("trial secret", trial.secret(), |()| sealed.to_owned());
    // Only a node of a federation has a rollback guard, which it also keeps in the slot.
    if expected.iter().any(|(purpose, _)| *purpose == Purpose::Identity) {
        let stored = "a data object was stored and read";
        examination.check("trial record", trial.record(), |()| stored.to_owned());
    }
    first
}

/// Tries an algorithm that keys for audit logs have if possible.
fn preferred_tried(examination: &mut Examination<'_>, trial: &Trial, algorithm: Algorithm) {
    let name = format!("trial key {}", algorithm.as_str());
    match trial.key(algorithm) {
        Ok(key) => {
            examination.note(&name, KEY_TRIED.to_owned());
            destroy_trial_key(examination, trial, &key);
        }
        Err(error) => examination.note(
            &name,
            format!(
                "{error}; so the region signs tree heads of audit logs with ES256, and other programs \
                 cannot verify its cosignatures"
            ),
        ),
    }
}

/// Destroys a key pair of a trial. Adds a check only if that fails.
fn destroy_trial_key(examination: &mut Examination<'_>, trial: &Trial, key: &TrialKey) {
    if let Err(error) = trial.destroy(key) {
        examination.check("trial objects", Err::<(), _>(error), |()| String::new());
    }
}

/// Measures the signing speed with each setting, until the time is over.
fn speeds_measured(
    examination: &mut Examination<'_>,
    trial: &Trial,
    key: &TrialKey,
    until: Duration,
) {
    let can_copy = trial.copies(key);
    for session_copies in [false, true].into_iter().filter(|copies| can_copy || !copies) {
        for sessions in SESSIONS_MEASURED {
            if trial.monotonic() >= until {
                let detail = "the HSM is too slow to measure every setting in 20 s";
                examination.note("speed", detail.to_owned());
                return;
            }
            let plural = if sessions == 1 { "" } else { "s" };
            let copies = if session_copies { " and copies" } else { "" };
            let name = format!("speed with {sessions} session{plural}{copies}");
            let speed = trial.speed(key, sessions, session_copies);
            let speed = speed.map(|[bare_per_s, pool_per_s]| Speed {
                sessions,
                session_copies,
                bare_per_s,
                pool_per_s,
            });
            let measured = examination.check(name, speed, |speed| {
                let Speed { bare_per_s, pool_per_s, .. } = speed;
                format!(
                    "{bare_per_s:.0} signatures per second, {pool_per_s:.0} with a node's session \
                     pool"
                )
            });
            examination.report.speeds.extend(measured);
        }
    }
    if !can_copy {
        let detail = "the HSM cannot copy keys, so `session_copies` has no effect";
        examination.note("session copies", detail.to_owned());
    }
}

/// Adds the best of the measured settings, and how they differ from the configured ones.
fn add_advice(examination: &mut Examination<'_>, config: &Pkcs11Config) {
    let speeds = &examination.report.speeds;
    let Some(best) = best(speeds) else { return };
    let Speed { sessions, session_copies, pool_per_s, .. } = best;
    let mut detail = format!(
        "`sessions = {sessions}` and `session_copies = {session_copies}` in `keys.pkcs11` sign \
         {pool_per_s:.0} times per second"
    );
    if grows(speeds, best) {
        detail.push_str("; more sessions are likely to be faster");
    }
    let advice = Advice { sessions, session_copies };
    let configured =
        Advice { sessions: config.sessions.get(), session_copies: config.session_copies };
    detail.push_str(&if advice == configured {
        "; they are configured".to_owned()
    } else {
        let Advice { sessions, session_copies } = configured;
        format!("; `{sessions}` and `{session_copies}` are configured")
    });
    examination.report.advice = Some(advice);
    examination.note("advice", detail);
}

/// Returns the first setting that is almost as fast as the fastest one. Fewer sessions come first,
/// and all settings without copies come before those with copies.
fn best(speeds: &[Speed]) -> Option<Speed> {
    let fastest = speeds.iter().map(|speed| speed.pool_per_s).fold(0.0, f64::max);
    speeds.iter().find(|speed| speed.pool_per_s >= ENOUGH * fastest).copied()
}

/// Returns whether the speed still grows at the highest number of sessions that was measured.
fn grows(speeds: &[Speed], best: Speed) -> bool {
    let is_highest = SESSIONS_MEASURED.last() == Some(&best.sessions);
    let half = speeds.iter().find(|speed| {
        speed.session_copies == best.session_copies && speed.sessions == best.sessions / 2
    });
    is_highest && half.is_some_and(|half| best.pool_per_s >= GROWS * half.pool_per_s)
}

/// Returns the algorithms of keys, each once.
fn algorithms(keys: ExpectedKeys<'_>) -> Vec<Algorithm> {
    let mut algorithms = Vec::new();
    for (_, algorithm) in keys {
        if !algorithms.contains(algorithm) {
            algorithms.push(*algorithm);
        }
    }
    algorithms
}

/// Examines a mount of Transit. This function blocks for about a second.
pub fn examine_transit(
    examination: &mut Examination<'_>,
    config: &TransitConfig,
    expected: ExpectedKeys<'_>,
    entropy: &Arc<dyn Entropy>,
    clock: &Arc<dyn Clock>,
) {
    let store = TransitKeyStore::open(config.clone(), Arc::clone(entropy), Arc::clone(clock));
    if let Some(store) = check_opens(examination, store) {
        store.run_trial(examination, &algorithms(expected));
        keys_examined(examination, &store, "it is not exportable", expected);
        examination
            .check("all keys", store.check(), |()| "no key of the region is refused".to_owned());
    }
}

/// Examines AWS KMS. This function blocks for a few seconds.
pub fn examine_aws_kms(
    examination: &mut Examination<'_>,
    config: &KmsConfig,
    expected: ExpectedKeys<'_>,
    entropy: &Arc<dyn Entropy>,
    clock: &Arc<dyn Clock>,
) {
    let store = KmsKeyStore::open(config.clone(), Arc::clone(entropy), Arc::clone(clock));
    let Some(store) = check_opens(examination, store) else { return };
    let mut required = expected.to_vec();
    required.retain(|(purpose, _)| purpose.fallback().is_none());
    store.run_trial(examination, &algorithms(expected), &algorithms(&required));
    keys_examined(examination, &store, "KMS made it for this AWS region alone", expected);
    examination.check("all keys", store.check(), |()| "no key of the region is refused".to_owned());
    if let Some(warning) = crate::RemoteStore::warning(&store) {
        examination.warn("destructions", warning);
    }
}

/// Examines an encrypted key file.
pub fn examine_software(
    examination: &mut Examination<'_>,
    config: &SoftwareConfig,
    expected: ExpectedKeys<'_>,
    entropy: &Arc<dyn Entropy>,
) {
    let store = SoftwareKeyStore::open(config.clone(), Arc::clone(entropy));
    if let Some(store) = check_opens(examination, store) {
        keys_examined(examination, &store, "it is in a file", expected);
    }
}

fn check_opens<T>(examination: &mut Examination<'_>, store: Result<T, impl Display>) -> Option<T> {
    examination.check("key store", store, |_| "it opens".to_owned())
}

/// Adds a check for each key.
fn keys_examined(
    examination: &mut Examination<'_>,
    store: &dyn KeyStore,
    custody: &str,
    expected: ExpectedKeys<'_>,
) {
    for (purpose, wanted) in expected {
        let mut algorithm = *wanted;
        let held = store.held(*purpose).map_err(|error| error.to_string()).and_then(|mut held| {
            held.retain(|key| purpose.accepts(*wanted, key.signer.algorithm()));
            let newest = held.last().ok_or("it is not there: `exequatur init` makes it")?;
            algorithm = newest.signer.algorithm();
            let kids = held.iter().map(|key| format!("kid {}", key.signer.key_id()));
            Ok(kids.collect::<Vec<_>>().join(", "))
        });
        let name = format!("key {purpose} {}", algorithm.as_str());
        let detail = |kids: &String| format!("{kids}; {custody} and its signature verifies");
        examination.check(name, held, detail);
    }
}

#[cfg(test)]
mod tests {

    use super::*;

    fn speed(sessions: u8, session_copies: bool, pool_per_s: f64) -> Speed {
        Speed { sessions, session_copies, bare_per_s: pool_per_s, pool_per_s }
    }

    #[test]
    fn doctor_advises_the_simplest_sufficient_settings() {
        let one = [speed(1, false, 800.0), speed(2, false, 1_500.0), speed(4, false, 1_600.0)];
        assert_eq!(best(&one).map(|best| best.sessions), Some(2));
        let never_faster = [speed(1, false, 1_000.0), speed(2, false, 1_050.0)];
        assert_eq!(best(&never_faster).map(|best| best.sessions), Some(1));
        let copied = [&one[..], &[speed(1, true, 1_650.0), speed(2, true, 3_200.0)]].concat();
        assert_eq!(best(&copied), Some(speed(2, true, 3_200.0)));
        assert_eq!(best(&[]), None);
    }

    #[test]
    fn a_speed_that_grows_with_each_session_is_noticed() {
        let network = [speed(1, false, 100.0), speed(2, false, 200.0), speed(4, false, 400.0)];
        assert!(grows(&network, network[2]));
        let busy = [speed(1, false, 100.0), speed(2, false, 200.0), speed(4, false, 240.0)];
        assert!(!grows(&busy, busy[2]));
        assert!(!grows(&network[..2], network[1]), "four sessions were not measured");
    }

    #[test]
    fn each_check_is_reported_immediately() {
        let mut names = Vec::new();
        let mut progress = |check: &Check| names.push((check.name.clone(), check.ok));
        let mut examination = Examination::new(&mut progress);
        examination.check("slot", Ok::<_, String>(7), |number| number.to_string());
        let failed = examination.check("login", Err::<(), _>("no PIN"), |()| String::new());
        assert_eq!(failed, None);
        let report = examination.into_report();
        assert_eq!(names, [("slot".to_owned(), true), ("login".to_owned(), false)]);
        assert!(!report.is_healthy());
        assert_eq!(report.checks[1].detail, "no PIN");
    }
}
