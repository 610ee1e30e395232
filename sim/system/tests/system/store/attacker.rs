//! The edits of a writer of the database, who knows every format and has no key.

use exequatur_audit::{Frontier, Salts, SealedRecord, TILE_HEIGHT, TILE_WIDTH, seal};
use exequatur_core::time::UnixTime;
use exequatur_store::{
    Head, LogId,
    format::{
        Hashes, read_entries, read_hashes, read_personal, read_times, write_entries, write_hashes,
        write_personal, write_times,
    },
    tip,
};
use rand::{RngExt as _, rngs::StdRng};
use serde_json::json;

use super::{
    database::{Cell, Column, Row, Tables},
    fixture::{Fixture, OLD, OWN, at, checkpoint_body, token},
};

const LOGS: &str = "audit_log";
const SEGMENTS: &str = "audit_segment";
const TILES: &str = "audit_tile";

/// The time of planted records: after all of the fixture, and before those that the node adds.
const LATE: UnixTime = at(9_999);

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Edit {
    // These know nothing of the content, and apply to every table.
    /// Flips a bit of a cell, or fills one that is `NULL`.
    Flip,
    SetNull,
    /// Adds or takes away one, or one byte.
    Shift,
    /// Swaps a cell with that of another row, which may be of another log.
    SwapCells,
    /// Swaps all cells of two rows except their keys.
    SwapRows,
    Delete,
    /// Copies a row to another key.
    Duplicate,
    RestoreRow,
    RestoreDatabase,
    // These keep checksums valid, and may recompute tips, bases and the frontier.
    Rewrite,
    /// Replaces a record by its leaf, or a whole tile by its root.
    Hide,
    /// Hides a record, and appends the `records_pruned` that would permit that.
    PlantPruning,
    PlantToken,
    /// Makes the records of a tile, and its columns, old enough to be deleted.
    Backdate,
    /// Makes the tiles with deletions look young. No verifier can know their true `newest`.
    Postdate,
    /// Removes the last segment of a log.
    Truncate,
    StripHmac,
    MovePersonal,
    ChangePersonal,
    PlantLog,
    /// Adds a checkpoint with the signature of another one.
    PlantCheckpoint,
}

impl Edit {
    /// The edits of a single column.
    pub(super) const OF_COLUMNS: [Self; 4] =
        [Self::Flip, Self::SetNull, Self::Shift, Self::SwapCells];

    pub(super) const ALL: [Self; 21] = [
        Self::Flip,
        Self::SetNull,
        Self::Shift,
        Self::SwapCells,
        Self::SwapRows,
        Self::Delete,
        Self::Duplicate,
        Self::RestoreRow,
        Self::RestoreDatabase,
        Self::Rewrite,
        Self::Hide,
        Self::PlantPruning,
        Self::PlantToken,
        Self::Backdate,
        Self::Postdate,
        Self::Truncate,
        Self::StripHmac,
        Self::MovePersonal,
        Self::ChangePersonal,
        Self::PlantLog,
        Self::PlantCheckpoint,
    ];
}

pub(super) struct Attacker<'a> {
    /// The attacker has read the database at all times.
    pub(super) fixture: &'a Fixture,
    pub(super) columns: &'a [Column],
    pub(super) draws: StdRng,
}

/// The records of a row, with their personal parts and the column `times`.
struct Content {
    records: Vec<SealedRecord>,
    times: Vec<UnixTime>,
}

