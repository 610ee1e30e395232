//! Checks whether the federation allows the region to issue tokens. The OAuth endpoints check this
//! for every request. [`Ledger::check_issuance`](exequatur_ledger::Ledger::check_issuance) defines
//! the rule.

use std::{
    sync::{
        Arc, Mutex,
        atomic::{AtomicBool, Ordering},
    },
    time::Duration,
};

use exequatur_consensus::consensus::SharedLedger;
use exequatur_core::{
    fixed::Digest,
    refusal::{self, RefusalId},
    region::RegionNumber,
};
use exequatur_ledger::{ClockHistory, CopyVersion, IssuanceBlock, KeyPurpose, Ledger, NoStandIn};
use exequatur_platform::{clock::Clock, failpoint, sync::lock, telemetry::health::HealthCheck};
use exequatur_policy::{agreement::CopyLabel, interruption::Interruption};
use tokio::{sync::watch, time::sleep};

use crate::{drills::Drills, keyring::KeyRing};

/// The purposes of keys that every region uses.
const ISSUED_UNDER: [KeyPurpose; 3] =
    [KeyPurpose::AccessToken, KeyPurpose::BorderGrant, KeyPurpose::Response];
/// The purposes of keys that only some regions use.
const ISSUED_BESIDE: [KeyPurpose; 2] = [KeyPurpose::AccessTokenPs256, KeyPurpose::AccessTokenRs256];
/// The interval at which a clock that the ledger does not confirm is checked again.
const DOUBT_INTERVAL: Duration = Duration::from_secs(1);

/// Checks whether the federation lets the region issue tokens. The default value permits
/// everything, and is for tests of other rules.
#[derive(Clone, Default)]
pub struct IssuanceGate(Option<Member>);

#[derive(Clone)]
struct Member {
    shared: SharedLedger,
    region: RegionNumber,
    keys: Arc<KeyRing>,
    /// The policy that the node applies, and the next one if it has prepared for that.
    policies: watch::Sender<(Digest, Option<Digest>)>,
    clock: Arc<dyn Clock>,
    /// [`IssuanceGate::report`] keeps it current.
    clock_history: Arc<Mutex<ClockHistory>>,
    drills: Arc<Drills>,
    /// The copy by which this region stands in for another one, and whether the next one has replaced it
    /// while it was served.
    instead_of: Option<(HomeCopy, Arc<AtomicBool>)>,
}

impl Member {
    /// Checks this node's clock against the other regions. Only a clock in doubt costs a lock.
    fn check_clock(&self, ledger: &Ledger) -> Result<(), IssuanceBlock> {
        if ledger.is_in_step(self.region, self.clock.now()) {
            return Ok(());
        }
        lock(&self.clock_history).check(ledger, self.region, self.clock.moment())
    }

    /// Adds the present state of the ledger to the clock's history. Returns whether the clock is in doubt.
    fn observe_clock(&self) -> bool {
        let mut history = lock(&self.clock_history);
        // The gate's checks report the result.
        let _ = history.check(&self.shared.load().ledger, self.region, self.clock.moment());
        history.is_in_doubt()
    }
}

/// Returns `false`, unless a mutant makes a stand-in serve and sign outside its duty.
pub(crate) fn serves_unasked() -> bool {
    failpoint!("stand-in-unasked", true);
    false
}

/// The copy of another region's configuration, by which this region serves its users.
#[derive(Clone, Copy, Debug)]
pub struct HomeCopy {
    /// The other region.
    pub home: RegionNumber,
    /// What identifies the copy for the ledger.
    pub version: CopyVersion,
    /// Its label, unless the configuration is fixed.
    pub label: Option<CopyLabel>,
    /// The minimum revision up to which an operator has accepted it although it is out of date.
    pub accepted_minimum: Option<u64>,
}

impl IssuanceGate {
    /// Creates the gate for a region that signs with these keys and applies `policy`.
    #[must_use]
    pub fn for_member(
        shared: SharedLedger,
        region: RegionNumber,
        keys: Arc<KeyRing>,
        policy: Digest,
        clock: Arc<dyn Clock>,
        drills: Arc<Drills>,
    ) -> Self {
        Self(Some(Member {
            shared,
            region,
            keys,
            policies: watch::Sender::new((policy, None)),
            clock,
            clock_history: Arc::default(),
            drills,
            instead_of: None,
        }))
    }

    /// Sets the policy that the node applies, for all clones. With `next`, requests that begin after
    /// its activation are served under that one, and those that began before still end normally.
    pub fn set_policies(&self, applied: Digest, next: Option<Digest>) {
        self.0.iter().for_each(|member| _ = member.policies.send_replace((applied, next)));
    }

    /// Returns whether the ledger has this policy in force.
    #[must_use]
    pub fn is_in_force(&self, policy: &Digest) -> bool {
        self.0.as_ref().is_some_and(|member| member.shared.load().ledger.policy().digest == *policy)
    }

