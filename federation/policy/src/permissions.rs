//! Describes in sentences what a policy permits for claims, transfers, services and clients.
//! Comparing the sentences of two policies shows the effect of a change, even if lines have moved.

use std::collections::BTreeSet;

use exequatur_verify::jose::{base64url, sha256};
use serde::{Deserialize, Serialize};

use crate::{
    calls::{CALLS_MAX, Callee},
    client::{ActsAs, BoundSubject, Client, Grant, UpstreamIds},
    config::{ChangedValue, ConfigValues},
    region_policy::{RegionPolicy, Resource},
    residency::{ClaimAction, ClaimRule, Coarsening, TransferRule},
    trust::Marker,
};

/// A permission, described in a sentence.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Permit {
    /// The subject of the sentence.
    pub about: About,
    /// The sentence.
    pub text: String,
}

/// The subject of a sentence, the most critical one first.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum About {
    /// Personal data that leaves the region.
    Border,
    /// Users and data that the region accepts from another region.
    Import,
    /// Claims that a service gets.
    Claim,
    /// Requests that a client may make.
    Client,
    /// Providers whose tokens are accepted.
    Provider,
    /// Other rules for a service.
    Service,
    /// Requests that a condition restricts.
    Condition,
}

/// The effect of replacing one policy by another.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct Difference {
    /// The newly permitted requests and data.
    pub permits: Vec<Permit>,
    /// The requests and data that are no longer permitted.
    pub forbids: Vec<Permit>,
    /// All keys with another value. Sentences describe only some of them.
    pub changed: Vec<ChangedValue>,
}

impl Difference {
    /// Returns whether the configurations are equal.
    #[must_use]
    pub const fn is_empty(&self) -> bool {
        self.permits.is_empty() && self.forbids.is_empty() && self.changed.is_empty()
    }
}

/// The permissions of a policy, and the requests that its conditions restrict.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Permissions {
    /// See [`permits`].
    pub permits: BTreeSet<Permit>,
    /// See [`restrictions`].
    pub restrictions: BTreeSet<Permit>,
    /// The values of the configuration.
    pub values: ConfigValues,
}

impl Permissions {
    /// Returns the permissions of a policy.
    #[must_use]
    pub fn of(policy: &RegionPolicy) -> Self {
        let values = ConfigValues::clone(&policy.values);
        Self { permits: permits(policy), restrictions: restrictions(policy), values }
    }

    /// Returns the effect of replacing these permissions by others. A condition that is removed
    /// permits something, and one that is added forbids it.
    #[must_use]
    pub fn difference(&self, new: &Self) -> Difference {
        let permits = new.permits.difference(&self.permits);
        let permits = permits.chain(self.restrictions.difference(&new.restrictions));
        let forbids = self.permits.difference(&new.permits);
        let forbids = forbids.chain(new.restrictions.difference(&self.restrictions));
        Difference {
            permits: permits.cloned().collect(),
            forbids: forbids.cloned().collect(),
            changed: self.values.compare(&new.values),
        }
    }
}

/// Returns the requests that conditions restrict. A sentence contains a digest of the policy's
/// text, so that every change of the text is a difference.
#[must_use]
pub fn restrictions(policy: &RegionPolicy) -> BTreeSet<Permit> {
    let conditions = policy.conditions.policies().iter().map(|condition| {
        let digest = base64url(&sha256(condition.text.as_bytes()));
        let digest: String = digest.chars().take(8).collect();
        let (name, effect) = (&condition.name, condition.effect.describe());
        let text = format!(
            "requests to which `{name}` applies ({digest}) pass without its effect (it {effect})"
        );
        Permit { about: About::Condition, text }
    });
    conditions.collect()
}

