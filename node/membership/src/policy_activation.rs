//! Selects the policy that a node applies. `federation.toml` contains the policy that the operator
//! wants, and the ledger defines which one is in force. A file with a higher version waits until
//! the regions have agreed on it. Until then the node applies its saved copy of the previous
//! policy. When the ledger changes the policy, the node saves the new text and must be restarted.
//!
//! A region can also accept a policy while its nodes run. The nodes give each other the text, and
//! the digest in the ledger verifies it.

use std::{
    sync::{Arc, Mutex, MutexGuard},
    time::Duration,
};

use exequatur_cluster::consensus::{Consensus, Gossip, SharedLedger, control::ControlError};
use exequatur_core::fixed::Digest;
use exequatur_ledger::{Ledger, Objection, PolicyVersion, StagedPolicy};
use exequatur_platform::{
    blocking::{self, BlockingExecutor},
    error_chain::with_causes,
    private_file::PrivateFileError,
    sync::lock,
};
use exequatur_policy::config::{FederationSettings, SourceFile, compile_federation};
use exequatur_verify::jose::sha256;
use tokio::{
    sync::watch,
    time::{Instant, sleep, timeout},
};

use crate::{
    cluster_error::Restart,
    configured::{LoadedConfig, NextPolicy},
    identity::{IdentityError, Membership},
    stored_policies::{StoredPolicies, compiled_with, federation_file},
};

/// The time that the node continues without issuing tokens, so that the operator who changed the
/// policy gets an answer, and nodes that are slightly behind learn of the change.
const LAST_ANSWERS: Duration = Duration::from_secs(1);

/// The pause before the node tries again to save the policy in force.
const SAVE_AGAIN: Duration = Duration::from_secs(1);
/// The part of the node that reports a policy that cannot be saved.
const PART: &str = "policy";
/// The part of the node that reports a policy whose text is missing.
const MISSING: &str = "text of the policy";

/// The time after which other nodes are asked again for the text of a policy, and after which a
/// failed activation is repeated.
const TRY_AGAIN: Duration = Duration::from_millis(500);
/// The time after which the activation of an accepted policy is proposed again. The ledger forgets
/// the request of a region after an hour.
const ACTIVATE_AGAIN: Duration = Duration::from_secs(600);
/// The maximum time that an operator waits until a second machine of the region has the text.
const COPIED_MAX: Duration = Duration::from_secs(10);
/// The interval at which this is checked.
const COPIED_LOOK: Duration = Duration::from_millis(100);
/// The maximum time that an operator waits for another region that has accepted the policy before.
const IN_FORCE_MAX: Duration = Duration::from_secs(3);

/// The policies that a node starts with.
pub(crate) struct Policies {
    texts: Arc<Texts>,
    configured: Arc<LoadedConfig>,
    gossip: Gossip,
}

/// The policies whose texts the node has.
struct Texts {
    kept: StoredPolicies,
    /// The policy that the node applies, and its text.
    own: (Digest, String),
    next: Mutex<Option<NextPolicy>>,
}

impl Policies {
    pub(crate) fn new(configured: &LoadedConfig, gossip: Gossip) -> Result<Self, IdentityError> {
        let (policy, text) =
            (configured.compiled.federation.policy.digest, &configured.federation_text);
        gossip.keep_policy(policy, text);
        if let Some(next) = &configured.next {
            gossip.keep_policy(next.settings.policy.digest, &next.text);
        }
        let texts = Texts {
            kept: StoredPolicies::new(
                Membership::from_config(configured)?.directory().path().to_owned(),
            ),
            own: (policy, text.clone()),
            next: Mutex::new(configured.next.clone()),
        };
        Ok(Self { texts: Arc::new(texts), configured: Arc::new(configured.clone()), gossip })
    }

    /// Returns what follows the ledger's policy.
    pub(crate) fn activation(
        self,
        consensus: &Arc<Consensus>,
        restarts: watch::Sender<Option<Restart>>,
        blocking: &Arc<dyn BlockingExecutor>,
    ) -> PolicyActivation {
        let Self { texts, configured, gossip } = self;
        let (consensus, blocking) = (Arc::clone(consensus), Arc::clone(blocking));
        let configured = Mutex::new(configured);
        PolicyActivation { consensus, texts, configured, gossip, restarts, blocking }
    }
}

