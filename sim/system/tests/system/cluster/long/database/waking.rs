//! A machine wakes from a pause in which its region has revoked tokens. Requests wait in its sockets.

use std::{
    io::{Read as _, Write as _},
    net::TcpStream,
};

use exequatur_lab::{
    cluster::{
        http::{Answer, CLIENT, SECRET, exchange_of, form_request, wall_seconds},
        wait_until,
    },
    harness::{files::REGIONS, postgres::database},
    postgres::PostgresServer,
};
use exequatur_testkit::{
    http::{HttpRequest, basic},
    wait::PATIENCE,
};

use super::super::super::revocation::{OF_PERSON, TrackedToken, World};

/// The number of times that each request waits for the machine.
const COPIES: usize = 10;

/// Starts a region of three machines that all vote and issue.
pub(super) fn three_machines(urls: [&str; 3]) -> World {
    let mut world = World::single_region(urls[0]);
    world.lab.start(0);
    world.exchange(0, "first");
    for url in &urls[1..] {
        let machine = world.lab.add_machine(url);
        world.lab.start(machine);
    }
    for machine in 0..3 {
        world.lab.status_when(machine, "three voters", |status| status.voters.len() == 3);
        world.exchange(machine, "first");
    }
    world
}

/// Returns a gateway's question about a token.
fn verification(token: &str) -> HttpRequest {
    let resource = format!("https://api.{}.example/orders", REGIONS[0].name);
    HttpRequest::new("GET", &format!("/verify?resource={resource}"))
        .header("Exequatur-Authorization", &basic(CLIENT, SECRET))
        .header("Authorization", &format!("Bearer {token}"))
}

/// A request that a paused machine has not read yet.
struct QueuedRequest(TcpStream);

impl QueuedRequest {
    fn send(world: &World, machine: usize, request: &HttpRequest) -> Self {
        let mut stream = TcpStream::connect(world.lab.sites[machine].public()).unwrap();
        stream.set_read_timeout(Some(PATIENCE)).unwrap();
        stream.write_all(&[request.head().as_bytes(), &request.body].concat()).unwrap();
        Self(stream)
    }

    fn answer(mut self) -> Answer {
        let mut bytes = Vec::new();
        self.0.read_to_end(&mut bytes).unwrap();
        Answer::read(&bytes).unwrap()
    }
}

/// Wakes a machine that was paused at `paused_at` after more than `seconds`, and checks that it
/// accepts `revoked` in no answer. `login` is a global token that must get no token.
fn wake(
    world: &mut World,
    machine: usize,
    (paused_at, seconds): (u64, u64),
    revoked: &TrackedToken,
    login: Option<&str>,
) {
    let introspection = form_request("/introspect", &[("token", &revoked.token)]);
    let exchange = login.map(|login| form_request("/token", &exchange_of(login)));
    let requests = [introspection, verification(&revoked.token)].into_iter().chain(exchange);
    wait_until("the end of the pause", || wall_seconds() > paused_at + seconds);
    let queued: Vec<QueuedRequest> = requests
        .flat_map(|request| std::iter::repeat_n(request, COPIES))
        .map(|request| QueuedRequest::send(world, machine, &request))
        .collect();
    world.lab.node(machine).resume();
    for answer in queued.into_iter().map(QueuedRequest::answer) {
        let is_refused = [400, 401, 503].contains(&answer.status);
        assert!(is_refused || answer.json["active"] == false, "after {seconds} s: {answer:?}");
    }
    assert!(!world.is_active(machine, revoked));
}

#[test]
fn resumed_machine_refuses_tokens_revoked_during_its_pause() {
    let url = database("waking");
    let mut world = three_machines([&url; 3]);
    for (seconds, leads) in [(2, false), (3, true), (4, false), (12, false), (12, true)] {
        let leader = world.lab.leader();
        let paused = if leads { leader } else { world.lab.others(leader)[0] };
        let awake = world.lab.others(paused)[0];
        let person = format!("person-{seconds}-{leads}");
        let login = world.sign(&world.claims(&person, REGIONS[0].name, 60));
        let issued = world.exchange_token(paused, &login);
        world.lab.node(paused).pause();
        let paused_at = wall_seconds();
        let site = &world.lab.sites[awake];
        std::fs::write(site.path("value"), &person).unwrap();
        let command = [&["revoke"][..], &OF_PERSON].concat();
        wait_until("an agreed revocation", || site.exequatur(&command).code == Some(0));
        wake(&mut world, paused, (paused_at, seconds), &issued, Some(&login));

        // A list that is as recent as the revocation contains it.
        let (claims, is_marked) = world.listed(paused, issued.status).unwrap();
        assert!(is_marked || claims["as_of"].as_u64().unwrap() <= paused_at, "{claims}");
        wait_until("a list with the revocation", || world.is_listed(paused, issued.status));
    }
    world.lab.finish();
}

/// The machine that wakes completes the quorum, so only the database has the revocation.
#[test]
fn resumed_machine_reads_pending_revocations() {
    let url = database("pending");
    let mut world = three_machines([&url; 3]);
    let issued = [world.exchange(0, "ada"), world.exchange(0, "grace")];
    world.lab.kill(2);
    for (seconds, issued) in [2, 12].into_iter().zip(&issued) {
        assert!(world.is_active(0, issued));
        world.lab.node(0).pause();
        let paused_at = wall_seconds();
        let form = [("token", issued.token.as_str())];
        world.ask_until(1, "/revoke", &form, |answer| answer.error_id() == "revocation_pending");
        wake(&mut world, 0, (paused_at, seconds), issued, None);
    }
}

#[test]
fn a_machine_that_wakes_without_the_database_answers_by_the_ledger() {
    let server = PostgresServer::start_primary().unwrap();
    let mut world = three_machines([&server.url(); 3]);
    let [kept, revoked @ ..] = ["ada", "grace", "joan"].map(|person| world.exchange(0, person));
    server.crash().unwrap();
    for (seconds, revoked) in [2, 12].into_iter().zip(&revoked) {
        let leader = world.lab.leader();
        let paused = world.lab.others(leader)[0];
        world.lab.node(paused).pause();
        let paused_at = wall_seconds();
        assert_eq!(world.revoke_until_acknowledged(leader, &revoked.token).status, 200);
        wake(&mut world, paused, (paused_at, seconds), revoked, None);
        assert!(world.is_active(paused, &kept));
        wait_until("a list with the revocation", || world.is_listed(paused, revoked.status));
    }
}
