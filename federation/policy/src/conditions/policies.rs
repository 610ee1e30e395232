//! The policies of a region, parsed and checked once, and their evaluation.

use std::{collections::BTreeSet, fmt};

use cedar_policy::{
    ActionConstraint, AuthorizationError, Authorizer, Effect as CedarEffect, Entities,
    EvaluationError, Policy, PolicyId, PolicySet, PrincipalConstraint, Request, ResourceConstraint,
    ValidationMode, Validator,
};
use exequatur_core::time::UnixTime;
use exequatur_verify::jose::sha256;
use miette::Diagnostic;
use serde_json::Value;

use super::{
    CallerAddress, Effect, Facts, Vocabulary,
    effect::Mistake,
    facts::{Names, ReadFacts},
    quick::any_of,
    reads::Reads,
    results::Results,
};
use crate::config::is_name;

/// The maximum depth of an expression. A deeper one could exhaust the stack.
const DEPTH_MAX: usize = 64;
/// The maximum number of policies of a region. Each costs time in every request.
const POLICIES_MAX: usize = 200;

/// The conditions of a region.
#[derive(Clone, Default)]
pub struct Conditions {
    policies: Vec<ConditionPolicy>,
    evaluation: Option<Evaluation>,
    vocabulary: Vocabulary,
    digest: [u8; 32],
}

/// A policy of a condition.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ConditionPolicy {
    /// The id of the `[[condition]]` and that of the policy, as in `office/night`.
    pub name: String,
    /// The effect on requests to which the policy applies.
    pub effect: Effect,
    /// The text of the policy.
    pub text: String,
}

/// The reason why a request cannot be judged. It contains names of the configuration, and no value
/// of a request.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("the policy `{policy}` cannot be evaluated: {reason}")]
pub struct NotEvaluated {
    policy: String,
    reason: String,
}

/// The text of the policies of one `[[condition]]`.
pub(crate) struct Source {
    /// The id of the condition.
    pub(crate) id: String,
    /// The policies.
    pub(crate) text: String,
}

/// A mistake in the policies of a condition.
#[derive(Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Finding {
    /// The position of the source.
    pub(crate) source: usize,
    /// The line in the policies, from 1, if it is known.
    pub(crate) line: Option<usize>,
    /// True if the policy can be used.
    pub(crate) is_warning: bool,
    pub(crate) message: String,
    /// A suggestion how to solve the problem.
    pub(crate) hint: Option<String>,
}

/// The parts that an evaluation needs.
#[derive(Clone)]
struct Evaluation {
    names: Names,
    reads: Reads,
    all: PolicySet,
    /// A policy that applies if any of the others does.
    any: Option<PolicySet>,
    results: Results,
}

/// Collects parsed policies and findings.
#[derive(Default)]
struct Compiler {
    policies: Vec<(ConditionPolicy, Policy)>,
    findings: BTreeSet<Finding>,
}

impl Conditions {
    /// Parses the policies of all conditions. With `checks_names`, also checks them against the
    /// names of the configuration, which requires that the rest of the file has no errors.
    pub(crate) fn compile(
        sources: &[Source],
        vocabulary: Vocabulary,
        checks_names: bool,
    ) -> (Self, BTreeSet<Finding>) {
        let names = checks_names.then_some(&vocabulary);
        let mut compiler = Compiler::default();
        for (at, source) in sources.iter().enumerate() {
            compiler.parse(at, source, names);
        }
        let Compiler { policies, mut findings } = compiler;
        let (policies, parsed): (Vec<ConditionPolicy>, Vec<Policy>) = policies.into_iter().unzip();
        let evaluation = if policies.is_empty() { None } else { Evaluation::new(parsed) };
        if evaluation.is_none() && !policies.is_empty() {
            // The names of policies are unique, so this does not occur.
            findings.insert(Finding::error(0, None, "the policies cannot be combined".to_owned()));
        }
        if let (Some(evaluation), Some(names)) = (&evaluation, names) {
            check(&evaluation.all, names, sources, &mut findings);
        }
        let texts = sources.iter().flat_map(|source| [&source.id, &source.text]);
        let digest = sha256(&texts.flat_map(|text| sha256(text.as_bytes())).collect::<Vec<u8>>());
        (Self { policies, evaluation, vocabulary, digest }, findings)
    }

    /// Returns the policies that apply to a request, in the order of the configuration.
    ///
    /// # Errors
    /// A policy cannot be evaluated: it reads an attribute that the request does not have, or
    /// computes a number that is too large.
    pub fn applying(&self, facts: &Facts<'_>) -> Result<Vec<&ConditionPolicy>, NotEvaluated> {
        let Some(evaluation) = &self.evaluation else { return Ok(Vec::new()) };
        let evaluated = || self.evaluate(evaluation, facts);
        let applying = match ReadFacts::new(facts, &evaluation.reads).digest() {
            Some(digest) => evaluation.results.of(digest, evaluated),
            None => evaluated(),
        };
        Ok(applying?.into_iter().filter_map(|at| self.policies.get(at)).collect())
    }

