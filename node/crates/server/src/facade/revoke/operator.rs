//! Carries out operators' revocations of anything except keys and regions. Like the revocations of
//! clients, they are sent through the outbox.

use std::{sync::Arc, time::Duration};

use exequatur_admin_api::{AdminError, Cause, RecordedAction};
use exequatur_audit::{AuditRecord, Event};
use exequatur_consensus::consensus::control::ControlError;
use exequatur_core::time::UnixTime;
use exequatur_exchange::revocation::{
    self, NotRevocableError, OrderError, RevocationMode, RevocationTarget,
};
use exequatur_issuance::{
    audit::{AuditItem, RecordError},
    stored_tokens::StoredTokenError,
};
use exequatur_ledger::{
    Objection, RegionRow, Revoke, Target,
    freshness::{self, DataScope},
    revocation::{BlockInForce, RevocationView},
};
use exequatur_platform::{clock::within, entropy::EntropyError};
use exequatur_policy::subject::Subject;
use exequatur_revocation::{
    Draft, Outbox, Requester, RevocationImpact, RevocationTally, SendOutcome,
};
use exequatur_store::Store;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use tokio::time::Instant;

use super::revocable::{RevocableText, find_revocable};
use crate::facade::{
    lookup::SeenForgery,
    sessions::EndedSessions,
    state::{Facade, SharedState},
};

/// The maximum time that an operator waits for the number of tokens that a revocation has ended.
/// The revocation is already in force.
const COUNT_MAX: Duration = Duration::from_secs(10);
/// The maximum time for which the revocation of a person waits for the database to name their sessions.
const SESSIONS_MAX: Duration = Duration::from_secs(1);

/// A revocation that an operator requests. It has no `Debug`, because a value may be personal data.
#[derive(Clone, Copy)]
pub struct RequestedRevocation<'a> {
    /// The object to revoke.
    pub target: RevocationTarget<'a>,
    /// The kind of revocation.
    pub measure: RevocationMode,
    /// The name of the object's home region, if that is not the region that receives the request.
    pub home: Option<&'a str>,
}

impl<'a> RequestedRevocation<'a> {
    /// Creates the revocation of what was issued up to now, in the region that gets the request.
    #[must_use]
    pub const fn cutoff(target: RevocationTarget<'a>) -> Self {
        Self { target, measure: RevocationMode::Cutoff, home: None }
    }
}

/// A revocation that is in force in the region.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct RevocationReceipt {
    /// The id that identifies the revocation in the region. It is empty for the revocation of a
    /// region.
    pub receipt: String,
    /// True if the revocation is committed to the ledger.
    pub agreed: bool,
    /// True if a person or service that logged in before the cut-off may get tokens again.
    pub may_return: bool,
    /// The effect on tokens, or `None` for a region, a key, a border and the end of a block.
    pub effect: Option<RevocationEffect>,
}

/// The effect of a revocation on the tokens that the requested region has issued.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct RevocationEffect {
    /// The region that the client, list, token, session or subject belongs to.
    pub region: String,
    /// The number of tokens and border grants that were valid until the revocation, or `None` if
    /// the database did not answer in time.
    pub ended: Option<u64>,
    /// True if the region knows the revoked object, from its configuration or from a recently
    /// issued token.
    pub known: bool,
    /// True if this region may be the home region of the session or subject.
    pub is_home: bool,
    /// Other regions that may be the home region of the session or subject.
    pub elsewhere: Vec<String>,
    /// The possible home regions that this region serves now. A request with `home` reaches their users.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub served_here: Vec<String>,
    /// The other side of a failover of `region`, while its tokens can be valid. The revocation applies to
    /// them, but only that side can count them.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub uncounted: Vec<String>,
    /// The home claim, if `region` takes users who lack it. Such a user moves on getting a value of
    /// another region, and a block stays behind.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub lacked_claim: Option<String>,
    /// The sessions that have ended with a person, if the provider may renew a token without `auth_time`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub sessions: Option<EndedSessions>,
}

