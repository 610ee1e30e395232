//! A region joins a federation by an invite and a request. What does not fit is refused.

use std::{fs, path::Path, process::Command};

use exequatur_lab::harness::{
    cli::{
        Answer, exequatur,
        region::{Region, answers},
    },
    postgres::relayed_database,
    process::Process,
    region::REGION,
    site,
};
use exequatur_ledger::membership::RegionInvite;
use exequatur_platform::net::loopback::free_port;
use exequatur_testkit::{
    certificate::Authority,
    wait::{wait_for, wait_until},
};
use serde_json::Value;

const ISSUER: &str = "http://127.0.0.1:18443";
/// A provider that no other region has, before the first one of a file.
const OWN_PROVIDER: &str = "[[provider]]\nname = 'own'\npreset = 'keycloak'\nissuer = 'https://own.example'\n\
                            audience = ['exequatur']\n\n[[provider]]";

/// Starts a region without a peer port, and gives it one while it runs.
fn first(url: &str) -> (Region, Process) {
    let text = REGION.replace("sqlite:region.db", url);
    let region = Region::with(&text);
    region.run(&["init"]).done();
    let node = region.serve();
    assert!(invite(&region, "us-east", ISSUER, &[]).failed(3).contains("set `listen.peer`"));
    let peer = free_port().unwrap();
    region.file("region.toml", &text.replace("[listen]", &format!("[listen]\npeer = \"{peer}\"")));
    let said = region.run(&["apply", "--yes"]).done();
    assert!(
        said.contains(&format!("accept other nodes at {peer}")) && !said.contains("need a restart"),
        "{said}"
    );
    (region, node)
}

/// Invites a region with these arguments.
fn invite(from: &Region, name: &str, issuer: &str, more: &[&str]) -> Answer {
    let to = from.path(&format!("{name}.invite"));
    fs::remove_file(&to).ok();
    let region = ["region", "invite", name, "--jurisdiction", "US", "--issuer", issuer];
    from.run(&[&region[..], &["--to", to.to_str().unwrap()], more].concat())
}

/// Writes the file of an invited region, with free ports and this change.
fn invited(invite: &Path, change: impl Fn(String) -> String) -> Region {
    let region = Region::new();
    fs::remove_file(region.path("region.toml")).unwrap();
    let invite = invite.to_str().unwrap();
    let to = region.path("");
    exequatur(["config", "new", "--invite", invite, "--to", to.to_str().unwrap()]).done();
    let is_port =
        |line: &&str| ["public", "operations", "peer"].iter().any(|key| line.starts_with(key));
    let draft = fs::read_to_string(region.path("region.toml")).unwrap();
    let draft = draft.lines().filter(|line| !is_port(line)).collect::<Vec<_>>().join("\n");
    let ports = format!(
        "public = '127.0.0.1:0'\noperations = '127.0.0.1:0'\npeer = '{}'\nplain_http",
        free_port().unwrap()
    );
    region.file("region.toml", &change(draft.replace("plain_http", &ports)));
    region
}

/// Runs `init --invite` until the other region has answered.
fn ask(region: &Region, invite: &Path) -> Answer {
    wait_for("an answer to the request", || {
        let answer =
            region.run(&["init", "--invite", invite.to_str().unwrap(), "--output", "json"]);
        (answer.code != Some(0) || answer.json()["request"]["unsent"].is_null()).then_some(answer)
    })
}

fn fingerprint(region: &Region, invite: &Path) -> String {
    ask(region, invite).json()["request"]["fingerprint"].as_str().unwrap().to_owned()
}

fn approve(host: &Region, name: &str, fingerprint: &str) -> Answer {
    host.run(&["approve", name, "--fingerprint", fingerprint, "--yes"])
}

fn document(region: &Region) -> Value {
    serde_json::from_str(&region.run(&["config", "show", "--federation"]).done()).unwrap()
}

#[test]
fn an_invite_passes_through_standard_output() {
    let (host, _node) = first("sqlite:region.db");
    let mut command = Command::new(site::program());
    command.args(["region", "invite", "us-east", "--jurisdiction", "US", "--issuer", ISSUER]);
    let written = command.args(["--to", "-", "--config", &host.config()]).output().unwrap();
    let said = String::from_utf8(written.stderr).unwrap();
    assert!(written.status.success() && said.contains("fingerprint of eu-central"), "{said}");
    assert_eq!(RegionInvite::open(&written.stdout).unwrap().invitation.region.name, "us-east");
}

