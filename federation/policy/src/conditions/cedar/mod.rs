//! Evaluates policies with the crate `cedar-policy`. No other module uses that crate.

mod annotations;
mod compile;
mod guard;
mod request;
mod results;
mod schema;

use std::collections::BTreeSet;

use cedar_policy::{AuthorizationError, Authorizer, EvaluationError, Policy, PolicyId, PolicySet};
use serde_json::Value;

use super::{ConditionError, ConditionPolicy, Facts, Vocabulary, reads::Reads};
use guard::guard_all;
use request::{CedarRequest, Names, ReadFacts};
use results::Results;

pub(super) use compile::compile;

/// The parts that an evaluation needs.
#[derive(Clone)]
pub(super) struct Evaluation {
    names: Names,
    reads: Reads,
    /// What each policy reads by itself, in the order of the policies.
    pub(super) own_reads: Vec<Reads>,
    all: PolicySet,
    /// The policies for requests with unreadable facts.
    guarded: PolicySet,
    results: Results,
}

impl Evaluation {
    /// Returns `None` if there are no policies.
    fn new(policies: Vec<Policy>) -> Option<Self> {
        if policies.is_empty() {
            return None;
        }
        let forms: Option<Vec<Value>> =
            policies.iter().map(|policy| policy.to_json().ok()).collect();
        let forms = forms?;
        let mut reads = Reads::default();
        forms.iter().for_each(|form| reads.add(form));
        let own_reads = forms.iter().map(|form| {
            let mut own = Reads::default();
            own.add(form);
            own
        });
        let own_reads = own_reads.collect();
        let guarded = guard_all(policies.iter().map(Policy::id).zip(&forms))?;
        let all = PolicySet::from_policies(policies).ok()?;
        let results = Results::default();
        Some(Self { names: Names::new()?, reads, own_reads, all, guarded, results })
    }

    /// Returns the positions of the policies that apply.
    pub(super) fn applying(
        &self,
        policies: &[ConditionPolicy],
        vocabulary: &Vocabulary,
        facts: &Facts<'_>,
    ) -> Result<Vec<usize>, ConditionError> {
        let evaluated = || self.evaluate(policies, vocabulary, facts);
        match ReadFacts::new(facts, &self.reads).digest() {
            Some(digest) => self.results.get_or_evaluate(digest, evaluated),
            None => evaluated(),
        }
    }

    fn evaluate(
        &self,
        policies: &[ConditionPolicy],
        vocabulary: &Vocabulary,
        facts: &Facts<'_>,
    ) -> Result<Vec<usize>, ConditionError> {
        let Self { names, reads, all, guarded, .. } = self;
        let request = names.request(&ReadFacts::new(facts, reads), vocabulary);
        let request = request.ok_or_else(|| ConditionError {
            policy: policies.first().map(|policy| policy.name.clone()).unwrap_or_default(),
            reason: "the request has no form in Cedar".to_owned(),
            unreadable: None,
        })?;
        let set = if request.unreadable.is_empty() { all } else { guarded };
        let applying = evaluate(set, &request)?;
        let policies = policies.iter().enumerate();
        Ok(policies
            .filter(|(_, policy)| applying.contains(&policy.name))
            .map(|(at, _)| at)
            .collect())
    }

    /// Returns what the policies read.
    pub(super) const fn reads(&self) -> &Reads {
        &self.reads
    }
}

/// Returns the names of the policies that apply.
fn evaluate(
    policies: &PolicySet,
    request: &CedarRequest<'_>,
) -> Result<BTreeSet<String>, ConditionError> {
    let response = Authorizer::new().is_authorized(&request.request, policies, &request.entities);
    let diagnostics = response.diagnostics();
    let name = |id: &PolicyId| {
        let name: &str = id.as_ref();
        name.to_owned()
    };
    // Cedar skips a policy that fails. A skipped `forbid` would permit the request, so every error
    // refuses it.
    let fault = |error: &AuthorizationError| {
        let AuthorizationError::PolicyEvaluationError(error) = error;
        let (reason, unreadable) = reason(error.inner(), request);
        ConditionError { policy: name(error.policy_id()), reason, unreadable }
    };
    // Policies are evaluated in any order, but the same request must have the same result.
    if let Some(first) = diagnostics.errors().map(fault).min_by(|a, b| a.policy.cmp(&b.policy)) {
        return Err(first);
    }
    Ok(diagnostics.reason().map(name).collect())
}

/// Describes an error without values of the request, which some of Cedar's messages contain. Also
/// returns the name of the unreadable claim that caused it.
fn reason(error: &EvaluationError, request: &CedarRequest<'_>) -> (String, Option<String>) {
    let is_absent = matches!(
        error,
        EvaluationError::EntityAttrDoesNotExist(_) | EvaluationError::RecordAttrDoesNotExist(_)
    );
    if matches!(error, EvaluationError::IntegerOverflow(_)) {
        return ("a number is too large".to_owned(), None);
    } else if !is_absent {
        return ("an expression has no value".to_owned(), None);
    }
    // Cedar names the attribute only in its message.
    let message = error.to_string();
    let is_named = |attribute: &str| message.ends_with(&format!("`{attribute}`"));
    match request.unreadable.iter().find(|(attribute, _)| is_named(attribute)) {
        Some((_, claim)) => {
            let reason = format!("it reads `{claim}`, whose value is too large or of another type");
            (reason, Some((*claim).to_owned()))
        }
        None => (format!("{message}; test for it with `has`, if it may be missing"), None),
    }
}

/// Returns the schema in Cedar's own syntax.
pub(super) fn schema(vocabulary: &Vocabulary) -> Result<String, String> {
    vocabulary.to_cedar()
}
