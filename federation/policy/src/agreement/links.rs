//! What a region has approved and heard, and what follows from that. All machines of a region share
//! one [`Agreements`] in its database.
//!
//! An approval never outlives its reason. It shrinks when a file or the other region's offer does, and
//! ends when an identity key or a jurisdiction changes. So whatever comes back needs a new approval.
//! The approval of a new identity key can be that approval: see [`Renewal`](super::Renewal).

use std::collections::BTreeMap;

use exequatur_core::{
    region::RegionId,
    time::{Ttl, UnixTime},
};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::{
    ArrivedCopy, DepositedRevision, HeldCopy, SignedStatement, StandInDecisions, StandIns,
    Statement,
    changes::ChangeDecision,
    guests,
    invites::OpenInvite,
    onward::{Edition, OnwardStatement, Permission},
    renewal::KeyApproval,
};
use crate::{
    config::CompiledConfig, content::Fingerprint, federation::FederationDocument, keeping::Keeping,
    region_policy::TOKEN_LIFETIME_MAX, terms::Terms,
};

/// The time after which a proposal ends that the other region has not approved.
pub const PROPOSAL_TTL: Ttl = Ttl::from_seconds(7 * 86_400);
/// The time for which a renewed link remembers its former binding: until the last token that was sealed under
/// it has expired, with room for clocks that differ.
const FORMER_BINDING_TTL: Ttl = Ttl::from_seconds(2 * TOKEN_LIFETIME_MAX.seconds());

/// The state of a region's agreements with the others.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Agreements {
    /// The progress of the last machine that has settled the agreements. A machine with older files
    /// must not settle them, because it would drop newer approvals.
    pub(super) basis: Progress,
    /// The regions with which anything was proposed.
    pub links: BTreeMap<RegionId, Link>,
    /// The copies by which this region stands in, by their home regions.
    pub copies: BTreeMap<RegionId, HeldCopy>,
    /// The revision that this region's stand-ins keep for it.
    pub deposit: Option<DepositedRevision>,
    /// What operators have decided about changes of the federation document.
    pub(super) decisions: Vec<ChangeDecision>,
    /// The last federation document that the audit log has. The next record says what has changed since.
    pub recorded: Option<FederationDocument>,
    /// The regions that this one has invited.
    pub(super) invites: BTreeMap<RegionId, OpenInvite>,
    /// The new identity keys that operators have approved, until they are admitted.
    pub(super) key_approvals: Vec<KeyApproval>,
    /// What each region has approved for this one's records of its users. An entry never ends, because a
    /// hold can keep such a record for any time.
    pub hosted: BTreeMap<RegionId, Keeping>,
    /// The edition of this region's terms for each region in `hosted`.
    pub(super) editions: BTreeMap<RegionId, Edition>,
    /// What this region has approved for each other one's records of its users.
    pub(super) permissions: BTreeMap<RegionId, Permission>,
}

/// How far a machine has followed the changes of its region and its federation.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Progress {
    /// The number of the revision.
    pub revision: u64,
    /// The epoch of the ledger, and the version of the policy.
    pub policy: (u32, u64),
    /// The number of versions of the region's secrets.
    pub secrets: usize,
}

