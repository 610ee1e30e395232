//! Tests that the policy changes at one entry, after all regions have staged it and two have
//! proposed its activation.

use exequatur_core::fixed::List;
use exequatur_ledger::{
    ActivateConfig, AnnounceConfig, ApprovalScope, Command, ConfigScope, DocumentOutline,
    IdentityKey, Join, KeyPurpose, Leave, Objection, Outcome, PENDING_WAIT, PolicyVersion,
    RegionEntry, RegionState, RevokeKey, RevokeRegion, Target, Tick, membership::NodeTicket,
};

use super::{
    regions::{ask_return, evacuate, set},
    world::{
        BLOCK, DAY, LIFT, NOW, World, at, description, entries, entry, identity, identity_pair,
        kid, ledger_key, node, policy, publish, refused, region, revoke, sign, signed, ticket,
    },
};

fn stage(policy: PolicyVersion, regions: Vec<RegionEntry>) -> Command {
    stage_for(ApprovalScope::ActiveRegions, policy, regions)
}

fn stage_for(scope: ApprovalScope, policy: PolicyVersion, regions: Vec<RegionEntry>) -> Command {
    let scope =
        ConfigScope::Federation(DocumentOutline { regions: List::new(regions).unwrap(), scope });
    Command::AnnounceConfig(AnnounceConfig { policy, scope })
}

pub(crate) fn own(policy: PolicyVersion) -> Command {
    Command::AnnounceConfig(AnnounceConfig { policy, scope: ConfigScope::Region })
}

fn activate(policy: PolicyVersion) -> Command {
    Command::ActivateConfig(ActivateConfig { policy })
}

pub(crate) fn switch(world: &mut World, by: &[u16], version: u64, regions: &[RegionEntry]) {
    for number in by {
        let outcome = world.propose(*number, stage(policy(version), regions.to_vec()));
        assert_eq!(outcome, Outcome::Applied);
    }
    assert_eq!(world.propose(by[0], activate(policy(version))), Outcome::Pending);
    assert_eq!(world.propose(by[1], activate(policy(version))), Outcome::Applied);
}

#[test]
fn activation_needs_all_staged_and_two_requests() {
    let mut world = World::new(3, 1);
    assert_eq!(world.propose(1, activate(policy(2))), refused(Objection::NotReady));
    for number in 1..=3 {
        assert!(!world.ledger.is_staged(&policy(2)));
        assert_eq!(world.propose(1, activate(policy(2))), refused(Objection::NotReady));
        assert_eq!(world.propose(number, stage(policy(2), entries(3))), Outcome::Applied);
        assert_eq!(world.propose(number, stage(policy(2), entries(3))), Outcome::Duplicate);
    }
    assert!(world.ledger.is_staged(&policy(2)) && !world.ledger.is_staged(&policy(3)));
    assert_eq!(world.propose(1, activate(policy(2))), Outcome::Pending);
    assert_eq!(world.propose(1, activate(policy(2))), Outcome::Duplicate);
    assert_eq!(world.ledger.policy(), policy(1));
    assert_eq!(world.propose(3, activate(policy(2))), Outcome::Applied);
    assert_eq!(world.ledger.policy(), policy(2));
    assert_eq!(world.propose(3, activate(policy(2))), Outcome::Duplicate);
    assert_eq!(world.propose(3, activate(policy(1))), refused(Objection::WrongState));
    assert_eq!(world.ledger.config(region(1)).unwrap().staged, None);
}