/// Returns what a policy permits. This does not include request rates, clients' keys and the format
/// of providers' tokens.
#[must_use]
pub fn permits(policy: &RegionPolicy) -> BTreeSet<Permit> {
    let mut sentences = Vec::new();
    for (region, jurisdiction) in &policy.region_jurisdictions {
        let text = format!("{region} ({jurisdiction}) is a region of the federation");
        sentences.push((About::Border, text));
    }
    for issuer in &policy.stand_in_issuers {
        let text = format!("{issuer} may serve the users of {}", policy.region);
        sentences.push((About::Border, text + ", and keeps records of them"));
    }
    for rule in policy.transfers.values() {
        border(policy, rule, &mut sentences);
    }
    for rule in policy.imports.values() {
        for purpose in &rule.purposes {
            let text = format!("users from {} are accepted for {purpose}", rule.from);
            sentences.push((About::Import, text));
        }
        for scope in &rule.scopes {
            let text = format!("users from {} can get the scope `{scope}`", rule.from);
            sentences.push((About::Import, text));
        }
    }
    for resource in policy.resources.values() {
        service(policy, resource, &mut sentences);
        calls(policy, resource, &mut sentences);
    }
    clients(policy, &mut sentences);
    for upstream in policy.upstreams.values() {
        for audience in &upstream.audience {
            let text = format!("tokens of {} for {audience} are accepted", upstream.issuer);
            sentences.push((About::Provider, text + &conditions(&upstream.required_claims)));
        }
        for region in upstream.forward_logouts.keys() {
            let text = format!("logouts at {} are forwarded to {region}", upstream.issuer);
            sentences.push((About::Border, text));
        }
    }
    sentences.into_iter().map(|(about, text)| Permit { about, text }).collect()
}

fn border(policy: &RegionPolicy, rule: &TransferRule, sentences: &mut Vec<(About, String)>) {
    let TransferRule { id, to, limits, legal_basis, .. } = rule;
    for purpose in &rule.purposes {
        let way = format!("{to} for {purpose} ({id})");
        let basis = legal_basis.code.as_str();
        let until = limits.last_day();
        let mut say = |text: String| sentences.push((About::Border, text));
        say(format!("users can be sent to {way} until {until}, with the legal basis {basis}"));
        for claim in &rule.claims {
            for source in sources(policy, claim) {
                say(format!("{source} is sent to {way} as `{claim}`"));
            }
        }
        for scope in &rule.scopes {
            say(format!("the scope `{scope}` is sent to {way}"));
        }
        for (here, there) in &rule.clients {
            say(format!("`{here}` sends users to {way}, and `{there}` receives them"));
        }
        say(format!("a token for {way} is valid for {} s", limits.ttl.seconds()));
        say(login(limits.acr.as_deref(), &way));
    }
}

fn login(acr: Option<&str>, target: &str) -> String {
    match acr {
        Some(acr) => format!("a login of class {acr} is sufficient for {target}"),
        None => format!("any login is sufficient for {target}"),
    }
}

fn service(policy: &RegionPolicy, resource: &Resource, sentences: &mut Vec<(About, String)>) {
    let id = &resource.id;
    for claim in &resource.claims {
        for source in sources(policy, claim) {
            sentences.push((About::Claim, format!("{source} is released to {id} as `{claim}`")));
        }
        for import in policy.imports.values().filter(|import| import.claims.contains(claim)) {
            let text = format!("`{claim}` of users from {} is released to {id}", import.from);
            sentences.push((About::Claim, text));
        }
    }
    let mut say = |text: String| sentences.push((About::Service, text));
    let ttl = resource.ttl.unwrap_or(policy.access_token_ttl).seconds();
    say(format!("a token for {id} is valid for {ttl} s"));
    for (kind, members) in resource.details.iter() {
        let members = members.iter().map(|(name, values)| {
            format!("{name} {}", values.iter().cloned().collect::<Vec<_>>().join(", "))
        });
        let members = members.collect::<Vec<_>>().join("; ");
        say(format!("a token for {id} may permit `{kind}` ({members})"));
    }
    for client in &resource.introspect_as {
        say(format!("`{client}` may introspect tokens for {id}"));
    }
    for region in &resource.introspect_in {
        say(format!("{region} may introspect tokens for {id}"));
    }
    say(login(resource.acr.as_deref(), id));
    match resource.auth_age_max {
        Some(age) => say(format!("a login of the last {} s is sufficient for {id}", age.seconds())),
        None => say(format!("a login of any age is sufficient for {id}")),
    }
    match &resource.tenant {
        Some(tenant) => say(format!("users of the tenant {tenant} get tokens for {id}")),
        None => say(format!("users of every tenant get tokens for {id}")),
    }
    if !resource.require_sender_constraint {
        say(format!("a token for {id} need not be bound to a key"));
    }
}

