//! Failpoints: named points at which tests stop, delay or break the program (crate `fail`). Release
//! builds contain none, because failpoints need debug assertions and the feature `failpoints`,
//! which only tests and the simulator enable.
//!
//! `failpoint!("log-sync")` is placed directly before or after a step that must survive a crash on
//! either side. `failpoint!("log-not-cut", Ok(()))` is a mutant: when it is set to `return`, the
//! enclosing function returns this value immediately. With `if CONDITION => VALUE`, it does so only while
//! the condition holds. Names are unique. [`STEPS`] lists the steps, and [`MUTANTS`] the mutants.

#[cfg(all(feature = "failpoints", debug_assertions))]
#[doc(hidden)]
pub use fail;

/// Marks a failpoint. See [`failpoints`](crate::failpoints).
#[cfg(all(feature = "failpoints", debug_assertions))]
#[macro_export]
macro_rules! failpoint {
    ($name:literal) => {
        $crate::failpoints::fail::fail_point!($name);
    };
    ($name:literal, if $condition:expr => $instead:expr) => {
        $crate::failpoints::fail::fail_point!($name, $condition, |_| $instead);
    };
    ($name:literal, $instead:expr) => {
        $crate::failpoints::fail::fail_point!($name, |_| $instead);
    };
}

/// Marks a failpoint. See [`failpoints`](crate::failpoints).
#[cfg(not(all(feature = "failpoints", debug_assertions)))]
#[macro_export]
macro_rules! failpoint {
    ($name:literal $($rest:tt)*) => {};
}

/// The active failpoints. They are reset when this value is dropped.
#[must_use]
pub struct FailpointGuard {
    #[cfg(all(feature = "failpoints", debug_assertions))]
    _scenario: fail::FailScenario<'static>,
}

/// Activates the failpoints in the environment variable `FAILPOINTS`, such as
/// `token-leave=panic;log-sync=sleep(1000)`. Release builds ignore the variable.
pub fn from_environment() -> FailpointGuard {
    FailpointGuard {
        #[cfg(all(feature = "failpoints", debug_assertions))]
        _scenario: fail::FailScenario::setup(),
    }
}

/// When set to `return`, a snapshot is written after about 4 KiB of log.
pub const SNAPSHOTS_OFTEN: &str = "snapshots-often";

/// When set to `return`, every used refresh token counts as used long ago.
pub const USED_LONG_AGO: &str = "used-long-ago";

/// When set to `return`, a silent learner is removed after seconds, and not after a day.
pub const ABSENCE_IS_SHORT: &str = "absence-is-short";

/// When set to `return`, no pause of the pass that reads audit logs again is longer than 200 ms.
pub const AUDIT_CHECK_SOON: &str = "audit-check-soon";

/// When set to `return`, a node writes a heartbeat each second.
pub const HEARTBEAT_SOON: &str = "heartbeat-soon";

/// When set to `return`, a log without a reader drops lines after the first few.
pub const LOG_QUEUE_IS_SHORT: &str = "log-queue-is-short";

/// When set to `return`, a key in memory signs at once, even if other regions do not know it yet.
pub const DELEGATED_AT_ONCE: &str = "delegated-at-once";

/// When set to `return`, new keys for tree heads of audit logs are those of a key store without
/// Ed25519.
pub const NO_ED25519: &str = "no-ed25519";

/// When set to `return`, the program reports the version 0.0.1.
pub const EARLIER_BUILD: &str = "earlier-build";

/// When set to `return`, the node plays the next release: it also supports the feature level that only
/// tests have.
pub const NEXT_RELEASE: &str = "next-release";

/// When set to `return`, each leader claims that all regions have reported a time 50 minutes ahead
/// of their clocks. The ledger keeps revocations for an hour after their end, so it forgets none
/// that still matters.
pub const LEADER_LIES: &str = "leader-lies";

/// The failpoint in the common statements of both databases. `panic` stands for a panic of the
/// driver.
pub const DATABASE_STATEMENT: &str = "database-statement";

/// The failpoint before each use of a session with PostgreSQL, also of the one with the lock.
pub const DATABASE_SESSION: &str = "database-session";

/// The failpoint just before the index of persons is changed. The simulated database has no such
/// index.
pub const AUDIT_INDEX: &str = "audit-index";

