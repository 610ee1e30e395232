//! Guesses the product behind an issuer from its URL and its endpoints. The guess only selects the
//! preset that a new region file suggests.

use exequatur_policy::config::preset_for_issuer;
use exequatur_providers::{IssuerMetadata, RemoteUrl};

use super::sample::Sample;

/// Returns whether a preset is for a platform that gives tokens only to jobs.
pub(super) fn is_for_jobs(preset: &str) -> bool {
    ["github-actions", "gitlab-ci", "kubernetes", "spiffe", "workload"].contains(&preset)
}

/// Returns the URL below which a product publishes the metadata for a token, if that is not `iss`.
pub(super) fn metadata_address(sample: &Sample) -> Option<String> {
    match sample.preset? {
        "adfs" => {
            let base = sample.issuer.strip_suffix("/services/trust")?;
            let is_fetchable = RemoteUrl::issuer(base).is_ok();
            Some(if is_fetchable { base.to_owned() } else { base.replacen("http:", "https:", 1) })
        }
        // Each user flow has its own metadata.
        "entra-b2c" if !sample.issuer.contains("/tfp/") => {
            let flow = sample.text("tfp").or_else(|| sample.text("acr"))?;
            Some(format!("{}/{flow}/v2.0", sample.issuer.strip_suffix("/v2.0/")?))
        }
        _ => None,
    }
}

/// Returns the preset for the product that the metadata suggests.
pub(super) fn preset(metadata: &IssuerMetadata) -> Option<&'static str> {
    let issuer = metadata.issuer.as_str();
    let token_endpoint = metadata.token_endpoint.as_ref().map_or("", |url| url.as_str());
    preset_for_issuer(issuer)
        .or_else(|| metadata.access_token_issuer.as_ref().map(|_| "adfs"))
        .or_else(|| preset_for_endpoints(issuer, token_endpoint))
        .or_else(|| is_auth0(metadata).then_some("auth0"))
        .or_else(|| preset_without_endpoints(metadata))
}

/// Recognises Auth0 on a custom domain. Other products have some of its paths too.
fn is_auth0(metadata: &IssuerMetadata) -> bool {
    let is_at = |url: &RemoteUrl, path| url.as_str().strip_prefix(&metadata.issuer) == Some(path);
    metadata.token_endpoint.as_ref().is_some_and(|url| is_at(url, "oauth/token"))
        && is_at(&metadata.jwks_uri, ".well-known/jwks.json")
        && metadata.claims_supported.iter().any(|claim| claim == "identities")
}

/// Recognises platforms that give tokens to workloads by the little that their metadata contains.
fn preset_without_endpoints(metadata: &IssuerMetadata) -> Option<&'static str> {
    let jwks_uri = metadata.jwks_uri.as_str();
    if metadata.token_endpoint.is_some() {
        None
    } else if jwks_uri.ends_with("/openid/v1/jwks") {
        Some("kubernetes")
    } else if jwks_uri.ends_with("/keys")
        && metadata.id_token_signing_alg_values_supported == ["RS256", "ES256", "ES384"]
    {
        Some("spiffe")
    } else {
        None
    }
}

/// Recognises products on custom domains by the paths of their endpoints.
fn preset_for_endpoints(issuer: &str, token_endpoint: &str) -> Option<&'static str> {
    if token_endpoint.ends_with("/protocol/openid-connect/token") {
        Some("keycloak")
    } else if issuer.contains("/oauth2/") && token_endpoint.ends_with("/v1/token") {
        Some("okta")
    } else {
        None
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn platforms_are_recognised_by_their_keys() {
        let found = |jwks: &str, algorithms: &[&str], token_endpoint: Option<&str>| {
            let url = |text: &str| RemoteUrl::issuer(text).unwrap();
            preset(&IssuerMetadata {
                issuer: "https://id.example".to_owned(),
                access_token_issuer: None,
                jwks_uri: url(jwks),
                token_endpoint: token_endpoint.map(url),
                id_token_signing_alg_values_supported: algorithms
                    .iter()
                    .map(|name| (*name).to_owned())
                    .collect(),
                claims_supported: Vec::new(),
            })
        };
        let cluster = "https://10.0.0.1:6443/openid/v1/jwks";
        let spire = "https://id.example/keys";
        let of_spire = ["RS256", "ES256", "ES384"];
        assert_eq!(found(cluster, &["RS256"], None), Some("kubernetes"));
        assert_eq!(found(spire, &of_spire, None), Some("spiffe"));
        assert_eq!(found(spire, &["RS256"], None), None);
        assert_eq!(found(spire, &of_spire, Some("https://id.example/token")), None);
    }

    #[test]
    fn products_on_custom_domains_are_recognised_by_their_endpoints() {
        let cases = [
            (
                "http://127.0.0.1:8080/realms/x",
                "http://127.0.0.1:8080/realms/x/protocol/openid-connect/token",
                Some("keycloak"),
            ),
            (
                "https://id.example/oauth2/default",
                "https://id.example/oauth2/default/v1/token",
                Some("okta"),
            ),
            ("https://id.example/", "https://id.example/oauth/token", None),
            ("https://id.example", "https://id.example/oauth/token", None),
            ("https://id.example", "", None),
        ];
        for (issuer, token_endpoint, expected) in cases {
            assert_eq!(preset_for_endpoints(issuer, token_endpoint), expected, "{issuer}");
        }
    }
}
