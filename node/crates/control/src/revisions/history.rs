//! Answers questions about earlier revisions and candidates.

use std::sync::Arc;

use exequatur_admin_api::{
    AdminError,
    model::{RevisionList, ShownCandidate, ShownRevision, TriedCandidate},
};
use exequatur_policy::{
    config::with_machine_settings,
    revision::{ProviderIdentity, ProviderPeriod, RevisionContent, RevisionHeader},
};

use super::{
    Revisions,
    plan::{failed, refused},
};
use crate::sealed_store::SealedError;

impl Revisions {
    /// Returns the revisions, without candidates.
    pub(super) async fn history(&mut self) -> Result<RevisionList, AdminError> {
        let head = self.head.as_ref().map(|(_, head)| head.revision);
        let (revisions, gap) = self.archive.history(head).await.map_err(failed)?;
        let gap = gap.or_else(|| {
            self.state.fault.clone().filter(|_| self.is_behind_ledger || revisions.is_empty())
        });
        Ok(RevisionList { revisions, candidates: Vec::new(), gap })
    }

    /// Returns the revisions with the candidates that were tried between them.
    pub(super) async fn history_with_candidates(&mut self) -> Result<RevisionList, AdminError> {
        let mut list = self.history().await?;
        let head = self.head.as_ref().map(|(_, head)| head.clone());
        let running = head.as_ref().and_then(|head| head.running_trial());
        let latest =
            head.as_ref().and_then(|head| head.trial.as_ref()).map(|trial| trial.candidate);
        for mut next in list.revisions.iter().map(|header| header.tried).chain([latest]) {
            let place = list.candidates.len();
            while let Some(id) = next.take() {
                match self.archive.header(id).await {
                    Ok(header) => {
                        next = header.tried;
                        let share =
                            running.filter(|trial| trial.candidate == id).map(|trial| trial.share);
                        list.candidates.insert(place, TriedCandidate { id, header, share });
                    }
                    Err(error @ (SealedError::Missing | SealedError::Unsigned)) => {
                        list.gap.get_or_insert(format!("candidate {id} is unknown: {error}"));
                    }
                    Err(error) => return Err(failed(error)),
                }
            }
        }
        Ok(list)
    }

    /// Returns the content of a revision in a history.
    pub(super) async fn content(
        &self,
        history: &[RevisionHeader],
        number: u64,
    ) -> Result<RevisionContent, AdminError> {
        let header = history.iter().find(|header| header.number == number).ok_or_else(|| {
            refused(format!("there is no revision {number}: `exequatur config history` lists them"))
        })?;
        self.content_of(header).await.map_err(|error| {
            AdminError::local(format!("revision {number} cannot be read: {error}"))
        })
    }

    async fn content_of(&self, header: &RevisionHeader) -> Result<RevisionContent, SealedError> {
        if header.content == self.served.digest {
            return Ok(self.served.content.clone());
        }
        self.archive.content(header.content).await
    }

    pub(super) fn with_own_settings(
        &self,
        content: RevisionContent,
    ) -> Result<RevisionContent, AdminError> {
        let region =
            with_machine_settings(&content.region, &self.started.content.region).map_err(failed)?;
        Ok(RevisionContent { region, ..content })
    }

    pub(super) async fn show(&mut self, number: Option<u64>) -> Result<ShownRevision, AdminError> {
        let history = self.history().await?;
        let revision = number.or(history.revisions.last().map(|header| header.number));
        let revision = revision.ok_or_else(|| refused(history.gap.unwrap_or_default()))?;
        let content = self.with_own_settings(self.content(&history.revisions, revision).await?)?;
        let trial = self.head.as_ref().and_then(|(_, head)| head.running_trial());
        let candidate_share = trial.filter(|_| number.is_none()).map(|trial| trial.share);
        Ok(ShownRevision { revision, content, candidate_share })
    }

    /// Returns the candidate whose id begins with `prefix`, or else the last one.
    pub(super) async fn show_candidate(
        &mut self,
        prefix: Option<&str>,
    ) -> Result<ShownCandidate, AdminError> {
        const LISTS: &str = "`exequatur config history --output json` lists the whole ids";
        let mut found = self.history_with_candidates().await?.candidates;
        found.retain(|tried| prefix.is_none_or(|prefix| tried.id.to_string().starts_with(prefix)));
        let Some(TriedCandidate { id, header, .. }) = found.pop() else {
            return Err(refused(match prefix {
                Some(prefix) => format!("no candidate has the id {prefix:?}: {LISTS}"),
                None => {
                    "no candidate has been tried: `exequatur apply --shadow` tries one".to_owned()
                }
            }));
        };
        if let Some(prefix) = prefix.filter(|_| !found.is_empty()) {
            return Err(refused(format!(
                "the ids of several candidates begin with {prefix:?}: {LISTS}"
            )));
        }
        let content = self.content_of(&header).await.map_err(|error| {
            AdminError::local(format!("candidate {id} cannot be read: {error}"))
        })?;
        Ok(ShownCandidate { candidate: id, content: self.with_own_settings(content)? })
    }

    /// Returns the providers of all revisions, those in force first.
    pub(super) async fn provider_periods(&mut self) -> Result<Vec<ProviderPeriod>, AdminError> {
        let revisions = self.history().await?.revisions;
        let mut periods = Vec::new();
        let mut later: Option<&RevisionHeader> = None;
        let unknown = |revision, later: Option<&RevisionHeader>| ProviderPeriod {
            revision,
            until: later.map(|header| header.at),
            providers: None,
        };
        for header in revisions.iter().rev() {
            let follows_gap = later.is_some_and(|later| later.number != header.number + 1);
            periods.extend(follows_gap.then(|| unknown(header.number + 1, later)));
            // Most revisions change clients and rules, and need not be read.
            if follows_gap || later.is_none_or(RevisionHeader::may_change_providers) {
                let providers = self.providers_of(header).await?;
                periods.push(ProviderPeriod { providers, ..unknown(header.number, later) });
            }
            later = Some(header);
        }
        let first = later.map_or(2, |header| header.number);
        periods.extend((first > 1).then(|| unknown(first - 1, later)));
        Ok(periods)
    }

    /// Returns `None` if the database has lost the revision, or if this program cannot compile it.
    async fn providers_of(
        &mut self,
        header: &RevisionHeader,
    ) -> Result<Option<Vec<ProviderIdentity>>, AdminError> {
        if header.content == self.served.digest {
            return Ok(Some(ProviderIdentity::of_policy(
                &self.served.prepared.configured().compiled.policy,
            )));
        }
        if let Some(known) = self.former_providers.get(&header.content) {
            return Ok(Some(known.clone()));
        }
        let content = match self.archive.content(header.content).await {
            Ok(content) => content,
            Err(SealedError::Missing) => return Ok(None),
            Err(error) => return Err(failed(error)),
        };
        let started = Arc::clone(&self.started);
        let compiled = self.run_blocking(move || started.with_revision(&content)).await;
        let providers = compiled
            .ok()
            .map(|configured| ProviderIdentity::of_policy(&configured.compiled.policy));
        self.former_providers
            .extend(providers.clone().map(|providers| (header.content, providers)));
        Ok(providers)
    }
}
