//! Three regions that exchange statements and stage changes, without nodes or a ledger.

mod guarantees;
mod guests;
mod last_day;
mod onward;
mod sources;

use std::collections::{BTreeMap, BTreeSet};

use aws_lc_rs::signature::{Ed25519KeyPair, KeyPair as _};
use exequatur_core::{
    fixed::FixedBytes,
    region::{Jurisdiction, RegionId},
    time::UnixTime,
};
use exequatur_ledger::{
    IdentityKey,
    membership::{
        Applicant, Build, LEVELS, NewRegion, NodeDescription, NodeId, NodeTicket, RegisteredNode,
        Registration,
    },
};

use super::*;
use crate::{
    config::{CompiledConfig, SourceFile, StandInCopy, compile, compile_in_force, tests::JWKS},
    federation::{DocumentChange, FederationDocument, RegionProfile, RegionRoles, Users},
    region_policy::RegionPolicy,
    residency::BorderRule,
    revision::RevisionContent,
    trust::UserHome,
};

const PROVIDER: &str = "https://login.example.com/realms/global";
const NOW: UnixTime = UnixTime::from_seconds(1_790_000_000);

const BORDER: &str = r#"
[[border]]
to          = "us-east"
clients     = { gateway = "visitors" }
purposes    = ["support"]
legal_basis = { code = "adequacy-decision", note = "planted note" }
claims      = ["roles"]
scopes      = ["orders:read"]
limits      = { expires = 2027-06-30 }
owner       = "planted-owner"
"#;
const INBOUND_BORDER: &str = r#"
[[inbound_border]]
from     = "eu-central"
purposes = ["support"]
claims   = ["roles"]
scopes   = ["orders:read"]
"#;
const STAND_IN: &str = "[[stand_in]]\nregion = \"eu-central\"\n";
/// Takes the place of `[listen]`, and names the second region as a stand-in.
const IN_US: &str = "stand_ins.us-east = { jurisdiction = 'US', owner = 'planted-owner', expires = 2027-09-30, \
                     legal_basis = { code = 'standard-clauses', note = 'planted note' } }\n[listen]";

/// Returns [`IN_US`] for another stand-in.
fn abroad(name: &str, jurisdiction: &str) -> String {
    IN_US.replace("us-east", name).replace("US", jurisdiction)
}

/// One region with its file, its identity key and its agreements.
struct Region {
    name: RegionId,
    key: Ed25519KeyPair,
    text: String,
    agreements: Agreements,
}

struct World {
    document: FederationDocument,
    regions: [Region; 3],
    now: UnixTime,
}

const EU: usize = 0;
const US: usize = 1;
const AP: usize = 2;

fn file(name: &str, jurisdiction: &str, users: &str) -> String {
    format!(
        r#"
[region]
federation   = "example"
name         = "{name}"
jurisdiction = "{jurisdiction}"
issuer       = "https://{name}.id.example"
[listen]
plain_http = true
peer       = "127.0.0.1:8445"
[keys]
store = "software"
software = {{ file = "planted.keys", passphrase_file = "planted.passphrase" }}
[store]
url = "sqlite:planted.db"
[[provider]]    # planted comment
name        = "global"
preset      = "keycloak"
issuer      = "{PROVIDER}"
audience    = ["https://exequatur.example"]
acr         = {{ order = ["pwd", "otp", "key"] }}
home_region = {{ from = "/home_region", values = ["{users}"] }}
[[claim]]
from   = "/realm_access/roles"
class  = "entitlement"
action = {{ map = {{ reader = "reader" }} }}
to     = "roles"
[[claim]]
from   = "/email"
class  = "contact"
action = {{ coarsen = "email-domain", domains = ["example.com"] }}
to     = "domain"
[[resource]]
id     = "https://api.{name}.example/orders"
scopes = ["orders:read"]
claims = ["roles"]
[[client]]
id        = "gateway"
auth      = {{ private_key_jwt = "planted.jwks" }}
grants    = ["token-exchange"]
resources = ["https://api.{name}.example/orders"]
"#
    )
}

fn compiled(text: &str, document: Option<&FederationDocument>) -> CompiledConfig {
    let source = SourceFile { name: "region.toml".to_owned(), text: text.to_owned() };
    compile(&source, document, &|_| Ok(JWKS.into())).unwrap_or_else(|found| panic!("{found:?}"))
}

fn identity(key: &Ed25519KeyPair) -> IdentityKey {
    IdentityKey::Ed25519(FixedBytes(key.public_key().as_ref().try_into().unwrap()))
}

impl Region {
    fn new(name: &str, jurisdiction: &str, users: &str) -> Self {
        let key = Ed25519KeyPair::generate().unwrap();
        let text = file(name, jurisdiction, users);
        Self { name: RegionId::new(name).unwrap(), key, text, agreements: Agreements::default() }
    }

    fn edit(&mut self, from: &str, to: &str) {
        assert!(self.text.contains(from), "{from}");
        self.text = self.text.replacen(from, to, 1);
    }

    fn sign(&self, statement: Statement) -> SignedStatement {
        let signature = self.key.sign(&statement.signing_bytes());
        statement.signed(FixedBytes(signature.as_ref().try_into().unwrap()))
    }

    /// Returns the request that this region sends for an invite.
    fn request(&self, region: &NewRegion, expires_at: UnixTime) -> Applicant {
        let identity = identity(&self.key);
        let signature = FixedBytes([0; 64]);
        let description = NodeDescription {
            federation: FixedBytes([1; 32]),
            region: region.number,
            node: NodeId::new(1).unwrap(),
            key: identity,
            levels: LEVELS,
            build: Build { major: 0, minor: 1, patch: 0 },
        };
        let node = RegisteredNode {
            ticket: NodeTicket { description, signature },
            cluster: FixedBytes([2; 16]),
            epoch: 0,
            genesis: FixedBytes([3; 32]),
            address: "127.0.0.1:8445".to_owned(),
            policy: FixedBytes([4; 32]),
            registered_at: NOW,
        };
        Applicant {
            region: region.clone(),
            approval: signature,
            expires_at,
            identity,
            description: compiled(&self.text, None).description.to_json(),
            node: Registration { node, signature },
        }
    }
}

impl World {
    fn new() -> Self {
        let regions = [
            Region::new("eu-central", "EU", "eu"),
            Region::new("us-east", "US", "us"),
            Region::new("ap-southeast", "SG", "apac"),
        ];
        let mut document = crate::config::tests::three_regions();
        for region in &regions {
            let entry = document.regions.get_mut(&region.name).unwrap();
            entry.profile = compiled(&region.text, None).description.profile;
            entry.identity = Some(identity(&region.key));
            entry.roles = compiled(&region.text, None).description.roles;
        }
        Self { document, regions, now: NOW }
    }

    /// Both regions have approved [`BORDER`].
    fn with_border() -> Self {
        let mut world = Self::new();
        world.regions[EU].text += BORDER;
        world.regions[US].text += INBOUND_BORDER;
        world.approve(EU, US).unwrap();
        world.approve(US, EU).unwrap();
        world
    }

    fn name(&self, region: usize) -> RegionId {
        self.regions[region].name.clone()
    }

    fn compiled(&self, region: usize) -> CompiledConfig {
        compiled(&self.regions[region].text, Some(&self.document))
    }

