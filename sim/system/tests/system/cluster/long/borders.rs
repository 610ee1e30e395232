//! A person of one region uses a service of another: a grant at home, a token there, and an end that
//! home decides.

use exequatur_core::oauth::{GRANT_JWT_BEARER, GRANT_TOKEN_EXCHANGE, TokenType};
use exequatur_lab::{
    cluster::{
        TestLab,
        http::{Answer, CLIENT, exchange_of},
        wait_until,
    },
    harness::files::REGIONS,
};
use exequatur_testkit::jwt::{header_of, payload_of};
use serde_json::{Value, json};

use super::super::{
    logout::{logout, post_logout},
    revocation::{OF_PERSON, World},
};

const HOME: usize = 0;
const ABROAD: usize = 1;
/// A third region. `open_the_border` does not let it accept users of other regions.
const ELSEWHERE: usize = 2;
const RULE: &str = "support-abroad";

/// One region lets its people out, another takes them in.
pub(super) fn open_the_border(lab: &TestLab) {
    add_border(lab, HOME, RULE, ABROAD);
    add_inbound_border(lab, ABROAD, HOME);
}

/// Writes the rule by which people leave a region for another.
pub(in crate::cluster) fn add_border(lab: &TestLab, node: usize, rule: &str, to: usize) {
    let to = REGIONS[to].name;
    lab.edit(node, |text| {
        text.to_owned()
            + &format!(
                r#"
[[border]]
id          = "{rule}"
to          = "{to}"
clients     = {{ {CLIENT} = "{CLIENT}" }}
purposes    = ["support"]
legal_basis = {{ code = "standard-clauses" }}
claims      = ["email_domain"]
scopes      = ["orders:read"]
limits      = {{ ttl = "300s", expires = 2099-12-31 }}
owner       = "privacy-office"
"#
            )
    });
}

/// Writes the rule by which people from another region come.
pub(super) fn add_inbound_border(lab: &TestLab, node: usize, from: usize) {
    let from = REGIONS[from].name;
    lab.edit(node, |text| {
        let grants = "\"client-credentials\"]";
        text.replacen(grants, "\"client-credentials\", \"jwt-bearer\"]", 1)
            + &format!(
                r#"
[[inbound_border]]
from     = "{from}"
purposes = ["support"]
claims   = ["email_domain"]
scopes   = ["orders:read"]
"#
            )
    });
}

/// Lets the orders service call a billing service; `more` is the rest of the latter's table.
pub(super) fn allow_billing_call(lab: &TestLab, node: usize, more: &str) {
    let billing = "https://billing.example";
    let readers = format!("introspect_as = [\"{CLIENT}\"]\n");
    let tables = format!(
        r#"{readers}exchange_as = ["{CLIENT}"]
calls = [{{ to = "{billing}", scopes = {{ "orders:read" = ["invoices:read"] }} }}]

[[resource]]
id     = "{billing}"
scopes = ["invoices:read"]
{readers}{more}"#
    );
    lab.edit(node, |text| text.replacen(&readers, &tables, 1));
}

fn issuer(node: usize) -> String {
    format!("https://{}.id.example", REGIONS[node].name)
}

impl World {
    pub(in crate::cluster) fn ask_for_grant(&self, person: &str) -> Answer {
        let subject = self.sign(&self.claims(person, REGIONS[HOME].name, 60));
        self.grant(HOME, ABROAD, &subject, TokenType::AccessToken)
    }

    /// Asks for a grant until a region may give any: others have to know its key.
    pub(super) fn grant(&self, from: usize, to: usize, subject: &str, kind: TokenType) -> Answer {
        let target = issuer(to);
        let form = [
            ("grant_type", GRANT_TOKEN_EXCHANGE),
            ("subject_token", subject),
            ("subject_token_type", kind.urn()),
            ("audience", target.as_str()),
        ];
        self.ask_until(from, "/token", &form, |reply| reply.status != 503)
    }

    pub(in crate::cluster) fn redeem(&self, node: usize, grant: &str) -> Answer {
        let form = [("grant_type", GRANT_JWT_BEARER), ("assertion", grant)];
        self.ask_until(node, "/token", &form, |reply| reply.status != 503)
    }

    /// Takes a person over the border: the grant and the token.
    pub(super) fn cross(&self, person: &str) -> (String, String) {
        let reply = self.ask_for_grant(person);
        assert_eq!(reply.status, 200, "{reply:?}");
        let grant = text(&reply.json, "access_token");
        let reply = self.redeem(ABROAD, &grant);
        assert_eq!(reply.status, 200, "{reply:?}");
        (grant, text(&reply.json, "access_token"))
    }

    fn introspected(&self, token: &str) -> Value {
        self.introspected_at(ABROAD, token)
    }

