//! Tests what a region concludes from the tokens that its machines have got from a transmitter.

use exequatur_core::time::UnixTime;
use exequatur_exchange::signals::{Contacts, Protocol, all_streams};
use serde_json::json;

use super::world::{GLOBAL, NOW, World};

fn world() -> World {
    let preset = "preset = \"keycloak\"";
    World::edited(preset, &format!("{preset}\nsecurity_events.audience = [\"stream\"]"))
}

/// Returns the contacts of a machine that has got one event of this age, or a notice of this status.
fn heard(world: &World, (what, age): (&str, u64)) -> Contacts {
    let kind = match what {
        "logout" => "caep/event-type/session-revoked",
        "verification" => "ssf/event-type/verification",
        _ => "ssf/event-type/stream-updated",
    };
    let payload = json!({
        "jti": "1", "iat": NOW - age, "sub_id": {"format": "iss_sub", "iss": GLOBAL, "sub": "ada"},
        "events": { format!("https://schemas.openid.net/secevent/{kind}"): {"status": what} },
    });
    let stream = all_streams(&world.policy).next().unwrap();
    let signal =
        stream.read(Protocol::SecurityEvent, payload.as_object().unwrap(), world.now.into());
    let mut contacts = Contacts::default();
    contacts.note_signal(&signal.unwrap(), world.now);
    contacts
}

#[test]
fn the_latest_word_about_a_stream_counts_at_whichever_machine_it_arrives() {
    let world = world();
    let paused = ("paused", 10);
    for (other, is_paused) in [
        (("enabled", 11), true),
        (("enabled", 10), true),
        (("enabled", 9), false),
        (("logout", 10), true),
        (("logout", 9), false),
        (("verification", 0), true),
    ] {
        for [first, second] in [[paused, other], [other, paused]] {
            let mut contacts = heard(&world, first);
            let note = json!(heard(&world, second));
            contacts.merge(serde_json::from_value(note).unwrap(), world.now);
            let warnings = contacts.warnings(&world.policy, world.now).concat();
            assert_eq!(warnings.contains("is paused"), is_paused, "{first:?} {second:?}");
        }
    }
}

#[test]
fn a_stream_that_never_began_is_silent_after_a_day_whatever_restarts() {
    let world = world();
    let mut saved = Contacts::default();
    saved.expect_streams(&world.policy, world.now);
    for (seconds, warnings) in [(86_400, 0), (86_401, 1)] {
        let now = UnixTime::from_seconds(NOW + seconds);
        let mut restarted = Contacts::default();
        restarted.expect_streams(&world.policy, now);
        restarted.merge(saved.clone(), now);
        assert_eq!(restarted.warnings(&world.policy, now).len(), warnings);
    }
}