    /// Returns the positions of the policies that apply.
    fn evaluate(
        &self,
        evaluation: &Evaluation,
        facts: &Facts<'_>,
    ) -> Result<Vec<usize>, NotEvaluated> {
        let Evaluation { names, reads, all, any, .. } = evaluation;
        let request =
            |reads: &Reads| names.request(&ReadFacts::new(facts, reads), &self.vocabulary);
        let (request, entities) = request(reads).ok_or_else(|| {
            let is_cause = |policy: &&ConditionPolicy| {
                let reads = evaluation.reads_of(policy);
                reads.is_none_or(|reads| request(&reads).is_none())
            };
            let cause = self.policies.iter().find(is_cause);
            NotEvaluated {
                policy: cause.map(|policy| policy.name.clone()).unwrap_or_default(),
                reason: "a claim that it reads has another type than its rule says".to_owned(),
            }
        })?;
        if let Some(any) = any
            && evaluate(any, &request, &entities).is_ok_and(|applying| applying.is_empty())
        {
            return Ok(Vec::new());
        }
        let applying = evaluate(all, &request, &entities)?;
        let policies = self.policies.iter().enumerate();
        Ok(policies.filter(|(_, it)| applying.contains(&it.name)).map(|(at, _)| at).collect())
    }

    /// Returns the SHA-256 digest of the texts, also of those in files of their own.
    pub(crate) const fn digest(&self) -> &[u8; 32] {
        &self.digest
    }

    /// Returns whether there are no policies.
    #[must_use]
    pub const fn is_empty(&self) -> bool {
        self.policies.is_empty()
    }

    /// Returns all policies, in the order of the configuration.
    #[must_use]
    pub fn policies(&self) -> &[ConditionPolicy] {
        &self.policies
    }

    /// Returns whether a policy reads an attribute of the subject or a member of the context.
    #[must_use]
    pub fn read(&self, name: &str) -> bool {
        self.evaluation.as_ref().is_some_and(|evaluation| evaluation.reads.contains(name))
    }

    /// Describes what the policies read of the facts that can differ between two requests with the
    /// same token. If the texts are equal, the policies decide both requests alike. A text can
    /// contain the caller's address, so only a digest of it may be stored.
    #[must_use]
    pub fn situation(
        &self,
        now: UnixTime,
        network: Option<CallerAddress>,
        view_age: Option<u64>,
    ) -> String {
        let Some(Evaluation { reads, .. }) = &self.evaluation else { return String::new() };
        let limits_age = self.policies.iter().any(|policy| policy.effect.max_age.is_some());
        let constant =
            if limits_age || reads.has_login_age() { Some(1) } else { reads.time_step() };
        let time = constant.map(|seconds| now.seconds() / seconds);
        let network = network.filter(|_| reads.contains("network")).map(|address| address.0);
        let view_age = view_age.filter(|_| reads.contains("view_age"));
        format!("{time:?} {network:?} {view_age:?}")
    }

    /// Returns the policies that need only these facts, and the names of the others. A policy that
    /// requires a stronger or newer login needs `authentication`.
    #[must_use]
    pub fn reading_only(&self, facts: &[&str]) -> (Self, Vec<String>) {
        let Some(evaluation) = &self.evaluation else { return (self.clone(), Vec::new()) };
        let (mut kept, mut parsed, mut skipped) = (Vec::new(), Vec::new(), Vec::new());
        for policy in &self.policies {
            let found = evaluation.all.policy(&PolicyId::new(&policy.name));
            let reads = evaluation.reads_of(policy);
            let Effect { acr, max_age, .. } = &policy.effect;
            let is_of_login = acr.is_some() || max_age.is_some();
            let is_known = reads.is_some_and(|reads| reads.is_within(facts))
                && (!is_of_login || facts.contains(&"authentication"));
            match found.filter(|_| is_known) {
                Some(found) => {
                    kept.push(policy.clone());
                    parsed.push(found.clone());
                }
                None => skipped.push(policy.name.clone()),
            }
        }
        let evaluation = if parsed.is_empty() { None } else { Evaluation::new(parsed) };
        (Self { policies: kept, evaluation, ..self.clone() }, skipped)
    }

    /// Returns the schema of the region's policies in Cedar's syntax, for editors and other tools.
    ///
    /// # Errors
    /// A name of the configuration has no form in Cedar's syntax.
    pub fn schema(&self) -> Result<String, String> {
        self.vocabulary.to_cedar()
    }
}

