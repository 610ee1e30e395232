//! Describes in sentences what a policy permits for claims, borders, services and clients.
//! Comparing the sentences of two policies shows the effect of a change, even if lines have moved.
//!
//! Limits, such as a lifetime or the class of a login, get a sentence only in a table that both policies
//! have. A limit of a new table takes nothing away and gives nothing, and is mostly a default. What leaves
//! the region is not described here, but by [`flows`](crate::flows).

use std::collections::{BTreeMap, BTreeSet};

use exequatur_ledger::freshness::{Bounds, OnStale};
use exequatur_verify::jose::{base64url, sha256};

use crate::{
    calls::{CALLS_MAX, Callee},
    client::{
        ActorMode, BoundSubject, CertificateName, Client, ClientAuth, ClientKeys, Grant,
        KnownCertificate, ProviderIds,
    },
    config::{
        Admin, CompiledConfig, DEFAULT_SECTOR, KeyLocation, ProviderFetch, ProviderIntrospection,
    },
    flows::{Exit, Flow},
    gateway::{GatewayRequirements, Route},
    operator::Role,
    permit::{Permit, Topic},
    region_policy::{RegionPolicy, Resource, TokenForm},
    residency::{BorderRule, ClaimAction, Coarsening},
    subject::SubjectForm,
    trust::{Marker, Provider, ScopeRule},
};

/// Returns the requests that conditions restrict. A sentence contains a digest of the policy's
/// text, so that every change of the text is a difference.
pub(super) fn restrictions(policy: &RegionPolicy) -> BTreeSet<Permit> {
    let conditions = policy.conditions.policies().iter().map(|condition| {
        let digest = short_digest(condition.text.as_bytes());
        let name = &condition.name;
        let effect = condition.effect.describe();
        let text = format!("requests without the condition `{name}` ({digest}), which {effect}");
        Permit { about: Topic::Condition, text }
    });
    conditions.collect()
}

/// Returns eight characters that tell texts, keys or certificates apart. A sentence is never the only
/// sign of a change, so they need not resist collisions.
fn short_digest(bytes: &[u8]) -> String {
    base64url(&sha256(bytes)).chars().take(8).collect()
}

/// Returns what a configuration permits outside the region's own policy: whose keys the node
/// trusts, who operates it, and what it does as a stand-in.
pub(super) fn node_permits(compiled: &CompiledConfig) -> BTreeSet<Permit> {
    let mut sentences = Vec::new();
    for ProviderFetch { name, keys, ca_file, bearer_token_file, introspection, needs_keys: _ } in
        compiled.settings.providers.values()
    {
        let mut say = |text: String| sentences.push((Topic::Provider, text));
        match keys {
            KeyLocation::Discovery(_) => {}
            KeyLocation::File(file) => say(format!("the keys in {file:?} sign tokens of {name}")),
            KeyLocation::Url(url) => say(format!("the keys at {url} sign tokens of {name}")),
        }
        if let Some((file, url)) = bearer_token_file.as_ref().zip(keys.url()) {
            say(format!("the server of {url} receives the token in {file:?}"));
        }
        ca_file.iter().for_each(|ca| say(format!("the CAs in {ca:?} certify servers of {name}")));
        if let Some(ProviderIntrospection { endpoint, .. }) = introspection {
            say(format!(
                "{endpoint} receives tokens of {name}, and decides whether they are valid"
            ));
        }
    }
    for provider in compiled.policy.providers.values() {
        let Some(api) = &provider.user_api else { continue };
        let (file, receiver) = api.credential_use();
        let asked = format!(
            "{} receives ids of users of {}, and can end their logins",
            api.url, provider.name
        );
        sentences.push((Topic::Provider, asked));
        sentences.push((Topic::Provider, format!("{receiver} receives the secret in {file:?}")));
    }
    if let Some(ca) = &compiled.description.roles.ca {
        let text = format!("the CAs {} certify nodes of this region", short_digest(ca.as_bytes()));
        sentences.push((Topic::Credential, text));
    }
    let profile = &compiled.description.profile;
    let served = compiled.federation.served_users(&compiled.policy.region, profile);
    for (provider, users) in &served {
        sentences
            .push((Topic::Provider, format!("this region serves {}", users.describe(provider))));
    }
    for (provider, users) in &profile.users {
        if served.get(provider) != Some(users) {
            let users = users.describe(provider);
            let text = format!("once every region has approved it, this region serves {users}");
            sentences.push((Topic::Provider, text));
        }
    }
    if let Some(Admin { client_ca, .. }) = &compiled.settings.admin {
        sentences.push((Topic::Operator, format!("the CAs in {client_ca:?} certify operators")));
    }
    for (uri, roles) in compiled.settings.effective_roles().iter() {
        for role in roles {
            let may = match role {
                Role::Viewer => "read the status and the configuration",
                Role::Deployer => "plan, apply and roll back, and so get any user's token",
                Role::Responder => "revoke, block, drain, evacuate and run drills",
                Role::Privacy => {
                    "report and erase one person's data, add holds, and consent to weakening a guarantee"
                }
                Role::Auditor => "export and verify the audit log",
                Role::Admin => "do everything, also approve and change roles",
            };
            sentences
                .push((Topic::Operator, format!("`{uri}` has the role `{role}`: it may {may}")));
        }
    }
    for home in compiled.homes.keys() {
        sentences.push((Topic::InboundBorder, format!("this region may stand in for {home}")));
    }
    sentences.extend(compiled.open_flows().filter_map(exit_terms));
    sentences.into_iter().map(|(about, text)| Permit { about, text }).collect()
}

