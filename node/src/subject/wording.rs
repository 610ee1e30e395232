//! The parts of sentences that a report and an erasure share.

use std::{
    collections::BTreeSet,
    fmt::Display,
    io::{self, Write},
};

use crate::{
    CliError, Exit,
    output::{count_with_noun, escape_controls},
};

/// The advice for items that cannot be read.
pub(super) const UNREADABLE: &str = "some items cannot be read, and may be the person's: in that region, \
    restart nodes that lack a new `trailer` key, and run `exequatur audit verify`";

/// Returns names in order, each once, with commas between them.
pub(super) fn list<T: Display>(names: impl IntoIterator<Item = T>) -> String {
    let names: BTreeSet<String> = names.into_iter().map(|name| name.to_string()).collect();
    Vec::from_iter(names).join(", ")
}

/// Returns a sentence that ends with these names, unless there are none.
pub(super) fn with_names<T: Display>(
    sentence: &str,
    names: impl IntoIterator<Item = T>,
) -> Option<String> {
    let names = list(names);
    (!names.is_empty()).then(|| format!("{sentence}: {names}"))
}

/// Returns how much a region has, or has erased.
pub(super) fn amounts(records: u64, refresh_tokens: u64, stored_claims: u64) -> String {
    format!(
        "{}, {}, the stored claims of {}",
        count_with_noun(records, "record"),
        count_with_noun(refresh_tokens, "refresh token"),
        count_with_noun(stored_claims, "token")
    )
}

/// Returns what an erasure does to the `records` in which the person is the actor, unless there are none.
pub(super) fn as_actor(records: u64) -> Option<String> {
    (records > 0).then(|| {
        format!(
            "as an actor for others: {}, whose link to those others ends with the erasure too, as do \
             their opaque and wrapped tokens",
            count_with_noun(records, "record")
        )
    })
}

/// Writes lines of which providers, clients and other regions have written parts. No part can begin a
/// line of its own, or control the terminal.
pub(super) fn write_lines(out: &mut dyn Write, lines: &[String]) -> io::Result<()> {
    lines.iter().try_for_each(|line| writeln!(out, "{}", one_line(line)))
}

/// Fails with the reasons why a command is not complete, if there are any.
pub(super) fn degraded_by(faults: &[String]) -> Result<(), CliError> {
    if faults.is_empty() {
        return Ok(());
    }
    let lines: Vec<String> = faults.iter().map(|fault| one_line(fault)).collect();
    Err(CliError::new(Exit::Degraded, lines.join("\n")))
}

fn one_line(text: &str) -> String {
    escape_controls(&text.replace('\n', " "))
}
