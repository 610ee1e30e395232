//! The scripts of the drills: the faults, and the criteria that must hold.

use std::{fs, net::TcpStream, time::Duration};

use exequatur_drill::{Class, Control, Criterion, files};
use exequatur_lab::{
    LabError, built,
    federation::{DrillLab, MAX_RTT_MS, STAND_IN},
    laboratory::time_election,
    load::{self, LoadError},
};
use tokio::{
    task::spawn_blocking,
    time::{Instant, sleep},
};

use super::{
    Name, Pace, clock,
    libraries::Libraries,
    stage::{GIVEN_UP_AFTER, SERVED_AGAIN_WITHIN, SERVED_MIN, Stage, TRY_EVERY, eventually},
    workload::Operation,
};

/// Duration of normal operation before a fault.
pub(super) const CALM: Duration = Duration::from_secs(6);
/// Duration of normal operation after the last fault.
const REST: Duration = Duration::from_secs(6);
/// Maximum time until a region that returns has caught up.
pub(super) const CATCHES_UP: Duration = Duration::from_secs(30);
/// Time until a region detects that its clock disagrees with the other regions.
const CLOCK_NOTICED_WITHIN: Duration = Duration::from_secs(30);
/// Maximum time from the decision to recover until the last region serves.
const RECOVERS_WITHIN: Duration = Duration::from_secs(30);
/// Minimum time for which the last region is alone. Its clients would otherwise send too few requests for
/// a valid drill.
const ALONE_MIN: Duration = Duration::from_secs(20);
/// Time until the other regions confirm the loss of a region, with a margin for the last message.
const CONFIRMED_AFTER: Duration = Duration::from_secs(25);
/// Maximum time from the operator's command until the stand-in serves at the region's address.
const MOVED_WITHIN: Duration = Duration::from_secs(10);
/// Maximum time until all regions know a new key of the global provider.
const NEW_KEY_WITHIN: Duration = Duration::from_secs(60);
/// Maximum number of terms that begin while three nodes are replaced: two for each.
const TERMS_MAX: u64 = 6;
/// The number of tokens that a client revokes from the loss of a leader on.
const REVOKED_MEANWHILE: usize = 8;
/// The exit code of a command whose request no second region has confirmed.
const UNCONFIRMED: i32 = 4;

/// Returns the maximum time from the loss of a leader until another leader commits: 8 heartbeats, 4
/// round trips and a second.
pub(super) fn failover_bound() -> Duration {
    let round_trip = Duration::from_millis(MAX_RTT_MS.into());
    let heartbeat = (round_trip * 3 / 2).max(Duration::from_millis(100));
    heartbeat * 8 + round_trip * 4 + Duration::from_secs(1)
}