    fn introspected_at(&self, node: usize, token: &str) -> Value {
        self.ask_until(node, "/introspect", &[("token", token)], |reply| reply.status == 200).json
    }

    fn dies(&self, token: &str) {
        wait_until("the end of a token abroad", || {
            self.introspected(token) == json!({"active": false})
        });
    }
}

fn text(answer: &Value, name: &str) -> String {
    answer[name].as_str().unwrap_or_else(|| panic!("no {name} in {answer}")).to_owned()
}

/// Removes the last table with this header from a region's file, and requires that a visitor's token ends.
fn a_token_ends_with_its_table(node: usize, header: &str) {
    let world = World::form_after(open_the_border);
    let (_, token) = world.cross("ada");
    assert_eq!(world.introspected(&token)["active"], true);
    world.lab.edit(node, |text| {
        let (before, table) = text.rsplit_once(header).unwrap();
        format!("{before}{}", table.split_at(table.find("\n[").unwrap_or(table.len())).1)
    });
    world.lab.apply(node);
    world.dies(&token);
    wait_until("a list that marks the token", || {
        world.is_listed(ABROAD, World::issued(&token).status)
    });
    world.lab.finish();
}

#[test]
fn the_removal_of_an_inbound_border_ends_its_tokens() {
    a_token_ends_with_its_table(ABROAD, "[[inbound_border]]");
}

#[test]
fn the_removal_of_a_border_ends_its_tokens() {
    a_token_ends_with_its_table(HOME, "[[border]]");
}

#[test]
fn the_pseudonym_of_a_visitor_leads_to_a_block_at_home() {
    let world = World::form_after(open_the_border);
    let [(_, token), (_, other)] = ["ada", "grace"].map(|person| world.cross(person));
    let block = ["subject", "--mode", "block", "--for", "3600s", "--pseudonym", "--from", "value"];
    let abroad = world.operate(ABROAD, &text(&payload_of(&token), "sub"), &block);
    let at_home = abroad.out.trim().to_owned();
    let advice = abroad.refused(3);
    let command = format!("exequatur revoke {}", block.join(" ").replace("value", "FILE"));
    assert!(advice.contains(REGIONS[HOME].name) && advice.contains(&command), "{advice}");

    wait_until("the block", || world.operate(HOME, &at_home, &block).code == Some(0));
    world.dies(&token);
    assert_eq!(world.introspected(&other)["active"], true);
    assert_eq!(world.ask_for_grant("ada").error_id(), "subject_blocked");
    world.lab.finish();
}

#[test]
fn a_revoked_agent_acts_no_more_across_the_border() {
    let world = World::form_after(|lab| {
        open_the_border(lab);
        allow_billing_call(lab, ABROAD, "");
    });
    let answered = |node, form: &[(&str, &str)]| {
        world.ask_until(node, "/token", form, |reply| reply.status != 503)
    };
    let grant_by = |agent: &str| {
        let [customer, agent] =
            ["customer", agent].map(|name| world.sign(&world.claims(name, REGIONS[HOME].name, 60)));
        let kind = TokenType::AccessToken.urn();
        let more =
            [("actor_token", &*agent), ("actor_token_type", kind), ("audience", &issuer(ABROAD))];
        text(&answered(HOME, &[&exchange_of(&customer)[..], &more].concat()).json, "access_token")
    };
    let token_by = |agent: &str| text(&world.redeem(ABROAD, &grant_by(agent)).json, "access_token");
    let of_colleague = token_by("colleague");
    for agent in ["ada", "grace"] {
        let open = grant_by(agent);
        let token = token_by(agent);
        if agent == "ada" {
            assert_eq!(post_logout(&world, &logout(&world, HOME, &json!({}))).status, 200);
        } else {
            let block = [&OF_PERSON[..], &["--mode", "block", "--for", "1h"]].concat();
            let printed = world.operate(HOME, agent, &block).done();
            assert!(printed.contains("2 tokens"), "{printed}");
        }
        world.dies(&token);
        assert_eq!(world.redeem(ABROAD, &open).error_id(), "grant_unacceptable", "{agent}");
        let call = [&exchange_of(&token)[..], &[("resource", "https://billing.example")]].concat();
        assert_eq!(answered(ABROAD, &call).status, 400, "{agent}");
        wait_until("a mark in the list abroad", || {
            world.is_listed(ABROAD, World::issued(&token).status)
        });
    }
    assert_eq!(world.introspected(&of_colleague)["active"], true);
    world.lab.finish();
}

