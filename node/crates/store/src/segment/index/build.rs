//! Builds, merges and renews the runs of a log, one change at a time.
//!
//! Only small runs are made from records. A large run is merged from the entries of small ones, and is renewed
//! by deleting it. So no step decrypts more than [`INDEX_STEP_RECORDS`].

use std::ops::Range;

use exequatur_audit::TILE_WIDTH;
use exequatur_core::time::Ttl;

use super::{
    rows::{Change, Index, next_row, read_range},
    run::{Ages, Entry, RUN_RECORDS_MAX, Run, Tag},
};
use crate::{
    INDEX_STEP_RECORDS, IndexRules, IndexStep, PersonIndex, RecordId, StoreError,
    backend::Backend,
    column,
    segment::read::{RowColumns, records_of, visit_parts},
};

/// The number of runs that are merged at once. A search reads at most so many small runs of a log.
const MERGED_MAX: usize = 64;
/// The number of heads that a step reads.
const HEADS_AT_ONCE: usize = 4 * MERGED_MAX;
/// The longest [`span`] in seconds.
const SPAN_MAX: u32 = 24 * 3_600;

/// The runs that follow each other without a gap.
struct Chain {
    runs: Vec<Run>,
    /// The first record after them.
    reach: u64,
    rest: Rest,
}

/// What follows a [`Chain`].
enum Rest {
    /// No run begins before this record.
    Gap(u64),
    /// A head fails authentication or overlaps the chain, so the runs before this record are
    /// deleted.
    Unsound(u64),
    /// The next heads were not read.
    Unread,
}

/// A change of the index.
enum Task<'r> {
    Delete(Range<u64>),
    Merge(&'r [Run]),
    Build(Run),
}

/// Returns the time by which the beginnings of merged runs may differ. A run is renewed so long after its
/// first part has expired, when nearly all others have expired too.
fn span(rules: &IndexRules) -> Ttl {
    Ttl::from_seconds((rules.keep.seconds() / 10).clamp(1, SPAN_MAX))
}

/// Implements [`RetentionStore::index_step`](crate::RetentionStore::index_step).
pub(crate) async fn index_step<B: Backend>(
    backend: &B,
    from: RecordId,
    end: u64,
    rules: &IndexRules,
    persons: &dyn PersonIndex,
) -> Result<IndexStep, StoreError> {
    let index = Index::new(backend, from.log, persons)?;
    // The revision is read before heads and records. An erasure after this point makes `replace`
    // fail, so a new run cannot bring back erased entries.
    let revision = index.revision().await?;
    let Chain { runs, reach, rest } =
        Chain::new(from.seq, index.heads(from.seq, HEADS_AT_ONCE).await?);
    let (open, is_complete) = first_group(&runs, span(rules));
    let position = open.first().map_or(reach, |run| run.records.start);
    let task = if let Some(task) = review(&index, &runs, rules).await? {
        task
    } else if is_complete {
        Task::Merge(open)
    } else {
        match rest {
            Rest::Unread => return Ok(IndexStep::Next(position)),
            Rest::Unsound(until) => Task::Delete(reach..until),
            Rest::Gap(until) => {
                let step_end = (reach + 1).next_multiple_of(INDEX_STEP_RECORDS);
                let records = reach..step_end.min(until).min(end - end % TILE_WIDTH);
                if records.is_empty() {
                    return Ok(IndexStep::Done(position));
                }
                let (ages, Some(tip)) = index.state(&records).await? else {
                    // Rows are missing. A search reads what is left of this range.
                    let next = next_row(backend, RecordId { seq: records.end, ..from }).await?;
                    let next = next.filter(|next| next.log == from.log);
                    return Ok(
                        next.map_or(IndexStep::Done(position), |next| IndexStep::Next(next.seq))
                    );
                };
                Task::Build(new_run(records, tip, ages, rules))
            }
        }
    };
    if !index.lease(revision, rules.now).await? {
        return Ok(IndexStep::Busy);
    }
    let (records, inserted) = match task {
        Task::Delete(records) => (records, Vec::new()),
        Task::Merge(group) => merge(&index, group).await?,
        Task::Build(run) => build(&index, run, persons).await?,
    };
    let is_saved = index.replace(revision, &records, inserted).await?;
    // A review may have changed a run before the group, whose records then need new runs.
    Ok(if is_saved { IndexStep::Next(position.min(records.start)) } else { IndexStep::Busy })
}

impl Chain {
    /// Takes the heads that end after the record `from`.
    fn new(from: u64, heads: Vec<(u64, Option<Run>)>) -> Self {
        let rest = if heads.len() < HEADS_AT_ONCE { Rest::Gap(u64::MAX) } else { Rest::Unread };
        let mut runs = Vec::new();
        let mut reach = from;
        let mut heads = heads.into_iter();
        while let Some((end, head)) = heads.next() {
            match head {
                Some(run) if run.records.start > reach => {
                    return Self { runs, reach, rest: Rest::Gap(run.records.start) };
                }
                Some(run) if run.records.start == reach || runs.is_empty() => runs.push(run),
                Some(_) | None => {
                    // The buckets before `end` are deleted, so a later run that has some of them goes too.
                    let next =
                        heads.find_map(|(_, head)| head).filter(|run| run.records.start < end);
                    let until = next.map_or(end, |run| run.records.end);
                    return Self { runs, reach, rest: Rest::Unsound(until) };
                }
            }
            reach = end;
        }
        Self { runs, reach, rest }
    }
}

