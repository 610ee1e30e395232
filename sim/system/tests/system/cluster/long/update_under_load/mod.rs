//! A federation is updated with the commands of `node/docs/operate/update.md`, while clients use every region.
//! This program plays the next release too, with the feature level that only tests have. [`load`] says
//! what counts as a failed request.
//!
//! | region | machines | role |
//! |---|---|---|
//! | eu-central | three on PostgreSQL, behind HAProxy | has the archive, stands in for us-east, and sends users to ap-southeast |
//! | us-east | one on SQLite | is evacuated for its update |
//! | ap-southeast | one on PostgreSQL, behind HAProxy | gets a second machine for its update |

mod baseline;
mod federation;
mod load;
mod page;

use std::{collections::BTreeSet, fs};

use exequatur_lab::cluster::{TestLab, wait_until};
use exequatur_ledger::{KEYS_PER_REGION_MAX, membership::TEST_LEVEL};
use exequatur_testkit::wait::retry;

use self::{
    baseline::{Baseline, assert_records_are_kept, token_of},
    federation::{Federation, copy_machine},
    load::Load,
    page::{Block, assert_quoted},
};

/// The regions, and the first machine of each.
const EU: usize = 0;
const US: usize = 1;
const AP: usize = 2;
const EU_MACHINES: [usize; 3] = [EU, 3, 4];
/// The second machine of the third region.
const SPARE: usize = 5;

/// Fields are dropped in their order: the clients end before the nodes.
struct Update {
    load: Load,
    federation: Federation,
    baseline: Baseline,
    blocks_run: BTreeSet<Block>,
}

#[test]
fn a_federation_is_updated_by_the_page_while_it_serves() {
    let mut update = Update::begin();
    for region in [EU, US, AP] {
        let token = update.federation.subject(region, "ada");
        fs::write(update.lab().sites[region].path("token.txt"), token).unwrap();
        for block in [page::CHECK_FILES, page::BACK_UP, page::CHECK_STATUS] {
            update.run(block, region);
        }
    }

    // The region with the stand-in and the receiver of the border still run the old release.
    update.restart_eu(page::UPDATE);
    let raise = ["node", "raise-level", &TEST_LEVEL.to_string()];
    let refusal = update.lab().sites[EU].exequatur(&raise).refused(3);
    assert_quoted(&refusal, "not every node supports feature level 2");
    update.while_us_is_evacuated(|_| ());
    update.assert_releases_work_together("first");

    update.update_ap_with_a_second_machine();
    update.while_us_is_evacuated(|update| drop(update.run(page::UPDATE, US)));
    update.watch();

    // This is the last point from which the page leads back. Now the stand-in and the sender are older.
    let of_new = update.federation.exchange(EU, "grace");
    update.restart_eu(page::GO_BACK);
    assert!(update.federation.is_active(EU, &token_of(&of_new)));
    update.while_us_is_evacuated(|_| ());
    update.assert_releases_work_together("second");
    update.restart_eu(page::UPDATE);
    update.watch();

    update.assert_key_limit(KEYS_PER_REGION_MAX);
    update.run(page::RAISE_LEVEL, AP);
    for machine in update.lab().running() {
        let node = &update.lab().sites[machine].node;
        wait_until("the next level", || {
            node.status().is_ok_and(|status| status["level"] == TEST_LEVEL)
        });
    }
    update.assert_key_limit(2 * KEYS_PER_REGION_MAX);
    update.assert_no_way_back();
    for region in [EU, US, AP] {
        update.run(page::FINISH, region);
    }
    update.finish();
}

/// Checks that a node has found nothing that it cannot read, and that its logs verify.
fn assert_reads_everything(lab: &TestLab, node: usize) {
    let site = &lab.sites[node];
    for words in [["audit", "verify"], ["audit", "show"], ["config", "history"]] {
        site.exequatur(&words).done();
    }
    // A node writes its log in the background, so the log is read last.
    let log = fs::read_to_string(site.path("run.log")).unwrap();
    for complaint in
        ["not authentic", "cannot be read", "cannot decode", "unknown field", "unknown variant"]
    {
        assert!(!log.contains(complaint), "node {node}: {log}");
    }
}

impl Update {
    fn begin() -> Self {
        let federation = Federation::form();
        let baseline = Baseline::create(&federation);
        let subjects = [EU, US, AP].map(|region| federation.subject(region, "joan"));
        let login = federation.exchange(EU, "joan").member("refresh_token").to_owned();
        let load = Load::start(federation.endpoints.clone(), subjects, login);
        load.assert_served("the beginning");
        Self { load, federation, baseline, blocks_run: BTreeSet::new() }
    }

    fn lab(&mut self) -> &mut TestLab {
        &mut self.federation.world.lab
    }