#[test]
fn same_text_with_different_regions_is_another_policy() {
    let mut world = World::new(3, 1);
    let mut other = entries(3);
    other[0].witness = false;
    world.propose(1, stage(policy(2), entries(3)));
    world.propose(2, stage(policy(2), entries(3)));
    world.propose(3, stage(policy(2), other.clone()));
    assert_eq!(world.propose(1, activate(policy(2))), refused(Objection::NotReady));
    world.propose(3, stage(policy(2), entries(3)));
    assert_eq!(world.propose(1, activate(policy(2))), Outcome::Pending);
    // Region 3 stages a different list of regions between the two proposals.
    world.propose(3, stage(policy(2), other));
    assert_eq!(world.propose(2, activate(policy(2))), refused(Objection::NotReady));
    // The policy in force cannot be announced with other regions.
    assert_eq!(world.propose(1, stage(policy(1), entries(3))), Outcome::Applied);
    assert_eq!(world.ledger.config(region(1)).unwrap().staged, None);
    assert_eq!(world.propose(1, stage(policy(1), entries(4))), refused(Objection::Conflict));
    assert_eq!(world.propose(1, stage(policy(0), entries(3))), refused(Objection::WrongState));
}

#[test]
fn policy_adds_regions_and_removes_only_empty_ones() {
    let mut world = World::new(3, 1);
    switch(&mut world, &[1, 2, 3], 2, &entries(4));
    // A region without a node does not delay the next policy.
    assert!(!world.ledger.is_active(region(4)));
    switch(&mut world, &[1, 2, 3], 3, &entries(4));
    let join = Join { ticket: ticket(4, 0) };
    assert_eq!(world.propose(1, Command::Join(join)), Outcome::Applied);
    assert_eq!(world.propose(4, Command::Tick(Tick {})), Outcome::Applied);
    for number in 1..=4 {
        world.propose(number, stage(policy(4), entries(3)));
    }
    assert_eq!(world.propose(1, activate(policy(4))), refused(Objection::WrongState));
    let leave = Command::Leave(Leave { node: node(4, 0) });
    assert_eq!(world.propose(4, leave), Outcome::Applied);
    assert_eq!(world.propose(1, activate(policy(4))), Outcome::Pending);
    assert_eq!(world.propose(2, activate(policy(4))), Outcome::Applied);
    assert!(world.ledger.region(region(4)).is_none());
    // The number of a removed region is never reused.
    assert_eq!(world.propose(1, stage(policy(5), entries(4))), refused(Objection::Conflict));
}

#[test]
fn inconsistent_region_table_is_not_staged() {
    let mut world = World::new(3, 1);
    let mut one_key = entries(3);
    one_key[2].identity = one_key[0].identity;
    assert_eq!(world.propose(1, stage(policy(2), one_key)), refused(Objection::Invalid));
    assert_eq!(world.propose(1, stage(policy(2), vec![])), refused(Objection::Invalid));
}

/// Lets a new node join a region that has got the identity key 77, which has ended its earlier nodes.
fn join_with_new_identity(world: &mut World, number: u16) {
    let description = description(number, 1);
    let signature = sign(&identity_pair(77), &description.signing_bytes());
    let ticket = NodeTicket { description, signature };
    assert_eq!(world.propose(3, Command::Join(Join { ticket })), Outcome::Applied);
}

#[test]
fn an_identity_key_changes_with_the_policy_and_no_other_way() {
    let mut world = World::new(3, 1);
    let mut changed = entries(3);
    changed[1].identity = identity(77);
    // While region 2 is in service, it must stage the policy itself, signed with its old key.
    world.propose(1, stage(policy(2), changed.clone()));
    world.propose(3, stage(policy(2), changed.clone()));
    assert_eq!(world.propose(1, activate(policy(2))), refused(Objection::NotReady));
    world.propose(2, stage(policy(2), changed.clone()));
    world.propose(1, activate(policy(2)));
    assert_eq!(world.propose(3, activate(policy(2))), Outcome::Applied);
    join_with_new_identity(&mut world, 2);
    let old = world.make_of(2, 1, own(policy(9)));
    assert_eq!(world.apply(&old), refused(Objection::Signature));
    let new = signed(old.header, own(policy(9)), &identity_pair(77));
    assert_eq!(world.apply(&new), Outcome::Applied);
}

