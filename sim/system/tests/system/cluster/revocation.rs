//! A client revokes a token at its region. If the answer confirms the revocation, every region knows it.
//! Otherwise, every region learns of it later, whatever happens meanwhile.

use exequatur_lab::{
    cluster::{
        Plan, TestLab,
        http::{Answer, CLIENT, exchange_of, follow, get, wall_seconds},
        wait_for, wait_until,
    },
    harness::site::CommandOutput,
    provider::Provider,
};
use exequatur_testkit::{jwt::payload_of, wait::retry};
use exequatur_verify::status_list::{ARRAY_BYTES_MAX, StatusArray, StatusReference};
use serde_json::Value;

/// A token that a region issued, and where its status stands.
pub(super) struct TrackedToken {
    pub(super) token: String,
    pub(super) status: StatusReference,
}

/// Regions that serve clients, and their provider.
pub(super) struct World {
    pub(super) lab: TestLab,
    global: Provider,
}

impl World {
    pub(super) fn form() -> Self {
        Self::form_after(|_| ())
    }

    pub(super) fn form_after(done: impl FnOnce(&TestLab)) -> Self {
        Self::form_with(Plan::DRIVEN, done)
    }

    /// The same of the program as it is delivered.
    pub(super) fn form_product() -> Self {
        Self::form_with(Plan::PRODUCT, |_| ())
    }

    pub(super) fn form_with(plan: Plan, done: impl FnOnce(&TestLab)) -> Self {
        Self::start(plan, None, done)
    }

    /// The same with a second machine in the first region, which does not vote. Both use the database
    /// at `url`. Also returns the number of that machine.
    pub(super) fn form_with_second_machine(plan: Plan, url: &str) -> (Self, usize) {
        let mut world = Self::start(plan, Some(url), |_| ());
        let second = world.lab.add_machine(url);
        world.lab.start(second);
        let id = world.lab.sites[second].id().unwrap().to_owned();
        for node in world.lab.running() {
            world.lab.status_when(node, "a learner", |status| status.learners.contains(&id));
        }
        world.lab.settle();
        (world, second)
    }

    /// `done` is called when the federation is formed, before its nodes start.
    pub(super) fn start(plan: Plan, database: Option<&str>, done: impl FnOnce(&TestLab)) -> Self {
        Self::start_after(plan, database, |lab| done(lab))
    }

    /// The same with a change of the lab itself, such as the environment of its nodes.
    pub(super) fn start_after(
        plan: Plan,
        database: Option<&str>,
        change: impl FnOnce(&mut TestLab),
    ) -> Self {
        let global = Provider::start().unwrap();
        let mut lab = TestLab::prepare(plan, global.issuer(), database);
        change(&mut lab);
        lab.hand_out_provider_keys();
        lab.start_all();
        Self { lab, global }
    }

    /// The first machine of a region without others, whose database is at `url`.
    pub(super) fn single_region(url: &str) -> Self {
        let global = Provider::start().unwrap();
        Self {
            lab: TestLab::prepare(Plan { regions: 1, ..Plan::PRODUCT }, global.issuer(), Some(url)),
            global,
        }
    }

    /// Makes the provider unreachable. It still signs tokens.
    pub(super) fn stop_provider(&self) {
        self.global.stop();
    }

    /// The claims of a person's global token.
    pub(super) fn claims(&self, person: &str, region: &str, seconds: u64) -> Value {
        self.global.claims(person, region, seconds)
    }

    /// A global token with these claims.
    pub(super) fn sign(&self, claims: &Value) -> String {
        self.global.sign(claims).unwrap()
    }

    /// The same with another `typ`.
    pub(super) fn sign_as(&self, typ: &str, claims: &Value) -> String {
        self.global.sign_as(typ, claims).unwrap()
    }

    pub(super) fn ask(
        &self,
        node: usize,
        path: &str,
        form: &[(&str, &str)],
    ) -> std::io::Result<Answer> {
        self.lab.post(node, path, form)
    }

    /// The same, until the answer is a final one: a node that has just started does not know yet how
    /// old its view is, nor the keys of others.
    pub(super) fn ask_until(
        &self,
        node: usize,
        path: &str,
        form: &[(&str, &str)],
        is_final: impl Fn(&Answer) -> bool,
    ) -> Answer {
        retry(path, || match self.ask(node, path, form) {
            Ok(reply) if is_final(&reply) => Ok(reply),
            other => Err(Box::new(other)),
        })
    }

