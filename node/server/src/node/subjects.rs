//! Answers requests about one person: those of this region's operators, and those of the person's home.

use std::sync::Arc;

use bytes::Bytes;
use exequatur_audit::{PersonName, SubjectPage, SubjectQuery};
use exequatur_cluster::consensus::{
    Consensus, SubjectResponder,
    control::{ActionFuture, ControlError},
};
use exequatur_core::region::RegionNumber;
use exequatur_exchange::guest;
use exequatur_operator::manage::{SubjectAnswer, SubjectRequest};
use exequatur_policy::{config::ArchiveContent, subject::Subject, url::sanitise};
use futures_util::{StreamExt as _, stream::FuturesUnordered};
use serde::{Deserialize, Serialize};
use serde_json::json;
use tokio::sync::Mutex;

use super::{background_tasks::TaskParts, retention::control_error};

/// Searches this region's database, or lets another region search its own.
pub(super) struct SubjectService {
    serving: TaskParts,
    consensus: Arc<Consensus>,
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
    pub(super) fn new(serving: &TaskParts, consensus: Arc<Consensus>) -> Arc<Self> {
        let service = Arc::new(Self { serving: serving.clone(), consensus, turn: Mutex::new(()) });
        service.consensus.answer_subjects_with(Arc::<Self>::downgrade(&service));
        service
    }

    /// Carries out one step for an operator.
    pub(super) async fn serve(
        &self,
        operator: &str,
        request: SubjectRequest,
    ) -> Result<SubjectAnswer, ControlError> {
        let (facade, custodian) = (self.serving.active.facade.load(), self.serving.custodian()?);
        let SubjectRequest { issuer, tenant, value, region, query } = request;
        let policy = facade.policy();
        // The issuer need not be in force: records outlast an `[[upstream]]`.
        let user = Subject { issuer: &issuer, tenant: tenant.as_deref(), value: &value };
        let page = match region {
            None => {
                let name = PersonName::at_provider(user.issuer, user.value);
                custodian.serve_subject(operator, &name, &query).await.map_err(control_error)?
            }
            Some(host) => {
                // The record must not name what is no region: it could be a person's id.
                let number = self.consensus.region_number(&host)?;
                let pseudonym = guest::pseudonym(facade.pairwise(), &host, &user);
                custodian
                    .record_forwarding(operator, &host, &query)
                    .await
                    .map_err(control_error)?;
                self.ask(number, &GuestRequest { pseudonym, query }).await?
            }
        };
        let (archives, streams) =
            (custodian.settings.archives.into_iter(), custodian.settings.streams);
        Ok(SubjectAnswer {
            page,
            home: policy.region.clone(),
            regions: policy.region_issuers.keys().cloned().collect(),
            stand_ins: policy.stand_ins.clone(),
            archives: archives
                .filter(|it| it.content == ArchiveContent::Records)
                .map(|it| it.name)
                .collect(),
            streams: streams.into_iter().map(|stream| stream.name).collect(),
        })
    }

    /// Asks the nodes of a region in the order in which they show that they run.
    async fn ask(
        &self,
        host: RegionNumber,
        request: &GuestRequest,
    ) -> Result<SubjectPage, ControlError> {
        let nodes = self.consensus.region_nodes(host).into_iter();
        let probe = async |node| self.consensus.ask_summary(node).await.map(|_| node);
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
            let (facade, _turn) = (self.serving.active.facade.load(), self.turn.lock().await);
            let home = facade.policy().region_numbers.iter().find(|(_, number)| **number == from);
            let unknown =
                || ControlError::Local("it does not know the region that asks".to_owned());
            let (home, _) = home.ok_or_else(unknown)?;
            let (name, operator) =
                (PersonName::of_guest(home, &pseudonym), format!("region:{home}"));
            let page = self.serving.custodian()?.serve_subject(&operator, &name, &query).await;
            Ok(json!(page.map_err(control_error)?.for_home()).to_string().into())
        })
    }
}

/// The error of the parser could quote personal data.
fn other_release() -> ControlError {
    ControlError::Local(
        "the regions do not understand each other: compare their releases".to_owned(),
    )
}