    /// Runs a block of the page on a machine, checks the clients, and returns the output.
    fn run(&mut self, block: Block, machine: usize) -> String {
        self.blocks_run.insert(block);
        let output = block.run(self.lab(), machine);
        self.load.assert_served(&format!("{block:?} on machine {machine}"));
        output
    }

    /// Gives each machine of the first region another release. Each leads when its turn comes, so that
    /// the leadership passes between the releases too.
    fn restart_eu(&mut self, block: Block) {
        for machine in EU_MACHINES {
            let lab = self.lab();
            let id = lab.sites[machine].id().unwrap().to_owned();
            if lab.status_when(machine, "a status", |_| true).voters.contains(&id) {
                lab.hand_over(machine);
            }
            self.run(block, machine);
            self.baseline.assert_in_force(&self.federation);
        }
    }

    fn update_ap_with_a_second_machine(&mut self) {
        let lab = self.lab();
        assert_eq!(copy_machine(lab, AP), SPARE);
        lab.install_next_release(SPARE);
        // All machines of the lab are on one host, so this one needs a name of its own.
        lab.edit(SPARE, |text| text.replacen("[cluster]\n", "[cluster]\nname = \"spare\"\n", 1));
        self.run(page::START_SPARE, SPARE);
        self.run(page::UPDATE, AP);
        self.run(page::STOP_SPARE, SPARE);
        self.run(page::REMOVE_SPARE, AP);
    }

    fn while_us_is_evacuated(&mut self, work: impl FnOnce(&mut Self)) {
        let output = self.switch(page::EVACUATE, US);
        assert_quoted(&output, "us-east is evacuated, and eu-central stands in for it");
        self.baseline.assert_in_force_at_stand_in(&self.federation);
        work(self);
        let output = self.switch(page::RETURN, AP);
        assert_quoted(&output, "us-east is in service");
    }

    /// Evacuates or returns the second region. The clients then complete further rounds, so none of
    /// them still has a token of the issuer that it has left.
    fn switch(&mut self, block: Block, machine: usize) -> String {
        self.blocks_run.insert(block);
        let lab = &mut self.federation.world.lab;
        let mut output = String::new();
        self.load.switch(|| {
            output = block.run(lab, machine);
            let applied = lab.status_when(machine, "a status", |_| true).applied;
            for other in lab.others(machine) {
                lab.status_when(other, "the switch", |status| status.applied >= applied);
            }
        });
        self.load.assert_served(&format!("{block:?}"));
        output
    }

    fn watch(&mut self) {
        for region in [EU, US, AP] {
            let output = self.run(page::WATCH, region);
            assert!(
                output.contains(&format!("`exequatur node raise-level {TEST_LEVEL}`")),
                "{output}"
            );
        }
    }

    /// Checks on every machine the rule that the next level changes.
    fn assert_key_limit(&self, expected: usize) {
        let lab = &self.federation.world.lab;
        for machine in lab.running() {
            let status = retry("a status", || lab.sites[machine].node.status());
            let tables = status["tables"].as_array().unwrap();
            let keys = tables.iter().find(|table| table["table"] == "keys").unwrap();
            assert_eq!(keys["limit"], expected, "machine {machine}");
        }
    }

    /// Checks, while the ends of the border run different releases, that a block at home ends a token
    /// abroad, and that no node has met anything that it cannot read.
    fn assert_releases_work_together(&self, person: &str) {
        let federation = &self.federation;
        let token = federation.cross(person);
        assert!(federation.is_active(AP, &token));
        federation.block(EU, person);
        wait_until("the end of a token abroad", || !federation.is_active(AP, &token));
        self.baseline.assert_in_force(federation);
        let lab = &federation.world.lab;
        lab.running().into_iter().for_each(|machine| assert_reads_everything(lab, machine));
    }

    fn assert_no_way_back(&mut self) {
        let machine = EU_MACHINES[2];
        let lab = self.lab();
        lab.stop(machine);
        lab.install_this_release(machine);
        let refusal = lab.start_expecting_failure(machine);
        assert_quoted(&refusal, "the ledger is at feature level 2");
        lab.install_next_release(machine);
        lab.start(machine);
        lab.pass_gate(machine);
        self.load.assert_served("the refused start");
    }

    #[expect(clippy::print_stdout, reason = "the counts are the result of the test")]
    fn finish(self) {
        let Self { load, federation, baseline, blocks_run } = self;
        assert_eq!(blocks_run.len(), page::block_count(), "the page has a block that did not run");
        baseline.assert_in_force(&federation);
        println!("{}", load.finish());
        baseline.assert_usable(&federation);
        let lab = &federation.world.lab;
        for machine in lab.running() {
            retry("a healthy machine", || lab.sites[machine].node.run(&["status"]));
            assert_reads_everything(lab, machine);
        }
        assert_records_are_kept(&federation);
        federation.world.lab.finish();
    }
}