impl Attacker<'_> {
    /// Applies an edit. `column` is the aim of one that applies to every table. Returns `None` if the
    /// rows that were drawn do not allow it. `tables` is then of no use.
    pub(super) fn apply(&mut self, edit: Edit, column: &Column, tables: &mut Tables) -> Option<()> {
        let name = column.name.as_str();
        let rows = tables.get_mut(&column.table)?;
        let hides_tile = self.draws.random_bool(0.3);
        match edit {
            Edit::Flip => {
                let row = pick(&mut self.draws, rows)?;
                self.flip(row, column);
            }
            Edit::SetNull => pick(&mut self.draws, rows)?.set(name, Cell::Null),
            Edit::Shift => {
                let row = pick(&mut self.draws, rows)?;
                self.shift(row.0.get_mut(name)?)?;
            }
            Edit::SwapCells => self.swap(rows, &[name])?,
            Edit::SwapRows => {
                let columns = self.columns;
                let others =
                    columns.iter().filter(|other| other.table == column.table && !other.is_key);
                self.swap(rows, &others.map(|other| other.name.as_str()).collect::<Vec<_>>())?;
            }
            Edit::Delete => {
                let index = self.index(rows.len())?;
                rows.remove(index);
            }
            Edit::Duplicate => {
                let mut copy = pick(&mut self.draws, rows).filter(|_| column.is_key)?.clone();
                self.flip(&mut copy, column);
                rows.push(copy);
            }
            Edit::RestoreRow => {
                let fixture = self.fixture;
                let earlier = &fixture.earlier[self.index(2)?][&column.table];
                rows.push(earlier[self.index(earlier.len())?].clone());
            }
            Edit::RestoreDatabase => {
                let index = self.index(2)?;
                tables.clone_from(&self.fixture.earlier[index]);
            }
            Edit::Rewrite => {
                let row = self.row_of_records(tables)?;
                let mut content = Content::read(row)?;
                let index = self.index(content.records.len())?;
                let time = content.times[index];
                content.rewrite(index, time)?;
                content.write(row)?;
                let log = row.number("log")?;
                self.maybe_relink(tables, log)?;
            }
            Edit::Hide if hides_tile => {
                let row = pick(&mut self.draws, tables.get_mut(TILES)?)?;
                let mut tile = Frontier::empty();
                add_row(&mut tile, row)?;
                Content { records: Vec::new(), times: Vec::new() }.write(row)?;
                row.set("hashes", Cell::Bytes(write_hashes(&Hashes::Root(tile.root()))));
            }
            Edit::Hide => {
                self.hide(tables)?;
            }
            Edit::PlantPruning => {
                let (log, seq) = self.hide(tables)?;
                let pruning = json!({
                    "at": LATE, "event": "records_pruned", "of_log": log.to_string(),
                    "records": [{ "start": seq, "end": seq + 1 }],
                    "requests_before": LATE, "changes_before": LATE,
                });
                append(tables, self.log(), pruning.to_string().into())?;
            }
            Edit::PlantToken => append(tables, self.log(), token(LATE, "forged"))?,
            Edit::Backdate => {
                let row = pick(&mut self.draws, tables.get_mut(TILES)?)?;
                let mut content = Content::read(row)?;
                for index in 0..content.records.len() {
                    content.rewrite(index, at(0))?;
                }
                content.write(row)?;
                for name in ["newest", "requests_since", "personal_since"] {
                    row.set(name, number(at(0).seconds()));
                }
                let log = row.number("log")?;
                self.maybe_relink(tables, log)?;
            }
            Edit::Postdate => {
                for row in tables.get_mut(TILES)? {
                    if row.bytes("hashes").is_some() {
                        row.set("newest", number(LATE.seconds()));
                    }
                }
            }
            Edit::Truncate => {
                let log = self.log();
                let segments = tables.get_mut(SEGMENTS)?;
                let of_log = segments.iter().filter(|row| row.number("log") == Some(log));
                let last = of_log.max_by_key(|row| row.number("first_seq"))?.clone();
                segments.retain(|row| *row != last);
                relink(tables, log)?;
            }
            Edit::StripHmac => {
                pick(&mut self.draws, tables.get_mut(LOGS)?)?.set("end_mac", Cell::Null);
            }
            Edit::MovePersonal => {
                let row = self.row_of_records(tables)?;
                let mut content = Content::read(row)?;
                let from = self.index(content.records.len())?;
                let to = self.index(content.records.len()).filter(|to| *to != from)?;
                let part = content.records[from].personal.take()?;
                content.records[from].personal = content.records[to].personal.replace(part);
                content.write(row)?;
            }
            Edit::ChangePersonal => {
                let row = self.row_of_records(tables)?;
                let mut content = Content::read(row)?;
                let part = pick(&mut self.draws, &mut content.records)?.personal.as_mut()?;
                *pick(&mut self.draws, &mut part.bytes)? ^= 1;
                content.write(row)?;
            }
            Edit::PlantLog => {
                let log = self.draws.random_range(100..1_000_i64);
                let mut row = blank(tables[LOGS].first()?);
                for (name, value) in [("log", log), ("writer_epoch", 0), ("size", 0), ("claims", 0)]
                {
                    row.set(name, Cell::Number(value));
                }
                row.set("frontier", Cell::Bytes(Frontier::empty().to_bytes()));
                tables.get_mut(LOGS)?.push(row);
                append(tables, log, token(LATE, "forged"))?;
            }
            Edit::PlantCheckpoint => self.plant_checkpoint(tables.get_mut("final_head")?)?,
        }
        Some(())
    }

    pub(super) fn index(&mut self, length: usize) -> Option<usize> {
        (length > 0).then(|| self.draws.random_range(0..length))
    }

    fn log(&mut self) -> i64 {
        let log = if self.draws.random_bool(0.75) { OWN } else { OLD };
        log.0.cast_signed()
    }

    fn row_of_records<'t>(&mut self, tables: &'t mut Tables) -> Option<&'t mut Row> {
        let table = if self.draws.random_bool(0.4) { TILES } else { SEGMENTS };
        pick(&mut self.draws, tables.get_mut(table)?)
    }

    fn flip(&mut self, row: &mut Row, column: &Column) {
        let cell = match row.0[&column.name].clone() {
            Cell::Number(number) => {
                // Low bits give numbers that could be true.
                let bits: u32 = if self.draws.random_bool(0.7) { 12 } else { 64 };
                Cell::Number(number ^ (1_i64 << self.draws.random_range(0..bits)))
            }
            Cell::Bytes(mut bytes) => {
                let bit = 1_u8 << self.draws.random_range(0..8_u32);
                match pick(&mut self.draws, &mut bytes) {
                    Some(byte) => *byte ^= bit,
                    None => bytes.push(bit),
                }
                Cell::Bytes(bytes)
            }
            Cell::Null if column.is_bytes => Cell::Bytes(self.draws.random::<[u8; 32]>().into()),
            Cell::Null => {
                let likely = [0, 1, 2, OLD.0, OWN.0, 790, LATE.seconds()];
                number(likely[self.draws.random_range(0..likely.len())])
            }
        };
        row.set(&column.name, cell);
    }

    fn shift(&mut self, cell: &mut Cell) -> Option<()> {
        let is_up = self.draws.random_bool(0.5);
        match cell {
            Cell::Null => return None,
            Cell::Number(number) => *number = number.wrapping_add(if is_up { 1 } else { -1 }),
            Cell::Bytes(bytes) if is_up => bytes.push(0),
            Cell::Bytes(bytes) => bytes.truncate(bytes.len().checked_sub(1)?),
        }
        Some(())
    }

    fn swap(&mut self, rows: &mut [Row], columns: &[&str]) -> Option<()> {
        let indexes = [self.index(rows.len())?, self.index(rows.len())?];
        let [one, other] = rows.get_disjoint_mut(indexes).ok()?;
        for column in columns {
            std::mem::swap(one.0.get_mut(*column)?, other.0.get_mut(*column)?);
        }
        Some(())
    }

    /// A running writer notices another frontier at once, so a quiet attacker leaves it.
    fn maybe_relink(&mut self, tables: &mut Tables, log: i64) -> Option<()> {
        if self.draws.random_bool(0.5) { relink(tables, log) } else { Some(()) }
    }

    /// Replaces a record of a tile by its leaf, and returns its place.
    fn hide(&mut self, tables: &mut Tables) -> Option<(LogId, u64)> {
        let row = pick(&mut self.draws, tables.get_mut(TILES)?)?;
        let mut content = Content::read(row)?;
        let index = self.index(content.records.len())?;
        let Hashes::Leaves(mut leaves) = hashes(row)? else { return None };
        let position =
            (0..=u8::MAX).filter(|position| !leaves.contains_key(position)).nth(index)?;
        leaves.insert(position, content.records.remove(index).leaf);
        content.times.remove(index);
        content.write(row)?;
        row.set("hashes", Cell::Bytes(write_hashes(&Hashes::Leaves(leaves))));
        let seq = u64::try_from(row.number("first_seq")?).ok()? + u64::from(position);
        Some((LogId(row.number("log")?.cast_unsigned()), seq))
    }

    fn plant_checkpoint(&mut self, rows: &mut Vec<Row>) -> Option<()> {
        let mut row = pick(&mut self.draws, rows)?.clone();
        let log = LogId(row.number("log")?.cast_unsigned());
        let trees = self.fixture.trees.get(&log)?;
        // Archives and exports take the newest checkpoint.
        let mut head = Head::from(&trees[trees.len() - self.draws.random_range(1..=20_usize)]);
        head.root[0] ^= u8::from(self.draws.random_bool(0.3));
        let (_, signature) = str::from_utf8(row.bytes("note")?).ok()?.split_once("\n\n")?;
        let note = format!("{}\n{signature}", checkpoint_body(log, head));
        row.set("size", number(head.size));
        row.set("note", Cell::Bytes(note.into()));
        rows.push(row);
        Some(())
    }
}

