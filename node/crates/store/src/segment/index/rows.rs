//! The statements of the index. Each has one of a few fixed texts, so that it is prepared once.

use std::{collections::BTreeMap, ops::Range};

use exequatur_audit::TILE_WIDTH;
use exequatur_core::time::UnixTime;
use exequatur_platform::failpoint;
use sqlx::AssertSqlSafe;

use super::run::{Ages, Cipher, Entry, Run};
use crate::{
    IndexedLog, LogId, OpenMode, PersonIndex, RecordId, StoreError,
    backend::{
        Backend,
        Value::{self, Bytes, Number},
        log, page, seq, time,
    },
    segment::read::{Parts, RowColumns, Table},
};

/// The conditions for the three kinds of rows of the log `$1`.
const LOCK: &str = "log = $1 AND kind = 0 AND seq = 0";
const HEADS: &str = "log = $1 AND kind = 1";
const BUCKETS: &str = "log = $1 AND kind = 2";

/// The number of buckets that one statement reads: half a MiB.
const BUCKETS_AT_ONCE: usize = 128;
/// The numbers of buckets that one statement can save.
const INSERTED_AT_ONCE: [usize; 3] = [64, 8, 1];
/// The number of records whose rows one statement reads: at most about 3 MiB.
const RECORDS_AT_ONCE: usize = 32;

/// A statement of a [transaction](Backend::change_together).
pub(crate) struct Change {
    pub(crate) text: String,
    pub(crate) values: Vec<Value>,
    /// True if the transaction is given up unless the statement changes a row.
    pub(crate) is_required: bool,
}

/// The index of one log.
pub(crate) struct Index<'a, B> {
    pub(super) backend: &'a B,
    pub(super) log: LogId,
    cipher: Cipher,
}

/// Returns the expression for the tip of the log `$1` before the record `end`, which begins a tile.
fn tip_before(end: &str) -> String {
    format!(
        "coalesce((SELECT tip FROM audit_tile WHERE log = $1 AND first_seq = {end} - 256), \
         (SELECT tip FROM audit_segment WHERE log = $1 AND first_seq >= {end} - 256 \
         AND first_seq < {end} ORDER BY first_seq DESC LIMIT 1))"
    )
}

/// Returns `count` expressions with commas between them, each for one placeholder from `$2` on.
fn list(count: usize, expression: impl Fn(&str) -> String) -> String {
    (2..count + 2).map(|number| expression(&format!("${number}"))).collect::<Vec<_>>().join(", ")
}

/// Returns the log and `count` numbers. It pads by repeating `numbers`, so that one prepared
/// statement serves lists of any length.
fn padded(of: LogId, numbers: &[u64], count: usize) -> Vec<Value> {
    std::iter::once(log(of)).chain(numbers.iter().copied().cycle().take(count).map(seq)).collect()
}

/// Returns the rows of a log that meet a condition for each table, in order. One statement reads both
/// tables, so packing hides nothing.
async fn read_rows(
    backend: &impl Backend,
    [of_tiles, of_segments]: [&str; 2],
    values: Vec<Value>,
) -> Result<Vec<RowColumns>, StoreError> {
    let text = format!(
        "SELECT {} FROM audit_tile WHERE log = $1 AND {of_tiles} \
         UNION ALL SELECT {} FROM audit_segment WHERE log = $1 AND {of_segments}",
        Table::Tiles.columns(Parts::IfPersonal),
        Table::Segments.columns(Parts::IfPersonal)
    );
    let mut rows: Vec<RowColumns> =
        backend.rows(OpenMode::Read, AssertSqlSafe(text), values).await?;
    rows.sort_by_key(|(first_seq, ..)| *first_seq);
    Ok(rows)
}

/// Returns the rows of whole tiles.
pub(crate) async fn read_range(
    backend: &impl Backend,
    of: LogId,
    records: &Range<u64>,
) -> Result<Vec<RowColumns>, StoreError> {
    let values = vec![log(of), seq(records.start), seq(records.end)];
    read_rows(backend, ["first_seq >= $2 AND first_seq < $3"; 2], values).await
}

