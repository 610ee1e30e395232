//! Nodes that use another policy, and a policy that all regions activate at once.

use exequatur_dev::kit::with_next_version;

use super::super::{
    lab::{files::AUDIENCE, wait_for},
    revocation::World,
};

#[test]
fn node_with_different_federation_file_issues_nothing() {
    let mut world = World::form_product();
    let leader = world.lab.leader();
    let stranger = world.lab.others(leader)[0];
    world.exchange(stranger, "ada");
    world.lab.stop(stranger);
    let ours = world.lab.sites[stranger].federation();
    let wider = ours.replace(AUDIENCE, &format!("{AUDIENCE}\", \"https://elsewhere.example"));
    world.lab.sites[stranger].write_federation(&with_next_version(&wider).unwrap().0);
    // A node that has never applied another policy has only its file.
    let kept = world.lab.sites[stranger].path("cluster/policy.toml");
    std::fs::remove_file(&kept).unwrap();
    world.lab.start(stranger);
    wait_for("a refusal for its policy", || {
        let answer = world.try_exchange(stranger, "ada", 60);
        assert_eq!(answer.status, 503, "{answer:?}");
        (answer.error_id() == "policy_changing").then_some(())
    });

    world.lab.stop(stranger);
    world.lab.sites[stranger].write_federation(&ours);
    world.lab.start(stranger);
    world.exchange(stranger, "ada");
    world.lab.finish();
}

#[test]
fn a_staged_policy_comes_into_force_everywhere_when_two_regions_ask() {
    let mut world = World::form_product();
    let early = world.exchange(0, "ada");
    // The same version cannot be two policies.
    let same = world.lab.sites[0].federation().replace(AUDIENCE, "https://new.example");
    let (next, version) = with_next_version(&same).unwrap();
    world.lab.stop(0);
    world.lab.sites[0].write_federation(&same);
    world.lab.start(0);
    world.lab.wait_for_log(0, &format!("give it a version above {}", version - 1));
    world.lab.wait_for_log(0, "the node has started with its copy of federation.toml");

    for node in 0..3 {
        world.lab.stop(node);
        world.lab.sites[node].write_federation(&next);
        world.lab.start(node);
        world.lab.settle();
    }
    // A node that was just started may hear of it last.
    for node in 0..3 {
        world.lab.status_when(node, "a policy that all have staged", |status| {
            let staged = format!("has staged policy {version}, which is not in force");
            status.warnings.iter().filter(|warning| warning.contains(&staged)).count() == 3
        });
    }
    assert!(world.is_active(0, &early));
    world.exchange(0, "grace");

    let [staged, later] = [version, version + 1].map(|version| version.to_string());
    let said = world.lab.sites[0].exequatur(&["region", "activate-policy", &later]).refused(3);
    assert!(said.contains(&format!("this region has not staged policy {later}")), "{said}");
    let said = world.lab.sites[0].exequatur(&["region", "activate-policy", &staged]).refused(4);
    assert!(said.contains("another region asks for the same"), "{said}");
    world.exchange(1, "grace");
    world.lab.sites[2].exequatur(&["region", "activate-policy", &staged]).done();
    for node in 0..3 {
        // By itself, and as the same process.
        wait_for("a node that has restarted", || {
            let log = world.lab.node(node).log();
            let (_, restarted) = log.split_once("policy has changed: restarting")?;
            restarted.contains(" serving ").then_some(())
        });
        world.lab.status_when(node, "the next policy", |status| {
            status.policy_version == version && status.warnings.is_empty()
        });
    }
    assert!(world.is_active(0, &early), "what was issued before holds");
    // The audience of before is no longer one of the federation's.
    let refused = wait_for("an answer by the new policy", || {
        let answer = world.try_exchange(0, "ada", 60);
        (answer.status == 400).then_some(answer)
    });
    assert_eq!(refused.error_id(), "subject_token_audience", "{refused:?}");
    world.lab.finish();
}
