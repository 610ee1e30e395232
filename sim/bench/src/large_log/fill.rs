//! Continues the log of a stopped node in PostgreSQL, with the keys of that node. The node then takes the
//! records for its own, and anchors them after its next start.

use std::{
    collections::BTreeSet,
    io::{self, Write},
    num::NonZero,
    ops::Range,
    sync::mpsc::sync_channel,
    thread,
};

use exequatur_audit::{Frontier, SealedRecord, TILE_WIDTH};
use exequatur_cli::Files;
use exequatur_core::time::UnixTime;
use exequatur_dev::kit::{Node, REGION_FILE};
use exequatur_issuance::secrets::{own_keys, row_key};
use exequatur_keystore::{KeyStore, Purpose};
use exequatur_lab::{LabError, postgres::PostgresServer};
use exequatur_membership::{StoredSecrets, open_key_store};
use exequatur_platform::seams::Seams;
use exequatur_store::{Head, LogId, format, tip};
use exequatur_verify::jose::{base64_padded, from_base64_padded};

use super::records::{Row, RowMaker, Shape, Timeline, person_id};

/// The seconds between two checkpoints of packed records. A node keeps one an hour for good.
const PACKED_CHECKPOINTS: u64 = 3_600;
/// The seconds between two checkpoints of a busy node.
const RECENT_CHECKPOINTS: u64 = 10;
/// The seconds for which segments say that they have valid tokens, and are therefore not packed.
const LIVE: u64 = 86_400;
/// The number of tiles by which a thread may be ahead of the database.
const TILES_AHEAD: usize = 64;

/// `FREEZE` needs a table that its own transaction has emptied. The server then writes no log of the rows,
/// and no reader has to mark them as visible. A vacuum would only disturb the measurements.
const COPY_TILES: [&str; 3] = [
    "TRUNCATE audit_tile",
    "ALTER TABLE audit_tile SET (autovacuum_enabled = false, toast.autovacuum_enabled = false)",
    "COPY audit_tile (log, first_seq, records, tip, newest, personal_since, requests_since, base, \
     times, entries, personal) FROM STDIN (FORMAT binary, FREEZE)",
];
const COPY_SEGMENTS: [&str; 1] = [
    "COPY audit_segment (log, first_seq, records, tip, newest, personal_since, live_until, base, \
     times, entries, personal) FROM STDIN (FORMAT binary)",
];
const COPY_CHECKPOINTS: [&str; 1] =
    ["COPY final_head (log, size, anchored_at, expires_at, note) FROM STDIN (FORMAT binary)"];

/// A log after [`fill`].
pub(super) struct Filled {
    /// The number of all its records.
    pub(super) size: u64,
    /// The `token_id` of each record of the person who is searched.
    pub(super) searched: BTreeSet<String>,
}

/// The part of the work that needs the rows in their order.
struct LogWriter<'a> {
    server: &'a PostgresServer,
    maker: &'a RowMaker,
    tree: Frontier,
    /// The heads that get a checkpoint, each with its time in seconds since 1970.
    heads: Vec<(Head, u64)>,
    searched: BTreeSet<String>,
}

/// Adds records to the only log of a database. The node must be stopped, and must have saved a token, a
/// checkpoint and no tile.
pub(super) async fn fill(
    server: &PostgresServer,
    node: &Node,
    shape: Shape,
    now: UnixTime,
) -> Result<Filled, LabError> {
    let configured =
        Files::new(node.path(REGION_FILE)).load().map_err(|error| error.to_string())?;
    let key_store = open_key_store(&configured, &Seams::system())?;
    let secrets = Box::pin(StoredSecrets::read(&configured)).await?.open(key_store.as_ref())?;

    let log = LogId(server.query("SELECT log FROM audit_log")?.parse::<i64>()?.cast_unsigned());
    let tree = Frontier::from_bytes(&read_bytes(server, "frontier", "audit_log")?)?;
    let first = tree.size();
    if first >= TILE_WIDTH {
        return Err(format!("the new log has {first} records, and must have less than 256").into());
    }
    let maker = RowMaker::new(
        log,
        Timeline::new(shape, first, now),
        &read_token_record(server)?,
        own_keys(&secrets)?,
        (0..shape.people).map(|number| person_id(node.file.region.name, number)),
    )?;

    let mut writer =
        LogWriter { server, maker: &maker, tree, heads: Vec::new(), searched: BTreeSet::new() };
    let Timeline { records, unpacked_from, .. } = &maker.timeline;
    // The node's own segments begin the first tile.
    writer.save(first..TILE_WIDTH, false)?;
    writer.save(TILE_WIDTH..*unpacked_from, true)?;
    writer.save(*unpacked_from..records.end, false)?;
    let LogWriter { tree, heads, searched, .. } = writer;
    save_checkpoints(server, key_store.as_ref(), log, &heads).await?;

    // The node continues only a log whose end has the region's HMAC.
    let mac = hex::encode(row_key(&secrets)?.end_mac(log, &tree).0);
    let edge = hex::encode(tree.to_bytes());
    let size = tree.size();
    server.query(&format!(
        "UPDATE audit_log SET size = {size}, frontier = decode('{edge}', 'hex'), \
         end_mac = decode('{mac}', 'hex')"
    ))?;
    server.query("VACUUM audit_segment, final_head")?;
    server.query("ANALYZE")?;
    Ok(Filled { size, searched })
}

