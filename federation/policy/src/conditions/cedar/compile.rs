//! Parses and checks policies.

use std::collections::BTreeSet;

use cedar_policy::{
    ActionConstraint, Effect as CedarEffect, Policy, PolicyId, PolicySet, PrincipalConstraint,
    ResourceConstraint, ValidationMode, ValidationWarning, Validator,
};
use miette::Diagnostic;

use super::{Evaluation, annotations::AnnotationError, guard, request::Names};
use crate::{
    conditions::{
        ConditionPolicy, Effect, Finding, Source, Vocabulary, Weight, policies::CompiledConditions,
    },
    naming::is_name,
};

/// The maximum depth of an expression. A deeper one could exhaust the stack.
const DEPTH_MAX: usize = 64;
/// The maximum number of policies of a region. Each costs time in every request.
const POLICIES_MAX: usize = 200;
/// The number of errors after which no more are collected. Each costs a search of the text for its line.
const ERRORS_MAX: usize = 10;

/// Collects parsed policies and findings.
#[derive(Default)]
struct Compiler {
    policies: Vec<(ConditionPolicy, Policy)>,
    findings: BTreeSet<Finding>,
}

/// Parses the policies of all conditions. With `names`, also checks the names in them.
pub(in crate::conditions) fn compile(
    sources: &[Source],
    names: Option<&Vocabulary>,
) -> CompiledConditions {
    let mut compiler = Compiler::default();
    for (at, source) in sources.iter().enumerate() {
        if compiler.is_full() {
            break;
        }
        compiler.parse(at, source, names);
    }
    let Compiler { policies, mut findings } = compiler;
    let (policies, parsed): (Vec<ConditionPolicy>, Vec<Policy>) = policies.into_iter().unzip();
    let evaluation = Evaluation::new(parsed);
    if evaluation.is_none() && !policies.is_empty() {
        // The names of policies are unique, so this does not occur.
        findings.insert(Finding::error(0, None, "the policies cannot be combined".to_owned()));
    }
    if let (Some(evaluation), Some(names)) = (&evaluation, names) {
        check(&evaluation.all, names, sources, &mut findings);
    }
    CompiledConditions { policies, evaluation, findings }
}

impl Compiler {
    fn is_full(&self) -> bool {
        self.findings.iter().filter(|finding| finding.weight == Weight::Error).count() >= ERRORS_MAX
    }

    /// Parses the policies of one condition.
    fn parse(&mut self, at: usize, source: &Source, names: Option<&Vocabulary>) {
        let parsed = match PolicySet::from_str_with_depth_limit(&source.text, DEPTH_MAX) {
            Ok(parsed) => parsed,
            Err(errors) => {
                let found = errors
                    .iter()
                    .take(ERRORS_MAX)
                    .map(|error| Finding::from_diagnostic(at, source, error, Weight::Error));
                self.findings.extend(found);
                return;
            }
        };
        if parsed.num_of_templates() > 0 {
            let message = "a condition cannot contain templates: replace `?principal` and \
                           `?resource`";
            self.findings.insert(Finding::error(at, None, message.to_owned()));
        }
        if parsed.num_of_policies() == 0 {
            let message = "the condition contains no policy".to_owned();
            self.findings.insert(Finding::error(at, None, message));
        }
        for (number, policy) in parsed.policies().enumerate() {
            if self.is_full() {
                return;
            }
            if self.policies.len() == POLICIES_MAX {
                let message = format!("a region can have at most {POLICIES_MAX} policies");
                self.findings.insert(Finding::error(at, None, message));
                return;
            }
            let own = policy.annotation("id").map(str::to_owned);
            let name = format!("{}/{}", source.id, own.unwrap_or_else(|| (number + 1).to_string()));
            self.add(at, source, names, &policy.new_id(PolicyId::new(&name)), name);
        }
    }