/// Steps at which a crash, a pause or a panic must cause no damage.
#[rustfmt::skip]
pub const STEPS: &[&str] = &[
    "guard-flush", "guard-vote", "guard-voted", "append-take", "applied", "apply",
    "apply-committed", "apply-recorded",
    "audit-anchor", "audit-anchored", "audit-append", "audit-appended", "audit-edge", "audit-pack",
    "audit-rewrite",
    "certificates-swap", "cosign", "duty", "forward-answer", "forward-take", "key-activate", "key-destroy", "key-make", "leader-write",
    "leader-written", "list-draw", "list-publish", "list-sign", "log-answer", "log-cut",
    "log-open", "log-purge", "log-shortened", "log-sync", "log-synced", "log-write", "outbox-claim", "outbox-send",
    "outbox-settle", "probe-answer", "propose", "published", "revoke-answer", "revoke-save",
    "snapshot-build", "snapshot-install", "snapshot-installed", "snapshot-rename",
    "snapshot-renamed", "snapshot-write", "start-count", "start-counted", "token-leave",
    "token-record", "token-sign", "token-signed", "vote-save", "vote-saved",
];

/// The steps of `exequatur recover`, in order. After a crash at any of them, the command can be repeated.
pub const RECOVERY_STEPS: &[&str] = &[
    "recover-decided",
    "recover-keys-made",
    "recover-node-retired",
    "recover-node-made",
    "recover-restored",
    "recover-revision-installed",
    "recover-noted",
];

/// The mutants, each with the defect that it causes.
#[rustfmt::skip]
pub const MUTANTS: &[(&str, &str)] = &[
    ("abroad-not-noted", "a logout does not end the tokens that other regions accept"),
    ("age-by-arrival", "a view counts from the answer to the probe, not from the probe"),
    ("age-by-wall-clock", "the age of a view is measured by a clock that can be set"),
    ("agreed-ignored", "tokens are checked without the revocations in the ledger"),
    ("always-fresh", "no view is ever stale"),
    ("guard-not-lowered", "the rollback guard is not lowered when the log is truncated"),
    ("audit-not-restored", "a node continues at the end of the log that a promoted standby has"),
    ("audit-not-written", "requests continue without their audit record"),
    ("audit-written-twice", "each audit record is saved twice"),
    ("ballot-forgotten", "a node forgets that it has yielded to another survivor"),
    ("batches-not-kept", "a node keeps no batches, and records each failover as a loss"),
    ("born-later", "tokens state a ledger position after every revocation"),
    ("build-not-announced", "a node does not announce its feature levels after an update"),
    ("copy-not-awaited", "an apply is confirmed before the stand-in has its copy"),
    ("entropy-repeats", "random numbers repeat"),
    ("epoch-not-counted", "a ledger that is founded again has the epoch of the earlier one"),
    ("fault-ignored", "a node continues after its disk has failed"),
    ("heads-not-cosigned", "witnesses do not sign the heads of other regions' audit logs"),
    ("in-service-unasked", "a stand-in passes the checks of balancers without a duty"),
    ("issuance-not-checked", "tokens are issued under a key that other regions do not know yet"),
    ("late-batch-not-fenced", "a batch is saved after its writer has found that it was lost"),
    ("leader-not-written", "the leader acknowledges proposals and writes nothing"),
    ("ledger-not-published", "requests never see what the node applies"),
    ("ledger-not-replayed", "a start treats the log as applied"),
    ("log-not-cut", "entries that another leader replaced stay in the log"),
    ("log-not-written", "the log confirms writes that it does not make"),
    ("logout-answered-early", "a logout is acknowledged before it is committed"),
    ("logout-left-to-home", "a stand-in ignores logouts for the home region's users until it serves"),
    ("loss-confirmed-unseen", "a region confirms the loss of a region that answers it"),
    ("loss-ends-nothing", "the tokens of a recorded loss stay valid"),
    ("loss-not-recorded", "a node continues after a loss, and does not record it"),
    ("mark-dropped-early", "a node forgets its own revocation before its ledger has it"),
    ("mark-not-made", "a node does not enforce its own pending revocations"),
    ("never-omits-assertion", "a guarantee overlooks identity assertions for outside servers"),
    ("never-omits-border", "a guarantee overlooks border grants"),
    ("never-omits-gateway", "a guarantee overlooks the gateways that forward the region's users"),
    ("never-omits-introspection", "a guarantee overlooks tokens that other regions introspect"),
    ("never-omits-logout", "a guarantee overlooks forwarded logouts"),
    ("never-omits-onward", "a guarantee overlooks the stand-ins of receivers"),
    ("never-omits-stand-in", "a guarantee overlooks the region's own stand-ins"),
    ("other-side-not-revoked", "the revocation of a token that the other side has signed is acknowledged, and ends nothing"),
    ("other-side-refused", "a token that the other side has signed is called inactive"),
    ("outage-not-reported", "the evacuation of a stand-in does not name the users that it leaves"),
    ("outbox-not-saved", "a revocation that waits for the federation is not on disk"),
    ("outbox-not-sent", "a revocation that waits is never sent"),
    ("overlay-forgotten", "a start forgets revocations that are not known to be committed"),
    ("past-by-common-time", "data is deleted by the time that the leader claims"),
    ("past-by-own-clock", "revocations expire by the clock of one machine"),
    ("border-not-approved", "a region sends users across a border that is not approved"),
    ("change-not-approved", "a region stages a change of the federation document unasked"),
    ("change-without-absent", "a change that needs approval waits for no region that is out of service"),
    ("place-not-checked", "a node continues after its region has removed it"),
    ("place-twice", "all tokens share one index of the status list"),
    ("probe-without-place", "the only voter confirms views without the region's database"),
    ("probe-without-quorum", "a leader confirms views without a quorum"),
    ("recovery-ends-no-tokens", "a recovery leaves the tokens valid whose revocations may be lost"),
    ("recovery-keeps-backup", "a recovery puts the backup's revision in force, and ignores later ones"),
    ("request-not-withdrawn", "the request for an evacuation outlives its command"),
    ("return-not-advised", "`status` never advises to bring a region back"),
    ("return-without-overlap", "a stand-in stops at the moment at which its home region returns"),
    ("reuse-not-ended", "a login continues although two machines have accepted its refresh token"),
    ("revoke-answered-early", "a revocation is acknowledged before it is committed"),
    ("snapshot-not-installed", "a node treats a snapshot as installed"),
    ("snapshot-not-kept", "a snapshot is not written, and the log is truncated as if it were"),
    ("stand-in-always-ready", "`status` calls every stand-in ready"),
    ("stand-in-forgets-values", "a stand-in does not save the single-use values that it accepts"),
    ("stand-in-not-ended", "`revoke region --end-stand-in` leaves the stand-in and its window"),
    ("stand-in-not-recorded", "a stand-in issues tokens without an audit record"),
    ("stand-in-omits-home-keys", "a stand-in's key set has only failover keys"),
    ("stand-in-unasked", "a stand-in also serves users whose region is in service"),
    ("start-not-counted", "a start is not counted"),
    ("values-not-restored", "batches are saved again without their single-use values"),
    ("view-confirms-itself", "a node confirms its view by its own ledger"),
    ("vote-needs-slot", "a vote waits for the HSM"),
    ("vote-not-saved", "a vote does not survive a crash"),
    ("window-ignored", "a key set has failover keys outside their window"),
    ("window-starts-no-rotation", "a region keeps its signing key after the window of a failover key"),
];

