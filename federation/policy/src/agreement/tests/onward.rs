//! The second region keeps records of the users of the first.

use super::{BORDER, EU, INBOUND_BORDER, US, World};
use crate::{
    agreement::{Agreements, Awaited, Keeping},
    config::Audit,
};

const DAY: u32 = 86_400;
const WIDER: &str = r#"
[audit]
keep    = "2000d"
minimum = "2000d"
records = { requests = "2000d" }
[[audit.archive]]
name         = "far"
to           = "file:planted"
jurisdiction = "BR"
content      = "records"
legal_basis  = { code = "standard-clauses" }
[[audit.stream]]
name = "soc"
to   = "stdout"
"#;

fn applied(world: &World) -> Audit {
    world.compiled(US).approved_audit(&world.regions[US].agreements.hosted)
}

/// Returns whether the host applies all of [`WIDER`] to the first region's users. It applies all or nothing.
fn is_wide(world: &World) -> bool {
    let audit = applied(world);
    let terms = &audit.guests["eu-central"];
    let is_wide = audit.archives[0].withheld.is_empty();
    assert_eq!(audit.streams[0].withheld.is_empty(), is_wide);
    assert_eq!(terms.minimum, is_wide.then_some(2_000 * DAY));
    assert_eq!(terms.keep, if is_wide { 2_000 * DAY } else { 400 * DAY });
    assert_eq!(audit.keep.seconds(), 2_000 * DAY, "the host's own period needs no approval");
    is_wide
}

fn awaited(world: &World) -> Option<Awaited> {
    world.regions[US].agreements.links[&world.name(EU)].awaited()
}

fn widened() -> World {
    let mut world = World::with_border();
    world.regions[US].text += WIDER;
    world.talk();
    world
}

#[test]
fn the_defaults_need_no_further_approval() {
    let world = World::with_border();
    assert_eq!(Keeping::from_config(&world.compiled(US)), Keeping::BASIC);
    assert_eq!((world.proposal(EU, US), awaited(&world)), (None, None));
    assert!(world.regions[EU].agreements.hosted.is_empty());
}

#[test]
fn wider_terms_wait_for_home_and_close_no_border() {
    let mut world = World::with_border();
    world.regions[US].text += WIDER;
    assert!(!is_wide(&world), "also before the agreements have followed the revision");
    let plan = world.compiled(US).awaited_approvals(&world.regions[US].agreements.hosted).concat();
    assert!(plan.contains("`audit.minimum` of 2000d instead of none"), "{plan}");
    world.talk();
    assert!(!is_wide(&world) && world.link().unwrap().outgoing().has_border());
    assert_eq!(awaited(&world), Some(Awaited::Approval));

    let proposal = world.proposal(EU, US).unwrap();
    let words = proposal.words.concat();
    assert!(words.contains("the archive `far` in `BR`") && words.contains("`soc` in `US`"));
    assert!(!serde_json::to_string(&world.regions[EU].agreements).unwrap().contains("planted"));
    world.decide(EU, US, &proposal, false).unwrap();
    assert!(!is_wide(&world) && world.proposal(EU, US).unwrap().is_rejected);
    assert_eq!(awaited(&world), Some(Awaited::Rejected));

    world.approve(EU, US).unwrap();
    assert!(is_wide(&world) && awaited(&world).is_none());
    let rows = world.regions[EU].agreements.onward_transfers(&world.compiled(EU));
    assert_eq!(rows[0].in_force, Keeping::from_config(&world.compiled(US)));
}

#[test]
fn an_approval_counts_only_for_the_terms_that_were_shown() {
    let mut world = widened();
    let shown = world.proposal(EU, US).unwrap();
    world.regions[US].edit("\"BR\"", "\"CN\"");
    world.talk();
    assert!(world.decide(EU, US, &shown, true).is_err());
}

#[test]
fn another_place_of_an_approved_archive_needs_an_approval() {
    let mut world = widened();
    world.approve(EU, US).unwrap();
    world.regions[US].edit("file:planted", "file:elsewhere");
    let is_withheld = |world: &World| applied(world).archives[0].withheld.contains("eu-central");
    assert!(is_withheld(&world), "also before the agreements have followed the revision");
    world.talk();
    assert!(is_withheld(&world) && applied(&world).streams[0].withheld.is_empty());
    let words = world.proposal(EU, US).unwrap().words.concat();
    assert!(words.contains("not approved so far: the archive `far` in `BR` (place "), "{words}");
    world.approve(EU, US).unwrap();
    assert!(is_wide(&world));
}

#[test]
fn narrower_terms_need_no_approval_but_the_way_back_does() {
    let mut world = widened();
    world.approve(EU, US).unwrap();
    world.regions[US].edit(WIDER, "");
    world.talk();
    assert_eq!((world.proposal(EU, US), awaited(&world)), (None, None));
    world.regions[US].text += WIDER;
    world.talk();
    assert!(!is_wide(&world));
}

/// Lets the host remove [`WIDER`] and add it again, while home hears nothing.
fn remove_and_add_unheard(world: &mut World) {
    world.regions[US].edit(WIDER, "");
    world.statement(US, EU).unwrap();
    world.regions[US].text += WIDER;
    world.statement(US, EU).unwrap();
}