    fn add(
        &mut self,
        at: usize,
        source: &Source,
        names: Option<&Vocabulary>,
        policy: &Policy,
        name: String,
    ) {
        let text = policy.to_cedar().unwrap_or_default();
        let line = line_number(&source.text, source.text.find(&text));
        let mut mistake = |(message, hint): AnnotationError| {
            let message = format!("`{name}`: {message}");
            self.findings.insert(Finding { hint, ..Finding::error(at, line, message) });
        };
        if policy.effect() == CedarEffect::Permit {
            let message = "a condition can only restrict what the rules allow".to_owned();
            mistake((message, Some("write `forbid` with the opposite condition".to_owned())));
        }
        if policy.annotation("id").is_some_and(|id| !is_name(id)) {
            let hint = "use 1 to 64 letters, digits, - _ .".to_owned();
            mistake(("`@id` is not a valid name".to_owned(), Some(hint)));
        }
        if policy.entity_literals().iter().any(Names::is_subject) {
            let hint = "use the attributes of `principal`".to_owned();
            mistake(("a condition cannot name a single person".to_owned(), Some(hint)));
        }
        let (effect, mistakes) = Effect::read(policy, names);
        mistakes.into_iter().for_each(&mut mistake);
        let refuses_all = effect.refuses() && applies_always(policy);
        if self.policies.iter().any(|(known, _)| known.name == name) {
            let hint = "give each policy its own `@id`".to_owned();
            mistake(("another policy has the same name".to_owned(), Some(hint)));
            return;
        }
        if policy.to_json().is_ok_and(|form| !guard::fits(&form)) {
            let message = "a test with `has` has too long a path, or too many such tests in it";
            let hint = "test each attribute by itself, and join the tests with `&&`".to_owned();
            mistake((message.to_owned(), Some(hint)));
            return;
        }
        if refuses_all {
            let message = format!("`{name}` refuses every request");
            let finding = Finding { weight: Weight::Warning, ..Finding::error(at, line, message) };
            self.findings.insert(finding);
        }
        self.policies.push((ConditionPolicy { name, effect, text }, policy.clone()));
    }
}

/// Returns whether a policy has no condition of any kind.
fn applies_always(policy: &Policy) -> bool {
    !policy.has_non_scope_constraint()
        && policy.principal_constraint() == PrincipalConstraint::Any
        && policy.action_constraint() == ActionConstraint::Any
        && policy.resource_constraint() == ResourceConstraint::Any
}

/// Checks policies against the names of the configuration.
fn check(
    policies: &PolicySet,
    names: &Vocabulary,
    sources: &[Source],
    findings: &mut BTreeSet<Finding>,
) {
    let schema = match names.schema() {
        Ok(schema) => schema,
        Err(error) => {
            let message = format!("the configuration has a name that Cedar cannot use: {error}");
            findings.insert(Finding::error(0, None, message));
            return;
        }
    };
    let result = Validator::new(schema).validate(policies, ValidationMode::Strict);
    let mut add = |policy: &PolicyId, error: &dyn Diagnostic, weight| {
        let name: &str = policy.as_ref();
        let id = name.split('/').next().unwrap_or_default();
        let found = sources.iter().enumerate().find(|(_, source)| source.id == id);
        findings
            .extend(found.map(|(at, source)| Finding::from_diagnostic(at, source, error, weight)));
    };
    // Cedar reports in no fixed order, so the first ones are chosen by policy and place.
    let mut errors: Vec<_> = result.validation_errors().collect();
    errors.sort_by_cached_key(|error| {
        (error.policy_id().to_string(), offset(*error), error.to_string())
    });
    for error in errors.into_iter().take(ERRORS_MAX) {
        add(error.policy_id(), error, Weight::Error);
    }
    for warning in result.validation_warnings() {
        let is_void = matches!(warning, ValidationWarning::ImpossiblePolicy(_));
        add(warning.policy_id(), warning, if is_void { Weight::Void } else { Weight::Warning });
    }
}

impl Finding {
    /// Converts an error of Cedar.
    fn from_diagnostic(at: usize, source: &Source, error: &dyn Diagnostic, weight: Weight) -> Self {
        let line = line_number(&source.text, offset(error));
        let hint = error.help().map(|help| help.to_string());
        Self { source: at, line, weight, message: error.to_string(), hint }
    }
}

/// Returns the byte of the policies that an error of Cedar points to.
fn offset(error: &dyn Diagnostic) -> Option<usize> {
    error.labels()?.next().map(|label| label.offset())
}

/// Returns the line of a byte, from 1.
fn line_number(text: &str, byte: Option<usize>) -> Option<usize> {
    Some(text.get(..text.floor_char_boundary(byte?))?.matches('\n').count() + 1)
}
