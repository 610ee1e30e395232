//! `exequatur config export spring`, `quarkus` and `kafka`: the settings of a service, as Java properties.
//!
//! The defaults of these frameworks refuse valid tokens, or accept those of other services. So a file always
//! makes the service check the audience. If the resource does not fit the framework, nothing is written,
//! and the error names every change that it needs.

mod kafka;
mod properties;
mod quarkus;
mod spring;
#[cfg(test)]
mod tests;

use std::path::PathBuf;

use clap::Args;
use exequatur_exchange::introspection::may_ask;
use exequatur_policy::{
    client::{Client, ClientAuth},
    config::CompiledConfig,
    region_policy::{RegionPolicy, Resource, TokenForm},
};
use exequatur_verify::jose::Algorithm;

use self::properties::Properties;
pub(super) use self::{kafka::Kafka, quarkus::Quarkus, spring::Spring};
use crate::{
    CliError, Exit, Output,
    in_force::{Rules, RulesArguments},
    operator::warn,
};

/// The environment variable from which a service reads the secret of its client.
const SECRET_VARIABLE: &str = "EXEQUATUR_CLIENT_SECRET";

/// The arguments that all frameworks share.
#[derive(Debug, Args)]
struct ServiceArguments {
    /// Id or `audience` of the service.
    #[arg(value_name = "RESOURCE")]
    resource: String,
    /// File for the properties. The default is standard output.
    #[arg(long, value_name = "FILE")]
    write: Option<PathBuf>,
    #[command(flatten)]
    rules: RulesArguments,
}

/// The arguments of a service that sends requests to the region.
#[derive(Debug, Default, Args)]
struct CallerArguments {
    /// The client of `introspect_as` that the service uses. The default is the only one with a secret,
    /// or else the only such one without grants.
    #[arg(long, value_name = "CLIENT")]
    client: Option<String>,
}

impl ServiceArguments {
    /// Writes the file that `fill` drafts, unless it finds an obstacle.
    fn export(
        &self,
        rules: &Rules,
        output: &mut Output<'_>,
        fill: impl FnOnce(&mut Draft<'_>),
    ) -> Result<(), CliError> {
        let mut draft = Draft::new(&rules.configured.compiled, &self.resource)?;
        fill(&mut draft);
        let file = draft.finish()?;
        if let Some(path) = &self.write {
            std::fs::write(path, file.text()).map_err(|error| CliError::unwritten(path, error))?;
        }
        for warning in file.warnings() {
            warn(warning);
        }
        output.result(&file, |out| match &self.write {
            Some(path) => writeln!(out, "wrote `{}`", path.display()),
            None => write!(out, "{}", file.text()),
        })
    }
}

/// The settings of one service while they are put together.
struct Draft<'a> {
    policy: &'a RegionPolicy,
    resource: &'a Resource,
    /// The algorithm of the resource's tokens, also at a stand-in.
    algorithm: Algorithm,
    file: Properties,
    /// The reasons why the file would not work or not be safe, each with the change that removes it.
    obstacles: Vec<String>,
}

impl<'a> Draft<'a> {
    fn new(compiled: &'a CompiledConfig, name: &str) -> Result<Self, CliError> {
        let policy = &compiled.policy;
        let resource = policy.resource(name).ok_or_else(|| {
            let text = format_args!(
                "`{name}` is not a resource of this region: see `[[resource]]` in its configuration"
            );
            CliError::new(Exit::Local, text)
        })?;
        let mut file = Properties::default();
        file.comment(&format!(
            "Written by `exequatur config export` for {} in the region {}. Export it again when the \
             resource changes.",
            resource.id, policy.region
        ));
        let algorithm = resource.algorithm.unwrap_or(compiled.settings.keys.algorithm);
        Ok(Self { policy, resource, algorithm, file, obstacles: Vec::new() })
    }

    fn finish(self) -> Result<Properties, CliError> {
        if self.obstacles.is_empty() {
            return Ok(self.file);
        }
        let text = format!(
            "nothing was exported for `{}`:\n- {}",
            self.resource.id,
            self.obstacles.join("\n- ")
        );
        Err(CliError::new(Exit::Local, text))
    }

    fn refuse(&mut self, obstacle: &str) {
        self.obstacles.push(obstacle.to_owned());
    }

    /// Adds a property whose value comes from the configuration. The frameworks would replace `${…}` in
    /// it, and have no escape for that in common.
    fn set_literal(&mut self, key: &str, value: &str) {
        if value.contains("${") {
            self.refuse(&format!(
                "`{value}` would be read as a placeholder: rename it without `${{`"
            ));
        }
        self.file.set(key, value);
    }

    /// Adds a property that the framework splits at commas. A part of an id may name another service.
    fn set_list(&mut self, key: &str, items: &[&str]) {
        for item in items.iter().filter(|item| item.contains(',')) {
            self.refuse(&format!("`{item}` would be read as a list: rename it without a comma"));
        }
        self.set_literal(key, &items.join(","));
    }

