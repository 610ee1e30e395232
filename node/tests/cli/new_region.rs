//! A region joins a federation by an invite and a request. What does not fit is refused.

use std::{ffi::OsStr, fs, path::Path};

use exequatur_ledger::membership::{RegionInvite, RegionRequest};
use exequatur_platform::net::loopback::free_port;
use exequatur_testkit::wait::{wait_for, wait_until};

use crate::{
    Answer, exequatur,
    harness::{postgres::relayed_database, process::Process},
    region::{FEDERATION, REGION, Region},
};

const CHANGED: &str = "was changed after its region had signed it";

/// A region that another one has invited.
struct InvitedSite {
    directory: tempfile::TempDir,
}

/// Its request, and what `init` says of it.
struct Request {
    path: String,
    fingerprint: String,
}

/// Starts a region without others, which they can reach.
fn first() -> (Region, Process) {
    first_with("sqlite:region.db")
}

/// Does the same with the database at `url`.
fn first_with(url: &str) -> (Region, Process) {
    let peer = format!("[listen]\npeer       = \"{}\"", free_port().unwrap());
    let text = REGION.replace("[listen]", &peer).replace("sqlite:region.db", url);
    let region = Region::with(&text);
    region.file("federation.toml", &alone());
    region.run(&["init"]).done();
    let node = region.serve();
    (region, node)
}

/// `federation.toml` of a region without others.
fn alone() -> String {
    let (start, rest) = FEDERATION.split_once("\n[[region]]\nname         = \"us-east\"").unwrap();
    let (_, upstream) = rest.split_once("\n[[upstream]]").unwrap();
    format!("{start}\n[[upstream]]{upstream}").replace(", us = \"us-east\"", "")
}

/// Invites a region with these arguments.
fn invite(from: &Region, name: &str, issuer: &str, more: &[&str]) -> Answer {
    let to = from.path(&format!("{name}.invite")).display().to_string();
    let region = ["region", "invite", name, "--jurisdiction", "US", "--issuer", issuer];
    from.run(&[&region[..], &["--to", &to], more].concat())
}

fn admit(region: &Region, request: &Request) -> Answer {
    region.run(&["region", "admit", &request.path, "--fingerprint", &request.fingerprint])
}

/// Waits until the node has a policy with this region, and returns its text.
fn policy_with(region: &Region, name: &str) -> String {
    wait_for("the next policy", || {
        let text = fs::read_to_string(region.path("cluster/policy.toml")).ok()?;
        text.contains(&format!("name         = \"{name}\"")).then_some(text)
    })
}

impl InvitedSite {
    /// Accepts an invite. The drafted files pass the check, and only the ports are changed.
    fn new(invite: &Path) -> Self {
        let invited = Self { directory: tempfile::tempdir().unwrap() };
        invited.accept(invite).done();
        let draft = fs::read_to_string(invited.path("region.toml")).unwrap();
        invited.run(&["config", "check"]).done();
        let peer = format!("\"{}\"\noperations = \"127.0.0.1:0\"", free_port().unwrap());
        let region = draft.replace("\"127.0.0.1:8445\"", &peer);
        assert_ne!(region, draft);
        fs::write(invited.path("region.toml"), region).unwrap();
        invited
    }

    fn accept(&self, invite: &Path) -> Answer {
        let to = self.directory.path().as_os_str();
        let [init, region, from, at] = ["config", "new", "--invite", "--to"].map(OsStr::new);
        exequatur([init, region, from, invite.as_os_str(), at, to])
    }

    fn path(&self, name: &str) -> String {
        self.directory.path().join(name).display().to_string()
    }

    fn run(&self, arguments: &[&str]) -> Answer {
        let config = self.path("region.toml");
        exequatur(arguments.iter().copied().chain(["--config", &config]))
    }

    /// Runs `init`, which writes the request.
    fn request(&self) -> Request {
        let made = self.run(&["init", "--output", "json"]).json();
        let text = |member: &str| made["request"][member].as_str().unwrap().to_owned();
        Request { path: text("path"), fingerprint: text("fingerprint") }
    }
}

