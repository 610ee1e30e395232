//! A transmitter tells one region that an account is disabled or enabled.

use exequatur_lab::{
    cluster::{
        TestLab,
        http::{Answer, wall_seconds},
        wait_for, wait_until,
    },
    harness::files::REGIONS,
};
use exequatur_testkit::request::OAuthRequest;
use serde_json::{Value, json};

use super::{
    logout::forward,
    revocation::{OF_PERSON, World},
};

/// Returns a region's file with `security_events`.
pub(super) fn with_transmitter(text: &str, forward: bool) -> String {
    let table = format!("{{ audience = [\"stream\"], typ_optional = true, forward = {forward} }}");
    text.replacen("\n[[claim]]", &format!("security_events = {table}\n\n[[claim]]"), 1)
}

fn configure(lab: &TestLab) {
    forward(lab);
    (0..2).for_each(|node| lab.edit(node, |text| with_transmitter(text, true)));
}

/// Returns an event about the account of a person, which is `age` seconds old.
pub(super) fn account_event(world: &World, change: &str, person: &str, age: u64) -> String {
    let claims = world.claims(person, REGIONS[1].name, 0);
    world.sign(&json!({
        "iss": claims["iss"], "aud": "stream", "iat": wall_seconds() - age, "jti": format!("{person} {age}"),
        "sub_id": {"format": "iss_sub", "iss": claims["iss"], "sub": claims["sub"]},
        "events": {format!("https://schemas.openid.net/secevent/risc/event-type/account-{change}"): {}},
    }))
}

pub(super) fn push(world: &World, node: usize, event: &str) -> Answer {
    let request = OAuthRequest::new("/events").content_type(Some("application/secevent+jwt"));
    request.raw(event).http().send(world.lab.sites[node].public())
}

fn deliver(world: &World, change: &str, age: u64) {
    let event = account_event(world, change, "ada", age);
    wait_until("an acknowledgement", || push(world, 0, &event).status == 202);
}

fn is_blocked(world: &World, node: usize) -> bool {
    let answer = || Some(world.try_exchange(node, "ada", 0)).filter(|answer| answer.status != 503);
    wait_for("a final answer", answer).status != 200
}

fn last_heard(world: &World, node: usize) -> Value {
    let status = world.lab.sites[node].exequatur(&["status", "--output", "json"]);
    serde_json::from_str::<Value>(&status.out).unwrap()["transmitters"][0]["last_heard"].take()
}

#[test]
fn provider_and_operator_lift_only_their_own_blocks() {
    let world = World::form_after(configure);
    let operate = |words: &[&str]| {
        world.operate(1, "ada", &[&words[..1], &OF_PERSON[1..], &words[1..]].concat())
    };
    let shown = || world.lab.sites[1].exequatur(&["revoke", "show"]).out;
    let issued = world.exchange(1, "ada");
    assert_eq!(last_heard(&world, 1), Value::Null);
    deliver(&world, "disabled", 4_000);
    assert!(!world.is_active(1, &issued) && is_blocked(&world, 1), "the home region was told");
    assert!(last_heard(&world, 1).is_u64());
    assert!(operate(&["lift"]).err.contains("--origin"));
    assert!(shown().contains("1 block of accounts"), "{}", shown());
    let checked = wait_for("a fresh view", || {
        Some(operate(&["check"])).filter(|checked| checked.code != Some(2))
    });
    assert!(checked.out.contains("provider `global`, with `account-disabled`"), "{checked:?}");
    checked.refused(4);
    operate(&["lift", "--origin", "provider"]);
    wait_until("the operator's release", || !is_blocked(&world, 1));

    operate(&["subject", "--mode", "block", "--for", "1d"]);
    deliver(&world, "disabled", 3_000);
    deliver(&world, "enabled", 2_000);
    assert!(is_blocked(&world, 1));
    assert!(shown().contains("is blocked until") && !shown().contains("accounts"), "{}", shown());
    world.lab.finish();
}

mod long {
    use exequatur_lab::{cluster::Plan, postgres::PostgresServer};

    use super::*;

    #[test]
    fn without_the_database_an_account_is_blocked_but_not_released() {
        let server = PostgresServer::start_primary().unwrap();
        let configure = |lab: &TestLab| lab.edit(0, |text| with_transmitter(text, false));
        let world = World::start(Plan::DRIVEN, Some(&server.url()), configure);
        let issued = world.exchange(0, "ada");
        server.crash().unwrap();
        deliver(&world, "disabled", 4_000);
        assert!(!world.is_active(0, &issued));
        let enabled = account_event(&world, "enabled", "ada", 3_000);
        assert_eq!(push(&world, 0, &enabled).error_id(), "audit_unavailable");
        server.start().unwrap();
        wait_until("the record of the block", || {
            server
                .audit_records()
                .unwrap()
                .iter()
                .any(|record| record["signal"] == "account-disabled")
        });
        assert!(is_blocked(&world, 0));
        deliver(&world, "enabled", 3_000);
        assert!(!is_blocked(&world, 0));
        world.lab.finish();
    }

    #[test]
    fn without_a_quorum_a_block_holds_and_a_release_waits() {
        let mut world = World::form_after(|lab| lab.edit(0, |text| with_transmitter(text, false)));
        let issued = world.exchange(0, "ada");
        (1..3).for_each(|node| world.lab.kill(node));
        let disabled = account_event(&world, "disabled", "ada", 4_000);
        for _ in 0..2 {
            assert_eq!(push(&world, 0, &disabled).error(), (503, "revocation_pending".to_owned()));
        }
        assert!(!world.is_active(0, &issued));
        let enabled = account_event(&world, "enabled", "ada", 3_000);
        for _ in 0..2 {
            assert_eq!(push(&world, 0, &enabled).error_id(), "release_pending");
        }
        assert_ne!(world.try_exchange(0, "ada", 0).status, 200);
        world.lab.kill(0);
        (0..3).for_each(|node| world.lab.start(node));
        wait_until("the stored release", || !is_blocked(&world, 0));
        assert!(!world.is_active(0, &issued));
        wait_until("the contact from before the restart", || last_heard(&world, 0).is_u64());
        assert_eq!(push(&world, 0, &enabled).status, 202);
        assert_eq!(push(&world, 0, &disabled).status, 202);
        world.lab.finish();
    }

    #[test]
    fn an_event_is_not_acknowledged_until_the_home_region_has_it() {
        let mut world = World::form_after(configure);
        let issued = world.exchange(1, "ada");
        world.lab.kill(1);
        let event = account_event(&world, "purged", "ada", 0);
        assert_eq!(push(&world, 0, &event).error(), (503, "logout_not_forwarded".to_owned()));
        world.lab.start(1);
        world.lab.settle();
        wait_until("an acknowledgement", || push(&world, 0, &event).status == 202);
        assert!(!world.is_active(1, &issued));
        world.lab.finish();
    }
}
