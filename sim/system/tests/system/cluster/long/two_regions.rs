//! Federations of two regions: which one decides, and the tiebreaker that lets either one be lost.

use std::fs;

use exequatur_dev::kit;
use exequatur_lab::{
    cluster::{
        Plan, TestLab,
        backup::{Backup, KEY_FILES},
        http::get,
        status::Status,
        wait_for, wait_until,
    },
    harness::{
        files::{NO_ISSUER, REGIONS, loopback_host, region_file},
        markdown::blocks,
        process::{Process, require},
        repository::root,
        site::Site,
    },
};
use exequatur_testkit::wait::retry;
use tempfile::TempDir;

use super::{
    super::{revocation::World, stand_in},
    document::remove_last_node,
    lost_region::{block, subject_of, wait_until_replaced},
};

const EU: usize = 0;
const US: usize = 1;
const HOME: &str = REGIONS[EU].name;
/// The name of the tiebreaker on the page.
const NAME: &str = "tiebreaker";

/// The machine of a tiebreaker. The process ends before its files go.
struct Tiebreaker {
    process: Option<Process>,
    site: Site,
    _directory: TempDir,
}

impl Tiebreaker {
    /// Runs the commands of "Add a tiebreaker", each in the region of its prompt.
    fn add(lab: &TestLab) -> Self {
        let directory = tempfile::Builder::new().prefix("exq").tempdir().unwrap();
        let site =
            Site::new(directory.path(), region_file(REGIONS[2], loopback_host(2), NO_ISSUER));
        // The machine begins without a region file.
        fs::remove_file(site.path("region.toml")).unwrap();
        let mut new = Self { process: None, site, _directory: directory };

        let page = fs::read_to_string(root().join("node/docs/operate/tiebreaker.md")).unwrap();
        let section = page.replace("\n   ", "\n");
        let mut fingerprint = String::new();
        for line in blocks(&section).iter().flat_map(|block| &block.lines) {
            let (prompt, command) = line.split_once("# ").unwrap();
            let site = match prompt {
                "eu" => &lab.sites[EU],
                "us" => &lab.sites[US],
                _ => &new.site,
            };
            if command == "exequatur run" {
                new.start();
                continue;
            }
            if command.starts_with("exequatur init") {
                let invite = format!("{NAME}.invite");
                fs::copy(lab.sites[EU].path(&invite), site.path(&invite)).unwrap();
            }
            let asks = if command.starts_with("exequatur approve") { " --yes" } else { "" };
            let command = command.replace("FINGERPRINT", &fingerprint) + asks;
            // An operator is slower than the nodes, so here a command may come too early.
            let printed = retry(&command, || {
                let said = site.shell(&format!("EXEQUATUR_OPERATOR=test {command}"));
                let is_done = said.code == Some(0) || said.out.contains("approved here");
                if said.out.contains("approved here") && said.out.contains("` there") {
                    assert!(said.out.contains("may still be on its way"), "{said:?}");
                }
                if is_done { Ok(said.out) } else { Err(said) }
            });
            if let Some((_, rest)) = printed.split_once(&format!("fingerprint of {NAME}: ")) {
                rest.lines().next().unwrap().clone_into(&mut fingerprint);
            }
        }
        new
    }

    fn start(&mut self) {
        let log = self.site.path("run.log");
        self.process = Some(Process::start(&mut self.site.command(&["run"]), &log));
    }

    /// Waits until the tiebreaker votes and reports no fault. Returns its status.
    fn wait_until_healthy(&self) -> Status {
        retry("a healthy tiebreaker", || {
            let said = self.site.exequatur(&["--output", "json", "status"]);
            let status = (said.code == Some(0)).then(|| Status::read(&said.out));
            status.filter(|status| status.voters.len() == 3).ok_or(said)
        })
    }

    /// Checks that the node has no public listener, and is ready for its probes all the same.
    fn check_listeners(&mut self) {
        let line = self.process.as_mut().unwrap().wait_for_line(" serving ");
        assert!(!line.contains("public="), "{line}");
        let file = fs::read_to_string(self.site.path("region.toml")).unwrap();
        let (_, rest) = file.split_once("operations = \"").unwrap();
        let (operations, _) = rest.split_once('"').unwrap();
        retry("a ready tiebreaker", || match get(operations, "/readyz") {
            Ok(answer) if answer.status == 200 => Ok(()),
            other => Err(Box::new(other)),
        });
        assert!(get(operations, "/").unwrap().body.contains(NAME), "the status page");
    }
}

