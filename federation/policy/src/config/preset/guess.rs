//! Guesses the product behind a token or an issuer. A guess only selects the preset that a new region
//! file suggests: nothing here is verified.

use exequatur_verify::jose::from_base64url;
use serde_json::{Map, Value};

use super::{public, workloads::owner_claims};

/// Claims that only the tokens of one platform for jobs have.
const OF_OTHER_PLATFORMS: [&str; 6] = [
    "pipeline_slug",
    "oidc.circleci.com/project-id",
    "terraform_organization_id",
    "repositoryUuid",
    "prj_id",
    "spaceId",
];

/// Suggests a preset by the claims of a token, and otherwise by its issuer. Most products run under
/// their customers' own domains.
#[must_use]
pub fn preset_for_token(claims: &Map<String, Value>) -> Option<&'static str> {
    let issuer = claims.get("iss").and_then(Value::as_str).unwrap_or_default();
    // The same host can sign tokens of people, which a preset for jobs would refuse.
    let for_jobs = ["github-actions", "gitlab-ci", "kubernetes", "spiffe"];
    preset_for_claims(claims)
        .or_else(|| preset_for_issuer(issuer).filter(|preset| !for_jobs.contains(preset)))
}

/// Suggests a preset by the claims of a token alone.
#[must_use]
pub fn preset_for_claims(claims: &Map<String, Value>) -> Option<&'static str> {
    let has = |names: &[&str]| names.iter().all(|name| claims.contains_key(*name));
    let text = |name: &str| claims.get(name).and_then(Value::as_str).unwrap_or_default();
    let issuer = text("iss");
    let subject = text("sub");
    let of_microsoft = ["1.0", "2.0"].contains(&text("ver"));
    let user_flow = [text("tfp"), text("acr")].map(str::to_ascii_lowercase);
    let signs = [
        ("kubernetes", has(&["kubernetes.io"])),
        ("spiffe", subject.starts_with("spiffe://")),
        ("github-actions", has(&["repository_owner_id", "repository_id"])),
        ("gitlab-ci", has(&["project_id", "job_id", "namespace_id"])),
        ("workload", OF_OTHER_PLATFORMS.iter().any(|name| has(&[name]))),
        ("workload", ["sc://", "p://", "/eid1/"].iter().any(|start| subject.starts_with(start))),
        ("keycloak", ["Bearer", "DPoP", "ID"].contains(&text("typ")) && has(&["azp"])),
        ("hydra", has(&["client_id", "scp", "ext"]) || has(&["rat", "auth_time", "jti"])),
        ("dex", has(&["federated_claims"]) || is_subject_of_dex(subject)),
        ("cognito", ["access", "id"].contains(&text("token_use"))),
        ("adfs", has(&["apptype", "authmethod"])),
        ("entra-b2c", of_microsoft && user_flow.iter().any(|flow| flow.starts_with("b2c_1"))),
        ("entra-b2c", issuer.ends_with("/v2.0/") && of_microsoft),
        ("entra", of_microsoft && has(&["tid"])),
        ("okta", has(&["cid", "ver"]) || (has(&["ver", "idp"]) && text("jti").starts_with("ID."))),
        (
            "auth0",
            subject.ends_with("@clients") || (subject.contains('|') && issuer.ends_with('/')),
        ),
    ];
    signs.into_iter().find_map(|(preset, is_shown)| is_shown.then_some(preset))
}

/// Returns whether a subject is a protobuf message of two short texts: a user's id and its connector.
fn is_subject_of_dex(subject: &str) -> bool {
    let bytes = from_base64url(subject).unwrap_or_default();
    let [0x0a, length, rest @ ..] = bytes.as_slice() else { return false };
    matches!(rest.get(usize::from(*length)..), Some([0x12, length, connector @ ..]) if connector.len() == usize::from(*length))
}

/// Suggests a preset for an issuer. The host name does not prove which product is used.
#[must_use]
pub fn preset_for_issuer(issuer: &str) -> Option<&'static str> {
    let lower = issuer.to_ascii_lowercase();
    let rest = lower.split_once("://").map_or(lower.as_str(), |(_, rest)| rest);
    let (authority, path) = rest.split_once('/').unwrap_or((rest, ""));
    let host = authority.split(':').next().unwrap_or_default();
    let under = |domain: &str| host.strip_suffix(domain).is_some_and(|rest| rest.ends_with('.'));
    let of_kubernetes = host.starts_with("kubernetes.default.svc")
        || (host.starts_with("oidc.eks.") && path.starts_with("id/"))
        || (host == "container.googleapis.com" && path.contains("/clusters/"))
        || under("oic.prod-aks.azure.com");
    let of_other_platform = ["oidc.circleci.com", "vstoken.dev.azure.com", "api.bitbucket.org"];
    let signs = [
        ("google", host == "accounts.google.com"),
        ("entra", host.starts_with("login.microsoftonline.") || host == "sts.windows.net"),
        ("entra", under("ciamlogin.com")),
        ("entra-b2c", under("b2clogin.com")),
        ("adfs", path == "adfs" || path == "adfs/services/trust"),
        ("okta", under("okta.com") || under("oktapreview.com") || under("okta-emea.com")),
        ("auth0", under("auth0.com")),
        ("cognito", host.contains("cognito-idp.") && under("amazonaws.com")),
        ("keycloak", lower.contains("/realms/")),
        ("vault", path.starts_with("v1/") && path.contains("identity/oidc")),
        ("github-actions", host.starts_with("token.actions.") || path == "_services/token"),
        ("gitlab-ci", host.starts_with("gitlab.")),
        ("kubernetes", of_kubernetes),
        ("spiffe", host.starts_with("spire")),
        ("workload", of_other_platform.contains(&host) || !owner_claims(None, issuer).is_empty()),
    ];
    signs.into_iter().find_map(|(preset, is_shown)| is_shown.then_some(preset))
}

/// Returns the claim that names the owner of a job, if the platform also serves other owners.
#[must_use]
pub fn owner_claim(preset: &str, issuer: &str) -> Option<&'static str> {
    owner_claims(serde_json::from_value(preset.into()).ok(), issuer).first().copied()
}

/// Returns the claims that can select some accounts, the widest first, if everybody can open one at the issuer.
#[must_use]
pub fn account_claims(preset: Option<&str>, issuer: &str) -> &'static [&'static str] {
    public::account_claims(preset.and_then(|name| serde_json::from_value(name.into()).ok()), issuer)
}