/// Describes the terms of an exit that is no `[[border]]`. They can change while the same data leaves.
fn exit_terms(Flow { receiver, path, exit, basis, .. }: &Flow) -> Option<(Topic, String)> {
    if let Exit::Introspection { resource, region } = exit {
        return Some((Topic::Client, format!("{region} may introspect tokens for {resource}")));
    }
    let basis = basis.as_ref().filter(|_| !matches!(exit, Exit::Border(_)))?;
    let until = basis.last_day().map(|day| format!(" until {day}")).unwrap_or_default();
    let path = path.as_str();
    let code = basis.legal.code.as_str();
    let text =
        format!("the path `{path}` to {receiver} is open{until}, with the legal basis {code}");
    Some((Topic::Border, text))
}

/// Returns what a policy permits, for a comparison with `other`. This does not include request rates.
pub(crate) fn permits(policy: &RegionPolicy, other: Option<&RegionPolicy>) -> BTreeSet<Permit> {
    let mut sentences = Vec::new();
    if let Some(after) = policy.failover_after {
        let region = &policy.region;
        let seconds = after.seconds();
        let text =
            format!("{region} is evacuated without an operator when it is lost for {seconds} s");
        sentences.push((Topic::Border, text));
    }
    for rule in policy.borders.values() {
        border(rule, other.and_then(|other| other.borders.get(&rule.id)), &mut sentences);
    }
    for rule in policy.inbound_borders.values() {
        for purpose in &rule.purposes {
            let text = format!("users from {} are accepted for {purpose}", rule.from);
            sentences.push((Topic::InboundBorder, text));
        }
        for scope in &rule.scopes {
            let text = format!("users from {} can get the scope `{scope}`", rule.from);
            sentences.push((Topic::InboundBorder, text));
        }
    }
    let sources = sources(policy);
    for resource in policy.resources.values() {
        service(policy, resource, &sources, &mut sentences);
        describe_exposure(resource, &mut sentences);
        calls(policy, resource, &mut sentences);
        if let Some(counterpart) = other.and_then(|other| other.resources.get(&resource.id)) {
            service_requirements(resource, counterpart, &mut sentences);
            service_limits(policy, resource, &mut sentences);
        }
    }
    for client in policy.clients.values() {
        let counterpart = other.and_then(|other| other.clients.get(&client.id));
        describe_client(policy, client, counterpart, &mut sentences);
    }
    let workloads = policy.clients.values().filter_map(Client::workload);
    let of_workloads: BTreeSet<&str> = workloads.map(|one| one.provider.as_str()).collect();
    for provider in policy.providers.values().filter(|provider| provider.iss == provider.issuer) {
        describe_provider(provider, &mut sentences);
        if other.is_some_and(|other| other.providers.contains_key(&provider.iss)) {
            let has_workloads = of_workloads.contains(provider.name.as_str());
            provider_limits(provider, has_workloads, &mut sentences);
            describe_reading(provider, &mut sentences);
        }
    }
    sentences.into_iter().map(|(about, text)| Permit { about, text }).collect()
}

