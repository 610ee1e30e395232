//! Presets for known identity providers: the `typ` header, the members that distinguish access
//! tokens from ID tokens, and the locations of audience, client, subject, session, scope and `acr`.
//!
//! The sources are the providers' token references. `testdata/presets` contains example tokens.

mod guess;
mod public;
mod workloads;

use std::collections::BTreeMap;

use exequatur_core::time::Ttl;
use exequatur_verify::jose::VerifiableAlgorithm;
use schemars::JsonSchema;
use serde::Deserialize;

use crate::{
    claims::Pointer,
    remedies::Remedies,
    trust::{Marker, Profile, ScopeRule},
    user_api::UserFormat,
};

pub use guess::{
    account_claims, owner_claim, preset_for_claims, preset_for_issuer, preset_for_token,
};
pub(super) use public::limiting_claims;
pub(super) use workloads::owner_claims;

/// The default maximum lifetime of a token. It is Auth0's default lifetime, and the longest that
/// Cognito and Okta allow.
const LIFETIME_MAX: Ttl = Ttl::from_seconds(24 * 3_600);
/// The maximum lifetime of Entra's tokens. With continuous access evaluation, access tokens are
/// valid for up to 28 hours, and `iat` is five minutes before the time of issue.
const ENTRA_LIFETIME_MAX: Ttl = Ttl::from_seconds(29 * 3_600);
/// The beginning of the user name of Keycloak's service accounts.
const KEYCLOAK_SERVICE: &str = "service-account-";

#[derive(Clone, Copy, PartialEq, Eq, Deserialize, JsonSchema)]
#[serde(rename_all = "kebab-case")]
pub(super) enum Product {
    Adfs,
    Auth0,
    Cognito,
    Dex,
    Entra,
    EntraB2c,
    GithubActions,
    GitlabCi,
    Google,
    Hydra,
    Keycloak,
    Kubernetes,
    Okta,
    Spiffe,
    Vault,
    Workload,
}

impl Product {
    /// Returns whether its issuer signs only for jobs, so that it has no users.
    pub(super) const fn is_for_jobs(self) -> bool {
        use Product::{GithubActions, GitlabCi, Kubernetes, Spiffe, Workload};
        matches!(self, GithubActions | GitlabCi | Kubernetes | Spiffe | Workload)
    }

    /// Returns the format of its user API. None of these products sends an event for a disabled account.
    pub(super) fn user_format(self) -> Option<UserFormat> {
        let formats = [
            (Self::Auth0, UserFormat::Auth0),
            (Self::Entra, UserFormat::Entra),
            (Self::EntraB2c, UserFormat::Entra),
            (Self::Keycloak, UserFormat::Keycloak),
            (Self::Okta, UserFormat::Okta),
        ];
        formats.into_iter().find_map(|(product, format)| (product == self).then_some(format))
    }
}

/// Values that a preset sets.
#[derive(Clone, Debug)]
pub(super) struct Preset {
    pub(super) algorithms: Vec<VerifiableAlgorithm>,
    pub(super) profile: Profile,
    pub(super) lifetime_max: Ttl,
    /// Requirements that apply unless the file has requirements on the same members.
    pub(super) required_claims: Vec<Marker>,
    pub(super) scopes: ScopeRule,
    pub(super) remedies: Remedies,
}

/// Returns the preset of a product, or the one for the standards without a provider's deviations.
pub(super) fn preset(product: Option<Product>) -> Preset {
    match product {
        Some(Product::Adfs) => rs256(adfs()),
        Some(Product::Auth0) => Preset {
            algorithms: vec![VerifiableAlgorithm::Rs256, VerifiableAlgorithm::Ps256],
            ..rs256(auth0())
        },
        Some(Product::EntraB2c) => entra_b2c(),
        Some(Product::Vault) => vault(),
        Some(Product::Cognito) => rs256(cognito()),
        Some(Product::Dex) => Preset {
            scopes: ScopeRule::ByPolicy,
            remedies: Remedies {
                person: "With dex, request the scope `email` or `federated:id`",
                ..Remedies::default()
            },
            ..rs256(dex())
        },
        Some(Product::Hydra) => Preset { profile: hydra(), ..preset(None) },
        Some(Product::Entra) => Preset { lifetime_max: ENTRA_LIFETIME_MAX, ..rs256(entra()) },
        Some(Product::GithubActions) => workloads::github_actions(),
        Some(Product::GitlabCi) => workloads::gitlab_ci(),
        Some(Product::Google) => rs256(google()),
        Some(Product::Keycloak) => Preset {
            algorithms: vec![
                VerifiableAlgorithm::Rs256,
                VerifiableAlgorithm::Es256,
                VerifiableAlgorithm::Ps256,
                VerifiableAlgorithm::EdDsa,
            ],
            remedies: Remedies::KEYCLOAK,
            ..rs256(keycloak())
        },
        Some(Product::Kubernetes) => workloads::kubernetes(),
        Some(Product::Okta) => rs256(okta()),
        Some(Product::Spiffe) => workloads::spiffe(),
        Some(Product::Workload) => workloads::other_platform(),
        None => Preset {
            algorithms: vec![VerifiableAlgorithm::Rs256, VerifiableAlgorithm::Es256],
            ..rs256(standard())
        },
    }
}

