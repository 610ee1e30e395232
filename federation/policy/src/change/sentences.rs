//! Describes in sentences what a policy permits for claims, transfers, services and clients.
//! Comparing the sentences of two policies shows the effect of a change, even if lines have moved.

use std::collections::BTreeSet;

use exequatur_ledger::freshness::{Bounds, OnStale};
use exequatur_verify::jose::{base64url, sha256};

use crate::{
    calls::{CALLS_MAX, Callee},
    client::{
        ActorMode, BoundSubject, CertificateName, Client, ClientAuth, ClientKeys, Grant,
        KnownCertificate, UpstreamIds,
    },
    config::{
        Admin, ArchiveContent, ArchiveTarget, AuditArchive, CompiledConfig, KeyLocation,
        UpstreamFetch, UpstreamIntrospection,
    },
    gateway::{GatewayRequirements, Route},
    operator::Role,
    permit::{Permit, Topic},
    region_policy::{RegionPolicy, Resource, TokenForm},
    residency::{ClaimAction, ClaimRule, Coarsening, TransferRule},
    subject::SubjectForm,
    trust::{AssertionRules, Marker, ScopeRule, Upstream},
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
pub(crate) fn node_permits(compiled: &CompiledConfig) -> BTreeSet<Permit> {
    let mut sentences = Vec::new();
    for UpstreamFetch { name, keys, ca_file, bearer_token_file, introspection, needs_keys: _ } in
        compiled.settings.upstreams.values()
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
        if let Some(UpstreamIntrospection { endpoint, .. }) = introspection {
            say(format!(
                "{endpoint} receives tokens of {name}, and decides whether they are valid"
            ));
        }
    }
    for upstream in compiled.policy.upstreams.values() {
        let Some(api) = &upstream.user_api else { continue };
        let (file, receiver) = api.credential_use();
        let asked = format!(
            "{} receives ids of users of {}, and can end their logins",
            api.url, upstream.name
        );
        sentences.push((Topic::Provider, asked));
        sentences.push((Topic::Provider, format!("{receiver} receives the secret in {file:?}")));
    }
    if let Some(ca) = &compiled.description.roles.ca {
        let text = format!("the CAs {} certify nodes of this region", short_digest(ca.as_bytes()));
        sentences.push((Topic::Border, text));
    }
    for (provider, users) in &compiled.description.profile.users {
        sentences
            .push((Topic::Provider, format!("this region serves {}", users.describe(provider))));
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
                Role::Privacy => "report and erase one person's data, and add holds",
                Role::Auditor => "export and verify the audit log",
                Role::Admin => "do everything, also approve and change roles",
            };
            sentences
                .push((Topic::Operator, format!("`{uri}` has the role `{role}`: it may {may}")));
        }
    }
    for home in compiled.homes.keys() {
        sentences.push((Topic::Border, format!("this region may stand in for {home}")));
    }
    sentences.extend(
        compiled.settings.audit.archives.iter().map(|target| (Topic::Border, archive(target))),
    );
    sentences.into_iter().map(|(about, text)| Permit { about, text }).collect()
}

fn archive(AuditArchive { to, jurisdiction, content, legal_basis, .. }: &AuditArchive) -> String {
    let what = match content {
        ArchiveContent::Hashes => "hashes of the audit logs",
        ArchiveContent::Records => "audit records, which are pseudonymous personal data,",
    };
    let place = match to {
        ArchiveTarget::Folder(path) => format!("{path:?}"),
        ArchiveTarget::Bucket(bucket) => {
            format!("s3://{}/{} at {}", bucket.name, bucket.prefix, bucket.endpoint)
        }
    };
    let basis = legal_basis.map(|code| format!(" ({})", code.as_str())).unwrap_or_default();
    format!("{what} go to {place} in {jurisdiction}{basis}")
}