/// Adds the clients that exchange tokens of a service, and everything that such a token can lead to
/// through any chain of calls.
fn calls(policy: &RegionPolicy, resource: &Resource, sentences: &mut Vec<(About, String)>) {
    let mut say = |text: String| sentences.push((About::Client, text));
    for client in &resource.exchange_as {
        say(format!("`{client}` exchanges tokens for {}", resource.id));
    }
    let mut scopes: Vec<&str> = resource.scopes.iter().map(String::as_str).collect();
    if scopes.is_empty() {
        scopes.push("");
    }
    for scope in scopes {
        let first = with_scope(&resource.id, scope);
        let mut reached = BTreeSet::new();
        let mut last = BTreeSet::from([(resource.id.as_str(), scope)]);
        for _ in 0..CALLS_MAX {
            last = last.iter().flat_map(|(id, scope)| called(policy, id, scope)).collect();
            last.retain(|next| reached.insert(*next));
        }
        for (id, scope) in reached {
            say(format!("a token for {first} leads to one for {}", with_scope(id, scope)));
        }
    }
}

/// Returns the targets that a service can call with a token that has one scope, each with a scope
/// that the next token then has. A service without scopes has an empty one.
fn called<'p>(policy: &'p RegionPolicy, id: &str, scope: &str) -> Vec<(&'p str, &'p str)> {
    let mut called = Vec::new();
    for call in policy.resources.get(id).map(|resource| &resource.calls).into_iter().flatten() {
        let Some(given) = call.given(scope) else { continue };
        let (target, has_scopes) = match &call.to {
            Callee::Resource(id) => {
                let target = policy.resources.get(id);
                (id.as_str(), target.is_some_and(|target| !target.scopes.is_empty()))
            }
            Callee::Region(region) => (region.as_str(), !given.is_empty()),
        };
        called.extend(given.iter().map(|scope| (target, scope.as_str())));
        if !has_scopes {
            called.push((target, ""));
        }
    }
    called
}

fn with_scope(id: &str, scope: &str) -> String {
    if scope.is_empty() { id.to_owned() } else { format!("{id} with the scope `{scope}`") }
}

fn clients(policy: &RegionPolicy, sentences: &mut Vec<(About, String)>) {
    for client in policy.clients.values() {
        let id = &client.id;
        let mut say = |text: String| sentences.push((About::Client, text));
        let grants = [
            (Grant::TokenExchange, "exchanges global tokens"),
            (Grant::JwtBearer, "redeems border grants"),
            (Grant::ClientCredentials, "gets tokens for itself"),
        ];
        for (grant, does) in grants {
            if client.grants.contains(&grant) {
                client.resources.iter().for_each(|r| say(format!("`{id}` {does} for {r}")));
            }
        }
        client.scopes.iter().for_each(|s| say(format!("`{id}` gets the scope `{s}` for itself")));
        client.transfers.iter().for_each(|rule| say(format!("`{id}` uses the transfer {rule}")));
        if let Some(workload) = client.workload() {
            let (subject, upstream) = (&workload.subject, &workload.upstream);
            let text = format!("`{subject}` of {upstream} authenticates as `{id}`");
            say(text + &conditions(&workload.required_claims));
        }
        subjects(client, say);
    }
}

/// Returns the end of a sentence about tokens that must meet conditions.
fn conditions(all: &[Marker]) -> String {
    let all: Vec<String> = all.iter().map(Marker::to_string).collect();
    if all.is_empty() { String::new() } else { format!(", if {}", all.join(" and ")) }
}

/// Adds the tokens that a client may exchange.
fn subjects(client: &Client, mut say: impl FnMut(String)) {
    let id = &client.id;
    names(client, &client.upstream_ids, "", &mut say);
    match &client.tenant {
        Some(tenant) => say(format!("`{id}` gets tokens for users of the tenant {tenant}")),
        None => say(format!("`{id}` gets tokens for users of every tenant")),
    }
    if client.acts_as == ActsAs::Subject {
        say(format!("tokens do not name `{id}` as actor"));
    }
    if client.bound_subject == BoundSubject::Recipient {
        say(format!("`{id}` exchanges tokens that are bound to keys of other clients"));
    }
}

