//! A logout that the home region or its stand-in has acknowledged holds before, during and after a
//! failover.

use exequatur_lab::{
    cluster::{
        Plan, TestLab,
        http::{Answer, exchange_of, wall_seconds},
        wait_for, wait_until,
    },
    harness::{files::REGIONS, postgres::database},
    postgres::PostgresServer,
};
use exequatur_testkit::request::OAuthRequest;
use serde_json::json;

use super::{
    super::{
        logout::{logout, post_logout},
        revocation::{TrackedToken, World},
        security_events::{account_event, push, with_transmitter},
        stand_in,
    },
    borders::open_the_border,
    logins::keep,
};

const HOME: usize = 0;
const STAND_IN: usize = 1;
const THIRD: usize = 2;
const NAME: &str = REGIONS[HOME].name;

/// Names the stand-in, and lets both regions accept the same events.
fn prepare(lab: &TestLab) {
    stand_in::prepare(lab);
    let clients = "revocation_clients = [\"app\"], typ_optional";
    for node in [HOME, STAND_IN] {
        lab.edit(node, |text| with_transmitter(text, false).replace("typ_optional", clients));
    }
}

fn wait_for_copy(world: &World) {
    wait_until("the copy", || {
        world.ask_stand_in("edsger", NAME).error_id() == "stand_in_not_asked"
    });
}

fn log_out(world: &World, node: usize, person: &str) -> Answer {
    let named = json!({"sub": person, "sid": format!("session-of-{person}")});
    let token = logout(world, HOME, &named);
    world.ask_until(node, "/logout", &[("logout_token", &token)], |answer| answer.status != 503)
}

fn report_account(world: &World, node: usize, change: &str, person: &str, age: u64) {
    let event = account_event(world, change, person, age);
    wait_until("an acknowledged event", || push(world, node, &event).status == 202);
}

fn revoke_globally(world: &World, node: usize, person: &str) {
    let issuer = &world.claims(person, NAME, 0)["iss"];
    let now = wall_seconds();
    let claims = json!({"iss": issuer, "aud": "stream", "sub": "app", "jti": person, "iat": now, "exp": now + 900});
    let token = world.sign_as("global-token-revocation+jwt", &claims);
    let request = OAuthRequest::new("/global-token-revocation")
        .authorization(&format!("Bearer {token}"))
        .content_type(Some("application/json"))
        .raw(json!({"sub_id": {"format": "iss_sub", "iss": issuer, "sub": person}}).to_string());
    let send = || Some(request.http().send(world.lab.sites[node].public()));
    let answer = wait_for("a final answer", || send().filter(|answer| answer.status != 503));
    assert_eq!(answer.status, 204, "{answer:?}");
}

/// Returns the refusal of a login from before all logouts, or nothing if it gets a token.
fn refusal(world: &World, node: usize, person: &str) -> String {
    // The test may have run for minutes.
    let subject = world.sign(&world.claims(person, NAME, 3_000));
    let path = if node == HOME { "/token".to_owned() } else { format!("/for/{NAME}/token") };
    let form = exchange_of(&subject);
    world.ask_until(node, &path, &form, |answer| answer.status != 503).error_id().to_owned()
}

fn evacuate(world: &World) {
    wait_until("the stand-in", || {
        world.lab.sites[STAND_IN].exequatur(&["region", "evacuate", NAME]);
        world.ask_stand_in("edsger", NAME).status == 200
    });
}

fn bring_back(world: &World) {
    wait_until("the return", || {
        world.lab.sites[THIRD].exequatur(&["region", "return", NAME]);
        world.try_exchange(HOME, "edsger", 60).status == 200
    });
}

fn wait_until_ended(world: &World, node: usize, token: &TrackedToken) {
    wait_until("an inactive token", || !world.is_active(node, token));
}