/// Returns the preset for a product's introspection responses, which name client and scope as RFC 7662
/// section 2.2 does. Keycloak, Hydra and dex repeat the marks of their tokens there.
pub(super) fn preset_for_introspection(product: Option<Product>) -> Preset {
    let mut preset = preset(product);
    let profile = &mut preset.profile;
    for (locations, standard) in
        [(&mut profile.client, "/client_id"), (&mut profile.scope, "/scope")]
    {
        if !locations.iter().any(|known| known.as_str() == standard) {
            locations.extend(at(&[standard]));
        }
    }
    if product.is_none() {
        // Only `active` is required.
        profile.access_markers.clear();
    } else if product == Some(Product::Okta) {
        profile.access_markers = all_present(&["/client_id", "/scope"]);
        profile.service.extend(all([same("/sub", "/client_id"), absent(&["/uid"])]));
    }
    preset
}

fn rs256(profile: Profile) -> Preset {
    Preset {
        algorithms: vec![VerifiableAlgorithm::Rs256],
        profile,
        lifetime_max: LIFETIME_MAX,
        required_claims: Vec::new(),
        scopes: ScopeRule::FromToken(BTreeMap::new()),
        remedies: Remedies::default(),
    }
}

/// RFC 9068 access tokens and OpenID Connect ID tokens. The `sub` of a service's token is its
/// client id (RFC 9068 section 2.2). Other providers name the grant or the kind of subject, or add
/// `@clients` to the id. Only the tokens of people describe a login or a person.
fn standard() -> Profile {
    let service = [
        same("/sub", "/client_id"),
        same("/sub", "/azp"),
        equals("/idtyp", "app"),
        equals("/gty", "client-credentials"),
        equals("/gty", "client_credentials"),
        equals("/grant_type", "client_credentials"),
        same_with_ending("/sub", "/azp", "@clients"),
        same_with_ending("/sub", "/client_id", "@clients"),
    ];
    Profile {
        access_typ: texts(&["at+jwt"]),
        access_typ_absent: false,
        id_typ: texts(&["jwt"]),
        access_markers: present("/client_id"),
        id_markers: absent(&["/client_id", "/scope"]),
        audience: at(&["/aud"]),
        client: at(&["/client_id", "/azp"]),
        subject: at(&["/sub"]),
        session: at(&["/sid"]),
        scope: at(&["/scope"]),
        acr: at(&["/acr"]),
        service: service.concat(),
        other_service: Vec::new(),
        person: personal(&["/sid", "/email"]),
        person_proof: standard_person_proof(&at(&["/client_id", "/azp"])),
        tenant: None,
        lowercase_guids: Vec::new(),
    }
}

/// Returns what shows a person by the standards alone, given the locations of the client:
///
/// - a claim about a login or a person, or `username` of a resource owner (RFC 7662 section 2.2);
/// - a client that is not the subject, which is then a resource owner (RFC 9068 section 2.2);
/// - the shape of an ID token, which is about an end user (OpenID Connect Core section 2).
///
/// Keycloak breaks the first two rules for its services, and a file may have no preset beside
/// `introspection`.
pub(super) fn standard_person_proof(client: &[Pointer]) -> Vec<Marker> {
    let clients: Vec<&str> = client.iter().map(Pointer::as_str).chain(["/cid"]).collect();
    let is_own = clients.iter().flat_map(|client| same("/sub", client)).collect();
    let of_owner = all([any(all_present(&clients)), none(is_own)]);
    let id_token = all([absent(&clients), absent(&["/scope", "/scp"]), none(same("/sub", "/aud"))]);
    let shown = [personal(&["/sid", "/email", "/username"]), of_owner, id_token].concat();
    [present("/auth_time"), all([any(shown), none(keycloak_service_names())])].concat()
}