impl Content {
    fn read(row: &Row) -> Option<Self> {
        let mut records = read_entries(row.bytes("entries")?)?;
        let times = read_times(row.bytes("times")?)?;
        if let Some(column) = row.bytes("personal") {
            for (record, part) in records.iter_mut().zip(read_personal(column)?) {
                record.personal = part;
            }
        }
        (!records.is_empty() && records.len() == times.len()).then_some(Self { records, times })
    }

    /// Replaces a record by a token of another client. Its salt and its personal part stay.
    fn rewrite(&mut self, index: usize, time: UnixTime) -> Option<()> {
        let record = &mut self.records[index];
        record.record = token(time, "forged");
        record.leaf = SealedRecord::from_entry(&record.to_entry())?.leaf;
        self.times[index] = time;
        Some(())
    }

    fn write(&self, row: &mut Row) -> Option<()> {
        let records: Vec<&SealedRecord> = self.records.iter().collect();
        let parts: Vec<_> = self.records.iter().map(|record| record.personal.as_ref()).collect();
        row.set("entries", Cell::Bytes(write_entries(&records)?));
        row.set("times", Cell::Bytes(write_times(&self.times)));
        let has_part = parts.iter().any(Option::is_some);
        row.set(
            "personal",
            if has_part { Cell::Bytes(write_personal(&parts)?) } else { Cell::Null },
        );
        Some(())
    }
}

