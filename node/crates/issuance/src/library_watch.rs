//! Decides whether a restart repairs a PKCS#11 library that stays silent.
//!
//! A thread that is stuck in a library cannot be ended, and the library cannot be reinitialized
//! while it is inside. Only a new process helps. But if the HSM itself hangs, all machines are
//! silent together, none of them could start again, and the region would also lose introspection
//! and its published keys. So `/livez` fails only while a new process, the *probe*, can sign.

use std::{
    io,
    process::{Command, Stdio},
    sync::Arc,
    time::Duration,
};

use exequatur_keystore::{KeyStore, KeyStoreHealth, pkcs11::ProbeStep};
use exequatur_platform::telemetry::health::Health;
use futures_util::future::BoxFuture;
use tokio::{
    io::{AsyncBufReadExt as _, AsyncReadExt as _, BufReader},
    process::Child,
    sync::watch,
    time::{sleep, timeout},
};

use crate::key_rotation::MAKE_MAX;

/// The interval at which the health of the key store is read. Silence is measured by counting these
/// readings, so a pause of the machine does not count.
const LOOK_INTERVAL: Duration = Duration::from_secs(1);
/// The time of silence before the first probe, and after each one. If the HSM has recovered just
/// before a probe, the node's library has this time to notice.
const SILENCE: Duration = Duration::from_secs(10);
/// The time after which a probe is killed.
const PROBE_MAX: Duration = Duration::from_secs(15);
/// The maximum number of bytes that are read from a probe.
const OUTPUT_BYTES_MAX: u64 = 1 << 20;
/// The number of probes in a row that sign, after which the node restarts by itself. `/livez` has
/// then failed for 40 s. Kubernetes acts after 30 s, and systemd never asks.
const PROBES_UNTIL_RESTART: u32 = 5;

const STUCK: &str = "the PKCS#11 library does not answer in this process, but a new process signs \
                     with the HSM: restart the node, or wait a minute until it restarts by itself";

struct LibraryWatch {
    keys: Arc<dyn KeyStore>,
    health: Arc<Health>,
    probe: tokio::process::Command,
    retries: watch::Receiver<()>,
}

/// The result of a probe.
#[derive(Debug, PartialEq, Eq)]
enum ProbeOutcome {
    Signature,
    /// The probe did not sign, for this reason.
    Failure(String),
    /// The probe tried the PIN, and the slot did not accept it. The slot may have counted that.
    PinUnconfirmed(String),
}

/// Returns a future that watches the PKCS#11 library, fails `/livez` while only a restart repairs it, and
/// resolves if that lasts. `probe` tries the key store in a new process, and writes each [`ProbeStep`] as
/// a line to standard output. After a probe could not log in, the next one waits for a change of
/// `retries`.
pub fn watch_library(
    keys: Arc<dyn KeyStore>,
    health: Arc<Health>,
    probe: Command,
    retries: watch::Receiver<()>,
) -> BoxFuture<'static, ()> {
    Box::pin(LibraryWatch { keys, health, probe: probe.into(), retries }.run())
}

impl LibraryWatch {
    async fn run(mut self) {
        // A probe that hangs in the library must not outlive this task.
        self.probe.stdin(Stdio::null()).stdout(Stdio::piped()).kill_on_drop(true);
        let mut signatures = 0;
        // The probes in a row that have signed, and the last logged reason why one has not.
        let mut signed = 0;
        let mut logged = None;
        loop {
            if !self.stays_silent(signatures).await {
                if self.health.restart_reason().is_some() {
                    tracing::info!("the PKCS#11 library answers again: no restart is needed");
                }
                self.health.set_restart_reason(None);
                signatures = self.keys.health().signatures_made;
                signed = 0;
                logged = None;
                continue;
            }
            if signed >= PROBES_UNTIL_RESTART {
                return;
            }
            // After the first probe that signed, the library has had one more period to recover,
            // and is still silent.
            if signed == 1 {
                tracing::error!("{STUCK}");
                self.health.set_restart_reason(Some(STUCK));
            }
            match self.run_probe().await {
                ProbeOutcome::Signature => (signed, logged) = (signed + 1, None),
                ProbeOutcome::Failure(cause) => {
                    if logged.as_ref() != Some(&cause) {
                        tracing::error!(
                            cause,
                            "the PKCS#11 library does not answer, and a new process cannot sign \
                             either: a restart does not help. Repair the HSM or the way to it"
                        );
                    }
                    signed = 0;
                    logged = Some(cause);
                }
                ProbeOutcome::PinUnconfirmed(cause) => {
                    // Only a signal after this failure permits another attempt with the PIN.
                    self.retries.mark_unchanged();
                    tracing::error!(
                        cause,
                        "the PKCS#11 library does not answer, and a new process cannot log in. \
                         This node starts no other, because the slot could lock: send it SIGHUP once \
                         `exequatur keys doctor` passes"
                    );
                    if self.retries.changed().await.is_err() {
                        return std::future::pending().await;
                    }
                    signed = 0;
                    logged = None;
                }
            }
        }
    }

