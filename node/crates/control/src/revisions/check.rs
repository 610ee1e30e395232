//! Checks that this machine can serve a content, for its own operators and for other machines.
//!
//! A check opens files and calls servers, which may take half a minute. So it borrows nothing from
//! the task, which goes on following the revision pointer meanwhile, and drops the check when a
//! rollback arrives.

use std::{collections::BTreeMap, pin::pin, sync::Arc};

use exequatur_admin_api::AdminError;
use exequatur_ledger::Feature;
use exequatur_membership::LoadedConfig;
use exequatur_platform::{blocking::BlockingExecutor, error_chain::with_causes};
use exequatur_policy::{
    config::CompiledConfig,
    revision::{Fingerprint, RevisionContent},
};
use tokio::{
    task::{AbortHandle, JoinError, JoinSet},
    time::sleep,
};

use super::{
    Candidate, POLL_INTERVAL, Revisions,
    archive::{encode, read_content},
    plan::{ComparedPlan, unusable},
    queue::unless,
};
use crate::{Installer, LedgerReader, Prepared, SealedStore, run_blocking};

/// A content that this machine can serve with its warnings, or the reason why it cannot.
type Verdict = Result<(Arc<Candidate>, Vec<String>), String>;

/// The checks that other machines have asked for, by the numbers of their requests.
#[derive(Default)]
pub(super) struct AskedChecks {
    pub(super) running: JoinSet<(u64, Verdict)>,
    begun: BTreeMap<u64, AbortHandle>,
}

/// What one check needs.
struct Checker {
    installer: Arc<dyn Installer>,
    ledger: Arc<dyn LedgerReader>,
    sealed: SealedStore,
    blocking: Arc<dyn BlockingExecutor>,
    /// The configuration with the settings of this machine.
    machine: Arc<LoadedConfig>,
    served: Arc<dyn Prepared>,
    /// False if `served` may be only this machine's files, which no revision has.
    serves_a_revision: bool,
}

impl Checker {
    async fn check(self, content: RevisionContent, configured: LoadedConfig) -> Verdict {
        self.check_feature_level(&configured.compiled)?;
        let (prepared, warnings) = self.installer.check(configured, self.served).await?;
        Ok((Arc::new(Candidate { digest: encode(&content).1, content, prepared }), warnings))
    }

    /// Checks a content that another machine asks about. That machine has recorded the check.
    async fn check_stored(self, digest: Fingerprint) -> Verdict {
        let content =
            read_content(&self.sealed, digest).await.map_err(|error| with_causes(&error))?;
        let machine = Arc::clone(&self.machine);
        let compile = move || machine.with_revision(&content).map(|compiled| (content, compiled));
        let (content, configured) = run_blocking(&self.blocking, compile).await?;
        Box::pin(self.check(content, configured)).await
    }