impl fmt::Debug for Conditions {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_list().entries(self.policies.iter().map(|policy| &policy.name)).finish()
    }
}

impl Evaluation {
    fn new(policies: Vec<Policy>) -> Option<Self> {
        let forms: Option<Vec<Value>> =
            policies.iter().map(|policy| policy.to_json().ok()).collect();
        let forms = forms?;
        let mut reads = Reads::default();
        forms.iter().for_each(|form| reads.add(form));
        let all = PolicySet::from_policies(policies).ok()?;
        Some(Self {
            names: Names::new()?,
            reads,
            all,
            any: any_of(&forms),
            results: Results::default(),
        })
    }

    /// Returns what one of the policies reads.
    fn reads_of(&self, policy: &ConditionPolicy) -> Option<Reads> {
        let form = self.all.policy(&PolicyId::new(&policy.name))?.to_json().ok()?;
        let mut reads = Reads::default();
        reads.add(&form);
        Some(reads)
    }
}

/// Returns the names of the policies that apply.
fn evaluate(
    policies: &PolicySet,
    request: &Request,
    entities: &Entities,
) -> Result<BTreeSet<String>, NotEvaluated> {
    let response = Authorizer::new().is_authorized(request, policies, entities);
    let diagnostics = response.diagnostics();
    let name = |id: &PolicyId| {
        let name: &str = id.as_ref();
        name.to_owned()
    };
    let fault = |error: &AuthorizationError| {
        let AuthorizationError::PolicyEvaluationError(error) = error;
        NotEvaluated { policy: name(error.policy_id()), reason: reason(error.inner()) }
    };
    // Policies are evaluated in any order, but the same request must have the same result.
    if let Some(first) = diagnostics.errors().map(fault).min_by(|a, b| a.policy.cmp(&b.policy)) {
        return Err(first);
    }
    Ok(diagnostics.reason().map(name).collect())
}

/// Describes an error without values of the request, which some of Cedar's messages contain.
fn reason(error: &EvaluationError) -> String {
    let is_absent = matches!(
        error,
        EvaluationError::EntityAttrDoesNotExist(_) | EvaluationError::RecordAttrDoesNotExist(_)
    );
    if is_absent {
        format!("{error}; test for it with `has`, if it may be missing")
    } else if matches!(error, EvaluationError::IntegerOverflow(_)) {
        "a number is too large".to_owned()
    } else {
        "an expression has no value".to_owned()
    }
}

impl Compiler {
    /// Parses the policies of one condition.
    fn parse(&mut self, at: usize, source: &Source, names: Option<&Vocabulary>) {
        let parsed = match PolicySet::from_str_with_depth_limit(&source.text, DEPTH_MAX) {
            Ok(parsed) => parsed,
            Err(errors) => {
                let found = errors.iter().map(|error| Finding::of(at, source, error, false));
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
        let line = line_of(&source.text, source.text.find(&text));
        let mut mistake = |(message, hint): Mistake| {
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
        if self.policies.len() == POLICIES_MAX {
            let message = format!("a region can have at most {POLICIES_MAX} policies");
            self.findings.insert(Finding::error(at, line, message));
            return;
        }
        if refuses_all {
            let message = format!("`{name}` refuses every request");
            let finding = Finding { is_warning: true, ..Finding::error(at, line, message) };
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
    let mut add = |policy: &PolicyId, error: &dyn Diagnostic, is_warning| {
        let name: &str = policy.as_ref();
        let id = name.split('/').next().unwrap_or_default();
        let found = sources.iter().enumerate().find(|(_, source)| source.id == id);
        findings.extend(found.map(|(at, source)| Finding::of(at, source, error, is_warning)));
    };
    result.validation_errors().for_each(|error| add(error.policy_id(), error, false));
    result.validation_warnings().for_each(|warning| add(warning.policy_id(), warning, true));
}

impl Finding {
    const fn error(source: usize, line: Option<usize>, message: String) -> Self {
        Self { source, line, is_warning: false, message, hint: None }
    }

    /// Converts an error of Cedar.
    fn of(at: usize, source: &Source, error: &dyn Diagnostic, is_warning: bool) -> Self {
        let label = error.labels().and_then(|mut labels| labels.next());
        let line = line_of(&source.text, label.map(|label| label.offset()));
        let hint = error.help().map(|help| help.to_string());
        Self { source: at, line, is_warning, message: error.to_string(), hint }
    }
}

/// Returns the line of a byte, from 1.
fn line_of(text: &str, byte: Option<usize>) -> Option<usize> {
    let before = text.as_bytes().get(..byte?)?;
    Some(before.iter().filter(|byte| **byte == b'\n').count() + 1)
}