/// Adds the names in global tokens that a client may exchange. `at` is the provider, if the names
/// are for one.
fn names(client: &Client, ids: &UpstreamIds, at: &str, say: &mut impl FnMut(String)) {
    let id = &client.id;
    match ids {
        UpstreamIds::Any => say(format!("`{id}` exchanges tokens of every other client{at}")),
        UpstreamIds::Listed(listed) => {
            listed.iter().for_each(|name| say(format!("`{id}` exchanges tokens of `{name}`{at}")));
        }
        UpstreamIds::ByProvider(providers) => {
            for (upstream, listed) in providers {
                names(client, listed, &format!(" at {upstream}"), say);
            }
        }
    }
}

/// Returns the sources of a released claim, each with its action.
fn sources<'l>(policy: &'l RegionPolicy, claim: &str) -> impl Iterator<Item = String> + use<'l> {
    let claim = claim.to_owned();
    let releases =
        move |rule: &&ClaimRule| rule.to == claim && !matches!(rule.action, ClaimAction::Drop);
    policy.rules.iter().filter(releases).map(|rule| {
        let from: Vec<&str> = rule.from.iter().map(|from| from.as_str()).collect();
        let of = rule.upstream.as_ref().map_or_else(String::new, |name| format!(" of {name}"));
        let action = described(&rule.action);
        let what = match from.as_slice() {
            [] => action,
            from => format!("`{}`{of} ({action})", from.join("` or `")),
        };
        match &rule.when {
            Some(when) => format!("{what}, where `{}` is {},", when.at.as_str(), when.equals),
            None => what,
        }
    })
}

