//! Creates the text of the file. Untrusted text occurs only in quoted values, which are
//! validated with the finished file, and as claim names of plain characters, in comments.

use std::{
    net::{IpAddr, Ipv4Addr, SocketAddr},
    path::Path,
};

use exequatur_core::{
    region::{Jurisdiction, RegionId},
    time::UnixTime,
};
use exequatur_policy::{
    claims::Pointer,
    client::SecretHash,
    config::{KeyLocation, account_claims, owner_claim, preset_for_claims, secret_hash_text},
};
use exequatur_verify::jose::VerifiableAlgorithm;

use super::{
    organization::Organizations,
    provider::Provider,
    sample::Sample,
    shape::{RouteArgument, Shape},
    trial::TokenUse,
};

/// The maximum number of claims that are named in a comment.
const CLAIMS_SHOWN_MAX: usize = 40;
/// The maximum length of a claim's name in a comment.
const CLAIM_BYTES_MAX: usize = 64;
/// The default issuer of the new region.
pub(super) const ISSUER: &str = "http://127.0.0.1:8443";
/// The public address of a region on loopback, if its issuer names no address.
const LOOPBACK: SocketAddr = SocketAddr::new(IpAddr::V4(Ipv4Addr::LOCALHOST), 8443);
/// The default of `lifetime_max` in hours, and that of the preset for Entra.
const LIFETIME_HOURS: [u64; 2] = [24, 29];
const HOUR: u64 = 3_600;

/// The name of the provider's keys in the folder of secrets.
pub(super) const JWKS_NAME: &str = "provider.jwks";
/// The name of the token for the provider in the folder of secrets.
pub(super) const TOKEN_NAME: &str = "provider.token";

/// The input for the file.
pub(super) struct Draft<'a> {
    pub(super) region: &'a RegionId,
    pub(super) jurisdiction: &'a Jurisdiction,
    /// The region's own issuer.
    pub(super) issuer: &'a str,
    pub(super) federation: Option<&'a str>,
    pub(super) provider: &'a Provider,
    pub(super) ca_file: Option<&'a Path>,
    pub(super) bearer_token_file: Option<&'a Path>,
    /// A token of the provider.
    pub(super) sample: Option<&'a Sample>,
    pub(super) token_use: TokenUse,
    pub(super) now: UnixTime,
    /// The directory of keys and database, with `/` at its end. It is empty for the directory of
    /// the files.
    pub(super) state: &'static str,
    /// The hash of the client's secret.
    pub(super) secret: SecretHash,
    /// The routes of the gateway, if regional tokens are to keep the shape of the token.
    pub(super) routes: Option<&'a [RouteArgument]>,
}