    /// Creates the gate for the users of another region, who are served under that region's policy.
    #[must_use]
    pub fn standing_in_for(&self, copy: HomeCopy) -> Self {
        let instead_of = Some((copy, Arc::default()));
        Self(self.0.clone().map(|member| Member { instead_of, ..member }))
    }

    /// Returns the copy by which the region serves another region's users, or `None` if this gate
    /// is for its own users.
    #[must_use]
    pub fn home_copy(&self) -> Option<HomeCopy> {
        self.0.as_ref()?.instead_of.as_ref().map(|(copy, _)| *copy)
    }

    /// Notes that no further request begins at this gate, because the next copy is served. Requests
    /// that have begun end normally when the minimum revision rises, as they do at home during an
    /// `apply`.
    pub fn let_requests_finish(&self) {
        if let Some(Member { instead_of: Some((_, is_replaced)), .. }) = &self.0 {
            is_replaced.store(self.check_may_serve().is_ok(), Ordering::Relaxed);
        }
    }

    /// Checks that the region is on duty for these users. Its own users always pass.
    ///
    /// # Errors
    /// The reason why the region may not serve them.
    pub fn check_must_serve(&self) -> Result<(), NoStandIn> {
        if serves_unasked() {
            return Ok(());
        }
        match &self.0 {
            Some(Member { shared, region, instead_of: Some((copy, is_replaced)), .. }) => {
                let view = shared.load();
                let is_accepted = copy
                    .accepted_minimum
                    .is_some_and(|minimum| view.ledger.acceptance_counts(copy.home, minimum));
                let accepts_older = is_accepted || is_replaced.load(Ordering::Relaxed);
                view.ledger.stands_in(*region, copy.home, copy.version, accepts_older)
            }
            _ => Ok(()),
        }
    }

    /// Checks that the region may currently serve these users: during its duty, and in the
    /// [overlap](exequatur_ledger::RETURN_OVERLAP) after their region's return.
    ///
    /// # Errors
    /// The reason why the region may not serve them.
    pub fn check_may_serve(&self) -> Result<(), NoStandIn> {
        match self.check_must_serve() {
            Err(NoStandIn::NotAsked) if self.is_in_overlap() => Ok(()),
            checked => checked,
        }
    }

    fn is_in_overlap(&self) -> bool {
        failpoint!("return-without-overlap", false);
        self.for_home(|member, home| {
            member.shared.load().ledger.is_in_overlap(member.region, home, member.clock.now())
        })
        .unwrap_or(false)
    }

    /// Returns whether this machine has a failover key for each algorithm of the copy, which signs now
    /// or would after an evacuation. The region's own users need none.
    #[must_use]
    pub fn has_failover_keys(&self) -> bool {
        self.for_home(|member, home| member.keys.has_failover_keys(home)).unwrap_or(true)
    }

    /// Returns whether this machine has a failover key that may sign for these users now. The region's
    /// own users need none.
    #[must_use]
    pub fn signs_for_home(&self) -> bool {
        self.for_home(|member, home| member.keys.signs_for(home)).unwrap_or(true)
    }

    /// Asks a question about the region whose users are served, unless that is this one.
    fn for_home(&self, ask: impl FnOnce(&Member, RegionNumber) -> bool) -> Option<bool> {
        Some(ask(self.0.as_ref()?, self.home_copy()?.home))
    }

    /// Returns the refusal for a client if [`Self::check_may_serve`] fails.
    #[must_use]
    pub fn not_serving_refusal(&self) -> Option<RefusalId> {
        self.check_may_serve().err().map(|error| match error {
            NoStandIn::NotAsked => refusal::STAND_IN_NOT_ASKED,
            NoStandIn::Outdated => refusal::STAND_IN_OUTDATED,
        })
    }

    /// Checks that the region may now sign with the key of this purpose. For another region's users it
    /// signs only access tokens, and [the key ring](KeyRing::signing_failover) decides about the key.
    ///
    /// # Errors
    /// The reason why the region may not sign.
    pub fn check(&self, purpose: KeyPurpose) -> Result<(), IssuanceBlock> {
        failpoint!("issuance-not-checked", Ok(()));
        let Some(member @ Member { shared, region, keys, policies, drills, .. }) = &self.0 else {
            return Ok(());
        };
        // An evacuated region still introspects the tokens that it has issued, so it may sign those
        // responses.
        if purpose != KeyPurpose::Response && drills.is_evacuated() {
            return Err(IssuanceBlock::Drill);
        }
        // The key is chosen first: an earlier view may not show yet that it is active.
        let own_key = member.instead_of.is_none().then(|| keys.signing_thumbprint(purpose));
        let own_key = own_key.map(|kid| kid.ok_or(IssuanceBlock::KeyEnded)).transpose()?;
        let view = shared.load();
        let (applied, next) = *policies.borrow();
        let policy = next.filter(|next| *next == view.ledger.policy().digest).unwrap_or(applied);
        let clock = member.check_clock(&view.ledger);
        let checked = if let Some(kid) = own_key {
            view.ledger.check_issuance(*region, kid, &policy, clock)
        } else if KeyPurpose::OF_TOKENS.contains(&purpose) {
            view.ledger.check_stand_in_issuance(*region, &policy, clock)
        } else {
            Err(IssuanceBlock::KeyWaits)
        };
        let is_apart = purpose != KeyPurpose::Response && !shared.agrees_with_database();
        // "Out of service" takes precedence, because it sends the client to the stand-in.
        if is_apart && checked != Err(IssuanceBlock::OutOfService) {
            return Err(IssuanceBlock::DatabaseClock);
        }
        checked
    }

