//! Sends this region's statements and packages to other regions, and receives theirs.
//!
//! A statement goes to every node of the other region, again and again until all that answer have it.
//! Its package goes to one of them, and the others read it from their database.

use std::{collections::BTreeSet, convert::Infallible, sync::Arc, time::Duration};

use exequatur_admin_api::AdminError;
use exequatur_audit::Action;
use exequatur_consensus::{
    consensus::{AgreeFuture, AgreeRequest, AgreeResponder, AgreeResponse},
    identity::seal_for,
};
use exequatur_core::{
    region::{RegionId, RegionNumber},
    remote_text::sanitise,
};
use exequatur_ledger::membership::{JoinAnswer, RegionRequest};
use exequatur_platform::{
    clock::{every, within},
    sync::lock,
};
use exequatur_policy::{
    agreement::{ArrivedCopy, Link, SignedStatement},
    revision::Fingerprint,
};
use exequatur_verify::jose::from_base64url;
use futures_util::{
    StreamExt as _,
    future::{BoxFuture, join_all},
    stream::FuturesUnordered,
};
use tokio::time::Instant;

use super::{AgreementKeeper, Approvals, Outgoing, Package, unchanged};

/// The pause before a statement is repeated that a node has not confirmed.
const TELL_AGAIN: Duration = Duration::from_millis(250);
/// The pause after an attempt that has failed.
const AFTER_FAULT: Duration = Duration::from_secs(2);
/// The interval at which a confirmed statement is repeated, because a database may lose it.
const REPEAT_EVERY: Duration = Duration::from_secs(15);
/// The time for which a copy that looks older waits for its announcement in the ledger.
const ANNOUNCEMENT_MAX: Duration = Duration::from_secs(1);

/// An attempt to tell a region.
pub(super) struct Contact {
    pub(super) statement: Fingerprint,
    at: Instant,
    /// True if a caller waits for a node that has not answered this attempt.
    is_awaited: bool,
    /// The confirmation once every node that answers has the statement and its package, or the fault.
    pub(super) outcome: Result<Option<Confirmation>, String>,
}

/// What the nodes of a region have answered that have a statement and its package.
#[derive(Clone)]
pub(super) struct Confirmation {
    /// The oldest revision of this region by which one of them stands in, if that is not the package's.
    pub(super) copy_revision: Option<u64>,
    /// The reason why one of them does not serve all of its copy.
    pub(super) copy_fault: Option<String>,
    /// False if a member in that region has not answered.
    pub(super) is_from_all_nodes: bool,
}

impl Contact {
    fn is_due(&self, statement: &SignedStatement) -> bool {
        let pause = match self.outcome {
            Ok(Some(_)) if !self.is_awaited => REPEAT_EVERY,
            Ok(_) => TELL_AGAIN,
            Err(_) => AFTER_FAULT,
        };
        self.statement != statement.id() || self.at.elapsed() >= pause
    }
}

/// Returns `info` for HPKE, so that a package opens only between its two regions, in its direction.
fn route(binding: Fingerprint, from: &RegionId) -> Vec<u8> {
    [b"exequatur package\0".as_slice(), &binding.0, from.as_str().as_bytes()].concat()
}

impl AgreeResponder for AgreementKeeper {
    fn answer(&self, from: RegionNumber, request: AgreeRequest) -> AgreeFuture<'_> {
        let refused = |error: AdminError| AgreeResponse {
            refusal: Some(error.to_string()),
            ..AgreeResponse::default()
        };
        Box::pin(async move { self.take(from, request).await.unwrap_or_else(refused) })
    }

    fn answer_applicant(&self, request: RegionRequest) -> BoxFuture<'_, JoinAnswer> {
        Box::pin(self.take_request(request))
    }
}

impl AgreementKeeper {
    /// Sends each region its statement when that is due. A region that does not answer delays no
    /// other.
    pub(super) async fn tell_regions(&self) -> Infallible {
        let mut attempts = FuturesUnordered::new();
        let mut busy = BTreeSet::new();
        let mut due = every(TELL_AGAIN);
        let mut changes = self.agreements.subscribe();
        loop {
            let agreements = Arc::clone(&changes.borrow_and_update());
            for (region, link) in &agreements.links {
                let Some(statement) = link.sent.clone() else { continue };
                let is_due = lock(&self.contacts)
                    .get(region)
                    .is_none_or(|contact| contact.is_due(&statement));
                if is_due && busy.insert(region.clone()) {
                    let region = region.clone();
                    let link = link.clone();
                    attempts.push(async move {
                        let outcome = Box::pin(self.tell(&region, &link, &statement)).await;
                        let at = Instant::now();
                        (
                            region,
                            Contact { statement: statement.id(), at, is_awaited: false, outcome },
                        )
                    });
                }
            }
            tokio::select! {
                biased;
                Some((region, contact)) = attempts.next() => {
                    busy.remove(&region);
                    lock(&self.contacts).insert(region, contact);
                }
                Ok(()) = changes.changed() => {}
                _ = due.tick(), if !agreements.links.is_empty() => {}
            }
        }
    }

