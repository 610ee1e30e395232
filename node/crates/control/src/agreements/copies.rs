//! Raises the region's minimum revision after the stand-ins have their copy, and lets a stand-in's operator
//! accept an older copy.
//!
//! The order matters. A stand-in stops at the ledger entry that raises the minimum above its copy, so the
//! copy goes first. But a removed client must not stay valid for as long as a stand-in is away or slow, so
//! the wait has a limit. Every machine of the region does this for the revision that it has loaded, whose
//! header has the minimum. So it also happens after a crash, and for a revision that no operator waits for.

use std::{convert::Infallible, time::Duration};

use exequatur_admin_api::{
    AdminError, RecordedAction,
    model::{ApplyOutcome, CopyOverview, CopyState},
};
use exequatur_core::{region::RegionId, shell::word, time::UnixTime};
use exequatur_ledger::{AnnounceConfig, ConfigScope, FailoverRules, Ledger, PolicyVersion};
use exequatur_platform::{
    clock::{every, within},
    failpoint,
    sync::lock,
};
use exequatur_policy::{
    agreement::{Agreements, CopyLabel, Link, StandInDuties, Terms},
    config::CompiledConfig,
};
use tokio::time::{Instant, sleep};

use super::{AgreementKeeper, POLL_INTERVAL, operators::describe, peers::Confirmation, unchanged};

/// The time for which a copy is awaited while the attempts to deliver it fail.
const UNREACHABLE_MAX: Duration = Duration::from_secs(5);
/// The time for which it is awaited otherwise.
const DELIVERY_MAX: Duration = Duration::from_secs(15);
/// The time for which an apply waits for the ledger after that.
const LEDGER_MAX: Duration = Duration::from_secs(5);
/// The interval at which both are checked.
const LOOK_INTERVAL: Duration = Duration::from_millis(50);

/// Returns what operators see of a copy with this label. `minimum_revision` is that of the ledger.
#[must_use]
pub fn describe_copy(
    label: CopyLabel,
    minimum_revision: Option<u64>,
    state: CopyState,
    now: UnixTime,
) -> CopyOverview {
    CopyOverview {
        revision: label.revision,
        applied_at: label.applied_at,
        age_seconds: now.since(label.applied_at),
        minimum_revision: minimum_revision.unwrap_or(label.minimum_revision),
        state,
    }
}

/// What an apply has found out about one stand-in.
struct Delivery {
    stand_in: RegionId,
    /// What its nodes have confirmed, if they have the copy of the revision in force.
    confirmation: Option<Confirmation>,
    /// True if it has approved all terms of that revision.
    is_approved: bool,
    /// True if it serves the region's users now.
    is_serving: bool,
    /// True if the ledger has that revision and its minimum. Otherwise nothing stops an earlier copy.
    is_announced: bool,
}

/// Returns whether the revision with this label devalues earlier copies. Without labels, each one does.
fn is_withdrawal(label: Option<CopyLabel>) -> bool {
    label.is_none_or(|label| label.minimum_revision == label.revision)
}

impl Delivery {
    /// Returns whether a node that has not answered may serve what the revision with this label withdraws.
    fn lacks_answer(&self, label: Option<CopyLabel>) -> bool {
        self.is_serving
            && is_withdrawal(label)
            && self.confirmation.as_ref().is_some_and(|confirmed| !confirmed.is_from_all_nodes)
    }