/// An error that prevented a revocation.
#[derive(Debug, thiserror::Error)]
pub(crate) enum RevokeError {
    #[error(transparent)]
    Order(#[from] OrderError),
    #[error("nothing was done: {0}")]
    Committed(#[from] StoredTokenError),
    #[error(
        "the region has no such block. To lift a block of another region, run the \
         command there with the same value, or with --home at its stand-in. The block of a user has --origin operator or provider"
    )]
    NotBlocked,
    #[error("this region does not stand in for that region: see `[[stand_in]]` in the region file")]
    NoStandIn,
    #[error(
        "the node cannot tell what blocks this person, because its view of revocations is stale: see \
         `exequatur status`, or ask another node of the region"
    )]
    StaleView,
    #[error(
        "nothing was done: `{0}` is in service, so only that region may do this. Run the command there, \
         without --home"
    )]
    HomeInService(String),
    #[error(
        "nothing was done, because this node has not received the ledger yet: repeat the command when \
         `exequatur status` shows that it has caught up, or ask another node of the region"
    )]
    NoLedger,
    #[error("the ledger rejected the command: {0}")]
    Refused(Objection),
    #[error("nothing was done, because the audit log cannot record the action: {0}")]
    Record(#[from] RecordError),
    #[error(
        "neither the region's database nor the federation has confirmed the revocation. It is in \
         force on this node, which sends and records it later, but it is lost if the node stops \
         before: repeat the command until it succeeds"
    )]
    Unsaved,
    #[error("nothing was done, because the audit record cannot be encoded")]
    Json(#[from] serde_json::Error),
    /// There is no id for the revocation.
    #[error(transparent)]
    Entropy(#[from] EntropyError),
    #[error(transparent)]
    Control(#[from] ControlError),
}

impl RevokeError {
    /// Converts an objection of this node's copy of the ledger. A revocation is no genesis, so it meets
    /// that objection only in a copy that is still empty.
    fn from_local_check(objection: Objection) -> Self {
        if objection == Objection::Genesis { Self::NoLedger } else { Self::Refused(objection) }
    }
}

impl From<RevokeError> for AdminError {
    fn from(error: RevokeError) -> Self {
        let cause = match error {
            RevokeError::Control(error) => return error.into(),
            RevokeError::NoStandIn | RevokeError::NotBlocked | RevokeError::Order(_) => {
                Cause::NotRevocable
            }
            RevokeError::Refused(_) | RevokeError::HomeInService(_) | RevokeError::NoLedger => {
                Cause::Refused
            }
            RevokeError::StaleView => Cause::NoQuorum,
            RevokeError::Record(_) | RevokeError::Unsaved | RevokeError::Json(_) => {
                Cause::AuditUnavailable
            }
            RevokeError::Entropy(_) | RevokeError::Committed(_) => Cause::Local,
        };
        Self::new(cause, error)
    }
}

impl Facade {
    /// Returns the state for the given home region: this region, or one that it stands in for.
    pub(crate) fn for_home(
        self: &Arc<Self>,
        home: Option<&str>,
    ) -> Result<&Arc<Self>, RevokeError> {
        let Some(home) = home.filter(|home| *home != self.policy.region.as_str()) else {
            return Ok(self);
        };
        let mut others = self.stand_ins.iter();
        others.find(|other| other.policy.region.as_str() == home).ok_or(RevokeError::NoStandIn)
    }

    /// Returns whether this is the state for another region that is in service. Only that region may
    /// then block its users and clients, or lift a block.
    pub(crate) fn is_for_home_in_service(&self) -> bool {
        let view = self.shared.revocations.ledger().load();
        self.policy.home_elsewhere().is_some()
            && view.ledger.region(self.policy.region_number).is_some_and(RegionRow::serves)
    }

    /// Returns the regions that this one serves now, and that may be the home of a subject or session.
    pub(crate) fn served_homes(&self, named: &RevocationTarget<'_>) -> Vec<String> {
        let by_own_file = revocation::homes(&self.policy, named);
        let served = self.stand_ins.iter().filter(|other| {
            let home = &other.policy.region;
            !other.is_for_home_in_service()
                && (by_own_file.contains(home)
                    || revocation::homes(&other.policy, named).contains(home))
        });
        served.map(|other| other.policy.region.to_string()).collect()
    }

    /// Revokes anything except keys and regions on behalf of an operator. `store` is the region's
    /// database, which contains the tokens that the revocation ends.
    pub(crate) async fn revoke(
        self: &Arc<Self>,
        action: &RecordedAction,
        revocation: &RequestedRevocation<'_>,
        reason: Option<&str>,
        store: &dyn Store,
    ) -> Result<RevocationReceipt, RevokeError> {
        let measure = revocation.measure;
        let facade = self.for_home(revocation.home)?;
        let shared = &facade.shared;
        let outbox = shared.outbox.as_ref().ok_or(ControlError::NoQuorum)?;
        let found;
        let mut named = revocation.target;
        if let RevocationTarget::TokenText(text) = named {
            found = facade.find_at_any_issuer(text).await?;
            named = match &found {
                RevocableText::Token(token) => RevocationTarget::Token(token),
                RevocableText::Login(login) => RevocationTarget::Login(login.revocation()),
                RevocableText::Nothing(reason) => return Err(OrderError::from(*reason).into()),
            };
        }
        let now = shared.clock.now();
        let present = shared.revocations.present(shared.view_age.facts().age(), now);
        let mut revocations =
            revocation::order(&facade.policy, &facade.seal, named, measure, present.latest)?;
        // The view is taken before the revocation, so that the count of ended tokens leaves out
        // those that were revoked already.
        let before = shared.revocations.current();
        let is_lift = measure == RevocationMode::Lift;
        if is_lift {
            // The region may have made digest keys since the block, and the ledger has no block
            // under them.
            let lifts =
                revocations.into_iter().filter_map(|lift| before.lift(lift, present.earliest));
            revocations = lifts.collect();
            if revocations.is_empty() {
                return Err(RevokeError::NotBlocked);
            }
        }
        let wall = shared.clock.moment().wall;
        // A block needs a greater id than earlier blocks of its target, so that an earlier lift
        // does not end it.
        revocations.iter_mut().for_each(|revoke| *revoke = before.block(*revoke, wall));
        let (of_sessions, sessions) =
            facade.end_sessions(&named, &revocations, SESSIONS_MAX).await.unzip();
        let draft =
            outbox.draft([revocations.clone(), of_sessions.unwrap_or_default()].concat())?;
        // If the ledger would refuse the revocation, the operator learns of it before anything is
        // recorded or in force.
        outbox.check(&draft).map_err(|objection| {
            if objection == Objection::NotAuthorised && facade.is_for_home_in_service() {
                RevokeError::HomeInService(facade.policy.region.to_string())
            } else {
                RevokeError::from_local_check(objection)
            }
        })?;
        let event = Event::OperatorRevoked {
            operator: action.operator().name().to_owned(),
            kind: named.kind(),
            name: named.public_name(),
            home: facade.policy.home_elsewhere().cloned(),
            mode: mode(measure),
            receipt: draft.receipt(),
            reason: reason.map(str::to_owned),
        };
        let record = AuditRecord::new(now, Some(action.id().to_string()), event);
        let item = draft.attach(AuditItem::from_record(&record)?);
        let agreed = deliver(shared, outbox, &draft, item, is_lift).await?;
        shared.metrics.revocations.inc();
        let may_return = revocation::may_return(&facade.policy, &named, measure);
        let effect = if is_lift || matches!(named, RevocationTarget::Rule(_)) {
            None
        } else {
            let effect = facade.effect(&named, &revocations, &before, store).await;
            Some(RevocationEffect { sessions, ..effect })
        };
        Ok(RevocationReceipt { receipt: draft.receipt(), agreed, may_return, effect })
    }

    /// Returns the blocks in force for a person or service: at most one by operators, followed by
    /// at most one by the provider.
    ///
    /// # Errors
    /// The view is stale, even if the region still serves its own users with it.
    pub(crate) fn blocks(
        &self,
        subject: &Subject<'_>,
        is_service: bool,
    ) -> Result<Vec<BlockInForce>, RevokeError> {
        let SharedState { revocations, view_age, clock, .. } = &self.shared;
        // The age is read first, so that the view is at least as new as it says.
        if freshness::judge(&self.policy.freshness, DataScope::Border, &view_age.facts()).is_stale()
        {
            return Err(RevokeError::StaleView);
        }
        let view = revocations.current();
        let now = clock.now();
        let owner = self.policy.region_number;
        // A block has the digest under the key version of its time, so all versions are tried.
        let digests = self.seal.digest.all().map(|key| {
            if is_service { key.service(owner, subject) } else { key.subject(owner, subject) }
        });
        let digests: Vec<_> = digests.map(|digest| digest.fixed()).collect();
        let blocks = [Target::Subject, Target::Account].into_iter().filter_map(|target| {
            let of_keys = digests
                .iter()
                .filter_map(|digest| view.block_in_force(owner, target(*digest), now));
            of_keys.max_by_key(|block| (block.until, block.id))
        });
        Ok(blocks.collect())
    }

    /// Finds what a text revokes, for this region's users or those of a region that it stands in
    /// for.
    async fn find_at_any_issuer(&self, text: &str) -> Result<RevocableText, RevokeError> {
        let forgery = SeenForgery::new();
        let mut found = find_revocable(self, text, &forgery).await?;
        for other in &self.stand_ins {
            if matches!(found, RevocableText::Nothing(NotRevocableError::Elsewhere)) {
                found = find_revocable(other, text, &forgery).await?;
            }
        }
        if let Some(forgery) = forgery.get() {
            let event = self.report_forgery(forgery, None, "admin");
            let record = AuditRecord::new(self.shared.clock.now(), None, event);
            // The operator must learn of the forgery even if the log is unavailable.
            if let Err(error) = self.shared.audit.record_only(&record).await {
                tracing::warn!(%error, "cannot record a forged token");
            }
        }
        Ok(found)
    }

    /// Determines the effect of a revocation on the tokens that this region has issued.
    async fn effect(
        &self,
        named: &RevocationTarget<'_>,
        revocations: &[Revoke],
        before: &RevocationView,
        store: &dyn Store,
    ) -> RevocationEffect {
        let SharedState { revocations: view, view_age, clock, .. } = &self.shared;
        // A fast clock must not make the operator believe that the tokens had expired anyway.
        let now = view.present(view_age.facts().age(), clock.now()).earliest;
        let of_one = |alive: bool| Some(RevocationImpact { tokens: alive.into(), known: true });
        let ended = if let RevocationTarget::Token(token) = named {
            of_one(token.expires() > now && !before.is_revoked(&token.revocable(), now))
        } else if let RevocationTarget::Login(login) = named {
            of_one(login.expires > now && !before.is_marked(login.status))
        } else {
            let tally = RevocationTally { revocations, issuer: self.seal.region, before, now };
            let count = tally.count(store, view.past(now));
            match within(COUNT_MAX, count).await {
                Ok(Ok(ended)) => Some(ended),
                Ok(Err(error)) => {
                    // The revocation is in force, so a failed count must not fail the command.
                    tracing::warn!(%error, "cannot count the tokens that a revocation ended");
                    None
                }
                Err(_late) => None,
            }
        };
        let mut homes = revocation::homes(&self.policy, named);
        let is_home = homes.remove(&self.policy.region);
        RevocationEffect {
            region: self.policy.region.to_string(),
            ended: ended.map(|ended| ended.tokens),
            known: ended.is_some_and(|ended| ended.known)
                || matches!(named, RevocationTarget::Client(_)),
            is_home,
            elsewhere: homes.iter().map(ToString::to_string).collect(),
            served_here: self.served_homes(named),
            uncounted: self.other_sides(now),
            lacked_claim: revocation::lacked_claim(&self.policy, named).map(ToString::to_string),
            sessions: None,
        }
    }

    /// Returns the other regions that have signed under this issuer in a failover that has not ended.
    fn other_sides(&self, now: UnixTime) -> Vec<String> {
        if let Some(home) = self.policy.home_elsewhere() {
            return vec![home.to_string()];
        }
        let view = self.shared.revocations.ledger().load();
        let keys = || view.ledger.failover_keys_of(self.policy.region_number);
        let has_signed = |region| keys().any(|key| key.stand_in == region && key.is_listed(now));
        let regions = self.policy.region_numbers.iter();
        regions.filter(|(_, number)| has_signed(**number)).map(|(id, _)| id.to_string()).collect()
    }
}

/// Records and sends a revocation, and returns whether the federation has agreed.
async fn deliver(
    shared: &SharedState,
    outbox: &Outbox,
    draft: &Draft,
    item: AuditItem,
    is_lift: bool,
) -> Result<bool, RevokeError> {
    // A lift grants access, so it needs its record first, like a token.
    let sent = if is_lift {
        shared.audit.record(item).await?;
        let saved = Instant::now();
        let mut delivery = outbox.deliver(draft);
        delivery.propose().await;
        delivery.end(saved).await
    } else {
        outbox.send(draft, item, Requester::Operator, &shared.audit, &shared.view_age).await?
    };
    match sent {
        SendOutcome::Unsaved => Err(RevokeError::Unsaved),
        SendOutcome::Committed => Ok(true),
        SendOutcome::Unknown => Ok(false),
        SendOutcome::Refused(objection) => Err(RevokeError::Refused(objection)),
    }
}

const fn mode(measure: RevocationMode) -> &'static str {
    match measure {
        RevocationMode::Cutoff => "cutoff",
        RevocationMode::Block(_) => "block",
        RevocationMode::Lift => "lift",
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_empty_copy_of_the_ledger_is_not_called_another_ledger() {
        let said = RevokeError::from_local_check(Objection::Genesis).to_string();
        assert!(said.contains("has not received the ledger yet"), "{said}");
        let other = RevokeError::from_local_check(Objection::Expired);
        assert!(matches!(other, RevokeError::Refused(Objection::Expired)));
    }
}