/// The agreements with one other region.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Link {
    /// See [`Statement::binding`].
    pub binding: Fingerprint,
    /// The binding under an earlier identity key, and when the link was renewed.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    former: Option<(Fingerprint, UnixTime)>,
    /// What operators of this region have approved to send, and when.
    offered: (Terms, UnixTime),
    /// What they have approved to receive.
    accepted: Terms,
    /// What they had approved to receive under an earlier identity key, and when that was renewed. It waits
    /// here for the other region's first offer, because `accepted` never has more than is offered.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    inherited: Option<(Terms, UnixTime)>,
    /// The latest end of a stand-in, in either direction, that the last settlement has seen pass. The link
    /// changes only then, and not with each second.
    #[serde(default)]
    pub(super) passed: UnixTime,
    /// The id of the offer that they have rejected.
    rejected: Option<Fingerprint>,
    /// What they have decided about the other region's stand-ins, for this region's borders to it.
    pub(super) stand_in_decisions: StandInDecisions,
    /// The last statement of this region.
    pub sent: Option<SignedStatement>,
    /// The last statement of the other region.
    pub received: Option<SignedStatement>,
    /// The newest version of this region's border key that all machines of the other one have.
    pub key: Option<u16>,
    /// See [`Statement::rejected_changes`].
    rejected_changes: Vec<Fingerprint>,
    /// The digest of the other region's package that the database has.
    pub package: Option<Fingerprint>,
    /// The copy in that package, if it has one with a label.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub copy: Option<ArrivedCopy>,
    /// See [`Statement::onward`].
    #[serde(default, skip_serializing_if = "OnwardStatement::is_empty")]
    pub(super) onward: OnwardStatement,
}

/// The part of a [`Link`] that decides about requests.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Approved {
    /// See [`Statement::binding`].
    pub binding: Fingerprint,
    /// The approved borders towards the other region. [`Self::open_borders`] says whether they are open.
    pub sends: Terms,
    /// The stand-ins of the other region that this region has approved for those borders.
    pub(super) stand_ins: StandIns,
    /// The end of the other region's role as a stand-in, if both have approved one with a last day.
    pub stand_in_end: Option<UnixTime>,
    /// What this region has approved to receive, if its file consents.
    pub receives: Terms,
    /// True if the other region has stated that its file does not name this one as a stand-in.
    pub declines_stand_in: bool,
    /// See [`Link::key`].
    pub key: Option<u16>,
    /// See [`Link::package`].
    pub package: Option<Fingerprint>,
}

/// The facts that the rules need.
#[derive(Clone, Copy, Debug)]
pub struct AgreementFacts<'a> {
    /// The revision in force, with the policy in force.
    pub compiled: &'a CompiledConfig,
    /// The revision, the policy and the secrets that this machine has loaded.
    pub progress: Progress,
    /// The present time.
    pub now: UnixTime,
}

/// What waits for an operator of this region.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct Proposal {
    /// The digest of what is proposed, and for whom. An approval names it.
    pub id: Fingerprint,
    /// What this region's file sends, unless that is approved here.
    pub outgoing: Option<Terms>,
    /// What the other region offers, unless that is approved here.
    pub incoming: Option<Terms>,
    /// What the other region would do with its records of this one's users, unless that is approved here.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub keeping: Option<Keeping>,
    /// The stand-ins of the other region, with their jurisdictions, that this region's borders to it reach in a
    /// failover, unless they are approved here.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    #[schemars(with = "BTreeMap<String, String>")]
    pub stand_ins: StandIns,
    /// The reason why it can only be rejected, with the next step: it would break a guarantee of this region.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub breach: Option<String>,
    /// True if it needs no further decision in this region.
    pub is_approved: bool,
    /// True if operators of this region have rejected it.
    pub is_rejected: bool,
    /// The proposal in sentences, which this region has derived from signed data.
    pub words: Vec<String>,
}

/// What this region waits for.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
pub enum Awaited {
    /// Operators of the other region have not approved all that this one offers.
    Approval,
    /// They have rejected it.
    Rejected,
    /// Keys or a copy are on their way, in either direction.
    Delivery,
    /// The approvals are renewed for a new identity key, and the other region has not been heard since.
    Renewal,
}

impl CompiledConfig {
    /// Returns the [binding](Statement::binding) of this region and another one, which is the same in
    /// both.
    #[must_use]
    pub fn binding(&self, other: &RegionId) -> Option<Fingerprint> {
        self.binding_with(other, None)
    }

