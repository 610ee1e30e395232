//! A federation that grows while it runs. The machines of a region have copies of the first one's
//! files, and find the others in the region's database. Another region joins by an invite.

use exequatur_testkit::wait::retry;

use super::{Lab, Plan, files::REGIONS, site::CommandOutput, wait_for};
use crate::harness::proxy::page;

/// What a node logs when it restarts itself with another policy.
const NEXT_POLICY: &str = "the federation's policy has changed: restarting";

impl Lab {
    /// The first machine of a region whose database is at `url`.
    pub(crate) fn single_region(issuer: &str, url: &str) -> Self {
        Self::prepare(Plan { regions: 1, ..Plan::PRODUCT }, issuer, Some(url))
    }

    /// Adds a machine with the files and keys of the first one, and runs `init` there.
    pub(crate) fn add_machine(&mut self, url: &str) -> usize {
        let machine = self.add_files(url);
        self.copy_keys(0, machine);
        self.sites[machine].init();
        machine
    }

    /// Starts the first machine and adds others, until the region has `count` and three of them vote.
    /// `prepare` is called before each one starts.
    pub(crate) fn grow(&mut self, url: &str, count: usize, prepare: impl Fn(&mut Self, usize)) {
        for machine in 0..count {
            if machine > 0 {
                self.add_machine(url);
            }
            self.fix_operations_port(machine);
            prepare(self, machine);
            self.start(machine);
            self.pass_gate(machine);
        }
        for machine in 0..count {
            self.pass_gate(machine);
            assert_eq!(self.status(machine).unwrap().voters.len(), 3);
        }
    }

    /// Gives the operations listener a port that `exequatur status` knows.
    pub(crate) fn fix_operations_port(&self, machine: usize) {
        let operations = self.sites[machine].public().replace(":8443", ":9090");
        self.edit(machine, |text| text.replace("127.0.0.1:0", &operations));
    }

    /// Runs the gate of "Machine by machine" in `production.md` once.
    pub(crate) fn gate(&self, machine: usize) -> CommandOutput {
        let page = page();
        let line = page.lines().find_map(|line| line.strip_prefix("until sudo ")).unwrap();
        let gate = format!("sudo {}", line.split_once("; do ").unwrap().0);
        self.sites[machine].shell(&gate.replace("sudo -u exequatur ", ""))
    }

    /// Waits until that gate lets the next machine go.
    pub(crate) fn pass_gate(&self, machine: usize) {
        retry("an open gate", || {
            let said = self.gate(machine);
            if said.code == Some(0) { Ok(()) } else { Err(said) }
        });
    }

    /// Adds a machine with the files of the first one, but without its keys. Only its addresses differ.
    pub(crate) fn add_files(&mut self, url: &str) -> usize {
        let machine = self.add_site(0, Some(url));
        self.sites[machine].write_federation(&self.sites[0].federation());
        machine
    }

    /// Lets another region join the federation of the first machine, and starts it. If the
    /// federation has several regions, another one agrees at the machine `agreeing`.
    pub(crate) fn add_region(&mut self, region: usize, agreeing: Option<usize>) -> usize {
        let machine = self.admit_region(region, agreeing);
        self.start(machine);
        machine
    }

    /// The same, but the region does not start.
    pub(crate) fn admit_region(&mut self, region: usize, agreeing: Option<usize>) -> usize {
        let (machine, host) = (self.add_site(region, None), self.sites[0].node.clone());
        let request = self.sites[machine].init_invited(&host);
        let (names, issuer) = (REGIONS[region], self.sites[machine].node.file.issuer.clone());

        let running = self.running();
        let before: Vec<usize> = running.iter().map(|node| self.policy_changes(*node)).collect();
        let admit = ["region", "admit", &request.path, "--fingerprint", &request.fingerprint];
        let admitted = self.sites[0].exequatur(&admit);
        match agreeing {
            Some(other) => {
                let said = admitted.refused(4);
                let (_, version) = said.trim_end().rsplit_once("activate-policy ").unwrap();
                let said =
                    self.sites[other].exequatur(&["region", "activate-policy", version]).done();
                let named = format!("{} ({}) is a region", names.name, names.jurisdiction);
                assert!(said.contains(&named) && said.contains(&issuer), "{said}");
            }
            None => assert!(admitted.done().contains("may join")),
        }
        for (node, before) in running.into_iter().zip(before) {
            self.wait_for_policy(node, before);
        }
        machine
    }

    /// How often a node has restarted itself with another policy.
    fn policy_changes(&mut self, node: usize) -> usize {
        self.node(node).log().matches(NEXT_POLICY).count()
    }

    /// Waits until a node has done so more often than before, and serves.
    fn wait_for_policy(&mut self, node: usize, before: usize) {
        wait_for("a node that applies the next policy", || {
            let log = self.node(node).log();
            let (_, restarted) = log.rsplit_once(NEXT_POLICY)?;
            let is_next = log.matches(NEXT_POLICY).count() > before;
            (is_next && restarted.contains(" serving ")).then_some(())
        });
        self.history.started(node);
    }
}