    const fn facts<'a>(&self, compiled: &'a CompiledConfig) -> AgreementFacts<'a> {
        let progress = Progress { revision: 1, policy: (0, 1), secrets: 1 };
        AgreementFacts { compiled, progress, now: self.now }
    }

    /// Lets a region settle, and returns its latest statement for another one.
    fn statement(&mut self, from: usize, to: usize) -> Option<SignedStatement> {
        let compiled = self.compiled(from);
        let to = self.name(to);
        let facts = self.facts(&compiled);
        let region = &mut self.regions[from];
        region.agreements.settle(&facts);
        let next =
            region.agreements.links.get(&to)?.next_statement(&facts, &to, "key".into(), None);
        let next = next.map(|statement| region.sign(statement));
        let link = region.agreements.links.get_mut(&to)?;
        link.sent = next.or_else(|| link.sent.take());
        link.sent.clone()
    }

    fn deliver(&mut self, from: usize, to: usize, signed: &SignedStatement) -> Result<(), String> {
        let compiled = self.compiled(to);
        let from = self.name(from);
        self.regions[to].agreements.receive(&compiled, &from, signed)
    }

    /// Lets the first two regions talk until neither has anything new to say.
    fn talk(&mut self) {
        for (from, to) in [(EU, US), (US, EU)].repeat(3) {
            if let Some(signed) = self.statement(from, to) {
                self.deliver(from, to, &signed).unwrap();
            }
        }
    }

    fn proposal(&self, at: usize, other: usize) -> Option<Proposal> {
        self.regions[at].agreements.proposal(&self.compiled(at), &self.name(other))
    }

    fn decide(
        &mut self,
        at: usize,
        other: usize,
        proposal: &Proposal,
        yes: bool,
    ) -> Result<(), String> {
        let compiled = self.compiled(at);
        let other = self.name(other);
        let facts = self.facts(&compiled);
        self.regions[at].agreements.decide(&facts, &other, proposal.id, yes)?;
        self.talk();
        Ok(())
    }

    fn approve(&mut self, at: usize, other: usize) -> Result<(), String> {
        self.decide(at, other, &self.proposal(at, other).unwrap(), true)
    }

    fn link(&self) -> Option<&Link> {
        self.regions[EU].agreements.link(&self.compiled(EU), &self.name(US))
    }

    /// Returns the claims that the first region sends to the second, or `None` if it is closed.
    fn sent_claims(&mut self) -> Option<Vec<String>> {
        self.talk();
        self.open_rule().map(|rule| rule.claims)
    }

    /// Returns the rule of the first region under its last approvals, or `None` if it is closed.
    fn open_rule(&self) -> Option<BorderRule> {
        let mut policy = self.compiled(EU).policy;
        self.link().map(Link::outgoing).unwrap_or_default().restrict(&mut policy, &self.name(US));
        policy.borders.into_values().next().filter(|rule| !rule.clients.is_empty())
    }

    /// Both regions have approved [`BORDER`] for logins of the class `otp`.
    fn with_login_class() -> Self {
        let mut world = Self::new();
        world.talk();
        world.regions[EU].text += &BORDER.replace("{ expires", "{ acr = \"otp\", expires");
        world.regions[US].text += INBOUND_BORDER;
        world.approve(EU, US).unwrap();
        world.approve(US, EU).unwrap();
        world
    }

    /// Returns the class that the open border requires, and the approved ones.
    fn login_classes(&self) -> (String, Vec<String>) {
        let limits = self.open_rule().unwrap().limits;
        (limits.acr.unwrap_or_default(), limits.approved_acr.into_iter().flatten().collect())
    }

    /// Calls a function with the facts of a region, to which another one has shown a change.
    fn with_staged<T>(
        &self,
        at: usize,
        staged: &[(usize, &DocumentChange)],
        read: impl FnOnce(&Agreements, &ChangeFacts<'_>) -> T,
    ) -> T {
        let staged: BTreeMap<_, _> =
            staged.iter().map(|(by, change)| (self.name(*by), (*change).clone())).collect();
        let active: BTreeSet<_> = self.document.regions.keys().cloned().collect();
        let facts = ChangeFacts {
            compiled: &self.compiled(at),
            staged: &staged,
            active: &active,
            absent: &BTreeSet::new(),
        };
        read(&self.regions[at].agreements, &facts)
    }

    fn staged(&self, at: usize, by: &[(usize, &DocumentChange)]) -> Option<DocumentChange> {
        self.with_staged(at, by, Agreements::change_to_stage)
    }

    fn approve_change(&mut self, at: usize, change: &DocumentChange) -> Result<(), String> {
        let compiled = self.compiled(at);
        let facts = self.facts(&compiled);
        self.regions[at].agreements.decide_change(&facts, change, false, true)
    }

    /// Returns the change that gives a region these users.
    fn users(&self, region: usize, values: &[&str]) -> DocumentChange {
        let mut profile = self.document.regions[&self.name(region)].profile.clone();
        let values = values.iter().map(ToString::to_string).collect();
        let from = "/home_region".to_owned();
        let users = Users::Claim { from, values, otherwise: Vec::new(), missing: false };
        profile.users.insert(PROVIDER.to_owned(), users);
        DocumentChange::Profile(self.name(region), profile)
    }

    fn activate(&mut self, change: &DocumentChange) {
        self.document = change.apply(&self.document).unwrap().unwrap();
    }
}

#[test]
fn border_opens_after_both_regions_approve_the_same_words() {
    let mut world = World::new();
    world.regions[EU].text += BORDER;
    assert_eq!((world.sent_claims(), world.proposal(US, EU)), (None, None));

    let words = world.proposal(EU, US).unwrap().words;
    world.approve(EU, US).unwrap();
    assert_eq!(world.proposal(US, EU).unwrap().words, words);
    assert_eq!(world.link().unwrap().awaited(), Some(Awaited::Approval));
    assert!(world.approve(US, EU).unwrap_err().contains("lacks an `[[inbound_border]]`"));

    // A table in the file is no approval.
    world.regions[US].text += INBOUND_BORDER;
    assert_eq!(world.sent_claims(), None);
    world.approve(US, EU).unwrap();
    assert_eq!(world.sent_claims().unwrap(), ["roles"]);
    assert!(world.link().unwrap().approved().sends.is_empty(), "the key has not arrived");
}

#[test]
fn wider_terms_wait_while_the_approved_ones_stay() {
    let mut world = World::with_border();
    world.regions[EU].edit("claims      = [\"roles\"]", "claims      = [\"roles\", \"domain\"]");
    world.regions[US].edit("claims   = [\"roles\"]", "claims   = [\"roles\", \"domain\"]");
    for (at, other) in [(EU, US), (US, EU)] {
        assert_eq!(world.sent_claims().unwrap(), ["roles"]);
        world.approve(at, other).unwrap();
    }
    assert_eq!(world.sent_claims().unwrap().len(), 2);
}

#[test]
fn other_class_or_legal_basis_needs_an_approval() {
    for (from, to, sent) in
        [("\"entitlement\"", "\"contact\"", Some(vec![])), ("adequacy-decision", "consent", None)]
    {
        let mut world = World::with_border();
        world.regions[EU].edit(from, to);
        for (at, other) in [(EU, US), (US, EU)] {
            assert_eq!(world.sent_claims(), sent);
            world.approve(at, other).unwrap();
        }
        assert_eq!(world.sent_claims().unwrap(), ["roles"]);
    }
}

#[test]
fn other_legal_basis_closes_the_border_before_the_approvals_follow() {
    for code in ["consent", "contract", "standard-clauses"] {
        let mut world = World::with_border();
        assert!(world.open_rule().is_some());
        world.regions[EU].edit("adequacy-decision", code);
        assert!(world.open_rule().is_none(), "{code}");
    }
}

#[test]
fn further_classes_of_login_wait_for_both_regions() {
    for (from, to, floor) in [
        ("acr = \"otp\", ", "", ""),
        ("acr = \"otp\"", "acr = \"pwd\"", "pwd"),
        ("[\"pwd\", \"otp\", \"key\"]", "[\"otp\", \"pwd\", \"key\"]", "otp"),
    ] {
        let mut world = World::with_login_class();
        let approved = ("otp".to_owned(), vec!["key".to_owned(), "otp".to_owned()]);
        let before = world.compiled(EU);
        world.regions[EU].edit(from, to);
        assert!(!Terms::proposed(&before, &world.compiled(EU)).is_empty(), "{to}");
        for (at, other) in [(EU, US), (US, EU)] {
            assert_eq!(world.login_classes(), approved, "{to}");
            world.talk();
            assert_eq!(world.login_classes(), approved, "{to}");
            world.approve(at, other).unwrap();
        }
        let (required, classes) = world.login_classes();
        assert_eq!(required, floor);
        assert!(classes.is_empty() || classes.contains(&"pwd".to_owned()), "{classes:?}");
    }
}

#[test]
fn stronger_class_of_login_needs_no_approval() {
    let mut world = World::with_login_class();
    world.regions[EU].edit("acr = \"otp\"", "acr = \"key\"");
    assert_eq!(world.login_classes().0, "key");
    world.talk();
    assert_eq!(world.login_classes(), ("key".to_owned(), vec!["key".to_owned()]));
    assert_eq!((world.proposal(EU, US), world.proposal(US, EU)), (None, None));
}