impl Texts {
    fn next(&self) -> MutexGuard<'_, Option<NextPolicy>> {
        lock(&self.next)
    }

    /// Returns whether the node has the text of a policy.
    fn has(&self, policy: &Digest) -> bool {
        let next = self.next().as_ref().map(|next| next.settings.policy.digest);
        self.own.0 == *policy || next == Some(*policy)
    }

    /// Saves the policy in force. Returns true if the node must be restarted to apply it.
    fn keep(&self, policy: Digest) -> Result<bool, PrivateFileError> {
        let (own, text) = &self.own;
        if policy == *own {
            let same = |kept: SourceFile| sha256(kept.text.as_bytes()) == sha256(text.as_bytes());
            if !self.kept.in_force().ok().flatten().is_some_and(same) {
                self.kept.keep(text)?;
            }
            return Ok(false);
        }
        let next = self.next().clone().filter(|next| next.settings.policy.digest == policy);
        let Some(next) = next else { return Ok(false) };
        // Without the copy, the node would apply the old policy again after the restart.
        self.kept.keep(&next.text)?;
        Ok(true)
    }

    /// Saves the policy in force, and tries again until this succeeds: a disk may be full for a
    /// while. Returns true if the node must be restarted to apply the policy.
    async fn save_with_retries(
        self: &Arc<Self>,
        policy: Digest,
        blocking: &Arc<dyn BlockingExecutor>,
        report: impl Fn(Option<String>),
    ) -> bool {
        let mut reported = None;
        loop {
            let texts = Arc::clone(self);
            let kept = blocking::run(Arc::clone(blocking), move || texts.keep(policy)).await;
            let cause = match kept {
                Ok(Ok(is_new)) => {
                    report(None);
                    return is_new;
                }
                Ok(Err(error)) => with_causes(&error),
                Err(error) => error.to_string(),
            };
            if reported.as_ref() != Some(&cause) {
                tracing::error!(
                    cause,
                    "cannot save a copy of the policy in force: the node tries again, and does not \
                     apply a new policy before"
                );
                report(Some(format!("cannot save a copy of the policy in force: {cause}")));
                reported = Some(cause);
            }
            sleep(SAVE_AGAIN).await;
        }
    }
}

/// Follows the policy of the ledger, and lets the region accept another one.
pub struct PolicyActivation {
    consensus: Arc<Consensus>,
    texts: Arc<Texts>,
    /// The revision in force, with the policy that the node applies.
    configured: Mutex<Arc<LoadedConfig>>,
    gossip: Gossip,
    /// A signal that the node must be restarted.
    restarts: watch::Sender<Option<Restart>>,
    /// Runs the access to files, which must not delay the heartbeats of Raft.
    blocking: Arc<dyn BlockingExecutor>,
}

impl PolicyActivation {
    /// Sets the revision that the next policy must fit.
    pub fn set_revision(&self, configured: Arc<LoadedConfig>) {
        *lock(&self.configured) = configured;
    }

    fn configured(&self) -> Arc<LoadedConfig> {
        Arc::clone(&lock(&self.configured))
    }

    /// Watches the ledger until the next policy is in force.
    pub(crate) async fn run(self: Arc<Self>) {
        let mut published = self.consensus.published();
        let (mut looked_at, mut proposed): (_, Option<Instant>) = (None, None);
        loop {
            let ledger = self.consensus.ledger();
            let policy = ledger.policy().digest;
            let missing = self.missing(&ledger);
            self.fetch(missing).await;
            let names = self.texts.next().as_ref().map(|next| next.settings.region_names());
            self.consensus.name_next_regions(names.unwrap_or_default());
            // As long as its text is missing, the policy in force cannot be followed.
            let is_known = missing != Some(policy) || self.texts.has(&policy);
            if ledger.id().is_some() && is_known && looked_at.replace(policy) != Some(policy) {
                let report = |problem| self.consensus.report(PART, problem);
                if self.texts.save_with_retries(policy, &self.blocking, report).await {
                    sleep(LAST_ANSWERS).await;
                    self.restarts.send_replace(Some(Restart::Policy));
                    return std::future::pending().await;
                }
            }
            let mut must_repeat = missing.is_some_and(|missing| !self.texts.has(&missing));
            if let Some(policy) = self.agreed(&ledger)
                && proposed.is_none_or(|at| at.elapsed() >= ACTIVATE_AGAIN)
            {
                let is_recorded = self.activate_agreed(policy).await;
                proposed = is_recorded.then(Instant::now);
                must_repeat |= !is_recorded;
            }
            // The ledger may change all the time, or not at all.
            if must_repeat {
                sleep(TRY_AGAIN).await;
            } else {
                SharedLedger::follow(&mut published).await;
            }
        }
    }