#[test]
fn a_region_like_another_one_exports_its_gateway_without_an_edit() {
    let (host, _node) = first("sqlite:region.db");
    invite(&host, "us-east", ISSUER, &[]).done();
    host.file(
        "other.toml",
        "keys.access_token.algorithm = 'RS256'\n\
         [[resource]]\nid = 'shop'\nintrospect_as = ['edge']\n\
         [[client]]\nid = 'edge'\ngrants = ['token-exchange']\nresources = ['shop']\n\
         [[client.route]]\nhost = 'api.example'\nservice = 'http://127.0.0.1:1'\nresource = 'shop'\n",
    );
    let path = |name: &str| host.path(name).display().to_string();
    let [file, other, to] = ["us-east.invite", "other.toml", "us"].map(path);
    let new = ["config", "new", "--invite", &file, "--to", &to];
    let route = ["--route", "api.example=http://127.0.0.1:8102"];
    // Without --like, the route would be ignored.
    assert!(exequatur([&new[..], &route].concat()).failed(1).contains("--like"));
    let said = exequatur([&new[..], &route, &["--like", &other]].concat()).done();

    let [config, secret, gateway] =
        ["us/region.toml", "us/gateway.secret", "us/gateway.conf"].map(path);
    assert!(!said.contains(&fs::read_to_string(&secret).unwrap()), "{said}");
    assert!(fs::read_to_string(&config).unwrap().contains("{ algorithm = \"RS256\" }"));
    let export = ["config", "export", "nginx", "--secret-file", &secret, "--write", &gateway];
    // No node runs yet, so the command warns that it knows no other region.
    let answer = exequatur([&export[..], &["--config", &config]].concat());
    assert_eq!(answer.code, Some(0), "{}", answer.err);
    assert!(answer.out.contains("the secret of `us-east-gateway`"), "{}", answer.out);
    assert!(fs::read_to_string(gateway).unwrap().contains("server 127.0.0.1:8102;"));
}

#[test]
fn the_fingerprint_selects_one_of_the_regions_that_have_an_invite() {
    let (host, node) = first("sqlite:region.db");
    invite(&host, "us-east", ISSUER, &["--users", "us"]).done();
    let file = host.path("us-east.invite");
    let [thief, region] = [(); 2].map(|()| invited(&file, |text| text));
    let [stolen, genuine] = [&thief, &region].map(|site| fingerprint(site, &file));
    assert_eq!(fingerprint(&region, &file), genuine);
    let mut waiting = region.start();
    waiting.wait_for_line("waits until all regions have approved");

    let said = [&["approve"][..], &["status"], &["approve", "us-east", "--yes"]]
        .map(|words| host.run(words));
    let said: Vec<String> =
        said.iter().map(|output| format!("{}{}", output.out, output.err)).collect();
    assert!(
        said.iter().all(|text| text.contains("--fingerprint") && !text.contains(&stolen)),
        "{said:?}"
    );
    assert!(approve(&host, "us-east", "0000-0000").failed(3).contains("no request of `us-east`"));
    assert_eq!(document(&host)["version"], 1);

    let by_id =
        |id: &str| host.run(&["approve", "us-east", "--fingerprint", &genuine, "--proposal", id]);
    let id_of = |fingerprint: &str| {
        let shown = host.run(&["approve", "us-east", "--fingerprint", fingerprint]).out;
        shown.strip_prefix("proposal ").unwrap().split_once(':').unwrap().0.to_owned()
    };
    assert!(by_id(&id_of(&stolen)).failed(3).contains("nothing was changed"));
    let said = by_id(&id_of(&genuine)).done();
    for words in
        ["us-east (US) joins", "whose /region is \"us\"", "the first one decides", "in force"]
    {
        assert!(said.contains(words), "{said}");
    }
    answers(&mut waiting);
    assert_eq!(document(&region), document(&host));
    assert!(ask(&thief, &file).failed(3).contains("was used, replaced or withdrawn"));
    assert!(approve(&host, "us-east", &stolen).failed(3).contains("no request"));
    assert_eq!(node.log().matches(" serving ").count(), 1);
}

