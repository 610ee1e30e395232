//! `node/docs/failover-proxy.md`: the exported file in real nginx follows a region to its stand-in
//! and back.

use std::{fs, net::SocketAddr, process::Command};

use exequatur_dev::kit;
use exequatur_lab::{
    cluster::http::post,
    harness::{process::require, proxy::replaced},
    recipe::{FailoverProxy, SYSTEM_AUTHORITIES, nginx_including, part, read_page},
};
use exequatur_platform::net::loopback::free_port;
use exequatur_testkit::{
    http::{HttpRequest, basic},
    jwt::payload_of,
    wait::retry,
};
use serde_json::Value;

use super::{
    super::super::stand_in::prepare, Answer, CLIENT, HOME, Plan, REGIONS, Region, SECRET, World,
    wait_until,
};

const STAND_IN: usize = 1;
const RESOURCE: &str = "https://api.eu-central.example/orders";
const OPTION: &str = "--send-secrets-to-stand-in";

/// Returns the commands of the page's block with this title.
fn commands(title: &str) -> String {
    let page = require(read_page("failover-proxy.md"));
    let block = require(part(&page, &format!("# {title}\n"), "```"));
    block.trim_end_matches(['`', '\n', ' ']).to_owned()
}

/// Repeats a request until a region has decided.
fn decided(send: impl Fn() -> Answer) -> Answer {
    retry("a decision", || {
        let answer = send();
        if answer.status == 503 { Err(Box::new(answer)) } else { Ok(answer) }
    })
}

fn ask_for_token(proxy: SocketAddr) -> Answer {
    post(proxy, "/token", &[("grant_type", "client_credentials"), ("resource", RESOURCE)]).unwrap()
}

/// Returns a token and its lifetime in seconds.
fn token(proxy: SocketAddr) -> (String, u64) {
    let token = decided(|| ask_for_token(proxy)).member("access_token").to_owned();
    let [issued, expires] = ["iat", "exp"].map(|name| payload_of(&token)[name].as_u64().unwrap());
    (token, expires - issued)
}

/// Returns `active` of `/introspect`, and the status of `/verify` in both of its forms.
fn verdicts(proxy: SocketAddr, token: &str) -> (Option<bool>, u16) {
    let introspected = decided(|| post(proxy, "/introspect", &[("token", token)]).unwrap());
    let status = |method: &str, target: &str| {
        let question = HttpRequest::new(method, target)
            .header("Exequatur-Authorization", &basic(CLIENT, SECRET))
            .header("Authorization", &format!("Bearer {token}"));
        decided(|| question.send(proxy)).status
    };
    let by_query = status("GET", &format!("/verify?resource={RESOURCE}"));
    let by_path =
        status("PUT", &format!("/verify/resource={}/../a?b", RESOURCE.replace('/', "%2F")));
    // The region may have come back between the two questions. No test expects status 0.
    (introspected.json["active"].as_bool(), if by_path == by_query { by_query } else { 0 })
}

#[test]
fn exported_file_follows_a_lost_region_and_returns() {
    let accepted = (Some(true), 200);
    let refused = (Some(false), 401);
    let mut world = World::form_with(Plan::TLS, |lab| {
        prepare(lab);
        lab.edit(HOME, |text| text.replacen("[[resource]]\n", "[[resource]]\nttl = \"1h\"\n", 1));
    });
    world.wait_for_status("us-east is ready to stand in");
    let home = REGIONS[HOME].name;
    let [own, other] = [HOME, STAND_IN].map(|node| Region::at(&world.lab, node));

    // One nginx has the file of the page, and one that sends no secrets.
    let [proxy, cautious, of_kit] = [(); 3].map(|()| free_port().unwrap());
    let directory = tempfile::tempdir().unwrap();
    let site = &world.lab.sites[HOME];
    let files = [(proxy, OPTION), (cautious, "")].map(|(address, option)| {
        let options = format!("{option} --listen {address} --ca-file {}", own.authority);
        site.shell(&replaced(&commands("export.sh"), &[(OPTION, options)])).done();
        let file = directory.path().join(format!("{}.conf", address.port()));
        fs::copy(site.path("exequatur.conf"), &file).unwrap();
        file
    });
    let mut command = require(nginx_including(directory.path(), &files));
    let mut nginx = require(kit::Process::start(&mut command, &directory.path().join("log")));
    require(nginx.wait_until_listening(proxy));
    // This one trusts the authorities of the system, which have not certified the regions.
    let elsewhere = tempfile::tempdir().unwrap();
    let distrusting = FailoverProxy {
        listen: of_kit,
        directory: elsewhere.path().to_owned(),
        authority: Some(SYSTEM_AUTHORITIES.into()),
        routes: Vec::new(),
    };
    let distrusting = require(distrusting.start(&site.node));
    assert_eq!(ask_for_token(of_kit).status, 503);
    assert!(distrusting.log().contains("certificate verify error"), "{}", distrusting.log());

    fs::write(directory.path().join("client.curl"), format!("user = \"{CLIENT}:{SECRET}\"\n"))
        .unwrap();
    let real =
        [("127.0.0.1:8480", proxy.to_string()), ("https://api.eu.example/orders", RESOURCE.into())];
    let script = replaced(&commands("check.sh"), &real);
    let check = |issuer: &str| {
        retry("the check of the page", || {
            let mut shell = Command::new("/bin/sh");
            let said = require(kit::output(shell.args(["-c", &script]).current_dir(&directory)));
            let answer: Value = serde_json::from_str(&said.out).unwrap_or_default();
            if answer["active"] == true && answer["iss"] == issuer { Ok(()) } else { Err(said) }
        });
    };
    check(&own.issuer);
    let (before, lifetime) = token(cautious);
    assert_eq!((verdicts(proxy, &before), lifetime), (accepted, 3_600));

    world.lab.kill(HOME);
    let outage = post(proxy, "/introspect", &[("token", &before)]).unwrap();
    assert_eq!((outage.status, outage.member("error")), (503, "temporarily_unavailable"));
    assert!(outage.member("error_description").contains("no stand-in has said"), "{outage:?}");

    world.lab.sites[STAND_IN].exequatur(&["region", "evacuate", home]).done();
    check(&other.issuer);
    let (during, lifetime) = token(proxy);
    assert_eq!((verdicts(proxy, &during), lifetime), (accepted, 300));
    assert_eq!(verdicts(proxy, &before), refused);
    wait_until("the reason", || ask_for_token(cautious).body.contains(OPTION));

    // The region runs again, and leaves the stand-in's tokens to the stand-in while it is evacuated.
    world.lab.start(HOME);
    world.lab.settle();
    wait_until("the region's answer", || verdicts(proxy, &before) == accepted);
    assert_eq!(verdicts(proxy, &during), accepted);

    // The stand-in no longer serves, as before the loss. Its token has not expired.
    world.lab.sites[STAND_IN].exequatur(&["region", "return", home]).done();
    check(&own.issuer);
    assert_eq!(verdicts(proxy, &during), refused);

    let log = nginx.log();
    assert!([SECRET, &before, &during].iter().all(|secret| !log.contains(*secret)), "{log}");
    world.lab.finish();
}