fn describe_provider(provider: &Provider, sentences: &mut Vec<(Topic, String)>) {
    let issuer = &provider.issuer;
    let mut say = |text: String| sentences.push((Topic::Provider, text));
    if let Some(transmitter) = &provider.transmitter {
        for audience in &transmitter.audience {
            let events = format!("security events from {} for {audience}", transmitter.issuer);
            say(format!("{events} log out, block and release users of {issuer}"));
        }
    }
    for alias in &provider.aliases {
        say(format!("tokens of {alias} count as tokens of {issuer}, for the same users"));
    }
    for audience in &provider.audience {
        let text = format!("tokens of {issuer} for {audience} are accepted");
        say(text + &conditions(&provider.required_claims));
    }
    for audience in &provider.client_assertion.audience {
        say(format!("tokens of {issuer} for {audience} can authenticate clients"));
    }
    if provider.audience_optional {
        say(format!("tokens of {issuer} without an audience are accepted"));
    }
    if provider.identity_assertions {
        say(format!("identity assertions of {issuer} are accepted"));
    }
    match &provider.scopes {
        ScopeRule::ByPolicy => say(format!("tokens of {issuer} give every scope of a resource")),
        ScopeRule::FromToken(map) => {
            for (theirs, ours) in map {
                ours.iter().for_each(|our| say(format!("`{theirs}` of {issuer} gives `{our}`")));
            }
        }
    }
}

fn provider_limits(provider: &Provider, has_workloads: bool, sentences: &mut Vec<(Topic, String)>) {
    let issuer = &provider.issuer;
    let mut say = |text: String| sentences.push((Topic::Provider, text));
    if has_workloads {
        let age = provider.client_assertion.age_max.seconds();
        say(format!("a token of {issuer} authenticates a client for {age} s"));
    }
    for algorithm in &provider.algorithms {
        say(format!("tokens of {issuer} may be signed with {}", algorithm.as_str()));
    }
    say(format!("tokens of {issuer} may be valid for {} s", provider.lifetime_max.seconds()));
}

/// Adds how the tokens of a provider are read: who their subject is, and how strong their login.
fn describe_reading(provider: &Provider, sentences: &mut Vec<(Topic, String)>) {
    let Provider { issuer, profile, acr_order, acr_of_methods, .. } = provider;
    let mut say = |text: String| sentences.push((Topic::Provider, text));
    for (what, places) in [
        ("subject", &profile.subject),
        ("client", &profile.client),
        ("audience", &profile.audience),
        ("scope", &profile.scope),
        ("class of the login", &profile.acr),
    ] {
        for place in places {
            say(format!("`{}` in tokens of {issuer} can name the {what}", place.as_str()));
        }
    }
    for (kind, markers) in [("an access", &profile.access_markers), ("an ID", &profile.id_markers)]
    {
        say(format!("a token of {issuer} can be {kind} token{}", conditions(markers)));
    }
    for (rank, stronger) in acr_order.iter().enumerate() {
        for weaker in acr_order.iter().take(rank) {
            say(format!("a login of class {stronger} at {issuer} also counts as {weaker}"));
        }
    }
    for (method, class) in acr_of_methods {
        say(format!("a login at {issuer} with the method `{method}` counts as {class}"));
    }
}

fn border(
    rule: &BorderRule,
    counterpart: Option<&BorderRule>,
    sentences: &mut Vec<(Topic, String)>,
) {
    let BorderRule { id, to, limits, legal_basis, .. } = rule;
    for purpose in &rule.purposes {
        let way = format!("{to} for {purpose} ({id})");
        let basis = legal_basis.code.as_str();
        let until = limits.last_day();
        let mut say = |text: String| sentences.push((Topic::Border, text));
        say(format!("users can be sent to {way} until {until}, with the legal basis {basis}"));
        for scope in &rule.scopes {
            say(format!("the scope `{scope}` is sent to {way}"));
        }
        for resource in &rule.resources {
            say(format!("an assertion for {way} can be for {resource}"));
        }
        if rule.resources.is_empty() && to.region().is_none() {
            say(format!("an assertion for {way} can be for every service there"));
        }
        for (here, there) in &rule.clients {
            say(format!("`{here}` sends users to {way}, and `{there}` receives them"));
        }
        let Some(counterpart) = counterpart else { continue };
        say(format!("a token for {way} is valid for {} s", limits.ttl.seconds()));
        let acr = requirement(limits.acr.as_deref(), counterpart.limits.acr.is_some());
        sentences.extend(acr.map(|acr| (Topic::Requirement, login(acr, &way))));
    }
}