#[test]
fn home_revocation_ends_tokens_across_the_border() {
    let world = World::form_after(open_the_border);
    let reply = world.ask_for_grant("ada");
    assert_eq!(reply.status, 200, "{reply:?}");
    assert_eq!(reply.json["token_type"], "N_A");
    assert_eq!(reply.json["issued_token_type"], "urn:ietf:params:oauth:token-type:jwt");
    let purpose = json!([
        {"type": "exequatur_purpose", "purpose": "support", "legal_basis": "standard-clauses"},
    ]);
    assert_eq!(reply.json["authorization_details"], purpose);
    let grant = text(&reply.json, "access_token");
    let elsewhere = world.redeem(ELSEWHERE, &grant);
    assert_eq!(elsewhere.error_id(), "grant_type_unsupported", "{elsewhere:?}");
    let token = world.redeem(ABROAD, &grant);
    assert_eq!((token.status, &token.json["token_type"]), (200, &json!("Bearer")), "{token:?}");
    let again = world.redeem(ABROAD, &grant);
    assert_eq!((again.status, again.error_id()), (400, "grant_replayed"), "{again:?}");

    let ada = text(&token.json, "access_token");
    let answer = world.introspected(&ada);
    assert_eq!((&answer["active"], &answer["iss"]), (&json!(true), &json!(issuer(ABROAD))));
    assert_eq!(
        (&answer["email_domain"], &answer["scope"]),
        (&json!("example.com"), &json!("orders:read"))
    );
    assert_eq!(answer["authorization_details"], purpose);

    // The client that got the grant ends it, and with it the token.
    let (of_grace, grace) = world.cross("grace");
    let (_, edsger) = world.cross("edsger");
    let (_, barbara) = world.cross("barbara");
    let revoked = world.revoke_until_acknowledged(HOME, &of_grace);
    assert_eq!(revoked.status, 200, "{revoked:?}");
    world.dies(&grace);
    // A person is logged out at home.
    world.operate(HOME, "edsger", &OF_PERSON).done();
    world.dies(&edsger);
    assert_eq!(world.introspected(&barbara)["active"], true);
    // An operator of the home region suspends the rule.
    world.lab.sites[HOME].exequatur(&["revoke", "border", RULE]).done();
    world.dies(&barbara);
    world.dies(&ada);
    let refused = world.ask_for_grant("ada");
    assert_eq!((refused.status, refused.error_id()), (400, "border_suspended"), "{refused:?}");
    world.lab.sites[HOME].exequatur(&["revoke", "lift", "--border", RULE]).lifted();
    let (_, ada) = world.cross("ada");
    assert_eq!(world.introspected(&ada)["active"], true);
    // The key for grants is stolen and revoked. Other regions refuse its grants, and issued tokens stay valid.
    let grant = text(&world.ask_for_grant("grace").json, "access_token");
    let kid = text(&header_of(&grant), "kid");
    let end = ["keys", "revoke", "--region", REGIONS[HOME].name, "--", &kid];
    world.lab.sites[HOME].exequatur(&end).done();
    wait_until("the end of a key abroad", || {
        let reply = world.redeem(ABROAD, &grant);
        reply.error_id() == "grant_unacceptable"
    });
    assert_eq!(world.introspected(&ada)["active"], true);
    world.lab.finish();
}

/// Lets the orders service call a billing service, and that one a service of the other region.
fn allow_cross_region_calls(lab: &TestLab) {
    open_the_border(lab);
    let to = REGIONS[ABROAD].name;
    let calls = format!(
        "exchange_as = [\"{CLIENT}\"]\n\
         calls = [{{ to = \"{to}\", scopes = {{ \"invoices:read\" = [\"orders:read\"] }} }}]\n"
    );
    allow_billing_call(lab, HOME, &calls);
}

#[test]
fn a_token_whose_key_is_revoked_can_still_be_revoked_with_its_chain() {
    let world = World::form_after(allow_cross_region_calls);
    let billing = world.exchange_token(HOME, &world.exchange(HOME, "ada").token);
    let grant = world.grant(HOME, ABROAD, &billing.token, TokenType::AccessToken);
    let third = world.redeem(ABROAD, &text(&grant.json, "access_token"));
    let third = text(&third.json, "access_token");
    let kid = text(&header_of(&billing.token), "kid");
    world.lab.sites[HOME].exequatur(&["keys", "revoke", "--", &kid]).done();
    assert!(!world.is_active(HOME, &billing));
    assert_eq!(world.introspected(&third)["active"], true, "the key did not sign this token");
    assert_eq!(world.revoke_until_acknowledged(HOME, &billing.token).status, 200);
    world.dies(&third);
    world.lab.finish();
}