    /// Adds the result to the outcome of the revision with this label.
    fn report(self, home: &RegionId, label: Option<CopyLabel>, outcome: &mut ApplyOutcome) {
        let lacks_answer = self.lacks_answer(label);
        let Self { stand_in, confirmation, is_approved, is_serving, is_announced } = self;
        let withdraws = is_withdrawal(label);
        let Some(Confirmation { copy_revision, copy_fault, .. }) = confirmation else {
            let consequence = match (label, is_serving) {
                (Some(CopyLabel { minimum_revision, .. }), _) if !withdraws => {
                    format!("It can stand in with a copy of revision {minimum_revision} or later")
                }
                _ if !is_announced => "Until the ledger has this revision, a failover serves the earlier \
                                       one, with what this revision withdraws"
                    .to_owned(),
                (_, true) => "The earlier one may no longer be served, so this region's users get no \
                              tokens until it has"
                    .to_owned(),
                (_, false) => {
                    "The earlier one may no longer be served, so no failover is possible until it has"
                        .to_owned()
                }
            };
            let next = if is_approved {
                "The nodes keep trying".to_owned()
            } else {
                format!("It needs `exequatur approve` in {home} and in {stand_in}")
            };
            let older = label.filter(|_| withdraws && is_announced).map(|_| {
                format!(
                    ". In an emergency, its operator can run `exequatur region evacuate {} \
                     --older-copy`, which serves what this revision has withdrawn",
                    word(home.as_str())
                )
            });
            outcome.pending.push(format!(
                "{stand_in} has not confirmed its copy. {consequence}. {next}{}",
                older.unwrap_or_default()
            ));
            return;
        };
        let earlier =
            copy_revision.filter(|held| label.is_some_and(|label| *held < label.revision));
        if let Some(fault) = copy_fault {
            let consequence = if is_serving {
                "so some of this region's requests fail there now"
            } else {
                "so no failover is possible for all clients"
            };
            let text = format!("{stand_in} cannot serve all of its copy, {consequence}: {fault}");
            // What a stand-in leaves out by its own settings does not hold up every pipeline at home.
            let is_pending = is_serving || !is_approved;
            if is_pending { &mut outcome.pending } else { &mut outcome.warnings }.push(text);
        } else if let Some(earlier) = earlier {
            outcome.warnings.push(format!(
                "{stand_in} stands in with revision {earlier}, until its operator runs `exequatur approve {}`",
                word(home.as_str())
            ));
        } else {
            outcome.copied_to.push(stand_in.clone());
        }
        if lacks_answer {
            outcome.pending.push(format!(
                "a node of {stand_in} does not answer. If it runs, it serves the earlier copy until it \
                 hears from the ledger, or its view is stale"
            ));
        }
    }
}

impl AgreementKeeper {
    /// Announces the failover rules of each revision that this machine loads. Never returns.
    pub(super) async fn announce_rules(&self) -> Infallible {
        let mut due = every(POLL_INTERVAL);
        let mut revisions = self.served.announcement();
        loop {
            // One limit for all revisions that follow each other, so that they cannot put the minimum off.
            let began = Instant::now();
            while let Some(announcement) = self.next_announcement() {
                // A stand-in stops as soon as the ledger's minimum is above its copy, so the copy
                // goes first.
                if self.raises_minimum(&announcement) && self.awaits_copies(began) {
                    self.pause_for_copies().await;
                    continue;
                }
                let Err(error) = self.federation.announce(announcement).await else { break };
                tracing::debug!(%error, "cannot announce the minimum revision: the node tries again");
                sleep(POLL_INTERVAL).await;
            }
            tokio::select! {
                biased;
                Ok(()) = revisions.changed() => {}
                _ = due.tick() => {}
            }
        }
    }

    /// Returns the announcement that is due, once this machine is a member. Until then it can deliver no
    /// copy, so the wait for one must not begin, and its ledger may lack the minimum that would rise.
    pub(super) fn next_announcement(&self) -> Option<AnnounceConfig> {
        self.federation.is_member().then(|| self.due_announcement()).flatten()
    }

    /// Returns the announcement of the revision that this machine serves, unless the ledger needs none.
    fn due_announcement(&self) -> Option<AnnounceConfig> {
        let own = (*self.served.announcement().borrow())?;
        let ledger = self.federation.ledger();
        let region = self.federation.own().region;
        let configured = self.configured();
        // Without revisions, each configuration counts as a withdrawal.
        let announced = ledger.config(region).and_then(|row| row.own);
        let unnumbered = announced.filter(|known| known.digest == own.digest);
        let version = own.revision.or(unnumbered.map(|known| known.version))?;
        let rules = FailoverRules {
            minimum_revision: own.label.map_or(version, |label| label.minimum_revision),
            after: configured.compiled.policy.failover_after,
        };
        let revision = PolicyVersion { digest: own.digest, version };
        let announcement = ledger.failover_announcement(region, revision, rules);
        announcement.filter(|_| configured.compiled.has_digest(&own.digest.0))
    }