    /// Returns the binding as it would be if a region had an `earlier` identity key.
    pub(super) fn binding_with(
        &self,
        other: &RegionId,
        earlier: Option<(&RegionId, &String)>,
    ) -> Option<Fingerprint> {
        let party = |name: &RegionId| {
            let identity = match earlier {
                Some((region, key)) if region == name => key.clone(),
                Some(_) | None => self.federation.regions.get(name)?.identity?.to_string(),
            };
            Some((name.clone(), identity, self.policy.region_jurisdictions.get(name)?.to_string()))
        };
        let mut parties = [party(&self.policy.region)?, party(other)?];
        parties.sort();
        (*other != self.policy.region)
            .then(|| Fingerprint::of_json(&(&self.federation.name, parties)))
    }
}

impl Proposal {
    /// Checks that its approval would break no guarantee of this region.
    ///
    /// # Errors
    /// Returns the [breach](Self::breach).
    pub fn check_guarantees(&self) -> Result<(), String> {
        self.breach
            .as_ref()
            .map_or(Ok(()), |reason| Err(format!("nothing was approved, because {reason}")))
    }
}

impl Link {
    fn new(binding: Fingerprint) -> Self {
        Self {
            binding,
            former: None,
            offered: (Terms::default(), UnixTime::default()),
            accepted: Terms::default(),
            inherited: None,
            passed: UnixTime::default(),
            rejected: None,
            stand_in_decisions: StandInDecisions::default(),
            sent: None,
            received: None,
            key: None,
            rejected_changes: Vec::new(),
            package: None,
            copy: None,
            onward: OnwardStatement::default(),
        }
    }

    /// Returns a link with approvals from an earlier binding. Statements, keys and packages begin anew.
    pub(super) fn renewed(
        &self,
        binding: Fingerprint,
        sends: Terms,
        receives: Terms,
        now: UnixTime,
    ) -> Self {
        let decisions = sends.has_border().then(|| self.stand_in_decisions.clone());
        Self {
            former: Some((self.binding, now)),
            stand_in_decisions: decisions.unwrap_or_default(),
            offered: (sends, now),
            inherited: Some((receives, now)),
            ..Self::new(binding)
        }
    }

    /// Returns the binding from before a new identity key, while tokens that were sealed under it may be
    /// valid. The other region gets its border keys too, or it could not judge those tokens.
    #[must_use]
    pub fn former_binding(&self) -> Option<Fingerprint> {
        self.former.map(|(binding, _)| binding)
    }

    /// Returns what operators of this region have approved to send, and to receive.
    pub(super) fn own_approvals(&self) -> (Terms, Terms) {
        (self.offered.0.clone(), self.accepts().clone())
    }

    pub(super) fn accepts(&self) -> &Terms {
        self.inherited.as_ref().map_or(&self.accepted, |(terms, _)| terms)
    }

    /// Returns the last statement of the other region.
    #[must_use]
    pub fn theirs(&self) -> Option<&Statement> {
        self.received.as_ref().map(SignedStatement::statement)
    }

    /// Returns what this region's file sends, as far as its operators have approved it. Only the
    /// stand-in approves what it does with a copy, but both approve its legal basis and its last day.
    fn offers(&self, wanted: &Terms) -> Terms {
        let (approved, _) = &self.offered;
        let both = wanted.stand_in.as_ref().zip(approved.stand_in.as_ref());
        let stand_in = both.and_then(|(wanted, approved)| wanted.on_basis_of(approved));
        Terms { stand_in, ..wanted.intersect(approved) }.without_ended(self.passed)
    }

    /// Returns what the other region offers, without a stand-in whose last day has passed.
    fn their_offers(&self) -> Terms {
        let offers = self.theirs().map(|theirs| theirs.offers.clone());
        offers.unwrap_or_default().without_ended(self.passed)
    }

    /// Returns what both regions have approved of this one's file, as of the last settlement.
    #[must_use]
    pub fn outgoing(&self) -> Terms {
        let both = self.theirs().map(|theirs| self.offered.0.intersect(&theirs.accepts));
        both.unwrap_or_default().without_ended(self.passed)
    }

