//! Serves requests about one person: those of this region's operators, and those of the person's home region.

use std::{collections::BTreeSet, sync::Arc, time::Duration};

use bytes::Bytes;
use exequatur_admin_api::{AdminError, Intent, PersonalText, RecordedAction, Recorder};
use exequatur_audit::{Action, ErasureCounts, PersonName, SearchCursor, SubjectPage, SubjectQuery};
use exequatur_consensus::consensus::{
    Consensus, SubjectResponder,
    control::{ActionFuture, ControlError},
};
use exequatur_core::{
    region::{RegionId, RegionNumber},
    remote_text::sanitise,
};
use exequatur_exchange::guest;
use exequatur_policy::{
    operator::Operator,
    region_policy::RegionPolicy,
    revision::SearchedIssuer,
    subject::{PairwiseKey, Subject},
};
use futures_util::{StreamExt as _, stream::FuturesUnordered};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use serde_json::json;
use tokio::{sync::Mutex, time::Instant};

use crate::{
    CustodianSource, PolicySource,
    accounts::{ServiceAccount, service_accounts},
    retention_error,
};

/// The time after which a request begins no further search. Each request has two audit records, so
/// one request does as much as fits in a short wait.
const STEP: Duration = Duration::from_secs(1);
/// The number of records after which a request begins no further search.
const RECORDS_MAX: usize = 4_096;
/// The number of distinct sets of stored claims after which a request begins no further search.
/// Each set may have some kilobytes.
const CLAIM_SETS_MAX: usize = 256;

/// One step of a search for a user's data in one region. A step takes at most a few seconds, so that no
/// request lasts long, however large the logs are.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct SubjectStep {
    /// The issuers that the user belongs or belonged to. They need not be in force.
    pub issuers: Vec<SearchedIssuer>,
    /// The user's id at the provider. It is neither logged nor recorded, and stays in the region.
    pub value: PersonalText,
    /// The other region to search, which finds the user only as a guest. Without it, the node's own.
    pub region: Option<RegionId>,
    /// `next` of the step before.
    pub after: Option<SubjectCursor>,
}

/// The place at which a search continues.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct SubjectCursor {
    /// The number of issuers whose search has ended.
    pub issuers: u16,
    /// The place in the search under the next one.
    pub row: Option<SearchCursor>,
}

impl SubjectStep {
    /// Returns the user as each of the issuers names them.
    pub fn users(&self) -> impl Iterator<Item = Subject<'_>> {
        self.issuers.iter().map(|issuer| self.user(issuer))
    }

    fn user<'a>(&'a self, at: &'a SearchedIssuer) -> Subject<'a> {
        Subject { issuer: &at.issuer, tenant: at.tenant.as_deref(), value: self.value.expose() }
    }
}

/// Searches this region's database, or lets another region search its own.
pub struct SubjectService {
    policy: PolicySource,
    custodian: CustodianSource,
    consensus: Arc<Consensus>,
    recorder: Recorder,
    /// Lets other regions use one search at a time.
    turn: Mutex<()>,
}

/// What the home region sends. It names no operator.
#[derive(Serialize, Deserialize)]
struct GuestRequest {
    pseudonym: String,
    query: SubjectQuery,
}

impl SubjectService {
    /// Creates the service, which answers other regions as long as it exists.
    pub fn new(
        policy: PolicySource,
        custodian: CustodianSource,
        consensus: Arc<Consensus>,
        recorder: Recorder,
    ) -> Arc<Self> {
        let service =
            Arc::new(Self { policy, custodian, consensus, recorder, turn: Mutex::new(()) });
        service.consensus.answer_subjects_with(Arc::<Self>::downgrade(&service));
        service
    }

    /// Carries out one step of a report, and returns where the next one begins. `key` makes the
    /// pseudonyms by which other regions know this region's users.
    ///
    /// # Errors
    /// The step is not valid, the database fails, or the other region does not answer.
    pub async fn report(
        &self,
        action: &RecordedAction,
        key: &PairwiseKey,
        step: &SubjectStep,
    ) -> Result<(SubjectPage, Option<SubjectCursor>), AdminError> {
        self.serve(action, key, step, false).await
    }

    /// Erases what a step of [`Self::report`] would find, and counts it.
    ///
    /// # Errors
    /// As for a report. With `audit.minimum`, it also fails while the clocks of the regions differ.
    pub async fn erase(
        &self,
        action: &RecordedAction,
        key: &PairwiseKey,
        step: &SubjectStep,
    ) -> Result<(ErasureCounts, Option<SubjectCursor>), AdminError> {
        let (page, next) = self.serve(action, key, step, true).await?;
        Ok((page.erased.ok_or_else(other_release)?, next))
    }

    /// Returns the user's `sub` at each service that is open to them, under each issuer of the step.
    ///
    /// # Errors
    /// The node lacks the revision in force.
    pub fn accounts(
        &self,
        policy: &RegionPolicy,
        key: &PairwiseKey,
        step: &SubjectStep,
    ) -> Result<Vec<ServiceAccount>, AdminError> {
        let now = (self.custodian)()?.clock.now();
        Ok(step.users().flat_map(|user| service_accounts(policy, key, &user, now)).collect())
    }