    /// Returns whether an announcement could stop a stand-in.
    fn raises_minimum(&self, announcement: &AnnounceConfig) -> bool {
        let ConfigScope::Failover(rules) = &announcement.scope else { return false };
        let known = self.federation.ledger().minimum_revision(self.federation.own().region);
        known.is_some_and(|known| known < rules.minimum_revision)
    }

    /// Returns whether a stand-in lacks its copy, and is still worth the wait that `began` then.
    fn awaits_copies(&self, began: Instant) -> bool {
        let agreements = self.agreements();
        let is_in_time = |region: &RegionId| {
            let fails = lock(&self.contacts).get(region).is_some_and(|last| last.outcome.is_err());
            began.elapsed() < if fails { UNREACHABLE_MAX } else { DELIVERY_MAX }
        };
        let mut approved =
            agreements.links.iter().filter(|(_, link)| link.outgoing().stand_in.is_some());
        let approved_lacks_copy = approved.any(|(region, link)| {
            is_in_time(region) && self.confirmed_copy(region, link).is_none()
        });
        // After a new identity key, a stand-in serves before its renewed approval has arrived here.
        let deliveries = self.deliveries(&self.configured().compiled, false);
        let serving_lacks_copy = deliveries.iter().any(|delivery| {
            delivery.is_serving && delivery.confirmation.is_none() && is_in_time(&delivery.stand_in)
        });
        let lacks_copy = approved_lacks_copy || serving_lacks_copy;
        // One lost or late answer does not show that a node is away. If the minimum rose now, that node
        // would refuse requests until it has read the copy.
        lacks_copy || (began.elapsed() < DELIVERY_MAX && self.partly_confirmed().is_some())
    }

    /// Returns the stand-in that serves, if only some of its nodes have confirmed a withdrawal.
    fn partly_confirmed(&self) -> Option<RegionId> {
        let label = self.own_label();
        let deliveries = self.deliveries(&self.configured().compiled, false);
        let found = deliveries.into_iter().find(|delivery| delivery.lacks_answer(label));
        found.map(|delivery| delivery.stand_in)
    }

    /// Pauses between two checks of the copies. Nodes whose answer is missing are asked again
    /// meanwhile.
    async fn pause_for_copies(&self) {
        if let Some(stand_in) = self.partly_confirmed() {
            self.tell_again(&stand_in);
        }
        sleep(LOOK_INTERVAL).await;
    }

    /// Returns the label of the revision that this machine serves, or `None` for a fixed configuration.
    fn own_label(&self) -> Option<CopyLabel> {
        self.served.announcement().borrow().and_then(|own| own.label)
    }

    /// Returns what a region has confirmed, if that includes the copy of the revision in force.
    fn confirmed_copy(&self, region: &RegionId, link: &Link) -> Option<Confirmation> {
        let named = link.sent.as_ref()?.statement().package?;
        let current = self.outgoing(&self.in_force()?, region, link)?;
        self.confirmation(region, link).filter(|_| current.id == named)
    }

    /// Waits until the stand-ins have their copy and the ledger has the minimum revision, and adds the
    /// result to the outcome of an apply.
    pub(super) async fn confirm_copies(&self, outcome: &mut ApplyOutcome) {
        failpoint!("copy-not-awaited", ());
        // The stand-in may have approved or repaired something since it has answered last.
        lock(&self.contacts).retain(|_, last| {
            !matches!(&last.outcome, Ok(Some(confirmed))
                if confirmed.copy_fault.is_some() || confirmed.copy_revision.is_some())
        });
        let began = Instant::now();
        while self.awaits_copies(began) {
            self.pause_for_copies().await;
        }
        let region = self.federation.own().region;
        let label = self.own_label();
        let is_announced = || {
            let known = self.federation.ledger().minimum_revision(region);
            self.due_announcement().is_none()
                && known.zip(label).is_none_or(|(known, label)| known >= label.minimum_revision)
        };
        let announced = async {
            while !is_announced() {
                sleep(LOOK_INTERVAL).await;
            }
        };
        let has_rules = within(LEDGER_MAX, announced).await.is_ok();
        let known = self.federation.ledger().config(region).and_then(|row| row.own);
        let has_number = known.is_some_and(|known| known.version >= outcome.revision);
        // Without the number, the outcome says this already.
        if !has_rules && (has_number || outcome.pending.is_empty()) {
            outcome.pending.push(
                "the ledger does not have the failover rules of this revision yet, so a stand-in may \
                 still serve an earlier copy. The nodes keep trying"
                    .to_owned(),
            );
        }
        let configured = self.configured();
        for delivery in self.deliveries(&configured.compiled, has_rules && has_number) {
            delivery.report(&configured.compiled.policy.region, label, outcome);
        }
        outcome.warnings.extend(self.deposit_warnings());
    }