/// Returns a requirement, or its absence, if it needs a sentence. One that the other side lacks needs none:
/// a caller that meets it has had access without it, and gains nothing.
fn requirement<T>(own: Option<T>, is_set_in_other: bool) -> Option<Option<T>> {
    (own.is_none() || is_set_in_other).then_some(own)
}

fn login(acr: Option<&str>, target: &str) -> String {
    match acr {
        Some(acr) => format!("a login of class {acr} is sufficient for {target}"),
        None => format!("any login is sufficient for {target}"),
    }
}

fn service(
    policy: &RegionPolicy,
    resource: &Resource,
    sources: &BTreeMap<&str, Vec<String>>,
    sentences: &mut Vec<(Topic, String)>,
) {
    let id = &resource.id;
    for claim in &resource.claims {
        for source in sources.get(claim.as_str()).into_iter().flatten() {
            sentences.push((Topic::Claim, format!("{source} is released to {id} as `{claim}`")));
        }
        let inbound_borders =
            policy.inbound_borders.values().filter(|_| resource.subject != SubjectForm::Provider);
        for inbound_border in
            inbound_borders.filter(|inbound_border| inbound_border.claims.contains(claim))
        {
            let text =
                format!("`{claim}` of users from {} is released to {id}", inbound_border.from);
            sentences.push((Topic::Claim, text));
        }
    }
    for client in &resource.introspect_as {
        sentences.push((Topic::Client, format!("`{client}` may introspect tokens for {id}")));
    }
    let mut say = |text: String| sentences.push((Topic::Service, text));
    for (kind, members) in resource.details.iter() {
        let members = members.iter().map(|(name, values)| {
            format!("{name} {}", values.iter().cloned().collect::<Vec<_>>().join(", "))
        });
        let members = members.collect::<Vec<_>>().join("; ");
        say(format!("a token for {id} may permit `{kind}` ({members})"));
    }
}

/// Adds the scopes of a service, and what it demands of users, logins and tokens.
fn service_requirements(
    resource: &Resource,
    counterpart: &Resource,
    sentences: &mut Vec<(Topic, String)>,
) {
    let id = &resource.id;
    let mut say = |text: String| sentences.push((Topic::Requirement, text));
    for scope in &resource.scopes {
        say(format!("a token for {id} may have the scope `{scope}`"));
    }
    if let Some(acr) = requirement(resource.acr.as_deref(), counterpart.acr.is_some()) {
        say(login(acr, id));
    }
    match requirement(resource.auth_age_max, counterpart.auth_age_max.is_some()) {
        Some(Some(age)) => {
            say(format!("a login of the last {} s is sufficient for {id}", age.seconds()));
        }
        Some(None) => say(format!("a login of any age is sufficient for {id}")),
        None => {}
    }
    match requirement(resource.tenant.as_deref(), counterpart.tenant.is_some()) {
        Some(Some(tenant)) => say(format!("users of the tenant {tenant} get tokens for {id}")),
        Some(None) => say(format!("users of every tenant get tokens for {id}")),
        None => {}
    }
    if !resource.require_sender_constraint {
        say(format!("a token for {id} need not be bound to a key"));
    }
}

/// Adds who can read the tokens of a service, how long they last, and how late revocations may apply to them.
fn service_limits(
    policy: &RegionPolicy,
    resource: &Resource,
    sentences: &mut Vec<(Topic, String)>,
) {
    let Resource { id, form, sector, freshness: Bounds { max_staleness, on_stale }, .. } = resource;
    let readable: &[&str] = match form {
        TokenForm::Jwt => &["personal claims", "claims that are not personal"],
        TokenForm::Wrapped => &["claims that are not personal"],
        TokenForm::Opaque => &[],
    };
    for claims in readable {
        let text = format!("everyone who holds a token for {id} can read its {claims}");
        sentences.push((Topic::Claim, text));
    }
    if sector == DEFAULT_SECTOR {
        sentences.extend(linking(resource).map(|text| (Topic::Claim, text)));
    }
    let mut say = |text: String| sentences.push((Topic::Service, text));
    let ttl = resource.ttl.unwrap_or(policy.access_token_ttl).seconds();
    say(format!("a token for {id} is valid for {ttl} s"));
    let age = max_staleness.seconds();
    say(format!("tokens for {id} are issued with a revocation view that is {age} s old"));
    if let OnStale::Local { local_max, .. } = on_stale {
        let age = local_max.seconds();
        say(format!(
            "tokens for {id} are issued while the revocation view is stale, up to {age} s"
        ));
    }
}