    /// Returns true after [`SILENCE`], or false as soon as the library is not silent. `signatures`
    /// is their number when the silence began.
    async fn stays_silent(&self, signatures: u64) -> bool {
        let mut lasted = Duration::ZERO;
        loop {
            sleep(LOOK_INTERVAL).await;
            lasted += LOOK_INTERVAL;
            match patience(&self.keys.health(), signatures) {
                None => return false,
                Some(patience) if lasted >= patience => return true,
                Some(_) => {}
            }
        }
    }

    /// Runs a probe, and waits until its process is gone, so that there is never more than one.
    /// Unless it signs, `/livez` passes afterwards.
    async fn run_probe(&mut self) -> ProbeOutcome {
        let mut steps = Vec::new();
        let mut child = self.probe.spawn();
        let end = match &mut child {
            Ok(child) => match timeout(PROBE_MAX, read_steps(child, &mut steps)).await {
                Ok(Ok(end)) => end,
                Ok(Err(error)) => format!("its output cannot be read: {error}"),
                Err(_) => format!("it had no answer within {} s", PROBE_MAX.as_secs()),
            },
            Err(error) => format!("it cannot be started: {error}"),
        };
        let outcome = ProbeOutcome::from_steps(&steps, end);
        if outcome != ProbeOutcome::Signature {
            self.health.set_restart_reason(None);
        }
        if let Ok(mut child) = child {
            // The probe may have ended already.
            let _ = child.kill().await;
        }
        outcome
    }
}

/// Collects the steps of a probe until it ends. Returns how it ended.
async fn read_steps(child: &mut Child, steps: &mut Vec<ProbeStep>) -> io::Result<String> {
    let output = child.stdout.take().ok_or(io::ErrorKind::BrokenPipe)?;
    let mut lines = BufReader::new(output.take(OUTPUT_BYTES_MAX)).split(b'\n');
    while let Some(line) = lines.next_segment().await? {
        steps.extend(ProbeStep::parse(&String::from_utf8_lossy(&line)));
    }
    Ok(format!("it ended with {}", child.wait().await?))
}

/// Returns how long the library may stay as it is, or `None` if it is not silent: a call is stuck
/// in it, signing fails repeatedly, and the number of signatures is still `signatures`.
fn patience(health: &KeyStoreHealth, signatures: u64) -> Option<Duration> {
    let is_silent =
        health.workers_hung > 0 && !health.available && health.signatures_made == signatures;
    // A library that makes one call at a time, such as that of p11-kit, is silent while the HSM
    // generates a key. After a restart, the node would ask for that key again.
    is_silent.then_some(if health.keys_in_making > 0 { MAKE_MAX } else { SILENCE })
}

impl ProbeOutcome {
    /// Judges the steps of a probe. `end` says how its process ended.
    fn from_steps(steps: &[ProbeStep], end: String) -> Self {
        let cause = match steps.last() {
            Some(ProbeStep::Signature) => return Self::Signature,
            Some(ProbeStep::Failure(cause)) => cause.clone(),
            Some(ProbeStep::PinAttempt | ProbeStep::Login) | None => end,
        };
        if steps.contains(&ProbeStep::PinAttempt) && !steps.contains(&ProbeStep::Login) {
            return Self::PinUnconfirmed(cause);
        }
        Self::Failure(cause)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_library_is_silent_only_if_a_call_is_stuck_and_none_signs() {
        let silent = KeyStoreHealth { workers_hung: 1, ..KeyStoreHealth::default() };
        for (health, expected) in [
            (silent, Some(SILENCE)),
            (KeyStoreHealth { keys_in_making: 1, ..silent }, Some(MAKE_MAX)),
            (KeyStoreHealth { workers_hung: 0, ..silent }, None),
            (KeyStoreHealth { available: true, ..silent }, None),
            (KeyStoreHealth { signatures_made: 1, ..silent }, None),
        ] {
            assert_eq!(patience(&health, 0), expected, "{health:?}");
        }
    }

    #[test]
    fn a_login_without_an_answer_counts_as_a_wrong_pin() {
        use ProbeStep::{Login, PinAttempt, Signature};
        let end = || "killed".to_owned();
        for (steps, expected) in [
            (&[][..], ProbeOutcome::Failure(end())),
            (&[PinAttempt], ProbeOutcome::PinUnconfirmed(end())),
            (&[PinAttempt, Login], ProbeOutcome::Failure(end())),
            (&[PinAttempt, Login, Signature], ProbeOutcome::Signature),
        ] {
            assert_eq!(ProbeOutcome::from_steps(steps, end()), expected);
        }
    }
}
