//! A federation that grows while it runs. The machines of a region have copies of the first one's
//! files, and find the others in the region's database. Another region joins by an invite.

use exequatur_dev::kit::Region;
use exequatur_testkit::wait::retry;

use super::{TestLab, files::REGIONS, site::CommandOutput, wait_for, wait_until};

/// The page with the steps of an update.
pub const UPDATE_PAGE: &str = include_str!("../../../../node/docs/operate/update.md");

impl TestLab {
    /// Adds a machine with the files and keys of the first one, and runs `init` there.
    pub fn add_machine(&mut self, url: &str) -> usize {
        let machine = self.add_files(url);
        self.copy_keys(0, machine);
        self.sites[machine].init();
        machine
    }

    /// Starts the first machine and adds others, until the region has `count` and three of them vote.
    /// `prepare` is called before each one starts.
    pub fn grow(&mut self, url: &str, count: usize, prepare: impl Fn(&mut Self, usize)) {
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
    pub fn fix_operations_port(&self, machine: usize) {
        let operations = self.sites[machine].public().replace(":8443", ":9090");
        self.edit(machine, |text| text.replace("127.0.0.1:0", &operations));
    }

    /// Runs the gate of `operate/update.md` once.
    pub fn gate(&self, machine: usize) -> CommandOutput {
        let line = UPDATE_PAGE.lines().find_map(|line| line.strip_prefix("until sudo ")).unwrap();
        let gate = format!("sudo {}", line.split_once("; do ").unwrap().0);
        self.sites[machine].shell(&gate.replace("sudo -u exequatur ", ""))
    }

    /// Waits until that gate lets the next machine go.
    pub fn pass_gate(&self, machine: usize) {
        retry("an open gate", || {
            let said = self.gate(machine);
            if said.code == Some(0) { Ok(()) } else { Err(said) }
        });
    }

    /// Adds a machine with the files of the first one, but without its keys. Only its addresses differ.
    pub fn add_files(&mut self, url: &str) -> usize {
        self.add_site(0, Some(url))
    }

    /// Adds a machine of a region with its file, but without keys.
    pub fn add_region_files(&mut self, region: usize) -> usize {
        self.add_site(region, None)
    }

    /// Lets another region join the federation of the first machine, and starts it. If the
    /// federation has several regions, another one agrees at the machine `agreeing`.
    pub fn add_region(&mut self, region: usize, agreeing: Option<usize>) -> usize {
        let machine = self.admit_region(region, agreeing);
        self.start(machine);
        machine
    }

    /// The same, but the region does not start.
    pub fn admit_region(&mut self, region: usize, agreeing: Option<usize>) -> usize {
        let machine = self.add_site(region, None);
        let host = self.sites[0].node.clone();
        let request = self.sites[machine].init_invited(&host);
        let Region { name, jurisdiction } = REGIONS[region];
        let joins = format!(
            "{name} ({jurisdiction}) joins with the issuer {}",
            self.sites[machine].node.file.issuer
        );
        let said = self.sites[0]
            .exequatur(&["approve", name, "--fingerprint", &request.fingerprint, "--yes"])
            .done();
        assert!(said.contains(&joins), "{said}");
        if let Some(other) = agreeing {
            assert!(
                said.contains(&format!("waits for {}", self.sites[other].region().name)),
                "{said}"
            );
            let said = wait_for("a proposal in the other region", || {
                Some(self.sites[other].exequatur(&["approve", name, "--yes"]))
                    .filter(|output| output.code != Some(3))
            });
            assert!(
                said.out.contains(&joins) && said.out.contains(&request.fingerprint),
                "{said:?}"
            );
        }
        for node in self.running() {
            wait_until("the next document", || {
                self.sites[node].document()["regions"].get(name).is_some()
            });
        }
        machine
    }
}
