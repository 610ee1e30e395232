//! Finds what proves that a database lacks commits. This does no I/O.

use std::collections::BTreeMap;

use exequatur_store::{LogId, StoredLog};

/// Returns a sentence for each log that has fewer records than `sizes` says, by the number of the log. A loss
/// that the region has recorded is an earlier one, and proves nothing.
pub(super) fn shorter_logs(
    stored: &[StoredLog],
    sizes: &BTreeMap<u64, u64>,
    source: &str,
) -> Vec<String> {
    let mut lines = Vec::new();
    for (&number, &size) in sizes {
        let log = LogId(number);
        let row = stored.iter().find(|row| row.log == log);
        let is_recorded = row.is_some_and(|row| row.loss.is_some())
            || stored.iter().any(|next| next.predecessor == Some(log));
        let found = row.map_or(0, |row| row.edge.size());
        if found < size && !is_recorded {
            lines.push(format!(
                "it has {found} records of the audit log {log}, and {source} shows {size}"
            ));
        }
    }
    lines
}

#[cfg(test)]
mod tests {
    use exequatur_store::RecordId;

    use super::*;

    #[test]
    fn only_a_loss_that_is_not_recorded_is_evidence() {
        let log = |number| StoredLog::empty(LogId(number));
        let stored = [
            log(1),
            log(2),
            StoredLog { loss: Some(RecordId { log: LogId(1), seq: 0 }), ..log(3) },
            StoredLog { predecessor: Some(LogId(4)), ..log(5) },
        ];
        let sizes = BTreeMap::from([(1, 0), (2, 7), (3, 7), (4, 7), (6, 8)]);
        assert_eq!(
            shorter_logs(&stored, &sizes, "the backup"),
            [
                "it has 0 records of the audit log 0000000000000002, and the backup shows 7",
                "it has 0 records of the audit log 0000000000000006, and the backup shows 8",
            ]
        );
    }
}
