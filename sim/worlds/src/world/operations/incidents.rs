//! Fixed sequences of faults and commands, which a random world rarely draws. The invariants are those of
//! every world with operators.

use std::time::Duration;

use rand::rngs::SmallRng;
use tokio::time::{sleep, timeout};

use super::{Operators, commands::StandIn, journal::Exit, rules::Change};
use crate::world::{
    LOOK_EVERY, WorldError,
    faults::{CALM, Fault},
    gateway::name,
    invariants::bridged,
    lock,
    time::elapsed,
};

/// The region to which things happen, its stand-in, and the third region. Each is also the index of the
/// region's first machine.
const HOME: usize = 0;
const STAND_IN: usize = 1;
const THIRD: usize = 2;
/// The time in which clients try what a step has changed.
const OBSERVED_FOR: Duration = Duration::from_secs(8);
/// The time for which a leadership that has moved must stay. It is long enough for a move back, and for a view
/// to become stale.
const STAYS_FOR: Duration = Duration::from_secs(30);

/// A sequence of faults and commands.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(in crate::world) enum Incident {
    /// An `apply` that exits with 0 does not stop the stand-in (I-O2).
    ApplyWhileEvacuated,
    /// `status` calls no stand-in ready that would have no quorum (I-O3).
    DeciderLost,
    /// A logout that the stand-in has acknowledged holds when it serves (I-O4).
    LogoutInGap,
    /// One region alone evacuates no other (I-O6).
    OneSidedEvacuation,
    /// A request ends with its command (I-O6).
    ForgottenRequest,
    /// The command leaves no users without tokens unannounced (I-O2).
    StandInEvacuated,
    CopyNotDelivered,
    LogoutCutOff,
    /// The leadership moves, so that every region keeps a fresh view (I-C14).
    BrokenLink,
    RegionRemoved,
}

impl Operators {
    pub(super) async fn play(
        &self,
        incident: Incident,
        draws: &mut SmallRng,
    ) -> Result<(), WorldError> {
        sleep(CALM).await;
        match incident {
            Incident::ApplyWhileEvacuated => {
                require(self.evacuate(HOME, HOME, StandIn::Preferred, None).await?)?;
                for change in [Change::Rate, Change::RemoveClient, Change::ReplaceSecret] {
                    sleep(OBSERVED_FOR).await;
                    require(self.change(HOME, change).await?)?;
                }
            }
            Incident::DeciderLost => self.lose_if_ready(HOME, draws).await?,
            Incident::LogoutInGap => {
                // If the leader were lost too, the stand-in would answer 503 during the election.
                require(self.take_leadership(THIRD).await?)?;
                self.shared.begin_fault(Fault::RegionLost { region: HOME });
                sleep(Duration::from_secs(1)).await;
                // Only an acknowledged logout must hold, so the world would otherwise check nothing.
                if !self.is_logout_acknowledged(HOME, &[HOME, STAND_IN]).await? {
                    let text = "the stand-in has not acknowledged the logout".to_owned();
                    return Err(WorldError::Prepared(text));
                }
                require(self.evacuate(HOME, STAND_IN, StandIn::Preferred, None).await?)?;
            }
            Incident::OneSidedEvacuation => {
                require(self.take_leadership(THIRD).await?)?;
                self.shared.begin_fault(Fault::Severed { a: HOME, b: THIRD });
                self.evacuate(HOME, THIRD, StandIn::Preferred, None).await?;
            }
            Incident::ForgottenRequest => {
                self.evacuate(HOME, THIRD, StandIn::Preferred, Some(4)).await?;
                let patient = self.evacuate(HOME, THIRD, StandIn::Preferred, Some(600));
                if let Ok(ended) = timeout(Duration::from_secs(4), patient).await {
                    let text = format!("a command that should wait has ended as {:?}", ended?);
                    return Err(WorldError::Prepared(text));
                }
                if let Some(command) = self.journal().commands.last_mut() {
                    command.ended = elapsed();
                    command.exit = Exit::Interrupted;
                }
                sleep(OBSERVED_FOR).await;
                self.shared.begin_fault(Fault::RegionLost { region: HOME });
                sleep(Duration::from_secs(30)).await;
            }
            Incident::StandInEvacuated => {
                require(self.evacuate(HOME, HOME, StandIn::Preferred, None).await?)?;
                sleep(OBSERVED_FOR).await;
                self.evacuate(STAND_IN, STAND_IN, StandIn::Preferred, None).await?;
            }
            Incident::CopyNotDelivered => {
                require(self.take_leadership(THIRD).await?)?;
                require(self.evacuate(HOME, HOME, StandIn::Preferred, None).await?)?;
                self.shared.begin_fault(Fault::Severed { a: HOME, b: STAND_IN });
                sleep(OBSERVED_FOR).await;
                self.change(HOME, Change::RemoveClient).await?;
                sleep(OBSERVED_FOR).await;
                require(self.evacuate(HOME, STAND_IN, StandIn::WithOlderCopy, None).await?)?;
            }
            Incident::LogoutCutOff => {
                require(self.take_leadership(THIRD).await?)?;
                self.shared.begin_fault(Fault::Isolated { region: HOME });
                sleep(Duration::from_secs(1)).await;
                // Only the home region learns of this logout, and it cannot tell the ledger. So the
                // stand-in will serve the login, which breaks a promise if the answer was 200.
                if !self.is_logout_acknowledged(HOME, &[HOME]).await? {
                    self.shared.trace.count("logout not acknowledged");
                }
                self.shared.begin_fault(Fault::RegionLost { region: HOME });
                require(self.evacuate(HOME, STAND_IN, StandIn::Preferred, None).await?)?;
            }
            Incident::BrokenLink => {
                require(self.take_leadership(STAND_IN).await?)?;
                self.shared.begin_fault(Fault::Severed { a: HOME, b: STAND_IN });
                sleep(LOOK_EVERY).await;
                match self.watch_broken_link().await? {
                    Some(seen) => self.shared.trace.violated(&bridged::IS, elapsed(), seen),
                    None => self.shared.trace.count("broken link bridged"),
                }
            }
            // The removal is the last stage of a world.
            Incident::RegionRemoved => return Ok(()),
        }
        sleep(OBSERVED_FOR).await;
        Ok(())
    }