/// Checks that nothing for clients or services names the tiebreaker, and that it gets only the ledger.
fn check_hidden_from_users(world: &World) {
    let home = &world.lab.sites[EU];
    let metadata = world.get_public(EU, "/.well-known/openid-configuration").unwrap().body;
    let exported = home.exequatur(&["config", "export"]).done();
    let register = home.exequatur(&["region", "flows"]).done();
    let rows: Vec<&str> = register.lines().filter(|line| line.contains(NAME)).collect();
    assert!(matches!(rows[..], [row] if row.contains("| ledger |")), "{register}");
    for text in [metadata, exported] {
        assert!(text.contains("us-east") && !text.contains(NAME), "{text}");
    }
    world.lab.edit(US, |text| format!("{text}\n[[stand_in]]\nregion = \"{NAME}\"\n"));
    let said = world.lab.sites[US].exequatur(&["apply", "--yes"]);
    assert!(said.code != Some(0) && said.err.contains("is a tiebreaker"), "{said:?}");
    world.lab.edit(US, |text| text.replace(&format!("\n[[stand_in]]\nregion = \"{NAME}\"\n"), ""));
}

/// Gives the first region further users, with the approval of the second alone.
fn check_users_need_no_third_operator(lab: &TestLab, third: &Site) {
    lab.edit(EU, |text| text.replace("values = [", "values = [\"uk\", "));
    lab.apply(EU);
    retry("further users", || {
        let said = lab.sites[US].exequatur(&["approve", HOME, "--yes"]);
        if third.document().to_string().contains("\"uk\"") { Ok(()) } else { Err(said) }
    });
}

/// Makes the tiebreaker an ordinary region, as the page describes it.
fn check_it_gets_an_issuer_by_approval(world: &World, third: &mut Tiebreaker) {
    const ISSUER: &str = "https://third.id.example";
    let file = third.site.path("region.toml");
    let edit = |from: &str, to: &str| {
        let text = fs::read_to_string(&file).unwrap();
        assert!(text.contains(from), "{text}");
        fs::write(&file, text.replacen(from, to, 1)).unwrap();
    };
    edit("\noperations", "\npublic = \"127.0.0.1:0\"\nplain_http = true\noperations");
    third.process = None;
    third.start();
    third.wait_until_healthy();
    edit("tiebreaker   = true", &format!("issuer = \"{ISSUER}\""));
    let said = third.site.exequatur(&["apply", "--yes", "--allow-irreversible"]);
    assert!(matches!(said.code, Some(0 | 4)), "{said:?}");

    let is_exported = || world.lab.sites[EU].exequatur(&["config", "export"]).out.contains(ISSUER);
    for node in [EU, US] {
        assert!(!is_exported());
        retry("an approval", || {
            let said = world.lab.sites[node].exequatur(&["approve", NAME, "--yes"]);
            if said.out.contains("is no longer a tiebreaker") { Ok(()) } else { Err(said) }
        });
    }
    wait_until("a third issuer", is_exported);
}

