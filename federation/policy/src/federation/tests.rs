//! Changes of the document of the examples.

use exequatur_core::{
    issuer::tiebreaker_issuer,
    region::{Jurisdiction, RegionId, RegionNumber},
};

use super::*;
use crate::config::tests::three_regions as federation;

fn name(text: &str) -> RegionId {
    RegionId::new(text).unwrap()
}

fn claim(from: &str, values: &[&str], missing: bool) -> Users {
    let values = values.iter().map(ToString::to_string).collect();
    Users::Claim { from: from.to_owned(), values, otherwise: Vec::new(), missing }
}

fn profile(region: &str, edit: impl FnOnce(&mut RegionProfile)) -> DocumentChange {
    let mut profile = federation().regions[&name(region)].profile.clone();
    edit(&mut profile);
    DocumentChange::Profile(name(region), profile)
}

#[test]
fn canonical_form_reads_back() {
    let document = federation();
    assert_eq!(FederationDocument::parse(&document.canonical()).unwrap(), document);
    let unknown = document.canonical().replacen("\"version\"", "\"\\u001b\":1,\"version\"", 1);
    let error = FederationDocument::parse(&unknown).unwrap_err().to_string();
    assert!(error.contains(r"unknown field `\u{1b}`"), "{error}");
}

#[test]
fn users_overlap_unless_one_claim_separates_them() {
    let eu = claim("/region", &["eu"], true);
    for (other, overlaps) in [
        (claim("/region", &["us"], false), false),
        (claim("/region", &["us", "eu"], false), true),
        (claim("/region", &["us"], true), true),
        (claim("/country", &["us"], false), true),
        (Users::All, true),
    ] {
        assert_eq!((eu.overlaps(&other), other.overlaps(&eu)), (overlaps, overlaps), "{other:?}");
    }
}

#[test]
fn next_document_must_have_exactly_one_change() {
    let document = federation();
    let change = profile("us-east", |profile| profile.max_rtt_ms = 400);
    let next = change.apply(&document).unwrap().unwrap();
    assert_eq!(DocumentChange::between(&document, &next).as_ref(), Some(&change));
    assert_eq!(change.apply(&next), Ok(None));

    let hidden: [fn(&mut FederationDocument); 4] = [
        |document| document.version += 1,
        |document| document.retired = 9,
        |document| document.name.push('x'),
        |document| document.regions.get_mut(&name("eu-central")).unwrap().roles.witness ^= true,
    ];
    for hide in hidden {
        let mut wider = next.clone();
        hide(&mut wider);
        assert_eq!(DocumentChange::between(&document, &wider), None);
    }
}

#[test]
fn only_fewer_users_need_no_approval() {
    let needs = |change: DocumentChange| change.needs_approval(&federation());
    assert!(!needs(profile("us-east", |profile| profile.users.clear())));
    assert!(needs(profile("us-east", |profile| drop(
        profile.users.insert("other".into(), Users::All)
    ))));
    assert!(needs(profile("us-east", |profile| profile.issuer.push('x'))));
    assert!(needs(
        profile("us-east", |profile| profile.jurisdiction = Jurisdiction::new("CA").unwrap())
    ));
    assert!(needs(DocumentChange::Remove(name("us-east"))));
}

#[test]
fn region_cannot_take_the_issuer_of_another() {
    let change =
        profile("us-east", |profile| profile.issuer = "https://eu-central.id.example".to_owned());
    let error = change.apply(&federation()).unwrap_err();
    assert!(matches!(error, DocumentError::Shared { what: "issuer", .. }), "{error}");
}

#[test]
fn number_of_a_removed_region_is_not_used_again() {
    let next = DocumentChange::Remove(name("ap-southeast")).apply(&federation()).unwrap().unwrap();
    assert_eq!(next.next_number([].into_iter()), RegionNumber::new(4));
}