fn linking(Resource { id, sector, subject, .. }: &Resource) -> Option<String> {
    (*subject != SubjectForm::Provider)
        .then(|| format!("{id} can link its users with other services of the sector `{sector}`"))
}

/// Adds how a service can link its users, beyond the default.
fn describe_exposure(resource: &Resource, sentences: &mut Vec<(Topic, String)>) {
    let Resource { id, form, sector, .. } = resource;
    if sector != DEFAULT_SECTOR {
        sentences.extend(linking(resource).map(|text| (Topic::Claim, text)));
    }
    let mut say = |text: String| sentences.push((Topic::Claim, text));
    if resource.azp {
        say(format!("{id} learns which application got the user's global token (`azp`)"));
    }
    if resource.keeps_service_subject {
        say(format!("{id} gets the ids that service accounts have at the provider as `sub`"));
    }
    if let Some(ids) = &resource.provider_subjects {
        let how = ids.last_day().map_or_else(
            || "in place of pseudonyms".to_owned(),
            |day| format!("beside their pseudonyms until {day}"),
        );
        say(format!(
            "{id} gets the ids that its users have at {} {how}, and can link them with the provider \
             and with everyone else who has these ids",
            ids.issuer
        ));
        if *form == TokenForm::Jwt {
            say(format!(
                "everyone who holds a token for {id} can read the user's id at the provider"
            ));
        }
    }
}