#[test]
fn a_grant_whose_key_is_revoked_can_still_be_revoked_with_its_token() {
    let world = World::form_after(open_the_border);
    let [by_client, by_operator] = ["ada", "grace"].map(|person| world.cross(person));
    let kid = text(&header_of(&by_client.0), "kid");
    world.lab.sites[HOME].exequatur(&["keys", "revoke", "--", &kid]).done();
    assert_eq!(world.introspected(&by_client.1)["active"], true, "the key did not sign this token");
    let answer = world.revoke_until_acknowledged(HOME, &by_client.0);
    assert_eq!(answer.status, 200, "{answer:?}");
    assert_ne!(answer.header("exequatur-receipt"), "");
    world.dies(&by_client.1);
    world.operate(HOME, &by_operator.0, &["token", "--from", "value"]).done();
    world.dies(&by_operator.1);
    world.lab.finish();
}

#[test]
fn an_opaque_token_is_not_reported_as_revoked_by_another_region() {
    let world = World::form_after(|lab| {
        let readers = format!("introspect_as = [\"{CLIENT}\"]\n");
        lab.edit(HOME, |text| {
            text.replacen(&readers, &format!("{readers}token = \"opaque\"\n"), 1)
        });
    });
    let subject = world.sign(&world.claims("ada", REGIONS[HOME].name, 60));
    let issued =
        world.ask_until(HOME, "/token", &exchange_of(&subject), |answer| answer.status == 200);
    let token = text(&issued.json, "access_token");
    assert_eq!(
        world.revoke_until_acknowledged(ABROAD, &token).error_id(),
        "token_type_not_revocable"
    );
    let said = world.operate(ABROAD, &token, &["token", "--from", "value"]).refused(3);
    assert!(said.contains("another region or a provider"), "{said}");
    assert_eq!(world.revoke_until_acknowledged(HOME, &token).status, 200);
    assert_eq!(world.introspected_at(HOME, &token), json!({"active": false}));
    world.lab.finish();
}

/// The ledger has no digest of the session that the other region could read.
#[test]
fn a_logout_at_home_ends_what_another_region_issued() {
    let world = World::form_after(allow_cross_region_calls);
    // A chain of calls: two services at home, and a third one abroad.
    let orders = world.exchange(HOME, "ada");
    let billing = world.exchange_token(HOME, &orders.token);
    let call_abroad = || world.grant(HOME, ABROAD, &billing.token, TokenType::AccessToken);
    let third = world.redeem(ABROAD, &text(&call_abroad().json, "access_token"));
    let third = text(&third.json, "access_token");
    let [(_, token), (_, other)] = ["ada", "grace"].map(|person| world.cross(person));
    let is_active = |token: &str| world.introspected(token)["active"] == json!(true);
    assert!(is_active(&token) && is_active(&other) && is_active(&third));
    assert!(world.is_active(HOME, &orders) && world.is_active(HOME, &billing));
    assert_eq!(post_logout(&world, &logout(&world, HOME, &json!({}))).status, 200);
    assert!(!world.is_active(HOME, &orders) && !world.is_active(HOME, &billing));
    assert_eq!(call_abroad().error_id(), "login_revoked");
    world.dies(&token);
    world.dies(&third);
    assert!(is_active(&other));
    world.lab.finish();
}

#[test]
fn a_region_that_does_not_agree_to_a_crossing_refuses_it() {
    let world = World::form_after(|lab| {
        open_the_border(lab);
        add_border(lab, ABROAD, "support-further", ELSEWHERE);
    });
    add_border(&world.lab, ELSEWHERE, "support-back", ABROAD);
    world.lab.apply(ELSEWHERE);
    let refused = |answer: &Answer, id: &str| {
        assert_eq!((answer.status, answer.error_id()), (400, id), "{answer:?}");
    };
    // A person crosses one border only.
    let grant = text(&world.ask_for_grant("ada").json, "access_token");
    refused(&world.grant(ABROAD, ELSEWHERE, &grant, TokenType::Jwt), "second_border");
    // The region accepts users of the home region only.
    let subject = world.sign(&world.claims("grace", REGIONS[ELSEWHERE].name, 60));
    let grant = world.grant(ELSEWHERE, ABROAD, &subject, TokenType::AccessToken);
    refused(&grant, "border_not_allowed");

    let set = |at: usize, verb: &str| {
        let region = REGIONS[ABROAD].name;
        world.lab.sites[at].exequatur(&["region", verb, region])
    };
    set(ABROAD, "evacuate").done();
    wait_until("a closed border", || world.ask_for_grant("ada").status == 400);
    refused(&world.ask_for_grant("ada"), "target_region_closed");
    set(ABROAD, "return").refused(4);
    set(HOME, "return").done();
    world.lab.finish();
}

#[test]
fn offline_verifier_learns_of_a_logout() {
    let world = World::form();
    let ada = world.exchange(HOME, "ada");
    let grace = world.exchange(HOME, "grace");
    world.operate(HOME, "ada", &OF_PERSON).done();
    wait_until("the place of a token in its list", || world.is_listed(HOME, ada.status));
    assert!(!world.is_listed(HOME, grace.status));
    world.lab.finish();
}
