//! Operators' requests to evacuate a region, and to bring it back.
//!
//! A request that needs a second region waits in the ledger for as long as its command waits on this
//! node. The command asks for the [progress](Failover::progress) meanwhile. When it no longer does,
//! because it was killed or its connection broke, the node withdraws the request.

use exequatur_admin_api::{
    AdminError, Cause, RecordedAction,
    model::{NodeSummary, RegionProgress},
};
use exequatur_consensus::consensus::control::{ControlError, RegionChange};
use exequatur_core::{
    region::{RegionId, RegionNumber},
    time::{Ttl, UnixTime},
};
use exequatur_ledger::{
    Command, Ledger, RegionState, RequestPart, RequestRegionState, SetRegionState, WaitingChange,
};
use exequatur_platform::{failpoint, sync::lock};

use super::{Failover, waiting_requests};

/// The time that a command waits beyond that for which the region must be lost. The second region may
/// have noticed the loss later, and an election may delay its confirmation.
const CONFIRMATION_MARGIN: Ttl = Ttl::from_seconds(25);
/// The time for which a command waits for a region's agreement to its return. The region's nodes may
/// just be starting.
const RETURN_WAIT: Ttl = Ttl::from_seconds(45);
/// The time after the end of a request for which its command waits for the withdrawal.
const WITHDRAWAL_WAIT: Ttl = Ttl::from_seconds(10);
/// The number of checks, one a second, after which a command that no longer polls counts as gone.
/// Checks are counted instead of seconds, so that a pause of the machine does not end a command.
const UNATTENDED_LOOKS_MAX: u32 = 5;

/// An operator's request to change the state of a region.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RegionRequest {
    /// The change.
    pub change: RegionChange,
    /// The time for which it waits for a second region. By default it waits only if that region's part
    /// can follow without an operator, and for as long as that may take.
    pub wait: Option<Ttl>,
    /// True if it ends earlier when its caller no longer asks for the progress.
    pub is_attended: bool,
}

/// A command whose request waits.
#[derive(Clone, Copy, Debug)]
pub(super) struct WaitingCommand {
    until: UnixTime,
    /// The number of checks since the command last polled, or `None` if it need not poll.
    unattended: Option<u32>,
}

impl Failover {
    /// Carries out an operator's request, whose first record may still be in memory.
    ///
    /// # Errors
    /// [`Cause::Pending`] if the change needs a second region, or the reason why it is not possible.
    pub async fn request(
        &self,
        action: &RecordedAction,
        request: &RegionRequest,
    ) -> Result<(), AdminError> {
        let ledger = self.node.ledger();
        let change = self.check(&ledger, &request.change)?;
        let region = change.region;
        let is_own = change.region == self.node.own().region;
        if is_own && change.state != RegionState::Active {
            // The lost database may be the reason for the evacuation, so this waits for no record.
            return self.leave(&ledger, change).await;
        }
        let wait = request.wait.unwrap_or_else(|| self.default_wait(&ledger, change));
        let detail = format!("{}, waits up to {} s", self.describe(change), wait.seconds());
        action.describe(&detail, &[]).await?;
        if change.state == RegionState::Active {
            // A second region could otherwise complete the earlier request, and evacuate the region
            // again.
            self.withdraw_evacuation(&ledger, region).await?;
            let obstacle = self.node.issuance_obstacle();
            if let Some(obstacle) = obstacle.filter(|_| is_own && !ledger.serves(region)) {
                return Err(AdminError::refused(format_args!(
                    "this node would issue no tokens, so it does not ask for the return: {obstacle}"
                )));
            }
        }
        if wait.seconds() > 0 {
            // The command cannot ask for the progress before it has the reply to this request.
            let until = self.clock.now().plus(wait);
            lock(&self.commands).insert(region, WaitingCommand { until, unattended: None });
        }
        // Another region has agreed to the end of a drill with the plain command.
        let command = if change.state == RegionState::Active && ledger.drill(region).is_some() {
            Command::SetRegionState(change)
        } else {
            Command::RequestRegionState(RequestRegionState {
                change,
                part: RequestPart::Operator(wait),
            })
        };
        let outcome = self.decide_change(command, change).await;
        if wait.seconds() > 0 {
            let mut commands = lock(&self.commands);
            if outcome != Err(ControlError::Pending) {
                commands.remove(&region);
            } else if let Some(command) = commands.get_mut(&region) {
                command.unattended = request.is_attended.then_some(0);
            }
        }
        outcome.map_err(|error| self.explain(error, change, wait))
    }

