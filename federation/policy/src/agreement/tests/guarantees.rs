//! The first region guarantees that roles stay in its own jurisdiction and in that of the second.

use super::*;

const NEVER: &str = "[[never]]\nclaims = ['/realm_access/roles']\noutside = ['EU', 'US']\n";

fn guaranteed() -> World {
    let mut world = World::with_border();
    world.regions[EU].text += NEVER;
    world
}

#[test]
fn stand_in_of_a_receiver_that_breaks_a_guarantee_can_only_be_rejected() {
    let mut world = guaranteed();
    world.name_stand_in_of_receiver();
    world.regions[EU].edit("2027-06-30", "2027-07-31");
    let proposal = world.proposal(EU, US).unwrap();
    assert!(proposal.words.concat().contains("CANNOT be approved"), "{proposal:?}");
    let refusal = world.approve(EU, US).unwrap_err();
    let line = world.regions[EU].text.lines().position(|line| line == "[[border]]").unwrap() + 1;
    let path = format!("by the path `stand-in of a receiver` (line {line})");
    for part in ["ap-southeast (SG) through us-east", path.as_str(), "approve us-east --reject"] {
        assert!(refusal.contains(part), "{refusal}");
    }

    world.decide(EU, US, &proposal, false).unwrap();
    // The later day remains, and its approval does not include the stand-in.
    world.approve(EU, US).unwrap();
    assert_eq!(world.awaited_by_receiver(), Some(Awaited::Rejected));
    assert!(world.is_border_open() && world.staged(US, &[]).is_none());
}

#[test]
fn stand_in_of_a_receiver_that_gets_no_guaranteed_claim_can_be_approved() {
    let mut world = World::with_border();
    world.regions[EU].text += &NEVER.replace("/realm_access/roles", "/email");
    world.name_stand_in_of_receiver();
    world.approve(EU, US).unwrap();
    assert_eq!(world.awaited_by_receiver(), None);
}

#[test]
fn approval_of_a_receivers_stand_in_ends_with_a_guarantee_and_is_not_renewed() {
    for is_recovered in [false, true] {
        let mut world = World::with_border();
        world.name_stand_in_of_receiver();
        world.approve(EU, US).unwrap();
        if is_recovered {
            let change = world.recover();
            world.approve_key(&change, Renewal::All);
            world.activate(&change);
        }
        world.regions[EU].text += NEVER;
        let first = world.statement(EU, US).unwrap();
        assert!(first.statement().stand_in_decisions.approved.is_empty());
        world.talk();
        assert_eq!(world.awaited_by_receiver(), Some(Awaited::Approval));
    }
}

#[test]
fn border_that_a_guarantee_has_closed_is_neither_proposed_nor_offered() {
    let mut world = guaranteed();
    let receiver = world.name(US);
    let open = world.compiled(EU);
    assert_eq!(open.describe_closed_path(&receiver), None);
    world.declare_stand_in_of_receiver();
    let closed = world.compiled(EU);
    assert_eq!((world.sent_claims(), world.proposal(EU, US)), (None, None));
    assert!(closed.describe_closed_path(&receiver).unwrap().contains("ap-southeast (SG)"));
    assert_eq!(closed.describe_closed_path(&world.name(AP)), None);

    let shown = Terms::from_config(&open, &receiver);
    let facts = world.facts(&closed);
    let refusal = world.regions[EU].agreements.offer(&facts, &receiver, shown).unwrap_err();
    assert!(refusal.contains("breaks the guarantee"), "{refusal}");
}

#[test]
fn archive_of_unknown_jurisdiction_at_a_host_can_only_be_rejected() {
    for (jurisdiction, is_known) in [("BR", true), ("", false)] {
        let mut world = guaranteed();
        let mut statement = world.statement(US, EU).unwrap().statement().clone();
        statement.onward.keeps.as_mut().unwrap().wanted.archives.insert(Recipient {
            name: "far".to_owned(),
            jurisdiction: jurisdiction.to_owned(),
            place: None,
            legal_basis: None,
        });
        statement.sequence += 1;
        world.deliver(US, EU, &world.regions[US].sign(statement)).unwrap();
        let proposal = world.proposal(EU, US).unwrap();
        assert_eq!(proposal.breach.is_none(), is_known);
        if is_known {
            world.approve(EU, US).unwrap();
            continue;
        }
        let refusal = world.approve(EU, US).unwrap_err();
        for part in ["archive `far` (unknown jurisdiction)", "`audit copy`", "ask us-east"] {
            assert!(refusal.contains(part), "{refusal}");
        }
        world.decide(EU, US, &proposal, false).unwrap();
        assert_eq!(world.proposal(EU, US), None);
    }
}

#[test]
fn move_of_a_receiver_can_be_approved_and_names_the_path_that_closes() {
    let mut world = guaranteed();
    let before = world.compiled(EU);
    let mut profile = world.document.regions[&world.name(US)].profile.clone();
    profile.jurisdiction = Jurisdiction::new("CA").unwrap();
    let change = DocumentChange::Profile(world.name(US), profile);
    world.approve_change(EU, &change).unwrap();
    world.activate(&change);
    let after = world.compiled(EU);
    let words = before.describe_closings(&after);
    let path = "to us-east (CA), by the path `border grant`";
    assert!(words.len() == 1 && words[0].contains(path), "{words:?}");
    assert_eq!(after.describe_closings(&after), [""; 0]);
}