fn keycloak_service_names() -> Vec<Marker> {
    ["/preferred_username", "/username"].map(|name| starts_with(name, KEYCLOAK_SERVICE)).concat()
}

/// The header `typ` is `JWT`, or `at+jwt` if the client is configured that way. The payload's own
/// `typ` distinguishes access tokens from ID tokens; it is `DPoP` if the token is bound. Tokens of the client credentials grant have
/// `clientHost`, `clientAddress` and `client_id` (`clientId` before version 21), and their user is
/// named after the client. `client_id` alone does not identify a service, because a mapper can add it
/// to every token. The name alone does not either, because users can choose theirs.
///
/// Lightweight and exchanged tokens of a service lack those claims, and can have a session and an
/// e-mail address. Only `auth_time`, an ordinary user name, or the grant shows a person. From version
/// 26.2 on, `jti` begins with two letters each for the kinds of session, token and grant, and a colon.
fn keycloak() -> Profile {
    let ids = ["/client_id", "/clientId"];
    let named = |id| pair("/preferred_username", id, KEYCLOAK_SERVICE, Marker::SameWithBeginning);
    let user = at(&["/preferred_username"]).into_iter();
    let user: Vec<_> =
        user.map(|name| Marker::StartsOtherwise(name, KEYCLOAK_SERVICE.to_owned())).collect();
    let notes = all_present(&["/clientHost", "/clientAddress"]);
    // A service that gets refresh tokens has a session too. It must then have both of its marks.
    let mut sessions = Vec::new();
    for session in all_present(&["/sid", "/session_state"]) {
        let lacking = absent(&["/clientHost", "/preferred_username"]).into_iter();
        sessions.extend(lacking.map(|mark| Marker::All(vec![session.clone(), mark])));
    }
    let own_grant = ["trrtcc:", "trltcc:", "onrtcc:", "onltcc:", "ofrtcc:", "ofltcc:"];
    let own_grant = own_grant.map(|start| starts_with("/jti", start)).concat();
    // After an exchange, `azp` is the client that has asked for it.
    let is_own_account =
        [named("/azp"), pair("/username", "/azp", KEYCLOAK_SERVICE, Marker::SameWithBeginning)];
    let other_name =
        all([any(keycloak_service_names()), present("/azp"), none(is_own_account.concat())]);
    let other_id = all([
        contains("/jti", ":"),
        all_present(&["/client_id", "/azp"]),
        none(same("/client_id", "/azp")),
    ]);
    // Authorization code, password, device authorization, and CIBA.
    let login_grant = ["ac:", "ro:", "dg:", "ci:"].map(|grant| contains("/jti", grant)).concat();
    let session = all_present(&["/sid", "/session_state"]);
    let logged_in = all([any(session.clone()), user.clone()]);
    let of_older_version = all([
        none([contains("/jti", ":"), keycloak_service_names()].concat()),
        any([session, user.clone(), personal(&["/email"])].concat()),
    ]);
    Profile {
        access_typ: texts(&["jwt", "at+jwt"]),
        access_markers: one_of("/typ", &["Bearer", "DPoP"]),
        id_markers: equals("/typ", "ID"),
        client: at(&["/azp", "/client_id"]),
        session: at(&["/sid", "/session_state"]),
        lowercase_guids: at(&["/sub", "/sid", "/session_state"]),
        service: [notes, ids.map(named).concat(), same("/sub", "/client_id"), own_grant].concat(),
        other_service: [other_name, other_id].concat(),
        person_proof: [present("/auth_time"), login_grant, logged_in, of_older_version].concat(),
        person: [personal(&["/email"]), user, sessions].concat(),
        ..standard()
    }
}

