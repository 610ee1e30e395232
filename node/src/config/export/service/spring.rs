//! The properties of a resource server in Spring Boot 3.5 and 4.

use clap::{Args, ValueEnum};
use exequatur_core::oauth::TYP_JWT;
use exequatur_verify::jose::Algorithm;

use super::{CallerArguments, Draft, ServiceArguments};
use crate::{CliError, Output};

const JWT: &str = "spring.security.oauth2.resourceserver.jwt";
const OPAQUE: &str = "spring.security.oauth2.resourceserver.opaquetoken";

#[derive(Debug, Args)]
#[command(after_help = "\
The properties belong in `application.properties`. They make the service check the audience, which
Spring does not by default. They contain no secret: a service that needs one reads it from the
environment variable EXEQUATUR_CLIENT_SECRET.

If the resource does not fit the level, nothing is written, the error names the change that it needs,
and the exit code is 1. For example, the level `offline` needs typ = \"JWT\".

Examples:
  exequatur config export spring orders --write exequatur.properties
  exequatur config export spring orders --level introspection
  exequatur config export spring orders --level library --client orders-api")]
pub(in super::super) struct Spring {
    /// How the service verifies tokens.
    #[arg(long, value_enum, default_value = "offline")]
    level: SpringLevel,
    #[command(flatten)]
    caller: CallerArguments,
    #[command(flatten)]
    service: ServiceArguments,
}

#[derive(Clone, Copy, Debug, ValueEnum)]
pub(super) enum SpringLevel {
    /// By the signature. This misses revocations.
    Offline,
    /// By asking the region about each token.
    Introspection,
    /// With `exequatur-spring-boot-starter`, which follows revocations.
    Library,
}

impl Spring {
    pub(in super::super) fn run(&self, output: &mut Output<'_>) -> Result<(), CliError> {
        let rules = self.service.rules.load()?;
        self.service.export(&rules, output, |draft| fill(draft, self.level, &self.caller))
    }
}

pub(super) fn fill(draft: &mut Draft<'_>, level: SpringLevel, caller: &CallerArguments) {
    draft.warn_of_details();
    match level {
        SpringLevel::Offline => offline(draft, caller),
        SpringLevel::Introspection => introspection(draft, caller),
        SpringLevel::Library => library(draft, caller),
    }
}

fn offline(draft: &mut Draft<'_>, caller: &CallerArguments) {
    draft.refuse_unused_client(caller);
    draft.require_plain_tokens(", or use --level introspection");
    let typ = draft.resource.typ;
    if typ != TYP_JWT {
        draft.refuse(&format!(
            "`typ` is \"{typ}\", and Spring accepts only \"JWT\": write typ = \"JWT\" in the \
             `[[resource]]`, or use another --level"
        ));
    }
    if draft.algorithm == Algorithm::EdDsa {
        draft.refuse(
            "the tokens are signed with EdDSA, which Spring cannot verify: write algorithm = \"RS256\" \
             in the `[[resource]]` and run `exequatur init` again, or use another --level",
        );
    }
    warn_of_proofs(draft);
    draft.describe_offline();
    set_issuer_and_audience(draft);
    draft.file.comment(
        "Spring fetches the keys at the first token, so the service starts while the region is down. \
         Before the resource gets another algorithm, add that one here after a comma.",
    );
    let keys = format!("{}/jwks", draft.policy.issuer);
    draft.set_literal(&format!("{JWT}.jwk-set-uri"), &keys);
    draft.file.set(&format!("{JWT}.jws-algorithms"), draft.algorithm.as_str());
}

fn introspection(draft: &mut Draft<'_>, caller: &CallerArguments) {
    if draft.resource.require_sender_constraint {
        draft.refuse(
            "`require_sender_constraint` is true, and Spring's introspector checks no proof of \
             possession, so a stolen token would work: use another --level, with token = \"jwt\"",
        );
    }
    draft
        .file
        .comment("Spring's introspector accepts a token that is bound to a key without a proof.");
    draft.set_introspection_url(&format!("{OPAQUE}.introspection-uri"));
    draft.set_caller(
        caller.client.as_deref(),
        &format!("{OPAQUE}.client-id"),
        &format!("{OPAQUE}.client-secret"),
    );
}

fn library(draft: &mut Draft<'_>, caller: &CallerArguments) {
    draft.require_plain_tokens(", or use --level introspection");
    warn_of_proofs(draft);
    draft.file.comment(&format!(
        "The service needs the dependency exequatur:exequatur-spring-boot-starter. No algorithm is set: \
         the region signs with {}, and the library takes the algorithm from its keys.",
        draft.algorithm.as_str()
    ));
    set_issuer_and_audience(draft);
    draft.file.set("exequatur.typ", draft.resource.typ);

    if caller.client.is_none() && draft.callers().is_empty() {
        draft.file.comment(
            "Revocations arrive with the status lists. To learn of them at once from the feed, add a \
             client with a secret to `introspect_as`, and export again.",
        );
    } else {
        draft.file.comment("With the feed, the service learns of a revocation at once.");
        let named = caller.client.as_deref();
        draft.set_caller(named, "exequatur.feed.client-id", "exequatur.feed.client-secret");
    }
}

fn set_issuer_and_audience(draft: &mut Draft<'_>) {
    let policy = draft.policy;
    let resource = draft.resource;
    draft.set_literal(&format!("{JWT}.issuer-uri"), &policy.issuer);
    draft.file.comment(
        "Without the audience, tokens of the region's other services would be accepted. A JwtDecoder \
         bean of your own does not read this property.",
    );
    draft.set_list(&format!("{JWT}.audiences"), &[resource.id.as_str()]);
}

/// Spring checks bound tokens by itself, but only Boot 3.5 accepts the scheme `DPoP` by default.
fn warn_of_proofs(draft: &mut Draft<'_>) {
    if draft.resource.require_sender_constraint {
        draft.file.warn(
            "every token is bound to a key, and no property makes Spring Boot 4 accept DPoP: call \
             `dPoP(...)` in `oauth2ResourceServer` of the service's SecurityFilterChain",
        );
    }
}