    /// Returns what decides about requests. A border opens when the other region has its key.
    #[must_use]
    pub fn approved(&self) -> Approved {
        let Self { binding, key, package, .. } = *self;
        let outgoing = self.outgoing();
        let stand_in_end = outgoing.stand_in_end();
        let sends = key.map(|_| Terms { stand_in: None, ..outgoing }).unwrap_or_default();
        let declines_stand_in =
            self.theirs().is_some_and(|theirs| !theirs.stand_ins.contains(&theirs.to));
        Approved {
            binding,
            sends,
            stand_ins: self.stand_in_decisions.approved.clone(),
            stand_in_end,
            receives: self.accepted.clone(),
            declines_stand_in,
            key,
            package,
        }
    }

    /// Returns whether the other region's operators have yet to approve what this one offers.
    #[must_use]
    pub fn awaited(&self) -> Option<Awaited> {
        if self.inherited.is_some() && self.received.is_none() {
            return Some(Awaited::Renewal);
        }
        let (offered, _) = &self.offered;
        let is_rejected = self.theirs().is_some_and(|theirs| theirs.rejects == Some(offered.id()));
        let awaited = if is_rejected { Awaited::Rejected } else { Awaited::Approval };
        (*offered != self.outgoing()).then_some(awaited).or_else(|| self.awaited_keeping())
    }

    /// Returns whether [`Self::awaited`] is about this region's records of the other one's users, and about no
    /// border or stand-in.
    #[must_use]
    pub fn awaits_only_keeping(&self) -> bool {
        self.offered.0 == self.outgoing() && self.awaited_keeping().is_some()
    }

    /// Returns whether the last day that the file gives the other region as a stand-in has passed.
    pub(super) fn is_past_last_day(&self, compiled: &CompiledConfig, other: &RegionId) -> bool {
        compiled.stand_in_end(other).is_some_and(|end| end <= self.passed)
    }

    /// Reduces the approvals to what the files and the other region's last statement still have.
    fn settle(&mut self, facts: &AgreementFacts<'_>, other: &RegionId) {
        let wanted = Terms::from_config(facts.compiled, other);
        // Each region ends a stand-in by its own clock, because the other one may be down.
        let stated = self.theirs().into_iter().flat_map(|theirs| [&theirs.offers, &theirs.accepts]);
        let known = [&wanted, &self.offered.0, self.accepts()].into_iter().chain(stated);
        let passed = known.filter_map(Terms::stand_in_end).filter(|end| *end <= facts.now).max();
        self.passed = passed.unwrap_or_default();
        self.offered.0 = self.offers(&wanted);
        // The part of an old offer that the other region has not accepted expires, so that a late
        // approval opens no border that this region's operators no longer expect.
        if self.offered.1.plus(PROPOSAL_TTL) <= facts.now {
            self.offered.0 = self.outgoing();
            self.offered.0 = self.offers(&wanted);
        }
        self.former = self.former.filter(|(_, at)| facts.now < at.plus(FORMER_BINDING_TTL));
        self.key = self.key.filter(|_| self.outgoing().has_border());
        let offers = self.their_offers();
        let inherited = self.inherited.take().filter(|(_, at)| facts.now < at.plus(PROPOSAL_TTL));
        match inherited {
            // A region whose operator has yet to approve the new key offers nothing at first.
            Some((terms, at)) if offers.is_empty() => {
                let terms = terms.consented(facts.compiled, other).without_ended(self.passed);
                self.inherited = Some((terms, at));
            }
            Some((terms, _)) => self.accepted = terms,
            None => {}
        }
        // The result is stored, so terms that are withdrawn and offered again need a new approval.
        let accepted = offers.intersect(&self.accepted).without_ended(self.passed);
        self.accepted = accepted.consented(facts.compiled, other);
        // A rejection applies to exactly one offer.
        self.rejected = self.rejected.filter(|id| *id == offers.id());
        self.settle_stand_ins(facts.compiled, other);
        self.package = self.package.filter(|_| !self.accepted.is_empty());
        self.copy = self.copy.take().filter(|_| self.package.is_some());
    }