    pub(super) fn get_public(&self, node: usize, path: &str) -> std::io::Result<Answer> {
        get(self.lab.sites[node].public(), path)
    }

    /// Exchanges a global token for one of the node's region.
    pub(super) fn exchange(&self, node: usize, person: &str) -> TrackedToken {
        let region = self.lab.sites[node].region();
        self.exchange_token(node, &self.global.token(person, region.name, 60))
    }

    /// The same, with the refresh token of the answer.
    pub(super) fn exchange_and_keep(&self, node: usize, person: &str) -> (TrackedToken, String) {
        let region = self.lab.sites[node].region();
        let (issued, answer) =
            self.exchange_with_answer(node, &self.global.token(person, region.name, 60));
        (issued, answer["refresh_token"].as_str().unwrap().to_owned())
    }

    /// The same with a global token.
    pub(super) fn exchange_token(&self, node: usize, subject: &str) -> TrackedToken {
        self.exchange_with_answer(node, subject).0
    }

    fn exchange_with_answer(&self, node: usize, subject: &str) -> (TrackedToken, Value) {
        let reply =
            self.ask_until(node, "/token", &exchange_of(subject), |reply| reply.status == 200);
        let token = reply.json["access_token"].as_str().unwrap().to_owned();
        (Self::issued(&token), reply.json)
    }

    /// A token by its text.
    pub(super) fn issued(token: &str) -> TrackedToken {
        let payload = payload_of(token);
        let issuer = payload["iss"].as_str().unwrap();
        let status = StatusReference::from_claim(&payload["status"], issuer).unwrap();
        TrackedToken { token: token.to_owned(), status }
    }

    pub(super) fn is_active(&self, node: usize, issued: &TrackedToken) -> bool {
        let form = [("token", issued.token.as_str())];
        let reply = self.ask_until(node, "/introspect", &form, |reply| reply.status != 503);
        assert_eq!(reply.status, 200, "{reply:?}");
        reply.json["active"].as_bool().unwrap()
    }

    pub(super) fn revoke(&self, node: usize, issued: &TrackedToken) -> Answer {
        self.ask(node, "/revoke", &[("token", &issued.token)]).unwrap()
    }

    /// The same, until every region holds it: the federation may be busy, and asking again costs nothing.
    pub(super) fn revoke_until_acknowledged(&self, node: usize, token: &str) -> Answer {
        self.ask_until(node, "/revoke", &[("token", token)], |reply| reply.status != 503)
    }

    /// As of when a node's feed says to know every revocation.
    fn feed_as_of(&self, node: usize) -> u64 {
        let find = |output: &str| {
            let (_, rest) = output.split_once("{\"as_of\":")?;
            rest.split_once('}')?.0.parse().ok()
        };
        follow(self.lab.sites[node].public(), find)
    }

    /// As of when the status list of a revoked token says so, once it marks the token.
    fn list_as_of(&self, node: usize, revoked: &TrackedToken) -> u64 {
        wait_for("the list that marks a token", || {
            let (claims, marked) = self.listed(node, revoked.status)?;
            claims["as_of"].as_u64().filter(|_| marked)
        })
    }

    /// The claims of a token's status list, and whether it marks the token for who verifies offline.
    pub(super) fn listed(&self, node: usize, status: StatusReference) -> Option<(Value, bool)> {
        let answer = self.get_public(node, &format!("/statuslists/{}", status.list));
        let answer = answer.ok().filter(|answer| answer.status == 200)?;
        let claims = payload_of(&answer.body);
        let bits = &claims["status_list"]["bits"];
        let lst = &claims["status_list"]["lst"];
        let bits = bits.as_u64().unwrap();
        let lst = lst.as_str().unwrap();
        let array = StatusArray::decode(bits, lst, ARRAY_BYTES_MAX).unwrap();
        let marked = array.status(status.index.into()) == Some(1);
        Some((claims, marked))
    }

    pub(super) fn is_listed(&self, node: usize, status: StatusReference) -> bool {
        self.listed(node, status).is_some_and(|(_, marked)| marked)
    }