impl Draft<'_> {
    /// Returns the value of `audience`.
    fn audience(&self) -> String {
        let found =
            self.sample.and_then(|sample| sample.audience().or_else(|| Some(sample.client()?.1)));
        match (found, self.provider.preset) {
            _ if self.token_use == TokenUse::ClientAssertion => {
                "[\"urn:example:exchange\"]           # only for tokens that a gateway exchanges"
                    .to_owned()
            }
            (Some(found), _) if self.personal_audience().is_some() => {
                format!(
                    "[{}]   # GUESS: only users with a role in this client may have it",
                    toml_text(found)
                )
            }
            (Some(found), _) if self.sample.is_some_and(Sample::has_several_audiences) => {
                format!("[{}]   # GUESS: one of the token's audiences", toml_text(found))
            }
            (Some(found), _) => format!("[{}]", toml_text(found)),
            (None, Some("cognito" | "google")) => {
                "[\"CHANGE-client-id-at-the-provider\"]      # CHANGE".to_owned()
            }
            (None, _) => "[\"https://exequatur.example\"]      # CHANGE".to_owned(),
        }
    }

    /// Returns the audience of the file, if the token may have it only because of a role of its user.
    pub(super) fn personal_audience(&self) -> Option<&str> {
        self.sample.filter(|_| self.token_use != TokenUse::ClientAssertion)?.personal_audience()
    }

    /// Returns the text of `region.toml`.
    pub(super) fn region_file(&self) -> String {
        let mut file = self.node_part();
        file.push_str(&self.provider_part());
        file.extend(match self.shape() {
            Some(shape) => [shape.rules_part(), shape.parties_part(&self.secret)],
            None => [self.rules_part(), self.parties_part()],
        });
        file
    }

    /// Returns the shape of the token, if regional tokens are to keep it.
    pub(super) fn shape(&self) -> Option<Shape<'_>> {
        let (sample, routes) = self.sample.zip(self.routes)?;
        Some(Shape { sample, preset: self.provider.preset, token_use: self.token_use, routes })
    }

    fn node_part(&self) -> String {
        let Self { region, jurisdiction, state, .. } = self;
        let algorithm = self.shape().and_then(|shape| shape.algorithm()).map(|algorithm| {
            let line = format!("access_token = {{ algorithm = \"{}\" }}", algorithm.as_str());
            commented(&line, "as the provider signs") + "\n"
        });
        let algorithm = algorithm.unwrap_or_default();
        let issuer = toml_text(self.issuer);
        let federation = self.federation.map_or_else(
            || commented("federation   = \"example\"", "CHANGE: it stays after `exequatur init`"),
            |name| format!("federation   = {}", toml_text(name)),
        );
        let public = commented(
            &format!("public     = \"{}\"", plain_address(self.issuer)),
            "tls = { certificate = \"…\", private_key = \"…\" }",
        );
        format!(
            r#"# The region {region}, for development on one machine. `exequatur config explain KEY` explains a key,
# and `exequatur config check` finds mistakes. Paths are relative to this file's directory.

[region]
name         = "{region}"
jurisdiction = "{jurisdiction}"
issuer       = {issuer}
{federation}

[listen]                                         # beyond this machine: an https issuer, and
{public}
plain_http = true                                # in place of plain_http

[keys]                                           # in production: store = "pkcs11"
store = "software"
software = {{ file = "{state}keys.sealed", passphrase_file = "{state}passphrase" }}
{algorithm}
[store]                                          # several machines: postgres://…
url = "sqlite:{state}region.db"

# [proxy]                                        # without it, HTTPS_PROXY and NO_PROXY apply
# url = "http://proxy.example:3128"
"#
        )
    }

    fn provider_part(&self) -> String {
        let Provider { issuer, aliases, keys, preset, .. } = self.provider;
        let mut lines = vec![
            "\n# The global identity provider. Its tokens must contain one of `audience` in `aud`. All its users\n\
             # belong to this region, until `home_region` names a claim.\n[[provider]]\nname   = \"global\""
                .to_owned(),
            format!("issuer = {}", toml_text(issuer)),
            format!("audience = {}", self.audience()),
        ];
        lines.extend(self.subject_settings());
        lines.push(match preset {
            Some(preset) => {
                let claims =
                    self.sample.and_then(|sample| preset_for_claims(sample.token.payload()));
                let reason = if claims == Some(preset) {
                    "the token has claims that are typical of this product"
                } else {
                    "the provider's URLs are typical of this product"
                };
                guessed(&format!("preset = \"{preset}\""), reason)
            }
            None => {
                "# No preset is known for this issuer. These are the claims of the standard (RFC \
                     9068 access tokens).\n\
                     # Compare them with a real token: `exequatur config try TOKEN_FILE`."
                    .to_owned()
            }
        });
        let lists = [
            ("issuer_aliases", aliases.iter().map(String::as_str).collect()),
            ("algorithms", self.algorithms()),
        ];
        for (key, values) in lists.into_iter().filter(|(_, values)| !values.is_empty()) {
            let values: Vec<String> = values.into_iter().map(toml_text).collect();
            lines.push(format!("{key} = [{}]", values.join(", ")));
        }
        match keys {
            KeyLocation::Discovery(_) => {}
            KeyLocation::File(_) => lines.push(format!("jwks_file = {}", toml_text(JWKS_NAME))),
            KeyLocation::Url(url) => lines.push(format!("jwks_uri = {}", toml_text(url))),
        }
        let bearer_token_file = self.bearer_token_file.map(|_| Path::new(TOKEN_NAME));
        for (key, file) in [("ca_file", self.ca_file), ("bearer_token_file", bearer_token_file)] {
            lines.extend(
                file.map(|file| format!("{key} = {}", toml_text(&file.display().to_string()))),
            );
        }
        if let Some(hours) = self.long_lifetime() {
            let line = format!("lifetime_max = \"{hours}h\"");
            lines.push(commented(&line, "CHANGE: let the provider issue shorter tokens"));
        }
        match self.token_use {
            TokenUse::AccessToken => {}
            TokenUse::IdToken => {
                lines.push(if preset.is_some() {
                    commented("scopes = \"policy\"", "ID tokens have no scopes")
                } else {
                    guessed(
                        "scopes = \"policy\"",
                        "the token has the claims of an ID token, and those have no scopes",
                    )
                });
            }
            TokenUse::ClientAssertion => lines.extend(self.job_settings()),
        }
        let profile = self.profile();
        if !profile.is_empty() {
            let is_guess = preset.is_none() && self.sample.is_none();
            let comment = if is_guess { "CHANGE if a claim differs" } else { "as in the token" };
            lines.push(format!("\n{}", commented("[provider.profile]", comment)));
        }
        lines.extend(profile);
        lines.join("\n") + "\n"
    }

    /// Returns the claim that selects the accepted accounts, and its value in the token, if everybody can
    /// open an account at the provider.
    pub(super) fn accounts(&self) -> Option<(&'static str, Option<&str>)> {
        let claims = account_claims(self.provider.preset, &self.provider.issuer);
        let widest = claims.first().filter(|_| self.token_use != TokenUse::ClientAssertion)?;
        let found = claims.iter().find_map(|at| {
            let value = Pointer::new(at).ok()?.select(self.sample?.token.payload())?;
            Some((*at, Some(value.as_str()?)))
        });
        found.or(Some((*widest, None)))
    }

    /// Returns the lines that say whose tokens the region exchanges.
    fn subject_settings(&self) -> Vec<String> {
        let services = guessed(
            "home_region = { services = \"here\" }",
            "services need tokens too. Otherwise, write \"refuse\"",
        );
        let Some((at, value)) = self.accounts() else { return vec![services] };
        let mark = if value.is_none() { " # CHANGE" } else { "" };
        let required = format!(
            "# Everybody can open an account at this provider, so list those that you mean.\n\
             required_claims = [{{ at = \"{at}\", one_of = [{}] }}]{mark}",
            toml_text(value.unwrap_or("example.com"))
        );
        // Only a list of single accounts can have a service.
        std::iter::once(required).chain((at == "/sub").then_some(services)).collect()
    }

    /// Returns the lifetime of the token in hours, if it is longer than the default allows.
    pub(super) fn long_lifetime(&self) -> Option<u64> {
        let sample = self.sample?;
        let hours = sample.time("exp")?.checked_sub(sample.time("iat")?)?.div_ceil(HOUR);
        let [usual, of_entra] = LIFETIME_HOURS;
        (hours > if self.provider.preset == Some("entra") { of_entra } else { usual })
            .then_some(hours)
    }

    /// Returns the claim that names the client, if an access token has no audience of its own.
    pub(super) fn claim_in_place_of_audience(&self) -> Option<&'static str> {
        let sample = self.sample.filter(|sample| sample.audience().is_none())?;
        let is_usual =
            self.token_use != TokenUse::AccessToken || self.provider.preset == Some("cognito");
        sample.client().map(|(claim, _)| claim).filter(|_| !is_usual)
    }

    /// Returns the claim that must name the owner of jobs, and its value in the token.
    pub(super) fn owner(&self) -> Option<(&'static str, Option<String>)> {
        let preset = self.provider.preset.filter(|_| self.token_use == TokenUse::ClientAssertion);
        let at = owner_claim(preset?, &self.provider.issuer)?;
        let found = Pointer::new(at).ok().zip(self.sample);
        let found = found.and_then(|(at, sample)| at.select(sample.token.payload()));
        Some((at, found.map(|id| id.as_str().map_or_else(|| id.to_string(), str::to_owned))))
    }

    /// Returns the audience of a job's token, if it is not the region's issuer. The token that every
    /// pod of Kubernetes has for its API server must not become a credential.
    pub(super) fn foreign_audience(&self) -> Option<&str> {
        let sample = self.sample.filter(|_| self.token_use == TokenUse::ClientAssertion)?;
        let of_pod = |audience: &str| {
            audience == sample.issuer || audience.contains("kubernetes.default.svc")
        };
        sample.audience().filter(|audience| *audience != self.issuer && !of_pod(audience))
    }

    /// Returns the lines about the owner, the audience and the age of jobs' tokens.
    fn job_settings(&self) -> Vec<String> {
        let mut lines = Vec::new();
        if let Some((at, id)) = self.owner() {
            let mark = if id.is_none() { " # CHANGE" } else { "" };
            lines.push(format!(
                "# Everybody's jobs can get a token for this region, so name the owner by an id, which \
                 never changes.\nrequired_claims = [{{ at = \"{at}\", equals = {} }}]{mark}",
                toml_text(id.as_deref().unwrap_or("0"))
            ));
        }
        if let Some(audience) = self.foreign_audience() {
            let line = format!("client_assertion.audience = [{}]", toml_text(audience));
            lines.push(commented(
                &line,
                "CHANGE: remove it if jobs can ask for the region's issuer",
            ));
        }
        let issued = self.sample.and_then(|sample| sample.time("iat"));
        let hours =
            issued.map_or(0, |issued| self.now.seconds().saturating_sub(issued).div_ceil(HOUR));
        if hours > 1 {
            let line = format!("client_assertion.age_max = \"{hours}h\"");
            lines.push(commented(&line, "CHANGE: the longest job"));
        }
        lines
    }

    /// Returns the lines of `profile`: what the token has in other places than its preset. Without a
    /// preset, these are the settings that one would contain.
    fn profile(&self) -> Vec<String> {
        let preset = self.provider.preset;
        let mut lines = Vec::new();
        let present = |claim: &str| format!("[{{ at = \"/{claim}\", present = true }}]");
        let Some(sample) = self.sample else {
            let standard = [
                commented("access_typ     = [\"at+jwt\"]", "`typ` header of access tokens"),
                format!("access_markers = {}   # never in an ID token", present("client_id")),
                "client         = [\"/client_id\", \"/azp\"]".to_owned(),
                "subject        = [\"/sub\"]".to_owned(),
                "scope          = [\"/scope\"]".to_owned(),
            ];
            return standard.into_iter().filter(|_| preset.is_none()).collect();
        };
        let client = sample.client().map(|(claim, _)| claim);
        if preset.is_none() && self.token_use == TokenUse::IdToken {
            lines.extend(sample.id_claim().map(|claim| {
                guessed(
                    &format!("id_markers = {}", present(claim)),
                    "access tokens usually lack this claim",
                )
            }));
        } else if preset.is_none() {
            lines.push(sample.token.short_typ().map_or_else(
                || "access_typ_absent = true".to_owned(),
                |typ| format!("access_typ = [{}]", toml_text(&typ)),
            ));
            let marker =
                |(claim, is_present)| format!("{{ at = \"/{claim}\", present = {is_present} }}");
            let markers: Vec<String> = sample.access_markers().into_iter().map(marker).collect();
            lines.push(guessed(
                &format!("access_markers = [{}]", markers.join(", ")),
                "ID tokens usually differ in this. `exequatur config try` must refuse one",
            ));
            lines.push(match sample.login_claim() {
                Some(claim) => guessed(&format!("person = {}", present(claim)), "a service has no login, and so lacks this claim"),
                None => guessed("# person = []", "nothing shows a login, so a `sub` other than the client is a person (RFC 9068)"),
            });
            lines.extend(client.map(|claim| format!("client = [\"/{claim}\"]")));
            let has_scp = sample.token.payload().contains_key("scp");
            lines.extend(has_scp.then(|| "scope = [\"/scp\"]".to_owned()));
        }
        if self.token_use == TokenUse::AccessToken {
            let instead = self.claim_in_place_of_audience();
            let line = |claim| format!("audience = [\"/{claim}\"]");
            lines.extend(
                instead
                    .map(|claim| commented(&line(claim), "CHANGE: let the provider add an `aud`")),
            );
            if preset == Some("adfs")
                && sample.text("upn").is_none()
                && sample.text("sub").is_some()
            {
                lines.push(guessed("subject = [\"/sub\"]", "the token has no `upn`"));
            }
        }
        lines
    }

    /// Returns the signature algorithms that the issuer lists or uses, and the region can verify.
    pub(super) fn algorithms(&self) -> Vec<&'static str> {
        let listed = self
            .provider
            .metadata
            .iter()
            .flat_map(|metadata| &metadata.id_token_signing_alg_values_supported);
        let listed = listed.filter_map(|name| VerifiableAlgorithm::from_name(name));
        let listed: Vec<_> =
            listed.chain(self.sample.map(|sample| sample.token.claimed_algorithm())).collect();
        let known = VerifiableAlgorithm::ALL.into_iter().filter(|one| listed.contains(one));
        known.map(VerifiableAlgorithm::as_str).collect()
    }

    fn rules_part(&self) -> String {
        let claims = self.claims_shown();
        let says = if claims.is_empty() {
            "# The issuer's metadata does not list its claims.\n".to_owned()
        } else {
            wrap_comment(&format!(
                "The issuer's metadata lists these claims: {}",
                claims.join(", ")
            ))
        };
        let roles = match self.provider.preset {
            Some("keycloak") => "/realm_access/roles",
            Some("cognito") => "/cognito:groups",
            Some("entra") => "/roles",
            _ => "/groups",
        };
        let organizations = Organizations::find(
            self.provider.preset,
            self.sample,
            &std::collections::BTreeSet::new(),
        )
        .rules();
        let organizations: String = organizations
            .split_inclusive('\n')
            .flat_map(|line| [if line == "\n" { "" } else { "# " }, line])
            .collect();
        format!(
            r#"
# Claim rules. Each table releases one claim. A claim without a table is dropped.
{says}# Examples: uncomment the rules that a service needs, and list the claims in its `claims`.

# [[claim]]                                      # only the domain of a verified e-mail address
# from   = "/email"
# class  = "contact"
# action = {{ coarsen = "email-domain", domains = ["example.com"] }}
# to     = "email_domain"

# [[claim]]                                      # only listed values, renamed for this region
# from   = "{roles}"
# class  = "entitlement"
# action = {{ map = {{ reader = "reader" }} }}
# to     = "roles"
{organizations}"#
        )
    }

    /// Returns the keys of `auth` that select a job, and the mark of a placeholder.
    fn job_selection(&self) -> (String, &'static str) {
        let Some((sample, subject)) =
            self.sample.and_then(|sample| Some((sample, sample.text("sub")?)))
        else {
            let example = match self.provider.preset {
                Some("github-actions") => "repo:octo-org@65/octo-repo@74:ref:refs/heads/main",
                Some("gitlab-ci") => "project_path:my-group/my-project:ref_type:branch:ref:main",
                Some("kubernetes") => "system:serviceaccount:shop:orders",
                Some("spiffe") => "spiffe://example.org/ns/shop/sa/orders",
                _ => "the-sub-of-its-tokens",
            };
            return (format!("subject = \"{example}\""), " # CHANGE");
        };
        // The rest of `sub` differs in the next run: at Buildkite, at CircleCI, and all of it at
        // Bitbucket.
        let parts =
            [":commit:", "/user/"].into_iter().filter(|_| sample.preset == Some("workload"));
        let mut starts =
            parts.filter_map(|part| Some(format!("{}{part}", subject.split_once(part)?.0)));
        let selection = match (starts.next(), sample.text("repositoryUuid")) {
            (Some(start), _) => format!("subject_prefix = {}", toml_text(&start)),
            (None, Some(id)) => {
                format!(
                    "required_claims = [{{ at = \"/repositoryUuid\", equals = {} }}]",
                    toml_text(id)
                )
            }
            (None, None) => format!("subject = {}", toml_text(subject)),
        };
        (selection, "")
    }

    fn parties_part(&self) -> String {
        if self.token_use != TokenUse::ClientAssertion {
            let client = self
                .sample
                .and_then(|sample| sample.client().map(|(_, id)| id).or_else(|| sample.audience()));
            return gateway_part("gateway", &self.secret, client, None);
        }
        let (selection, mark) = self.job_selection();
        format!(
            r#"
# A service that accepts this region's tokens.
[[resource]]
id       = "https://api.example/orders"          # CHANGE
audience = "orders"                              # a short name for use in requests
scopes   = []                                    # scopes of the service

# A workload that gets tokens of this region. It needs no secret: it authenticates with its own token, as
# `client_assertion`. The only `aud` of that token must be this region's issuer.
[[client]]
id        = "job"
auth      = {{ provider = "global", {selection} }}{mark}
grants    = ["client-credentials"]
resources = ["https://api.example/orders"]
scopes    = []                                   # those of the service that the workload needs
"#
        )
    }

    /// Returns the names of claims that are safe to write in a comment.
    fn claims_shown(&self) -> Vec<&str> {
        let plain = |b: u8| b.is_ascii_alphanumeric() || b"_-.:/".contains(&b);
        let names = self
            .provider
            .metadata
            .iter()
            .flat_map(|metadata| &metadata.claims_supported)
            .map(String::as_str);
        let harmless = |name: &&str| name.len() <= CLAIM_BYTES_MAX && name.bytes().all(plain);
        names.filter(harmless).take(CLAIMS_SHOWN_MAX).collect()
    }
}

