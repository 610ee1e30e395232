//! A region whose node runs, and what its operator and its clients ask of it.

use std::fs;

use exequatur_platform::clock::{Clock as _, SystemClock};
use exequatur_policy::{client::SecretHash, config::secret_hash_text};
use exequatur_testkit::{
    http::{self, basic},
    jwt::payload_of,
    keys::Key,
    region::SECRET,
    request::OAuthRequest,
    wait::wait_until,
};
use serde_json::{Value, json};

use super::{Answer, region::Region};
use crate::harness::{process::Process, region::REGION};

/// The issuer of the provider in [`REGION`], until a test moves the provider.
pub const OLD: &str = "https://login.example.com/realms/global";
/// The id of the only resource in [`REGION`].
pub const ORDERS: &str = "https://api.eu.example/orders";
/// A condition that refuses every request.
pub const CLOSED: &str = "\n[[condition]]\nid = \"closed\"\npolicies = '''\n\
    forbid (principal, action, resource) when { context.time.weekday > 0 };\n'''\n";

/// Returns a region whose provider has `key` in `secrets/provider.jwks`, and whose client keeps logins.
pub fn with_provider(key: &Key) -> Region {
    let unusable = REGION.split('"').find(|text| text.starts_with("sha256:")).unwrap();
    let text = REGION
        .replace(unusable, &secret_hash_text(&SecretHash::compute([7; 16], SECRET)))
        .replace("preset =", "jwks_file = \"provider.jwks\"\npreset =")
        .replace("acts_as ", "refresh_for = \"1h\"\nacts_as ");
    let region = Region::with(&text);
    region.file("secrets/provider.jwks", &key.jwks());
    region
}

/// A region whose node runs.
pub struct Running {
    /// The files on which the node runs.
    pub region: Region,
    /// The process of the latest start.
    pub node: Process,
}

impl Running {
    /// Initialises a region with the file [`REGION`], and waits until its node is ready.
    pub fn start() -> Self {
        Self::start_in(Region::new())
    }

    /// Initialises this region, and waits until its node is ready.
    pub fn start_in(region: Region) -> Self {
        region.run(&["init"]).done();
        Self { node: region.serve(), region }
    }

    /// Ends the node, starts it with further arguments of `run`, and waits until it listens.
    pub fn restart(&mut self, arguments: &[&str]) {
        assert!(self.node.terminate().success());
        self.node = self.region.start_with(arguments);
        self.node.wait_for_line("operations=");
    }

    /// Runs a command with `--config` of this region.
    pub fn run(&self, arguments: &[&str]) -> Answer {
        self.region.run(arguments)
    }

    /// Runs a command with `--output json`, and returns its result whatever the exit code.
    pub fn json(&self, arguments: &[&str]) -> Value {
        self.run(&[arguments, &["--output", "json"]].concat()).json()
    }

    /// Returns the region file, which may differ from the revision in force.
    pub fn text(&self) -> String {
        fs::read_to_string(self.region.path("region.toml")).unwrap()
    }

    /// Replaces the region file in one step, so that a watch never reads a part of it.
    pub fn write(&self, text: &str) {
        self.region.file("next", text);
        fs::rename(self.region.path("next"), self.region.path("region.toml")).unwrap();
    }

    /// Adds a client that gets tokens for itself, and returns its secret.
    pub fn add_client(&self, id: &str) -> String {
        let words =
            ["config", "add-client", id, "--resource", ORDERS, "--grant", "client-credentials"];
        let added = self.json(&[&words[..], &["--scope", "orders:read"]].concat());
        added["client_secret"].as_str().unwrap().to_owned()
    }

    /// Sends a request to the public listener, as the client with this id and secret.
    pub fn post(&self, request: OAuthRequest, id: &str, secret: &str) -> http::Answer {
        let log = self.node.log();
        let address = log.split_once("public=").unwrap().1.split(' ').next().unwrap();
        request.authorization(&basic(id, secret)).http().send(address)
    }

    /// Requests a token for [`ORDERS`] with the grant `client_credentials`.
    pub fn token(&self, id: &str, secret: &str) -> http::Answer {
        let request = OAuthRequest::new("/token").set("grant_type", "client_credentials");
        self.post(request.set("resource", ORDERS), id, secret)
    }

    /// Returns the public parts of the audit records.
    pub fn records(&self) -> Vec<Value> {
        let shown = self.json(&["audit", "show", "--last", "1000"]);
        shown["records"].as_array().unwrap().iter().map(|shown| shown["record"].clone()).collect()
    }

    /// Returns the number of the revision in force.
    pub fn revision(&self) -> u64 {
        self.json(&["config", "show"])["revision"].as_u64().unwrap()
    }

    /// Waits until the output of `exequatur status` contains this text.
    pub fn wait_for_status(&self, text: &str) {
        wait_until(text, || self.run(&["status"]).out.contains(text));
    }

    /// Exchanges a token that `key` has signed for a person of an issuer.
    pub fn exchange(&self, key: &Key, issuer: &str, person: &str) -> http::Answer {
        let now = SystemClock::start().now().seconds();
        let claims = json!({
            "iss": issuer, "aud": "https://exequatur.example", "azp": "gateway", "typ": "Bearer",
            "sub": person, "oid": format!("{person}-oid"), "sid": person, "region": "eu",
            "scope": "orders:read", "iat": now, "auth_time": now, "exp": now + 300,
        });
        let request = OAuthRequest::new("/token")
            .set("grant_type", "urn:ietf:params:oauth:grant-type:token-exchange")
            .set("subject_token_type", "urn:ietf:params:oauth:token-type:access_token")
            .set("subject_token", &key.sign_jwt(&json!({ "typ": "JWT" }), &claims))
            .set("resource", ORDERS);
        let mut answer = None;
        wait_until("a decision", || {
            answer.insert(self.post(request.clone(), "orders-gateway", SECRET)).status != 503
        });
        answer.unwrap()
    }

    /// Returns the `sub` that an exchange gives the person, as JSON.
    #[track_caller]
    pub fn sub(&self, key: &Key, issuer: &str, person: &str) -> String {
        let answer = self.exchange(key, issuer, person);
        assert_eq!(answer.status, 200, "{answer:?}");
        payload_of(answer.member("access_token"))["sub"].to_string()
    }

    /// Runs a command about a person.
    pub fn about(&self, person: &str, words: &[&str]) -> Answer {
        self.run(&[words, &["--from", &self.region.file("person", person)]].concat())
    }

    /// Blocks a person of the provider `global` for a day.
    pub fn block(&self, person: &str) {
        self.about(
            person,
            &["revoke", "subject", "--provider", "global", "--mode", "block", "--for", "1d"],
        )
        .done();
    }
}
