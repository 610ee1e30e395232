//! The invariants of every world, one per file: the property, its source, and the check. Nodes use
//! the same ids in their logs and metrics.

pub(super) mod absence;
pub(super) mod active_on_both_sides;
pub(super) mod advances;
pub(super) mod advice;
pub(super) mod anchored;
pub(super) mod announced;
pub(super) mod approved;
pub(super) mod block_holds;
pub(super) mod bridged;
pub(super) mod cut_by_owner;
pub(super) mod effective;
pub(super) mod elected;
pub(super) mod evacuated;
pub(super) mod evidence_kept;
pub(super) mod final_heads;
pub(super) mod guarantee_tried;
pub(super) mod guaranteed;
pub(super) mod ids;
pub(super) mod key_follows_window;
pub(super) mod key_in_window;
pub(super) mod keys_awaited;
pub(super) mod keys_known;
pub(super) mod known_until;
pub(super) mod later_epoch;
pub(super) mod lists;
pub(super) mod log_order;
pub(super) mod logged_out;
pub(super) mod logout_holds;
pub(super) mod newest_revision;
pub(super) mod no_false_alarm;
pub(super) mod no_gap;
pub(super) mod not_early;
pub(super) mod not_revoked;
pub(super) mod old_disk;
pub(super) mod once_a_side;
pub(super) mod one_federation;
pub(super) mod one_record;
pub(super) mod one_refresh;
pub(super) mod one_token_a_grant;
pub(super) mod ready;
pub(super) mod recorded_by_owner;
pub(super) mod recovered;
pub(super) mod recovery;
pub(super) mod refusal_is_final;
pub(super) mod remembered;
pub(super) mod replaced;
pub(super) mod residency;
pub(super) mod restartable;
pub(super) mod returned;
pub(super) mod revoked_at_home;
pub(super) mod revoked_everywhere;
pub(super) mod revoked_on_both_sides;
pub(super) mod same_key_set;
pub(super) mod same_ledger;
pub(super) mod same_subject;
pub(super) mod saved_again;
pub(super) mod seamless_return;
pub(super) mod sent_abroad;
pub(super) mod tokens_end;
pub(super) mod unrecorded_ends;
pub(super) mod vote_kept;
pub(super) mod withdrawn;

use std::time::Duration;

use super::tokens::{Token, TokenIndex};

/// A property of the product.
#[derive(Debug)]
pub(crate) struct Invariant {
    /// The id, such as `I-R1`.
    pub(crate) id: &'static str,
    /// The property.
    pub(crate) holds: &'static str,
    /// The source: a standard, a paper, or this project's documentation.
    pub(crate) source: &'static str,
}

/// A check of a region's answer about a token. Returns a description of the violation, if there is
/// one.
type Check = fn(&TokenObservation<'_>) -> Option<String>;

pub(crate) const ALL: [&Invariant; 62] = [
    &revoked_at_home::IS,
    &refusal_is_final::IS,
    &revoked_everywhere::IS,
    &lists::IS,
    &logged_out::IS,
    &known_until::IS,
    &recovery::IS,
    &not_revoked::IS,
    &one_record::IS,
    &anchored::IS,
    &final_heads::IS,
    &saved_again::IS,
    &unrecorded_ends::IS,
    &ids::IS,
    &one_token_a_grant::IS,
    &one_refresh::IS,
    &residency::IS,
    &approved::IS,
    &absence::IS,
    &not_early::IS,
    &keys_known::IS,
    &keys_awaited::IS,
    &old_disk::IS,
    &same_ledger::IS,
    &advances::IS,
    &log_order::IS,
    &one_federation::IS,
    &remembered::IS,
    &restartable::IS,
    &elected::IS,
    &announced::IS,
    &returned::IS,
    &replaced::IS,
    &later_epoch::IS,
    &bridged::IS,
    &vote_kept::IS,
    &withdrawn::IS,
    &effective::IS,
    &ready::IS,
    &logout_holds::IS,
    &advice::IS,
    &evacuated::IS,
    &recovered::IS,
    &no_gap::IS,
    &same_subject::IS,
    &block_holds::IS,
    &tokens_end::IS,
    &newest_revision::IS,
    &no_false_alarm::IS,
    &evidence_kept::IS,
    &sent_abroad::IS,
    &key_in_window::IS,
    &same_key_set::IS,
    &active_on_both_sides::IS,
    &revoked_on_both_sides::IS,
    &key_follows_window::IS,
    &cut_by_owner::IS,
    &once_a_side::IS,
    &recorded_by_owner::IS,
    &seamless_return::IS,
    &guaranteed::IS,
    &guarantee_tried::IS,
];

/// A region's answer about a token, with the known facts.
pub(super) struct TokenObservation<'a> {
    pub(super) token: &'a Token,
    /// The token's index.
    pub(super) index: TokenIndex,
    /// The machine that answered. The first machine of a region has the same index as the region.
    pub(super) machine: usize,
    /// `true` if the machine reported the token as active.
    pub(super) active: bool,
    /// The time at which the request was sent.
    pub(super) asked: Duration,
    /// `true` if a revocation of all the user's tokens was requested.
    pub(super) sentenced: bool,
}

/// The checks that judge every answer about a token at once.
pub(super) const OF_ANSWERS: [(&Invariant, Check); 3] = [
    (&refusal_is_final::IS, refusal_is_final::check),
    (&revoked_at_home::IS, revoked_at_home::check),
    (&revoked_everywhere::IS, revoked_everywhere::check),
];

impl TokenObservation<'_> {
    /// Returns a violation if the machine accepted the token although it had been `what` since
    /// `since`, and the request was sent after the end of `grace`.
    fn accepted_after(
        &self,
        since: Option<Duration>,
        grace: Duration,
        what: &str,
    ) -> Option<String> {
        let since = since.filter(|since| self.active && *since + grace < self.asked)?;
        Some(format!(
            "token {} of region {} was {what} at {since:?}, and machine {} accepted it when asked at {:?}",
            self.index,
            self.token.home + 1,
            self.machine + 1,
            self.asked
        ))
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;

    #[test]
    fn documentation_lists_every_invariant() {
        let written = include_str!("../../../../../node/docs/internals/simulator.md");
        let ids: BTreeSet<&str> = ALL.iter().map(|invariant| invariant.id).collect();
        assert_eq!(ids.len(), ALL.len());
        for Invariant { id, holds, source } in ALL {
            let row = format!("| {id} | {holds} | {source} |");
            assert!(
                written.contains(&row),
                "node/docs/internals/simulator.md lacks the row\n{row}"
            );
        }
    }
}