    /// Checks that every node can read a content: the region's other machines, also one that is
    /// stopped now, and its stand-ins.
    fn check_feature_level(&self, compiled: &CompiledConfig) -> Result<(), String> {
        let ledger = self.ledger.ledger();
        let of_upstream =
            compiled.policy.upstreams.values().find_map(|upstream| upstream.level_2_setting);
        let archives = &compiled.settings.audit.archives;
        let of_bucket = archives.iter().find_map(|archive| archive.to.bucket()?.level_2_setting);
        let mut streams = compiled.settings.audit.streams.iter();
        let is_placed = streams.any(|stream| stream.jurisdiction.is_some());
        let roles = compiled.settings.roles.as_ref().map(|_| "`[roles]`");
        let failover = compiled.policy.failover_after.map(|_| "`region.failover`");
        // A region that has joined as a tiebreaker may not have the ledger yet.
        let has_key = compiled.policy.values.contains("region.tiebreaker")
            && !compiled.federation.is_tiebreaker(&compiled.policy.region);
        // `config new` writes the key, also for a region that joins a federation at level 1. Such a
        // region has never had a machine of 0.2.0, and the copy for a stand-in lacks `[keys]`.
        let names_sets =
            |config: &CompiledConfig| config.policy.values.contains("keys.separate_sets");
        let had_sets = self.serves_a_revision && names_sets(&self.served.configured().compiled);
        let adds_sets = names_sets(compiled) && !had_sets;
        let lacking = [
            (has_key.then_some("`region.tiebreaker`"), Feature::Tiebreakers),
            (failover, Feature::AutomaticFailover),
            (of_upstream, Feature::UpstreamSettings),
            (compiled.settings.audit.heartbeat_setting(), Feature::HeartbeatSettings),
            (compiled.policy.provider_id_setting(), Feature::ProviderSubjects),
            (of_bucket, Feature::BucketSettings),
            (is_placed.then_some("`audit.stream.jurisdiction`"), Feature::OnwardTransfers),
            (roles, Feature::RolesInRevision),
            (compiled.policy.gateway_setting(), Feature::GatewaySettings),
            (adds_sets.then_some("`keys.separate_sets`"), Feature::SeparateKeySets),
        ]
        .into_iter()
        .find_map(|(setting, needed)| {
            Some((setting.filter(|_| !ledger.has_feature(needed))?, needed))
        });
        let Some((setting, needed)) = lacking else { return Ok(()) };
        Err(format!(
            "{setting} needs feature level {0}, and level {1} is in force: remove it, or update \
             every node and run `exequatur node raise-level {0}`",
            needed.level(),
            ledger.level()
        ))
    }
}

impl Revisions {
    fn checker(&self) -> Checker {
        Checker {
            installer: Arc::clone(&self.parts.installer),
            ledger: Arc::clone(&self.parts.ledger),
            sealed: self.parts.sealed.clone(),
            blocking: Arc::clone(&self.parts.seams.blocking),
            machine: Arc::clone(&self.started),
            served: Arc::clone(&self.served.prepared),
            serves_a_revision: self.loaded.is_some() || self.began_with_copy,
        }
    }

    /// Checks a content whose check is recorded, and returns warnings. The revision pointer may be
    /// another one afterwards.
    pub(super) async fn check_here(
        &mut self,
        compared: &ComparedPlan,
    ) -> Result<Vec<String>, AdminError> {
        let check = self.checker().check(compared.content.clone(), compared.configured.clone());
        let mut check = pin!(unless(self.overtaken(), Box::pin(check)));
        // The node keeps following revisions during a check, which may take half a minute.
        let verdict = loop {
            tokio::select! {
                biased;
                verdict = &mut check => break verdict?,
                // Another machine may be rolling back. A fault shows in the health check.
                () = sleep(POLL_INTERVAL) => drop(Box::pin(self.poll()).await),
            }
        };
        let (candidate, warnings) = verdict.map_err(unusable)?;
        self.checked = candidate;
        Ok(warnings)
    }

    /// Begins the checks that other machines ask for, and takes the answers of those that have ended.
    pub(super) fn answer_checks(&mut self) {
        while let Some(ended) = self.asked.running.try_join_next() {
            self.take_answer(ended);
        }
        let asked: BTreeMap<u64, Fingerprint> =
            self.machines.running().filter_map(|(_, machine)| machine.asks).collect();
        self.state.answers.retain(|number, _| asked.contains_key(number));
        self.asked.begun.retain(|number, check| {
            let is_wanted = asked.contains_key(number);
            if !is_wanted {
                check.abort();
            }
            is_wanted
        });
        for (number, digest) in asked {
            if !self.asked.begun.contains_key(&number) {
                let check = Box::pin(self.checker().check_stored(digest));
                let handle = self.asked.running.spawn(async move { (number, check.await) });
                self.asked.begun.insert(number, handle);
            }
        }
    }

    pub(super) fn take_answer(&mut self, ended: Result<(u64, Verdict), JoinError>) {
        // The other machine reports one that gives no answer.
        let Ok((number, verdict)) = ended else { return };
        let answer = verdict.map(|(candidate, warnings)| {
            self.checked = candidate;
            warnings
        });
        self.state.answers.insert(number, answer);
    }
}
