//! The objections that depend on the configuration that the files are to replace.

use std::collections::BTreeSet;

use super::{
    compiled::CompiledConfig,
    diagnostic::{Diagnostic, FINDINGS_MAX, Fact},
};

impl CompiledConfig {
    /// Returns the errors that keep these files from replacing the configuration `in_force`. A command that
    /// has such a configuration refuses these in place of [`Self::objections`].
    ///
    /// At feature level 1, no file can have the lists of `[teams]`. Teams then keep what `in_force` gives
    /// them, and get no more, so that an update delays no urgent change.
    #[must_use]
    pub fn objections_to_replacing(&self, in_force: &Self, has_level_2: bool) -> Vec<Diagnostic> {
        let was_so = |fact: &Fact| in_force.precedents.facts.contains(fact);
        let unlisted = &self.precedents.unlisted;
        let of_lists: BTreeSet<&str> =
            unlisted.iter().map(|(_, found)| found.message.as_str()).collect();
        let others = self.objections.iter().filter(|found| !of_lists.contains(&*found.message));
        let unlisted = unlisted.iter().filter(|(fact, _)| has_level_2 || !was_so(fact));
        let changes = self.precedents.conditional.iter().filter(|(fact, _)| was_so(fact));
        let dependent = unlisted.chain(changes).map(|(_, found)| found).take(FINDINGS_MAX);
        others.chain(dependent).cloned().collect()
    }
}