    /// Returns how far a change of a region has come, and keeps the request of a command alive.
    ///
    /// # Errors
    /// The federation has no such region.
    pub async fn progress(&self, name: &RegionId) -> Result<RegionProgress, AdminError> {
        let region = self.node.region_number(name)?;
        if let Some(command) = lock(&self.commands).get_mut(&region) {
            command.unattended = command.unattended.map(|_| 0);
        }
        let ledger = self.node.ledger();
        let now = self.clock.now();
        let row = ledger.region(region).ok_or_else(|| ControlError::UnknownRegion(name.clone()))?;
        let state = row.state;
        let stand_in = row.stand_in;
        let own = self.own_request(&ledger, region).filter(|request| !request.is_automatic);
        let is_waiting = own.is_some_and(|request| now <= request.until.plus(WITHDRAWAL_WAIT));
        let unserved = match stand_in {
            // The probes take seconds if a machine hangs, in which the command would count as gone.
            Some(stand_in) if !is_waiting => self.unserved(&ledger, region, stand_in).await,
            Some(_) => Some("the stand-in was not asked, because a request waits".to_owned()),
            None => None,
        };
        let name = |region| self.node.region_name(region);
        let homes = ledger.regions().map(|(home, _)| home);
        let homes = homes.filter(|home| ledger.serving_stand_in(*home) == Some(region));
        Ok(RegionProgress {
            state,
            stand_in: stand_in.map(name),
            unserved,
            stands_in_for: homes.map(name).collect(),
            is_waiting,
            requests: waiting_requests(&ledger, region, now, name),
            advice: self.advice(&ledger, region),
        })
    }

    /// Forgets the commands whose time is over, or that have gone. Their requests are then withdrawn.
    pub(super) fn end_commands(&self) {
        failpoint!("request-not-withdrawn", ());
        let now = self.clock.now();
        lock(&self.commands).retain(|_, WaitingCommand { until, unattended, .. }| {
            *unattended = unattended.map(|looks| looks + 1);
            now <= *until && unattended.is_none_or(|looks| looks <= UNATTENDED_LOOKS_MAX)
        });
    }

