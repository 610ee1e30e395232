//! Gateways between regions: a route to a service abroad, and a user at another region's gateway.

use std::{fs, os::unix::fs::PermissionsExt as _};

use exequatur_lab::{
    cluster::{
        Plan, TestLab,
        http::{Answer, CLIENT, SECRET},
        wait_until,
    },
    harness::files::REGIONS,
};
use exequatur_testkit::jwt::payload_of;

use super::{
    super::revocation::{OF_PERSON, World},
    borders::open_the_border,
};

const HOME: usize = 0;
const ABROAD: usize = 1;
const THIRD: usize = 2;
const LOCAL: &str = "api.example/";
const BORDER: &str = "api.example/abroad/@us-east";

fn write_secret(lab: &TestLab, secret: &str) {
    let file = lab.sites[HOME].path("secrets/abroad");
    fs::create_dir_all(lab.sites[HOME].path("secrets")).unwrap();
    fs::write(&file, secret).unwrap();
    fs::set_permissions(file, fs::Permissions::from_mode(0o600)).unwrap();
}

/// Gives every region a route, and home one with a border. Only one other region may forward to home.
fn add_routes(lab: &TestLab) {
    let route = |node: usize| {
        let resource = format!("https://api.{}.example/orders", REGIONS[node].name);
        format!(
            "\n[[client.route]]\nhost = 'api.example'\nresource = '{resource}'\nexchange = true\n"
        )
    };
    for node in [HOME, ABROAD, THIRD] {
        lab.edit(node, |text| format!("{text}{}", route(node)));
    }
    let name = REGIONS[ABROAD].name;
    let gateway = format!(
        "[region]\ngateway = {{ address = 'https://home.api.example', forwarded_by = {{ {name} = '{}' }} }}",
        REGIONS[ABROAD].jurisdiction
    );
    let border =
        format!("border = {{ to = '{name}', purpose = 'support', secret_file = 'abroad' }}");
    lab.edit(HOME, |text| {
        let text = text.replacen("[region]", &gateway, 1);
        format!("{text}{}path = '/abroad/'\n{border}\n", route(ABROAD))
    });
    open_the_border(lab);
    write_secret(lab, SECRET);
}

fn form() -> World {
    World::form_with(Plan { reachable_issuers: true, ..Plan::PRODUCT }, add_routes)
}

impl World {
    fn resident(&self, person: &str) -> String {
        self.sign(&self.claims(person, REGIONS[HOME].name, 60))
    }

    /// Asks about a request until the answer has this status and error id.
    fn verdict(&self, node: usize, route: &str, token: &str, expected: (u16, &str)) -> Answer {
        let form = [("route", route), ("token", token)];
        self.ask_until(node, "/verify", &form, |answer| {
            (answer.status, answer.error_id()) == expected
        })
    }

    /// Returns the token that the service abroad gets.
    fn passes(&self, global: &str) -> String {
        let answer = self.verdict(HOME, BORDER, global, (200, ""));
        answer.header("authorization").strip_prefix("Bearer ").unwrap().to_owned()
    }
}

#[test]
fn a_service_abroad_gets_its_own_token_until_either_region_ends_it() {
    let world = form();
    let [ada, grace] = ["ada", "grace"].map(|person| world.resident(person));
    let token = world.passes(&ada);
    let claims = payload_of(&token);
    assert_eq!(claims["iss"], format!("http://{}", world.lab.sites[ABROAD].public()));
    assert_eq!(claims["authorization_details"][0]["purpose"], "support");
    assert_eq!(world.passes(&ada), token, "the token is cached");
    assert!(world.is_active(ABROAD, &World::issued(&token)));
    for regional in [token.clone(), world.exchange(HOME, "ada").token] {
        world.verdict(HOME, BORDER, &regional, (401, "access_token_invalid"));
    }

    assert_eq!(world.revoke_until_acknowledged(ABROAD, &token).status, 200);
    wait_until("a new token in place of the revoked one", || world.passes(&ada) != token);

    let block = [&OF_PERSON[..], &["--mode", "block", "--for", "1h"]].concat();
    world.operate(HOME, "ada", &block).done();
    world.verdict(HOME, BORDER, &ada, (403, "subject_blocked"));

    world.passes(&grace);
    let home = &world.lab.sites[HOME];
    home.exequatur(&["revoke", "border", "support-abroad"]).done();
    world.verdict(HOME, BORDER, &grace, (403, "border_suspended"));
    home.exequatur(&["revoke", "lift", "--border", "support-abroad"]).lifted();

    write_secret(&world.lab, "another secret");
    world.verdict(HOME, BORDER, &grace, (500, "border_misconfigured"));
    write_secret(&world.lab, SECRET);
    world.passes(&grace);

    // The receiver withdraws, while home has a token in its cache.
    world.lab.edit(ABROAD, |text| text.split_once("[[inbound_border]]").unwrap().0.to_owned());
    world.lab.apply(ABROAD);
    world.verdict(HOME, BORDER, &grace, (403, "border_not_allowed"));
    world.verdict(HOME, LOCAL, &grace, (200, ""));
    world.lab.finish();
}

#[test]
fn a_lost_or_blocking_receiver_ends_only_the_route_to_it() {
    let mut world = form();
    let [ada, grace] = ["ada", "grace"].map(|person| world.resident(person));
    world.passes(&ada);
    let block = ["revoke", "client", CLIENT, "--mode", "block", "--for", "1h"];
    world.lab.sites[ABROAD].exequatur(&block).done();
    // Each request has the record of a grant, so each needs that of its refusal, also beyond the limit.
    let refused = (0..8).map(|_| world.verdict(HOME, BORDER, &ada, (403, "border_refused")));
    let last = refused.collect::<Vec<_>>().pop().unwrap();
    let show = ["audit", "show", "--request-id", last.member("request_id")];
    let records = world.lab.sites[HOME].exequatur(&show).done();
    assert!(records.contains("border_refused"), "{records}");
    world.lab.kill(ABROAD);
    world.verdict(HOME, BORDER, &grace, (503, "border_unavailable"));
    world.verdict(HOME, LOCAL, &grace, (200, ""));
    world.lab.start(ABROAD);
    world.lab.finish();
}

#[test]
fn only_a_region_that_home_names_learns_where_to_forward() {
    let world = form();
    let elsewhere = (403, "home_region_elsewhere");
    let home = |node, token: &str| {
        world.verdict(node, LOCAL, token, elsewhere).header("exequatur-home").to_owned()
    };
    let global = world.resident("ada");
    wait_until("the permission of home", || home(ABROAD, &global) == REGIONS[HOME].name);
    assert_eq!(home(ABROAD, &world.exchange(HOME, "ada").token), REGIONS[HOME].name);
    assert_eq!(home(THIRD, &global), "");
    let register = world.lab.sites[HOME].exequatur(&["region", "flows"]).done();
    let passage =
        format!("bodies and answers | gateway | {}, which forwards to", REGIONS[ABROAD].name);
    assert!(register.contains(&passage), "{register}");

    world.lab.edit(HOME, |text| text.replacen("\ngateway = {", "\n# gateway = {", 1));
    world.lab.apply(HOME);
    wait_until("the end of the permission", || home(ABROAD, &global).is_empty());
    world.lab.finish();
}