    /// Returns the digest of a policy whose text this node lacks: the one in force, or the one that
    /// another machine of its region has accepted.
    fn missing(&self, ledger: &Ledger) -> Option<Digest> {
        let (configured, texts) = (self.configured(), &self.texts);
        let own = &configured.compiled.federation;
        let staged = ledger.config(self.consensus.own().region).and_then(|row| row.staged.as_ref());
        let mut needed = std::iter::once(ledger.policy()).chain(staged.map(|staged| staged.policy));
        let missing =
            needed.find(|policy| policy.version > own.policy.version && !texts.has(&policy.digest));
        missing.map(|policy| policy.digest)
    }

    /// Returns an accepted policy that all regions have staged.
    fn agreed(&self, ledger: &Ledger) -> Option<PolicyVersion> {
        let next = self.texts.next();
        let next = next.as_ref().filter(|next| next.is_accepted)?.settings.policy;
        let is_agreed = next.version > ledger.policy().version && ledger.is_staged(&next);
        is_agreed.then_some(next)
    }

    /// Activates a policy that all regions have staged. Returns whether the ledger has recorded it.
    async fn activate_agreed(&self, policy: PolicyVersion) -> bool {
        if !self.consensus.is_policy_copied(policy.digest).await {
            return false;
        }
        let version = policy.version;
        let activated = self.consensus.activate_policy(version).await;
        tracing::info!(version, ?activated, "all regions have accepted the next policy");
        matches!(activated, Ok(()) | Err(ControlError::Pending))
    }

    /// Waits until another machine of the region has the text of the version that the region has
    /// staged. If the only machine with the text were lost after the activation, the others would
    /// issue nothing.
    async fn wait_for_copy(&self, version: u64) -> Result<(), ControlError> {
        let (consensus, ledger) = (&self.consensus, self.consensus.ledger());
        let staged = ledger.config(consensus.own().region).and_then(|row| row.staged.as_ref());
        let staged = staged.map(|staged| staged.policy).filter(|policy| policy.version == version);
        let Some(policy) = staged else { return Ok(()) };
        let copied = async {
            while !consensus.is_policy_copied(policy.digest).await {
                sleep(COPIED_LOOK).await;
            }
        };
        // The machine that gets the text may activate the policy itself. This node then restarts
        // after a second, so its operator must not wait for a machine that does not respond.
        let activated = async {
            let mut published = consensus.published();
            let _stopped = published.wait_for(|_| self.is_in_force(version)).await.is_err();
        };
        let ready = async {
            tokio::select! {
                () = copied => {}
                () = activated => {}
            }
        };
        timeout(COPIED_MAX, ready).await.map_err(|_| {
            ControlError::Local(format!(
                "only one machine of the region has the text of policy {version}: look at \
                 `exequatur status` on the others, and try again"
            ))
        })
    }

    /// Gets the text of a missing policy from another node, and reports the reason if this fails.
    async fn fetch(&self, missing: Option<Digest>) {
        let mut problem = None;
        if let Some(policy) = missing {
            let saved = match self.obtain(policy).await {
                Ok(next) => self.save(next).await.map(drop),
                Err(error) => Err(error),
            };
            problem = saved.err().map(|error| {
                format!("this node cannot apply the next policy yet, and tries again: {error}")
            });
        }
        self.consensus.report(MISSING, problem);
    }