    /// Whether a node knows that a token of another's region is revoked.
    fn knows(&mut self, node: usize, owner: usize, issued: &TrackedToken) -> bool {
        let StatusReference { list, index } = issued.status;
        let question = format!("revoked {} {list} {index}", owner + 1);
        let lines = self.lab.switchboard.lines(node);
        lines.ask(&question).as_deref() == Some("yes")
    }

    pub(super) fn wait_until_all_know(&mut self, owner: usize, issued: &TrackedToken) {
        for node in self.lab.running() {
            wait_until("a revocation in every region", || self.knows(node, owner, issued));
        }
    }
}

#[test]
fn revocation_without_quorum_holds_locally_and_spreads_later() {
    let mut world = World::form_after(|lab| {
        for node in 0..lab.sites.len() {
            lab.edit(node, |text| format!("{text}\n[status_list]\npublish_every = \"1s\"\n"));
        }
    });
    // Not the leader, in whose log the revocation would stand, and be found there.
    let leader = world.lab.leader();
    let asked = world.lab.others(leader)[0];
    let gone = world.lab.others(asked);
    let issued = world.exchange(asked, "ada");
    let other = world.exchange(asked, "grace");
    for node in &gone {
        world.lab.kill(*node);
    }
    let cut_off = wall_seconds();
    let reply = world.revoke(asked, &issued);
    assert_eq!((reply.status, reply.error_id()), (503, "revocation_pending_here"), "{reply:?}");
    assert!(!reply.header("retry-after").is_empty(), "{reply:?}");
    assert_eq!(reply.header("exequatur-receipt"), "");
    assert!(!world.is_active(asked, &issued), "it is effective on this node");
    assert!(world.is_active(asked, &other));
    // Who verifies offline learns of it, and since when the others may have revoked more.
    wait_until("time to pass", || wall_seconds() > cut_off + 1);
    assert!(world.list_as_of(asked, &issued) <= cut_off);
    assert!(world.feed_as_of(asked) <= cut_off);
    // Neither the node's end nor its start brings the token back to life.
    world.lab.kill(asked);
    world.lab.start(asked);
    world.lab.status_when(asked, "an answer", |_| true);
    let reply = wait_for("an answer of the restarted node", || {
        world.ask(asked, "/introspect", &[("token", &issued.token)]).ok()
    });
    // It never heard a leader in this life, and may say that instead.
    assert!(reply.error_id() == "view_stale" || reply.json["active"] == false, "{reply:?}");
    for node in gone {
        world.lab.start(node);
    }
    world.lab.settle();
    let united = wall_seconds();
    wait_until("a feed that continues", || world.feed_as_of(asked) >= united);
    wait_until("a newer status list", || world.list_as_of(asked, &issued) > cut_off);
    world.wait_until_all_know(asked, &issued);
    let reply = world.revoke_until_acknowledged(asked, &issued.token);
    assert_eq!(reply.status, 200, "{reply:?}");
    assert!(!reply.header("exequatur-receipt").is_empty());
    assert!(world.is_active(asked, &other));
    world.lab.finish();
}

#[test]
fn refused_revocation_holds_locally_and_is_reported() {
    let mut world = World::form();
    let issued = world.exchange(0, "ada");
    for node in [1, 2] {
        let lines = world.lab.switchboard.lines(node);
        wait_until("the decision", || {
            lines.ask("revoke-region 1").is_some_and(|answer| answer.starts_with("decided"))
        });
    }
    let reply = world.ask_until(0, "/revoke", &[("token", &issued.token)], |reply| {
        !reply.error_id().starts_with("revocation_pending")
    });
    assert_eq!((reply.status, reply.error_id()), (503, "revocation_refused"), "{reply:?}");
    assert!(!world.is_active(0, &issued));
    world.lab.wait_for_log(0, "the federation refused a revocation");
    world.lab.wait_for_log(0, "home=\"eu-central\"");
    // It is not sent again, and it is remembered.
    world.lab.kill(0);
    world.lab.start(0);
    world.lab.status_when(0, "an answer", |_| true);
    assert!(!world.knows(1, 0, &issued));
    world.lab.finish();
}

