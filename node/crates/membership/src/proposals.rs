//! Proposes the commands that the ledger requires from this node: to publish, acknowledge and
//! activate keys, to announce its configuration and its program, and to take part in failovers.
//! [`Ledger::due`], [`Ledger::due_in_failover`] and [`Ledger::renewed_description`] decide which are
//! required.

use std::{collections::BTreeMap, sync::Arc, time::Duration};

use exequatur_consensus::{
    consensus::{Answer, Consensus, StandInQuestion},
    identity::{build, supported_levels},
};
use exequatur_core::fixed::Digest;
use exequatur_issuance::{audit::AuditLog, drills::Drills, key_rotation::KeyRotator};
use exequatur_ledger::{
    AcknowledgeKey, ActivateKey, Command, DrillWitness, Join, KeyThumbprint, Kind, Ledger, Outcome,
    OwnState, PolicyVersion, PublishKey, RetireKey, ReturnDelay, membership::NodeTicket,
};
use exequatur_platform::{
    clock::{Clock, next_tick},
    failpoint,
};
use exequatur_policy::agreement::CopyLabel;
use futures_util::{StreamExt as _, stream::iter};
use tokio::{
    sync::watch,
    time::{Instant, sleep_until},
};

/// The interval at which the ledger is checked. A new key waits up to this time before other nodes
/// have it.
const LOOK_INTERVAL: Duration = Duration::from_secs(1);

/// The time until the next check of a node without others, before the ledger exists and after a
/// committed command, which often makes another one due. So its region serves within a second.
const NEXT_STEP: Duration = Duration::from_millis(100);

/// The time before a refused command is proposed again. The ledger accepts it only after another
/// change.
const REFUSED_PAUSE: Duration = Duration::from_secs(10);

/// The maximum number of simultaneous proposals. It is far below the number of a node's proposals
/// that may arrive out of order.
const TOGETHER: usize = 16;

/// The outcome of a command.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum End {
    Committed,
    Refused,
    Failed,
}

/// The subject of a command. A repeated command has the same subject, even if its times differ.
type CommandSubject = (Kind, Option<KeyThumbprint>);

/// The refused commands, with the times at which they were refused. Other commands do not wait for
/// them.
#[derive(Default)]
struct RefusedCommands(BTreeMap<CommandSubject, Instant>);

impl RefusedCommands {
    /// Returns those of the due commands that may be proposed now.
    fn retain_proposable(&mut self, due: Vec<Command>) -> Vec<Command> {
        self.0.retain(|_, since| since.elapsed() < REFUSED_PAUSE);
        due.into_iter().filter(|command| !self.0.contains_key(&command_subject(command))).collect()
    }

    fn note(&mut self, refused: CommandSubject) {
        self.0.insert(refused, Instant::now());
    }
}

fn command_subject(command: &Command) -> CommandSubject {
    let kid = if let Command::PublishKey(PublishKey { kid, .. })
    | Command::AcknowledgeKey(AcknowledgeKey { kid, .. })
    | Command::ActivateKey(ActivateKey { kid })
    | Command::RetireKey(RetireKey { kid, .. }) = command
    {
        Some(*kid)
    } else {
        None
    };
    (command.kind(), kid)
}

/// What the ledger learns about the region's configuration.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct OwnConfiguration {
    /// The digest that stand-ins compare with their copy.
    pub digest: Digest,
    /// The number of the revision. Without it, another digest counts as the next revision.
    pub revision: Option<u64>,
    /// What the header of that revision says for stand-ins.
    pub label: Option<CopyLabel>,
}

impl OwnConfiguration {
    fn version(self, announced: Option<PolicyVersion>) -> PolicyVersion {
        let next = announced
            .map_or(1, |announced| announced.version + u64::from(announced.digest != self.digest));
        PolicyVersion { digest: self.digest, version: self.revision.unwrap_or(next) }
    }
}

/// The commands that the node must propose.
pub struct RequiredProposals {
    /// Takes the proposals.
    pub consensus: Arc<Consensus>,
    /// The node's clock.
    pub clock: Arc<dyn Clock>,
    /// The region's keys, and the periods of their rotation.
    pub rotator: Arc<KeyRotator>,
    /// The configuration to announce; `None` while the node has none in force.
    pub configuration: watch::Receiver<Option<OwnConfiguration>>,
    /// The drill that runs on this node.
    pub drills: Arc<Drills>,
    /// The audit log. The region returns to service only while it can be written.
    pub audit: AuditLog,
}