#[test]
fn the_way_back_needs_an_approval_also_if_home_has_missed_the_narrower_terms() {
    let mut world = widened();
    world.approve(EU, US).unwrap();
    remove_and_add_unheard(&mut world);
    assert!(!is_wide(&world), "home's last statement is about the earlier terms");
    world.talk();
    assert!(!is_wide(&world) && world.proposal(EU, US).unwrap().keeping.is_some());
    assert_eq!(awaited(&world), Some(Awaited::Approval));
    world.approve(EU, US).unwrap();
    assert!(is_wide(&world));
}

#[test]
fn a_home_region_from_a_backup_does_not_bring_back_an_approval_that_has_ended() {
    let mut world = widened();
    world.approve(EU, US).unwrap();
    let backup = world.regions[EU].agreements.clone();
    world.regions[US].edit(WIDER, "");
    world.talk();
    world.regions[US].text += WIDER;
    world.talk();
    world.regions[EU].agreements = backup;
    world.now = world.now.plus(crate::agreement::INVITE_TTL);
    world.talk();
    assert!(!is_wide(&world) && world.proposal(EU, US).unwrap().keeping.is_some());
}

#[test]
fn a_rejection_ends_with_its_terms_also_if_home_has_missed_that() {
    let mut world = widened();
    world.decide(EU, US, &world.proposal(EU, US).unwrap(), false).unwrap();
    remove_and_add_unheard(&mut world);
    assert_eq!(awaited(&world), Some(Awaited::Approval));
    world.talk();
    assert!(!world.proposal(EU, US).unwrap().is_rejected);
}

#[test]
fn a_host_from_a_backup_gets_a_later_approval_again() {
    let mut world = widened();
    let backup = world.regions[US].agreements.clone();
    remove_and_add_unheard(&mut world);
    world.talk();
    world.approve(EU, US).unwrap();
    world.regions[US].agreements = backup;
    world.now = world.now.plus(crate::agreement::INVITE_TTL);
    world.talk();
    assert!(is_wide(&world) && world.proposal(EU, US).is_none());
}

#[test]
fn the_terms_outlast_the_agreement() {
    let mut world = World::with_border();
    world.regions[US].edit(INBOUND_BORDER, WIDER);
    world.regions[EU].edit(BORDER, "");
    world.talk();
    assert!(!is_wide(&world));
    let rows = world.regions[EU].agreements.onward_transfers(&world.compiled(EU));
    assert!(!rows[0].is_open && rows[0].unapproved.is_some());
    world.approve(EU, US).unwrap();
    assert!(is_wide(&world));
}

#[test]
fn a_home_region_that_has_lost_its_approval_takes_nothing_from_an_archive() {
    let mut world = widened();
    world.approve(EU, US).unwrap();
    world.regions[EU].agreements = Agreements::default();
    world.now = world.now.plus(crate::agreement::INVITE_TTL);
    world.talk();
    assert!(is_wide(&world) && world.proposal(EU, US).unwrap().keeping.is_some());
}

#[test]
fn wider_terms_from_before_the_border_need_an_approval_too() {
    let mut world = World::new();
    world.regions[EU].text += BORDER;
    world.regions[US].text += &format!("{INBOUND_BORDER}{WIDER}");
    world.talk();
    world.approve(EU, US).unwrap();
    world.approve(US, EU).unwrap();
    world.talk();
    assert!(!is_wide(&world) && world.proposal(EU, US).is_some());
    let rows = world.regions[EU].agreements.onward_transfers(&world.compiled(EU));
    assert!(rows[0].in_force.archives.is_empty());
}

#[test]
fn home_sees_the_legal_basis_of_an_archive_and_approves_no_other() {
    let mut world = widened();
    let shown = "(legal basis `standard-clauses`)";
    assert!(world.proposal(EU, US).unwrap().words.concat().contains(shown));
    world.approve(EU, US).unwrap();
    let rows = world.regions[EU].agreements.onward_transfers(&world.compiled(EU));
    assert!(rows[0].in_force.describe().concat().contains(shown));
    world.regions[US].edit("standard-clauses", "consent");
    world.talk();
    assert!(applied(&world).archives[0].withheld.contains("eu-central"));
    assert!(world.proposal(EU, US).unwrap().words.concat().contains("(legal basis `consent`)"));
}

#[test]
fn both_registers_show_a_rejection_which_concerns_no_border() {
    let mut world = widened();
    let rejections = |world: &World| {
        [EU, US].map(|region| {
            let rows = world.regions[region].agreements.onward_transfers(&world.compiled(region));
            rows[0].is_rejected
        })
    };
    assert_eq!(rejections(&world), [false; 2]);
    world.decide(EU, US, &world.proposal(EU, US).unwrap(), false).unwrap();
    assert_eq!(rejections(&world), [true; 2]);
    assert!(world.regions[US].agreements.links[&world.name(EU)].awaits_only_keeping());
    world.approve(EU, US).unwrap();
    assert_eq!(rejections(&world), [false; 2]);
}