/// Tokens of Entra ID and External ID. Only access tokens name the client: `azp` in version 2.0, and
/// `appid` in version 1.0. `sub` differs by application, so the directory's `oid` is the subject.
/// `idtyp` is an optional claim that must be enabled. Without it, the token of a service has a `sub`
/// that equals its `oid`, and roles or a client that has authenticated (`azpacr`, `appidacr`). Users
/// of Azure AD B2C have such a `sub` too, but their tokens have `scp`. That of an agent is empty.
fn entra() -> Profile {
    let unmarked = [same("/sub", "/oid"), absent(&["/idtyp"])].concat();
    let authenticated = ["/azpacr", "/appidacr"].map(|at| one_of(at, &["1", "2"])).concat();
    let application = |evidence| Marker::All([unmarked.clone(), vec![evidence]].concat());
    let applications = [present("/roles"), authenticated].concat().into_iter().map(application);
    let delegated = Marker::All([present("/scp"), none(one_of("/scp", &["", "/"]))].concat());
    let login = personal(&["/sid", "/tfp", "/acr"]);
    let names = all_present(&["/email", "/emails", "/preferred_username", "/unique_name", "/upn"]);
    let person = [equals("/idtyp", "user"), vec![delegated], login, names].concat();
    Profile {
        access_typ: texts(&["jwt"]),
        access_markers: any(all_present(&["/azp", "/appid"])),
        id_markers: absent(&["/azp", "/appid", "/scp"]),
        client: at(&["/azp", "/appid"]),
        subject: at(&["/oid"]),
        lowercase_guids: at(&["/oid", "/sub", "/sid", "/azp", "/appid"]),
        scope: at(&["/scp"]),
        service: [equals("/idtyp", "app"), applications.collect()].concat(),
        person_proof: person.clone(),
        person,
        tenant: Pointer::new("/tid").ok(),
        ..standard()
    }
}

/// Azure AD B2C. `sub` is the object id, and `oid` is optional. An old setting gives all users the
/// same text as `sub`, so `oid` is then required. Services have `scp` and `tfp` too, but their tokens
/// have version 2.0 and `azpacr`. The user flow (`tfp`, formerly `acr`) is the class of the login.
fn entra_b2c() -> Preset {
    let service = [present("/azpacr"), equals("/ver", "2.0"), same("/sub", "/oid")].concat();
    let own_subject = at(&["/sub"]).into_iter();
    let own_subject = own_subject.map(|at| Marker::StartsOtherwise(at, "Not supported".to_owned()));
    let person = [personal(&["/email", "/emails"]), equals("/ver", "1.0")].concat();
    let profile = Profile {
        subject: at(&["/oid", "/sub"]),
        acr: at(&["/acr", "/tfp"]),
        service: vec![Marker::All(service)],
        person_proof: person.clone(),
        person,
        tenant: None,
        ..entra()
    };
    Preset {
        required_claims: any([present("/oid"), own_subject.collect()].concat()),
        ..rs256(profile)
    }
}

/// Access tokens have an `iss` of their own, and `auth_time` as a text. ID tokens can have all their
/// other claims. Only the claim rules of AD FS name a user in an access token, and `sub` of an ID token
/// differs by client, so `upn` is the subject. Nothing but a claim rule marks a service.
fn adfs() -> Profile {
    let access = [ends_with("/iss", "/services/trust"), ends_with("/auth_time", "Z")].concat();
    Profile {
        access_typ: texts(&["jwt"]),
        access_markers: [present("/appid"), any(access.clone())].concat(),
        id_markers: none(access),
        client: at(&["/appid"]),
        subject: at(&["/upn"]),
        session: Vec::new(),
        scope: at(&["/scp"]),
        service: equals("/idtyp", "app"),
        // The subject is the proof: only a user has one, and a token without it is refused for that.
        person_proof: all([]),
        person: all_present(&["/upn", "/unique_name", "/email", "/nonce"]),
        ..standard()
    }
}