impl World {
    /// Runs `exequatur revoke` at a node, with a value in a file.
    pub(super) fn operate(&self, node: usize, value: &str, words: &[&str]) -> CommandOutput {
        let site = &self.lab.sites[node];
        std::fs::write(site.path("value"), format!("{value}\n")).unwrap();
        let words: Vec<&str> = ["revoke"].iter().chain(words).copied().collect();
        site.exequatur(&words)
    }

    /// Asks for a token of a person who logged in so long ago.
    pub(super) fn try_exchange(&self, node: usize, person: &str, seconds: u64) -> Answer {
        let subject = self.global.token(person, self.lab.sites[node].region().name, seconds);
        self.ask_until(node, "/token", &exchange_of(&subject), |reply| {
            !["view_stale", "issuer_keys_unavailable"].contains(&reply.error_id())
        })
    }
}

pub(super) const OF_PERSON: [&str; 5] = ["subject", "--provider", "global", "--from", "value"];

mod long {
    use super::*;

    #[test]
    fn acknowledged_revocation_holds_in_every_region() {
        let mut world = World::form();
        let mut receipts = Vec::new();
        for node in world.lab.running() {
            let issued = world.exchange(node, "ada");
            assert!(world.is_active(node, &issued));
            let reply = world.revoke_until_acknowledged(node, &issued.token);
            assert_eq!(reply.status, 200, "{reply:?}");
            receipts.push(reply.header("exequatur-receipt").to_owned());
            assert!(!world.is_active(node, &issued));
            world.wait_until_all_know(node, &issued);
            // The tokens of other users stay valid.
            let other = world.exchange(node, "grace");
            assert!(world.is_active(node, &other));
            assert!(!world.knows(node, node, &other));
        }
        for receipt in &receipts {
            assert_eq!(receipt.len(), 22, "128 bits in base64url: {receipt}");
        }
        receipts.sort();
        receipts.dedup();
        assert_eq!(receipts.len(), 3);
        world.lab.finish();
    }

    #[test]
    fn operator_logs_out_blocks_and_unblocks_a_person() {
        let world = World::form();
        let barbara = world.exchange(0, "barbara");
        let grace = world.exchange(0, "grace");
        // Only the home region can, and only by the value that its provider names.
        for (node, value, why) in [
            (1, "barbara", "belongs to `ap-southeast` or `eu-central`"),
            (0, "barbara@example.com", "not an e-mail address"),
        ] {
            let said = world.operate(node, value, &OF_PERSON).refused(4);
            assert!(
                said.contains("the revocation matched no known token") && said.contains(why),
                "{said}"
            );
            assert!(world.is_active(0, &barbara));
        }
        let said = world.operate(0, "barbara", &OF_PERSON).done();
        assert!(said.contains("`auth_time`"), "the next token may lack the time of login: {said}");
        assert!(!world.is_active(0, &barbara), "what was issued is dead");
        assert!(world.is_active(0, &grace));
        let again = world.try_exchange(0, "barbara", 60);
        assert_eq!((again.status, again.error_id()), (400, "login_revoked"), "{again:?}");
        assert_eq!(again.json["error"], "insufficient_user_authentication");
        assert_eq!(again.json["max_age"], 0);

        let block = [&OF_PERSON[..], &["--mode", "block", "--for", "30d"]].concat();
        world.operate(0, "grace", &block).done();
        assert!(!world.is_active(0, &grace));
        assert_eq!(world.try_exchange(0, "grace", 0).error_id(), "subject_blocked");
        let lift = ["lift", "--provider", "global", "--from", "value"];
        world.operate(0, "grace", &lift).lifted();
        assert!(!world.is_active(0, &grace), "a lifted block leaves a cut-off");
        assert_eq!(world.try_exchange(0, "grace", 60).error_id(), "login_revoked");

        // The id of a user matches no service, and the tokens of other users stay valid.
        world.operate(0, "barbara", &[&OF_PERSON[..], &["--service"]].concat()).refused(4);
        let edsger = world.exchange(0, "edsger");
        assert!(world.is_active(0, &edsger));
        world
            .operate(
                0,
                "session-of-edsger",
                &["session", "--provider", "global", "--from", "value"],
            )
            .done();
        assert!(!world.is_active(0, &edsger));
        assert_eq!(world.try_exchange(0, "edsger", 0).error_id(), "login_revoked");
        let bits = format!("{:?}", world.lab.sites[0].exequatur(&["audit", "show"]));
        // No name here that hexadecimal digits may spell by chance.
        for value in ["barbara", "grace", "session-of-edsger"] {
            assert!(!bits.contains(value), "{value} stands in the audit log");
        }
        world.lab.finish();
    }

