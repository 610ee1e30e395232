//! Refuses every condition. A program without the Cargo feature `conditions` uses this module.

use super::{
    ConditionPolicy, Facts, Finding, NotEvaluated, Source, Vocabulary, policies::Compiled,
    reads::Reads,
};

const ABSENT: &str = "conditions are not part of this build of the program";
const HINT: &str = "use a package, or build the program with `cargo install --path node`";

/// No value has this type, so no policy is ever evaluated.
#[derive(Clone)]
pub(super) enum Evaluation {}

impl Evaluation {
    pub(super) const fn only(&self, _: &[ConditionPolicy]) -> Option<Self> {
        match *self {}
    }

    pub(super) const fn applying(
        &self,
        _: &[ConditionPolicy],
        _: &Vocabulary,
        _: &Facts<'_>,
    ) -> Result<Vec<usize>, NotEvaluated> {
        match *self {}
    }

    pub(super) const fn reads(&self) -> &Reads {
        match *self {}
    }

    pub(super) const fn reads_of(&self, _: &ConditionPolicy) -> Option<Reads> {
        match *self {}
    }
}

/// Returns an error for each condition.
pub(super) fn compile(sources: &[Source], _: Option<&Vocabulary>) -> Compiled {
    let refused =
        |at| Finding { hint: Some(HINT.to_owned()), ..Finding::error(at, None, ABSENT.to_owned()) };
    let findings = (0..sources.len()).map(refused).collect();
    Compiled { policies: Vec::new(), evaluation: None, findings }
}

pub(super) fn schema(_: &Vocabulary) -> Result<String, String> {
    Err(format!("{ABSENT}: {HINT}"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_condition_is_an_error() {
        let text = "forbid (principal, action, resource) when { context.view_age > 5 };";
        let sources = ["a", "b"].map(|id| Source { id: id.to_owned(), text: text.to_owned() });
        let Compiled { findings, .. } = compile(&sources, None);
        let found: Vec<_> = findings.iter().map(|it| (it.source, it.is_warning)).collect();
        assert_eq!(found, [(0, false), (1, false)]);
        assert!(compile(&[], None).findings.is_empty());
    }
}