    /// Returns the change for the ledger, or a better reason than the ledger gives why it is refused.
    fn check(&self, ledger: &Ledger, asked: &RegionChange) -> Result<SetRegionState, AdminError> {
        let RegionChange { region: name, state, .. } = asked;
        let region = self.node.region_number(name)?;
        let own = self.node.own().region;
        let mut change = SetRegionState { region, state: *state, stand_in: None };
        if let Some(other) = &asked.stand_in {
            let stand_in = self.node.region_number(other)?;
            if !ledger.stand_ins(region).any(|declared| declared == stand_in) {
                let region = name.clone();
                let stand_in = other.clone();
                return Err(ControlError::NoStandIn { region, stand_in }.into());
            }
            if !ledger.is_active(stand_in) {
                return Err(AdminError::refused(format_args!(
                    "the stand-in `{other}` is out of service itself: bring it back with `exequatur \
                     region return {other}`, or add --no-stand-in"
                )));
            }
            change.stand_in = Some(stand_in);
        }
        if *state == RegionState::Active && ledger.region(region).is_some_and(|row| row.revoked) {
            return Err(AdminError::refused(format_args!(
                "`{name}` is revoked, and returns only with a new identity key: `exequatur status` \
                 names the next step"
            )));
        }
        let is_served = *state == RegionState::Active || change.stand_in.is_some();
        if is_served && region != own && ledger.drill(region).is_some() {
            return Err(self.in_drill(name, region));
        }
        // Before the evacuation, the ledger would answer that the region is in service already.
        if *state == RegionState::Active && ledger.is_in_silent_drill(region, self.clock.now()) {
            return Err(AdminError::refused(format_args!(
                "`{name}` is silent in a drill, and returns by itself afterwards: `exequatur drill \
                 stop` in `{name}` ends the drill early"
            )));
        }
        if region != own && !ledger.serves(own) {
            return Err(AdminError::refused(format_args!(
                "this region is out of service, so it decides nothing about `{name}`: run the command \
                 in a region that is in service"
            )));
        }
        let others = || ledger.regions().map(|(other, _)| other).filter(|other| *other != region);
        if *state == RegionState::Active || others().any(|other| ledger.is_active(other)) {
            return Ok(change);
        }
        let why = if others().next().is_none() {
            "is the only region of its federation"
        } else {
            "is the only region in service"
        };
        Err(AdminError::refused(format_args!(
            "`{name}` {why}, so no other region could serve its users or agree to its return. To issue \
             no tokens here, stop the nodes"
        )))
    }

    /// Returns the refusal of a change of another region that is in a drill. A lost region can run no
    /// command, so the advice for it names only what the other regions can do.
    fn in_drill(&self, name: &RegionId, region: RegionNumber) -> AdminError {
        let Some(loss) = self.contacts.loss(region) else {
            return ControlError::InDrill(name.clone()).into();
        };
        AdminError::refused(format_args!(
            "`{name}` {} for {} s, but a drill has already handed its users to its stand-in: \
             `exequatur status` shows whether they are served, and the next step. To keep `{name}` from \
             returning by itself, run `exequatur region evacuate {name} --no-stand-in --wait 10m` in two \
             other regions, or in the only other one. Its users then get no tokens until you evacuate it \
             again with a stand-in",
            loss.cause.describe(),
            loss.length.as_secs()
        ))
    }

    /// Takes this node's own region out of service, which needs no other region.
    async fn leave(&self, ledger: &Ledger, change: SetRegionState) -> Result<(), AdminError> {
        let region = change.region;
        let is_agreed = ledger.drill(region).is_some() && ledger.return_agreed_at(region).is_some();
        if is_agreed && change.stand_in.is_some() {
            // The drill ends first. Otherwise the other regions' agreement to its end would bring the
            // region back.
            let back = SetRegionState { region, state: RegionState::Active, stand_in: None };
            self.node.decide(Command::SetRegionState(back)).await?;
        }
        match self.decide_change(Command::SetRegionState(change), change).await {
            Err(ControlError::Local(fault)) => Err(AdminError::local(format_args!(
                "{fault}. If the key store cannot sign the command, run it in another region"
            ))),
            outcome => Ok(outcome?),
        }
    }

    /// Proposes a part of a change. It is pending unless the region then has the new state.
    async fn decide_change(
        &self,
        command: Command,
        change: SetRegionState,
    ) -> Result<(), ControlError> {
        self.node.decide(command).await?;
        // A repeated request may be a duplicate, and still wait for another region.
        let found = self.node.ledger().region(change.region).map(|row| (row.state, row.stand_in));
        if found == Some((change.state, change.stand_in)) {
            Ok(())
        } else {
            Err(ControlError::Pending)
        }
    }

    fn default_wait(&self, ledger: &Ledger, change: SetRegionState) -> Ttl {
        if change.state == RegionState::Active && change.region != self.node.own().region {
            return RETURN_WAIT;
        }
        let after = ledger.lost_after(change.region).seconds();
        let seconds = after.saturating_add(CONFIRMATION_MARGIN.seconds());
        Ttl::from_seconds(if change.stand_in.is_some() { seconds } else { 0 })
    }