/// Adds the clients that exchange tokens of a service, and everything that such a token can lead to
/// through any chain of calls.
fn calls(policy: &RegionPolicy, resource: &Resource, sentences: &mut Vec<(Topic, String)>) {
    let mut say = |text: String| sentences.push((Topic::Client, text));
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

fn describe_client(
    policy: &RegionPolicy,
    client: &Client,
    counterpart: Option<&Client>,
    sentences: &mut Vec<(Topic, String)>,
) {
    let id = &client.id;
    sentences.extend(authentication(client).into_iter().map(|text| (Topic::Credential, text)));
    for proxy in &client.certificate_forwarded_by {
        let text = format!(
            "everything that connects from {proxy} can act as the gateway `{id}`, without its key"
        );
        sentences.push((Topic::Credential, text));
    }
    let mut say = |text: String| sentences.push((Topic::Client, text));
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
    client.borders.iter().for_each(|rule| say(format!("`{id}` uses the border {rule}")));
    if let Some(period) = client.refresh_for {
        say(format!("`{id}` refreshes tokens for {} s", period.seconds()));
    }
    client.routes.iter().for_each(|route| say(passage(policy, client, route)));
    if client.grants != [Grant::ClientCredentials] {
        subjects(client, counterpart, say);
    }
}

/// Describes the requests on a route that a gateway lets through.
fn passage(policy: &RegionPolicy, gateway: &Client, route: &Route) -> String {
    let GatewayRequirements { resource, scopes, roles, exchange, border } = &route.requirements;
    let scopes = scopes.iter().map(|scope| format!(", the scope `{scope}`"));
    let roles = roles.iter().map(|role| format!(", the role `{role}`"));
    // Their order in the file has no meaning.
    let needs: BTreeSet<String> = scopes.chain(roles).collect();
    let needs: String = needs.into_iter().collect();
    let requests = format!("`{}` lets requests to {}{}", gateway.id, route.host, route.path);
    if let Some(border) = border {
        return format!(
            "{requests} cross the border to {} for {}, with a token for {resource} there{needs}. That \
             region receives the secret in {:?}",
            border.to, border.purpose, border.secret_file
        );
    }
    let resource = policy.resource(resource).map_or(resource, |found| &found.id);
    let global = if *exchange { ", also by exchanging a global token" } else { "" };
    format!("{requests} through with a token for {resource}{needs}{global}")
}

/// Describes who can authenticate as a client, in one sentence for each credential.
fn authentication(Client { id, auth, .. }: &Client) -> Vec<String> {
    let keys = |keys: &ClientKeys| match keys {
        ClientKeys::Listed(set) => {
            set.keys().iter().map(|jwk| format!("the key {}", jwk.key.thumbprint())).collect()
        }
        ClientKeys::Published(url) => vec![format!("the keys at {url}")],
    };
    let credentials = match auth {
        ClientAuth::Attested { attester, .. } => {
            keys(attester).iter().map(|key| format!("an attestation by {key}")).collect()
        }
        ClientAuth::Certificate(KnownCertificate::Itself(all)) => {
            all.iter().map(|digest| format!("the certificate {}", base64url(digest))).collect()
        }
        ClientAuth::Certificate(KnownCertificate::SignedFor { authorities, name }) => {
            let (CertificateName::Dns(name) | CertificateName::Uri(name)) = name;
            let signed = |ca| format!("a certificate for {name} of the CA {}", short_digest(ca));
            authorities.iter().map(Vec::as_slice).map(signed).collect()
        }
        ClientAuth::PrivateKeyJwt { keys: own, .. } => keys(own),
        ClientAuth::Secret { hashes, .. } => {
            let digests = hashes.iter().map(|hash| short_digest(&hash.hash));
            digests.map(|digest| format!("a secret ({digest})")).collect()
        }
        ClientAuth::Workload(workload) => {
            let subject = &workload.subject;
            let provider = &workload.provider;
            let text = format!("{subject} of {provider} authenticates as `{id}`");
            return vec![text + &conditions(&workload.required_claims)];
        }
    };
    credentials.iter().map(|credential| format!("`{id}` authenticates with {credential}")).collect()
}

/// Returns the end of a sentence about tokens that must meet conditions.
fn conditions(all: &[Marker]) -> String {
    let all: Vec<String> = all.iter().map(Marker::to_string).collect();
    if all.is_empty() { String::new() } else { format!(", if {}", all.join(" and ")) }
}

/// Adds the tokens that a client may exchange.
fn subjects(client: &Client, counterpart: Option<&Client>, mut say: impl FnMut(String)) {
    let id = &client.id;
    let is_default =
        matches!(&client.provider_ids, ProviderIds::Listed(ids) if *ids == [id.as_str()]);
    if counterpart.is_some() || !is_default {
        names(client, &client.provider_ids, "", &mut say);
    }
    let tenant = client.tenant.as_deref();
    match counterpart.and_then(|other| requirement(tenant, other.tenant.is_some())) {
        Some(Some(tenant)) => say(format!("`{id}` gets tokens for users of the tenant {tenant}")),
        Some(None) => say(format!("`{id}` gets tokens for users of every tenant")),
        None => {}
    }
    if client.acts_as == ActorMode::Subject {
        say(format!("tokens do not name `{id}` as actor"));
    }
    if client.bound_subject == BoundSubject::Recipient {
        say(format!("`{id}` exchanges tokens that are bound to keys of other clients"));
    }
}

/// Adds the names in global tokens that a client may exchange. `at` is the provider, if the names
/// are for one.
fn names(client: &Client, ids: &ProviderIds, at: &str, say: &mut impl FnMut(String)) {
    let id = &client.id;
    match ids {
        ProviderIds::Any => say(format!("`{id}` exchanges tokens of every other client{at}")),
        ProviderIds::Listed(listed) => {
            listed.iter().for_each(|name| say(format!("`{id}` exchanges tokens of `{name}`{at}")));
        }
        ProviderIds::ByProvider(providers) => {
            for (provider, listed) in providers {
                names(client, listed, &format!(" at {provider}"), say);
            }
        }
    }
}

/// Describes the rules that release each claim, by its regional name. Unlike `claim_sources`, which other
/// regions may read, this quotes the parameters: a reviewer must see who gets a role by a changed `map`.
fn sources(policy: &RegionPolicy) -> BTreeMap<&str, Vec<String>> {
    let mut sources = BTreeMap::<&str, Vec<String>>::new();
    for rule in policy.rules.iter().filter(|rule| rule.action != ClaimAction::Drop) {
        let from: Vec<&str> = rule.from.iter().map(|from| from.as_str()).collect();
        let of = rule.provider.as_ref().map_or_else(String::new, |name| format!(" of {name}"));
        let action = described(&rule.action);
        let what = match from.as_slice() {
            [] => action,
            from => format!("`{}`{of} ({action})", from.join("` or `")),
        };
        sources.entry(rule.to.as_str()).or_default().push(match &rule.when {
            Some(when) => format!("{what}, where `{}` is {},", when.at.as_str(), when.equals),
            None => what,
        });
    }
    sources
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