#[cfg(test)]
mod tests {
    use std::{collections::BTreeMap, fs, path::Path};

    use super::*;

    /// Counts the failpoints in the files of a folder, by name.
    fn find(folder: &Path, found: &mut BTreeMap<String, usize>) {
        for entry in fs::read_dir(folder).unwrap() {
            let path = entry.unwrap().path();
            if path.is_dir() {
                find(&path, found);
            } else if path.extension().is_some_and(|end| end == "rs")
                && !path.ends_with("failpoints.rs")
            {
                let text = fs::read_to_string(&path).unwrap();
                for rest in text.split("failpoint!(").skip(1) {
                    let name = rest.split('"').nth(1).unwrap();
                    *found.entry(name.to_owned()).or_default() += 1;
                }
            }
        }
    }

    #[test]
    fn every_failpoint_is_unique_and_listed() {
        let mut found = BTreeMap::new();
        find(&Path::new(env!("CARGO_MANIFEST_DIR")).join("../.."), &mut found);
        let listed = STEPS.iter().copied().chain(MUTANTS.iter().map(|(name, _)| *name));
        let settings = [
            ABSENCE_IS_SHORT,
            AUDIT_CHECK_SOON,
            HEARTBEAT_SOON,
            LOG_QUEUE_IS_SHORT,
            DELEGATED_AT_ONCE,
            EARLIER_BUILD,
            LEADER_LIES,
            NEXT_RELEASE,
            NO_ED25519,
            SNAPSHOTS_OFTEN,
            USED_LONG_AGO,
        ];
        let mut listed: Vec<&str> = listed.chain(settings).collect();
        listed.extend([AUDIT_INDEX, DATABASE_SESSION, DATABASE_STATEMENT]);
        listed.extend(RECOVERY_STEPS);
        listed.sort_unstable();
        assert_eq!(found.keys().collect::<Vec<_>>(), listed);
        assert!(found.values().all(|times| *times == 1), "{found:?}");
    }
}