    async fn obtain(&self, policy: Digest) -> Result<NextPolicy, ControlError> {
        let texts = self.consensus.ask_for_policy(policy).await;
        let configured = self.configured();
        self.run_blocking(move || {
            let is_it = |text: &String| {
                let found = compile_federation(&federation_file(text));
                found.is_ok_and(|found| found.policy.digest == policy)
            };
            let missing = "no other node has sent the text of the policy: install \
                           `federation.toml` here";
            let missing = ControlError::Local(missing.to_owned());
            first_valid(texts.into_iter().filter(is_it), missing, |text| {
                validate_policy(&configured, text)
            })
        })
        .await
    }

    /// Saves a policy that the region accepts, and returns what the ledger needs of it.
    async fn save(&self, next: NextPolicy) -> Result<StagedPolicy, ControlError> {
        let policy = next.settings.policy;
        let regions = next.settings.regions_table();
        let regions = regions.map_err(|error| ControlError::Local(with_causes(&error)))?;
        let (texts, gossip) = (Arc::clone(&self.texts), self.gossip.clone());
        self.run_blocking(move || {
            let saved = texts.kept.accept(&next.text);
            saved.map_err(|error| ControlError::Local(with_causes(&error)))?;
            gossip.keep_policy(policy.digest, &next.text);
            *texts.next() = Some(next);
            Ok(())
        })
        .await?;
        Ok(StagedPolicy { policy, regions })
    }

    /// Activates a version of the policy, once operators of the other regions have done the same.
    /// If this region has not staged it, the region accepts it: from a file that a command has
    /// saved, or from another region.
    pub async fn activate(&self, version: u64) -> Result<(), ControlError> {
        if self.is_in_force(version) {
            return self.withdraw().await;
        }
        if let Some(next) = self.to_accept(version).await? {
            let staged = self.save(next).await?;
            self.consensus.stage_policy(staged).await?;
        }
        self.wait_for_copy(version).await?;
        let is_accepted = self.texts.next().as_ref().is_some_and(|next| next.is_accepted);
        match self.consensus.activate_policy(version).await {
            // Another node has activated it meanwhile.
            Err(ControlError::NotStaged { .. }) if self.is_in_force(version) => Ok(()),
            // This node activates the policy as soon as the other regions have accepted it.
            Err(ControlError::Refused(Objection::NotReady)) if is_accepted => {
                Err(ControlError::Pending)
            }
            // Another region may have accepted it before, and then activates it now.
            Err(ControlError::Pending) => self.wait_until_in_force(version).await,
            done => done,
        }
    }

    /// Keeps the policy in force, although the region has accepted another one.
    async fn withdraw(&self) -> Result<(), ControlError> {
        let (configured, ledger) = (self.configured(), self.consensus.ledger());
        let own = &configured.compiled.federation;
        let is_staged =
            ledger.config(self.consensus.own().region).is_some_and(|row| row.staged.is_some());
        if own.policy != ledger.policy() {
            return Ok(());
        }
        if is_staged {
            let regions = own.regions_table();
            let regions = regions.map_err(|error| ControlError::Local(with_causes(&error)))?;
            self.consensus.stage_policy(StagedPolicy { policy: own.policy, regions }).await?;
        }
        // A command that was interrupted has saved a policy that the region never staged.
        let texts = Arc::clone(&self.texts);
        self.run_blocking(move || {
            *texts.next() = None;
            let withdrawn = texts.kept.withdraw();
            withdrawn.map_err(|error| ControlError::Local(with_causes(&error)))
        })
        .await
    }