#[test]
fn a_revoked_region_comes_back_with_another_identity_key() {
    let mut world = World::new(3, 1);
    for number in [2, 3] {
        world.propose(number, Command::RevokeRegion(RevokeRegion { region: region(1) }));
    }
    switch(&mut world, &[2, 3], 2, &entries(3));
    assert!(world.ledger.region(region(1)).unwrap().revoked, "the same key is not enough");
    let mut found = entries(3);
    found[0].identity = IdentityKey::Ed25519(match identity(77) {
        IdentityKey::Ed25519(key) => key,
        IdentityKey::P256(_) => unreachable!(),
    });
    switch(&mut world, &[2, 3], 3, &found);
    let row = world.ledger.region(region(1)).unwrap();
    assert_eq!((row.revoked, row.state), (false, RegionState::Evacuated));
    assert!(row.cutoff.is_some(), "what it issued before stays dead");
    let back = ask_return(1);
    join_with_new_identity(&mut world, 1);
    let header = world.make_of(1, 1, back.clone()).header;
    let by_itself = signed(header, back.clone(), &identity_pair(77));
    assert_eq!(world.apply(&by_itself), Outcome::Pending);
    assert_eq!(world.propose(2, back), Outcome::Applied);
}

#[test]
fn sole_region_activates_a_policy_alone() {
    let mut world = World::new(1, 1);
    assert_eq!(world.propose(1, stage(policy(2), vec![entry(1, &[])])), Outcome::Applied);
    assert_eq!(world.propose(1, activate(policy(2))), Outcome::Applied);
    // A lost region that was taken out of service does not stop the only other one.
    let mut world = World::new(2, 1);
    evacuate(&mut world, 2);
    assert_eq!(world.propose(1, stage(policy(2), entries(2))), Outcome::Applied);
    assert_eq!(world.propose(1, activate(policy(2))), Outcome::Applied);
    // Of several regions that are out of service, one must agree too.
    let mut world = World::new(3, 1);
    evacuate(&mut world, 1);
    evacuate(&mut world, 2);
    assert_eq!(world.propose(3, stage(policy(2), entries(3))), Outcome::Applied);
    assert_eq!(world.propose(3, activate(policy(2))), Outcome::Pending);
    assert_eq!(world.propose(1, activate(policy(2))), refused(Objection::NotReady));
    assert_eq!(world.propose(1, stage(policy(2), entries(3))), Outcome::Applied);
    assert_eq!(world.propose(1, activate(policy(2))), Outcome::Applied);
}

/// Lets regions stage a policy and propose its activation. Returns whether it is in force then.
fn agree(world: &mut World, by: &[u16], staged: &Command, version: u64) -> bool {
    for number in by {
        world.propose(*number, staged.clone());
    }
    let is_staged = world.ledger.is_staged(&policy(version));
    for number in by {
        world.propose(*number, activate(policy(version)));
    }
    let is_in_force = world.ledger.policy() == policy(version);
    assert_eq!(is_staged, is_in_force, "nodes propose the activation by `is_staged`");
    is_in_force
}

#[test]
fn a_change_that_needs_approval_waits_for_a_region_that_is_out_of_service() {
    let change = |count| stage_for(ApprovalScope::AllRegions, policy(2), entries(count));
    for (count, others) in [(2, &[2][..]), (3, &[2, 3])] {
        for (state, stand_in) in [(RegionState::Draining, Some(2)), (RegionState::Evacuated, None)]
        {
            let world = &mut World::new(count, 1);
            assert_eq!(world.propose(1, set(1, state, stand_in)), Outcome::Applied);
            assert!(world.ledger.is_absent(region(1)) && !world.ledger.is_absent(region(2)));
            assert!(!agree(world, others, &change(count), 2), "{count} regions, {state:?}");
            // It can approve while it is out of service.
            assert!(agree(world, &[1, 2], &change(count), 2));
        }
    }
}

