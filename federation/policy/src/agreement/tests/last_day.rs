//! The legal basis and the last day of a stand-in in another jurisdiction.

use super::*;

/// The end of the last day in [`IN_US`].
const END: UnixTime = UnixTime::from_seconds(1_822_348_800);
const BEFORE: UnixTime = UnixTime::from_seconds(1_822_348_799);

impl World {
    /// Lets the regions talk, and returns the legal basis on which the second stands in for the first.
    fn agreed_basis(&mut self) -> Option<BasisTerms> {
        self.talk();
        self.link()?.outgoing().stand_in?.basis
    }

    /// Returns whether the first region withdraws its stand-in in the ledger.
    fn withdraws(&self, is_active: bool) -> bool {
        let facts = ChangeFacts {
            compiled: &self.compiled(EU),
            staged: &BTreeMap::new(),
            active: &BTreeSet::from_iter(is_active.then(|| self.name(EU))),
            absent: &BTreeSet::new(),
        };
        !self.regions[EU].agreements.withdrawn_stand_ins(&facts, &BTreeSet::new()).is_empty()
    }
}

#[test]
fn later_day_or_another_basis_of_a_stand_in_needs_both_regions() {
    let approved = BasisTerms { code: "standard-clauses".to_owned(), expires: END };
    for (from, to, meanwhile) in [
        ("2027-09-30", "2027-10-31", Some(approved.clone())),
        ("standard-clauses", "consent", None),
    ] {
        let mut world = World::with_copy();
        world.regions[EU].edit(from, to);
        for (at, other) in [(EU, US), (US, EU)] {
            assert_eq!(world.agreed_basis(), meanwhile, "{to}");
            assert!(world.proposal(at, other).unwrap().words.concat().contains(to));
            world.approve(at, other).unwrap();
        }
        assert_ne!(world.agreed_basis().unwrap(), approved);
    }
}

#[test]
fn earlier_day_owner_and_note_of_a_stand_in_need_no_approval() {
    let mut world = World::with_copy();
    world.regions[EU].edit("2027-09-30", "2027-08-31");
    world.regions[EU].edit("planted-owner", "planted-office");
    let earlier = world.agreed_basis().unwrap().expires;
    assert!(earlier < END);
    assert_eq!(world.held_copy(true).unwrap().terms.end(), Some(earlier));
    assert_eq!((world.proposal(EU, US), world.proposal(US, EU)), (None, None));
    let text = String::from(world.statement(EU, US).unwrap());
    assert!(text.contains("standard-clauses") && !text.contains("planted"), "{text}");
}

#[test]
fn stand_in_that_serves_ends_after_its_last_day_while_home_is_down() {
    let mut world = World::with_copy();
    world.now = BEFORE;
    let held = world.held_copy(true).unwrap();
    let copy = copy(&world.regions[EU].text);
    let served = world.compiled(US).serve_copy(&world.name(EU), &copy, &held.terms).unwrap();
    assert_eq!(served.policy.serving_stand_in.unwrap().until, Some(END));
    world.now = END;
    assert_eq!((world.held_copy(true), world.proposal(US, EU)), (None, None));
    assert!(world.regions[US].agreements.links[&world.name(EU)].approved().receives.is_empty());

    // After a new identity key, the held copy has no link.
    let mut world = World::with_copy();
    world.replace_identity("EU");
    assert!(world.held_copy(true).is_some());
    world.now = END;
    assert_eq!(world.held_copy(true), None);
}

#[test]
fn home_withdraws_a_stand_in_after_its_last_day_and_proposes_it_no_longer() {
    let mut world = World::with_copy();
    world.now = BEFORE;
    world.statement(EU, US);
    assert!(!world.withdraws(true) && !world.withdraws(false));
    world.now = END;
    world.statement(EU, US);
    assert!(world.withdraws(true) && world.withdraws(false));
    assert_eq!((world.proposal(EU, US), world.link().unwrap().awaited()), (None, None));
    world.talk();
    assert!(world.regions[US].agreements.links[&world.name(EU)].approved().declines_stand_in);

    world.regions[EU].edit("2027-09-30", "2028-09-30");
    for (at, other) in [(EU, US), (US, EU)] {
        assert_eq!(world.agreed_basis(), None);
        world.approve(at, other).unwrap();
    }
    assert!(world.agreed_basis().is_some());
}

#[test]
fn later_day_that_only_home_has_approved_does_not_prolong_a_stand_in() {
    let mut world = World::with_copy();
    world.now = BEFORE;
    world.regions[EU].edit("2027-09-30", "2028-09-30");
    world.approve(EU, US).unwrap();
    world.now = END;
    world.statement(EU, US);
    assert!(world.withdraws(true));
    assert_eq!(world.held_copy(true), None);
}

#[test]
fn expired_stand_in_that_was_never_approved_is_not_proposed() {
    let mut world = World::new();
    world.regions[EU].edit("[listen]", IN_US);
    assert!(world.proposal(EU, US).is_some());
    world.now = END;
    world.talk();
    assert_eq!((world.proposal(EU, US), world.proposal(US, EU)), (None, None));
}

#[test]
fn last_day_of_a_stand_in_is_announced() {
    let compiled = World::with_copy().compiled(EU);
    assert_eq!(compiled.stand_in_warnings(NOW).count(), 0);
    let warnings: Vec<String> = compiled.stand_in_warnings(BEFORE).map(|(_, text)| text).collect();
    let expected = "the stand-in us-east expires within a day, after 2027-09-30";
    assert!(warnings.len() == 1 && warnings[0].starts_with(expected), "{warnings:?}");
}