    /// Returns the next statement, or `None` if nothing has changed since the last one. `key` and
    /// `package` become the members of these names.
    #[must_use]
    pub fn next_statement(
        &self,
        facts: &AgreementFacts<'_>,
        to: &RegionId,
        key: String,
        package: Option<Fingerprint>,
    ) -> Option<Statement> {
        let last = self.sent.as_ref().map(SignedStatement::statement);
        let mut stand_ins = facts.compiled.policy.stand_ins.clone();
        // A stand-in whose last day has passed must not wait for its role to return.
        if self.is_past_last_day(facts.compiled, to) {
            stand_ins.remove(to);
        }
        let statement = Statement {
            from: facts.compiled.policy.region.clone(),
            to: to.clone(),
            binding: self.binding,
            sequence: last.map_or(0, |last| last.sequence),
            offers: self.offered.0.clone(),
            stand_ins,
            stand_in_decisions: self.stand_in_decisions.clone(),
            accepts: self.accepts().clone(),
            rejects: self.rejected,
            rejected_changes: self.rejected_changes.clone(),
            key,
            package,
            onward: self.onward.clone(),
        };
        // With the time in it, the number also grows after the database has lost a statement.
        let sequence = statement.sequence.saturating_add(1).max(facts.now.seconds() << 10);
        (last != Some(&statement)).then_some(Statement { sequence, ..statement })
    }
}

impl Agreements {
    /// Returns the link with a region, unless an identity key or a jurisdiction has changed since.
    #[must_use]
    pub fn link(&self, compiled: &CompiledConfig, other: &RegionId) -> Option<&Link> {
        self.links.get(other).filter(|link| Some(link.binding) == compiled.binding(other))
    }

    pub(super) fn open_link(
        &mut self,
        compiled: &CompiledConfig,
        other: &RegionId,
    ) -> Result<&mut Link, String> {
        let binding = compiled
            .binding(other)
            .ok_or_else(|| format!("`{other}` is no other region of the federation"))?;
        Ok(self.links.entry(other.clone()).or_insert_with(|| Link::new(binding)))
    }

    /// Returns whether a machine is at least as up to date as the last one that has settled the
    /// agreements.
    #[must_use]
    pub fn is_current(&self, progress: Progress) -> bool {
        let Progress { revision, policy, secrets } = self.basis;
        progress.revision >= revision && progress.policy >= policy && progress.secrets >= secrets
    }

    /// Drops what has expired, or is no longer in the files. The caller [is current](Self::is_current).
    pub fn settle(&mut self, facts: &AgreementFacts<'_>) {
        // A renewal must come before the next statement, which drops the links of an earlier key.
        self.renew_links(facts);
        self.links.retain(|other, link| Some(link.binding) == facts.compiled.binding(other));
        for other in &facts.compiled.policy.stand_ins {
            // Only a link notes that a last day has passed. Without one, the stand-in would be proposed.
            if facts.compiled.stand_in_end(other).is_some_and(|end| end <= facts.now)
                && let Some(binding) = facts.compiled.binding(other)
            {
                self.links.entry(other.clone()).or_insert_with(|| Link::new(binding));
            }
        }
        // A held copy outlasts its link, but not its last day.
        self.copies.retain(|_, held| !held.terms.has_ended(facts.now));
        self.settle_decisions(facts);
        self.invites.retain(|region, invite| invite.is_open(region, facts));
        self.invites.values_mut().for_each(|invite| invite.settle(&facts.compiled.federation));
        let rejected =
            self.decisions.iter().filter(|decision| !decision.approves).map(|decision| decision.id);
        for (other, link) in &mut self.links {
            link.settle(facts, other);
            link.rejected_changes = rejected.clone().collect();
        }
        self.settle_onward(facts.compiled, facts.now);
        // A region without agreements has nothing to write for each revision.
        let is_empty = self.links.is_empty()
            && self.decisions.is_empty()
            && self.key_approvals.is_empty()
            && self.hosted.is_empty();
        self.basis = if is_empty { Progress::default() } else { facts.progress };
    }