#[test]
fn an_invite_or_a_request_that_does_not_fit_is_refused() {
    let (host, _node) = first("sqlite:region.db");
    let refusals: [(&str, &str, &[&str], &str); 4] = [
        ("eu-central", ISSUER, &[], "`eu-central` is a region in service"),
        ("us-east", "http://127.0.0.1:8443", &[], "the issuer `http://127.0.0.1:8443` belongs to"),
        ("us-east", "us-east", &[], "is not a valid issuer"),
        ("us-east", ISSUER, &["--users", "eu"], "users with the value \"eu\" belong to"),
    ];
    for (name, issuer, more, why) in refusals {
        let refused = invite(&host, name, issuer, more);
        assert!(refused.failed(3).contains(why), "{}", refused.err);
        assert!(!host.path(&format!("{name}.invite")).exists());
    }
    invite(&host, "us-east", ISSUER, &[]).done();
    let file = host.path("us-east.invite");
    let forged = host.path("forged.invite");
    let mut changed = RegionInvite::open(&fs::read(&file).unwrap()).unwrap();
    changed.invitation.expires_at =
        changed.invitation.expires_at.plus(exequatur_core::time::Ttl::from_seconds(1));
    fs::write(&forged, changed.seal()).unwrap();
    let region = invited(&file, |text| text);
    assert!(ask(&region, &forged).failed(1).contains("was changed after its region had signed it"));

    for (from, to, why) in [
        ("values = [\"us-east\"]", "values = [\"eu\"]", "could have the same users"),
        ("jurisdiction = \"US\"", "jurisdiction = \"EU\"", "must have the jurisdiction US"),
        ("values = [\"us-east\"]", "values = [\"us-east\", \"ch\"]", "whose /region is \"ch\""),
        ("values = [\"us-east\"]", "values = [\"us-east\"], missing = \"here\"", "is missing"),
        ("[[provider]]", OWN_PROVIDER, "also has all users of https://own.example"),
    ] {
        // With two providers, each claim rule and each list of ids must name one.
        let of_global = |text: String| {
            text.replace("\n[[claim]]", "\n[[claim]]\nprovider = 'global'")
                .replace("provider_ids =", "provider_ids.global =")
        };
        let refused = ask(&invited(&file, |text| of_global(text.replace(from, to))), &file);
        assert!(refused.failed(3).contains(why), "{}", refused.err);
    }
    let asked = fingerprint(&region, &file);
    host.run(&["approve", "us-east", "--reject"]).done();
    assert!(approve(&host, "us-east", &asked).failed(3).contains("no request"));
    assert!(region.run(&["run"]).failed(3).contains("was used, replaced or withdrawn"));
}

#[test]
fn two_regions_that_are_invited_at_once_join_in_any_order() {
    let (host, _node) = first("sqlite:region.db");
    let regions =
        [("us-east", ISSUER), ("ap-southeast", "http://127.0.0.1:18543")].map(|(name, issuer)| {
            invite(&host, name, issuer, &[]).done();
            let file = host.path(&format!("{name}.invite"));
            let region = invited(&file, |text| text);
            (name, fingerprint(&region, &file), region)
        });
    for (name, fingerprint, _) in regions.iter().rev() {
        approve(&host, name, fingerprint).done();
    }
    let _nodes = regions.each_ref().map(|(_, _, region)| region.serve());
    assert!(regions.iter().all(|(_, _, region)| document(region) == document(&host)));
}

#[test]
fn no_region_is_invited_or_admitted_while_the_database_is_away() {
    let (url, mut relay) = relayed_database("closed");
    let (host, _node) = first(&url);
    let file = host.path("us-east.invite");
    relay.close();
    invite(&host, "us-east", ISSUER, &[]).failed(2);
    assert!(!file.exists());
    relay.open().unwrap();
    // The node needs a moment to connect again.
    wait_until("an invite", || invite(&host, "us-east", ISSUER, &[]).code == Some(0));

    let region = invited(&file, |text| text);
    let asked = fingerprint(&region, &file);
    relay.close();
    approve(&host, "us-east", &asked).failed(2);
    assert!(document(&host)["regions"].get("us-east").is_none());
    relay.open().unwrap();
    wait_until("an approval", || matches!(approve(&host, "us-east", &asked).code, Some(0 | 4)));
    let _other = region.serve();
}