    async fn serve(
        &self,
        action: &RecordedAction,
        key: &PairwiseKey,
        step: &SubjectStep,
        erases: bool,
    ) -> Result<(SubjectPage, Option<SubjectCursor>), AdminError> {
        let custodian = (self.custodian)()?;
        let host = match &step.region {
            None => None,
            Some(host) => Some((host, self.host_number(action, host)?)),
        };
        let mut issuers: Vec<&SearchedIssuer> = step.issuers.iter().collect();
        if host.is_none() {
            // An issuer may have had a tenant in one revision and none in another. That changes the
            // pseudonyms at other regions, but not the name here.
            let mut seen = BTreeSet::new();
            issuers.retain(|searched| seen.insert(searched.issuer.clone()));
        }
        let first = step.after.unwrap_or_default();
        if usize::from(first.issuers) >= issuers.len() {
            return Err(AdminError::refused("`issuers` has no issuer that is left to search"));
        }
        let began = Instant::now();
        let mut cursor = first;
        let mut found = SubjectPage::default();
        while let Some(&issuer) = issuers.get(usize::from(cursor.issuers)) {
            let is_full =
                found.records.len() >= RECORDS_MAX || found.stored.len() >= CLAIM_SETS_MAX;
            // Each request makes at least one step, so that the search always advances.
            if cursor != first && (is_full || began.elapsed() >= STEP) {
                return Ok((found, Some(cursor)));
            }
            let user = step.user(issuer);
            let query = SubjectQuery { after: cursor.row, erases, ..SubjectQuery::default() };
            let page = match host {
                None => {
                    let name = PersonName::at_provider(user.issuer, user.value);
                    custodian.serve_subject(action, &name, &query).await.map_err(retention_error)
                }
                Some((host, number)) => {
                    let pseudonym = guest::pseudonym(key, host, &user);
                    let request = GuestRequest { pseudonym, query };
                    self.ask(number, &request).await.map_err(AdminError::from)
                }
            };
            match page {
                Ok(page) => found.extend(page),
                Err(error) if cursor == first => return Err(error),
                // What is erased already must be counted. The next request meets the fault again.
                Err(_) => return Ok((found, Some(cursor))),
            }
            cursor.row = found.next.take();
            if cursor.row.is_none() {
                cursor.issuers = cursor.issuers.saturating_add(1);
            }
            // Another region may answer with the same cursor again and again.
            if cursor == first {
                return Err(AdminError::local("the region's search does not advance"));
            }
        }
        Ok((found, None))
    }

    /// Returns the number of another region that can have records of this region's users.
    fn host_number(
        &self,
        action: &RecordedAction,
        host: &RegionId,
    ) -> Result<RegionNumber, AdminError> {
        if *host == (self.policy)().region {
            let text = "`region` names this node's own region: leave it out to search here";
            return Err(AdminError::refused(text));
        }
        // Only the second record names the region. A value that names no region could be a person's
        // id.
        let number = self.consensus.region_number(host)?;
        action.set_target(format!("in {host}"));
        if self.consensus.is_tiebreaker(number) {
            let text = format!("`{host}` is a tiebreaker, which has no records of users");
            return Err(AdminError::refused(text));
        }
        Ok(number)
    }

    /// Sends the request to the nodes of a region, in the order in which they answer a probe, until
    /// one succeeds.
    async fn ask(
        &self,
        host: RegionNumber,
        request: &GuestRequest,
    ) -> Result<SubjectPage, ControlError> {
        let nodes = self.consensus.region_nodes(host).into_iter();
        let probe = async |node| self.consensus.ask_summary(node, false).await.map(|_| node);
        let mut running: FuturesUnordered<_> = nodes.map(probe).collect();
        let mut fault = "none of its nodes answers".to_owned();
        while let Some(node) = running.next().await {
            let Some(node) = node else { continue };
            match self.consensus.ask_subject(node, json!(request).to_string().into()).await {
                Ok(answer) => return serde_json::from_slice(&answer).map_err(|_| other_release()),
                Err(error) => fault = sanitise(&error.to_string()),
            }
        }
        Err(ControlError::Local(fault))
    }
}

impl SubjectResponder for SubjectService {
    fn answer(&self, from: RegionNumber, request: Bytes) -> ActionFuture<'_, Bytes> {
        Box::pin(async move {
            let GuestRequest { pseudonym, query } =
                serde_json::from_slice(&request).map_err(|_| other_release())?;
            let _turn = self.turn.lock().await;
            let policy = (self.policy)();
            let home = policy.region_numbers.iter().find(|(_, number)| **number == from);
            let unknown =
                || ControlError::Local("it does not know the region that asks".to_owned());
            let (home, _) = home.ok_or_else(unknown)?;
            // `home` comes from the authenticated sender and not from the request, so a region can
            // search only for its own users.
            let name = PersonName::of_guest(home, &pseudonym);
            let query = SubjectQuery { is_guest: true, ..query };
            let action = if query.erases { Action::EraseSubject } else { Action::ReportSubject };
            let query = &query;
            let search = |action| async move {
                let custodian = (self.custodian)()?;
                let mut page = custodian
                    .serve_subject(&action, &name, query)
                    .await
                    .map_err(retention_error)?;
                if let Some(terms) = custodian.settings.guests.get(home.as_str()) {
                    page.periods = page.periods.map(|own| terms.limit(own));
                }
                Ok::<_, AdminError>(page)
            };
            let operator = Operator::node(&format!("region:{home}"));
            let page = self.recorder.act(&operator, Intent::new(action, None), search).await;
            let page = page.map_err(|error| ControlError::Local(error.message))?;
            Ok(json!(page.for_home()).to_string().into())
        })
    }
}

/// Returns the error for a message that cannot be parsed. It omits the parser's error, which could
/// quote personal data.
fn other_release() -> ControlError {
    ControlError::Local(
        "the regions do not understand each other: compare their releases".to_owned(),
    )
}