#[test]
fn a_logout_between_the_loss_and_the_evacuation_holds_at_the_stand_in_and_after_the_return() {
    const ENDED: [&str; 3] = ["ada", "grace", "joan"];
    const REFUSALS: [&str; 3] = ["login_revoked", "subject_blocked", "login_revoked"];
    let mut world = World::form_with(Plan::PRODUCT, |lab| {
        prepare(lab);
        open_the_border(lab);
        keep(lab, HOME);
    });
    wait_for_copy(&world);
    let logins = ENDED.map(|person| world.exchange_and_keep(HOME, person));
    let abroad = ENDED.map(|person| World::issued(&world.cross(person).1));
    let kept = world.exchange(HOME, "edsger");
    report_account(&world, HOME, "disabled", "mary", 4_000);

    // The home region may fail at any moment, so the stand-in does not wait for its silence.
    report_account(&world, STAND_IN, "disabled", "barbara", 4_000);
    wait_until("the block at home", || refusal(&world, HOME, "barbara") == "subject_blocked");
    report_account(&world, STAND_IN, "enabled", "barbara", 3_500);
    wait_until("the release at home", || refusal(&world, HOME, "barbara").is_empty());

    world.lab.kill(HOME);
    world.lab.kill(STAND_IN);
    world.lab.start(STAND_IN);
    assert_eq!(log_out(&world, STAND_IN, "ada").status, 200);
    report_account(&world, STAND_IN, "disabled", "grace", 4_000);
    revoke_globally(&world, STAND_IN, "joan");
    let enabled = account_event(&world, "enabled", "mary", 3_500);
    wait_until("a saved release", || {
        push(&world, STAND_IN, &enabled).error_id() == "release_pending"
    });
    for token in &abroad {
        wait_until_ended(&world, STAND_IN, token);
    }

    evacuate(&world);
    assert_eq!(ENDED.map(|person| refusal(&world, STAND_IN, person)), REFUSALS);
    wait_until("the release that has waited", || refusal(&world, STAND_IN, "mary").is_empty());
    assert_eq!(push(&world, STAND_IN, &enabled).status, 202);

    // A region that is out of service still ends logins, also those at its stand-in.
    world.lab.start(HOME);
    let token = wait_for("a token of the stand-in", || {
        Some(world.ask_stand_in("mary", NAME)).filter(|answer| answer.status == 200)
    });
    assert_eq!(log_out(&world, HOME, "mary").status, 200);
    let path = format!("/for/{NAME}/introspect");
    let form = [("token", token.member("access_token"))];
    wait_until("the end of the stand-in's token", || {
        world.ask(STAND_IN, &path, &form).unwrap().json["active"] == false
    });

    bring_back(&world);
    assert_eq!(ENDED.map(|person| refusal(&world, HOME, person)), REFUSALS);
    for (token, refresh_token) in &logins {
        assert!(!world.is_active(HOME, token));
        let form = [("grant_type", "refresh_token"), ("refresh_token", refresh_token)];
        let answer = world.ask_until(HOME, "/token", &form, |answer| answer.status != 503);
        assert_eq!(answer.status, 400, "{answer:?}");
    }
    assert!(world.is_active(HOME, &kept));
    let show = ["audit", "show", "--event", "provider_revoked", "--output", "json"];
    let log = world.lab.sites[STAND_IN].exequatur(&show).done();
    assert!(log.contains(&format!("\"{NAME}\"")) && log.contains("\"home\""), "{log}");
    assert!(!log.contains("barbara"), "{log}");
    world.lab.finish();
}

#[test]
fn a_logout_that_one_machine_of_a_stand_in_acknowledges_holds_at_all_of_them() {
    const ENDED: [&str; 2] = ["ada", "grace"];
    // Only the first region can have several machines, so the two regions change their roles.
    const FIRST: usize = 0;
    const LOST: usize = 1;
    let name = REGIONS[LOST].name;
    let url = database("logouts_machines");
    let mut world = World::start(Plan::PRODUCT, Some(&url), |lab| lab.name_stand_in(LOST, FIRST));
    let second = world.lab.add_machine(&url);
    world.lab.start(second);
    let id = world.lab.sites[second].id().unwrap().to_owned();
    world.lab.status_when(LOST, "a learner", |status| status.learners.contains(&id));
    let path = format!("/for/{name}/token");
    let ask = |world: &World, machine: usize, person: &str| {
        let subject = world.sign(&world.claims(person, name, 3_000));
        let is_final =
            |answer: &Answer| answer.status != 503 || answer.error_id() == "stand_in_not_asked";
        world.ask_until(machine, &path, &exchange_of(&subject), is_final)
    };
    wait_until("the copy", || ask(&world, FIRST, "edsger").error_id() == "stand_in_not_asked");
    let issued = ENDED.map(|person| world.exchange(LOST, person));
    let kept = world.exchange(LOST, "edsger");

    // The second machine starts after the loss, so only the database can give it the copy.
    world.lab.kill(second);
    world.lab.kill(LOST);
    world.lab.start(second);
    let send = |machine: usize, token: &str| {
        let form = [("logout_token", token)];
        world.ask_until(machine, "/logout", &form, |answer| answer.status != 503).status
    };
    let tokens = ENDED.map(|person| {
        let named = json!({"sub": person, "sid": format!("session-of-{person}"), "jti": person});
        logout(&world, LOST, &named)
    });
    assert_eq!(send(second, &tokens[0]), 200);
    assert_eq!(send(FIRST, &tokens[1]), 200);
    assert_eq!(send(second, &tokens[1]), 200, "a repetition at another machine");

    wait_until("the stand-in", || {
        world.lab.sites[FIRST].exequatur(&["region", "evacuate", name]);
        ask(&world, FIRST, "edsger").status == 200
    });
    for machine in [FIRST, second] {
        wait_until("a token of the stand-in", || ask(&world, machine, "edsger").status == 200);
        for person in ENDED {
            assert_eq!(ask(&world, machine, person).error_id(), "login_revoked");
        }
    }

    world.lab.start(LOST);
    wait_until("the return", || {
        world.lab.sites[THIRD].exequatur(&["region", "return", name]);
        world.try_exchange(LOST, "edsger", 60).status == 200
    });
    for token in &issued {
        assert!(!world.is_active(LOST, token));
    }
    assert!(world.is_active(LOST, &kept));
}