/// Returns what a policy permits. This does not include request rates.
pub(crate) fn permits(policy: &RegionPolicy) -> BTreeSet<Permit> {
    let mut sentences = Vec::new();
    for region in &policy.stand_ins {
        let text = format!("{region} may serve the users of {}", policy.region);
        sentences.push((Topic::Border, text + ", and keeps records of them"));
    }
    if let Some(gateway) = &policy.gateway {
        for (region, jurisdiction) in &gateway.forwarded_by {
            let text = format!(
                "the gateway of {region} ({jurisdiction}) may forward requests of this region's users to \
                 {}, and reads their tokens and bodies",
                gateway.address
            );
            sentences.push((Topic::Border, text));
        }
    }
    if let Some(after) = policy.failover_after {
        let region = &policy.region;
        let seconds = after.seconds();
        let text =
            format!("{region} is evacuated without an operator when it is lost for {seconds} s");
        sentences.push((Topic::Border, text));
    }
    for rule in policy.transfers.values() {
        border(policy, rule, &mut sentences);
    }
    for rule in policy.imports.values() {
        for purpose in &rule.purposes {
            let text = format!("users from {} are accepted for {purpose}", rule.from);
            sentences.push((Topic::Import, text));
        }
        for scope in &rule.scopes {
            let text = format!("users from {} can get the scope `{scope}`", rule.from);
            sentences.push((Topic::Import, text));
        }
    }
    for resource in policy.resources.values() {
        service(policy, resource, &mut sentences);
        describe_exposure(resource, &mut sentences);
        calls(policy, resource, &mut sentences);
    }
    clients(policy, &mut sentences);
    for upstream in policy.upstreams.values().filter(|upstream| upstream.iss == upstream.issuer) {
        provider(policy, upstream, &mut sentences);
        describe_reading(upstream, &mut sentences);
    }
    sentences.into_iter().map(|(about, text)| Permit { about, text }).collect()
}

fn provider(policy: &RegionPolicy, upstream: &Upstream, sentences: &mut Vec<(Topic, String)>) {
    let issuer = &upstream.issuer;
    for region in upstream.forward_logouts.keys() {
        sentences.push((Topic::Border, format!("logouts at {issuer} are forwarded to {region}")));
        if upstream.forwards_events() {
            let text = format!("security events of {issuer} are forwarded to {region}");
            sentences.push((Topic::Border, text));
        }
    }
    let mut say = |text: String| sentences.push((Topic::Provider, text));
    if let Some(transmitter) = &upstream.transmitter {
        for audience in &transmitter.audience {
            let events = format!("security events from {} for {audience}", transmitter.issuer);
            say(format!("{events} log out, block and release users of {issuer}"));
        }
    }
    for alias in &upstream.aliases {
        say(format!("tokens of {alias} count as tokens of {issuer}, for the same users"));
    }
    for audience in &upstream.audience {
        let text = format!("tokens of {issuer} for {audience} are accepted");
        say(text + &conditions(&upstream.required_claims));
    }
    let AssertionRules { audience, age_max } = &upstream.client_assertion;
    for audience in audience {
        say(format!("tokens of {issuer} for {audience} can authenticate clients"));
    }
    if policy
        .clients
        .values()
        .filter_map(Client::workload)
        .any(|workload| workload.upstream == upstream.name)
    {
        say(format!("a token of {issuer} authenticates a client for {} s", age_max.seconds()));
    }
    if upstream.audience_optional {
        say(format!("tokens of {issuer} without an audience are accepted"));
    }
    if upstream.identity_assertions {
        say(format!("identity assertions of {issuer} are accepted"));
    }
    for algorithm in &upstream.algorithms {
        say(format!("tokens of {issuer} may be signed with {}", algorithm.as_str()));
    }
    say(format!("tokens of {issuer} may be valid for {} s", upstream.lifetime_max.seconds()));
    match &upstream.scopes {
        ScopeRule::ByPolicy => say(format!("tokens of {issuer} give every scope of a resource")),
        ScopeRule::FromToken(map) => {
            for (theirs, ours) in map {
                ours.iter().for_each(|our| say(format!("`{theirs}` of {issuer} gives `{our}`")));
            }
        }
    }
}