    /// Returns whether [`Self::check`] fails because the region is evacuated, in the ledger or by a drill.
    #[must_use]
    pub fn is_out_of_service(&self) -> bool {
        self.0.as_ref().is_some_and(|Member { shared, region, drills, .. }| {
            shared.load().ledger.region(*region).is_some_and(|row| !row.serves())
                || drills.is_evacuated()
        })
    }

    /// Returns true if this node's clock agrees with the region's database and the other regions.
    #[must_use]
    pub fn is_in_step(&self) -> bool {
        self.0.as_ref().is_none_or(|member| {
            member.shared.agrees_with_database()
                && member.check_clock(&member.shared.load().ledger).is_ok()
        })
    }

    /// Counts a request that was refused because the region is out of service, and that its stand-in
    /// cannot serve either. The drill may run on another machine, which asks for the number.
    pub fn interrupt(&self, interruption: Interruption) {
        if let Some(Member { drills, .. }) = &self.0 {
            drills.interrupt(interruption);
        }
    }

    /// Returns true if a silent drill refuses all clients of this node.
    #[must_use]
    pub fn is_silent(&self) -> bool {
        self.0.as_ref().is_some_and(|member| member.drills.refuses_clients())
    }

    /// Returns true if a drill that is not overdue explains a refusal for the users of `home`.
    #[must_use]
    pub fn is_refused_by_drill(&self, refused: RefusalId, home: RegionNumber) -> bool {
        let Some(Member { shared, region, clock, drills, .. }) = &self.0 else { return false };
        let is_moved = |region| shared.load().ledger.is_moved_by_drill(region, clock.now());
        if refused == refusal::REGION_OUT_OF_SERVICE {
            drills.is_evacuated() || drills.refuses_clients() || is_moved(*region)
        } else {
            refused == refusal::STAND_IN_NOT_ASKED && is_moved(home)
        }
    }

    fn check_all(&self) -> Result<(), IssuanceBlock> {
        ISSUED_UNDER.into_iter().try_for_each(|purpose| self.check(purpose))
    }

    /// Checks the keys for services that require a certain algorithm. If one of these keys is
    /// missing, the region still serves all other services.
    fn check_extra_algorithms(&self) -> Result<(), IssuanceBlock> {
        let keys = self.0.as_ref().map(|member| &member.keys);
        let is_there = |of: &KeyPurpose| keys.is_some_and(|keys| keys.signing(*of).is_some());
        ISSUED_BESIDE.into_iter().filter(is_there).try_for_each(|purpose| self.check(purpose))
    }

    /// Returns the refusal for a client if [`Self::check`] fails.
    #[must_use]
    pub fn refusal(&self, purpose: KeyPurpose) -> Option<RefusalId> {
        self.check(purpose).err().map(IssuanceBlock::refusal)
    }

    /// Updates the health check in `/readyz` on every change.
    pub async fn report(self, health_check: HealthCheck) {
        let Some(member @ Member { shared, region, clock, drills, policies, .. }) = &self.0 else {
            return health_check.ready();
        };
        let mut applied = shared.applied();
        let mut drill = drills.changes();
        let mut has_started = false;
        let mut policies = policies.subscribe();
        let is_in_drill = || {
            let ledger = &shared.load().ledger;
            ledger.drill(*region).is_some() || ledger.is_moved_by_drill(*region, clock.now())
        };
        loop {
            let is_in_doubt = member.observe_clock();
            let checked = self.check_all();
            has_started |= checked.is_ok();
            match checked {
                Ok(()) => match self.check_extra_algorithms() {
                    Ok(()) => health_check.ready(),
                    Err(error) => health_check.degraded(error.to_string()),
                },
                // A region returns from a drill by itself, and `region return` would be refused.
                Err(IssuanceBlock::OutOfService) if is_in_drill() => {
                    health_check.degraded(IssuanceBlock::Drill.to_string());
                }
                // The region still introspects and revokes the tokens that it has issued, so it
                // must receive requests.
                Err(error @ (IssuanceBlock::OutOfService | IssuanceBlock::Drill)) => {
                    health_check.degraded(error.to_string());
                }
                Err(error) if has_started => health_check.cannot_issue(error.to_string()),
                // A new node waits until the federation knows its keys.
                Err(error) => health_check.not_ready(error.to_string()),
            }
            tokio::select! {
                () = SharedLedger::follow(&mut applied) => {}
                () = sleep(DOUBT_INTERVAL), if is_in_doubt => {}
                // The senders live as long as `self`.
                _ = policies.changed() => {}
                _ = drill.changed() => {}
            }
        }
    }
}
