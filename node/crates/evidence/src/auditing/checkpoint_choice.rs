//! Chooses the checkpoint of a log that `audit export` hands out.

use std::collections::BTreeSet;

use exequatur_archive::KeyList;
use exequatur_ledger::{FinalHead, VerifierKey, default_quorum};
use exequatur_platform::text::count_with_noun;
use exequatur_store::{CheckpointKeys, LogId, LogReader, Signatures, StoreError};

use super::trusted::Trusted;

/// The number of records in the first part of a log that is searched. Each earlier part is twice as long.
const FIRST_SEARCH: u64 = 16;

/// What the operator demands of a checkpoint, and the region's public keys.
pub struct CheckpointChoice {
    quorum: Option<usize>,
    /// Both are empty if the keys cannot be read.
    list: KeyList,
    keys: CheckpointKeys,
}

/// A checkpoint for an auditor.
pub struct ChosenCheckpoint {
    /// The checkpoint, with its signed note.
    pub head: FinalHead,
    /// The verdict on the saved note.
    pub signatures: Signatures,
    /// The number of cosignatures that verifiers demand, or `None` if the keys of the log are unknown.
    pub demanded: Option<usize>,
}

impl CheckpointChoice {
    /// Demands `quorum` cosignatures, or none.
    #[must_use]
    pub fn new(trusted: &Trusted, quorum: Option<usize>) -> Self {
        let list = trusted.keys.as_ref().map(|keys| keys.list(&[])).unwrap_or_default();
        Self { quorum, list, keys: trusted.checkpoint_keys().unwrap_or_default() }
    }

    /// Returns the newest saved checkpoint with the demanded cosignatures, or the first such one that
    /// covers `record`.
    ///
    /// # Errors
    /// The database fails.
    pub async fn find(
        &self,
        logs: &dyn LogReader,
        log: LogId,
        record: Option<u64>,
    ) -> Result<Option<ChosenCheckpoint>, StoreError> {
        let read = async |record: Option<u64>| logs.final_head(log, record).await;
        let Some(head) = search(read, record, self.quorum.unwrap_or(0)).await? else {
            return Ok(None);
        };
        let signatures = self.keys.judge(log, head.size, &head.note);
        let demanded = self.quorum.or(count_witnesses(&head.note, &self.list).map(default_quorum));
        Ok(Some(ChosenCheckpoint { head, signatures, demanded }))
    }
}

impl ChosenCheckpoint {
    /// Returns a warning if verifiers demand more cosignatures than the checkpoint has.
    #[must_use]
    pub fn shortage(&self, log: LogId) -> Option<String> {
        let found = self.head.cosignatures();
        let demanded = self.demanded.filter(|demanded| *demanded > found)?;
        Some(format!(
            "the checkpoint of log {log} has {}, and verifiers demand {demanded} by default. Export again \
             when the witnesses are back, or add `--quorum {demanded}` for an older checkpoint",
            count_with_noun(found as u64, "cosignature")
        ))
    }
}

/// Says why a checkpoint is [`Signatures::Unchecked`], as a clause.
#[must_use]
pub fn why_unchecked(trusted: &Trusted) -> String {
    match &trusted.keys {
        Ok(_) => "the key of the checkpoint is revoked, or unknown to this region".to_owned(),
        Err(error) => format!("the region's public keys cannot be read ({error})"),
    }
}

/// Finds a checkpoint with at least `quorum` cosignatures, which are not verified. `read` is
/// [`LogReader::final_head`] of one log.
///
/// That method only leads to later checkpoints. So the search for the newest one reads the log in parts, from
/// its end. It reads about twice as many checkpoints as have too few cosignatures.
async fn search(
    read: impl AsyncFn(Option<u64>) -> Result<Option<FinalHead>, StoreError>,
    record: Option<u64>,
    quorum: usize,
) -> Result<Option<FinalHead>, StoreError> {
    let Some(mut head) = read(record).await? else { return Ok(None) };
    let is_enough = |head: &FinalHead| head.cosignatures() >= quorum;
    if record.is_some() {
        while !is_enough(&head) {
            let later = read(Some(head.size)).await?.filter(|later| later.size > head.size);
            let Some(later) = later else { return Ok(None) };
            head = later;
        }
    }
    let mut end = head.size;
    let mut found = Some(head).filter(is_enough);
    let mut length = FIRST_SEARCH;
    while found.is_none() && end > 0 {
        let start = end.saturating_sub(length);
        let mut size = start;
        while let Some(next) =
            read(Some(size)).await?.filter(|next| size < next.size && next.size <= end)
        {
            size = next.size;
            found = Some(next).filter(is_enough).or(found);
        }
        end = start;
        length = length.saturating_mul(2);
    }
    Ok(found)
}

/// Returns the number of regions that could cosign a checkpoint, or `None` if none of the keys has signed it.
fn count_witnesses(note: &str, keys: &KeyList) -> Option<usize> {
    let signer = keys
        .keys
        .iter()
        .find(|row| VerifierKey::parse(&row.key).is_some_and(|key| key.has_signed(note)))?;
    let others = keys.keys.iter().filter(|row| row.log.is_none() && row.region != signer.region);
    Some(others.map(|row| &row.region).collect::<BTreeSet<_>>().len())
}

#[cfg(test)]
mod tests {
    use exequatur_core::time::UnixTime;

    use super::*;

    fn head(size: u64, cosignatures: usize) -> FinalHead {
        let note = format!("log\n{size}\nroot\n\n— log A\n{}", "— other B\n".repeat(cosignatures));
        FinalHead { size, anchored_at: UnixTime::default(), note }
    }

    #[tokio::test]
    async fn the_newest_checkpoint_with_enough_cosignatures_is_found() {
        let saved = [(1, 3), (40, 1), (90, 2), (100, 2), (984, 1), (990, 0), (1_000, 0)];
        let read = async |record: Option<u64>| -> Result<Option<FinalHead>, StoreError> {
            let found = match record {
                Some(record) => saved.iter().find(|(size, _)| *size > record),
                None => saved.last(),
            };
            Ok(found.map(|(size, cosignatures)| head(*size, *cosignatures)))
        };
        for (record, quorum, expected) in [
            (None, 0, Some(1_000)),
            (None, 1, Some(984)),
            (None, 2, Some(100)),
            (None, 3, Some(1)),
            (None, 4, None),
            (Some(5), 0, Some(40)),
            (Some(5), 2, Some(90)),
            (Some(100), 2, None),
        ] {
            let found = search(&read, record, quorum).await.unwrap();
            assert_eq!(found.map(|head| head.size), expected, "{record:?} {quorum}");
        }
    }

    #[test]
    fn fewer_cosignatures_than_verifiers_demand_are_a_warning() {
        let shortage = |found, demanded| {
            ChosenCheckpoint { head: head(9, found), signatures: Signatures::Valid, demanded }
                .shortage(LogId(1))
        };
        assert!(
            shortage(1, Some(2)).unwrap().contains("has 1 cosignature, and verifiers demand 2")
        );
        assert_eq!([shortage(2, Some(2)), shortage(0, None)], [None, None]);
    }
}
