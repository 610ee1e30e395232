//! `--keep-shape`: the rules, the resource and the gateway with which a service reads a regional
//! token as it has read the provider's. Only claims of known names are released, so a claim about the
//! person never is. As in `draft`, text of the token occurs only in quoted values.

use std::collections::BTreeSet;

use exequatur_policy::{
    claims::{Pointer, elements},
    client::SecretHash,
    config::secret_hash_text,
    residency::is_linking_claim,
    url::normal_origin,
};
use exequatur_verify::jose::Algorithm;
use serde_json::Value;

use super::{
    draft::{commented, guessed, toml_text},
    organization::Organizations,
    sample::Sample,
    trial::TokenUse,
};

/// The names under which providers list what a user may do. Auth0 puts a URL before them.
pub(super) const ENTITLEMENTS: [&str; 8] =
    ["cognito:groups", "entitlements", "group", "groups", "permissions", "role", "roles", "wids"];
/// Claims about the request, with their comments. Services of Entra ID, AD FS and Okta read them in
/// place of `scope` and `azp`.
const OF_REQUEST: [(&str, &str); 3] = [
    ("scp", "the provider's scopes. A request or a condition narrows only `scope`"),
    ("appid", "the application"),
    ("cid", "the application"),
];
/// The highest `bytes_max`. The default is below the length of some paths of groups, and names from LDAP.
const VALUE_BYTES_MAX: usize = 1024;
/// The client of Keycloak's account console. Every user has its roles, and no service reads them.
const KEYCLOAK_ACCOUNT: &str = "account";

/// A value of `--route`. The check of the finished file validates its parts.
#[derive(Clone, Debug)]
pub(super) struct RouteArgument {
    pub(super) host: String,
    pub(super) path: String,
    pub(super) service: String,
}

impl RouteArgument {
    /// Reads `HOST[/PATH]=URL`.
    pub(super) fn parse(text: &str) -> Result<Self, &'static str> {
        let expected = "expected HOST[/PATH]=URL, as in api.example/orders/=http://127.0.0.1:8080";
        let (place, service) = text.split_once('=').ok_or(expected)?;
        let (host, path) = place.split_once('/').unwrap_or((place, ""));
        if host.is_empty() || place.contains("://") || service.is_empty() {
            return Err(expected);
        }
        Ok(Self { host: host.to_owned(), path: format!("/{path}"), service: service.to_owned() })
    }
}

/// The input for the parts of a file that keep the shape of a token.
pub(super) struct Shape<'a> {
    pub(super) sample: &'a Sample,
    pub(super) preset: Option<&'static str>,
    pub(super) token_use: TokenUse,
    pub(super) routes: &'a [RouteArgument],
}

/// A claim that is released unchanged, in its place.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct KeptClaim {
    /// The names of the members on its path, outermost first.
    members: Vec<String>,
}

impl KeptClaim {
    pub(super) fn new(members: &[&str]) -> Self {
        Self { members: members.iter().map(|member| (*member).to_owned()).collect() }
    }

    pub(super) fn pointer(&self) -> String {
        let escaped = self.members.iter().map(|name| name.replace('~', "~0").replace('/', "~1"));
        escaped.flat_map(|name| ["/".to_owned(), name]).collect()
    }

    /// Returns its name in `claims` of a resource.
    pub(super) fn name(&self) -> String {
        match self.members.as_slice() {
            [only] => only.clone(),
            _ => self.pointer(),
        }
    }

    /// Returns its table, which ends with the lines `more`.
    pub(super) fn rule(&self, header: &str, class: &str, more: &str) -> String {
        let from = toml_text(&self.pointer());
        let to =
            if self.members.len() > 1 { format!("to        = {from}\n") } else { String::new() };
        format!(
            "\n{header}\nfrom      = {from}\nclass     = \"{class}\"\naction    = \"keep\"\n{to}bytes_max = {VALUE_BYTES_MAX}\n{more}"
        )
    }
}