    /// Watches the regions after the link between the first two has broken. Returns a violation, if there is
    /// one.
    async fn watch_broken_link(&self) -> Result<Option<String>, WorldError> {
        let broke_at = elapsed();
        while let Some(lack) = self.lack_since(broke_at) {
            if elapsed() > broke_at + bridged::MOVED_WITHIN {
                return Ok(Some(format!("{lack}, although the link broke at {broke_at:?}")));
            }
            sleep(LOOK_EVERY).await;
        }
        let moved_at = elapsed();
        while elapsed() < moved_at + STAYS_FOR {
            sleep(LOOK_EVERY).await;
            if let Some(lack) = self.lack_since(broke_at) {
                return Ok(Some(format!("{lack}, after the leadership had moved by {moved_at:?}")));
            }
        }
        for region in [HOME, STAND_IN, THIRD] {
            if !self.is_logout_acknowledged(region, &[region]).await? {
                return Ok(Some(format!("{} does not acknowledge a logout", name(region))));
            }
        }
        Ok(None)
    }

    /// Returns what is missing until the third region leads, and every region has a fresh view.
    fn lack_since(&self, broke_at: Duration) -> Option<String> {
        let leads = self.shared.running().nodes.get(&THIRD).is_some_and(|node| node.leads());
        if !leads {
            return Some(format!("{} does not lead", name(THIRD)));
        }
        [HOME, STAND_IN, THIRD]
            .into_iter()
            .find(|region| {
                !bridged::is_fresh(self.shared.known_until(*region), broke_at, elapsed())
            })
            .map(|region| format!("{} has no fresh view", name(region)))
    }

    /// Reports the logout of a user of `region` to the machines `told`, and returns whether one answers 200.
    async fn is_logout_acknowledged(
        &self,
        region: usize,
        told: &[usize],
    ) -> Result<bool, WorldError> {
        // No other user logs out during an incident.
        let acknowledged = || lock(&self.state.ended_logins).len();
        let before = acknowledged();
        self.log_out(region, told).await?;
        Ok(acknowledged() > before)
    }
}

/// Ends the world if a step has failed, because the later steps would then show nothing.
fn require(exit: Exit) -> Result<(), WorldError> {
    if exit == Exit::Done {
        return Ok(());
    }
    Err(WorldError::Prepared(format!(
        "a command of the incident has ended as {exit:?}, and not with 0"
    )))
}