/// Returns the rows of the first few of `records`, and these records. It removes them from `records`.
pub(crate) async fn read_records<'r>(
    backend: &impl Backend,
    of: LogId,
    records: &mut &'r [u64],
) -> Result<(Vec<RowColumns>, &'r [u64]), StoreError> {
    let all: &'r [u64] = records;
    let (first, rest) = all.split_at(all.len().min(RECORDS_AT_ONCE));
    *records = rest;
    let tiles = list(RECORDS_AT_ONCE, |record| format!("{record} - {record} % 256"));
    let segments = list(RECORDS_AT_ONCE, |record| {
        format!(
            "(SELECT max(first_seq) FROM audit_segment WHERE log = $1 \
             AND first_seq >= {record} - {record} % 256 AND first_seq <= {record})"
        )
    });
    let tiles = format!("first_seq IN ({tiles})");
    let segments = format!("first_seq IN ({segments})");
    let values = padded(of, first, RECORDS_AT_ONCE);
    Ok((read_rows(backend, [tiles.as_str(), segments.as_str()], values).await?, first))
}

/// Returns the first tile from `from` on that has a row, also in a later log. Logs are in the order of their
/// signed numbers. It asks the rows, because `audit_log` may hide a log or its end.
pub(crate) async fn next_row(
    backend: &impl Backend,
    from: RecordId,
) -> Result<Option<RecordId>, StoreError> {
    let text = "SELECT log, first_seq FROM (SELECT log, first_seq FROM audit_tile \
         WHERE (log, first_seq) >= ($1, $2) ORDER BY log, first_seq LIMIT 1) AS tile \
         UNION ALL SELECT log, first_seq FROM (SELECT log, first_seq FROM audit_segment \
         WHERE (log, first_seq) >= ($1, $2) ORDER BY log, first_seq LIMIT 1) AS segment";
    let rows: Vec<(i64, i64)> =
        backend.rows(OpenMode::Read, text, vec![log(from.log), seq(from.seq)]).await?;
    Ok(rows.into_iter().min().map(|(of, first_seq)| {
        let first = u64::try_from(first_seq).unwrap_or_default();
        RecordId { log: LogId(of.cast_unsigned()), seq: first - first % TILE_WIDTH }
    }))
}

/// Implements [`RetentionStore::indexed_logs`](crate::RetentionStore::indexed_logs).
pub(crate) async fn indexed_logs(backend: &impl Backend) -> Result<Vec<IndexedLog>, StoreError> {
    // The bounds keep a forged row from making the sum overflow.
    let text = "SELECT log, size, (SELECT CAST(coalesce(sum(records), 0) AS BIGINT) \
         FROM audit_index WHERE audit_index.log = audit_log.log AND kind = 1 \
         AND records BETWEEN 0 AND 1099511627776) FROM audit_log ORDER BY log";
    page(backend, text, Vec::new(), |(of, size, covered): (i64, i64, i64)| {
        let size = u64::try_from(size).unwrap_or_default();
        let unindexed = size.saturating_sub(covered.cast_unsigned());
        Ok(IndexedLog { log: LogId(of.cast_unsigned()), size, unindexed })
    })
    .await
}

impl<'a, B: Backend> Index<'a, B> {
    pub(crate) fn new(
        backend: &'a B,
        log: LogId,
        persons: &dyn PersonIndex,
    ) -> Result<Self, StoreError> {
        Ok(Self { backend, log, cipher: Cipher::new(persons, log)? })
    }