#[test]
fn no_region_passes_a_change_off_as_one_that_needs_no_approval() {
    let world = &mut World::new(3, 1);
    evacuate(world, 1);
    world.propose(3, stage_for(ApprovalScope::AllRegions, policy(2), entries(3)));
    assert!(!agree(world, &[2], &stage(policy(2), entries(3)), 2));
    // Not even all others together can, if the ledger sees the change.
    assert!(!agree(world, &[2, 3], &stage(policy(2), entries(4)), 2));
    assert!(agree(world, &[2, 3], &stage(policy(2), entries(3)), 2));
}

#[test]
fn of_two_lost_regions_one_returns_once_the_other_has_no_node_or_is_revoked() {
    let remove = Command::Leave(Leave { node: node(2, 0) });
    for way_on in [remove, Command::RevokeRegion(RevokeRegion { region: region(2) })] {
        let world = &mut World::new(5, 1);
        evacuate(world, 1);
        evacuate(world, 2);
        let mut regions = entries(5);
        regions[0].identity = identity(77);
        let first = stage_for(ApprovalScope::AllRegions, policy(2), regions.clone());
        regions[1].identity = identity(78);
        let both = stage_for(ApprovalScope::AllRegions, policy(2), regions.clone());
        assert!(!agree(world, &[3, 4, 5], &both, 2) && !agree(world, &[3, 4, 5], &first, 2));
        for number in [3, 4] {
            world.propose(number, way_on.clone());
        }
        assert!(agree(world, &[3, 4, 5], &first, 2));
        let second = stage_for(ApprovalScope::AllRegions, policy(3), regions);
        assert!(agree(world, &[3, 4, 5], &second, 3));
    }
}

#[test]
fn region_config_versions_only_increase() {
    let mut world = World::new(3, 1);
    assert_eq!(world.propose(1, own(policy(5))), Outcome::Applied);
    assert_eq!(world.propose(1, own(policy(5))), Outcome::Duplicate);
    assert_eq!(world.propose(1, own(policy(4))), refused(Objection::WrongState));
    let other = PolicyVersion { version: 5, ..policy(6) };
    assert_eq!(world.propose(1, own(other)), refused(Objection::Conflict));
    assert_eq!(world.propose(1, own(policy(6))), Outcome::Applied);
    assert_eq!(world.ledger.config(region(1)).unwrap().own, Some(policy(6)));
}

fn withdraw(version: u64, stand_ins: &[u16]) -> Command {
    let stand_ins = List::new(stand_ins.iter().copied().map(region).collect()).unwrap();
    let scope = ConfigScope::WithdrawnStandIns(stand_ins);
    Command::AnnounceConfig(AnnounceConfig { policy: policy(version), scope })
}

#[test]
fn a_region_withdraws_a_stand_in_alone() {
    let world = &mut World::new(3, 1);
    assert_eq!(world.propose(1, withdraw(1, &[3])), refused(Objection::Invalid));
    assert_eq!(world.propose(1, withdraw(2, &[2])), refused(Objection::WrongState));
    let evacuation = set(1, RegionState::Evacuated, Some(2));
    assert_eq!(world.propose(2, evacuation.clone()), Outcome::Pending);
    assert_eq!(world.propose(1, withdraw(1, &[2])), Outcome::Applied);
    assert_eq!(world.propose(1, withdraw(1, &[2])), Outcome::Duplicate);
    // The stand-in's own list is about its own stand-ins.
    assert_eq!(world.propose(2, withdraw(1, &[])), Outcome::Duplicate);
    assert_eq!(world.propose(3, evacuation), refused(Objection::Invalid));

    // Neither time nor another change of the policy brings its rights back.
    for _ in 0..=2 * PENDING_WAIT.seconds() / 60 {
        world.now += 60;
        for number in 1..=3 {
            world.propose(number, Command::Tick(Tick {}));
        }
    }
    let switch = |world: &mut World, version, regions: Vec<RegionEntry>| {
        for number in 1..=3 {
            world.propose(number, stage(policy(version), regions.clone()));
        }
        world.propose(2, activate(policy(version)));
        assert_eq!(world.propose(3, activate(policy(version))), Outcome::Applied);
    };
    switch(world, 2, entries(3));
    assert_eq!(world.propose(1, set(1, RegionState::Evacuated, None)), Outcome::Applied);
    let of_client = |mode| revoke(1, Target::Client(7), mode, NOW + DAY);
    for mode in [BLOCK, LIFT] {
        assert_eq!(world.propose(2, of_client(mode)), refused(Objection::NotAuthorised));
    }

    // The region can accept it again, and a policy without it ends the withdrawal.
    assert_eq!(world.propose(1, withdraw(2, &[])), Outcome::Applied);
    assert_eq!(world.propose(2, of_client(BLOCK)), Outcome::Applied);
    assert_eq!(world.propose(1, withdraw(2, &[2])), Outcome::Applied);
    switch(world, 3, vec![entry(1, &[]), entry(2, &[]), entry(3, &[])]);
    switch(world, 4, entries(3));
    assert!(world.ledger.stand_ins(region(1)).eq([region(2)]));
}