    /// Requires tokens that contain all their claims. `other_way` continues the advice.
    fn require_plain_tokens(&mut self, other_way: &str) {
        let why = match self.resource.form {
            TokenForm::Jwt => return,
            TokenForm::Opaque => "only the region can read such a token",
            TokenForm::Wrapped => "the service would decide without the user's claims",
        };
        self.refuse(&format!(
            "`token` is \"{}\", and {why}: write token = \"jwt\" in the `[[resource]]`{other_way}",
            self.resource.form.as_str()
        ));
    }

    /// Says what a service misses that verifies only the signature and the claims.
    fn describe_offline(&mut self) {
        self.file.comment(&format!(
            "Tokens are verified offline. A revoked token is accepted until it expires, for up to {} \
             seconds and the allowed clock skew. In a failover, the same address has the stand-in's \
             key. To refuse a stand-in's tokens, take the keys from {}/jwks/home instead.",
            self.token_seconds(),
            self.policy.issuer
        ));
    }

    fn token_seconds(&self) -> u64 {
        u64::from(self.resource.ttl.unwrap_or(self.policy.access_token_ttl).seconds())
    }

    fn warn_of_details(&mut self) {
        if self.resource.details.iter().next().is_some() {
            self.file.warn(
                "no property checks `authorization_details`, and the scopes alone may permit more than \
                 a token does: check that claim in the service's code",
            );
        }
    }

    /// Refuses `--client` for a service that never asks the region.
    fn refuse_unused_client(&mut self, caller: &CallerArguments) {
        if caller.client.is_some() {
            self.refuse(
                "--client has no effect at the level `offline`: omit it, or add --level introspection",
            );
        }
    }

    /// Returns the clients with which the service can ask the region. The others need more than
    /// properties to authenticate.
    fn callers(&self) -> Vec<&'a Client> {
        let clients = self.policy.clients.values();
        clients.filter(|client| may_ask(client, self.resource) && has_secret(client)).collect()
    }

    /// Adds the credentials of the client with which the service asks the region.
    fn set_caller(&mut self, named: Option<&str>, id_key: &str, secret_key: &str) {
        let client = match choose_caller(self.callers(), named) {
            Ok(client) => client,
            Err(obstacle) => return self.refuse(&obstacle),
        };
        let grants = if client.grants.is_empty() {
            ""
        } else {
            " This client can also get tokens. If the service needs none, give it a client without grants."
        };
        self.file.comment(&format!("The secret comes from the environment.{grants}"));
        self.set_literal(id_key, client.id.as_str());
        self.file.set(secret_key, &format!("${{{SECRET_VARIABLE}}}"));
    }

    /// Adds the address of `/introspect`. It names the resource, so that the region checks the audience.
    fn set_introspection_url(&mut self, key: &str) {
        self.file.comment(
            "The region is asked about each token, so a revocation counts at once. While neither the \
             region nor a stand-in serves, every request fails.",
        );
        self.file.comment(
            "Keep `resource`: with it, the region calls the tokens of other services inactive.",
        );
        let url =
            format!("{}/introspect?resource={}", self.policy.issuer, name_in_query(self.resource));
        self.set_literal(key, &url);
    }
}

/// Returns a name of the resource for a query. It has no percent escapes if that is possible, because an
/// HTTP client that takes the address for a template encodes them again.
fn name_in_query(resource: &Resource) -> String {
    let is_plain = |name: &&String| {
        name.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"-._~:/".contains(&byte))
    };
    match std::iter::once(&resource.id).chain(&resource.audience).find(is_plain) {
        Some(name) => name.clone(),
        None => form_urlencoded::byte_serialize(resource.id.as_bytes()).collect(),
    }
}

const fn has_secret(client: &Client) -> bool {
    matches!(client.auth, ClientAuth::Secret { .. })
}

/// Chooses among the clients that can ask about the resource's tokens. The error is the obstacle.
fn choose_caller<'a>(
    mut callers: Vec<&'a Client>,
    named: Option<&str>,
) -> Result<&'a Client, String> {
    if callers.is_empty() {
        return Err("`introspect_as` names no client that has a secret and may ask for all of the \
                    resource's tenants: run `exequatur config add-client CLIENT`, and add that client to \
                    `introspect_as` of the `[[resource]]`"
            .to_owned());
    }
    let ids: Vec<&str> = callers.iter().map(|client| client.id.as_str()).collect();
    let ids = ids.join("`, `");
    if let Some(named) = named {
        return callers.into_iter().find(|client| client.id.as_str() == named).ok_or_else(|| {
            format!(
                "`{named}` is not a client of `introspect_as` with a secret: choose among `{ids}`"
            )
        });
    }
    if callers.len() > 1 {
        // A client with grants is usually the gateway, whose secret the service should not have.
        callers.retain(|client| client.grants.is_empty());
    }
    match callers.as_slice() {
        [only] => Ok(*only),
        _ => Err(format!("several clients may introspect: choose among `{ids}` with --client")),
    }
}