#[test]
fn other_jurisdiction_ends_a_stand_in() {
    let mut document = federation();
    let home = name("eu-central");
    document.regions.get_mut(&home).unwrap().roles.stand_ins = [name("us-east")].into();
    let change =
        profile("us-east", |profile| profile.jurisdiction = Jurisdiction::new("CA").unwrap());
    assert!(change.apply(&document).unwrap().unwrap().regions[&home].roles.stand_ins.is_empty());
}

#[test]
fn words_are_lines_of_ascii() {
    let users = claim("/a\n", &["\u{1b}[2K\u{202e}"], false);
    let change = profile("us-east", |profile| drop(profile.users.insert("\r".to_owned(), users)));
    let words = change.describe(&federation()).concat();
    assert!(words.contains("us-east gets") && words.bytes().all(|byte| (32..127).contains(&byte)));
}

/// Returns the document of the examples with the tiebreaker `third`.
fn with_tiebreaker() -> FederationDocument {
    let mut document = federation();
    let mut third = document.regions[&name("us-east")].clone();
    third.number = RegionNumber::new(4).unwrap();
    third.identity = None;
    third.roles = RegionRoles::default();
    third.profile.users.clear();
    third.profile.issuer = tiebreaker_issuer("third");
    third.profile.tiebreaker = true;
    document.regions.insert(name("third"), third);
    FederationDocument::parse(&document.canonical()).unwrap()
}

#[test]
fn only_a_document_with_a_tiebreaker_has_the_member() {
    assert!(!federation().canonical().contains("tiebreaker"));
    assert_eq!(with_tiebreaker().canonical().matches("\"tiebreaker\":").count(), 1);
}

#[test]
fn tiebreaker_gets_no_users_and_no_stand_in_role_without_approval() {
    let document = with_tiebreaker();
    let third = name("third");
    let stand_in = |home: &str, other: &str| {
        let roles = RegionRoles { stand_ins: [name(other)].into(), ..RegionRoles::default() };
        DocumentChange::Roles(name(home), roles).apply(&document).unwrap_err().to_string()
    };
    assert!(stand_in("us-east", "third").contains("a tiebreaker as its stand-in"));
    assert!(stand_in("third", "us-east").contains("although it is a tiebreaker"));

    let mut profile = document.regions[&third].profile.clone();
    profile.users.insert("https://other.example".to_owned(), Users::All);
    let change = |profile: &RegionProfile| DocumentChange::Profile(third.clone(), profile.clone());
    assert!(change(&profile).apply(&document).is_err());
    profile.tiebreaker = false;
    assert!(change(&profile).apply(&document).is_err(), "it has no issuer");
    profile.issuer = "https://third.id.example".to_owned();
    let change = change(&profile);
    assert!(change.apply(&document).unwrap().is_some());
    assert!(document.regions.keys().all(|region| change.needs_approval_of(&document, region)));
    assert!(change.describe(&document).concat().contains("no longer a tiebreaker"));
}

#[test]
fn region_for_users_cannot_become_a_tiebreaker() {
    let change = profile("ap-southeast", |profile| {
        profile.users.clear();
        profile.issuer = tiebreaker_issuer("ap-southeast");
        profile.tiebreaker = true;
    });
    let error = change.apply(&federation()).unwrap_err().to_string();
    assert!(error.contains("cannot become a tiebreaker"), "{error}");
}

#[test]
fn tiebreaker_approves_who_votes_and_nothing_about_users() {
    let document = with_tiebreaker();
    let needs = |change: DocumentChange| {
        ["eu-central", "third"].map(|region| change.needs_approval_of(&document, &name(region)))
    };
    let users = profile("us-east", |new| drop(new.users.insert("other".into(), Users::All)));
    assert_eq!(needs(users), [true, false]);
    assert_eq!(needs(profile("us-east", |new| new.issuer.push('x'))), [true, false]);
    assert_eq!(needs(profile("us-east", |new| new.max_rtt_ms += 1)), [true, true]);
    assert_eq!(needs(DocumentChange::Remove(name("us-east"))), [true, true]);
}