#[test]
fn with_a_tiebreaker_the_users_of_the_first_of_two_regions_survive_its_loss() {
    let mut world = World::form_with(Plan { regions: 2, ..Plan::PRODUCT }, |lab| {
        stand_in::prepare(lab);
        lab.edit(EU, |text| {
            text.replace("[region]\n", "[region]\nfailover = { after = \"10s\" }\n")
        });
    });
    let mut third = Tiebreaker::add(&world.lab);
    let id = third.wait_until_healthy().node;
    third.check_listeners();
    check_hidden_from_users(&world);
    check_users_need_no_third_operator(&world.lab, &third.site);

    // It gives the leadership away.
    wait_until("a tiebreaker that leads", || {
        // The command may come too early. The loop repeats it.
        let _ = third.site.exequatur(&["node", "drain", "--leadership-only", "--to", &id]);
        third.site.status().is_some_and(|status| status.leads())
    });
    third.process.as_mut().unwrap().wait_for_line("leadership moved to a better placed node");
    world.lab.leader();

    // The two regions work on without it, and a report about a person does not wait for it.
    third.process = None;
    let token = world.exchange(US, "ada");
    assert_eq!(world.revoke_until_acknowledged(US, &token.token).status, 200);
    world.exchange(EU, "ada");
    fs::write(world.lab.sites[EU].path("person"), "ada").unwrap();
    let report = ["subject", "report", "--provider", "global", "--from", "person"];
    let said = world.lab.sites[EU].exequatur(&report);
    assert!(said.out.contains("us-east") && !format!("{said:?}").contains(NAME), "{said:?}");
    third.start();
    third.wait_until_healthy();

    world.wait_for_status("us-east is ready to stand in");
    world.lab.kill(EU);
    retry("the users of the lost region", || {
        let answer = world.ask_stand_in("ada", HOME);
        if answer.status == 200 { Ok(()) } else { Err(Box::new(answer)) }
    });
    world.exchange(US, "grace");

    world.lab.launch(EU);
    retry("the return", || {
        let said = world.lab.sites[US].exequatur(&["region", "return", HOME]);
        if said.code == Some(0) { Ok(()) } else { Err(said) }
    });
    world.exchange(EU, "ada");
    check_it_gets_an_issuer_by_approval(&world, &mut third);
}

#[test]
fn a_lost_tiebreaker_returns_from_its_backup_and_votes_again() {
    let mut world = World::form_with(Plan { regions: 2, ..Plan::PRODUCT }, |_| ());
    let mut third = Tiebreaker::add(&world.lab);
    let old = third.wait_until_healthy().node;
    let backup = Backup::new(&third.site);
    third.process = None;
    third.site.destroy(&KEY_FILES);

    third.site.recover(&backup.arguments());
    let new = third.site.id().unwrap().to_owned();
    third.start();
    wait_until_replaced(&mut world.lab, US, &old, &new);
    let nodes = [&world.lab.sites[EU], &world.lab.sites[US], &third.site];
    require(kit::wait_for_leader(&nodes.map(|site| site.node.clone()), 3));

    // The second region has a quorum only with its vote.
    world.lab.kill(EU);
    let token = world.exchange(US, "ada");
    assert_eq!(world.revoke_until_acknowledged(US, &token.token).status, 200);
}

#[test]
fn the_deciding_region_is_lost_and_returns_into_the_next_epoch() {
    let mut world = World::form_with(Plan { regions: 2, ..Plan::PRODUCT }, |_| ());
    wait_until_it_decides(&mut world.lab, EU);
    let before = world.exchange(EU, "ada");
    let old = world.lab.sites[EU].id().unwrap().to_owned();
    // The other region never gets this entry, so only the backup has the block.
    world.lab.stop(US);
    block(&world, EU, "grace");
    let backup = Backup::new(&world.lab.sites[EU]);
    let lab = &mut world.lab;
    lab.kill(EU);
    lab.sites[EU].destroy(&KEY_FILES);

    lab.launch(US);
    let early = [&["recover", "--dry-run"][..], &backup.arguments()].concat();
    retry("the advice to begin at the survivor", || {
        let said = lab.sites[EU].exequatur(&early).refused(3);
        if said.contains("have no quorum") { Ok(()) } else { Err(said) }
    });
    lab.stop(US);
    let found = format!("exequatur recover --unsafe --lost {old}");
    let said = lab.sites[US].exequatur(&["recover"]).done();
    assert!(said.contains(&found), "{said}");
    let said = lab.sites[US].shell(&found).done();
    assert!(said.contains("founded epoch 1"), "{said}");
    lab.launch(US);

    lab.sites[EU].recover(&backup.arguments());
    let new = lab.sites[EU].id().unwrap().to_owned();
    lab.launch(EU);
    wait_until_replaced(lab, US, &old, &new);
    let after = world.exchange(EU, "ada");
    assert_eq!(subject_of(&after), subject_of(&before));
    assert!(!world.is_active(EU, &before));
    assert_eq!(world.revoke_until_acknowledged(EU, &after.token).status, 200);
    wait_until("the block", || world.try_exchange(EU, "grace", 0).error_id() == "subject_blocked");
    let log = world.lab.node(EU).log();
    assert!(!log.contains("founded the next epoch"), "the node began in the old epoch: {log}");
}

