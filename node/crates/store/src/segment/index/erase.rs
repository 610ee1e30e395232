//! Takes erased personal parts out of the index.

use std::collections::BTreeSet;

use exequatur_audit::TILE_WIDTH;

use super::{
    rows::{Change, Index},
    run::{Entry, Run, Tag},
};
use crate::{LogId, PersonIndex, StoreError, StoredRecord, backend::Backend};

/// Returns the statements that remove all entries of records in one tile, which still have their personal
/// parts. They must begin the transaction that erases the parts.
pub(crate) async fn remove_entries<B: Backend>(
    backend: &B,
    of: LogId,
    records: &[StoredRecord],
    persons: &dyn PersonIndex,
) -> Result<Vec<Change>, StoreError> {
    let Some(first) = records.first() else { return Ok(Vec::new()) };
    let tile = first.seq - first.seq % TILE_WIDTH;
    let index = Index::new(backend, of, persons)?;
    // The lock is needed without a run too: a node may have read the parts for one.
    let mut changes = vec![index.lock(index.revision().await?)];
    let Some((_, Some(run))) = index.heads(tile, 1).await?.pop() else { return Ok(changes) };
    if !run.records.contains(&tile) || run.unindexed.contains(&tile) {
        return Ok(changes);
    }
    match thin(&index, run.clone(), records, persons).await? {
        Some(thinned) => changes.extend(thinned),
        // No entry may outlive its part, so the whole run is deleted. A search decrypts its records
        // until the run is built again.
        None => changes.extend(index.deletion(&run.records)),
    }
    Ok(changes)
}

/// Returns `None` if the entries cannot be found, because a part or a bucket is unreadable.
async fn thin<B: Backend>(
    index: &Index<'_, B>,
    mut run: Run,
    records: &[StoredRecord],
    persons: &dyn PersonIndex,
) -> Result<Option<Vec<Change>>, StoreError> {
    let mut wanted = BTreeSet::new();
    let mut offsets = BTreeSet::new();
    for StoredRecord { seq, sealed, .. } in records {
        let Some(part) = &sealed.personal else { continue };
        let Some(names) = persons.names(&sealed.salt, part) else { return Ok(None) };
        for name in &names {
            wanted.extend(run.buckets_of(Tag::of(name)));
        }
        offsets.insert(seq - run.records.start);
    }
    let wanted = Vec::from_iter(wanted);
    let mut read = index.buckets(&wanted).await?;
    let mut shortened: Vec<(u64, Vec<Entry>)> = Vec::new();
    for bucket in wanted {
        let Some(mut entries) = index.open(&run, bucket, &mut read) else { return Ok(None) };
        let before = entries.len();
        entries.retain(|entry| !offsets.contains(&entry.offset()));
        if entries.len() < before {
            run.thin(bucket, &entries);
            shortened.push((bucket, entries));
        }
    }
    let buckets: Vec<_> = shortened.iter().map(|(seq, left)| (*seq, left.as_slice())).collect();
    index.insertion(&run, &buckets).map(Some)
}