/// Returns the first runs that belong in one, and true if they are to be merged now. Otherwise they are the
/// last ones, which wait for more. The runs before them stay as they are.
fn first_group(mut runs: &[Run], span: Ttl) -> (&[Run], bool) {
    loop {
        let fitting = (2..=runs.len().min(MERGED_MAX))
            .take_while(|count| runs.get(..*count).is_some_and(|group| fits(group, span)));
        let (group, later) = runs.split_at(fitting.last().unwrap_or(runs.len().min(1)));
        if later.is_empty() || group.len() > 1 {
            return (group, !later.is_empty() || group.len() == MERGED_MAX);
        }
        runs = later;
    }
}

/// Returns whether runs can become one.
fn fits(group: &[Run], span: Ttl) -> bool {
    let records: u64 = group.iter().map(|run| run.records.end - run.records.start).sum();
    let times = group.iter().map(|run| run.ages.since).filter(|since| *since != i64::MAX);
    let spread =
        times.clone().max().zip(times.min()).map_or(0, |(last, first)| last.abs_diff(first));
    group.iter().all(Run::is_empty)
        || (records <= RUN_RECORDS_MAX && spread <= u64::from(span.seconds()))
}

/// Returns the task for the first run that is out of date: it may have entries of erased parts,
/// lack entries, or show traces of an erasure.
async fn review<'r, B: Backend>(
    index: &Index<'_, B>,
    runs: &'r [Run],
    rules: &IndexRules,
) -> Result<Option<Task<'r>>, StoreError> {
    let Some(holds) = rules.review.map(column::from_seq) else { return Ok(None) };
    let earlier = rules.now.minus(span(rules));
    for run in runs {
        if run.is_empty() {
            continue;
        }
        // The node may have lacked the newest key when it could not read a tile.
        let is_retried = !run.unindexed.is_empty() && run.built_at < earlier;
        let may_have_expired = run.ages.since < column::from_time(earlier.minus(rules.keep))
            || ![i64::MAX, holds].contains(&run.ages.held);
        // The rows tell whether parts are gone. The time does not: there are holds, and clocks that differ.
        if is_retried || (may_have_expired && index.state(&run.records).await?.0 != run.ages) {
            return Ok(Some(Task::Delete(run.records.clone())));
        }
        // Merging a run with itself cuts its buckets again, so their sizes no longer show where
        // tags were erased.
        if run.is_thinned {
            return Ok(Some(Task::Merge(std::slice::from_ref(run))));
        }
    }
    Ok(None)
}

const fn new_run(records: Range<u64>, tip: i64, ages: Ages, rules: &IndexRules) -> Run {
    Run {
        records,
        unindexed: Vec::new(),
        id: [0; 32],
        tip,
        built_at: rules.now,
        ages,
        is_thinned: false,
        fences: Vec::new(),
    }
}

/// Fills a new run from its records. Returns them, and the statements that save it.
async fn build<B: Backend>(
    index: &Index<'_, B>,
    mut run: Run,
    persons: &dyn PersonIndex,
) -> Result<(Range<u64>, Vec<Change>), StoreError> {
    let rows = read_range(index.backend, index.log, &run.records).await?;
    let mut rest = rows.as_slice();
    let mut entries = Vec::new();
    for number in run.records.start / TILE_WIDTH..run.records.end / TILE_WIDTH {
        let tile = number * TILE_WIDTH..(number + 1) * TILE_WIDTH;
        let (of_tile, later) =
            rest.split_at(rest.partition_point(|row| records_of(row).start < tile.end));
        match entries_of(of_tile, &tile, run.records.start, persons) {
            Some(found) => entries.extend(found),
            None => run.unindexed.push(tile.start),
        }
        rest = later;
        tokio::task::yield_now().await;
    }
    let buckets = run.cut(&mut entries);
    Ok((run.records.clone(), index.insertion(&run, &buckets)?))
}

/// Returns the entries of a tile in the run that begins with `start`, or `None` unless its rows have each
/// record once, and each personal part can be read.
fn entries_of(
    rows: &[RowColumns],
    tile: &Range<u64>,
    start: u64,
    persons: &dyn PersonIndex,
) -> Option<Vec<Entry>> {
    let mut entries = Vec::new();
    let mut next = tile.start;
    let mut is_readable = true;
    for row in rows {
        let records = records_of(row);
        (records.start == next).then_some(())?;
        next = records.end;
        visit_parts(row, |part| match persons.names(part.salt, &part.personal) {
            Some(names) => {
                entries
                    .extend(names.iter().map(|name| Entry::new(Tag::of(name), part.seq - start)));
            }
            None => is_readable = false,
        })?;
    }
    (is_readable && next == tile.end).then_some(entries)
}

/// Returns the records of runs, and the statements that save them as one. If one of them has a false bucket,
/// it returns the records of that run, and no statement.
async fn merge<B: Backend>(
    index: &Index<'_, B>,
    group: &[Run],
) -> Result<(Range<u64>, Vec<Change>), StoreError> {
    let Some(first) = group.first() else { return Ok((0..0, Vec::new())) };
    let mut merged = Run { unindexed: Vec::new(), ..first.clone() };
    let mut entries = Vec::new();
    for run in group {
        let mut read = index.buckets(&Vec::from_iter(run.buckets())).await?;
        let shift = run.records.start - first.records.start;
        for bucket in run.buckets() {
            let Some(found) = index.open(run, bucket, &mut read) else {
                return Ok((run.records.clone(), Vec::new()));
            };
            entries
                .extend(found.iter().map(|entry| Entry::new(entry.tag(), entry.offset() + shift)));
        }
        merged.records.end = run.records.end;
        merged.tip = run.tip;
        merged.unindexed.extend(&run.unindexed);
        merged.built_at = merged.built_at.max(run.built_at);
        merged.ages.since = merged.ages.since.min(run.ages.since);
        merged.ages.held = merged.ages.held.min(run.ages.held);
    }
    let buckets = merged.cut(&mut entries);
    Ok((merged.records.clone(), index.insertion(&merged, &buckets)?))
}
