//! Decides whether the cached tokens of one state are still those that the next one would issue.
//!
//! A node builds its state again after each `apply`, and after each change of approvals or of another region's
//! copy. If each of these emptied the cache, all users of a gateway would need a new token at the same moment.

use exequatur_control::Trial;

use super::Facade;

impl Facade {
    /// Returns whether the tokens that `earlier` has cached may still be used. That is so if nothing that
    /// decides about a token has changed, except that there may be more clients and resources.
    pub(crate) fn keeps_tokens_of(&self, earlier: &Self) -> bool {
        self.pairwise.is_same_as(&earlier.pairwise)
            && self.seal == earlier.seal
            // A stand-in's own file says where it gets the keys of providers, so the policy does not.
            && self.keys.has_sources_of(&earlier.keys)
            && is_same_trial(self.trial.as_deref(), earlier.trial.as_deref())
            && self.policy.only_adds_to(&earlier.policy)
    }
}

/// Returns whether the same subjects get the same candidate. A shadow counts too, because it sees only the
/// requests that cause an exchange.
fn is_same_trial(trial: Option<&Trial>, earlier: Option<&Trial>) -> bool {
    match (trial, earlier) {
        (None, None) => true,
        // The version selects the subjects of the share, and a new resource can change it.
        (Some(trial), Some(earlier)) => {
            trial.share == earlier.share
                && trial.version == earlier.version
                && trial.candidate.only_adds_to(&earlier.candidate)
        }
        (Some(_), None) | (None, Some(_)) => false,
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use exequatur_exchange::seal::{DigestKey, ReaderKey, Versions};
    use exequatur_policy::subject::PairwiseKey;
    use exequatur_providers::{KeyAges, KeySets};

    use super::*;
    use crate::facade::tests::lab::{Lab, files, policy};

    #[tokio::test]
    async fn tokens_are_kept_while_the_trial_stays_the_same() {
        let mut lab = Lab::start().await;
        let candidate = |hour: u8| {
            let text = format!(
                "forbid (principal, action, resource) when {{ context.time.hour == {hour} }};"
            );
            files().append(&format!("[[condition]]\nid = 'c'\npolicies = '{text}'\n")).policy()
        };
        let [first, second] = [1, 2].map(candidate);
        let in_force = policy();
        lab.install(in_force.clone(), None);
        for (what, next, trial, expected) in [
            ("no change", &in_force, None, true),
            ("a shadow", &in_force, Some((first.clone(), 0)), false),
            ("a share", &in_force, Some((first.clone(), 500)), false),
            ("the same share", &in_force, Some((first.clone(), 500)), true),
            ("another candidate", &in_force, Some((second, 500)), false),
            ("the end of the trial", &in_force, None, false),
            ("other rules", &first, None, false),
        ] {
            let earlier = Arc::clone(&lab.facade);
            lab.install(next.clone(), trial);
            assert_eq!(lab.facade.keeps_tokens_of(&earlier), expected, "{what}");
        }
    }

    #[tokio::test]
    async fn tokens_are_not_kept_under_other_keys() {
        const OTHER: [u8; 32] = [201; 32];
        let changes: [fn(&mut Facade); 5] = [
            |facade| facade.pairwise = PairwiseKey::new(&OTHER),
            |facade| facade.seal.digest = Versions::only(DigestKey::new(&OTHER)),
            |facade| facade.seal.own = Versions::only(ReaderKey::new(&OTHER)),
            |facade| {
                facade.seal.from.insert(facade.seal.region, Versions::only(ReaderKey::new(&OTHER)));
            },
            |facade| {
                let clock = Arc::clone(&facade.shared.clock);
                facade.keys = Arc::new(KeySets::new([], KeyAges::STANDARD, clock).unwrap());
            },
        ];
        let mut lab = Lab::start().await;
        let in_force = policy();
        lab.install(in_force.clone(), None);
        let earlier = Arc::clone(&lab.facade);
        for (at, change) in changes.into_iter().enumerate() {
            lab.install(in_force.clone(), None);
            assert!(lab.facade.keeps_tokens_of(&earlier), "{at}");
            change(lab.facade_mut());
            assert!(!lab.facade.keeps_tokens_of(&earlier), "{at}");
        }
    }
}
