//! Computes how a log has grown since a head that other regions know: its new frontier, and the
//! proof that the old tree is a prefix of the new one (RFC 6962 section 2.1.2).
//!
//! Both are computed from the old frontier and the leaves after it. Older leaves are not read
//! again.

use tlog_tiles::{Error, Hash, HashReader, prove_tree, split_stored_hash_index};

use super::Frontier;

/// The result of [`Frontier::grow`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Growth {
    /// The frontier of the new tree.
    pub edge: Frontier,
    /// The consistency proof; empty if the old tree was empty or no leaf was added.
    pub proof: Vec<[u8; 32]>,
}

impl Frontier {
    /// Returns the tree with these leaves appended, and the proof that the old tree is a prefix of
    /// it.
    #[must_use]
    pub fn grow(&self, leaves: &[[u8; 32]]) -> Growth {
        let mut edge = self.clone();
        leaves.iter().for_each(|leaf| edge.push(*leaf));
        let known = KnownSubtrees { old: self, leaves };
        // An empty tree needs no proof. If the proof cannot be made, the result is empty too, and
        // verifiers reject it.
        let proof = prove_tree(edge.size(), self.size(), &known).unwrap_or_default();
        Growth { edge, proof: proof.into_iter().map(|hash| hash.0).collect() }
    }
}

/// The tree nodes that a consistency proof can need: complete subtrees at the right edge of the old
/// tree, and subtrees of the new leaves.
struct KnownSubtrees<'a> {
    old: &'a Frontier,
    leaves: &'a [[u8; 32]],
}

impl KnownSubtrees<'_> {
    fn subtree(&self, level: u8, n: u64) -> Option<[u8; 32]> {
        let width = 1_u64.checked_shl(level.into())?;
        let start = n.checked_mul(width)?;
        if start < self.old.size() {
            return self.old.peak(start, width);
        }
        let from = usize::try_from(start - self.old.size()).ok()?;
        let to = from.checked_add(usize::try_from(width).ok()?)?;
        let mut tree = Frontier::empty();
        self.leaves.get(from..to)?.iter().for_each(|leaf| tree.push(*leaf));
        Some(tree.root())
    }
}

impl HashReader for KnownSubtrees<'_> {
    fn read_hashes(&self, indexes: &[u64]) -> Result<Vec<Hash>, Error> {
        let missing = || Error::InvalidInput("a node that no proof from the old size needs".into());
        let read = |index: &u64| {
            let (level, n) = split_stored_hash_index(*index);
            self.subtree(level, n).map(Hash).ok_or_else(missing)
        };
        indexes.iter().map(read).collect()
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;
    use tlog_tiles::{check_tree, record_hash};

    use super::*;

    fn leaves(range: std::ops::Range<u64>) -> Vec<[u8; 32]> {
        range.map(|n| record_hash(&n.to_be_bytes()).0).collect()
    }

    fn tree(size: u64) -> Frontier {
        Frontier::empty().grow(&leaves(0..size)).edge
    }

    fn assert_proven(old: u64, new: u64) {
        let before = tree(old);
        let Growth { edge, proof } = before.grow(&leaves(old..new));
        assert_eq!(edge, tree(new), "{old} to {new}");
        let proof: Vec<Hash> = proof.into_iter().map(Hash).collect();
        let checked = check_tree(&proof, new, Hash(edge.root()), old, Hash(before.root()));
        assert!(checked.is_ok(), "{old} to {new}");
        // The proof must fail for any other old root.
        let other = Hash(tree(old + 1).root());
        assert!(check_tree(&proof, new, Hash(edge.root()), old, other).is_err(), "{old} to {new}");
    }

    #[test]
    fn consistency_proofs_verify_between_all_small_trees() {
        for new in 2..70 {
            (1..new).for_each(|old| assert_proven(old, new));
        }
    }

    #[test]
    fn an_empty_tree_and_one_that_did_not_grow_need_no_proof() {
        assert_eq!(Frontier::empty().grow(&leaves(0..9)).proof, [[0; 32]; 0]);
        assert_eq!(tree(9).grow(&[]), Growth { edge: tree(9), proof: Vec::new() });
    }

    proptest! {
        #[test]
        fn consistency_proof_verifies_for_arbitrary_sizes(old in 1_u64..400, more in 1_u64..400) {
            assert_proven(old, old + more);
        }
    }
}