/// Vault and OpenBao. Their tokens have no `typ` and no scopes, and name the client only in `aud`.
/// An OIDC provider issues ID tokens of people. Identity tokens and those of plugins have issuers of
/// their own, and count as tokens of services. So does one whose `sub` is its client.
fn vault() -> Preset {
    use VerifiableAlgorithm::{EdDsa, Es256, Es384, Es512, Rs256, Rs384, Rs512};
    let issuers = ["identity/oidc", "identity/oidc/plugins"].map(|end| ends_with("/iss", end));
    let service = [issuers.concat(), same("/sub", "/aud")].concat();
    let person = all_present(&["/at_hash", "/c_hash", "/nonce", "/auth_time"]);
    let profile = Profile {
        access_typ: texts(&["jwt", "at+jwt"]),
        access_typ_absent: true,
        access_markers: any(service.clone()),
        id_markers: Vec::new(),
        client: Vec::new(),
        lowercase_guids: at(&["/sub"]),
        service,
        person_proof: person.clone(),
        person,
        ..standard()
    };
    let algorithms = vec![Rs256, Rs384, Rs512, Es256, Es384, Es512, EdDsa];
    Preset { algorithms, scopes: ScopeRule::ByPolicy, ..rs256(profile) }
}

/// Tokens of a custom authorization server have no `typ`. The `sub` of an access token is the login
/// name. `uid` is the user's id, which is the `sub` of an ID token. A service has no `uid`, and a
/// user may choose a login name that looks like a client id.
fn okta() -> Profile {
    Profile {
        access_typ: texts(&["jwt", "at+jwt"]),
        access_typ_absent: true,
        access_markers: present("/cid"),
        id_markers: absent(&["/cid", "/scp"]),
        client: at(&["/cid"]),
        subject: at(&["/uid", "/sub"]),
        scope: at(&["/scp"]),
        service: vec![Marker::All([same("/sub", "/cid"), absent(&["/uid"])].concat())],
        person: personal(&["/sid", "/uid"]),
        person_proof: all_present(&["/uid", "/auth_time", "/amr"]),
        ..standard()
    }
}

/// `typ` is `JWT`, or `at+jwt` with the RFC 9068 profile, which has `client_id` instead of `azp`.
/// Only access tokens have `scope`, if at least one was granted, and an `aud` other than the client.
/// A service's `sub`
/// is its client id followed by `@clients`. A user of an enterprise connection may also have a
/// `sub` with this ending, but without the client id. Only the `sub` of a user names a connection,
/// before a `|`.
fn auth0() -> Profile {
    let for_api = [present("/azp"), none(same("/aud", "/azp")), absent(&["/nonce"])].concat();
    let access =
        [all_present(&["/scope", "/gty", "/client_id"]), vec![Marker::All(for_api)]].concat();
    Profile {
        access_typ: texts(&["jwt", "at+jwt"]),
        access_markers: any(access.clone()),
        id_markers: none(access),
        client: at(&["/azp", "/client_id"]),
        person_proof: [contains("/sub", "|"), personal(&["/sid", "/email"])].concat(),
        ..standard()
    }
}

/// Tokens have no `typ`. Access tokens have no `aud` unless the request named a resource. All
/// tokens of a login have the same `origin_jti`. Tokens of services have `auth_time` too.
fn cognito() -> Profile {
    let person = all_present(&["/username", "/cognito:username"]);
    Profile {
        access_typ: texts(&["jwt", "at+jwt"]),
        access_typ_absent: true,
        access_markers: equals("/token_use", "access"),
        id_markers: equals("/token_use", "id"),
        audience: at(&["/aud", "/client_id"]),
        client: at(&["/client_id"]),
        session: at(&["/origin_jti"]),
        lowercase_guids: at(&["/sub", "/origin_jti"]),
        service: same("/sub", "/client_id"),
        person_proof: person.clone(),
        person,
        ..standard()
    }
}

/// Access tokens are opaque, so only ID tokens are accepted. The `azp` of a service's token is its
/// `sub` or its email address. `email` is not used: users have it too, and it may be read only
/// after the user's home region is known to be this one.
fn google() -> Profile {
    let service = [same("/sub", "/azp"), ends_with("/azp", ".gserviceaccount.com")];
    Profile {
        access_typ: Vec::new(),
        id_markers: absent(&["/scope"]),
        client: at(&["/azp"]),
        session: Vec::new(),
        service: service.concat(),
        person: personal(&["/sid"]),
        person_proof: [
            personal(&["/sid", "/at_hash"]),
            ends_with("/azp", ".apps.googleusercontent.com"),
        ]
        .concat(),
        ..standard()
    }
}