#[test]
fn issuer_and_jurisdiction_stay_until_all_regions_approve() {
    let mut world = World::with_border();
    world.regions[US].edit("\"US\"", "\"CA\"");
    world.regions[US].edit("us-east.id.example", "canada.id.example");
    let CompiledConfig { policy, description, .. } = world.compiled(US);
    assert_eq!(
        (policy.jurisdiction.as_str(), &*policy.issuer),
        ("US", "https://us-east.id.example")
    );
    assert!(world.sent_claims().is_some());

    world.activate(&DocumentChange::Profile(world.name(US), description.profile));
    let policy = world.compiled(US).policy;
    assert_eq!(
        (policy.jurisdiction.as_str(), &*policy.issuer),
        ("CA", "https://canada.id.example")
    );
}

#[test]
fn withdrawn_terms_need_a_new_approval() {
    for (region, table) in [(EU, BORDER), (US, INBOUND_BORDER)] {
        let mut world = World::with_border();
        world.regions[region].edit(table, "");
        assert_eq!(world.sent_claims(), None);
        world.regions[region].text += table;
        assert_eq!(world.sent_claims(), None);
    }
}

#[test]
fn proposal_that_changed_after_its_display_is_refused() {
    let mut world = World::new();
    world.regions[EU].text += BORDER;
    world.regions[US].text += INBOUND_BORDER;
    world.approve(EU, US).unwrap();
    let shown = world.proposal(US, EU).unwrap();
    world.regions[EU].edit("2027-06-30", "2027-07-31");
    world.approve(EU, US).unwrap();
    assert!(world.decide(US, EU, &shown, true).unwrap_err().contains("changed since it was shown"));
    assert_eq!(world.sent_claims(), None);
}

#[test]
fn rejection_reaches_the_proposer() {
    let mut world = World::new();
    world.regions[EU].text += BORDER;
    world.approve(EU, US).unwrap();
    world.decide(US, EU, &world.proposal(US, EU).unwrap(), false).unwrap();
    assert_eq!(world.link().unwrap().awaited(), Some(Awaited::Rejected));
    assert_eq!(world.sent_claims(), None);
}

#[test]
fn unapproved_proposal_expires_and_an_approved_border_does_not() {
    let mut waiting = World::new();
    waiting.regions[EU].text += BORDER;
    waiting.approve(EU, US).unwrap();
    let mut open = World::with_border();
    waiting.now = NOW.plus(PROPOSAL_TTL);
    open.now = NOW.plus(PROPOSAL_TTL);
    waiting.talk();
    assert_eq!(waiting.proposal(US, EU), None);
    assert!(open.sent_claims().is_some());
}

#[test]
fn replayed_approval_reopens_nothing() {
    let mut world = World::with_border();
    let approval = world.statement(US, EU).unwrap();
    world.regions[US].edit(INBOUND_BORDER, "");
    world.talk();
    world.deliver(US, EU, &approval).unwrap();
    assert!(world.link().unwrap().outgoing().is_empty());
}

#[test]
fn statement_counts_only_from_its_signer_and_for_its_receiver() {
    let mut world = World::with_border();
    let signed = world.statement(EU, US).unwrap();
    assert!(world.deliver(EU, AP, &signed).unwrap_err().contains("for other regions"));
    assert!(world.deliver(AP, US, &signed).unwrap_err().contains("has not signed"));
    let forged = world.regions[AP].sign(signed.statement().clone());
    assert!(world.deliver(EU, US, &forged).unwrap_err().contains("has not signed"));
    assert!(world.deliver(AP, US, &forged).unwrap_err().contains("for other regions"));
    let altered = String::from(signed).replace("support", "adverts").try_into().unwrap();
    assert!(world.deliver(EU, US, &altered).unwrap_err().contains("has not signed"));
}

#[test]
fn statement_has_no_note_and_no_owner() {
    let text = String::from(World::with_border().statement(EU, US).unwrap());
    assert!(text.contains("support") && !text.contains("planted"), "{text}");
}

#[test]
fn words_have_no_control_characters() {
    let mut world = World::with_border();
    let mut statement = world.statement(EU, US).unwrap().statement().clone();
    let terms = statement.offers.borders.values_mut().next().unwrap();
    terms.purposes.insert("a\u{1b}[2K\r`\n\u{202e}".to_owned());
    statement.sequence += 1;
    world.deliver(EU, US, &world.regions[EU].sign(statement)).unwrap();
    let words = world.proposal(US, EU).unwrap().words.concat();
    assert!(words.contains(r"`a\u{1b}[2K\u{d}\u{60}\u{a}\u{202e}`"), "{words}");
}

#[test]
fn approvals_end_with_an_identity_key_or_a_jurisdiction() {
    for replaces_key in [true, false] {
        let mut world = World::with_border();
        let entry = world.document.regions.get_mut(&world.regions[US].name).unwrap();
        if replaces_key {
            world.regions[US].key = Ed25519KeyPair::generate().unwrap();
            entry.identity = Some(identity(&world.regions[US].key));
        } else {
            entry.profile.jurisdiction = Jurisdiction::new("CA").unwrap();
            world.regions[US].edit("\"US\"", "\"CA\"");
        }
        assert_eq!((world.link(), world.proposal(US, EU)), (None, None));
        assert_eq!(world.sent_claims(), None);
    }
}

#[test]
fn other_users_need_the_approval_of_each_region() {
    let mut world = World::new();
    let change = world.users(US, &["us", "ca"]);
    assert_eq!(world.staged(EU, &[(US, &change), (AP, &change)]), None);
    world.approve_change(EU, &change).unwrap();
    assert_eq!(world.staged(EU, &[(US, &change)]).as_ref(), Some(&change));
    // An approval proposes nothing that the region has withdrawn.
    assert_eq!(world.staged(EU, &[]), None);
}

#[test]
fn region_cannot_claim_the_users_of_another() {
    let mut world = World::new();
    let change = world.users(US, &["us", "eu"]);
    assert!(world.approve_change(AP, &change).unwrap_err().contains("could have the same users"));
}

#[test]
fn only_a_region_describes_itself() {
    let mut world = World::new();
    world.activate(&world.users(US, &["us", "ca"]));
    let fewer = world.users(US, &["us"]);
    assert_eq!(world.staged(EU, &[(AP, &fewer)]), None);
    assert_eq!(world.staged(EU, &[(US, &fewer)]), Some(fewer));
}

#[test]
fn region_stages_no_stand_in_role_that_it_has_not_approved() {
    let mut world = World::new();
    let known = world.document.regions[&world.name(EU)].roles.clone();
    let roles = RegionRoles { stand_ins: [world.name(US)].into(), ..known };
    let change = DocumentChange::Roles(world.name(EU), roles);
    world.regions[EU].edit("[listen]", IN_US);
    world.regions[US].text += STAND_IN;
    world.approve(EU, US).unwrap();
    assert_eq!((world.staged(EU, &[]), world.staged(US, &[(EU, &change)])), (None, None));

    world.approve(US, EU).unwrap();
    assert_eq!(world.staged(EU, &[]).as_ref(), Some(&change));
    for other in [US, AP] {
        assert_eq!(world.staged(other, &[(EU, &change)]).as_ref(), Some(&change));
    }
}

#[test]
fn region_withdraws_a_stand_in_that_its_file_or_the_approvals_lack() {
    let mut world = World::new();
    world.regions[EU].edit("[listen]", IN_US);
    world.regions[US].text += STAND_IN;
    world.approve(EU, US).unwrap();
    world.approve(US, EU).unwrap();
    world.activate(&world.staged(EU, &[]).unwrap());
    let none = BTreeSet::new();
    let us = BTreeSet::from([world.document.regions[&world.name(US)].number]);
    let withdrawn = |world: &World, is_active: bool, known: &BTreeSet<_>| {
        let active = BTreeSet::from_iter(is_active.then(|| world.name(EU)));
        let facts = ChangeFacts {
            compiled: &world.compiled(EU),
            staged: &BTreeMap::new(),
            active: &active,
            absent: &BTreeSet::new(),
        };
        world.regions[EU].agreements.withdrawn_stand_ins(&facts, known)
    };
    assert_eq!(withdrawn(&world, true, &us), none);

    world.regions[US].edit(STAND_IN, "");
    world.talk();
    assert_eq!(withdrawn(&world, true, &none), us);
    assert_eq!(withdrawn(&world, false, &none), none);
    assert_eq!(withdrawn(&world, false, &us), us);
    world.regions[EU].edit(IN_US, "[listen]");
    assert_eq!(withdrawn(&world, false, &none), us);
}