/// Adds how the tokens of a provider are read: who their subject is, and how strong their login.
fn describe_reading(upstream: &Upstream, sentences: &mut Vec<(Topic, String)>) {
    let Upstream { issuer, profile, acr_order, acr_of_methods, .. } = upstream;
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

fn border(policy: &RegionPolicy, rule: &TransferRule, sentences: &mut Vec<(Topic, String)>) {
    let TransferRule { id, to, limits, legal_basis, .. } = rule;
    for purpose in &rule.purposes {
        let way = format!("{to} for {purpose} ({id})");
        let basis = legal_basis.code.as_str();
        let until = limits.last_day();
        let mut say = |text: String| sentences.push((Topic::Border, text));
        say(format!("users can be sent to {way} until {until}, with the legal basis {basis}"));
        for claim in &rule.claims {
            for source in sources(policy, claim) {
                say(format!("{source} is sent to {way} as `{claim}`"));
            }
        }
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

fn service(policy: &RegionPolicy, resource: &Resource, sentences: &mut Vec<(Topic, String)>) {
    let id = &resource.id;
    for claim in &resource.claims {
        for source in sources(policy, claim) {
            sentences.push((Topic::Claim, format!("{source} is released to {id} as `{claim}`")));
        }
        let imports = policy.imports.values().filter(|_| resource.subject != SubjectForm::Provider);
        for import in imports.filter(|import| import.claims.contains(claim)) {
            let text = format!("`{claim}` of users from {} is released to {id}", import.from);
            sentences.push((Topic::Claim, text));
        }
    }
    let mut say = |text: String| sentences.push((Topic::Service, text));
    let ttl = resource.ttl.unwrap_or(policy.access_token_ttl).seconds();
    say(format!("a token for {id} is valid for {ttl} s"));
    for scope in &resource.scopes {
        say(format!("a token for {id} may have the scope `{scope}`"));
    }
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

/// Adds who can read and link the tokens of a service, and how late revocations may apply to them.
fn describe_exposure(resource: &Resource, sentences: &mut Vec<(Topic, String)>) {
    let Resource { id, form, sector, freshness: Bounds { max_staleness, on_stale }, .. } = resource;
    let mut say = |text: String| sentences.push((Topic::Claim, text));
    let readable: &[&str] = match form {
        TokenForm::Jwt => &["personal claims", "claims that are not personal"],
        TokenForm::Wrapped => &["claims that are not personal"],
        TokenForm::Opaque => &[],
    };
    for claims in readable {
        say(format!("everyone who holds a token for {id} can read its {claims}"));
    }
    if resource.subject != SubjectForm::Provider {
        say(format!("{id} can link its users with other services of the sector `{sector}`"));
    }
    if resource.azp {
        say(format!("{id} learns which application got the user's global token (`azp`)"));
    }
    if resource.keeps_service_subject {
        say(format!("{id} gets the ids that service accounts have at the provider as `sub`"));
    }
    if let Some(ids) = &resource.provider_ids {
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
    let mut say = |text: String| sentences.push((Topic::Service, text));
    let age = max_staleness.seconds();
    say(format!("tokens for {id} are issued with a revocation view that is {age} s old"));
    if let OnStale::Local { local_max, .. } = on_stale {
        let age = local_max.seconds();
        say(format!(
            "tokens for {id} are issued while the revocation view is stale, up to {age} s"
        ));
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

fn clients(policy: &RegionPolicy, sentences: &mut Vec<(Topic, String)>) {
    for client in policy.clients.values() {
        let id = &client.id;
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
        client.transfers.iter().for_each(|rule| say(format!("`{id}` uses the transfer {rule}")));
        if let Some(period) = client.refresh_for {
            say(format!("`{id}` refreshes tokens for {} s", period.seconds()));
        }
        authentication(client).into_iter().for_each(&mut say);
        for proxy in &client.certificate_forwarded_by {
            say(format!(
                "everything that connects from {proxy} can act as the gateway `{id}`, without its key"
            ));
        }
        client.routes.iter().for_each(|route| say(passage(policy, client, route)));
        if client.grants != [Grant::ClientCredentials] {
            subjects(client, say);
        }
    }
}

/// Describes the requests on a route that a gateway lets through.
fn passage(policy: &RegionPolicy, gateway: &Client, route: &Route) -> String {
    let GatewayRequirements { resource, scopes, roles, swap, border } = &route.requirements;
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
    let global = if *swap { ", also by exchanging a global token" } else { "" };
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
            let upstream = &workload.upstream;
            let text = format!("{subject} of {upstream} authenticates as `{id}`");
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
fn subjects(client: &Client, mut say: impl FnMut(String)) {
    let id = &client.id;
    names(client, &client.upstream_ids, "", &mut say);
    match &client.tenant {
        Some(tenant) => say(format!("`{id}` gets tokens for users of the tenant {tenant}")),
        None => say(format!("`{id}` gets tokens for users of every tenant")),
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