/// Ory Hydra. Only access tokens have `client_id`, which is also the `sub` of a service. They name a
/// session only if the consent application copies it into `ext`.
fn hydra() -> Profile {
    Profile {
        access_typ: texts(&["jwt", "at+jwt"]),
        id_markers: absent(&["/client_id", "/scope", "/scp"]),
        session: at(&["/ext/sid", "/sid"]),
        scope: at(&["/scp", "/scope"]),
        person: personal(&["/sid", "/ext/sid"]),
        ..standard()
    }
}

/// The access tokens of dex are ID tokens, so the two kinds cannot be told apart, and each is accepted
/// as the other. They have no `typ`, no scopes and no session. `sub` does not show whose token it is, so
/// a claim of a login or of a connector's user is needed. Introspection responses have those in `ext`.
fn dex() -> Profile {
    let of_login = ["/c_hash", "/email", "/federated_claims"];
    let person =
        [all_present(&of_login), all_present(&["/ext/email", "/ext/federated_claims"])].concat();
    Profile {
        access_typ: texts(&["jwt"]),
        access_typ_absent: true,
        access_markers: Vec::new(),
        id_markers: Vec::new(),
        client: at(&["/azp"]),
        session: Vec::new(),
        service: Vec::new(),
        person_proof: person.clone(),
        person,
        ..standard()
    }
}

fn texts(all: &[&str]) -> Vec<String> {
    all.iter().map(|t| (*t).to_owned()).collect()
}

/// Parses constant pointers. A test checks that none is invalid.
fn at(all: &[&str]) -> Vec<Pointer> {
    all.iter().filter_map(|p| Pointer::new(p).ok()).collect()
}

fn present(pointer: &str) -> Vec<Marker> {
    all_present(&[pointer])
}

fn all_present(pointers: &[&str]) -> Vec<Marker> {
    at(pointers).into_iter().map(Marker::Present).collect()
}

/// Returns the marks of a login and of a person's name (OpenID Connect Core sections 2 and 5.1),
/// followed by further ones.
fn personal(more: &[&str]) -> Vec<Marker> {
    let standard = ["/auth_time", "/amr", "/nonce", "/name", "/given_name", "/family_name"];
    all_present(&[&standard, more].concat())
}

fn absent(pointers: &[&str]) -> Vec<Marker> {
    at(pointers).into_iter().map(Marker::Absent).collect()
}

fn equals(pointer: &str, text: &str) -> Vec<Marker> {
    at(&[pointer]).into_iter().map(|p| Marker::Equals(p, text.to_owned())).collect()
}

fn one_of(pointer: &str, all: &[&str]) -> Vec<Marker> {
    at(&[pointer]).into_iter().map(|p| Marker::OneOf(p, texts(all))).collect()
}

fn all(markers: impl IntoIterator<Item = Vec<Marker>>) -> Vec<Marker> {
    vec![Marker::All(markers.into_iter().flatten().collect())]
}

fn any(markers: Vec<Marker>) -> Vec<Marker> {
    vec![Marker::Any(markers)]
}

fn none(markers: Vec<Marker>) -> Vec<Marker> {
    vec![Marker::Not(Marker::Any(markers).into())]
}

fn starts_with(pointer: &str, start: &str) -> Vec<Marker> {
    at(&[pointer]).into_iter().map(|p| Marker::StartsWith(p, start.to_owned())).collect()
}

fn contains(pointer: &str, part: &str) -> Vec<Marker> {
    at(&[pointer]).into_iter().map(|p| Marker::Contains(p, part.to_owned())).collect()
}

fn ends_with(pointer: &str, end: &str) -> Vec<Marker> {
    at(&[pointer]).into_iter().map(|p| Marker::EndsWith(p, end.to_owned())).collect()
}

fn same(a: &str, b: &str) -> Vec<Marker> {
    at(&[a]).into_iter().zip(at(&[b])).map(|(a, b)| Marker::Same(a, b)).collect()
}

fn same_with_ending(a: &str, b: &str, end: &str) -> Vec<Marker> {
    pair(a, b, end, Marker::SameWithEnding)
}

fn pair(
    a: &str,
    b: &str,
    text: &str,
    marker: fn(Pointer, Pointer, String) -> Marker,
) -> Vec<Marker> {
    at(&[a]).into_iter().zip(at(&[b])).map(|(a, b)| marker(a, b, text.to_owned())).collect()
}

#[cfg(test)]
#[path = "preset_test.rs"]
mod tests;