    /// Returns the policy that this region must accept first, if it has not staged this version.
    async fn to_accept(&self, version: u64) -> Result<Option<NextPolicy>, ControlError> {
        let ledger = self.consensus.ledger();
        let staged = |region| {
            let staged = ledger.config(region)?.staged.as_ref()?.policy;
            (staged.version == version).then_some(staged)
        };
        let own = staged(self.consensus.own().region);
        let active = ledger.regions().filter(|(region, _)| ledger.is_active(*region));
        let elsewhere: Vec<_> = active.filter_map(|(region, _)| staged(region)).collect();
        let (texts, in_force) = (Arc::clone(&self.texts), ledger.policy().version);
        let saved = self.run_blocking(move || {
            let saved = texts.kept.accepted(in_force);
            saved.map_err(|error| ControlError::Local(with_causes(&error)))
        });
        let saved = saved.await?.filter(|next| next.settings.policy.version == version);
        match (saved, own) {
            (Some(next), Some(own)) if next.settings.policy != own => {
                Err(ControlError::OtherPolicy { version, in_force })
            }
            (_, Some(_)) => Ok(None),
            (Some(next), None) => {
                let configured = self.configured();
                self.run_blocking(move || validate_policy(&configured, next.text).map(Some)).await
            }
            (None, None) => match common_staged_policy(elsewhere, in_force)? {
                Some(policy) => self.obtain(policy.digest).await.map(Some),
                None => Ok(None),
            },
        }
    }

    fn is_in_force(&self, version: u64) -> bool {
        self.consensus.ledger().policy().version == version
    }

    async fn wait_until_in_force(&self, version: u64) -> Result<(), ControlError> {
        let mut published = self.consensus.published();
        let in_force = published.wait_for(|_| self.is_in_force(version));
        match timeout(IN_FORCE_MAX, in_force).await {
            Ok(Ok(_)) => Ok(()),
            Ok(Err(_)) | Err(_) => Err(ControlError::Pending),
        }
    }

    async fn run_blocking<T: Send + 'static>(
        &self,
        work: impl FnOnce() -> Result<T, ControlError> + Send + 'static,
    ) -> Result<T, ControlError> {
        let done = blocking::run(Arc::clone(&self.blocking), work).await;
        done.unwrap_or_else(|error| Err(ControlError::Local(error.to_string())))
    }
}

/// Returns the policy that other regions have staged, if all of them have staged the same one. An
/// operator accepts it by its version.
fn common_staged_policy(
    staged: Vec<PolicyVersion>,
    in_force: u64,
) -> Result<Option<PolicyVersion>, ControlError> {
    let first = staged.first().copied();
    let Some(other) = staged.into_iter().find(|policy| Some(*policy) != first) else {
        return Ok(first);
    };
    Err(ControlError::Local(format!(
        "the regions have staged different files with version {}: one of them must withdraw its \
         file with `exequatur region activate-policy {in_force}`",
        other.version
    )))
}

/// Returns the first text that passes the check, or the reason why the last one did not. The digest
/// of a policy does not cover the whole text, so a node that lies can send one that does not pass.
fn first_valid<T, E>(
    texts: impl Iterator<Item = String>,
    missing: E,
    check: impl Fn(String) -> Result<T, E>,
) -> Result<T, E> {
    let mut reason = missing;
    for text in texts {
        match check(text) {
            Ok(valid) => return Ok(valid),
            Err(error) => reason = error,
        }
    }
    Err(reason)
}

/// Checks that this node can apply a policy with its region file.
fn validate_policy(configured: &LoadedConfig, text: String) -> Result<NextPolicy, ControlError> {
    let next = compiled_with(configured, &text).map_err(|error| {
        ControlError::Local(format!("this region cannot apply the policy: {error}"))
    })?;
    if !keeps_own_settings(&configured.compiled.federation, &next.federation) {
        let text = "the file changes `max_rtt_ms` or `ca`, which are not policy: install it on \
                    every machine, and restart the nodes";
        return Err(ControlError::Local(text.to_owned()));
    }
    Ok(NextPolicy { settings: next.federation, text, is_accepted: true })
}

/// Returns whether a file of another region leaves alone what is not policy. The digest in the
/// ledger does not cover it.
fn keeps_own_settings(own: &FederationSettings, next: &FederationSettings) -> bool {
    let mut regions = next.regions.iter();
    let ca_of = |region| own.regions.get(region).and_then(|region| region.ca.as_ref());
    next.max_rtt == own.max_rtt && regions.all(|(name, region)| region.ca.as_ref() == ca_of(name))
}

