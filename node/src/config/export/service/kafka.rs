//! The properties of a listener of Apache Kafka with SASL/OAUTHBEARER, and those of its clients.

use clap::Args;
use exequatur_exchange::checks::inferred_resource;
use exequatur_policy::client::{ClientId, Grant};

use super::{Draft, SECRET_VARIABLE, ServiceArguments, has_secret};
use crate::{CliError, Output};

const PACKAGE: &str = "org.apache.kafka.common.security.oauthbearer";

#[derive(Debug, Args)]
#[command(after_help = "\
Without --client, the properties belong in `server.properties` of each broker, which must define the
listener. With --client, they are those of a producer or consumer that gets tokens for itself. It needs
Kafka 4.1 or later, and reads its secret from the environment variable EXEQUATUR_CLIENT_SECRET. Each
file names a system property that the JVM needs.

If the resource or the client does not fit, nothing is written, the error names the change that it
needs, and the exit code is 1.

Examples:
  exequatur config export kafka events --listener EXTERNAL --write listener.properties
  exequatur config export kafka events --client billing --write producer.properties")]
pub(in super::super) struct Kafka {
    /// Name of the listener, as in `listeners` of the broker.
    #[arg(long, value_name = "NAME", default_value = "CLIENT", value_parser = parse_listener)]
    listener: String,
    /// Write the properties of this client instead of the broker's.
    #[arg(long, value_name = "CLIENT", conflicts_with = "listener")]
    client: Option<String>,
    #[command(flatten)]
    service: ServiceArguments,
}

/// Returns the name as the keys of properties have it: in lower case.
fn parse_listener(name: &str) -> Result<String, &'static str> {
    let is_allowed = |byte: u8| byte.is_ascii_alphanumeric() || b"-_".contains(&byte);
    if name.is_empty() || !name.bytes().all(is_allowed) {
        return Err("the name of a listener has only letters, digits, `-` and `_`");
    }
    Ok(name.to_ascii_lowercase())
}

impl Kafka {
    pub(in super::super) fn run(&self, output: &mut Output<'_>) -> Result<(), CliError> {
        let rules = self.service.rules.load()?;
        self.service.export(&rules, output, |draft| match &self.client {
            Some(id) => fill_client(draft, id),
            None => fill_broker(draft, &self.listener),
        })
    }
}

pub(super) fn fill_broker(draft: &mut Draft<'_>, listener: &str) {
    let policy = draft.policy;
    let resource = draft.resource;
    let key = |name: &str| format!("listener.name.{listener}.oauthbearer.{name}");
    let keys = format!("{}/jwks", policy.issuer);
    check_resource(draft);
    draft.file.comment(&format!(
        "For the broker's listener {}, which should use SASL_SSL. For the file of a producer or consumer, \
         export with --client. Kafka checks neither scopes nor other rights in a token: give ACLs to \
         User:SUB, where SUB is the token's `sub`.",
        listener.to_ascii_uppercase()
    ));
    describe_system_property(draft, &keys);
    draft.describe_offline();
    draft.file.set(&format!("listener.name.{listener}.sasl.enabled.mechanisms"), "OAUTHBEARER");
    draft.file.set(&key("sasl.jaas.config"), &login_module());
    draft.file.set(
        &key("sasl.server.callback.handler.class"),
        &format!("{PACKAGE}.OAuthBearerValidatorCallbackHandler"),
    );
    draft.set_literal(&key("sasl.oauthbearer.expected.issuer"), &policy.issuer);
    draft
        .file
        .comment("Without the audience, tokens of the region's other services would be accepted.");
    draft.set_list(&key("sasl.oauthbearer.expected.audience"), &[resource.id.as_str()]);
    draft.file.comment(&format!(
        "The broker does not start while this address is down. Kafka takes the algorithm, now {}, from \
         the token and its key.",
        draft.algorithm.as_str()
    ));
    draft.set_literal(&key("sasl.oauthbearer.jwks.endpoint.url"), &keys);
    draft.file.comment(
        "With the default of an hour, a revoked key stays valid, and the first login with a new key fails. \
         A stand-in's key is always new, so the first login after a failover can fail with any setting.",
    );
    draft.file.set(&key("sasl.oauthbearer.jwks.endpoint.refresh.ms"), "240000");
    draft.file.comment("By default a connection outlives its token, and so every revocation.");
    let lifetime_ms = draft.token_seconds() * 1_000;
    draft.file.set(&key("connections.max.reauth.ms"), &lifetime_ms.to_string());
}