impl Stage<'_> {
    pub(super) async fn play(&mut self, name: Name) -> Result<(), LabError> {
        sleep(CALM).await;
        match name {
            Name::LeaderLoss => self.leader_loss().await?,
            Name::QuorumLoss => self.quorum_loss().await?,
            Name::NetworkSplit => self.network_split().await?,
            Name::BackupRestore => self.backup_restore().await?,
            Name::Residency => self.residency().await?,
            Name::AuditTamper => self.audit_tamper().await?,
            Name::DatabaseFailover => self.database_failover().await?,
            Name::HsmLoss => self.hsm_loss().await?,
            Name::KeyCompromise => self.key_compromise().await?,
            Name::IdpOutage => self.idp_outage().await?,
            Name::Evacuation => self.evacuation().await?,
            Name::StandIn => self.stand_in().await?,
            Name::Failover => self.failover().await?,
            Name::Clock => self.clock().await?,
            Name::RollingUpgrade => self.rolling_upgrade().await?,
            Name::RegionLoss
            | Name::EvacuatedApply
            | Name::Routine
            | Name::RegionRecovery
            | Name::Services => {
                return Err(format!("`{}` needs an API", name.text()).into());
            }
        }
        sleep(REST).await;
        if matches!(name, Name::LeaderLoss | Name::NetworkSplit | Name::BackupRestore) {
            self.judge_snapshots().await;
        }
        self.judge().await;
        if name == Name::DatabaseFailover {
            self.judge_logs()?;
        }
        Ok(())
    }

    async fn leader_loss(&mut self) -> Result<(), LabError> {
        let mut took = Vec::new();
        for _ in 0..if self.pace == Pace::Full { 20 } else { 3 } {
            let leader = self.leader()?;
            self.begins(format!("{} leads and loses its power", self.name(leader)));
            let from = self.now();
            self.lab.kill(leader);
            let nodes = self.lab.nodes();
            let id = self.lab.id(leader).to_owned();
            let elected_after = spawn_blocking(move || time_election(&nodes, leader, &id));
            let other = (leader + 1) % self.lab.len();
            let (elected_after, back) = tokio::join!(elected_after, self.until_acknowledged(other));
            let [noticed, elected] = elected_after??;
            self.observed.noticed.push(noticed);
            self.observed.elected.push(elected);
            // Another client may have been served earlier.
            took.push(self.first_acknowledged(from).unwrap_or(back));
            self.observed.controls.push(self.is_gone(leader, from));
            self.lab.start(leader)?;
            self.lab.ready(leader).await?;
            self.ends();
            sleep(CALM).await;
        }
        took.sort_unstable();
        let longest = took.last().copied().unwrap_or_default();
        self.observed.recovery = took;
        let bound = failover_bound();
        self.observed.criteria.push(Criterion::at_most("failover_s", longest, bound));
        self.revoke_without_leader().await
    }

    /// Revokes tokens at a follower whose leader is lost. The client repeats no request, so the node
    /// itself must deliver the revocations that it could not acknowledge.
    async fn revoke_without_leader(&mut self) -> Result<(), LabError> {
        // All regions may introspect the first region's tokens.
        let [asked, leader, third] = [0, 1, 2];
        self.hand_over(leader).await?;
        let mut tokens = Vec::new();
        for _ in 0..REVOKED_MEANWHILE {
            tokens.push(self.until_issued(asked).await?);
        }
        let were_active = self.answers_for_all(third, &tokens, true).await
            && self.answers_for_all(leader, &tokens, true).await;
        self.observed.controls.push(Control::new("the tokens were active abroad", were_active));

        self.begins(format!("{} leads and loses its power before revocations", self.name(leader)));
        self.lab.kill(leader);
        let mut holds = true;
        for token in &tokens {
            // The other two may have elected a leader before the request's deadline, or not.
            let answer = self.clients.revoke(asked, token).await;
            holds &= matches!(answer, Ok(()) | Err(LoadError::Status { status: 503, .. }));
            holds &= self.first_answer(asked, token).await == Some(false);
        }
        self.require("revoked_at_home_at_once", holds);
        self.leader_among(&[asked, third]).await?;
        let mut have_spread = self.answers_for_all(third, &tokens, false).await;
        self.lab.start(leader)?;
        self.lab.ready(leader).await?;
        have_spread &= self.answers_for_all(leader, &tokens, false).await;
        self.ends();
        self.require("pending_revocations_spread", have_spread);
        Ok(())
    }

    /// Returns whether a region gives this value of `active` for each token within the time limit.
    async fn answers_for_all(&self, region: usize, tokens: &[String], active: bool) -> bool {
        for token in tokens {
            let agrees = async || self.clients.is_active(region, token).await == Some(active);
            if !eventually(agrees).await {
                return false;
            }
        }
        true
    }

    async fn quorum_loss(&mut self) -> Result<(), LabError> {
        // All regions may introspect the first region's tokens, so every region must know their
        // revocations.
        let survivor = 0;
        let lost = 1..self.lab.len();
        self.begins(format!("all but {} are permanently lost", self.name(survivor)));
        for region in lost.clone() {
            self.lab.kill(region);
            self.clients.stop_region(region);
        }
        let from = self.now();
        sleep(self.pace.loss(20, 120).max(ALONE_MIN)).await;
        self.observed.controls.push(self.is_cut(survivor, from));
        let decided = self.now();
        self.lab.kill(survivor);
        let mut recover = vec!["recover", "--unsafe", "--yes"];
        for region in lost {
            recover.extend(["--lost", self.lab.id(region)]);
        }
        tokio::task::block_in_place(|| self.lab.node(survivor).run(&recover))?;
        self.lab.start(survivor)?;
        self.lab.ready(survivor).await?;
        self.until_acknowledged(survivor).await;
        self.ends();
        let back = self.now() - decided;
        self.observed.recovery.push(back);
        self.observed.criteria.push(Criterion::at_most("recovered_s", back, RECOVERS_WITHIN));
        Ok(())
    }

    async fn hsm_loss(&mut self) -> Result<(), LabError> {
        let region = self.lab.len() - 1;
        // SoftHSM2 keeps its tokens in this folder.
        let slots = self.lab.node(region).path("softhsm2-tokens");
        let away = slots.with_extension("away");
        let before = files(&slots)?.len();
        self.begins(format!("{} loses its HSM", self.name(region)));
        fs::rename(&slots, &away)?;
        let from = self.now();
        sleep(self.pace.loss(20, 300)).await;
        let until = self.now();
        fs::rename(&away, &slots)?;
        let back = self.until_acknowledged(region).await;
        self.ends();
        self.judge_silence(region, from..until, back);
        let kept = files(&slots)?.len() == before;
        self.observed.criteria.push(Criterion::holds("no_key_was_made", kept));
        Ok(())
    }

    async fn idp_outage(&mut self) -> Result<(), LabError> {
        self.begins("the global provider is unavailable".to_owned());
        self.lab.parties.provider.stop();
        let from = self.now();
        sleep(self.pace.loss(20, 1_800)).await;
        let until = self.now();
        let gone = TcpStream::connect(self.lab.parties.provider.address()).is_err();
        self.lab.parties.provider.restart()?;
        self.ends();
        let restarted = Instant::now();
        for region in 0..self.lab.len() {
            // After a long outage, a node fetches the provider's keys only once a minute. The usual
            // wait would give up before that.
            while self.clients.new_token(region).await.is_err() {
                if restarted.elapsed() > NEW_KEY_WITHIN {
                    break;
                }
                sleep(TRY_EVERY).await;
            }
            self.until_acknowledged(region).await;
        }
        let back = restarted.elapsed();
        self.observed.recovery.push(back);
        let issued = self.served(from..until, |o| o.class == Class::Issue);
        self.observed.criteria.extend([
            Criterion::at_least("issuance_without_it", issued, SERVED_MIN),
            Criterion::at_most("new_key_s", back, NEW_KEY_WITHIN),
        ]);
        self.observed.controls.push(Control::new("the provider does not respond", gone));
        Ok(())
    }

    async fn evacuation(&mut self) -> Result<(), LabError> {
        // This region has no stand-in, and no other region introspects its tokens.
        let region = 1;
        let other = 0;
        let name = self.name(region);
        let token = self.until_issued(region).await?;
        let evacuate = ["region", "evacuate", name];
        let is_pending = self.is_unconfirmed(other, &evacuate, "a second region must ask")?;
        let issues = self.until_issued(region).await.is_ok();
        self.require("one_other_region_cannot_evacuate", is_pending && issues);

        self.begins(format!("{name} is evacuated"));
        let said = self.run(region, &evacuate)?;
        let from = self.now();
        let is_refused = self.is_out_of_service(region).await;
        self.require("refusal_names_the_evacuation", is_refused);
        let is_reported = said == format!("{name} is evacuated, and no region stands in for it\n")
            && self.is_evacuation_shown(region, other).await;
        self.require("evacuation_is_reported", is_reported);
        let is_active = self.first_answer(region, &token).await == Some(true);
        self.require("issued_tokens_stay_active", is_active);
        sleep(self.pace.loss(15, 120)).await;

        let bring_back = ["region", "return", name];
        let stays_out = self.is_unconfirmed(region, &bring_back, "cannot return alone")?
            && self.is_out_of_service(region).await;
        let until = self.now();
        self.run(other, &bring_back)?;
        let back = self.until_acknowledged(region).await;
        self.ends();
        self.judge_silence(region, from..until, back);
        self.require("needs_another_to_come_back", stays_out);
        Ok(())
    }

    /// Runs a command, and returns whether it ends for lack of a second region, with this reason.
    fn is_unconfirmed(&self, node: usize, words: &[&str], reason: &str) -> Result<bool, LabError> {
        let output = tokio::task::block_in_place(|| self.lab.node(node).output(words))?;
        Ok(output.code == Some(UNCONFIRMED) && output.err.contains(reason))
    }

    async fn is_out_of_service(&self, region: usize) -> bool {
        self.clients.is_unavailable(region, "region_out_of_service").await
    }

    /// Waits until a region's `/readyz` and the status of another region show its evacuation. The node
    /// must stay ready, because it still introspects and revokes.
    async fn is_evacuation_shown(&self, region: usize, other: usize) -> bool {
        let probe = load::request::get("localhost", "/readyz");
        let line = format!("{} is out of service", self.name(region));
        eventually(async || {
            let ready = load::ask(&self.lab.operations(region), &probe).await;
            let status = tokio::task::block_in_place(|| self.lab.node(other).output(&["status"]));
            ready.is_ok_and(|body| String::from_utf8_lossy(&body).contains("out of service"))
                && status.is_ok_and(|status| status.out.contains(&line))
        })
        .await
    }

    /// Waits until a region's stand-in refuses that region's users, because it is not asked to serve them.
    async fn is_stand_in_idle(&self, region: usize) -> bool {
        eventually(async || self.clients.is_stand_in_idle(region).await).await
    }

    /// Requires that `exequatur status` reports the stand-in as ready.
    fn check_stand_in(&self) -> Result<(), LabError> {
        let (_, other) = STAND_IN;
        let ready = format!("{} is ready to stand in", self.name(other));
        let status = tokio::task::block_in_place(|| self.lab.node(other).output(&["status"]))?.out;
        if status.contains(&ready) {
            return Ok(());
        }
        Err(format!("`exequatur status` does not say that {ready}:\n{status}").into())
    }

    async fn stand_in(&mut self) -> Result<(), LabError> {
        let (region, other) = STAND_IN;
        let name = self.name(region);
        let in_its_stead = self.name(other);
        let run = |lab: &DrillLab, at, words: &[&str]| {
            tokio::task::block_in_place(|| lab.node(at).run(words))
        };
        self.check_stand_in()?;
        let before = self.clients.sub_of_returning_user(region).await;
        self.begins(format!("{name} is evacuated and lost, and {in_its_stead} stands in for it"));
        let evacuated = ["region", "evacuate", name, "--stand-in", in_its_stead];
        run(self.lab, region, &evacuated)?;
        self.lab.kill(region);
        let is_gone = self.lab.public(region).connect().await.is_err();
        let from = self.now();
        let taken_over = self.until_acknowledged(region).await;
        let meanwhile = self.clients.sub_of_returning_user(region).await;
        let served_from = self.now();
        sleep(self.pace.loss(20, 300)).await;
        let until = self.now();
        self.lab.start(region)?;
        self.lab.ready(region).await?;
        let active = ["region", "return", name];
        let alone = run(self.lab, region, &active);
        run(self.lab, 0, &active)?;
        let returned = self.now();
        self.until_back(region).await;
        let back = self.now() - returned;
        self.ends();
        let own = |o: &Operation| o.region == region;
        let served = self.served(served_from..until, own);
        let elsewhere = self.served(from + failover_bound()..until, |o| !own(o));
        let after = self.clients.sub_of_returning_user(region).await;
        self.observed.recovery.extend([taken_over, back]);
        self.observed.criteria.extend([
            Criterion::at_most("taken_over_s", taken_over, CATCHES_UP),
            Criterion::at_least("served_by_stand_in", served, SERVED_MIN),
            Criterion::at_least("served_elsewhere", elsewhere, SERVED_MIN),
            Criterion::at_most("served_again_s", back, CATCHES_UP),
            Criterion::holds(
                "people_keep_their_names",
                before.is_some() && before == meanwhile && before == after,
            ),
            Criterion::holds("needs_another_to_come_back", alone.is_err()),
        ]);
        self.observed.controls.push(Control::new("the stopped node does not respond", is_gone));
        Ok(())
    }

    async fn failover(&mut self) -> Result<(), LabError> {
        let (region, other) = STAND_IN;
        let name = self.name(region);
        let in_its_stead = self.name(other);
        self.check_stand_in()?;
        let was_idle = self.is_stand_in_idle(region).await;
        let balancer = self.balancer.as_ref().ok_or("the region has no balancer")?;
        let libraries = Libraries::start(self.lab, balancer.address).await?;
        self.begins(format!("{name} loses its power"));
        let lost = self.now();
        self.lab.kill(region);
        sleep(self.pace.loss(25, 60).max(CONFIRMED_AFTER)).await;
        let is_gone = self.lab.public(region).connect().await.is_err();
        self.ends();
        self.begins(format!("{in_its_stead} stands in for {name}"));
        Libraries::log_in_again(self.lab)?;
        let commanded = Instant::now();
        let said = self.run(other, &["region", "evacuate", name])?;
        let moved = async {
            self.until_acknowledged(region).await;
            commanded.elapsed()
        };
        let (moved, [python, typescript]) = tokio::join!(moved, libraries.until_moved(commanded));
        let served_from = self.now();
        sleep(self.pace.loss(20, 300)).await;
        let until = self.now();
        self.lab.start(region)?;
        self.lab.ready(region).await?;
        Libraries::log_in_again(self.lab)?;
        let returns = self.now();
        // Any other region can end the evacuation, not only the stand-in.
        self.run(0, &["region", "return", name])?;
        self.until_back(region).await;
        let back = self.now() - returns;
        self.ends();
        let follow = python.and(typescript).is_some() && libraries.are_at_home().await;
        let [python, typescript] =
            [python, typescript].map(|seconds| seconds.unwrap_or(GIVEN_UP_AFTER));
        let served = self.served(served_from..until, |o| o.region == region);
        let elsewhere = self.served(lost + failover_bound()..until, |o| o.region != region);
        self.observed.recovery.extend([moved, back]);
        self.observed.criteria.extend([
            Criterion::at_most("moved_s", moved, MOVED_WITHIN),
            Criterion::at_most("python_moved_s", python, MOVED_WITHIN),
            Criterion::at_most("typescript_moved_s", typescript, MOVED_WITHIN),
            Criterion::holds("libraries_move_and_return", follow),
            Criterion::at_least("served_by_stand_in", served, SERVED_MIN),
            Criterion::at_least("served_elsewhere", elsewhere, SERVED_MIN),
            Criterion::at_most("served_again_s", back, CATCHES_UP),
        ]);
        self.observed.controls.push(Control::new("the stopped node does not respond", is_gone));
        let is_named = said.contains(&format!("{in_its_stead} stands in for it"));
        self.require("command_names_the_stand_in", is_named);
        let is_idle_again = self.is_stand_in_idle(region).await;
        self.require("stand_in_serves_only_meanwhile", was_idle && is_idle_again);
        Ok(())
    }

    async fn clock(&mut self) -> Result<(), LabError> {
        let region = self.lab.len() - 1;
        clock::install(self.lab, region).await?;
        self.until_acknowledged(region).await;
        sleep(CALM).await;
        let mut last = Duration::ZERO;
        let mut back = Duration::ZERO;
        let mut elsewhere = 1.0_f64;
        for (offset, how) in [("+300s", "ahead"), ("-300s", "behind")] {
            self.begins(format!("the clock of {} is five minutes {how}", self.name(region)));
            clock::set(self.lab, region, offset)?;
            let from = self.now();
            sleep(CLOCK_NOTICED_WITHIN + self.pace.loss(5, 120)).await;
            let until = self.now();
            clock::set(self.lab, region, "+0s")?;
            back = back.max(self.until_acknowledged(region).await);
            self.ends();
            // A request that was due just before the clock was corrected may have been served after it.
            let issued = |o: &Operation| {
                o.region == region && o.class == Class::Issue && o.due + o.took < until
            };
            last = last.max(self.last_served(from..until, issued));
            elsewhere = elsewhere.min(self.served(from..until, |o| o.region != region));
            let none = self.served(from + CLOCK_NOTICED_WITHIN..until, issued);
            let control = Control::new("a region with a wrong clock issues no tokens", none == 0.0);
            self.observed.controls.push(control);
            sleep(CALM).await;
        }
        self.observed.recovery.push(back);
        self.observed.criteria.extend([
            Criterion::at_most("last_token_s", last, CLOCK_NOTICED_WITHIN),
            Criterion::at_most("served_again_s", back, SERVED_AGAIN_WITHIN),
            Criterion::at_least("served_elsewhere", elsewhere, SERVED_MIN),
        ]);
        Ok(())
    }

    async fn rolling_upgrade(&mut self) -> Result<(), LabError> {
        let newest = built::program("exequatur")?;
        let mut took = Vec::new();
        let mut elsewhere = 1.0_f64;
        let leader = self.leader()?;
        let first_term = self.ledger_status(leader)?.term;
        // The leader is replaced last, so that the leadership moves at least then.
        let followers = (0..self.lab.len()).filter(|node| *node != leader);
        for node in followers.chain([leader]) {
            self.begins(format!("the node of {} is replaced", self.name(node)));
            let from = self.now();
            self.lab.stop(node).await?;
            // A node may end before any request has met its closed port.
            eventually(async || self.is_gone(node, from).ok).await;
            self.observed.controls.push(self.is_gone(node, from));
            self.lab.node_mut(node).program.clone_from(&newest);
            self.lab.start(node)?;
            self.lab.ready(node).await?;
            self.until_acknowledged(node).await;
            self.ends();
            took.push(self.now() - from);
            sleep(CALM).await;
            elsewhere = elsewhere.min(self.served(from..self.now(), |o| o.region != node));
        }
        let terms = self.ledger_status(self.leader()?)?.term.saturating_sub(first_term);
        let longest = took.iter().max().copied().unwrap_or_default();
        self.observed.recovery = took;
        self.observed.criteria.extend([
            Criterion::at_most("replaced_s", longest, CATCHES_UP),
            Criterion::number("terms", terms as f64, TERMS_MAX as f64, terms <= TERMS_MAX),
            Criterion::at_least("served_elsewhere", elsewhere, SERVED_MIN),
        ]);
        Ok(())
    }
}
