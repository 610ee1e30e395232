//! The stand-ins of a border's receiver. The first region sends, the second receives, and the third stands
//! in for the second.

use super::*;

const REACHES: &str = "reach its stand-in ap-southeast (SG)";

fn named() -> String {
    abroad("ap-southeast", "SG")
}

impl World {
    /// The second region names the third as its stand-in, and both approve that.
    pub(super) fn name_stand_in_of_receiver(&mut self) {
        self.regions[US].edit("[listen]", &named());
        self.regions[AP].text += &STAND_IN.replace("eu-central", "us-east");
        for (from, to) in [(US, AP), (AP, US)] {
            self.approve(from, to).unwrap();
            let signed = self.statement(from, to).unwrap();
            self.deliver(from, to, &signed).unwrap();
        }
    }

    /// Enters the stand-in in the document, whatever the regions have approved.
    pub(super) fn declare_stand_in_of_receiver(&mut self) {
        let [receiver, stand_in] = [US, AP].map(|region| self.name(region));
        self.document.regions.get_mut(&receiver).unwrap().roles.stand_ins = [stand_in].into();
    }

    /// Returns whether the first region sends anything to the second, once that has the border key.
    pub(super) fn is_border_open(&self) -> bool {
        let mut link = self.link().unwrap().clone();
        link.key = Some(1);
        link.approved().open_borders(&self.compiled(EU), &self.name(US)).has_border()
    }

    pub(super) fn awaited_by_receiver(&self) -> Option<Awaited> {
        let compiled = self.compiled(US);
        let link = self.regions[US].agreements.link(&compiled, &self.name(EU)).unwrap();
        link.awaited_for_stand_ins(&compiled, &self.name(EU))
    }
}

#[test]
fn new_stand_in_waits_for_the_sender_while_the_border_stays_open() {
    let mut world = World::with_border();
    let before = world.compiled(US);
    world.name_stand_in_of_receiver();
    let steps = world.compiled(US).stand_in_steps(&before).concat();
    assert!(steps.contains("with a border to here (eu-central)"), "{steps}");
    assert_eq!(world.staged(US, &[]), None);
    assert_eq!(world.awaited_by_receiver(), Some(Awaited::Approval));
    assert!(world.is_border_open());

    let proposal = world.proposal(EU, US).unwrap();
    assert!(proposal.words.concat().contains(REACHES), "{proposal:?}");
    world.decide(EU, US, &proposal, false).unwrap();
    assert!(world.proposal(EU, US).unwrap().is_rejected);
    assert_eq!(world.staged(US, &[]), None);
    assert_eq!(world.awaited_by_receiver(), Some(Awaited::Rejected));

    world.approve(EU, US).unwrap();
    assert_eq!((world.awaited_by_receiver(), world.proposal(US, EU)), (None, None));
    world.activate(&world.staged(US, &[]).unwrap());
    assert!(world.document.regions[&world.name(US)].roles.stand_ins.contains(&world.name(AP)));
    assert!(world.is_border_open());
}

#[test]
fn sender_closes_a_border_if_the_receiver_does_not_wait() {
    let mut world = World::with_border();
    world.declare_stand_in_of_receiver();
    assert!(!world.is_border_open());
    world.approve(EU, US).unwrap();
    assert!(world.is_border_open());
}

#[test]
fn introspection_is_a_border_too() {
    let mut world = World::new();
    world.regions[EU].edit(
        "[[client]]",
        "token = 'wrapped'\nintrospect_as = ['gateway']\nintrospect_in = ['us-east']\n[[client]]",
    );
    world.regions[US].text += INBOUND_BORDER;
    world.approve(EU, US).unwrap();
    world.approve(US, EU).unwrap();
    world.name_stand_in_of_receiver();
    assert!(world.is_border_open() && world.staged(US, &[]).is_none());
    world.declare_stand_in_of_receiver();
    assert!(!world.is_border_open());
}

#[test]
fn plan_of_a_new_border_shows_the_stand_ins_that_its_apply_approves() {
    let mut world = World::new();
    world.name_stand_in_of_receiver();
    world.activate(&world.staged(US, &[]).unwrap());
    assert_eq!(world.proposal(EU, US), None, "without a border, nothing reaches the stand-in");
    let before = world.compiled(EU);
    world.regions[EU].text += BORDER;
    world.regions[US].text += INBOUND_BORDER;
    let compiled = world.compiled(EU);
    assert!(Terms::proposed(&before, &compiled).concat().contains(REACHES));

    let (facts, receiver) = (world.facts(&compiled), world.name(US));
    let terms = Terms::from_config(&compiled, &receiver);
    world.regions[EU].agreements.offer(&facts, &receiver, terms).unwrap();
    world.talk();
    world.approve(US, EU).unwrap();
    assert!(world.is_border_open() && world.proposal(EU, US).is_none());
}

#[test]
fn approval_of_a_stand_in_ends_with_its_removal_or_its_move() {
    let mut world = World::with_border();
    world.name_stand_in_of_receiver();
    world.approve(EU, US).unwrap();
    world.regions[US].edit(&named(), "[listen]");
    world.talk();
    world.regions[US].edit("[listen]", &named());
    world.talk();
    world.approve(EU, US).unwrap();

    world.declare_stand_in_of_receiver();
    assert!(world.is_border_open());
    let stand_in = world.name(AP);
    let profile = &mut world.document.regions.get_mut(&stand_in).unwrap().profile;
    profile.jurisdiction = Jurisdiction::new("CN").unwrap();
    assert!(!world.is_border_open());
}

#[test]
fn approval_of_a_stand_in_outlasts_a_new_identity_key() {
    let mut world = World::with_border();
    world.name_stand_in_of_receiver();
    world.approve(EU, US).unwrap();
    world.declare_stand_in_of_receiver();
    let change = world.recover();
    world.approve_key(&change, Renewal::All);
    world.activate(&change);
    world.talk();
    assert!(world.is_border_open() && world.proposal(EU, US).is_none());
}

#[test]
fn sender_needs_no_approval_to_be_the_stand_in_itself() {
    let mut world = World::with_all_agreements();
    assert_eq!(world.proposal(EU, US), None);
    world.activate(&world.staged(US, &[]).unwrap());
    assert!(world.is_border_open());
}