impl LogWriter<'_> {
    /// Makes records on all cores, and copies them into the table of tiles or that of segments.
    fn save(&mut self, records: Range<u64>, is_packed: bool) -> Result<(), LabError> {
        let tiles: Vec<Range<u64>> = (records.start / TILE_WIDTH..records.end.div_ceil(TILE_WIDTH))
            .map(|tile| tile * TILE_WIDTH)
            .map(|start| start.max(records.start)..(start + TILE_WIDTH).min(records.end))
            .collect();
        let threads = thread::available_parallelism().map_or(1, NonZero::get);
        let statements = if is_packed { COPY_TILES.as_slice() } else { COPY_SEGMENTS.as_slice() };
        let server = self.server;
        let maker = self.maker;
        let saved = thread::scope(|scope| {
            // The threads take turns, so their channels give the tiles in order. Each thread ends when its
            // receiver is dropped.
            let mut receivers = Vec::new();
            for turn in 0..threads {
                let (sender, receiver) = sync_channel(TILES_AHEAD);
                let own = tiles.iter().skip(turn).step_by(threads);
                scope.spawn(move || {
                    for tile in own {
                        if sender.send(maker.rows(tile.clone(), is_packed)).is_err() {
                            break;
                        }
                    }
                });
                receivers.push(receiver);
            }
            copy(server, statements, |out| {
                for receiver in receivers.iter().cycle().take(tiles.len()) {
                    let rows = receiver.recv().map_err(io::Error::other)?;
                    for row in rows.map_err(io::Error::other)? {
                        self.write(out, row, is_packed)?;
                    }
                }
                Ok(())
            })
        });
        Ok(saved?)
    }

    /// Adds a row to the tree, and writes the columns of [`COPY_TILES`] or [`COPY_SEGMENTS`].
    fn write(&mut self, out: &mut dyn Write, row: Row, is_packed: bool) -> io::Result<()> {
        let RowMaker { log, timeline, .. } = self.maker;
        let first = self.tree.size();
        let base = first.is_multiple_of(TILE_WIDTH).then(|| self.tree.to_bytes());
        for leaf in row.leaves {
            let at = timeline.time(self.tree.size());
            self.tree.push(leaf);
            let size = self.tree.size();
            let every = if is_packed { PACKED_CHECKPOINTS } else { RECENT_CHECKPOINTS };
            // The node makes the last checkpoint itself.
            if first >= TILE_WIDTH
                && size < timeline.records.end
                && timeline.time(size) / every > at / every
            {
                self.heads.push((Head::from(&self.tree), at));
            }
        }
        self.searched.extend(row.searched);
        let oldest = timeline.time(first);
        let requests_since_or_live_until =
            if is_packed { oldest } else { timeline.time(timeline.records.end) + LIVE };
        let numbers = [
            log.0,
            first,
            self.tree.size() - first,
            tip(&self.tree).cast_unsigned(),
            timeline.time(self.tree.size() - 1),
            oldest,
            requests_since_or_live_until,
        ];
        let bytes = [
            base.as_deref(),
            Some(row.times.as_slice()),
            Some(row.entries.as_slice()),
            Some(row.personal.as_slice()),
        ];
        write_tuple(out, &numbers, &bytes)
    }
}

