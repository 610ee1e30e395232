//! The properties of a service with the extension `quarkus-oidc`.

use clap::{Args, ValueEnum};
use exequatur_policy::region_policy::TokenForm;

use super::{CallerArguments, Draft, ServiceArguments};
use crate::{CliError, Output};

#[derive(Debug, Args)]
#[command(after_help = "\
The properties belong in `application.properties` of a service with the extension `quarkus-oidc`. They
make it check the audience, which Quarkus does not by default. They contain no secret: a service that
needs one reads it from the environment variable EXEQUATUR_CLIENT_SECRET.

If the resource does not fit the level, nothing is written, the error names the change that it needs,
and the exit code is 1.

Examples:
  exequatur config export quarkus orders --write exequatur.properties
  exequatur config export quarkus orders --level introspection")]
pub(in super::super) struct Quarkus {
    /// How the service verifies tokens.
    #[arg(long, value_enum, default_value = "offline")]
    level: QuarkusLevel,
    #[command(flatten)]
    caller: CallerArguments,
    #[command(flatten)]
    service: ServiceArguments,
}

#[derive(Clone, Copy, Debug, ValueEnum)]
pub(super) enum QuarkusLevel {
    /// By the signature. This misses revocations.
    Offline,
    /// By asking the region about each token.
    Introspection,
}

impl Quarkus {
    pub(in super::super) fn run(&self, output: &mut Output<'_>) -> Result<(), CliError> {
        let rules = self.service.rules.load()?;
        self.service.export(&rules, output, |draft| fill(draft, self.level, &self.caller))
    }
}

pub(super) fn fill(draft: &mut Draft<'_>, level: QuarkusLevel, caller: &CallerArguments) {
    let resource = draft.resource;
    draft.warn_of_details();
    match level {
        QuarkusLevel::Offline => offline(draft, caller),
        QuarkusLevel::Introspection => introspection(draft, caller),
    }
    draft
        .file
        .comment("Without the audience, tokens of the region's other services would be accepted.");
    draft.set_list("quarkus.oidc.token.audience", &[resource.id.as_str()]);
    draft
        .file
        .comment("Quarkus would prefer `upn` or `preferred_username`, which need not be unique.");
    draft.file.set("quarkus.oidc.token.principal-claim", "sub");
    if resource.claims.iter().any(|claim| claim == "roles") {
        if resource.form == TokenForm::Jwt {
            draft.file.comment("Quarkus would look for roles in `groups`.");
            draft.file.set("quarkus.oidc.roles.role-claim-path", "roles");
        } else {
            draft.file.warn(
                "@RolesAllowed does not see `roles`, because only the region's answer has that claim: \
                 read it from TokenIntrospection",
            );
        }
    }
    if resource.require_sender_constraint {
        draft.file.comment(
            "Every token is bound to a key, so each request must prove it. If clients bind their tokens \
             to certificates, set quarkus.oidc.token.binding.certificate=true instead.",
        );
        draft.file.set("quarkus.oidc.token.authorization-scheme", "DPoP");
    }
}

fn offline(draft: &mut Draft<'_>, caller: &CallerArguments) {
    let policy = draft.policy;
    draft.refuse_unused_client(caller);
    draft.require_plain_tokens(", or use --level introspection");
    draft.describe_offline();
    draft.set_literal("quarkus.oidc.auth-server-url", &policy.issuer);
    draft.set_literal("quarkus.oidc.token.issuer", &policy.issuer);
    draft.file.comment("Before the resource gets another algorithm, remove this line.");
    let algorithm = draft.algorithm.as_str().to_ascii_lowercase();
    draft.file.set("quarkus.oidc.token.signature-algorithm", &algorithm);
    draft.file.comment(
        "Quarkus drops a revoked key only when a token names a key that it does not know. By default it \
         then fetches the keys at most every ten minutes, and could refuse a stand-in's key for as long.",
    );
    draft.file.set("quarkus.oidc.token.forced-jwk-refresh-interval", "30S");
    draft.file.comment("Quarkus would ask the region about tokens that it cannot verify.");
    draft.file.set("quarkus.oidc.token.allow-jwt-introspection", "false");
    draft.file.set("quarkus.oidc.token.allow-opaque-token-introspection", "false");
}

fn introspection(draft: &mut Draft<'_>, caller: &CallerArguments) {
    let policy = draft.policy;
    let resource = draft.resource;
    draft.file.comment("Without discovery, the service starts while the region is down.");
    draft.set_literal("quarkus.oidc.auth-server-url", &policy.issuer);
    draft.file.set("quarkus.oidc.discovery-enabled", "false");
    draft.set_introspection_url("quarkus.oidc.introspection-path");
    draft.file.set("quarkus.oidc.token.require-jwt-introspection-only", "true");
    draft.set_caller(
        caller.client.as_deref(),
        "quarkus.oidc.client-id",
        "quarkus.oidc.credentials.secret",
    );
    draft.file.comment("Quarkus does not apply `token.audience` to the region's answer, but this.");
    draft.set_list("quarkus.oidc.token.required-claims.aud", &[resource.id.as_str()]);
}
