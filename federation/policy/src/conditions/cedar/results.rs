//! Remembers which policies apply to which facts.
//!
//! An evaluation costs at least an eighth of an exchange. Policies read coarse facts, such as roles,
//! the hour and the address of a gateway, so most requests have the facts of an earlier one.

use std::{
    collections::BTreeMap,
    sync::{Arc, Mutex, MutexGuard, PoisonError},
};

/// The maximum number of results. All are dropped when there are more.
const RESULTS_MAX: usize = 4_096;

/// The positions of the policies that apply, by the digest of the facts.
type Table = BTreeMap<[u8; 32], Vec<usize>>;

/// The results of one set of policies.
#[derive(Clone, Default)]
pub(super) struct Results(Arc<Mutex<Table>>);

impl Results {
    /// Returns the result for the facts with this digest. Calls `evaluate` if it is not known.
    /// Errors are not remembered.
    pub(super) fn get_or_evaluate<E>(
        &self,
        digest: [u8; 32],
        evaluate: impl FnOnce() -> Result<Vec<usize>, E>,
    ) -> Result<Vec<usize>, E> {
        if let Some(known) = self.table().get(&digest) {
            return Ok(known.clone());
        }
        let applying = evaluate()?;
        let mut table = self.table();
        if table.len() >= RESULTS_MAX {
            table.clear();
        }
        table.insert(digest, applying.clone());
        Ok(applying)
    }

    fn table(&self) -> MutexGuard<'_, Table> {
        // Each entry is complete, whatever happened to another thread.
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

#[cfg(test)]
mod tests {
    use exequatur_verify::jose::sha256;

    use super::*;

    #[test]
    fn results_are_remembered_up_to_a_limit_and_errors_are_not() {
        let results = Results::default();
        let of =
            |facts: usize, result| results.get_or_evaluate(sha256(&facts.to_be_bytes()), || result);
        assert_eq!(of(0, Err("first")), Err("first"));
        assert_eq!(of(0, Ok(vec![1])), Ok(vec![1]));
        assert_eq!(of(0, Err("not evaluated")), Ok(vec![1]));
        (1..=RESULTS_MAX).for_each(|facts| assert_eq!(of(facts, Ok(vec![2])), Ok(vec![2])));
        assert_eq!(results.table().len(), 1);
    }
}
