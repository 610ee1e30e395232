//! Keeps the periods of the audit log in a rollback.
//!
//! An operator rolls back in a hurry, to undo something else. The earlier revision may be from before
//! a period was raised, and what a shorter period erases does not come back.

use exequatur_core::time::Ttl;
use toml_edit::{DocumentMut, value};

use super::{Audit, MergeError, machine::replace};

/// A region file with longer periods than it had.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct KeptPeriods {
    /// The text of the file. All other lines keep their comments and their order.
    pub text: String,
    /// The keys that were raised, each with its value, as in `audit.keep = "400d"`.
    pub kept: Vec<String>,
}

/// Returns a duration as a configuration writes it, in the largest unit that divides it: `400d`, `90s`.
#[must_use]
pub fn period_text(period: Ttl) -> String {
    let seconds = period.seconds();
    let mut units = [(86_400, 'd'), (3_600, 'h'), (60, 'm')].into_iter();
    let exact = units.find(|(size, _)| seconds > 0 && seconds.is_multiple_of(*size));
    let (size, unit) = exact.unwrap_or((1, 's'));
    format!("{}{unit}", seconds / size)
}

/// Raises each period of a region file to that of `in_force`. `earlier` has the compiled periods of
/// `text`. Returns `None` if none of them is shorter.
///
/// # Errors
/// The text is not TOML, or has another value in place of a table.
pub fn keep_longer_periods(
    text: &str,
    earlier: &Audit,
    in_force: &Audit,
) -> Result<Option<KeptPeriods>, MergeError> {
    let periods = [
        ("audit.keep", Some(earlier.keep), Some(in_force.keep)),
        ("audit.records.requests", Some(earlier.requests), Some(in_force.requests)),
        ("audit.records.changes", Some(earlier.changes), Some(in_force.changes)),
        ("audit.minimum", earlier.minimum, in_force.minimum),
    ];
    let longer = periods.into_iter().filter(|(_, was, is)| was < is);
    let longer: Vec<(&str, Ttl)> = longer.filter_map(|(key, _, is)| Some((key, is?))).collect();
    if longer.is_empty() {
        return Ok(None);
    }
    let mut document: DocumentMut = text.parse().map_err(|_| MergeError)?;
    // Without `keep`, personal parts would follow a longer `requests`, beyond both revisions.
    let keep = ("audit.keep", earlier.keep.max(in_force.keep));
    for (key, period) in longer.iter().chain([&keep]) {
        let path: Vec<&str> = key.split('.').collect();
        replace(document.as_item_mut(), &path, Some(&value(period_text(*period))))?;
    }
    let kept = longer.iter().map(|(key, period)| format!("{key} = {:?}", period_text(*period)));
    Ok(Some(KeptPeriods { text: document.to_string(), kept: kept.collect() }))
}