    /// Repeats the last attempt to tell a region soon, although it has a confirmation.
    ///
    /// This happens only on request. A node may be silent for days, and each attempt that waits for it
    /// delays the next statement.
    pub(super) fn tell_again(&self, region: &RegionId) {
        if let Some(last) = lock(&self.contacts).get_mut(region) {
            last.is_awaited = true;
        }
    }

    /// Returns the answer of a region that has confirmed this one's latest statement.
    pub(super) fn confirmation(&self, region: &RegionId, link: &Link) -> Option<Confirmation> {
        let sent = link.sent.as_ref()?.id();
        let contacts = lock(&self.contacts);
        contacts.get(region).filter(|last| last.statement == sent)?.outcome.clone().ok()?
    }

    /// Sends a statement to all nodes of a region. Confirms it if those that answer have all of it.
    async fn tell(
        &self,
        region: &RegionId,
        link: &Link,
        statement: &SignedStatement,
    ) -> Result<Option<Confirmation>, String> {
        let in_force =
            self.in_force().ok_or("this node lacks the revision or the document in force")?;
        let configured = &in_force.configured;
        let number = self.federation.region_number(region).map_err(|error| error.to_string())?;
        // The statement was made for another binding of the two regions, so its package must not be
        // sent.
        if configured.compiled.binding(region) != Some(link.binding) {
            return Ok(None);
        }
        let request = AgreeRequest { statement: statement.clone().into(), package: None };
        let nodes = self.federation.region_nodes(number);
        let answers =
            join_all(nodes.iter().map(|node| self.federation.agree(*node, request.clone()))).await;
        let answers: Vec<_> = nodes
            .iter()
            .zip(answers)
            .filter_map(|(node, answer)| Some((*node, answer.ok()?)))
            .collect();
        if answers.is_empty() {
            return Err("none of its nodes answers".to_owned());
        }
        let named = statement.statement().package;
        let outgoing =
            self.outgoing(&in_force, region, link).filter(|outgoing| Some(outgoing.id) == named);
        let needs = answers.iter().find(|(_, answer)| answer.needs_package);
        if let Some(((node, _), Outgoing { package, .. })) = needs.zip(outgoing.as_ref()) {
            let key =
                link.theirs().and_then(|theirs| from_base64url(&theirs.key)).unwrap_or_default();
            let sealed = seal_for(
                &key,
                &route(link.binding, &configured.compiled.policy.region),
                &package.encode(),
            );
            let package = Some(sealed.ok_or("its public key is not valid")?.into());
            let answer = self.federation.agree(*node, AgreeRequest { package, ..request }).await;
            return answer
                .map_err(|error| error.to_string())?
                .refusal
                .map_or(Ok(None), |refusal| Err(sanitise(&refusal)));
        }
        self.conclude(
            region,
            link,
            outgoing,
            answers.into_iter().map(|(_, answer)| answer).collect(),
            nodes.len(),
        )
        .await
    }

    /// Acts on the answers of a region with some `members`. Confirms if they have all that was sent.
    async fn conclude(
        &self,
        region: &RegionId,
        link: &Link,
        outgoing: Option<Outgoing>,
        answers: Vec<AgreeResponse>,
        members: usize,
    ) -> Result<Option<Confirmation>, String> {
        if let Some(later) =
            answers.iter().find_map(|answer| SignedStatement::try_from(answer.later.clone()?).ok())
        {
            let overtaken = self.change(|agreements, facts| {
                agreements.overtake(facts.compiled, region, &later);
                Ok(())
            });
            return overtaken.await.map(|()| None).map_err(|error| error.to_string());
        }
        if !answers.iter().all(|answer| answer.has_package) {
            return answers
                .iter()
                .find_map(|answer| answer.refusal.as_deref())
                .map_or(Ok(None), |refusal| Err(sanitise(refusal)));
        }
        let key = outgoing.and_then(|outgoing| outgoing.package.newest_key());
        // This region seals trailers with a new key only after the other region has confirmed that
        // it can open them.
        if key > link.key {
            let confirmed = self.change(|agreements, _| {
                let same =
                    agreements.links.get_mut(region).filter(|current| current.sent == link.sent);
                same.into_iter().for_each(|link| link.key = key);
                Ok(())
            });
            confirmed.await.map_err(|error| error.to_string())?;
        }
        Ok(Some(Confirmation {
            copy_revision: answers.iter().filter_map(|answer| answer.earlier_copy).min(),
            copy_fault: answers
                .iter()
                .find_map(|answer| answer.copy_fault.as_deref().map(sanitise)),
            is_from_all_nodes: answers.len() == members,
        }))
    }

