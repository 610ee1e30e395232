//! Creates the text of the two files. Untrusted text occurs only in two places: the issuer, which
//! is validated with the finished file, and claim names of plain characters, in comments.

use std::{fmt::Write as _, path::Path};

use exequatur_core::region::{Jurisdiction, RegionId};
use exequatur_policy::{client::SecretHash, config::secret_hash_text};
use exequatur_providers::IssuerMetadata;
use exequatur_verify::jose::VerifiableAlgorithm;

use super::sample::Sample;

/// The maximum number of claims that are named in a comment.
const CLAIMS_SHOWN_MAX: usize = 40;
/// The maximum length of a claim's name in a comment.
const CLAIM_BYTES_MAX: usize = 64;
/// The default issuer of the new region.
const ISSUER: &str = "http://127.0.0.1:8443";
/// The claims that a preset would contain, with the names of the standards.
const PROFILE: &str = r#"audience       = ["/aud"]
client         = ["/client_id", "/azp"]
subject        = ["/sub"]
session        = ["/sid"]                        # the session that a logout ends. If access tokens have none,
                                                 # the logout token must contain the user (`sub`)
scope          = ["/scope"]
# `service` and `person` list the marks that tell the tokens of programs from those of users.
"#;

/// The condition on the owner of jobs, which the check of the file requires.
const OWNER_AT_GITHUB: &str = "\
# Every repository can get a token for this region, so name the owner by its id, which never changes.
required_claims = [{ at = \"/repository_owner_id\", equals = \"0\" }] # CHANGE
";
const OWNER_AT_GITLAB: &str = "\
# Every project can get a token for this region, so name yours by their ids, which never change.
required_claims = [{ at = \"/project_id\", one_of = [\"0\"] }] # CHANGE
";

/// The input for the two files.
pub(super) struct Draft<'a> {
    pub(super) region: &'a RegionId,
    pub(super) jurisdiction: &'a Jurisdiction,
    pub(super) metadata: &'a IssuerMetadata,
    pub(super) preset: Option<&'static str>,
    pub(super) ca_file: Option<&'a Path>,
    /// Values of a token of the provider.
    pub(super) sample: Option<&'a Sample>,
    /// The directory of keys and database, with `/` at its end. It is empty for the directory of
    /// the files.
    pub(super) state: &'static str,
    /// The hash of the client's secret.
    pub(super) secret: SecretHash,
}

impl Draft<'_> {
    /// Returns the text of `federation.toml`.
    pub(super) fn federation_file(&self) -> String {
        let Self { region, jurisdiction, .. } = self;
        let found = self.sample.and_then(|sample| sample.audience.as_deref());
        let audience = match (found, self.preset) {
            (Some(found), _) => format!("[{}]", toml_text(found)),
            (None, Some("cognito" | "google")) => {
                "[\"CHANGE-client-id-at-the-provider\"]      # CHANGE".to_owned()
            }
            (None, _) => "[\"https://exequatur.example\"]      # CHANGE".to_owned(),
        };
        format!(
            r#"# The configuration that all regions share. Every region needs an identical copy of this file.

[federation]
name = "example"                                 # CHANGE

[[region]]
name         = "{region}"
jurisdiction = "{jurisdiction}"
issuer       = "{ISSUER}"

# The global identity provider. Its tokens must contain one of `audience` in `aud`: configure this at
# the provider. All users belong to this region. With more regions, take the region from a claim:
# home_region = {{ from = "/claim", map = {{ value = "region" }} }}
[[upstream]]
name        = "global"
audience    = {audience}
home_region = {{ fixed = "{region}", services = "here" }}
"#
        )
    }

    /// Returns the text of `region.toml`.
    pub(super) fn region_file(&self) -> String {
        let mut file = self.node_part();
        file.push_str(&self.upstream_part());
        file.push_str(&self.rules_part());
        file.push_str(&self.parties_part());
        file
    }

    fn node_part(&self) -> String {
        let Self { region, jurisdiction, state, .. } = self;
        format!(
            r#"# The region {region}, for development on one machine. `exequatur config explain KEY` explains a key,
# and `exequatur config check` finds mistakes. Paths are relative to this file's directory.

[region]                                         # same values as in federation.toml
name         = "{region}"
jurisdiction = "{jurisdiction}"
issuer       = "{ISSUER}"

[listen]                                         # beyond this machine: an https issuer, and
public     = "127.0.0.1:8443"                    # tls = {{ certificate = "…", private_key = "…" }}
plain_http = true                                # in place of plain_http

[keys]                                           # in production: provider = "pkcs11"
provider = "software"
software = {{ file = "{state}keys.sealed", passphrase_file = "{state}passphrase" }}

[store]                                          # several machines: postgres://…
url = "sqlite:{state}region.db"
"#
        )
    }

    fn upstream_part(&self) -> String {
        let issuer = self.metadata.issuer.as_str();
        let mut text = format!(
            "\n# The global identity provider. Its audience and its users' home region are in \
             federation.toml.\n[[upstream]]\nname   = \"global\"\nissuer = \"{issuer}\"\n"
        );
        // Writing to a String does not fail.
        let _written: std::fmt::Result = match self.preset {
            Some(preset) => writeln!(
                text,
                "{:<48} # settings for this product",
                format!("preset = \"{preset}\"")
            ),
            None => text.write_str(
                "# No preset is known for this issuer. These are the claims of the standard (RFC \
                 9068 access tokens).\n\
                 # Compare them with a real token: `exequatur token inspect TOKEN_FILE`.\n",
            ),
        };
        let algorithms: Vec<String> =
            self.algorithms().iter().map(|name| format!("\"{name}\"")).collect();
        if !algorithms.is_empty() {
            let _written: std::fmt::Result =
                writeln!(text, "algorithms = [{}]", algorithms.join(", "));
        }
        text.push_str(match self.preset {
            Some("github-actions") => OWNER_AT_GITHUB,
            Some("gitlab-ci") => OWNER_AT_GITLAB,
            _ => "",
        });
        if let Some(file) = self.ca_file {
            let path = file.display().to_string();
            let _written: std::fmt::Result = writeln!(text, "ca_file = {}", toml_text(&path));
        }
        if self.preset.is_none() {
            text.push_str(&self.profile());
        }
        text
    }

    /// Returns the settings that a preset would contain. A token shows how the provider marks access
    /// tokens. Without one, these are the values of the standards.
    fn profile(&self) -> String {
        let typ = match self.sample.map(|sample| sample.typ.as_deref()) {
            None => "access_typ     = [\"at+jwt\"]".to_owned(),
            Some(Some(typ)) => format!("access_typ     = [{}]", toml_text(typ)),
            Some(None) => "access_typ_absent = true".to_owned(),
        };
        let claim = self.sample.and_then(|sample| sample.access_claim).unwrap_or("client_id");
        format!(
            r#"
[upstream.profile]                               # CHANGE if a claim differs
{typ:<48} # `typ` header of access tokens
access_markers = [{{ at = "/{claim}", present = true }}]   # never in an ID token
{PROFILE}"#
        )
    }

    /// Returns the signature algorithms that the issuer lists and the region can verify.
    pub(super) fn algorithms(&self) -> Vec<&'static str> {
        let listed = self.metadata.id_token_signing_alg_values_supported.iter();
        let listed: Vec<_> = listed.filter_map(|n| VerifiableAlgorithm::from_name(n)).collect();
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
        let roles = match self.preset {
            Some("keycloak") => "/realm_access/roles",
            Some("cognito") => "/cognito:groups",
            Some("entra") => "/roles",
            _ => "/groups",
        };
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
"#
        )
    }

    /// Returns an example of a workload's `sub`, if the provider gives tokens to workloads. They
    /// need no secret.
    pub(super) fn workload(&self) -> Option<&'static str> {
        match self.preset {
            Some("github-actions") => Some("repo:octo-org@65/octo-repo@74:ref:refs/heads/main"),
            Some("gitlab-ci") => Some("project_path:my-group/my-project:ref_type:branch:ref:main"),
            Some("kubernetes") => Some("system:serviceaccount:shop:orders"),
            Some("spiffe") => Some("spiffe://example.org/ns/shop/sa/orders"),
            _ => None,
        }
    }

    fn parties_part(&self) -> String {
        let Some(subject) = self.workload() else {
            let client = self.sample.and_then(|sample| sample.client.as_deref());
            return gateway_part("gateway", &self.secret, client);
        };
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
id        = "orders-job"
auth      = {{ upstream = "global", subject = "{subject}" }} # CHANGE
grants    = ["client-credentials"]
resources = ["https://api.example/orders"]
scopes    = []                                   # those of the service that the workload needs
"#
        )
    }

    /// Returns the names of claims that are safe to write in a comment.
    fn claims_shown(&self) -> Vec<&str> {
        let plain = |b: u8| b.is_ascii_alphanumeric() || b"_-.:/".contains(&b);
        let names = self.metadata.claims_supported.iter().map(String::as_str);
        let harmless = |name: &&str| name.len() <= CLAIM_BYTES_MAX && name.bytes().all(plain);
        names.filter(harmless).take(CLAIMS_SHOWN_MAX).collect()
    }
}

/// Returns an example of a service and of a client with a secret.
pub(super) fn gateway_part(id: &str, secret: &SecretHash, id_at_provider: Option<&str>) -> String {
    let (id, hash) = (toml_text(id), secret_hash_text(secret));
    let upstream_ids = match id_at_provider {
        Some(found) => format!("[{}]", toml_text(found)),
        None => {
            "[\"gateway\"]                       # CHANGE: its client id at the provider".to_owned()
        }
    };
    format!(
        r#"
# A service that accepts this region's tokens. It gets only the claims that are listed here.
[[resource]]
id       = "https://api.example/orders"          # CHANGE
audience = "orders"                              # a short name for use in requests
scopes   = []                                    # scopes of the service
claims   = []                                    # as in `to` of the rules above
introspect_as = [{id}]                      # clients that may introspect its tokens

# A program that exchanges tokens. This is the hash of its secret; `exequatur client secret` makes another.
[[client]]
id           = {id}
auth         = {{ secret_sha256 = ["{hash}"] }}
grants       = ["token-exchange"]
resources    = ["https://api.example/orders"]
upstream_ids = {upstream_ids}
"#
    )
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