#[test]
fn both_regions_compute_the_same_policy_and_repeating_a_step_changes_nothing() {
    let (region, _node) = first();
    invite(&region, "us-east", "http://127.0.0.1:18443", &["--users", "us"]).done();
    let file = region.path("us-east.invite");
    let invited = InvitedSite::new(&file);
    let again = invited.accept(&file);
    assert!(again.failed(1).contains("exists and is not overwritten"), "{}", again.err);
    let request = invited.request();
    assert_eq!(invited.request().fingerprint, request.fingerprint);
    let said = invited.run(&["init"]).done();
    assert!(said.starts_with(&format!("wrote {}: ", request.path)), "{said}");

    let federation = region.path("federation.toml");
    let before = fs::read_to_string(&federation).unwrap();
    let other = fs::File::open(region.path("region.toml")).unwrap();
    other.try_lock().unwrap();
    // The other process may be replacing this file, so it is read under the lock.
    fs::write(&federation, "half a file").unwrap();
    let refused = admit(&region, &request);
    assert!(refused.failed(1).contains("another command of `exequatur`"), "{}", refused.err);
    drop(other);
    fs::write(&federation, &before).unwrap();
    let shown = region.run(&["region", "admit", &request.path]).done();
    assert!(shown.contains(&format!("fingerprint: {}\n", request.fingerprint)), "{shown}");
    assert!(shown.contains("nothing was changed yet"), "{shown}");
    for named in ["its users have the value \"us\"", "us-east (US) is a region", "map.us: not set"]
    {
        assert!(shown.contains(named) && !shown.contains("neither permits"), "{shown}");
    }
    let draft = fs::read_to_string(invited.path("region.toml")).unwrap();
    assert!(draft.contains("id           = \"us-east-gateway\""), "{draft}");
    assert!(shown.contains("of two regions, the first one decides"), "{shown}");
    assert_eq!(fs::read_to_string(region.path("federation.toml")).unwrap(), before);
    let other = Request { fingerprint: "0000-0000".to_owned(), path: request.path.clone() };
    let refused = admit(&region, &other);
    assert!(refused.failed(3).contains("not 0000-0000"), "{}", refused.err);

    // An attempt was interrupted after it had saved the policy for the node.
    let saved = region.path("cluster/policy.next");
    fs::copy(region.path("cluster/policy.toml"), &saved).unwrap();
    fs::write(&saved, fs::read(invited.path("federation.toml")).unwrap()).unwrap();
    admit(&region, &request).done();
    let absent = wait_for("the warning about the new region", || {
        Some(region.run(&["status"]).out).filter(|out| out.contains("has no node yet"))
    });
    assert!(absent.contains("us-east has no node yet"), "{absent}");
    let policy = policy_with(&region, "us-east");
    assert!(policy.contains("version = 2"), "{policy}");
    assert!(policy.contains("\"us\" = \"us-east\""), "{policy}");
    assert_eq!(fs::read_to_string(region.path("federation.toml")).unwrap(), policy);
    assert_eq!(fs::read_to_string(invited.path("federation.toml")).unwrap(), policy);
    admit(&region, &request).done();
    assert_eq!(fs::read_to_string(region.path("federation.toml")).unwrap(), policy);

    // Another machine has used the same invite, with other keys.
    let second = InvitedSite::new(&file);
    let refused = admit(&region, &second.request());
    assert!(refused.failed(1).contains("has a region `us-east` already"), "{}", refused.err);
}