impl Shape<'_> {
    /// Returns the provider's signature algorithm, if a region can sign with it. Many services accept
    /// no other.
    pub(super) fn algorithm(&self) -> Option<Algorithm> {
        let own = [Algorithm::EdDsa, Algorithm::Es256, Algorithm::Ps256, Algorithm::Rs256];
        own.into_iter().find(|own| own.as_str() == self.sample.token.claimed_algorithm().as_str())
    }

    /// Returns whether the file has routes. A gateway exchanges only access tokens.
    pub(super) fn has_routes(&self) -> bool {
        self.token_use == TokenUse::AccessToken
    }

    /// Returns whether the provider has left out the user's groups, because there are too many.
    pub(super) fn hides_groups(&self) -> bool {
        let payload = self.sample.token.payload();
        Pointer::new("/groups")
            .is_ok_and(|at| at.select(payload).is_none() && !at.is_absent(payload))
    }

    /// Returns the id of the gateway's client. A client and a resource cannot have the same one.
    pub(super) fn client_id(&self) -> &'static str {
        if self.resource_id() == "gateway" { "edge" } else { "gateway" }
    }

    /// Returns the audience that services expect today, or else the client of the token.
    fn resource_id(&self) -> &str {
        let all = self.sample.token.payload().get("aud").map(elements).unwrap_or_default();
        let account = all.iter().filter_map(Value::as_str).find(|name| *name == KEYCLOAK_ACCOUNT);
        let client = self.sample.client().map(|(_, id)| id);
        self.sample.audience().or(account).or(client).unwrap_or("api")
    }

    /// Returns the claims with roles and groups: those of the token, and those that the provider gives
    /// to other users, because it omits an empty list.
    fn entitlements(&self) -> BTreeSet<KeptClaim> {
        let payload = self.sample.token.payload();
        let is_entitlement = |(name, value): &(&String, &Value)| {
            let last = name.rsplit('/').next().unwrap_or_default();
            ENTITLEMENTS.contains(&last)
                && !name.starts_with('/')
                && name.split('/').all(|part| part.is_empty() || is_plain(part))
                && elements(value).iter().all(Value::is_string)
        };
        let found = payload.iter().filter(is_entitlement);
        let mut claims: BTreeSet<_> =
            found.map(|(name, _)| KeptClaim::new(&[name.as_str()])).collect();
        let usual: Option<&[&str]> = match self.preset {
            Some("auth0") => Some(&["permissions"]),
            Some("cognito") => Some(&["cognito:groups"]),
            Some("entra") => Some(&["roles"]),
            Some("keycloak") => Some(&["realm_access", "roles"]),
            Some("okta") => Some(&["groups"]),
            _ => None,
        };
        claims.extend(usual.map(KeptClaim::new));
        if self.preset == Some("keycloak") {
            let listed = payload.get("resource_access").and_then(Value::as_object);
            let listed = listed.into_iter().flat_map(|clients| clients.keys().map(String::as_str));
            let clients = listed.chain(self.sample.audience());
            let clients = clients.filter(|client| *client != KEYCLOAK_ACCOUNT && is_plain(client));
            claims.extend(clients.map(|id| KeptClaim::new(&["resource_access", id, "roles"])));
        }
        claims
    }

    fn organizations(&self) -> Organizations {
        Organizations::find(self.preset, Some(self.sample), &self.entitlements())
    }

    fn request_claims(&self) -> impl Iterator<Item = (&'static str, &'static str)> {
        OF_REQUEST.into_iter().filter(|(name, _)| self.sample.token.payload().contains_key(*name))
    }

    /// Returns the `[[claim]]` tables.
    pub(super) fn rules_part(&self) -> String {
        let mut text = "\n# Claim rules. Each table releases one claim, here unchanged and in its place. A claim without a table is\n\
                        # dropped, such as the user's name and address. `exequatur config try` names what a service will miss.\n"
            .to_owned();
        for claim in self.entitlements() {
            text.push_str(&claim.rule("[[claim]]", "entitlement", ""));
        }
        text.push_str(&self.organizations().rules());
        for (name, meaning) in self.request_claims() {
            let header = commented("[[claim]]", meaning);
            text.push_str(&KeptClaim::new(&[name]).rule(&header, "technical", ""));
        }
        text
    }

    /// Returns the resource, the gateway and its routes.
    pub(super) fn parties_part(&self, secret: &SecretHash) -> String {
        let id = toml_text(self.resource_id());
        let routes = if self.has_routes() { self.routes_part(&id) } else { String::new() };
        [self.resource_part(&id), self.client_part(&id, secret), routes].concat()
    }

    fn resource_part(&self, id: &str) -> String {
        let organizations = self.organizations();
        let names = self.entitlements().into_iter().map(|claim| claim.name());
        let names = names.chain(organizations.names());
        let names: Vec<String> =
            names.chain(self.request_claims().map(|(name, _)| name.to_owned())).collect();
        let mut lines = vec![
            "\n# The services that accept this region's tokens. They share one resource, so they can pass a token on.\n\
             [[resource]]"
                .to_owned(),
            commented(&format!("id              = {id}"), "`aud` of its tokens"),
            format!("claims          = {}", toml_list(names.iter().map(String::as_str))),
        ];
        // With `scp`, the resource has no scopes: it would refuse the tokens of applications, which
        // have none.
        let scopes = self.sample.text("scope").unwrap_or_default();
        let mut scopes: Vec<&str> = scopes.split_whitespace().collect();
        let mut seen = BTreeSet::new();
        scopes.retain(|scope| seen.insert(*scope));
        if self.token_use == TokenUse::AccessToken && !scopes.is_empty() {
            lines.push(guessed(
                &format!("scopes          = {}", toml_list(scopes)),
                "add those of other applications. A token needs one of them",
            ));
        }
        if self.sample.token.payload().contains_key("azp") {
            lines.push(commented("azp             = true", "the application, as at the provider"));
        }
        if self.sample.token.short_typ().as_deref() != Some("at+jwt") {
            lines.push(commented("typ             = \"JWT\"", "some libraries refuse \"at+jwt\""));
        }
        lines.extend([
            commented("token_bytes_max = 14336", "for users with many roles or groups"),
            format!("introspect_as   = [\"{}\"]", self.client_id()),
            "# `sub` is a pseudonym. If a service stores accounts by `sub`, uncomment the first line, and for the\n\
             # accounts of other services the second too. Visitors from other regions are then refused.\n\
             # subject         = \"provider\"\n\
             # service_subject = \"provider\"\n"
                .to_owned(),
        ]);
        lines.join("\n")
    }

    fn client_part(&self, resource: &str, secret: &SecretHash) -> String {
        let client = self.sample.client().map(|(_, id)| id);
        // The gateway accepts what the services accept today: the tokens of all applications for their
        // audience. An ID token may be exchanged only by the client that it was issued to.
        let accepted = if self.has_routes() {
            self.sample.audience().or(client)
        } else {
            client.or_else(|| self.sample.audience())
        };
        let mut lines = vec![
            "\n# The gateway in front of the services. This is the hash of the secret in gateway.secret.\n[[client]]"
                .to_owned(),
            format!("id           = \"{}\"", self.client_id()),
            format!("auth         = {{ secret_sha256 = [\"{}\"] }}", secret_hash_text(secret)),
            "grants       = [\"token-exchange\"]".to_owned(),
            format!("resources    = [{resource}]"),
            commented(
                &format!("provider_ids = {}", toml_list(accepted)),
                "it exchanges every token with this audience or client",
            ),
            commented("acts_as      = \"subject\"", "tokens name the user, and not the gateway in `act`"),
        ];
        let origins = self.origins();
        if self.has_routes() && !origins.is_empty() {
            lines.push(guessed(
                &format!("origins      = {}", toml_list(origins)),
                "add those of other applications in browsers",
            ));
        }
        lines.join("\n") + "\n"
    }

    /// Returns the web origins of Keycloak's client, without its wildcards.
    fn origins(&self) -> Vec<&str> {
        let listed = self.sample.token.payload().get("allowed-origins").map(elements);
        let is_origin = |text: &&str| normal_origin(text).is_some();
        listed.unwrap_or_default().iter().filter_map(Value::as_str).filter(is_origin).collect()
    }

    fn routes_part(&self, resource: &str) -> String {
        let table = |host: &str, path: &str, service: &str| {
            format!(
                "\n[[client.route]]\n{host}\npath     = {path}\n{service}\nresource = {resource}\nexchange = true\n"
            )
        };
        let mut text = "\n# Each route leads a host and a path to a service. With `exchange`, the gateway replaces the provider's token.\n"
            .to_owned();
        if self.routes.is_empty() {
            let host = commented("host     = \"api.example\"", "CHANGE");
            let service = commented("service  = \"http://127.0.0.1:8080\"", "CHANGE");
            text.push_str(&table(&host, "\"/\"", &service));
        }
        for RouteArgument { host, path, service } in self.routes {
            let host = format!("host     = {}", toml_text(host));
            let service = format!("service  = {}", toml_text(service));
            text.push_str(&table(&host, &toml_text(path), &service));
        }
        text
    }
}

/// Returns whether a rule may write a member with this name.
fn is_plain(name: &str) -> bool {
    let plain = |byte: u8| byte.is_ascii_alphanumeric() || b"_-.:".contains(&byte);
    !name.is_empty() && name.bytes().all(plain) && !is_linking_claim(name)
}

pub(super) fn toml_list<'a>(texts: impl IntoIterator<Item = &'a str>) -> String {
    let texts: Vec<String> = texts.into_iter().map(toml_text).collect();
    format!("[{}]", texts.join(", "))
}