#[test]
fn automatic_failover_needs_the_stand_ins_approval_unless_its_time_grows() {
    let mut world = World::new();
    world.regions[EU].edit("[listen]", IN_US);
    world.regions[US].text += STAND_IN;
    world.approve(EU, US).unwrap();
    world.approve(US, EU).unwrap();
    let approved = |world: &mut World| {
        world.talk();
        let link = world.regions[US].agreements.link(&world.compiled(US), &world.name(EU));
        link.unwrap().approved().receives.stand_in.unwrap().failover_after
    };
    world.regions[EU].edit("[listen]", "failover = { after = '15s' }\n[listen]");
    assert_eq!(approved(&mut world), None, "operators can still evacuate the region");
    let words = world.proposal(US, EU).unwrap().words.concat();
    assert!(
        words.contains("without an operator when the region has been lost for 15 s"),
        "{words}"
    );
    world.approve(US, EU).unwrap();
    assert_eq!(approved(&mut world), Some(15));
    world.regions[EU].edit("'15s'", "'1m'");
    assert_eq!((approved(&mut world), world.proposal(US, EU)), (Some(60), None));
    world.regions[EU].edit("'1m'", "'30s'");
    assert_eq!(approved(&mut world), Some(60));
    assert!(world.proposal(US, EU).is_some());
}

#[test]
fn automatic_failover_warns_if_it_is_hasty_or_cannot_happen() {
    let mut world = World::new();
    let warnings = |world: &World| format!("{:?}", world.compiled(EU).warnings);
    world.regions[EU].edit("[listen]", "failover = { after = '9s' }\n[listen]");
    for part in ["with an `after` of 9 s", "the region has no stand-in"] {
        assert!(warnings(&world).contains(part), "{}", warnings(&world));
    }
    world.regions[EU].edit("'9s' }\n[listen]", &format!("'10s' }}\n{IN_US}"));
    assert!(!warnings(&world).contains("after"), "{}", warnings(&world));
    world.document.regions.remove(&world.name(AP));
    assert!(warnings(&world).contains("no second region could confirm"), "{}", warnings(&world));
    for wrong in ["'0s'", "'31m'"] {
        let text = world.regions[EU].text.replace("'10s'", wrong);
        let source = SourceFile { name: "region.toml".to_owned(), text };
        let errors = compile(&source, None, &|_| Ok(JWKS.into())).unwrap_err();
        assert!(format!("{errors:?}").contains("must be 1 s to 30 min"), "{errors:?}");
    }
}

#[test]
fn wider_document_gives_a_region_no_users_and_no_stand_in() {
    let mut world = World::new();
    world.activate(&world.users(EU, &["eu", "uk"]));
    world.document.regions.get_mut(&world.name(EU)).unwrap().roles.stand_ins =
        [world.name(US)].into();
    let policy = world.compiled(EU).policy;
    let UserHome::Claim { claims, .. } = &policy.providers[PROVIDER].home.people else { panic!() };
    let map = &claims[0].map;
    assert_eq!((map.get("eu"), map.get("uk")), (Some(&world.name(EU)), None));
    assert!(Terms::from_config(&world.compiled(EU), &world.name(US)).is_empty());
}

#[test]
fn invite_keeps_four_requests_and_a_fingerprint_selects_one() {
    let mut world = World::new();
    let invited = |name: &str, users: &str| InvitedRegion {
        name: RegionId::new(name).unwrap(),
        jurisdiction: Jurisdiction::new("BR").unwrap(),
        issuer: format!("https://{name}.id.example"),
        users: users.to_owned(),
        tiebreaker: false,
    };
    let check = |invited: &InvitedRegion| {
        world.with_staged(EU, &[], |a, facts| a.check_invite(facts, invited))
    };
    assert!(check(&invited("us-east", "br")).unwrap_err().contains("is a region in service"));
    assert!(check(&invited("sa-east", "us")).unwrap_err().contains("belong to `us-east`"));
    let new = invited("sa-east", "br");
    let until = NOW.plus(INVITE_TTL);
    let entry = check(&new).unwrap();
    let compiled = world.compiled(EU);
    let expired = AgreementFacts { now: until, ..world.facts(&compiled) };
    let agreements = &mut world.regions[EU].agreements;
    agreements.invite(&new.name, entry.clone(), until);

    let request =
        |jurisdiction, users| Region::new("sa-east", jurisdiction, users).request(&entry, until);
    let mut refusal = |request| agreements.receive_request(&compiled, &request).unwrap_err();
    assert!(refusal(request("US", "br")).contains("must have the jurisdiction BR"));
    assert!(refusal(request("BR", "eu")).contains("could have the same users"));
    let requests = [(); 5].map(|()| request("BR", "br"));
    let kept =
        requests.each_ref().map(|request| agreements.receive_request(&compiled, request).is_ok());
    assert_eq!(kept, [true, true, true, true, false]);
    agreements.receive_request(&compiled, &requests[0]).unwrap();

    let fingerprints = requests
        .each_ref()
        .map(|request| exequatur_ledger::membership::fingerprint(&request.identity));
    let selected = agreements.request(&new.name, &fingerprints[2]).unwrap();
    assert_eq!(selected.fingerprint().as_ref(), Some(&fingerprints[2]));
    assert_eq!(agreements.request(&new.name, &fingerprints[4]), None);
    agreements.settle(&expired);
    assert_eq!(agreements.request(&new.name, &fingerprints[2]), None);
    assert!(agreements.receive_request(&compiled, &requests[0]).is_err());
}

