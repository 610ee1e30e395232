//! What the lab waits for.

use exequatur_testkit::wait::{retry, wait_for, wait_until};

use super::{TestLab, status::Status};

/// What a node logs when it has taken new certificates or authorities.
const RELOADED: &str = "new certificates between nodes are in use";

impl TestLab {
    /// Waits until a node says something.
    pub fn status_when(
        &mut self,
        node: usize,
        what: &str,
        mut holds: impl FnMut(&Status) -> bool,
    ) -> Status {
        retry(&format!("node {node}: {what}"), || {
            self.require_running(node);
            match self.status(node) {
                Some(status) if holds(&status) => Ok(status),
                other => Err(Box::new(other)),
            }
        })
    }

    /// Fails the test when a node that was started has ended by itself.
    fn require_running(&mut self, node: usize) {
        if let Ok(running) = self.laboratory.process_mut(node) {
            running.require_running();
        }
    }

    /// Waits until one of these nodes leads and the others of them follow it; which.
    pub fn leader_among(&mut self, nodes: &[usize]) -> usize {
        retry(&format!("a leader among {nodes:?} that the others follow"), || {
            nodes.iter().for_each(|node| self.require_running(*node));
            let said: Vec<_> = nodes.iter().map(|node| self.status(*node)).collect();
            let leaders = said.iter().flatten().filter(|status| status.leads());
            let leader = leaders.max_by_key(|status| status.term).map(|leader| &leader.node);
            let follows = |said: &Option<Status>| {
                said.as_ref().is_some_and(|status| status.leader.as_ref() == leader)
            };
            match leader {
                Some(leader) if said.iter().all(follows) => Ok(self.number_of(leader)),
                _ => Err(said),
            }
        })
    }

    /// Has a node lead. Too early after an election, and while it lags, the leader refuses.
    pub fn hand_over(&mut self, to: usize) {
        let id = self.sites[to].id().unwrap().to_owned();
        wait_until("the node that is to lead", || {
            let leads = self.status(to).is_some_and(|status| status.leads());
            if !leads {
                // The command may come too early. The loop repeats it.
                self.ask_to_hand_over(to, &id).ok();
            }
            leads
        });
        self.leader();
    }

    /// The leader of all nodes that run.
    pub fn leader(&mut self) -> usize {
        self.leader_among(&self.running())
    }

    /// Waits until all nodes that run follow one leader.
    pub fn settle(&mut self) {
        self.leader();
    }

    /// Waits until a node has taken certificates or authorities that were replaced since the last
    /// time.
    pub fn wait_for_reload(&mut self, node: usize) {
        let seen = self.reloads.get(&node).copied().unwrap_or(0);
        let now = wait_for("new certificates", || {
            Some(self.node(node).log().matches(RELOADED).count()).filter(|now| *now > seen)
        });
        self.reloads.insert(node, now);
    }

    /// Waits until a node has restarted itself for this reason.
    pub fn restarts_by_itself(&mut self, node: usize, reason: &str) {
        wait_for("a node that has restarted", || {
            let log = self.node(node).log();
            let (_, stopping) = log.split_once(reason)?;
            let (_, restarted) = stopping.split_once(": restarting")?;
            restarted.contains(" serving ").then_some(())
        });
        self.history.started(node);
    }

    /// Waits until a node has logged a text.
    pub fn wait_for_log(&mut self, node: usize, text: &str) {
        self.node(node).wait_for_line(text);
    }
}
