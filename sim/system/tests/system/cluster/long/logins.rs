//! Logins that a region keeps (RFC 6749 section 6): each refresh token is good once, and one that comes again when
//! its answer must have been received ends the login (RFC 9700 section 4.14.2).

use exequatur_lab::cluster::{
    TestLab,
    http::{Answer, refresh_of},
};
use exequatur_platform::failpoints::USED_LONG_AGO;

use super::super::revocation::{TrackedToken, World};

const HOME: usize = 0;

/// Lets the client of a region continue logins.
pub(super) fn keep(lab: &TestLab, node: usize) {
    let after = "acts_as      = \"subject\"\n";
    lab.edit(node, |text| {
        assert!(text.contains(after), "{text}");
        text.replacen(after, &format!("{after}refresh_for  = \"8h\"\n"), 1)
    });
}

fn refresh(world: &World, token: &str) -> Answer {
    let form = refresh_of(token);
    world.ask_until(HOME, "/token", &form, |reply| reply.status != 503)
}

fn next(world: &World, token: &str) -> (TrackedToken, String) {
    let reply = refresh(world, token);
    assert_eq!(reply.status, 200, "{reply:?}");
    let text = |name: &str| reply.json[name].as_str().unwrap().to_owned();
    (World::issued(&text("access_token")), text("refresh_token"))
}

#[test]
fn refresh_token_reuse_ends_the_login() {
    let mut world = World::form_after(|lab| keep(lab, HOME));
    let (first, token) = world.exchange_and_keep(HOME, "ada");
    let (other, others) = world.exchange_and_keep(HOME, "ada");
    let (second, newer) = next(&world, &token);
    assert_eq!(next(&world, &token).1, newer);
    // A client that did not receive the answer repeats the request, possibly several times at once.
    let again: Vec<(TrackedToken, String)> = std::thread::scope(|scope| {
        let asked: Vec<_> = (0..4).map(|_| scope.spawn(|| next(&world, &newer))).collect();
        asked.into_iter().map(|asked| asked.join().unwrap()).collect()
    });
    let newest = &again[0].1;
    assert!(again.iter().all(|(token, next)| next == newest && world.is_active(HOME, token)));
    let third = &again[0].0;
    assert!([&first, &second, third].iter().all(|token| world.is_active(HOME, token)));

    // Its successor was used, so the client has received it.
    assert_reused(&world, &token);
    assert!([&first, &second, third].iter().all(|token| !world.is_active(HOME, token)));
    let ended = refresh(&world, newest);
    assert_eq!((ended.status, ended.error_id()), (400, "refresh_token_unacceptable"));
    assert!(world.is_active(HOME, &other), "another login of hers stays valid");
    next(&world, &others);

    world.lab.stop(HOME);
    world.lab.run_with(HOME, &[("FAILPOINTS", &format!("{USED_LONG_AGO}=return"))]);
    world.lab.start(HOME);
    assert_reused(&world, &others);
    assert!(!world.is_active(HOME, &other));
    world.lab.finish();
}

fn assert_reused(world: &World, token: &str) {
    let stolen = refresh(world, token);
    assert_eq!((stolen.status, stolen.error_id()), (400, "refresh_token_reused"));
}