#[test]
fn the_status_of_a_stand_in_shows_what_it_has_heard_for_the_home_region() {
    let world = World::form_with(Plan::PRODUCT, prepare);
    wait_for_copy(&world);
    let wait_for_line = |channel: &str, heard: &str| {
        let start = format!("as a stand-in for `{NAME}`: {channel} of ");
        wait_until(heard, || {
            let status = world.lab.sites[STAND_IN].exequatur(&["status"]).out;
            status.lines().any(|line| line.starts_with(&start) && line.contains(heard))
        });
    };
    assert_eq!(log_out(&world, HOME, "ada").status, 200);
    wait_for_line("logouts", "not heard yet");
    assert_eq!(log_out(&world, STAND_IN, "grace").status, 200);
    wait_for_line("logouts", "last heard at");
    wait_for_line("security events", "not heard yet");
    report_account(&world, STAND_IN, "disabled", "mary", 60);
    wait_for_line("security events", "last heard at");
    world.lab.finish();
}

#[test]
fn a_stand_in_with_an_outdated_copy_applies_logouts() {
    let mut world = World::form_with(Plan::PRODUCT, prepare);
    wait_for_copy(&world);
    let issued = world.exchange(HOME, "ada");
    world.lab.stop(STAND_IN);
    world.lab.edit(HOME, |text| text.replace(", \"client-credentials\"]", "]"));
    world.lab.apply(HOME);
    wait_until("the announcement", || {
        !world.lab.sites[HOME].exequatur(&["apply"]).err.contains("the ledger")
    });
    world.lab.kill(HOME);
    world.lab.start(STAND_IN);
    wait_until("an outdated copy", || {
        world.ask_stand_in("edsger", NAME).error_id() == "stand_in_outdated"
    });
    assert_eq!(log_out(&world, STAND_IN, "ada").status, 200);
    world.lab.start(HOME);
    wait_until_ended(&world, HOME, &issued);
    world.lab.finish();
}

#[test]
fn a_stand_in_ends_tokens_of_a_new_digest_key_once_apply_has_confirmed_its_copy() {
    let mut world = World::form_with(Plan::PRODUCT, prepare);
    wait_for_copy(&world);
    let earlier = world.exchange(HOME, "ada");
    world.lab.sites[HOME].exequatur(&["keys", "rotate", "digest"]).done();
    world.lab.stop(HOME);
    world.lab.start(HOME);
    wait_until("the new key at the stand-in", || {
        world.lab.sites[HOME].exequatur(&["apply", "--yes"]).out.contains("us-east has its copy")
    });
    let later = world.exchange(HOME, "ada");
    let kept = world.exchange(HOME, "edsger");
    assert_eq!(log_out(&world, STAND_IN, "ada").status, 200);
    wait_until_ended(&world, HOME, &earlier);
    wait_until_ended(&world, HOME, &later);
    assert!(world.is_active(HOME, &kept));
    world.lab.finish();
}

#[test]
fn a_logout_is_not_acknowledged_while_a_stand_in_could_miss_it() {
    let mut world = World::form_with(Plan::PRODUCT, prepare);
    wait_for_copy(&world);
    let issued = world.exchange(HOME, "ada");
    world.lab.kill(STAND_IN);
    world.lab.kill(THIRD);
    let token = logout(&world, HOME, &json!({}));
    for _ in 0..2 {
        let answer = world.ask(HOME, "/logout", &[("logout_token", &token)]).unwrap();
        assert_eq!(answer.error(), (503, "revocation_pending".to_owned()));
    }
    assert!(!world.is_active(HOME, &issued), "it is in force in the region");
    world.lab.start(STAND_IN);
    world.lab.start(THIRD);
    assert_eq!(post_logout(&world, &token).status, 200);
    world.lab.kill(HOME);
    evacuate(&world);
    assert_eq!(refusal(&world, STAND_IN, "ada"), "login_revoked");
    world.lab.start(HOME);
    world.lab.settle();
    world.lab.finish();
}

#[test]
fn a_logout_at_a_region_without_its_database_ends_tokens_abroad() {
    let server = PostgresServer::start_primary().unwrap();
    let world = World::start(Plan::PRODUCT, Some(&server.url()), open_the_border);
    let [ended, kept] = ["ada", "grace"].map(|person| World::issued(&world.cross(person).1));
    server.crash().unwrap();
    // Without the database, a repetition of the same token is refused.
    let mut attempts = 0..;
    wait_until("an acknowledgement", || {
        let token =
            logout(&world, HOME, &json!({"jti": attempts.next().map(|n: u32| n.to_string())}));
        post_logout(&world, &token).status == 200
    });
    wait_until_ended(&world, STAND_IN, &ended);
    assert!(world.is_active(STAND_IN, &kept));
    server.start().unwrap();
    world.exchange(HOME, "grace");
    world.lab.finish();
}