#[test]
fn a_region_file_joins_only_the_region_from_whose_invite_it_was_written() {
    let [(host, _node), (impostor, _its_node)] = [(); 2].map(|()| first("sqlite:region.db"));
    let [genuine, forged] = [&host, &impostor].map(|region| {
        let said = invite(region, "us-east", ISSUER, &[]).done();
        let line = said.lines().find(|line| line.starts_with("fingerprint of ")).unwrap();
        (region.path("us-east.invite"), line.to_owned())
    });
    for (file, fingerprint) in [&genuine, &forged] {
        let directory = tempfile::tempdir().unwrap();
        let file = file.to_str().unwrap();
        let to = directory.path().to_str().unwrap();
        let said = exequatur(["config", "new", "--invite", file, "--to", to]).done();
        assert!(said.contains(fingerprint), "{said}");
    }

    // The rules of an invite can have any comment.
    let (_, digits) = genuine.1.split_once(": ").unwrap();
    let planted = format!("# Written from an invite with the fingerprint {digits}\n[[provider]]");
    for rules in ["[[provider]]", &planted] {
        let deceived = invited(&forged.0, |text| text.replace("[[provider]]", rules));
        let refused = ask(&deceived, &genuine.0);
        assert!(refused.failed(3).contains("was written from an invite"), "{}", refused.err);
        assert!(!deceived.path("keys.sealed").exists());
    }
    let checked = invited(&forged.0, |text| {
        text.lines().filter(|line| !line.contains("fingerprint")).collect::<Vec<_>>().join("\n")
    });
    fingerprint(&checked, &genuine.0);

    // An invite that has expired is replaced by another one of the same region.
    let region = invited(&genuine.0, |text| text);
    invite(&host, "us-east", ISSUER, &[]).done();
    fingerprint(&region, &genuine.0);
}

#[test]
fn an_invite_carries_the_ca_of_a_provider_and_no_region_joins_without_it() {
    let listen = format!("[listen]\npeer = '{}'", free_port().unwrap());
    let text =
        REGION.replace("[listen]", &listen).replace("preset =", "ca_file = 'ca.pem'\npreset =");
    let host = Region::with(&text);
    let authority = Authority::new("the provider").pem;
    host.file("ca.pem", &authority);
    host.run(&["init"]).done();
    let _node = host.serve();
    invite(&host, "us-east", ISSUER, &[]).done();
    let file = host.path("us-east.invite");
    let region = invited(&file, |text| text);
    let written = fs::read_to_string(region.path("region.toml")).unwrap();
    assert!(written.contains("ca_file = \"provider-1-ca.pem\"\n"), "{written}");
    assert_eq!(fs::read_to_string(region.path("provider-1-ca.pem")).unwrap(), authority);

    fs::remove_file(region.path("provider-1-ca.pem")).unwrap();
    assert!(ask(&region, &file).failed(1).contains("a `ca_file` cannot be used"));
    assert!(!region.path("keys.sealed").exists());
    region.file("provider-1-ca.pem", &authority);
    approve(&host, "us-east", &fingerprint(&region, &file)).done();
    let _other = region.serve();
}

mod long {
    use std::process::Command;

    use exequatur_lab::harness::{
        process::run_to_end,
        softhsm::{MODULE, SLOT, SoftHsm},
    };

    use super::*;

    #[test]
    fn a_node_that_awaits_its_approval_outlasts_an_outage_of_its_hsm() {
        let (host, _node) = first("sqlite:region.db");
        invite(&host, "us-east", ISSUER, &["--users", "us"]).done();
        let file = host.path("us-east.invite");
        let region = invited(&file, |text| {
            let slot =
                format!("pkcs11 = {{ module = '{MODULE}', slot = '{SLOT}', pin_file = 'pin' }}");
            let software = text.lines().find(|line| line.starts_with("software")).unwrap();
            text.replace(software, &slot).replace("store = \"software\"", "store = 'pkcs11'")
        });
        let hsm = SoftHsm::make(&region.path(""));
        let command = |verb: &str| {
            let mut command = Command::new(site::program());
            command.args([verb, "--config", &region.config()]);
            command.env("SOFTHSM2_CONF", hsm.configuration());
            command
        };
        run_to_end(command("init").arg("--invite").arg(&file));
        let mut waiting = Process::start(&mut command("run"), &region.path("run.log"));
        let line = waiting.wait_for_line("waits until all regions have approved");
        let fingerprint = line.split_once("--fingerprint ").unwrap().1.split('`').next().unwrap();

        fs::rename(hsm.tokens(), hsm.path("away")).unwrap();
        wait_until("a failed request, and then a failed start", || {
            waiting.require_running();
            waiting.log().matches("cannot ask to join now").count() >= 2
        });
        fs::rename(hsm.path("away"), hsm.tokens()).unwrap();
        approve(&host, "us-east", fingerprint).done();
        answers(&mut waiting);
    }
}