#[cfg(test)]
mod tests {
    use std::{collections::BTreeMap, fs, path::PathBuf};

    use exequatur_core::fixed::FixedBytes;
    use exequatur_platform::blocking::BlockingPool;

    use super::*;

    fn texts(directory: PathBuf) -> Arc<Texts> {
        let policy = PolicyVersion { digest: FixedBytes([2; 32]), version: 2 };
        let settings = FederationSettings {
            name: "example".to_owned(),
            policy,
            max_rtt: Duration::from_millis(100),
            regions: BTreeMap::new(),
        };
        let next = NextPolicy { settings, text: "version 2".to_owned(), is_accepted: false };
        Arc::new(Texts {
            kept: StoredPolicies::new(directory),
            own: (FixedBytes([1; 32]), "version 1".to_owned()),
            next: Mutex::new(Some(next)),
        })
    }

    #[tokio::test(start_paused = true)]
    async fn a_policy_is_saved_as_soon_as_the_disk_allows_it() {
        let blocking: Arc<dyn BlockingExecutor> = Arc::new(BlockingPool);
        for (policy, text, is_new) in [([1; 32], "version 1", false), ([2; 32], "version 2", true)]
        {
            let directory = tempfile::tempdir().unwrap();
            let texts = texts(directory.path().to_owned());
            // The file cannot be written while a directory has the name of its unfinished version.
            let obstacle = directory.path().join("policy.toml.new");
            fs::create_dir(&obstacle).unwrap();
            let reports = Mutex::new(Vec::new());
            let report = |problem: Option<String>| {
                if problem.is_some() {
                    fs::remove_dir(&obstacle).unwrap();
                }
                reports.lock().unwrap().push(problem.is_some());
            };
            assert_eq!(
                texts.save_with_retries(FixedBytes(policy), &blocking, report).await,
                is_new
            );
            assert_eq!(*reports.lock().unwrap(), [true, false]);
            assert_eq!(texts.kept.in_force().unwrap().unwrap().text, text);
        }
    }

    #[test]
    fn conflicting_policies_with_one_version_are_refused() {
        let policy = |digest| PolicyVersion { digest: FixedBytes([digest; 32]), version: 2 };
        assert_eq!(common_staged_policy(Vec::new(), 1), Ok(None));
        assert_eq!(common_staged_policy(vec![policy(1), policy(1)], 1), Ok(Some(policy(1))));
        assert!(common_staged_policy(vec![policy(1), policy(2)], 1).is_err());
    }

    #[test]
    fn a_changed_text_does_not_displace_a_valid_one() {
        let valid = |texts: &[&str]| {
            let texts = texts.iter().map(|text| (*text).to_owned());
            let check = |text: String| if text == "valid" { Ok(text) } else { Err("changed") };
            first_valid(texts, "missing", check)
        };
        assert_eq!(valid(&["with another `ca`", "valid"]), Ok("valid".to_owned()));
        assert_eq!(valid(&["with another `ca`"]), Err("changed"));
        assert_eq!(valid(&[]), Err("missing"));
    }

    #[test]
    fn foreign_policy_cannot_change_cas_or_timing() {
        const FILE: &str = "[federation]\nname = \"a\"\n[[region]]\nname = \"eu\"\n\
            jurisdiction = \"EU\"\nissuer = \"https://eu.example\"\nnumber = 1\n";
        const UPSTREAM: &str = "[[upstream]]\nname = \"b\"\naudience = [\"c\"]\n\
            home_region = { fixed = \"eu\" }\n";
        let settings = |added: &str| {
            compile_federation(&federation_file(&format!("{FILE}{added}{UPSTREAM}"))).unwrap()
        };
        let own = settings("");
        let region = "[[region]]\nname = \"us\"\njurisdiction = \"US\"\n\
            issuer = \"https://us.example\"\nnumber = 2\n";
        assert!(keeps_own_settings(&own, &settings(region)));
        assert!(!keeps_own_settings(&own, &settings("ca = \"ca.pem\"\n")));
        let slow = FederationSettings { max_rtt: Duration::from_secs(5), ..own.clone() };
        assert!(!keeps_own_settings(&own, &slow));
    }
}
