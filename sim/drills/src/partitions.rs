//! The drill `network-split`: links between regions drop packets, or stall as behind a proxy that
//! hangs.

use std::time::Duration;

use exequatur_drill::{Control, Criterion};
use exequatur_lab::{LabError, cluster::status::Status, load::LoadError};
use tokio::time::sleep;

use super::{
    scripts::{CALM, CATCHES_UP, failover_bound},
    stage::Stage,
};

/// Most terms that one fault may cost: one for a leader that hands over, and one for an election
/// that was in progress.
const TERMS_MAX: u64 = 2;
/// The pause between two checks that revocations continue.
const CHECK_EVERY: Duration = Duration::from_secs(1);

impl Stage<'_> {
    pub(super) async fn network_split(&mut self) -> Result<(), LabError> {
        let length = self.pace.loss(14, 120);
        // The cut link comes first: a node that has handed over does not do so again for a minute.
        let terms = [
            self.cut_link(length).await?,
            self.isolate_leader(length).await?,
            self.deafen_follower(length / 2).await?,
        ];
        let most = terms.into_iter().max().unwrap_or_default();
        let criterion =
            Criterion::number("terms", most as f64, TERMS_MAX as f64, most <= TERMS_MAX);
        self.observed.criteria.push(criterion);
        self.stall_links(length).await?;
        let longest = self.observed.recovery.iter().max().copied().unwrap_or_default();
        self.observed.criteria.push(Criterion::at_most("catch_up_s", longest, CATCHES_UP));
        Ok(())
    }

    /// Cuts the link between the leader and a follower. Returns the number of new terms.
    async fn cut_link(&mut self, length: Duration) -> Result<u64, LabError> {
        let all @ [leader, bridge, far] = self.leader_and_followers().await?;
        self.begins(format!(
            "{} leads, and loses its link to {}",
            self.name(leader),
            self.name(far)
        ));
        self.lab.network()?.cut(leader, far)?;
        let terms = self.count_terms(&all, bridge, length).await?;
        self.check_dropped(far)?;
        let through = self.until_acknowledged(bridge).await;
        self.observed.criteria.push(Criterion::at_most("bridge_s", through, failover_bound()));

        let id = self.lab.id(bridge);
        let has_moved = self.reports(far, |status| status.leader.as_deref() == Some(id)).await;
        self.require("middle_region_leads", has_moved);
        self.until_acknowledged(far).await;
        self.until_acknowledged(leader).await;
        let last = self.ledger_status(bridge)?.committed;
        let has_all = self.reports(far, |status| status.applied >= last).await;
        self.require("entries_pass_the_cut", has_all);
        self.heal(far).await?;
        Ok(terms)
    }

    /// Cuts all links of the leader. Returns the number of terms after that of its successor.
    async fn isolate_leader(&mut self, length: Duration) -> Result<u64, LabError> {
        let [leader, majority @ ..] = self.leader_and_followers().await?;
        let token = self.until_issued(leader).await?;
        let term = self.ledger_status(leader)?.term;
        self.begins(format!("{} leads and is disconnected", self.name(leader)));
        self.lab.network()?.isolate(leader)?;
        let from = self.now();
        let is_pending = matches!(
            self.clients.revoke(leader, &token).await,
            Err(LoadError::Status { status: 503, body }) if body.contains("revocation_pending_here")
        );
        self.require("lone_leader_acknowledges_nothing", is_pending);
        let successor = self.leader_among(&majority).await?;
        let terms = self.count_terms(&majority, successor, length).await?;
        self.check_dropped(leader)?;
        self.observed.controls.push(self.is_cut(leader, from));
        self.heal(leader).await?;
        let follows = |now: &Status| !now.leads() && now.leader.is_some() && now.term > term;
        let is_follower = self.reports(leader, follows).await;
        self.require("old_leader_follows", is_follower);
        Ok(terms)
    }

    /// Drops the leader's packets to a follower, and then those in the other direction too. Returns the
    /// higher number of new terms. The leader need not stay: it may hand over to the third node.
    async fn deafen_follower(&mut self, length: Duration) -> Result<u64, LabError> {
        let all @ [leader, deaf, third] = self.leader_and_followers().await?;
        self.begins(format!("{} loses the packets of {}", self.name(deaf), self.name(leader)));
        self.lab.network()?.block_inbound(deaf, leader)?;
        let one_way = self.count_terms(&all, third, length).await?;
        self.check_dropped(deaf)?;
        self.lab.network()?.block_inbound(leader, deaf)?;
        let both_ways = self.count_terms(&all, third, length).await?;
        self.heal(deaf).await?;
        Ok(one_way.max(both_ways))
    }

    /// Stalls all links of the leader, and then one direction of a link. The nodes' TCP sees no fault,
    /// and old messages arrive afterwards.
    async fn stall_links(&mut self, length: Duration) -> Result<(), LabError> {
        let [leader, majority @ ..] = self.leader_and_followers().await?;
        self.begins(format!("{} leads, and its links stall", self.name(leader)));
        self.lab.network()?.stall_region(leader);
        let from = self.now();
        sleep(length).await;
        self.leader_among(&majority).await?;
        self.observed.controls.push(self.is_cut(leader, from));
        self.heal(leader).await?;

        let [leader, other, _] = self.leader_and_followers().await?;
        self.begins(format!("{} receives nothing from {}", self.name(other), self.name(leader)));
        self.lab.network()?.stall(leader, other);
        sleep(length).await;
        self.heal(other).await
    }

    /// Waits until all three nodes follow one leader. Returns the leader first.
    async fn leader_and_followers(&self) -> Result<[usize; 3], LabError> {
        let leader = self.leader_among(&self.lab.running()).await?;
        Ok([0, 1, 2].map(|step| (leader + step) % self.lab.len()))
    }

    /// Lets time pass in which the region `serving` must acknowledge revocations. Returns the number of
    /// terms that begin meanwhile at these nodes.
    async fn count_terms(
        &self,
        nodes: &[usize],
        serving: usize,
        length: Duration,
    ) -> Result<u64, LabError> {
        let before = self.highest_term(nodes)?;
        let until = self.now() + length;
        while self.now() < until {
            sleep(CHECK_EVERY).await;
            self.until_acknowledged(serving).await;
        }
        Ok(self.highest_term(nodes)?.saturating_sub(before))
    }

    fn highest_term(&self, nodes: &[usize]) -> Result<u64, LabError> {
        nodes.iter().try_fold(0, |highest, node| Ok(self.ledger_status(*node)?.term.max(highest)))
    }

    fn check_dropped(&mut self, region: usize) -> Result<(), LabError> {
        let dropped = self.lab.network()?.dropped_packets(region)?;
        self.observed.controls.push(Control::new("the kernel drops packets", dropped > 0));
        Ok(())
    }

    /// Ends the fault, and records the time until the affected region revokes again.
    async fn heal(&mut self, region: usize) -> Result<(), LabError> {
        self.lab.network()?.heal()?;
        self.ends();
        let back = self.until_acknowledged(region).await;
        self.observed.recovery.push(back);
        sleep(CALM).await;
        Ok(())
    }
}
