//! The parts of sentences that a report and an erasure share.

use std::{collections::BTreeSet, fmt::Display};

use exequatur_platform::text::count_with_noun;

/// The advice for items that cannot be read.
pub(crate) const UNREADABLE: &str = "some items cannot be read, and may be the person's: in that region, \
    restart nodes that lack a new `trailer` key, and run `exequatur audit verify`";

/// Returns names in order, each once, with commas between them.
pub(crate) fn list<T: Display>(names: impl IntoIterator<Item = T>) -> String {
    let names: BTreeSet<String> = names.into_iter().map(|name| name.to_string()).collect();
    Vec::from_iter(names).join(", ")
}

/// Returns a sentence that ends with these names, unless there are none.
pub(crate) fn with_names<T: Display>(
    sentence: &str,
    names: impl IntoIterator<Item = T>,
) -> Option<String> {
    let names = list(names);
    (!names.is_empty()).then(|| format!("{sentence}: {names}"))
}

/// Returns how much a region has, or has erased.
pub(crate) fn amounts(records: u64, refresh_tokens: u64, stored_claims: u64) -> String {
    format!(
        "{}, {}, the stored claims of {}",
        count_with_noun(records, "record"),
        count_with_noun(refresh_tokens, "refresh token"),
        count_with_noun(stored_claims, "token")
    )
}

/// Returns what an erasure does to the `records` in which the person is the actor, unless there are none.
pub(crate) fn as_actor(records: u64) -> Option<String> {
    (records > 0).then(|| {
        format!(
            "as an actor for others: {}, whose link to those others ends with the erasure too, as do \
             their opaque and wrapped tokens",
            count_with_noun(records, "record")
        )
    })
}
