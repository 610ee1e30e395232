//! Issuers at which everybody can open an account. Their signature and the audience say nothing about
//! who a user is: everybody can log in to an application there, and a service chooses its audience.

use super::{Product, workloads::owner_claims};

/// The tenant of all personal Microsoft accounts.
const MICROSOFT_CONSUMERS: &str = "9188040d-6c67-4c5b-b112-36a304b66dad";
/// The hosts of issuers whose tokens name no owner of an account.
const WITHOUT_OWNERS: [&str; 15] = [
    "access.line.me",
    "account.apple.com",
    "api.login.yahoo.com",
    "appleid.apple.com",
    "discord.com",
    "gitlab.com",
    "huggingface.co",
    "id.twitch.tv",
    "limited.facebook.com",
    "login.live.com",
    "login.salesforce.com",
    "orcid.org",
    "test.salesforce.com",
    "www.facebook.com",
    "www.linkedin.com",
];

/// Returns the claims that can select some accounts of such an issuer, the one for a whole organization
/// first. It is empty for other issuers.
pub(super) fn account_claims(preset: Option<Product>, issuer: &str) -> &'static [&'static str] {
    let issuer = issuer.to_ascii_lowercase();
    let address = issuer.split_once("://").map_or(issuer.as_str(), |(_, address)| address);
    match address.split('/').next().unwrap_or_default() {
        // The domain of `email` proves nothing: a personal account keeps its address when its owner leaves.
        host if host == "accounts.google.com" || preset == Some(Product::Google) => {
            &["/hd", "/sub"]
        }
        "slack.com" => &["/https:~1~1slack.com~1team_id", "/sub"],
        host if WITHOUT_OWNERS.contains(&host) => &["/sub"],
        _ if address.contains(MICROSOFT_CONSUMERS) => &["/oid", "/sub"],
        _ => &[],
    }
}

/// Returns the [claims of accounts](account_claims), and those that name the owner of a job. Without its
/// preset, the token of a job can pass for a person's.
pub(in crate::config) fn limiting_claims(
    preset: Option<Product>,
    issuer: &str,
) -> Vec<&'static str> {
    [account_claims(preset, issuer), owner_claims(preset, issuer)].concat()
}