#[test]
fn of_two_regions_one_alone_revokes_evacuates_and_replaces_the_other_but_not_of_three() {
    for (count, outcome) in [(2, Outcome::Applied), (3, Outcome::Pending)] {
        let mut world = World::new(count, 1);
        world.activate(1, "a", KeyPurpose::AccessToken);
        let key = RevokeKey { region: region(1), kid: kid(&ledger_key("a")) };
        assert_eq!(world.propose(2, Command::RevokeKey(key)), outcome);
        assert_eq!(world.propose(2, set(1, RegionState::Evacuated, Some(2))), outcome);
        // The region cannot return alone.
        world.propose(1, ask_return(1));
        assert_eq!(world.ledger.serves(region(1)), count == 3);

        let mut replaced = entries(count);
        replaced[0].identity = identity(77);
        assert_eq!(world.propose(2, stage(policy(2), replaced)), Outcome::Applied);
        world.propose(2, activate(policy(2)));
        let identity_key = world.ledger.region(region(1)).unwrap().entry.identity;
        assert_eq!(identity_key == identity(77), count == 2);
    }
}

#[test]
fn another_identity_key_ends_the_keys_and_nodes_of_the_old_one_but_not_the_stand_in() {
    for is_revoked in [false, true] {
        let mut world = World::new(3, 1);
        let change = |world: &mut World, by: &[u16], version: u64, regions: &[RegionEntry]| {
            for number in by {
                world.propose(*number, stage(policy(version), regions.to_vec()));
            }
            world.propose(2, activate(policy(version)));
            assert_eq!(world.propose(3, activate(policy(version))), Outcome::Applied);
        };
        let mut regions = vec![entry(1, &[2]), entry(2, &[]), entry(3, &[])];
        change(&mut world, &[1, 2, 3], 2, &regions);
        for (number, name) in [(1, "lost"), (2, "kept")] {
            let command = Command::PublishKey(publish(name, KeyPurpose::AccessToken));
            assert_eq!(world.propose(number, command), Outcome::Applied);
        }
        assert_eq!(world.propose(1, set(1, RegionState::Evacuated, Some(2))), Outcome::Applied);
        for number in [2, 3].into_iter().filter(|_| is_revoked) {
            world.propose(number, Command::RevokeRegion(RevokeRegion { region: region(1) }));
        }

        regions[0].identity = identity(77);
        change(&mut world, &[2, 3], 3, &regions);
        let ledger = &world.ledger;
        let verifying = |number| ledger.verifying_keys(region(number), at(NOW + 1)).count();
        assert_eq!([1, 2].map(verifying), [0, 1]);
        assert_eq!(ledger.revoked_keys(region(1)).count(), usize::from(is_revoked));
        assert!(ledger.is_tombstone(node(1, 0)) && ledger.member(node(2, 0)).is_some());
        assert_eq!(ledger.serving_stand_in(region(1)), Some(region(2)));
    }
}
