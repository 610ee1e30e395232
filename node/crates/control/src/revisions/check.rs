//! Checks that this machine can serve a content, for its own operators and for other machines.
//!
//! A check opens files and calls servers, which may take half a minute. So it borrows nothing from
//! the task, which goes on following the revision pointer meanwhile, and drops the check when a
//! rollback arrives.

use std::{collections::BTreeMap, pin::pin, sync::Arc};

use exequatur_admin_api::AdminError;
use exequatur_membership::LoadedConfig;
use exequatur_platform::{blocking::BlockingExecutor, error_chain::with_causes};
use exequatur_policy::revision::{Fingerprint, RevisionContent};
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
use crate::{Installer, Prepared, SealedStore, run_blocking};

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
    sealed: SealedStore,
    blocking: Arc<dyn BlockingExecutor>,
    /// The configuration with the settings of this machine.
    machine: Arc<LoadedConfig>,
    served: Arc<dyn Prepared>,
}

impl Checker {
    async fn check(self, content: RevisionContent, configured: LoadedConfig) -> Verdict {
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
}

impl Revisions {
    fn checker(&self) -> Checker {
        Checker {
            installer: Arc::clone(&self.parts.installer),
            sealed: self.parts.sealed.clone(),
            blocking: Arc::clone(&self.parts.seams.blocking),
            machine: Arc::clone(&self.started),
            served: Arc::clone(&self.served.prepared),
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