fn pick<'a, T>(draws: &mut StdRng, items: &'a mut [T]) -> Option<&'a mut T> {
    let index = (!items.is_empty()).then(|| draws.random_range(0..items.len()))?;
    items.get_mut(index)
}

const fn number(value: u64) -> Cell {
    Cell::Number(value.cast_signed())
}

/// Returns a row with the columns of another one, all `NULL`.
fn blank(like: &Row) -> Row {
    Row(like.0.keys().map(|name| (name.clone(), Cell::Null)).collect())
}

fn hashes(row: &Row) -> Option<Hashes> {
    read_hashes(row.bytes("hashes").unwrap_or_default())
}

/// Adds a record to the end of a log, as a node would, except for the HMAC.
fn append(tables: &mut Tables, log: i64, json: Vec<u8>) -> Option<()> {
    let size = tables[LOGS].iter().find(|row| row.number("log") == Some(log))?.number("size")?;
    let mut row = blank(tables[SEGMENTS].first()?);
    for (name, value) in [("log", log), ("first_seq", size), ("records", 1), ("revision", 0)] {
        row.set(name, Cell::Number(value));
    }
    row.set("newest", number(LATE.seconds()));
    let record = seal(json, None, &Salts { record: [8; 32], personal: [9; 32] });
    Content { records: vec![record], times: vec![LATE] }.write(&mut row)?;
    tables.get_mut(SEGMENTS)?.push(row);
    relink(tables, log)
}

/// Computes the bases, the tips, the size and the frontier of a log from its records. The old HMAC stays.
fn relink(tables: &mut Tables, log: i64) -> Option<()> {
    let of_records =
        tables.iter_mut().filter(|(table, _)| [TILES, SEGMENTS].contains(&table.as_str()));
    let all = of_records.flat_map(|(_, rows)| rows);
    let mut rows: Vec<&mut Row> = all.filter(|row| row.number("log") == Some(log)).collect();
    rows.sort_by_key(|row| row.number("first_seq"));
    let mut tree = Frontier::empty();
    for row in rows {
        let begins_tile = tree.size().is_multiple_of(TILE_WIDTH);
        row.set("base", if begins_tile { Cell::Bytes(tree.to_bytes()) } else { Cell::Null });
        add_row(&mut tree, row)?;
        row.set("tip", Cell::Number(tip(&tree)));
    }
    let row = tables.get_mut(LOGS)?.iter_mut().find(|row| row.number("log") == Some(log))?;
    row.set("size", number(tree.size()));
    row.set("frontier", Cell::Bytes(tree.to_bytes()));
    Some(())
}

fn add_row(tree: &mut Frontier, row: &Row) -> Option<()> {
    let mut records = read_entries(row.bytes("entries")?)?.into_iter();
    match hashes(row)? {
        Hashes::Root(_) if !tree.size().is_multiple_of(TILE_WIDTH) => return None,
        Hashes::Root(root) => tree.push_subtree(root, TILE_HEIGHT),
        Hashes::Leaves(mut deleted) => {
            let leaf =
                |position: u8| deleted.remove(&position).or_else(|| Some(records.next()?.leaf));
            (0..=u8::MAX).map_while(leaf).for_each(|leaf| tree.push(leaf));
        }
    }
    Some(())
}