#[test]
fn an_invite_or_a_request_that_does_not_fit_is_refused() {
    let (region, _node) = first();
    let [issuer, other] = ["http://127.0.0.1:18443", "http://127.0.0.1:18444"];
    let refusals: [(&str, &str, &[&str], &str); 5] = [
        ("eu-central", issuer, &[], "has a region `eu-central` already"),
        ("us-east", "http://127.0.0.1:8443", &[], "the issuer `http://127.0.0.1:8443` belongs to"),
        ("us-east", "us-east", &[], "cannot change federation.toml"),
        ("us-east", issuer, &["--number", "1"], "the number 1 belongs to `eu-central`"),
        ("us-east", issuer, &["--users", "eu"], "users with the value `eu` belong to"),
    ];
    for (name, issuer, more, why) in refusals {
        let refused = invite(&region, name, issuer, more);
        assert!(refused.failed(1).contains(why), "{}", refused.err);
        assert!(!region.path(&format!("{name}.invite")).exists());
    }
    invite(&region, "us-east", issuer, &[]).done();
    invite(&region, "ap-southeast", other, &[]).done();

    let file = region.path("us-east.invite");
    let mut changed = RegionInvite::open(&fs::read(&file).unwrap()).unwrap();
    changed.invitation.region.users = "eu".to_owned();
    let forged = region.path("forged.invite");
    fs::write(&forged, changed.seal()).unwrap();
    let empty = InvitedSite { directory: tempfile::tempdir().unwrap() };
    let refused = empty.accept(&forged);
    assert!(refused.failed(1).contains(CHANGED), "{}", refused.err);
    assert!(fs::read_dir(empty.directory.path()).unwrap().next().is_none(), "nothing is written");

    let invited = ["us-east", "ap-southeast"]
        .map(|name| InvitedSite::new(&region.path(&format!("{name}.invite"))));
    let [us, ap] = invited.each_ref().map(InvitedSite::request);
    let mut changed = RegionRequest::open(&fs::read(&us.path).unwrap()).unwrap();
    changed.applicant.region.issuer = "https://other.example".to_owned();
    let forged = region.path("forged.request").display().to_string();
    fs::write(&forged, changed.seal()).unwrap();
    let refused = admit(&region, &Request { path: forged, fingerprint: us.fingerprint.clone() });
    assert!(refused.failed(1).contains(CHANGED), "{}", refused.err);

    // Another admission was interrupted after it had saved the policy for the node.
    let saved = region.path("cluster/policy.next");
    fs::copy(region.path("cluster/policy.toml"), &saved).unwrap();
    fs::write(&saved, fs::read(invited[0].path("federation.toml")).unwrap()).unwrap();
    let refused = admit(&region, &ap);
    let withdraw = "withdraw the other change with `exequatur region activate-policy 1`";
    assert!(refused.failed(1).contains(withdraw), "{}", refused.err);
    region.run(&["region", "activate-policy", "1"]).done();

    // Each invite has the policy of before, without the other region.
    admit(&region, &ap).done();
    let policy = policy_with(&region, "ap-southeast");
    let refused = admit(&region, &us);
    let why = "the policy of the federation has changed since `us-east` was invited";
    assert!(refused.failed(1).contains(why), "{}", refused.err);
    assert_eq!(fs::read_to_string(region.path("federation.toml")).unwrap(), policy);
}

#[test]
fn no_region_is_invited_or_admitted_while_the_database_is_away() {
    const AWAY: &str = "error: nothing listens at `127.0.0.1:";
    let (url, mut relay) = relayed_database("closed");
    let (region, _node) = first_with(&url);
    let issuer = "http://127.0.0.1:18443";
    let file = region.path("us-east.invite");
    relay.close();
    let refused = invite(&region, "us-east", issuer, &[]);
    assert!(refused.failed(1).starts_with(AWAY), "{}", refused.err);
    assert!(!file.exists());
    relay.open().unwrap();
    invite(&region, "us-east", issuer, &[]).done();

    let invited = InvitedSite::new(&file);
    let request = invited.request();
    let [federation, next] = ["federation.toml", "cluster/policy.next"].map(|it| region.path(it));
    let before = fs::read_to_string(&federation).unwrap();
    relay.close();
    let refused = admit(&region, &request);
    assert!(refused.failed(1).starts_with(AWAY), "{}", refused.err);
    assert_eq!((fs::read_to_string(&federation).unwrap(), next.exists()), (before, false));
    relay.open().unwrap();
    // The node needs a moment to connect again.
    wait_until("an admission", || admit(&region, &request).code == Some(0));
    policy_with(&region, "us-east");
}
