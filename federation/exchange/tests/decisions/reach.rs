//! Warnings that an operator receives about a revocation: other possible home regions, and logins
//! that may return.

use exequatur_core::time::Ttl;
use exequatur_exchange::{
    revocation::{
        OrderError, RevocationMode, RevocationTarget, RevokedParty, homes, lacked_claim,
        may_return, order,
    },
    seal::{DigestKey, KeyVersion, SealKeys, Versions},
};
use exequatur_ledger::{
    Revoke,
    revocation::{PendingRevocations, RevocationView},
};
use exequatur_verify::status_list::ListId;
use serde_json::{Value, json};

use super::{
    exchange_home_region::by_country,
    sealed::numbered,
    world::{FEDERATION, NOW, REGION, World, ada, seal_keys, with},
};

fn party(provider: &'static str, service: bool) -> RevokedParty<'static> {
    RevokedParty { provider, tenant: None, value: "ada", service }
}

/// Returns the view in which the revocations, made at second `at`, are in force.
fn agreed(
    world: &World,
    named: RevocationTarget<'_>,
    mode: RevocationMode,
    at: u64,
) -> RevocationView {
    let at = exequatur_core::time::UnixTime::from_seconds(at);
    let mut pending = PendingRevocations::default();
    for revoke in order(&world.policy, &seal_keys(&world.policy), named, mode, at).unwrap() {
        pending.add(&revoke);
        pending.refuse(&revoke, world.position);
    }
    RevocationView::alone(std::sync::Arc::new(pending))
}

#[test]
fn possible_homes_are_those_that_the_federation_names() {
    let here = numbered();
    let mut elsewhere: Value = serde_json::from_str(FEDERATION).unwrap();
    elsewhere["regions"]["us-east"]["profile"]["users"]["https://id.partner.example"] =
        "all".into();
    let none_here = REGION.replacen("{ services = \"us-east\" }", "{ values = [] }", 1);
    let partner_abroad = World::from_files(&none_here, &elsewhere.to_string());
    let staff = RevokedParty { tenant: Some("one"), ..party("staff", false) };
    let eu = ["eu-central"];
    let us = ["us-east"];
    let all = ["eu-central", "us-east"];
    let of = |provider, service| RevocationTarget::Subject(party(provider, service));
    let session = RevocationTarget::Session(party("global", false));
    let cases: [(&World, RevocationTarget<'_>, &[&str], &str); 10] = [
        (&here, of("global", false), &all, "a claim tells"),
        (&here, session, &all, "and it is not known of a session"),
        (&here, of("global", true), &all, "a service is at home everywhere"),
        (&here, of("partner", false), &eu, "all are at home here"),
        (&here, of("partner", true), &us, "all services are at home there"),
        (&here, RevocationTarget::Subject(staff), &eu, "of a tenant"),
        (&here, of("unknown", false), &[], "no such provider"),
        (&here, RevocationTarget::Client("gateway-eu"), &[], "clients are the region's own"),
        (&here, RevocationTarget::List(ListId::new(1)), &[], "so are lists"),
        (&partner_abroad, of("partner", false), &us, "all are at home there"),
    ];
    for (world, named, expected, why) in cases {
        let regions = homes(&world.policy, &named);
        let names: Vec<&str> = regions.iter().map(|region| region.as_str()).collect();
        assert_eq!(names, expected, "{why}");
    }
}

#[test]
fn only_people_of_a_region_that_takes_users_without_the_claim_may_lack_it() {
    let missing = World::edited("values = [\"eu\"]", "values = [\"eu\"], missing = \"here\"");
    let mut abroad: Value = serde_json::from_str(FEDERATION).unwrap();
    let users = abroad["regions"]["us-east"]["profile"]["users"].as_object_mut().unwrap();
    users.values_mut().next().unwrap()["claim"]["missing"] = true.into();
    let abroad = World::from_files(REGION, &abroad.to_string());
    let claim = Some("/home_region");
    for (world, party, expected) in [
        (&missing, party("global", false), claim),
        (&by_country(false), party("global", false), claim),
        (&missing, party("global", true), None),
        (&missing, party("partner", false), None),
        (&abroad, party("global", false), None),
    ] {
        let found = lacked_claim(&world.policy, &RevocationTarget::Subject(party));
        assert_eq!(found.map(ToString::to_string).as_deref(), expected);
    }
}

/// Returns a region that accepts only tokens of `global` with the time of the login.
fn timed() -> World {
    let preset = "preset = \"keycloak\"\n";
    let required =
        format!("{preset}required_claims = [{{ at = \"/auth_time\", present = true }}]\n");
    World::from_files(&REGION.replacen(preset, &required, 1), FEDERATION)
}

/// The provider renews the token of an old login. The result must match that of an exchange.
#[test]
fn may_return_matches_the_result_of_an_exchange() {
    let person = RevocationTarget::Subject(party("global", false));
    let renewed = [
        json!({}),
        json!({"sid": "s-1"}),
        json!({"auth_time": NOW - 1_000}),
        json!({"auth_time": NOW - 1_000, "sid": "s-1"}),
        json!({"auth_time": "yesterday"}),
    ];
    for (mut world, expected) in [(numbered(), true), (timed(), false)] {
        world.revocations = agreed(&world, person, RevocationMode::Cutoff, NOW - 500);
        let is_exchanged = |claims: &Value| world.ask(&with(&ada(), claims)).decide().is_ok();
        assert_eq!(renewed.iter().any(is_exchanged), expected);
        assert_eq!(may_return(&world.policy, &person, RevocationMode::Cutoff), expected);
        assert!(is_exchanged(&json!({"auth_time": NOW - 100})), "a new login is accepted");
    }
}

#[test]
fn only_subjects_may_return_and_only_after_a_cutoff() {
    let world = timed();
    let of = |provider, service| RevocationTarget::Subject(party(provider, service));
    let session = RevocationTarget::Session(party("partner", false));
    let month = RevocationMode::Block(Ttl::from_seconds(30 * 86_400));
    for (named, measure, expected) in [
        (of("partner", false), RevocationMode::Cutoff, true),
        (of("partner", false), month, false),
        (of("global", true), RevocationMode::Cutoff, true),
        (of("global", true), month, false),
        (session, RevocationMode::Cutoff, false),
    ] {
        let found = may_return(&world.policy, &named, measure);
        assert_eq!(found, expected, "{:?} {measure:?}", named.party());
    }
}

#[test]
fn session_revocation_needs_a_provider_with_sessions() {
    let profile = "algorithms = [\"EdDSA\"]\n\n[[provider]]\nname       = \"staff\"";
    let without = profile.replacen("\n\n", "\nprofile = { session = [] }\n\n", 1);
    let world = World::from_files(&REGION.replacen(profile, &without, 1), FEDERATION);
    let made = |provider| {
        let session = party(provider, false);
        let keys = seal_keys(&world.policy);
        let named = RevocationTarget::Session(session);
        order(&world.policy, &keys, named, RevocationMode::Cutoff, world.now).map(|made| made.len())
    };
    assert_eq!(made("partner"), Err(OrderError::NoSessions));
    assert_eq!(made("global"), Ok(2));
}

#[test]
fn only_a_block_can_be_lifted() {
    let mut world = numbered();
    let ada = RevocationTarget::Subject(party("global", false));
    let hour = RevocationMode::Block(Ttl::from_seconds(3_600));
    let lifts = |world: &World| {
        let keys = seal_keys(&world.policy);
        let made = order(&world.policy, &keys, ada, RevocationMode::Lift, world.now);
        let made: Vec<Revoke> = made.unwrap();
        assert!(made.iter().all(Revoke::is_lift));
        let ends = made.into_iter().filter_map(|lift| world.revocations.lift(lift, world.now));
        ends.map(|lift| lift.expires_at.seconds()).max()
    };
    assert_eq!(lifts(&world), None);
    let month = RevocationMode::Block(Ttl::from_seconds(30 * 86_400));
    // A lift is kept for an hour at least, and for as long as the block.
    for (measure, at, expected) in [
        (RevocationMode::Cutoff, NOW, None),
        (hour, NOW - 60, Some(NOW + 3_600)),
        (hour, NOW - 3_600, None),
        (month, NOW - 60, Some(NOW - 60 + 30 * 86_400)),
    ] {
        world.revocations = agreed(&world, ada, measure, at);
        assert_eq!(lifts(&world), expected, "{measure:?}");
    }
    let other =
        RevocationTarget::Subject(RevokedParty { value: "grace", ..party("global", false) });
    world.revocations = agreed(&world, other, hour, NOW);
    assert_eq!(lifts(&world), None);
}

#[test]
fn a_block_can_be_lifted_after_the_region_has_made_new_digest_keys() {
    let mut world = numbered();
    let ada = RevocationTarget::Subject(party("global", false));
    let hour = RevocationMode::Block(Ttl::from_seconds(3_600));
    world.revocations = agreed(&world, ada, hour, NOW);
    // The first key is the one of the block.
    let keys = [4, 14, 24].map(|byte| DigestKey::new(&[byte; 32]));
    let digest = Versions::new((1..).filter_map(KeyVersion::new).zip(keys).collect()).unwrap();
    let keys = SealKeys { digest, ..seal_keys(&world.policy) };
    let lifts = order(&world.policy, &keys, ada, RevocationMode::Lift, world.now).unwrap();
    assert!(lifts.into_iter().any(|lift| world.revocations.lift(lift, world.now).is_some()));
}