#[test]
fn region_that_returns_keeps_its_users_and_gets_only_the_invited_further_ones() {
    let mut world = World::new();
    world.activate(&world.users(US, &["us", "ca"]));
    let name = world.name(US);
    let until = NOW.plus(INVITE_TTL);
    let entry = NewRegion {
        name: name.to_string(),
        number: world.document.regions[&name].number,
        jurisdiction: "US".to_owned(),
        issuer: "https://us-east.id.example".to_owned(),
        users: "mx".to_owned(),
    };
    let compiled = world.compiled(EU);
    for (values, is_kept) in [(r#"us", "ca"#, true), (r#"us", "mx"#, true), (r#"us", "br"#, false)]
    {
        let agreements = &mut world.regions[EU].agreements;
        agreements.invite(&name, entry.clone(), until);
        let request = Region::new("us-east", "US", values).request(&entry, until);
        assert_eq!(agreements.receive_request(&compiled, &request).is_ok(), is_kept, "{values}");
    }
}

/// Returns the end of a `home_region` with a second claim, from the quote after its last value.
fn by_country(country: &str) -> String {
    format!(r#""], otherwise = [{{ from = "/country", values = ["{country}"] }}] }}"#)
}

#[test]
fn an_invite_gives_no_users_by_a_further_claim() {
    let mut world = World::new();
    let invited = InvitedRegion {
        name: RegionId::new("sa-east").unwrap(),
        jurisdiction: Jurisdiction::new("BR").unwrap(),
        issuer: "https://sa-east.id.example".to_owned(),
        users: "br".to_owned(),
        tiebreaker: false,
    };
    let entry = world.with_staged(EU, &[], |a, facts| a.check_invite(facts, &invited)).unwrap();
    let until = NOW.plus(INVITE_TTL);
    let compiled = world.compiled(EU);
    let agreements = &mut world.regions[EU].agreements;
    agreements.invite(&invited.name, entry.clone(), until);
    let mut region = Region::new("sa-east", "BR", "br");
    region.edit("br\"] }", &format!("br{}", by_country("BR")));
    let refusal = agreements.receive_request(&compiled, &region.request(&entry, until));
    let refusal = refusal.unwrap_err();
    assert!(refusal.contains("/home_region is missing and whose /country is"), "{refusal}");
    region.edit("values = [\"BR\"]", "values = []");
    agreements.receive_request(&compiled, &region.request(&entry, until)).unwrap();
}

#[test]
fn a_further_claim_counts_after_its_approval_and_only_for_one_region() {
    let mut world = World::new();
    world.regions[EU].edit("eu\"] }", &format!("eu{}", by_country("DE")));
    world.regions[US].edit("us\"] }", &format!("us{}", by_country("DE")));
    let proposal = |world: &World, at| {
        DocumentChange::Profile(world.name(at), world.compiled(at).description.profile)
    };
    let home_of_germans = |policy: &RegionPolicy| {
        let UserHome::Claim { claims, .. } = &policy.providers[PROVIDER].home.people else {
            panic!()
        };
        claims.get(1).and_then(|claim| claim.map.get("DE")).cloned()
    };
    let [first, second] = [EU, US].map(|at| proposal(&world, at));
    assert!(first.needs_approval(&world.document));
    assert_eq!(home_of_germans(&world.compiled(EU).policy), None);
    world.activate(&first);
    for at in [EU, AP] {
        assert_eq!(home_of_germans(&world.compiled(at).policy), Some(world.name(EU)));
    }
    let refusal = second.apply(&world.document).unwrap_err().to_string();
    assert!(refusal.contains("could have the same users"), "{refusal}");

    // The stand-in's own file, which claims the same country, has no effect on the copy.
    world.regions[EU].edit("[listen]", IN_US);
    world.regions[US].text += STAND_IN;
    let terms = Terms::from_config(&world.compiled(EU), &world.name(US)).stand_in.unwrap();
    let copy = copy(&world.regions[EU].text);
    let served = world.compiled(US).serve_copy(&world.name(EU), &copy, &terms).unwrap();
    assert_eq!(home_of_germans(&served.policy), Some(world.name(EU)));
}

const TIEBREAKER: &str = include_str!("../../../../region-configs/tiebreaker.toml");

impl World {
    /// The third region is a tiebreaker.
    fn with_tiebreaker() -> Self {
        let mut world = Self::new();
        let text = TIEBREAKER.replace("\"tiebreaker\"", "\"ap-southeast\"");
        let profile = compiled(&text, None).description.profile;
        world.document.regions.get_mut(&world.regions[AP].name).unwrap().profile = profile;
        world.regions[AP].text = text;
        world
    }

    /// Returns the errors in a file.
    fn errors(&self, text: String) -> String {
        let source = SourceFile { name: "region.toml".to_owned(), text };
        let found = compile(&source, Some(&self.document), &|_| Ok(JWKS.into())).unwrap_err();
        found.iter().map(ToString::to_string).collect()
    }
}

#[test]
fn no_file_shares_users_with_a_tiebreaker() {
    let world = World::with_tiebreaker();
    let third = world.compiled(AP);
    assert_eq!((third.settings.listen.public, third.warnings), (None, Vec::new()));
    let policy = world.compiled(EU).policy;
    let issuing: Vec<&str> = policy.issuing_regions().map(|(name, _)| name.as_str()).collect();
    assert_eq!((issuing, policy.region_issuers.len()), (vec!["eu-central", "us-east"], 2));

    let text = &world.regions[EU].text;
    let reader = "introspect_in = [\"ap-southeast\"]\n[[client]]";
    for edited in [
        text.replace("[listen]", &abroad("ap-southeast", "CH")),
        text.replace("[[client]]", reader),
        text.clone() + &BORDER.replace("us-east", "ap-southeast"),
        text.clone() + &INBOUND_BORDER.replace("eu-central", "ap-southeast"),
        text.clone() + &STAND_IN.replace("eu-central", "ap-southeast"),
    ] {
        let errors = world.errors(edited);
        assert!(errors.contains("`ap-southeast` is a tiebreaker"), "{errors}");
    }
    for (table, key) in [(INBOUND_BORDER, "inbound_border"), (STAND_IN, "stand_in")] {
        let errors = world.errors(world.regions[AP].text.clone() + table);
        assert!(errors.contains(&format!("so it has no `{key}`")), "{errors}");
    }
}

#[test]
fn tiebreaker_stages_other_users_without_an_operator() {
    let world = World::with_tiebreaker();
    let change = world.users(US, &["us", "ca"]);
    assert_eq!(world.staged(AP, &[(US, &change)]).as_ref(), Some(&change));
    assert_eq!(world.staged(EU, &[(US, &change), (AP, &change)]), None);
    let open = world.with_staged(US, &[], |own, facts| own.open_change(facts, &change));
    assert_eq!(open.waits_for, BTreeSet::from([world.name(EU)]));
}

#[test]
fn a_change_that_waits_for_a_lost_region_names_it_and_does_not_delay_its_return() {
    // The ids of the changes decide among equals, and each further value gives another id.
    for value in ["a", "b", "c", "d", "e", "f", "g", "h"] {
        let mut world = World::new();
        let users = world.users(AP, &["apac", value]);
        let mut returning = world.document.regions[&world.name(EU)].clone();
        returning.identity = Some(identity(&Ed25519KeyPair::generate().unwrap()));
        let admission = DocumentChange::Admit(world.name(EU), Box::new(returning));
        let compiled = world.compiled(US);
        world.approve_change(US, &users).unwrap();
        let settled = world.facts(&compiled);
        world.regions[US].agreements.decide_change(&settled, &admission, true, true).unwrap();
        let facts = ChangeFacts {
            compiled: &compiled,
            staged: &[(world.name(AP), users.clone())].into(),
            active: &[world.name(US), world.name(AP)].into(),
            absent: &[world.name(EU)].into(),
        };
        let own = &world.regions[US].agreements;
        assert_eq!(own.open_change(&facts, &users).waits_for, [world.name(EU)].into());
        assert_eq!(own.open_change(&facts, &admission).waits_for, [world.name(AP)].into());
        assert_eq!(own.change_to_stage(&facts), Some(admission));
    }
}

#[test]
fn no_entry_of_another_region_makes_a_file_unusable() {
    const ISSUER: &str = "https://new.example";
    type Edit = fn(&mut RegionProfile);
    let issuer: Edit = |profile| profile.issuer = ISSUER.to_owned();
    let base = World::new().regions[EU].text.replace("[listen]", IN_US);
    let outside = BORDER.replace("\"us-east\"", &format!("\"{ISSUER}\"\nid = \"out\""));
    let same = BORDER.replace("adequacy-decision", "same-jurisdiction");
    let cases: [(String, Edit); 7] = [
        (base.replace("https://api.eu-central.example/orders", ISSUER), issuer),
        (base.replace("https://eu-central.id.example", ISSUER), issuer),
        (base.clone(), |profile| profile.issuer = PROVIDER.to_owned()),
        (base.clone() + &outside, issuer),
        (base.clone() + &same, |_| {}),
        (base.clone() + "[revocation]\nmax_staleness = \"20s\"\n", |profile| {
            profile.max_rtt_ms = 5_000;
        }),
        (base.clone(), |profile| {
            profile.tiebreaker = true;
            profile.issuer = exequatur_core::issuer::tiebreaker_issuer("us-east");
            profile.users.clear();
        }),
    ];
    for (case, (text, edit)) in cases.into_iter().enumerate() {
        let mut world = World::new();
        let us = world.name(US);
        edit(&mut world.document.regions.get_mut(&us).unwrap().profile);
        let source = SourceFile { name: "region.toml".to_owned(), text };
        let read = |_: &str| -> Result<Vec<u8>, String> { Ok(JWKS.into()) };
        assert!(compile(&source, Some(&world.document), &read).is_err(), "case {case}");
        let compiled = compile_in_force(&source, Some(&world.document), &read)
            .unwrap_or_else(|found| panic!("case {case}: {found:?}"));
        assert!(compiled.conflicts.keys().eq([&us]), "case {case}");
        // Borders need the issuer, so those with that region are closed, and no others.
        assert!(compiled.policy.region_issuers.keys().eq([&world.name(AP), &world.name(EU)]));
        assert_eq!(compiled.policy.issuer, "https://eu-central.id.example");
        assert_eq!(compiled.federation, world.document);
        assert_eq!(compiled.policy.stand_ins.contains(&us), !world.document.is_tiebreaker(&us));
    }
    // A fault of the file itself stays an error.
    let source = SourceFile { name: "region.toml".to_owned(), text: base + "unknown = 1" };
    assert!(compile_in_force(&source, Some(&World::new().document), &|_| Ok(JWKS.into())).is_err());
}

#[test]
fn the_description_of_a_document_covers_the_versions_that_a_region_has_missed() {
    let mut world = World::new();
    let earlier = world.document.clone();
    world.activate(&world.users(US, &["us", "uk"]));
    let roles = RegionRoles { ca: Some("planted".to_owned()), ..RegionRoles::default() };
    world.activate(&DocumentChange::Roles(world.name(EU), roles));
    world.activate(&DocumentChange::Remove(world.name(AP)));
    let words = world.document.describe_since(Some(&earlier)).join("\n");
    for part in
        ["ap-southeast (SG) leaves", "\"uk\" or \"us\"", "eu-central has the stand-ins [], the CA"]
    {
        assert!(words.contains(part), "{words}");
    }
    assert!(world.document.describe_since(Some(&world.document)).is_empty());
    assert!(world.document.describe_since(None).join("\n").contains("us-east has the fingerprint"));
}

#[test]
fn invite_decides_whether_a_region_joins_as_a_tiebreaker() {
    let mut world = World::new();
    let until = NOW.plus(INVITE_TTL);
    let compiled = world.compiled(EU);
    let ordinary = Region::new("tiebreaker", "CH", "ch");
    let small = Region { text: TIEBREAKER.to_owned(), ..Region::new("tiebreaker", "CH", "") };
    for tiebreaker in [true, false] {
        let unless = |text: &str| if tiebreaker { String::new() } else { text.to_owned() };
        let invited = InvitedRegion {
            name: small.name.clone(),
            jurisdiction: Jurisdiction::new("CH").unwrap(),
            issuer: unless("https://tiebreaker.id.example"),
            users: unless("ch"),
            tiebreaker,
        };
        let entry = world.with_staged(EU, &[], |own, facts| own.check_invite(facts, &invited));
        let entry = entry.unwrap();
        let agreements = &mut world.regions[EU].agreements;
        agreements.invite(&invited.name, entry.clone(), until);
        let kept = [&small, &ordinary].map(|region| {
            agreements.receive_request(&compiled, &region.request(&entry, until)).is_ok()
        });
        assert_eq!(kept, [tiebreaker, !tiebreaker]);
    }
}

fn copy(text: &str) -> StandInCopy {
    let files = [("planted.jwks".to_owned(), JWKS.to_owned())].into();
    StandInCopy::new(&RevisionContent { region: text.to_owned(), files })
}

#[test]
fn copy_has_no_comment_path_or_border() {
    let text = serde_json::to_string(&copy(&World::with_border().regions[EU].text)).unwrap();
    assert!(text.contains("gateway") && text.contains("/realm_access/roles"), "{text}");
    assert!(!text.contains("planted") && !text.contains("support"), "{text}");
}

#[test]
fn stand_in_serves_nothing_beyond_the_approved_terms() {
    let mut world = World::new();
    world.regions[EU].edit("[listen]", IN_US);
    world.regions[US].text += STAND_IN;
    let terms = Terms::from_config(&world.compiled(EU), &world.name(US)).stand_in.unwrap();
    let serve = |from: &str, to: &str| {
        let copy = copy(&world.regions[EU].text.replace(from, to));
        world.compiled(US).serve_copy(&world.name(EU), &copy, &terms).unwrap()
    };
    assert_eq!(serve("reader = ", "viewer = ").faults, [""; 0]);

    let preset = "preset      = \"keycloak\"";
    for (from, to, fault) in [
        (preset, &*format!("{preset}\njwks_uri = 'https://other.example/k'"), "exequatur approve"),
        (preset, &format!("{preset}\njwks_file = 'pin'"), "write `jwks_files."),
        (preset, &format!("{preset}\nbearer_token_file = 'pin'"), "write `bearer_token_files."),
    ] {
        let served = serve(from, to);
        assert!(served.providers.is_empty() && served.policy.providers.is_empty(), "{to}");
        let is_approved = fault != "exequatur approve";
        assert_eq!(served.keyless_providers.len(), usize::from(is_approved), "{to}");
        assert!(served.faults.concat().contains(fault), "{:?}", served.faults);
    }
    for (from, to, fault) in [
        ("claims = [\"roles\"]", "claims = [\"domain\"]", "exequatur approve"),
        ("[store]", "access_token.algorithm = 'EdDSA'\n[store]", "exequatur approve"),
        ("[[resource]]", "[[resource]]\nalgorithm = 'RS256'", "exequatur approve"),
    ] {
        let served = serve(from, to);
        assert!(served.policy.resources.is_empty(), "{to}");
        assert!(served.faults.concat().contains(fault), "{:?}", served.faults);
    }
    let served = serve("\"planted.jwks\"", "\"https://other.example/keys\"");
    assert!(served.policy.clients.is_empty(), "{:?}", served.faults);
    assert!(!served.certificates && serve("[store]", "certificates = true\n[store]").certificates);
    // The failover key signs for one home only, so both regions may have the same service.
    let served = serve("api.eu-central.example", "api.us-east.example");
    assert_eq!((served.policy.resources.len(), served.faults.len()), (1, 0));
}

#[test]
fn stand_in_signs_with_the_algorithms_of_home_and_not_with_its_own() {
    let mut world = World::new();
    world.regions[EU].edit("[listen]", IN_US);
    world.regions[EU].text += "[[resource]]\nid = 'urn:example:mail'\nalgorithm = 'RS256'\n";
    world.regions[US].text += STAND_IN;
    world.regions[US].edit("[store]", "access_token.algorithm = 'RS256'\n[store]");
    let serve = |world: &World| {
        let terms = Terms::from_config(&world.compiled(EU), &world.name(US)).stand_in.unwrap();
        let copy = copy(&world.regions[EU].text);
        let served = world.compiled(US).serve_copy(&world.name(EU), &copy, &terms).unwrap();
        let names = served.algorithms().into_iter().map(|found| found.as_str().to_owned());
        assert_eq!(names.collect::<BTreeSet<_>>(), terms.algorithms);
        assert!(served.policy.resources.values().all(|resource| resource.algorithm.is_some()));
        (served.default_algorithm.as_str(), Vec::from_iter(terms.algorithms).join(" "))
    };
    assert_eq!(serve(&world), ("ES256", "ES256 RS256".to_owned()));
    world.approve(EU, US).unwrap();
    world.approve(US, EU).unwrap();

    world.regions[EU].edit("[store]", "access_token.algorithm = 'EdDSA'\n[store]");
    assert_eq!(serve(&world), ("EdDSA", "EdDSA RS256".to_owned()));
    world.talk();
    let words = world.proposal(US, EU).unwrap().words.concat();
    assert!(words.contains("signs with `EdDSA`, `RS256`"), "{words}");
}

#[test]
fn both_ends_see_the_price_of_a_stand_in() {
    let mut world = World::new();
    let before = world.compiled(EU);
    world.regions[EU].edit("[listen]", IN_US);
    let after = world.compiled(EU);
    let at_home = world.proposal(EU, US).unwrap().words;
    world.approve(EU, US).unwrap();
    for words in [Terms::proposed(&before, &after), at_home, world.proposal(US, EU).unwrap().words]
    {
        let words = words.concat();
        for part in [
            "from /jwks of eu-central",
            "send their secrets",
            "open the sealed trailer",
            "gets whole global tokens with all their claims, and the paths and queries",
            "has the legal basis `standard-clauses`, until 2027-09-30",
        ] {
            assert!(words.contains(part), "{words}");
        }
    }
    let added = after.stand_in_steps(&before).concat();
    assert!(added.contains("config export haproxy") && !added.contains("border"), "{added}");
    let removed = before.stand_in_steps(&after).concat();
    assert!(removed.contains("config export haproxy"), "{removed}");
    assert!(removed.contains("keys rotate digest"), "{removed}");
    assert_eq!(after.stand_in_steps(&after), [""; 0]);
}

#[test]
fn a_stand_in_gives_the_providers_ids_only_after_it_has_approved_that() {
    let mut world = World::new();
    world.regions[EU].edit("[listen]", IN_US);
    world.regions[US].text += STAND_IN;
    world.approve(EU, US).unwrap();
    world.approve(US, EU).unwrap();
    let serve = |world: &mut World| {
        world.talk();
        let home = world.name(EU);
        let compiled = world.compiled(US);
        let link = world.regions[US].agreements.link(&compiled, &home);
        let terms = link.unwrap().approved().receives.stand_in.unwrap();
        compiled.serve_copy(&home, &copy(&world.regions[EU].text), &terms).unwrap()
    };
    let before = world.compiled(EU);
    let earlier_copy = copy(&world.regions[EU].text);
    world.regions[EU].edit("[[resource]]", "[[resource]]\nsubject = 'provider'");
    // The earlier copy would give the service pseudonyms.
    assert!(earlier_copy.withdrawn_by(&copy(&world.regions[EU].text)).is_some());
    let waiting = serve(&mut world);
    assert!(waiting.policy.resources.is_empty());
    assert!(waiting.faults.concat().contains("exequatur approve"), "{:?}", waiting.faults);

    let at_home = Terms::proposed(&before, &world.compiled(EU));
    for words in [at_home.concat(), world.proposal(US, EU).unwrap().words.concat()] {
        assert!(words.contains("puts the provider's ids of users into tokens for"), "{words}");
    }
    world.approve(US, EU).unwrap();
    let served = serve(&mut world).policy;
    let resource = served.resource("https://api.eu-central.example/orders").unwrap();
    let key = crate::subject::PairwiseKey::new(&[7; 32]);
    let ada = crate::subject::Subject { issuer: PROVIDER, tenant: None, value: "ada" };
    assert_eq!(resource.subject_of(&key, &ada), "ada");

    // Moving on gives the service nothing new. The day survives the copy's JSON.
    let moving = "sector = 'orders'\nprovider_subject_until = 2027-06-30";
    world.regions[EU].edit("subject = 'provider'", moving);
    let served = serve(&mut world).policy;
    let resource = served.resource("https://api.eu-central.example/orders").unwrap();
    assert_eq!(resource.migration_end(), Some(UnixTime::from_seconds(1_814_400_000)));
    assert_eq!(world.proposal(US, EU), None);
}

#[test]
fn missing_key_file_is_named_with_the_entries_that_match_no_provider() {
    let mut world = World::new();
    world.regions[EU].edit("[listen]", IN_US);
    world.regions[US].text += STAND_IN;
    world.regions[US].text += "jwks_files = { partner = 'pin' }\n";
    let terms = Terms::from_config(&world.compiled(EU), &world.name(US)).stand_in.unwrap();
    let preset = "preset      = \"keycloak\"";
    let pinned = format!("{preset}\njwks_file = 'pin'");
    let copy = copy(&world.regions[EU].text.replace(preset, &pinned));

    let served = world.compiled(US).serve_copy(&world.name(EU), &copy, &terms).unwrap();
    let faults = served.faults.concat();
    let issuer = terms.providers.iter().find(|issuer| faults.contains(issuer.as_str())).unwrap();
    assert!(faults.contains(&format!("write `jwks_files.{issuer:?} = ")), "{faults}");
    assert!(faults.contains("match no provider: \"partner\""), "{faults}");
}

impl World {
    /// The second region holds the copy of revision 5 of the first one, and is its declared stand-in.
    fn with_copy() -> Self {
        let mut world = Self::new();
        world.regions[EU].edit("[listen]", IN_US);
        world.regions[US].text += STAND_IN;
        world.approve(EU, US).unwrap();
        world.approve(US, EU).unwrap();
        let home = world.name(EU);
        let stand_in = world.name(US);
        world.document.regions.get_mut(&home).unwrap().roles.stand_ins = [stand_in].into();
        let link = world.regions[US].agreements.links.get_mut(&home).unwrap();
        let needs = link.theirs().unwrap().offers.stand_in.clone().unwrap();
        let label = CopyLabel { revision: 5, minimum_revision: 5, applied_at: NOW };
        link.package = Some(crate::content::Fingerprint::new(b"revision 5"));
        link.copy = Some(ArrivedCopy { label, needs });
        assert!(world.held_copy(false).is_some());
        world
    }

    /// Lets the second region settle, and returns the copy that it then holds of the first one.
    fn held_copy(&mut self, is_serving: bool) -> Option<HeldCopy> {
        let compiled = self.compiled(US);
        let home = self.name(EU);
        let homes = is_serving.then(|| home.clone()).into_iter().collect();
        let facts = self.facts(&compiled);
        let agreements = &mut self.regions[US].agreements;
        agreements.settle(&facts);
        agreements.hold_copies(&compiled, &StandInDuties { homes, time: NOW });
        agreements.copies.get(&home).cloned()
    }

    /// Admits the first region with a new identity key. Returns the words of that change.
    fn replace_identity(&mut self, jurisdiction: &str) -> String {
        let name = self.name(EU);
        let until = NOW.plus(INVITE_TTL);
        let entry = NewRegion {
            name: name.to_string(),
            number: self.document.regions[&name].number,
            jurisdiction: jurisdiction.to_owned(),
            issuer: "https://eu-central.id.example".to_owned(),
            users: "eu".to_owned(),
        };
        let request = Region::new("eu-central", jurisdiction, "eu").request(&entry, until);
        let compiled = self.compiled(US);
        let agreements = &mut self.regions[US].agreements;
        agreements.invite(&name, entry, until);
        agreements.receive_request(&compiled, &request).unwrap();
        let change = agreements.requests().next().unwrap().clone();
        let next = change.apply(&self.document).unwrap().unwrap();
        assert_eq!(DocumentChange::between(&self.document, &next).as_ref(), Some(&change));
        let words = change.describe(&self.document).join("\n");
        self.document = next;
        words
    }
}

#[test]
fn stand_in_that_serves_outlasts_a_new_identity_key_until_the_return() {
    let mut world = World::with_copy();
    let held = world.held_copy(true);
    let words = world.replace_identity("EU");
    assert!(words.contains("it goes on until eu-central returns"), "{words}");
    assert_eq!(world.document.regions[&world.name(EU)].roles.stand_ins, [world.name(US)].into());
    assert_eq!(world.held_copy(true), held);
    assert!(world.regions[US].agreements.links.is_empty(), "the new key has no approval");
    assert_eq!(world.held_copy(false), None);
}

#[test]
fn stand_in_that_serves_ends_with_a_move_or_by_its_own_file() {
    let mut world = World::with_copy();
    let words = world.replace_identity("CH");
    assert!(words.contains("it stops at once"), "{words}");
    assert_eq!(world.held_copy(true), None);

    let mut world = World::with_copy();
    world.regions[US].edit(STAND_IN, "");
    assert_eq!(world.held_copy(true), None);
}

#[test]
fn statement_of_a_restored_region_takes_nothing_from_the_copy_that_is_served() {
    let mut world = World::with_copy();
    let held = world.held_copy(true);
    assert!(held.as_ref().is_some_and(|held| held.terms.classes.contains("entitlement")));
    // The backup has other files.
    world.regions[EU].edit("claims = [\"roles\"]", "");
    world.talk();
    assert_eq!(world.held_copy(true), held);
    // The backup has no approvals.
    world.regions[EU].agreements = Agreements::default();
    world.now = NOW.plus(INVITE_TTL);
    let signed = world.statement(US, EU).unwrap();
    world.deliver(US, EU, &signed).unwrap();
    world.talk();
    assert_eq!(world.held_copy(true), held);
    assert_eq!(world.held_copy(false), None);
}

impl World {
    /// The first region has a border to the second, and each stands in for the other.
    fn with_all_agreements() -> Self {
        let mut world = Self::with_copy();
        world.regions[EU].text += BORDER;
        world.regions[EU].text += &STAND_IN.replace("eu-central", "us-east");
        world.regions[US].text += INBOUND_BORDER;
        world.regions[US].edit("[listen]", &abroad("eu-central", "EU"));
        for (at, other) in [(EU, US), (US, EU), (EU, US)] {
            world.approve(at, other).unwrap();
        }
        let [to_us, to_eu] = world.agreed();
        assert!(to_us.has_border() && to_us.stand_in.is_some() && to_eu.stand_in.is_some());
        world
    }

    /// Returns what both of the first two regions have approved, from the first and from the second.
    fn agreed(&self) -> [Terms; 2] {
        [(EU, US), (US, EU)].map(|(from, to)| {
            let link = self.regions[from].agreements.link(&self.compiled(from), &self.name(to));
            link.map(Link::outgoing).unwrap_or_default()
        })
    }

    /// Recovers the first region with a new identity key. Returns the change that would admit it.
    fn recover(&mut self) -> DocumentChange {
        let name = self.name(EU);
        let mut description = self.document.regions[&name].clone();
        let region = &mut self.regions[EU];
        region.key = Ed25519KeyPair::generate().unwrap();
        let new = identity(&region.key);
        let old = description.identity.replace(new).unwrap();
        region.agreements.renew_own(&name, old, new);
        DocumentChange::Admit(name, Box::new(description))
    }

    /// Approves an admission in the second region, and returns what that says about the renewal.
    fn approve_key(&mut self, change: &DocumentChange, renewal: Renewal) -> String {
        self.approve_change(US, change).unwrap();
        let compiled = self.compiled(US);
        let facts = self.facts(&compiled);
        let agreements = &mut self.regions[US].agreements;
        agreements.renew_with(&facts, change, renewal);
        agreements.describe_renewal(&compiled, change, renewal).join("\n")
    }

    /// Returns the proposal of a key in the second region, while the first one is out of service.
    fn key_proposal(&self, key: &str, staged: Option<&DocumentChange>) -> Option<Proposal> {
        let facts = ChangeFacts {
            compiled: &self.compiled(US),
            staged: &staged.map(|change| (self.name(AP), change.clone())).into_iter().collect(),
            active: &[self.name(US), self.name(AP)].into(),
            absent: &[self.name(EU)].into(),
        };
        self.regions[US].agreements.key_proposal(&facts, &self.name(EU), key, Renewal::All)
    }
}

#[test]
fn one_approval_of_a_new_key_renews_both_directions_without_a_gap() {
    let mut world = World::with_all_agreements();
    let before = world.agreed();
    let held = world.held_copy(true);
    assert!(held.is_some());
    let change = world.recover();
    let words = world.approve_key(&change, Renewal::All);
    for part in ["go to us-east (US)", "us-east (US) may stand in", "new key gets the pseudonym"] {
        assert!(words.contains(part), "{words}");
    }
    world.activate(&change);
    assert_eq!(world.held_copy(true), held);

    // The recovered region starts a day later.
    world.now = NOW.plus(INVITE_TTL);
    assert_eq!(world.held_copy(true), held);
    let link = &world.regions[US].agreements.links[&world.name(EU)];
    assert_eq!(link.awaited(), Some(Awaited::Renewal));
    world.talk();
    assert_eq!(world.agreed(), before);
    assert_eq!(world.held_copy(true), held);
    assert_eq!((world.proposal(EU, US), world.proposal(US, EU)), (None, None));
    let Some(DocumentChange::Roles(_, roles)) = world.staged(US, &[]) else {
        panic!("the second region does not name its stand-in again");
    };
    assert_eq!(roles.stand_ins, [world.name(EU)].into());
}

#[test]
fn renewed_link_names_its_former_binding_until_the_tokens_of_that_have_expired() {
    let mut world = World::with_all_agreements();
    let former = |world: &World| {
        [(EU, US), (US, EU)].map(|(here, other)| {
            world.regions[here].agreements.links[&world.name(other)].former_binding()
        })
    };
    let binding = world.compiled(US).binding(&world.name(EU));
    assert_eq!(former(&world), [None; 2]);
    let change = world.recover();
    world.approve_key(&change, Renewal::All);
    world.activate(&change);
    world.talk();
    world.now = NOW.plus(crate::region_policy::TOKEN_LIFETIME_MAX);
    world.talk();
    assert_eq!(former(&world), [binding; 2]);
    world.now = NOW.plus(INVITE_TTL);
    world.talk();
    assert_eq!(former(&world), [None; 2]);
}

#[test]
fn renewal_is_never_wider_than_the_approvals_of_the_old_key() {
    let mut world = World::with_border();
    let change = world.recover();
    world.approve_key(&change, Renewal::All);
    world.activate(&change);
    world.regions[EU].edit("claims      = [\"roles\"]", "claims = [\"roles\", \"domain\"]");
    world.regions[US].edit("claims   = [\"roles\"]", "claims = [\"roles\", \"domain\"]");
    // The wider terms are the first that the second region hears of the new key.
    world.statement(EU, US);
    world.approve(EU, US).unwrap();
    assert_eq!(world.sent_claims(), Some(vec!["roles".to_owned()]));
    assert!(world.proposal(US, EU).unwrap().incoming.is_some());
}

#[test]
fn region_renews_nothing_for_a_key_that_its_own_operator_has_not_approved() {
    for approves_another_key in [false, true] {
        let mut world = World::with_all_agreements();
        let before = world.agreed();
        if approves_another_key {
            let other = world.recover();
            world.approve_key(&other, Renewal::All);
        }
        let change = world.recover();
        world.activate(&change);
        world.talk();
        assert_eq!(world.agreed(), [Terms::default(), Terms::default()]);
        // The recovered region's side waits for that operator.
        world.approve(US, EU).unwrap();
        assert_eq!(world.agreed(), before);
    }
}

#[test]
fn nothing_is_renewed_after_a_refusal_or_a_move() {
    let cases = [
        (Renewal::Nothing, "EU", "nothing is renewed: "),
        (Renewal::All, "CH", "because its jurisdiction changes"),
    ];
    for (renewal, jurisdiction, reason) in cases {
        let mut world = World::with_login_class();
        let DocumentChange::Admit(name, mut new) = world.recover() else { unreachable!() };
        new.profile.jurisdiction = Jurisdiction::new(jurisdiction).unwrap();
        world.regions[EU].edit("\"EU\"", &format!("{jurisdiction:?}"));
        let change = DocumentChange::Admit(name, new);
        let words = world.approve_key(&change, renewal);
        assert!(words.contains(reason), "{words}");
        world.activate(&change);
        assert_eq!(world.sent_claims(), None, "{reason}");
    }
}

#[test]
fn stand_in_that_was_ended_before_the_admission_is_not_renewed() {
    let mut world = World::with_all_agreements();
    let [to_us, to_eu] = world.agreed();
    let change = world.recover();
    world.approve_key(&change, Renewal::All);
    world.regions[US].agreements.limit_renewals(|region| region.as_str() == "eu-central");
    world.activate(&change);
    world.talk();
    assert_eq!(world.agreed(), [Terms { stand_in: None, ..to_us }, to_eu]);
}

#[test]
fn renewed_approval_that_the_new_key_does_not_use_expires() {
    let mut world = World::with_border();
    let change = world.recover();
    world.approve_key(&change, Renewal::All);
    world.activate(&change);
    world.statement(US, EU);
    world.now = NOW.plus(PROPOSAL_TTL);
    world.statement(US, EU);
    assert_eq!(world.sent_claims(), None);
}

#[test]
fn key_that_is_approved_ahead_of_its_request_admits_nothing_else() {
    let mut world = World::with_all_agreements();
    let before = world.agreed();
    let other_key = world.recover();
    let change = world.recover();
    let key = change.fingerprint().unwrap();
    assert_eq!(world.key_proposal("3f1c-52aa", None), None);
    assert_eq!(world.key_proposal(&key, Some(&other_key)), None);
    let id = world.key_proposal(&key.to_ascii_uppercase(), None).unwrap().id;
    let is_approved = |world: &World, proposed: &DocumentChange| {
        world.with_staged(US, &[(AP, proposed)], |own, facts| {
            own.open_change(facts, proposed).proposal.is_approved
        })
    };
    assert!(!is_approved(&world, &change));

    let compiled = world.compiled(US);
    let facts = world.facts(&compiled);
    let name = world.name(EU);
    world.regions[US].agreements.approve_ahead(&facts, &name, &key, id, Renewal::All).unwrap();
    world.statement(US, EU);
    assert_eq!(world.with_staged(US, &[], Agreements::awaited_keys).len(), 1);
    let DocumentChange::Admit(_, mut wider) = change.clone() else { unreachable!() };
    wider.roles.ca = Some("another authority".to_owned());
    let wider = DocumentChange::Admit(name, wider);
    let approved = [&other_key, &wider, &change].map(|proposed| is_approved(&world, proposed));
    assert_eq!(approved, [false, false, true]);
    world.activate(&change);
    world.talk();
    assert_eq!(world.agreed(), before);
}

#[test]
fn invite_of_a_known_region_has_the_values_of_the_document() {
    let world = World::with_tiebreaker();
    let facts = ChangeFacts {
        compiled: &world.compiled(US),
        staged: &BTreeMap::new(),
        active: &[world.name(US)].into(),
        absent: &BTreeSet::new(),
    };
    let entry = |region: usize| {
        let invited = InvitedRegion::returning(&world.document, &world.name(region)).unwrap();
        world.regions[US].agreements.check_invite(&facts, &invited).unwrap()
    };
    let NewRegion { number, jurisdiction, issuer, users, .. } = entry(EU);
    assert_eq!(number, world.document.regions[&world.name(EU)].number);
    assert_eq!([jurisdiction, issuer, users], ["EU", "https://eu-central.id.example", "eu"]);
    assert!(entry(AP).is_tiebreaker());
    assert_eq!(InvitedRegion::returning(&world.document, &RegionId::new("new").unwrap()), None);
}