    /// Returns what waits for an operator of this region about another one.
    #[must_use]
    pub fn proposal(&self, compiled: &CompiledConfig, other: &RegionId) -> Option<Proposal> {
        let binding = compiled.binding(other)?;
        let policy = &compiled.policy;
        let new = Link::new(binding);
        let link = self.link(compiled, other).unwrap_or(&new);
        let outgoing = Some(Terms::from_config(compiled, other).without_ended(link.passed))
            .filter(|wanted| link.offers(wanted) != *wanted);
        let accepted = link.accepted.consented(compiled, other);
        let incoming = Some(link.their_offers()).filter(|offers| !offers.is_within(&accepted));
        let sent = outgoing.iter().flat_map(|terms| terms.describe(&policy.region, other, policy));
        let received =
            incoming.iter().flat_map(|terms| terms.describe(other, &policy.region, policy));
        // What can only be rejected must not hold up the rest afterwards.
        let keeping = self.unapproved_keeping(compiled, other).filter(|terms| {
            !self.has_rejected_keeping(other, terms)
                || compiled.breach_by_keeping(other, terms).is_none()
        });
        let kept =
            keeping.into_iter().flat_map(|terms| self.describe_keeping(compiled, other, terms));
        let stand_ins = link.unapproved_stand_ins(compiled, other);
        let reached = guests::describe(compiled, other, &stand_ins);
        let breach = compiled.describe_breach_by(other, &stand_ins, keeping);
        let warning =
            breach.as_ref().map(|reason| format!("this CANNOT be approved, because {reason}"));
        let words: Vec<String> =
            sent.chain(reached).chain(received).chain(kept).chain(warning).collect();
        (!words.is_empty()).then(|| Proposal {
            id: Fingerprint::of_json(&(binding, &outgoing, &incoming, keeping, &stand_ins)),
            is_approved: false,
            is_rejected: outgoing.is_none()
                && link.rejected == incoming.as_ref().map(Terms::id)
                && keeping.is_none_or(|terms| self.has_rejected_keeping(other, terms))
                && guests::beyond(&stand_ins, &link.stand_in_decisions.rejected).is_empty(),
            keeping: keeping.cloned(),
            breach,
            stand_ins,
            outgoing,
            incoming,
            words,
        })
    }

    /// Checks that an operator can decide about the proposal with this id, and returns it.
    ///
    /// # Errors
    /// Returns the reason why not, with the next step.
    pub fn check_decision(
        &self,
        compiled: &CompiledConfig,
        other: &RegionId,
        id: Fingerprint,
        approves: bool,
    ) -> Result<Proposal, String> {
        // The other region may have changed its offer since the operator read it.
        let proposal = self.proposal(compiled, other).filter(|proposal| proposal.id == id);
        let proposal = proposal.ok_or_else(|| {
            format!(
                "the proposal has changed since it was shown: run `exequatur approve {other}` again"
            )
        })?;
        if approves {
            proposal.check_guarantees()?;
        }
        match &proposal.incoming {
            None if !approves && proposal.keeping.is_none() && proposal.stand_ins.is_empty() => {
                Err(format!(
                    "`{other}` proposes nothing. To withdraw what this region sends, remove it from the region file"
                ))
            }
            Some(terms) if approves && terms.consented(compiled, other) != *terms => Err(format!(
                "the revision in force lacks an `[[inbound_border]]` or a `[[stand_in]]` for it: `exequatur approve {other}` writes them"
            )),
            Some(_) | None => Ok(proposal),
        }
    }