    /// Returns the state of each approved stand-in, and of one that serves without a present approval, as
    /// it does after this region has got a new identity key.
    fn deliveries(&self, compiled: &CompiledConfig, is_announced: bool) -> Vec<Delivery> {
        let agreements = self.agreements();
        let serving = self.federation.ledger().serving_stand_in(self.federation.own().region);
        let delivery = |stand_in: &RegionId| {
            let link = agreements.link(compiled, stand_in);
            let approved = link.and_then(|link| link.outgoing().stand_in);
            let needs = Terms::from_config(compiled, stand_in).stand_in.unwrap_or_default();
            let is_serving =
                serving.is_some() && self.federation.region_number(stand_in).ok() == serving;
            (approved.is_some() || is_serving).then(|| Delivery {
                stand_in: stand_in.clone(),
                confirmation: link
                    .filter(|_| approved.is_some())
                    .and_then(|link| self.confirmed_copy(stand_in, link)),
                is_approved: approved.as_ref().is_some_and(|terms| terms.covers(&needs)),
                is_serving,
                is_announced,
            })
        };
        compiled.policy.stand_ins.iter().filter_map(delivery).collect()
    }

    /// Returns the regions whose users a ledger lets this one serve now.
    pub(super) fn duties(&self, compiled: &CompiledConfig, ledger: &Ledger) -> StandInDuties {
        let here = Some(self.federation.own().region);
        let regions = compiled.federation.regions.iter();
        let homes = regions.filter(|(_, home)| ledger.serving_stand_in(home.number) == here);
        StandInDuties { homes: homes.map(|(name, _)| name.clone()).collect(), time: ledger.time() }
    }

    /// Records and saves that this region serves the users of `home` by the copy that it has, even if that
    /// is out of date. Its other machines follow within a second.
    ///
    /// # Errors
    /// `home` is not evacuated to this region, the region has no copy, or the node
    /// cannot record or save the decision.
    pub async fn accept_older_copy(
        &self,
        action: &RecordedAction,
        home: &RegionId,
    ) -> Result<CopyOverview, AdminError> {
        let number = self.federation.region_number(home)?;
        self.change(|_, _| Ok(())).await?;
        let held = self.served.approvals().borrow().copies.get(home).cloned();
        let (held, package) = held.ok_or_else(|| {
            AdminError::refused(format!(
                "this region has no copy of the rules of `{home}`, so it cannot serve an older one: \
                 `exequatur status` shows what it has"
            ))
        })?;
        let ledger = self.federation.ledger();
        let version = package.copy_version();
        let is_current = version.is_some_and(|version| ledger.is_current_copy(number, version));
        let state = if is_current { CopyState::Current } else { CopyState::OlderAccepted };
        let copy = describe_copy(
            held.label,
            ledger.minimum_revision(number),
            state,
            self.seams.clock.now(),
        );
        if is_current {
            action.set_target(format!("nothing, because the copy of {home} is current"));
            return Ok(copy);
        }
        let accept = |agreements: &mut Agreements, compiled: &CompiledConfig| {
            let duties = self.duties(compiled, &self.federation.ledger());
            agreements.accept_older_copy(home, held.package, copy.minimum_revision, &duties)
        };
        // The log must not describe a decision that is then refused.
        accept(&mut Agreements::clone(&self.agreements()), &self.configured().compiled)
            .map_err(AdminError::refused)?;
        let target = format!("copy of revision {} of {home}", copy.revision);
        describe(action, target, &[copy.to_string()]).await?;
        self.change(|agreements, facts| accept(agreements, facts.compiled)).await?;
        self.served.follow_approvals().await.map_err(unchanged)?;
        Ok(copy)
    }
}
