//! Explains the effect of the region's rules on a token. This module reads the region's own files,
//! and calls the function with which the region decides. Released values are read from the regional
//! token.

use std::path::Path;

use exequatur_platform::{
    entropy::{EntropyError, draw},
    seams::Seams,
};
use exequatur_policy::{
    claims::GlobalClaims,
    config::{CompiledConfig, Diagnostic, SourceFile, compile},
    residency::{DropCause, ProjectionFault, ProjectionInput, Step, explain},
    subject::{PairwiseKey, Subject},
};
use serde_json::{Map, Value};

use super::files::Layout;

/// The reason why the rules cannot be explained.
#[derive(Debug, thiserror::Error)]
pub(crate) enum RulesError {
    #[error(transparent)]
    Entropy(#[from] EntropyError),
    #[error("the demo's configuration is invalid:{}", format_findings(.0))]
    Configuration(Vec<Diagnostic>),
    #[error("the demo's token does not satisfy a rule")]
    Projection(#[from] ProjectionFault),
    #[error("`{path}` cannot be read")]
    Read { path: String, source: std::io::Error },
    #[error("the demo's configuration does not name the token's issuer")]
    Provider,
}

/// Returns the effect of the rules on each claim of a global token: the rules in the order of the
/// file, then the claims that no rule names.
pub(crate) fn steps(
    layout: &Layout,
    claims: &Map<String, Value>,
    seams: &Seams,
) -> Result<Vec<Step>, RulesError> {
    let policy = compile_files(layout)?.policy;
    let text = |name| claims.get(name).and_then(Value::as_str).unwrap_or_default();
    let provider = policy.providers.get(text("iss")).ok_or(RulesError::Provider)?;
    // The region's own key never leaves the region. A random key is sufficient, because no key
    // determines whether a rule releases a claim.
    let stand_in = PairwiseKey::new(&draw(seams.entropy.as_ref())?);
    let input = ProjectionInput {
        provider: &provider.name,
        subject: Subject { issuer: &provider.issuer, tenant: None, value: text("sub") },
        pairwise: &stand_in,
        now: seams.clock.now(),
    };
    let claims = GlobalClaims::new(claims.clone());
    let explanation = explain(&policy.rules, &claims, &input);
    explanation.fault.map_or(Ok(explanation.steps), |fault| Err(fault.into()))
}

/// Returns the action on a claim, in a word or two.
pub(crate) fn describe_action(step: &Step) -> &'static str {
    match (step.rule, step.cause) {
        (Some(_), _) => step.action,
        (None, Some(DropCause::Protocol)) => "protocol",
        (None, _) => "drop",
    }
}

fn compile_files(layout: &Layout) -> Result<CompiledConfig, RulesError> {
    let region = source(&layout.config, "region.toml")?;
    let read = |path: &str| std::fs::read(path).map_err(|error| error.to_string());
    compile(&region, None, &read).map_err(RulesError::Configuration)
}

fn source(path: &Path, name: &str) -> Result<SourceFile, RulesError> {
    match std::fs::read_to_string(path) {
        Ok(text) => Ok(SourceFile { name: name.to_owned(), text }),
        Err(source) => Err(RulesError::Read { path: path.display().to_string(), source }),
    }
}

fn format_findings(findings: &[Diagnostic]) -> String {
    findings.iter().map(|finding| format!("\n{finding}")).collect()
}

#[cfg(test)]
mod tests {
    use exequatur_exchange::introspection::resources_sharing;
    use serde_json::json;

    use super::*;
    use crate::demo::testing::{seams, written};

    const ISSUER: &str = "http://127.0.0.1:1/realms/global";

    fn claims(issuer: &str) -> Map<String, Value> {
        let claims = json!({
            "iss": issuer, "sub": "s", "sid": "x", "name": "Demo Person",
            "email": "demo.person@example.com", "email_verified": true, "phone_number": "+49",
            "realm_access": { "roles": ["reader", "unlisted"] },
        });
        claims.as_object().unwrap().clone()
    }

    #[test]
    fn the_files_compile_with_tls_and_without_and_warn_of_nothing() {
        for plain_http in [false, true] {
            let outer = tempfile::tempdir().unwrap();
            for layout in written(outer.path(), plain_http) {
                let compiled = compile_files(&layout).unwrap();
                assert_eq!(compiled.policy.issuer, layout.issuer);
                assert!(compiled.warnings.is_empty(), "{}", format_findings(&compiled.warnings));
                for client in compiled.policy.clients.values() {
                    let sharing = resources_sharing(&compiled.policy, client);
                    assert!(sharing.is_empty(), "{}: {sharing:?}", client.id);
                }
            }
        }
    }

    #[test]
    fn every_claim_is_explained_with_the_line_of_its_rule() {
        let outer = tempfile::tempdir().unwrap();
        let layout = &written(outer.path(), false)[0];
        let file = std::fs::read_to_string(&layout.config).unwrap();
        let steps = steps(layout, &claims(ISSUER), &seams()).unwrap();
        let of = |claim: &str| steps.iter().find(|s| s.claim == claim).unwrap();
        for (claim, action) in [
            ("/email", "coarsen to email-domain"),
            ("/realm_access/roles", "map"),
            ("/name", "drop"),
            ("/phone_number", "drop"),
            ("/sid", "protocol"),
        ] {
            assert_eq!(describe_action(of(claim)), action, "{claim}");
        }
        let line = of("/email").line.unwrap();
        let rule: Vec<&str> = file.lines().skip(line - 1).take(2).collect();
        assert!(rule[0].starts_with("[[claim]]") && rule[1].contains("\"/email\""), "{rule:?}");
        assert_eq!(of("/phone_number").line, None);
    }

    #[test]
    fn a_token_of_another_issuer_is_not_explained() {
        let outer = tempfile::tempdir().unwrap();
        let layout = &written(outer.path(), false)[0];
        let error = steps(layout, &claims("http://127.0.0.1:2"), &seams()).unwrap_err();
        assert!(matches!(error, RulesError::Provider), "{error}");
    }
}