    /// Returns the request of this node's region about a region.
    fn own_request(&self, ledger: &Ledger, region: RegionNumber) -> Option<WaitingChange> {
        ledger.requests(region).into_iter().find(|request| request.by == self.node.own().region)
    }

    /// Withdraws this region's request for the evacuation of a region, on whichever node it was made.
    async fn withdraw_evacuation(
        &self,
        ledger: &Ledger,
        region: RegionNumber,
    ) -> Result<(), ControlError> {
        match self.own_request(ledger, region) {
            Some(WaitingChange { change, node, .. }) if change.state != RegionState::Active => {
                let request = RequestRegionState { change, part: RequestPart::Withdrawal(node) };
                self.node.decide(Command::RequestRegionState(request)).await
            }
            Some(_) | None => Ok(()),
        }
    }

    fn explain(&self, error: ControlError, change: SetRegionState, wait: Ttl) -> AdminError {
        if error != ControlError::Pending {
            return error.into();
        }
        let region = self.node.region_name(change.region);
        let is_return = change.state == RegionState::Active;
        let text = if wait.seconds() > 0 {
            format!("the request waits for a second region for up to {} s", wait.seconds())
        } else if is_return && change.region == self.node.own().region {
            format!(
                "`{region}` cannot return alone: run `exequatur region return {region}` in another \
                 region"
            )
        } else {
            format!(
                "nothing was changed, because a second region must ask for the same at the same time: \
                 run the command again with `--wait 10m`, while an operator of a second region runs \
                 it too. In `{region}` itself, one operator can evacuate it"
            )
        };
        AdminError::new(Cause::Pending, text)
    }

    /// Says why no second region confirms the evacuation of a region that serves, or the return of one
    /// that does not. This node knows only its own evidence.
    fn advice(&self, ledger: &Ledger, region: RegionNumber) -> String {
        let name = self.node.region_name(region);
        let loss = self.contacts.loss(region);
        let seen = loss.map_or_else(
            || format!("`{name}` answers this node"),
            |loss| {
                let cause = loss.cause.describe();
                let seconds = loss.length.as_secs();
                format!("`{name}` {cause} for {seconds} s, as this node sees it")
            },
        );
        if ledger.serves(region) {
            return format!(
                "{seen}. A second region confirms an evacuation to a stand-in only when it has itself \
                 found `{name}` lost for {} s. To evacuate it all the same, run the command in \
                 `{name}`, or with `--wait 10m` in two other regions at the same time, and \
                 with the same stand-in",
                ledger.lost_after(region).seconds()
            );
        }
        if region == self.node.own().region {
            return format!("Run `exequatur region return {name}` in another region");
        }
        format!(
            "{seen}. It agrees to its return only when a node of it can issue tokens: start its nodes, \
             see `exequatur status` there, and run the command again"
        )
    }

    /// Asks the machines of a stand-in whether they serve the users of `home`, and returns why not.
    async fn unserved(
        &self,
        ledger: &Ledger,
        home: RegionNumber,
        stand_in: RegionNumber,
    ) -> Option<String> {
        let summaries = self.ask_region(stand_in).await;
        let [home_name, name] = [home, stand_in].map(|region| self.node.region_name(region));
        if let Some(fault) = self.stand_in_faults(ledger, (home, stand_in), &summaries).first() {
            return Some(fault.explain(&home_name, &name));
        }
        let serves = |summary: &NodeSummary| summary.serves_for.contains(&home_name);
        let mut in_rotation = summaries.iter().filter(|summary| summary.abilities().issues);
        (!in_rotation.all(serves)).then(|| {
            format!(
                "a machine of {name} has not learnt of the evacuation: run `exequatur status` there"
            )
        })
    }
}