/// Signs heads as the node has signed its first checkpoint, and saves them.
async fn save_checkpoints(
    server: &PostgresServer,
    key_store: &dyn KeyStore,
    log: LogId,
    heads: &[(Head, u64)],
) -> Result<(), LabError> {
    const MALFORMED: &str = "the node's checkpoint is no signed note";
    let real = String::from_utf8(read_bytes(server, "note", "final_head")?)?;
    let (real_body, line) = real.split_once("\n\u{2014} ").ok_or(MALFORMED)?;
    let (origin, signed) = line.trim_end().split_once(' ').ok_or(MALFORMED)?;
    let signed = from_base64_padded(signed).ok_or(MALFORMED)?;
    let (key_id, real_signature) = signed.split_first_chunk::<4>().ok_or(MALFORMED)?;
    // Ed25519 is deterministic, so the signature shows which of the keys is in use.
    let mut signer = None;
    for key in key_store.held(Purpose::Audit)? {
        if key.signer.sign(real_body.as_bytes()).await? == real_signature {
            signer = Some(key.signer);
        }
    }
    let signer = signer.ok_or("no Ed25519 key of the node has signed its checkpoint")?;
    let mut tuples: Vec<u8> = Vec::new();
    for (Head { size, root }, at) in heads {
        let body = format!("{origin}\n{size}\n{}\n", base64_padded(root));
        let signature = signer.sign(body.as_bytes()).await?;
        let signed = base64_padded(&[key_id.as_slice(), &signature].concat());
        let note = format!("{body}\n\u{2014} {origin} {signed}\n");
        let numbers = [log.0, *size, *at, i64::MAX.cast_unsigned()];
        write_tuple(&mut tuples, &numbers, &[Some(note.as_bytes())])?;
    }
    Ok(copy(server, &COPY_CHECKPOINTS, |out| out.write_all(&tuples))?)
}

/// Returns a record with a personal part.
fn read_token_record(server: &PostgresServer) -> Result<SealedRecord, LabError> {
    const SEGMENTS: &str = "audit_segment WHERE personal IS NOT NULL ORDER BY first_seq";
    let records = format::read_entries(&read_bytes(server, "entries", SEGMENTS)?);
    let parts = format::read_personal(&read_bytes(server, "personal", SEGMENTS)?);
    let (records, parts) = records.zip(parts).ok_or("the node has saved no readable token")?;
    let found = records.into_iter().zip(parts).find(|(_, part)| part.is_some());
    let (record, personal) = found.ok_or("the node has saved no personal part")?;
    Ok(SealedRecord { personal, ..record })
}

/// Returns a column of the first of some rows. It is empty if there is no row.
fn read_bytes(server: &PostgresServer, column: &str, rows: &str) -> Result<Vec<u8>, LabError> {
    let text = server.query(&format!("SELECT encode({column}, 'hex') FROM {rows} LIMIT 1"))?;
    hex::decode(text).map_err(|error| format!("cannot read `{column}`: {error}").into())
}

/// Puts the header and the trailer around tuples (PostgreSQL manual, `COPY`, "Binary Format").
fn copy(
    server: &PostgresServer,
    statements: &[&str],
    write_tuples: impl FnOnce(&mut dyn Write) -> io::Result<()>,
) -> io::Result<()> {
    server.copy_in(statements, |out| {
        out.write_all(b"PGCOPY\n\xff\r\n\0")?;
        // There are no flags, and the header has no extension.
        out.write_all(&[0; 8])?;
        write_tuples(out)?;
        out.write_all(&(-1_i16).to_be_bytes())
    })
}

/// Writes columns of the type `BIGINT`, and then columns of the type `BYTEA`.
fn write_tuple(out: &mut dyn Write, numbers: &[u64], bytes: &[Option<&[u8]>]) -> io::Result<()> {
    let count = i16::try_from(numbers.len() + bytes.len()).map_err(io::Error::other)?;
    out.write_all(&count.to_be_bytes())?;
    for number in numbers {
        out.write_all(&8_i32.to_be_bytes())?;
        out.write_all(&number.to_be_bytes())?;
    }
    for column in bytes {
        let length = column.map_or(Ok(-1), |bytes| i32::try_from(bytes.len()));
        out.write_all(&length.map_err(io::Error::other)?.to_be_bytes())?;
        out.write_all(column.unwrap_or_default())?;
    }
    Ok(())
}