/// Returns the address at which a node serves plain HTTP for this issuer.
pub(super) fn plain_address(issuer: &str) -> SocketAddr {
    let authority = issuer.strip_prefix("http://").and_then(|rest| rest.split('/').next());
    authority.and_then(|authority| authority.parse().ok()).unwrap_or(LOOPBACK)
}

/// Returns an example of a service and of a client with a secret. `provider` is that of the client, if the
/// file has several.
pub(super) fn gateway_part(
    id: &str,
    secret: &SecretHash,
    id_at_provider: Option<&str>,
    provider: Option<&str>,
) -> String {
    let id = toml_text(id);
    let hash = secret_hash_text(secret);
    let mut provider_ids = format!("[{}]", toml_text(id_at_provider.unwrap_or("gateway")));
    if let Some(provider) = provider {
        provider_ids = format!("{{ {} = {provider_ids} }}", toml_text(provider));
    }
    if id_at_provider.is_none() {
        provider_ids = format!("{provider_ids:<33} # CHANGE: its client id at the provider");
    }
    format!(
        r#"
# A service that accepts this region's tokens. It gets only the claims that are listed here.
[[resource]]
id       = "https://api.example/orders"          # CHANGE
audience = "orders"                              # a short name for use in requests
scopes   = []                                    # scopes of the service
claims   = []                                    # as in `to` of the rules above
introspect_as = [{id}]                      # clients that may introspect its tokens

# A program that exchanges tokens. This is the hash of its secret; `exequatur config rotate-secret` replaces it.
[[client]]
id           = {id}
auth         = {{ secret_sha256 = ["{hash}"] }}
grants       = ["token-exchange"]
resources    = ["https://api.example/orders"]
provider_ids = {provider_ids}
"#
    )
}

/// Returns a line with a comment in the column of the others.
pub(super) fn commented(line: &str, comment: &str) -> String {
    format!("{line:<48} # {comment}")
}

/// Returns a line that the token and the metadata do not prove, with the reason for it.
pub(super) fn guessed(line: &str, reason: &str) -> String {
    commented(line, &format!("GUESS: {reason}"))
}

/// Formats a text as a comment, wrapped at spaces.
fn wrap_comment(text: &str) -> String {
    let mut lines = vec!["#".to_owned()];
    for word in text.split(' ') {
        match lines.last_mut() {
            Some(line) if line.len() + word.len() < 99 => {
                line.push(' ');
                line.push_str(word);
            }
            _ => lines.push(format!("# {word}")),
        }
    }
    lines.join("\n") + "\n"
}

/// Formats a TOML string with any content.
pub(super) fn toml_text(text: &str) -> String {
    let mut out = String::from("\"");
    for c in text.chars() {
        match c {
            '"' | '\\' => out.extend(['\\', c]),
            // Control characters do not occur in real paths. The check of the file rejects the
            // result.
            c if c.is_control() => out.push('?'),
            c => out.push(c),
        }
    }
    out + "\""
}
