//! The flows that a change of the configuration adds and ends.

use std::collections::BTreeSet;

use super::flow::Flow;

/// The difference between the flows of two configurations.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct FlowChange<'f> {
    /// The flows that only the later one has.
    pub added: Vec<&'f Flow>,
    /// The flows that only the earlier one has.
    pub ended: Vec<&'f Flow>,
}

impl<'f> FlowChange<'f> {
    /// Compares flows by their [keys](Flow::key). Of several flows with one key, it lists the first.
    #[must_use]
    pub fn between(old: &'f [Flow], new: &'f [Flow]) -> Self {
        Self { added: beyond(new, old), ended: beyond(old, new) }
    }
}

fn beyond<'f>(flows: &'f [Flow], others: &'f [Flow]) -> Vec<&'f Flow> {
    let mut known: BTreeSet<_> = others.iter().map(Flow::key).collect();
    flows.iter().filter(|flow| known.insert(flow.key())).collect()
}
