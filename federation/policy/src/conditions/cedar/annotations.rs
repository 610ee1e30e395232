//! Reads the effect of a policy from its annotations.

use std::collections::BTreeSet;

use cedar_policy::Policy;
use exequatur_core::time::Ttl;

use crate::{
    conditions::{Effect, Vocabulary},
    naming::meant,
};

/// The annotations that a policy can have.
const ANNOTATIONS: [&str; 6] = ["acr", "drop", "id", "lifetime", "max_age", "note"];

/// A mistake in the annotations of a policy, with a hint.
pub(super) type AnnotationError = (String, Option<String>);

impl Effect {
    /// Reads the annotations of a policy. With `names`, also checks the names in them.
    pub(super) fn read(
        policy: &Policy,
        names: Option<&Vocabulary>,
    ) -> (Self, Vec<AnnotationError>) {
        let mut effect = Self::default();
        let mut mistakes = Vec::new();
        for (name, value) in policy.annotations() {
            let duration = |mistakes: &mut Vec<AnnotationError>| match Ttl::parse(value) {
                Ok(ttl) if ttl.seconds() > 0 => Some(ttl),
                Ok(_) => {
                    mistakes.push((format!("`@{name}` must be longer than 0 s"), None));
                    None
                }
                Err(error) => {
                    mistakes.push((format!("`@{name}`: {error}"), None));
                    None
                }
            };
            match name {
                "lifetime" => effect.lifetime = duration(&mut mistakes),
                "max_age" => effect.max_age = duration(&mut mistakes),
                "acr" => {
                    let known = names.map(|names| &names.classes);
                    mistakes.extend(check_known("acr", value, known, "class of a login"));
                    effect.acr = Some(value.to_owned());
                }
                "drop" => {
                    let known = names.map(|names| &names.scopes);
                    for scope in value.split(' ') {
                        mistakes.extend(check_known("drop", scope, known, "scope"));
                        effect.dropped.insert(scope.to_owned());
                    }
                }
                "id" | "note" => {}
                other => {
                    let hint = meant(other, &ANNOTATIONS);
                    mistakes.push((format!("`@{other}` is not an annotation of conditions"), hint));
                }
            }
        }
        (effect, mistakes)
    }
}

/// Returns the mistake if `value` is not in `known`.
fn check_known(
    annotation: &str,
    value: &str,
    known: Option<&BTreeSet<String>>,
    what: &str,
) -> Option<AnnotationError> {
    let known = known?;
    if known.contains(value) {
        return None;
    }
    let known: Vec<&str> = known.iter().map(String::as_str).collect();
    let message = format!("`@{annotation}`: `{value}` is not a {what} in this region");
    Some((message, meant(value, &known)))
}