/// Waits until both regions know that the node of one of them has the only vote, and leads.
fn wait_until_it_decides(lab: &mut TestLab, deciding: usize) {
    let id = lab.sites[deciding].id().unwrap().to_owned();
    for node in [EU, US] {
        lab.status_when(node, "one voter that leads", |status| {
            status.voters == [id.as_str()] && status.leader.as_ref() == Some(&id)
        });
    }
}

fn move_votes(lab: &mut TestLab, from: usize, to: usize) {
    retry("moved votes", || {
        let said = lab.sites[from].exequatur(&["region", "move-votes", "--to", REGIONS[to].name]);
        if said.code == Some(0) { Ok(()) } else { Err(said) }
    });
    wait_until_it_decides(lab, to);
}

#[test]
fn operators_choose_which_of_the_last_two_regions_decides() {
    let mut world = World::form_with(Plan::PRODUCT, stand_in::prepare);
    let lab = &mut world.lab;
    let gone = REGIONS[2].name;
    let id = lab.sites[2].id().unwrap().to_owned();
    let said = lab.sites[EU].exequatur(&["region", "move-votes", "--to", "us-east"]).refused(3);
    assert!(said.contains("exactly two"), "{said}");
    lab.sites[2].exequatur(&["region", "evacuate", gone]).done();
    lab.stop(2);
    // By itself, the leader would keep the votes in its own region.
    lab.hand_over(US);

    let said =
        lab.sites[EU].exequatur(&["node", "remove", &id, "--yes-permanently", &id]).refused(3);
    for choice in [
        "With `--deciding eu-central` (1 machine), us-east depends on eu-central, and can no longer \
         take over as the stand-in of eu-central.",
        "With `--deciding us-east` (1 machine), eu-central depends on us-east. ",
    ] {
        assert!(said.contains(choice), "{said}");
    }
    // One region cannot remove the node by asking twice, and the command that removes it chooses.
    let first = ["node", "remove", &id, "--yes-permanently", &id, "--deciding", "us-east"];
    for _ in 0..2 {
        retry("a request that waits", || {
            let said = lab.sites[EU].exequatur(&first);
            assert_ne!(said.code, Some(0), "{said:?}");
            let parts = ["an operator of another region", "it has no failover"];
            if parts.iter().all(|part| said.err.contains(part)) { Ok(()) } else { Err(said) }
        });
    }
    remove_last_node(lab, &id);
    wait_until_it_decides(lab, EU);
    let said = wait_for("the proposal", || {
        let said = lab.sites[EU].exequatur(&["region", "remove", gone, "--yes"]);
        said.out.contains("waits for us-east").then_some(said.err)
    });
    assert!(
        said.contains("eu-central decides: us-east depends on it, and cannot take over"),
        "{said}"
    );
    assert!(said.contains("`exequatur region move-votes --to us-east` in eu-central"), "{said}");
    wait_until("a document with two regions", || {
        // The command may come too early. The loop repeats it.
        let _ = lab.sites[US].exequatur(&["approve", gone, "--yes"]);
        [EU, US].iter().all(|node| lab.sites[*node].document()["regions"].get(gone).is_none())
    });

    // The other region cannot take the votes.
    let said = lab.sites[US].exequatur(&["region", "move-votes", "--to", "us-east"]).refused(3);
    assert!(said.contains("run the command in eu-central"), "{said}");
    move_votes(lab, EU, US);
    // It now goes on alone, and the first region follows it after a crash.
    lab.kill(EU);
    let token = world.exchange(US, "ada");
    assert_eq!(world.revoke_until_acknowledged(US, &token.token).status, 200);
    let lab = &mut world.lab;
    let last = lab.status_when(US, "its position", |_| true).applied;
    lab.launch(EU);
    lab.status_when(EU, "all of it", |status| status.applied >= last);
    move_votes(lab, US, EU);
    world.lab.finish();
}