    /// Approves or rejects the proposal with this id.
    ///
    /// # Errors
    /// See [`Self::check_decision`].
    pub fn decide(
        &mut self,
        facts: &AgreementFacts<'_>,
        other: &RegionId,
        id: Fingerprint,
        approves: bool,
    ) -> Result<(), String> {
        let Proposal { outgoing, incoming, keeping, stand_ins, .. } =
            self.check_decision(facts.compiled, other, id, approves)?;
        if let Some(terms) = keeping {
            self.decide_keeping(other, terms, approves);
        }
        let link = self.open_link(facts.compiled, other)?;
        link.stand_in_decisions.decide(stand_ins, approves);
        if !approves {
            link.rejected = incoming.as_ref().map(Terms::id);
            return Ok(());
        }
        if let Some(terms) = incoming {
            link.accepted = terms;
            link.rejected = None;
            link.inherited = None;
        }
        outgoing.map_or(Ok(()), |terms| self.offer(facts, other, terms))
    }

    /// Approves that this region sends these terms. A border includes the stand-ins that the document gives
    /// its receiver, which [`Terms::describe_offer`] names, unless operators have rejected them.
    ///
    /// # Errors
    /// The federation has no such region, or the terms have a path that a guarantee has closed since they
    /// were shown.
    pub fn offer(
        &mut self,
        facts: &AgreementFacts<'_>,
        other: &RegionId,
        terms: Terms,
    ) -> Result<(), String> {
        facts.compiled.check_offer(other, &terms)?;
        let link = self.open_link(facts.compiled, other)?;
        if terms.has_border() {
            let decisions = &mut link.stand_in_decisions;
            let shown = guests::declared(facts.compiled, other);
            decisions.approved.extend(guests::beyond(&shown, &decisions.rejected));
        }
        link.offered = (terms, facts.now);
        Ok(())
    }

    /// Returns whether operators have approved all that a configuration sends to a region. Only then
    /// does the next apply approve what it sends, because its plan shows nothing but its changes.
    #[must_use]
    pub fn has_approved(&self, compiled: &CompiledConfig, other: &RegionId) -> bool {
        self.proposal(compiled, other).is_none_or(|proposal| proposal.outgoing.is_none())
    }

    /// Keeps a statement if the region `from` has signed it for this one, and it is its latest.
    ///
    /// # Errors
    /// Returns the reason why the statement does not count.
    pub fn receive(
        &mut self,
        compiled: &CompiledConfig,
        from: &RegionId,
        signed: &SignedStatement,
    ) -> Result<(), String> {
        let statement = signed.statement();
        let here = &compiled.policy.region;
        let identity = compiled.federation.regions.get(from).and_then(|region| region.identity);
        if !identity.is_some_and(|identity| signed.verify(&identity)) {
            return Err("the identity key of its region has not signed the statement".to_owned());
        }
        // The same key signs the statements for all regions, and those from before a change of this
        // region's key or of a jurisdiction. None of those may count here.
        if (&statement.from, &statement.to, Some(statement.binding))
            != (from, here, compiled.binding(from))
        {
            return Err(
                "the statement is for other regions, identity keys or jurisdictions".to_owned()
            );
        }
        let link = self.open_link(compiled, from)?;
        // A replayed or delayed statement must not bring back terms that were withdrawn.
        if link.theirs().is_none_or(|known| known.sequence < statement.sequence) {
            link.received = Some(signed.clone());
        }
        Ok(())
    }

    /// Lets the next statement for a region follow the one that it has, which this region has lost, or
    /// has made while its clock was ahead.
    pub fn overtake(&mut self, compiled: &CompiledConfig, to: &RegionId, theirs: &SignedStatement) {
        let identity = compiled
            .federation
            .regions
            .get(&compiled.policy.region)
            .and_then(|description| description.identity);
        let Some(link) = self.links.get_mut(to) else { return };
        let known = theirs.statement();
        let own = link.sent.as_ref().map(SignedStatement::statement);
        // The other region returns the statement, so only this region's own signature makes it
        // trustworthy.
        let is_own = identity.is_some_and(|key| theirs.verify(&key))
            && known.binding == link.binding
            && known.to == *to;
        if is_own && own.is_none_or(|own| own.sequence <= known.sequence) {
            link.sent = Some(theirs.clone());
        }
    }
}