    /// Returns the first `limit` heads that end after a record: each end, and the run if its head is sound.
    pub(crate) async fn heads(
        &self,
        after: u64,
        limit: usize,
    ) -> Result<Vec<(u64, Option<Run>)>, StoreError> {
        let text = format!(
            "SELECT seq, {}, sealed FROM (SELECT seq, sealed FROM audit_index \
             WHERE {HEADS} AND seq > $2 ORDER BY seq LIMIT {limit}) AS head ORDER BY seq",
            tip_before("head.seq")
        );
        let values = vec![log(self.log), seq(after)];
        let rows: Vec<(i64, Option<i64>, Vec<u8>)> =
            self.backend.rows(OpenMode::Read, AssertSqlSafe(text), values).await?;
        let open = |(end, tip, sealed): (i64, Option<i64>, Vec<u8>)| {
            let end = end.cast_unsigned();
            (end, tip.and_then(|tip| self.cipher.open_head(end, tip, sealed)))
        };
        Ok(rows.into_iter().map(open).collect())
    }

    /// Returns those of these buckets that exist, still encrypted.
    pub(crate) async fn buckets(
        &self,
        wanted: &[u64],
    ) -> Result<BTreeMap<u64, Vec<u8>>, StoreError> {
        let places = list(BUCKETS_AT_ONCE, str::to_owned);
        let text =
            format!("SELECT seq, sealed FROM audit_index WHERE {BUCKETS} AND seq IN ({places})");
        let mut found = BTreeMap::new();
        for some in wanted.chunks(BUCKETS_AT_ONCE) {
            let values = padded(self.log, some, BUCKETS_AT_ONCE);
            let rows: Vec<(i64, Vec<u8>)> =
                self.backend.rows(OpenMode::Read, AssertSqlSafe(text.clone()), values).await?;
            for (bucket, sealed) in rows {
                found.insert(bucket.cast_unsigned(), sealed);
            }
        }
        Ok(found)
    }

    /// Takes a bucket out of the result of [`Self::buckets`], and decrypts it. Returns `None` if it
    /// is missing or fails authentication.
    pub(crate) fn open(
        &self,
        run: &Run,
        bucket: u64,
        read: &mut BTreeMap<u64, Vec<u8>>,
    ) -> Option<Vec<Entry>> {
        self.cipher.open_bucket(run, bucket, read.remove(&bucket)?)
    }

    /// Returns the state of the rows of whole tiles, and the tip after them unless the last one has no row.
    pub(super) async fn state(
        &self,
        records: &Range<u64>,
    ) -> Result<(Ages, Option<i64>), StoreError> {
        const ROWS: &str =
            "log = $1 AND first_seq >= $2 AND first_seq < $3 AND personal IS NOT NULL";
        let text = format!(
            "SELECT min(personal_since), min(held), {} FROM (SELECT personal_since, held \
             FROM audit_tile WHERE {ROWS} UNION ALL SELECT personal_since, held \
             FROM audit_segment WHERE {ROWS}) AS all_rows",
            tip_before("$3")
        );
        let values = vec![log(self.log), seq(records.start), seq(records.end)];
        let row: Option<(Option<i64>, Option<i64>, Option<i64>)> =
            self.backend.rows(OpenMode::Read, AssertSqlSafe(text), values).await?.pop();
        let (since, held, tip) = row.unwrap_or_default();
        Ok((Ages { since: since.unwrap_or(i64::MAX), held: held.unwrap_or(i64::MAX) }, tip))
    }

    /// Returns the revision of the lock. Read it before everything on which a change depends.
    pub(super) async fn revision(&self) -> Result<i64, StoreError> {
        let text = AssertSqlSafe(format!("SELECT revision FROM audit_index WHERE {LOCK}"));
        let row: Option<(i64,)> =
            self.backend.rows(OpenMode::Read, text, vec![log(self.log)]).await?.pop();
        if let Some((revision,)) = row {
            return Ok(revision);
        }
        let text = "INSERT INTO audit_index (log, kind, seq, sealed) VALUES ($1, 0, 0, $2) \
             ON CONFLICT DO NOTHING";
        self.backend.change(text, vec![log(self.log), Bytes(Vec::new())]).await?;
        Ok(0)
    }