/// Describes an action with all its parameters.
fn described(action: &ClaimAction) -> String {
    let with = match action {
        ClaimAction::Coarsen(Coarsening::AgeOver { years }) => years.to_string(),
        ClaimAction::Coarsen(Coarsening::Country { countries: among })
        | ClaimAction::Coarsen(Coarsening::EmailDomain { domains: among })
        | ClaimAction::Coarsen(Coarsening::PostalPrefix { prefixes: among }) => among.join(", "),
        ClaimAction::Constant(value) => value.to_string(),
        ClaimAction::Map(map) => {
            let pairs: Vec<String> =
                map.iter().map(|(from, to)| format!("{from} = {to}")).collect();
            pairs.join(", ")
        }
        ClaimAction::Coarsen(Coarsening::Year)
        | ClaimAction::Drop
        | ClaimAction::Keep
        | ClaimAction::Pseudonymise(_)
        | ClaimAction::Rename => return action.as_str().to_owned(),
    };
    format!("{}: {with}", action.as_str())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::config::{SourceFile, compile};

    const FEDERATION: &str = include_str!("../../../region-configs/federation.toml");
    const REGION: &str = include_str!("../../../region-configs/eu-central.toml");
    const JWKS: &str = include_str!("../../../region-configs/clients/orders-api.jwks");

    fn permits_of(region: &str) -> BTreeSet<Permit> {
        let source = |text: &str| SourceFile { name: "x.toml".to_owned(), text: text.to_owned() };
        let read = |_: &str| Ok(JWKS.as_bytes().to_vec());
        permits(&compile(&source(region), &source(FEDERATION), &read).unwrap().policy)
    }

    #[test]
    fn a_claim_for_another_region_is_listed_with_its_source_purpose_and_rule() {
        let line = "claims      = [\"roles\"]";
        let wider = REGION.replacen(line, "claims      = [\"roles\", \"age_over_18\"]", 1);
        assert_ne!(wider, REGION);
        let (before, after) = (permits_of(REGION), permits_of(&wider));
        let added: Vec<&str> = after.difference(&before).map(|p| p.text.as_str()).collect();
        assert_eq!(
            added,
            ["`/birthdate` (coarsen to age-over: 18) is sent to us-east for support \
                (eu-us-support) as `age_over_18`"]
        );
        assert_eq!(before.difference(&after).count(), 0);
    }

    #[test]
    fn a_changed_rule_changes_the_permissions() {
        let changes = [
            ("EU-EDIT = \"editor\"", "EU-EDIT = \"owner\""),
            ("years = 18", "years = 16"),
            ("domains = [\"example.com\"]", "domains = [\"example.org\"]"),
            ("ttl = \"120s\"", "ttl = \"180s\""),
            ("limits      = { acr = \"urn:example:mfa\", ", "limits      = { "),
            ("upstream_ids = [\"gateway\"]", "upstream_ids = [\"mail\"]"),
        ];
        for (from, to) in changes {
            let changed = REGION.replacen(from, to, 1);
            assert_ne!(changed, REGION, "{from}");
            let (before, after) = (permits_of(REGION), permits_of(&changed));
            assert_ne!(after.difference(&before).count(), 0, "{from}: permits");
            assert_ne!(before.difference(&after).count(), 0, "{from}: forbids");
        }
    }

    #[test]
    fn conditions_on_a_token_are_part_of_what_it_permits() {
        let issuer = "issuer = \"https://login.example.com/realms/global\"";
        let owner = "required_claims = [{ at = \"/org\", one_of = [\"a\", \"b\"] }]";
        let batch = "[[client]]\nid = \"batch\"\ngrants = []\nauth = { upstream = \"global\", \
                     subject = \"batch\", required_claims = [{ at = \"/azp\", equals = \"batch\" }] }";
        let narrower = REGION.replacen(issuer, &format!("{issuer}\n{owner}"), 1);
        assert_ne!(narrower, REGION);
        let (before, after) = (permits_of(REGION), permits_of(&format!("{narrower}\n{batch}\n")));
        let added: Vec<&str> = after.difference(&before).map(|p| p.text.as_str()).collect();
        for sentence in [
            "tokens of https://login.example.com/realms/global for https://exequatur.example are \
             accepted, if `/org` is `a` or `b`",
            "`batch` of global authenticates as `batch`, if `/azp` is `batch`",
        ] {
            assert!(added.contains(&sentence), "{sentence}\n{added:#?}");
        }
    }

    /// Each scope that a chain of calls can reach has a sentence, also if other services are in
    /// between.
    #[test]
    fn a_new_call_permits_everything_that_it_leads_to() {
        let services = r#"
[[resource]]
id     = "https://api.eu.example/billing"
scopes = ["invoices:create"]
[[resource.calls]]
to     = "https://api.eu.example/ledger"
scopes = { "invoices:create" = ["entries:add"] }
[[resource]]
id     = "https://api.eu.example/ledger"
scopes = ["entries:add"]
"#;
        let line = "introspect_as = [\"orders-api\"]\n";
        let call = r#"introspect_as = ["orders-api"]
exchange_as = ["orders-api"]
calls = [
    { to = "https://api.eu.example/billing", scopes = { "orders:write" = ["invoices:create"] } },
]
"#;
        let before = format!("{REGION}{services}");
        let after = before.replacen(line, call, 1);
        assert_ne!(after, before);
        let (before, after) = (permits_of(&before), permits_of(&after));
        let added: Vec<&str> = after.difference(&before).map(|p| p.text.as_str()).collect();
        let orders = "https://api.eu.example/orders";
        let first = format!("a token for {orders} with the scope `orders:write` leads to one for");
        let expected = [
            format!("`orders-api` exchanges tokens for {orders}"),
            format!("{first} https://api.eu.example/billing with the scope `invoices:create`"),
            format!("{first} https://api.eu.example/ledger with the scope `entries:add`"),
        ];
        assert_eq!(added, expected);
        assert_eq!(before.difference(&after).count(), 0);
    }

    #[test]
    fn a_condition_forbids_what_its_removal_permits() {
        let condition = "[[condition]]\nid = \"x\"\n\
                         policies = \"forbid (principal, action, resource);\"";
        let policy = |region: &str| {
            let source =
                |text: &str| SourceFile { name: "x.toml".to_owned(), text: text.to_owned() };
            let read = |_: &str| Ok(JWKS.as_bytes().to_vec());
            Permissions::of(&compile(&source(region), &source(FEDERATION), &read).unwrap().policy)
        };
        let (free, bound) = (policy(REGION), policy(&format!("{REGION}\n{condition}\n")));
        let Difference { permits, forbids, .. } = free.difference(&bound);
        assert_eq!(permits, []);
        assert_eq!(forbids.len(), 1);
        assert!(forbids[0].text.starts_with("requests to which `x/1` applies"), "{forbids:?}");
        let back = bound.difference(&free);
        assert_eq!((back.permits, back.forbids), (forbids, permits));
    }

    #[test]
    fn lines_that_move_change_nothing() {
        let moved = format!("\n# moved\n\n{REGION}");
        assert_eq!(permits_of(&moved), permits_of(REGION));
        assert!(permits_of(REGION).len() > 10);
    }
}