    /// Keeps the statement of another region, and its package if it has sent that.
    async fn take(
        &self,
        from: RegionNumber,
        request: AgreeRequest,
    ) -> Result<AgreeResponse, AdminError> {
        let configured = self.configured();
        let unknown = || unchanged("this region does not know the region that asks");
        let (region, _) = configured.compiled.federation.region(from).ok_or_else(unknown)?;
        let statement = SignedStatement::try_from(request.statement).map_err(unchanged)?;
        let link = || self.agreements().link(&configured.compiled, region).cloned();
        if link().is_none_or(|link| link.received.as_ref() != Some(&statement)) {
            self.change(|agreements, facts| agreements.receive(facts.compiled, region, &statement))
                .await?;
        }
        let link = link().ok_or_else(unknown)?;
        // The sender is behind its own later statement, as after a restore, and learns of that one
        // here.
        if link.received.as_ref() != Some(&statement) {
            return Ok(AgreeResponse {
                later: link.received.map(String::from),
                ..AgreeResponse::default()
            });
        }
        // The other region has yet to learn that this one has withdrawn its approval.
        let named = statement.statement().package;
        let is_wanted = named.is_some() && !link.approved().receives.is_empty();
        let has = |approvals: &Approvals| {
            approvals.get(region).and_then(|(approved, _)| approved.package) == named
        };
        let mut needs_package = is_wanted && !has(&self.served.approvals().borrow());
        if let Some(sealed) = request.package.filter(|_| needs_package) {
            self.keep_package(region, &link, &sealed).await?;
            needs_package = false;
        }
        let (_, installed) = self.served.installed().await;
        let has_package = named.is_none() || has(&installed);
        let held = installed.copies.get(region).map(|(held, _)| held);
        let earlier_copy =
            held.filter(|held| Some(held.package) != named).map(|held| held.label.revision);
        let mut faults = Vec::new();
        if link.approved().receives.stand_in.is_some() {
            faults = self.served.copy_faults(region).await;
        }
        Ok(AgreeResponse {
            needs_package,
            has_package,
            earlier_copy,
            copy_fault: faults.into_iter().next(),
            ..AgreeResponse::default()
        })
    }

    /// Checks that the copy in a package may replace those that this region has of `home`.
    async fn check_copy(&self, home: &RegionId, package: &Package) -> Result<(), AdminError> {
        let Some(offered) = package.copy_version() else { return Ok(()) };
        let number = self.federation.region_number(home)?;
        // The identity key of a revoked region may be stolen, and a copy decides who gets tokens.
        if self.federation.ledger().region(number).is_none_or(|row| row.revoked) {
            return Err(AdminError::refused("the stand-in takes no copy from a revoked region"));
        }
        let approvals = Arc::clone(&self.served.approvals().borrow());
        let sent = approvals.get(home).and_then(|(_, package)| package.as_ref());
        let held = approvals.copies.get(home).map(|(_, package)| package);
        let known: Vec<_> =
            sent.into_iter().chain(held).filter_map(|known| known.copy_version()).collect();
        let is_taken = || {
            let ledger = self.federation.ledger();
            known.iter().all(|known| ledger.takes_copy(number, *known, offered))
        };
        // A copy without a later number is only recognised by its announcement, which is on its way too.
        within(ANNOUNCEMENT_MAX, self.federation.wait_until(&is_taken)).await.map_err(|_| {
            AdminError::refused(
                "the stand-in keeps its copy, because the ledger does not show that this one is later",
            )
        })
    }

    /// Decrypts, records and stores the package that the other region's statement names.
    async fn keep_package(
        &self,
        region: &RegionId,
        link: &Link,
        sealed: &[u8],
    ) -> Result<(), AdminError> {
        let named = link.theirs().and_then(|theirs| theirs.package);
        let bytes =
            self.receiver.as_ref().and_then(|key| key.open(&route(link.binding, region), sealed));
        // HPKE does not authenticate the sender. The digest in the signed statement does.
        let bytes = bytes.filter(|bytes| Some(Fingerprint::new(bytes)) == named);
        let bytes = bytes.ok_or_else(|| {
            unchanged("the package is for another key, or is not that of the statement")
        })?;
        // The error of the parser could quote a secret.
        let package: Package = serde_json::from_slice(&bytes)
            .map_err(|_| unchanged("this release cannot read the package"))?;
        self.check_copy(region, &package).await?;
        let label = package.stand_in.as_ref().and_then(|stand_in| stand_in.label);
        let needs = link.theirs().and_then(|theirs| theirs.offers.stand_in.clone());
        let copy = label.zip(needs).map(|(label, needs)| ArrivedCopy { label, needs });
        // The record comes first, so that no key is stored without one.
        self.record_hand_over(Action::TakeKey, &format!("{} from {region}", package.names()), link)
            .await?;
        self.sealed.write(&bytes).await.map_err(unchanged)?;
        self.change(|agreements, _| {
            let same = agreements
                .links
                .get_mut(region)
                .filter(|current| current.received == link.received);
            if let Some(link) = same {
                link.package = named;
                link.copy.clone_from(&copy);
            }
            Ok(())
        })
        .await
    }
}