pub(super) fn fill_client(draft: &mut Draft<'_>, id: &str) {
    check_resource(draft);
    let scope = client_scopes(draft, id).join(" ");
    let endpoint = format!("{}/token", draft.policy.issuer);
    describe_system_property(draft, &endpoint);
    draft
        .file
        .comment("Add bootstrap.servers. Without TLS, the network could read and reuse the token.");
    draft.file.set("security.protocol", "SASL_SSL");
    draft.file.set("sasl.mechanism", "OAUTHBEARER");
    draft.file.set("sasl.jaas.config", &login_module());
    draft.file.set(
        "sasl.login.callback.handler.class",
        &format!("{PACKAGE}.OAuthBearerLoginCallbackHandler"),
    );
    draft.set_literal("sasl.oauthbearer.token.endpoint.url", &endpoint);
    if !scope.is_empty() {
        draft.file.comment("Kafka cannot name the resource, so the region finds it by the scopes.");
        draft.set_literal("sasl.oauthbearer.scope", &scope);
    }
    draft.file.comment("The region decodes the id and the secret (RFC 6749 section 2.3.1).");
    draft.file.set("sasl.oauthbearer.header.urlencode", "true");
    draft.set_literal("sasl.oauthbearer.client.credentials.client.id", id);
    draft.file.comment("The secret comes from the environment.");
    draft.file.set("config.providers", "env");
    draft.file.set(
        "config.providers.env.class",
        "org.apache.kafka.common.config.provider.EnvVarConfigProvider",
    );
    draft.file.set(
        "sasl.oauthbearer.client.credentials.client.secret",
        &format!("${{env:{SECRET_VARIABLE}}}"),
    );
}

fn check_resource(draft: &mut Draft<'_>) {
    draft.require_plain_tokens("");
    if draft.resource.require_sender_constraint {
        draft.refuse(
            "`require_sender_constraint` is true, and Kafka can neither send nor check a proof of \
             possession: give Kafka a `[[resource]]` without it",
        );
    }
}

/// Returns the scopes that the client requests, and refuses a client that would get no token with them.
fn client_scopes<'a>(draft: &mut Draft<'a>, id: &str) -> Vec<&'a str> {
    let policy = draft.policy;
    let resource = draft.resource;
    let Some(client) = policy.clients.get(&ClientId::new(id)) else {
        draft.refuse(&format!(
            "`{id}` is not a client of this region: add it with `exequatur config add-client`"
        ));
        return Vec::new();
    };
    if !has_secret(client) {
        draft.refuse(&format!(
            "`{id}` has no secret, and this file can use nothing else: choose a client that has one"
        ));
    }
    if !client.grants.contains(&Grant::ClientCredentials) {
        draft.refuse(&format!(
            "`{id}` cannot get tokens for itself: add \"client-credentials\" to its `grants`"
        ));
    }
    if !client.resources.contains(&resource.id) {
        draft.refuse(&format!(
            "`{id}` cannot get tokens for this resource: add \"{}\" to its `resources`",
            resource.id
        ));
    }
    let scopes = resource.scopes.iter().filter(|scope| client.scopes.contains(*scope));
    let scopes: Vec<&str> = scopes.map(String::as_str).collect();
    if scopes.is_empty() && !resource.scopes.is_empty() {
        draft.refuse(&format!("`{id}` has no scope of this resource: add one to its `scopes`"));
        return scopes;
    }
    let parameter = (!scopes.is_empty()).then(|| scopes.join(" "));
    let inferred = inferred_resource(policy, client, parameter.as_deref());
    if client.resources.contains(&resource.id) && inferred.is_err() {
        let others = client.resources.iter().filter(|other| **other != resource.id);
        let others: Vec<&str> = others.map(String::as_str).collect();
        draft.refuse(&format!(
            "Kafka cannot name the resource, and the scopes of `{id}` do not tell it from `{}`: give the \
             resource and the client a scope that the others lack. `openid` and `offline_access` do not \
             count",
            others.join("`, `")
        ));
    }
    scopes
}

fn describe_system_property(draft: &mut Draft<'_>, url: &str) {
    draft.file.comment(&format!(
        "Kafka opens only addresses that a system property allows. Start the JVM with this option, for \
         example in KAFKA_OPTS: -Dorg.apache.kafka.sasl.oauthbearer.allowed.urls={url}"
    ));
}

fn login_module() -> String {
    format!("{PACKAGE}.OAuthBearerLoginModule required;")
}
