//! The policies of a region, parsed and checked once, and their evaluation.

use std::{collections::BTreeSet, fmt};

use exequatur_core::time::UnixTime;

use super::{
    CallerAddress, Effect, Facts, FleetingFact, Vocabulary,
    cedar::{self, Evaluation},
    reads::Reads,
};

/// The conditions of a region.
#[derive(Clone, Default)]
pub struct Conditions {
    policies: Vec<ConditionPolicy>,
    evaluation: Option<Evaluation>,
    vocabulary: Vocabulary,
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
pub struct ConditionError {
    pub(super) policy: String,
    pub(super) reason: String,
    /// The name of the unreadable claim that the policy reads, if that is the reason.
    pub unreadable: Option<String>,
}

/// The text of the policies of one `[[condition]]`.
pub(crate) struct Source {
    /// The id of the condition.
    pub(crate) id: String,
    /// The policies.
    pub(crate) text: String,
}

/// What a [`Finding`] means for its policy.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Weight {
    /// It cannot be used.
    Error,
    /// It can be evaluated, but never applies, as with a misspelt name after `has`.
    Void,
    /// It can be used.
    Warning,
}

/// A mistake in the policies of a condition.
#[derive(Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Finding {
    /// The position of the source.
    pub(crate) source: usize,
    /// The line in the policies, from 1, if it is known.
    pub(crate) line: Option<usize>,
    pub(crate) weight: Weight,
    pub(crate) message: String,
    /// A suggestion how to solve the problem.
    pub(crate) hint: Option<String>,
}

/// The result of parsing and checking the policies of all conditions.
pub(super) struct CompiledConditions {
    pub(super) policies: Vec<ConditionPolicy>,
    /// `None` if there are no policies.
    pub(super) evaluation: Option<Evaluation>,
    pub(super) findings: BTreeSet<Finding>,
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
        let CompiledConditions { policies, evaluation, findings } = cedar::compile(sources, names);
        (Self { policies, evaluation, vocabulary }, findings)
    }

    /// Returns the policies that apply to a request, in the order of the configuration.
    ///
    /// # Errors
    /// A policy cannot be evaluated: it reads an attribute that the request does not have,
    /// reads or tests for an unreadable claim, or computes a number that is too large.
    pub fn applying(&self, facts: &Facts<'_>) -> Result<Vec<&ConditionPolicy>, ConditionError> {
        let Some(evaluation) = &self.evaluation else { return Ok(Vec::new()) };
        let applying = evaluation.applying(&self.policies, &self.vocabulary, facts)?;
        Ok(applying.into_iter().filter_map(|at| self.policies.get(at)).collect())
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
        self.evaluation.as_ref().is_some_and(|evaluation| evaluation.reads().contains(name))
    }

    /// Describes what the policies read of the facts that can differ between two requests with the
    /// same token, apart from the time. If the texts are equal, the policies decide both requests alike,
    /// until [`Self::constant_until`] or [`Self::next_age_limit`] is reached. A text can contain the
    /// caller's address, so only a digest of it may be stored.
    #[must_use]
    pub fn situation(&self, network: Option<CallerAddress>, view_age: Option<u64>) -> String {
        let Some(reads) = self.evaluation.as_ref().map(Evaluation::reads) else {
            return String::new();
        };
        let network = network.filter(|_| reads.contains("network")).map(|address| address.0);
        let view_age = view_age.filter(|_| reads.contains("view_age"));
        format!("{network:?} {view_age:?}")
    }

    /// Returns the first time after `now` at which the policies see another time, such as the next full
    /// hour. Returns `None` if they do not read it. The limits of a login's age, which differ between users,
    /// are not included: see [`Self::next_age_limit`] and [`Effect::max_age`].
    #[must_use]
    pub fn constant_until(&self, now: UnixTime) -> Option<UnixTime> {
        let step = self.evaluation.as_ref()?.reads().constant_seconds()?;
        let start = now.seconds() - now.seconds() % step;
        Some(UnixTime::from_seconds(start.saturating_add(step)))
    }

    /// Returns the next age of a login, in seconds, at which a policy that compares it with a number can
    /// get another result.
    #[must_use]
    pub fn next_age_limit(&self, age: u64) -> Option<u64> {
        self.evaluation.as_ref()?.reads().next_age_limit(age)
    }

    /// Returns the policies that read a fleeting fact, each with that fact.
    pub(crate) fn fleeting(&self) -> impl Iterator<Item = (&ConditionPolicy, FleetingFact)> {
        self.with_reads().filter_map(|(policy, reads)| Some((policy, reads.fleeting_fact()?)))
    }

    /// Returns the texts of the policies that read a claim, and that change a token instead of refusing it.
    pub(crate) fn changing_tokens_by(&self, claim: &str) -> BTreeSet<&str> {
        let changes = |effect: &Effect| effect.lifetime.is_some() || !effect.dropped.is_empty();
        let found = self
            .with_reads()
            .filter(|(policy, reads)| changes(&policy.effect) && reads.contains(claim));
        found.map(|(policy, _)| policy.text.as_str()).collect()
    }

    fn with_reads(&self) -> impl Iterator<Item = (&ConditionPolicy, &Reads)> {
        self.policies
            .iter()
            .zip(self.evaluation.iter().flat_map(|evaluation| &evaluation.own_reads))
    }

    /// Returns the schema of the region's policies in Cedar's syntax, for editors and other tools.
    ///
    /// # Errors
    /// A name of the configuration has no form in Cedar's syntax.
    pub fn schema(&self) -> Result<String, String> {
        cedar::schema(&self.vocabulary)
    }
}

impl fmt::Debug for Conditions {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_list().entries(self.policies.iter().map(|policy| &policy.name)).finish()
    }
}

impl Finding {
    pub(super) const fn error(source: usize, line: Option<usize>, message: String) -> Self {
        Self { source, line, weight: Weight::Error, message, hint: None }
    }
}