    #[test]
    fn operator_revokes_tokens_lists_and_clients() {
        let world = World::form();
        let first = world.exchange(1, "ada");
        let second = world.exchange(1, "grace");
        world.operate(1, &first.token, &["token", "--from", "value"]).done();
        assert!(!world.is_active(1, &first) && world.is_active(1, &second));
        let list = second.status.list.to_string();
        world.operate(1, "", &["status-list", &list]).done();
        assert!(!world.is_active(1, &second));
        // What is issued later is alive, and in a list that is not marked as a whole.
        let third = world.exchange(1, "grace");
        assert_ne!(third.status.list, second.status.list);
        assert!(world.is_active(1, &third));
        world
            .operate(1, "", &["client", "orders-gateway", "--mode", "block", "--for", "1h"])
            .done();
        let introspected = world.ask(1, "/introspect", &[("token", &third.token)]).unwrap();
        for refused in [introspected, world.try_exchange(1, "grace", 0)] {
            assert_eq!(
                (refused.status, refused.error_id()),
                (400, "client_blocked"),
                "{refused:?}"
            );
        }
        assert_eq!(world.revoke_until_acknowledged(1, &first.token).status, 200);
        world.operate(1, "", &["lift", "--client", "orders-gateway"]).lifted();
        assert!(!world.is_active(1, &third));
        assert!(world.is_active(1, &world.exchange(1, "grace")));

        let refusals: [(&str, &[&str], i32, &str); 10] = [
            ("x", &["lift", "--client", "orders-gateway"], 3, "the region has no such block"),
            ("x", &["status-list", "00000000000000ab"], 4, "the revocation matched no known token"),
            ("", &["token", "--from", "value"], 1, "one value"),
            ("no token", &["token", "--from", "value"], 3, "this region knows no such token"),
            (
                &first.token.replace('.', ""),
                &["token", "--from", "value"],
                3,
                "this region knows no such token",
            ),
            ("x", &["status-list", "0123"], 1, "16 hexadecimal digits"),
            ("x", &["client", "unknown"], 3, "no such client"),
            ("x", &["region", "atlantis"], 3, "no such region"),
            ("x", &["subject", "--provider", "none", "--from", "value"], 3, "no such provider"),
            ("x", &["client", "orders-gateway", "--mode", "block", "--for", "401d"], 3, "400 days"),
        ];
        for (value, words, code, why) in refusals {
            let said = world.operate(1, value, words).refused(code);
            assert!(said.contains(why), "{words:?}: {said}");
        }
        world.lab.finish();
    }

    #[test]
    fn revoking_a_foreign_region_takes_two_regions() {
        let world = World::form();
        let issued = world.exchange(0, "ada");
        let said = world.operate(1, "", &["region", "eu-central"]).refused(4);
        assert!(said.contains("another region asks for the same"), "{said}");
        assert!(world.is_active(0, &issued));
        world.operate(2, "", &["region", "eu-central"]).done();
        wait_until("the end of a region", || !world.is_active(0, &issued));
        world.lab.finish();
    }

    #[test]
    fn client_credentials_token_ends_with_its_client() {
        let world = World::form_product();
        let form = [("grant_type", "client_credentials")];
        let reply = world.ask_until(0, "/token", &form, |reply| reply.status == 200);
        let token = reply.json["access_token"].as_str().unwrap().to_owned();
        assert_eq!(reply.json.get("issued_token_type"), None);
        let about = |token: &str| world.ask(0, "/introspect", &[("token", token)]).unwrap().json;
        let known = about(&token);
        assert_eq!(
            (&known["active"], &known["sub"]),
            (&true.into(), &format!("client:{CLIENT}").into())
        );
        world.operate(0, "", &["client", CLIENT]).done();
        assert_eq!(about(&token)["active"], false);
        world.lab.finish();
    }
}