impl RequiredProposals {
    /// Proposes required commands until the node stops.
    pub async fn run(self) {
        let mut announced = false;
        let mut renewed = None;
        let mut changes = self.configuration.clone();
        let mut left_alone = RefusedCommands::default();
        let mut witness = DrillWitness::default();
        let mut confirmed_at = self.clock.monotonic();
        loop {
            let next = next_tick(LOOK_INTERVAL);
            let keys = self.rotator.keys.own_keys();
            let (rotate_every, overlap) = self.rotator.periods();
            let region = self.consensus.own().region;
            let configuration = *changes.borrow_and_update();
            let ledger = self.consensus.ledger();
            // Two machines without revisions would overwrite each other again and again. Such a machine
            // cannot tell whether it is behind either, so it must not devalue a copy that is being served.
            let configuration = configuration
                .filter(|own| own.revision.is_some() || !announced && ledger.serves(region));
            let own = OwnState {
                bearer: self.consensus.own(),
                keys: &keys,
                rotate_every,
                overlap,
                configuration: configuration.map(|configuration| {
                    configuration.version(ledger.config(region).and_then(|row| row.own))
                }),
                now: self.clock.now(),
            };
            let delay = witness.poll(ledger.drill(region).is_some(), self.drills.is_region_lost());
            let delay = self.return_delay(delay, &mut confirmed_at).await;
            let mut due = ledger.due(&own);
            due.extend(ledger.due_in_failover(region, delay, own.now));
            due.extend(self.announcement(&ledger, &mut renewed).await);
            let founded = ledger.id().is_some();
            let announces = due.iter().any(|command| matches!(command, Command::AnnounceConfig(_)));
            let owed = due.len();
            // Propose the commands concurrently: each needs a round trip to the leader, and a new
            // federation requires dozens.
            let in_progress = iter(left_alone.retain_proposable(due))
                .map(|command| async { (command_subject(&command), self.propose(command).await) });
            let ends: Vec<(CommandSubject, End)> =
                in_progress.buffer_unordered(TOGETHER).collect().await;
            let held = ends.iter().filter(|(_, end)| *end == End::Committed).count();
            let failed = held < owed;
            // With other nodes, this one may not have applied the committed commands yet.
            let is_hurried = (held > 0 || !founded) && ledger.members().nth(1).is_none();
            let serves = ledger.serves(region);
            announced |= founded && serves && !(announces && failed);
            let refused = ends.into_iter().filter(|(_, end)| *end == End::Refused);
            refused.for_each(|(matter, _)| left_alone.note(matter));
            drop(ledger);
            tokio::select! {
                biased;
                () = sleep_until(if is_hurried { Instant::now() + NEXT_STEP } else { next }) => {}
                Ok(()) = changes.changed() => {}
            }
        }
    }

    /// Adds what the witness of a drill does not see: whether another node of the region still runs
    /// the drill, and whether this node could issue tokens. `confirmed_at` is the monotonic time at
    /// which the first was last true.
    async fn return_delay(&self, delay: ReturnDelay, confirmed_at: &mut Duration) -> ReturnDelay {
        let region = self.consensus.own().region;
        let question = StandInQuestion::default();
        if delay != ReturnDelay::Elsewhere
            || self.consensus.ask_region(region, question).await.is_ok()
        {
            *confirmed_at = self.clock.monotonic();
        }
        if !self.audit.authorizes() {
            return ReturnDelay::NoAuditLog;
        }
        delay.after(self.clock.monotonic().saturating_sub(*confirmed_at))
    }

    /// Returns the command that announces the feature levels and the build of this program, if the
    /// ledger has others for this node. `renewed` keeps the signed ticket for later attempts.
    async fn announcement(
        &self,
        ledger: &Ledger,
        renewed: &mut Option<NodeTicket>,
    ) -> Option<Command> {
        failpoint!("build-not-announced", None);
        let description =
            ledger.renewed_description(self.consensus.own().node, supported_levels(), build())?;
        if renewed.is_none() {
            match self.consensus.certify(description).await {
                Ok(ticket) => *renewed = Some(ticket),
                Err(error) => tracing::debug!(%error,
                    "cannot sign the node's ticket: the node tries again"),
            }
        }
        renewed.map(|ticket| Command::Join(Join { ticket }))
    }

    async fn propose(&self, command: Command) -> End {
        let kind = command.kind();
        failpoint!("duty");
        match self.consensus.propose(command).await {
            Ok(Answer::Decided {
                outcome: Outcome::Applied | Outcome::Duplicate | Outcome::Pending,
                index,
            }) => {
                tracing::info!(?kind, index, "committed a command to the ledger");
                End::Committed
            }
            Ok(answer) => {
                tracing::warn!(?kind, ?answer, "the ledger rejected a command");
                End::Refused
            }
            Err(error) => {
                tracing::debug!(?kind, %error,
                    "cannot propose a command to the ledger: the node tries again");
                End::Failed
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use exequatur_core::fixed::FixedBytes;
    use exequatur_ledger::Tick;

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn refused_command_does_not_delay_others() {
        let activate = |kid| Command::ActivateKey(ActivateKey { kid: FixedBytes([kid; 32]) });
        let due = || vec![activate(1), activate(2), Command::Tick(Tick {})];
        let mut left_alone = RefusedCommands::default();
        assert_eq!(left_alone.retain_proposable(due()), due());
        left_alone.note(command_subject(&activate(1)));
        assert_eq!(left_alone.retain_proposable(due()), due()[1..]);
        tokio::time::advance(REFUSED_PAUSE).await;
        assert_eq!(left_alone.retain_proposable(due()), due());
    }
}