    /// Tells other nodes to leave the index alone until its next change, or for 30 seconds. Returns false if
    /// another one has done so. This only saves work. A lease of over five minutes is from a wrong clock.
    pub(super) async fn lease(&self, revision: i64, now: UnixTime) -> Result<bool, StoreError> {
        let text = format!(
            "UPDATE audit_index SET lease_until = $3 + 30 WHERE {LOCK} AND revision = $2 \
             AND (lease_until < $3 OR lease_until > $3 + 300)"
        );
        let values = vec![log(self.log), Number(revision), time(now)];
        Ok(self.backend.change(AssertSqlSafe(text), values).await? > 0)
    }

    /// Returns the first statement of each transaction, which fails if the lock has another revision.
    pub(super) fn lock(&self, revision: i64) -> Change {
        Change {
            text: format!(
                "UPDATE audit_index SET revision = $3, lease_until = 0 WHERE {LOCK} AND revision = $2"
            ),
            values: vec![log(self.log), Number(revision), Number(revision.wrapping_add(1))],
            is_required: true,
        }
    }

    /// Returns the statements that delete the runs of these records.
    pub(super) fn deletion(&self, records: &Range<u64>) -> [Change; 2] {
        [
            format!("{HEADS} AND seq > $2 AND seq <= $3"),
            format!("{BUCKETS} AND seq >= $2 AND seq < $3"),
        ]
        .map(|rows| Change {
            text: format!("DELETE FROM audit_index WHERE {rows}"),
            values: vec![log(self.log), seq(records.start), seq(records.end)],
            is_required: false,
        })
    }

    /// Returns the statements that save the head of a run and these of its buckets, also over old ones.
    pub(super) fn insertion(
        &self,
        run: &Run,
        mut buckets: &[(u64, &[Entry])],
    ) -> Result<Vec<Change>, StoreError> {
        const REPLACE: &str = "ON CONFLICT (log, kind, seq) DO UPDATE SET sealed = excluded.sealed";
        let Range { start, end } = run.records;
        let mut changes = vec![Change {
            text: format!(
                "INSERT INTO audit_index (log, kind, seq, records, sealed) \
                 VALUES ($1, 1, $2, $3, $4) {REPLACE}"
            ),
            values: vec![
                log(self.log),
                seq(end),
                seq(end - start),
                Bytes(self.cipher.seal_head(run)?),
            ],
            is_required: false,
        }];
        for count in INSERTED_AT_ONCE {
            while let Some((some, rest)) = buckets.split_at_checked(count) {
                let mut rows = Vec::new();
                let mut values = vec![log(self.log)];
                for (bucket, entries) in some {
                    rows.push(format!("($1, 2, ${}, ${})", values.len() + 1, values.len() + 2));
                    let sealed = self.cipher.seal_bucket(run, *bucket, entries)?;
                    values.extend([seq(*bucket), Bytes(sealed)]);
                }
                let rows = rows.join(", ");
                let text = format!(
                    "INSERT INTO audit_index (log, kind, seq, sealed) VALUES {rows} {REPLACE}"
                );
                changes.push(Change { text, values, is_required: false });
                buckets = rest;
            }
        }
        Ok(changes)
    }

    /// Replaces the runs of these records by what `inserted` saves. Returns false and changes nothing if the
    /// lock has another revision.
    pub(super) async fn replace(
        &self,
        revision: i64,
        records: &Range<u64>,
        inserted: Vec<Change>,
    ) -> Result<bool, StoreError> {
        let mut changes = vec![self.lock(revision)];
        changes.extend(self.deletion(records));
        changes.extend(inserted);
        failpoint!("audit-index");
        self.backend.guard(self.backend.change_together(changes)).await
    }

    /// Deletes a run whose bucket is missing or fails authentication, so that the run is built
    /// again.
    pub(crate) async fn discard(&self, run: &Run) -> Result<bool, StoreError> {
        let revision = self.revision().await?;
        self.replace(revision, &run.records, Vec::new()).await
    }
}
