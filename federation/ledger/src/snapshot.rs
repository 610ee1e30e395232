//! The snapshot format of the ledger. Equal ledgers have equal bytes.
//!
//! A snapshot consists of frames of [`super::envelope`], in this order:
//!
//! - one [`Kind::SnapshotMetadata`] with the metadata, the pinned genesis digest and the running digest;
//! - one [`Kind::SnapshotTable`] for each table, with its number in two bytes and its rows in the
//!   order of their keys. Revocations have one table for each region that owns some, and erasures
//!   have one for each page;
//! - one [`Kind::SnapshotEnd`] with the SHA-256 of all bytes before it.
//!
//! A reader encodes each decoded table again and compares the bytes, so it accepts only what this
//! module writes. Writer and reader handle one frame at a time, so the whole snapshot is never in
//! memory. The revocations of a region with three million users take some 20 MB.

use std::sync::Arc;

use aws_lc_rs::digest::{Context, SHA256};
use exequatur_core::{fixed::Digest, region::RegionNumber, replicable, replicable::Replicable};
use serde::{Deserialize, Serialize, de::DeserializeOwned};

use super::{
    EnvelopeError, Erasure, Kind, LogId, Membership,
    envelope::{self, BODY_BYTES_MAX},
    proposal::{read, write},
    state::{ErasurePage, ErasureSummary, Erasures, Owner, State},
};
use crate::membership::{LEVELS, has_rules};

/// The maximum size of a table in bytes, which is that of every frame. The largest table is that of
/// the logs. It has 1.7 GB if 64 regions have the maximum number of logs and every head is cosigned
/// by all other regions.
pub const TABLE_BYTES_MAX: usize = u32::MAX as usize;

/// The size of the last frame.
const END_BYTES: usize = envelope::FRAME_BYTES + 32;

/// The error for bytes that end within a frame.
pub(super) const TRUNCATED: SnapshotError = SnapshotError::Envelope(EnvelopeError::Truncated);

replicable! {
    /// The consensus metadata of a snapshot.
    #[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
    pub struct SnapshotMetadata {
        /// The last entry that the snapshot covers.
        pub last: Option<LogId>,
        /// The entry that set the membership.
        pub membership_at: Option<LogId>,
        /// The membership.
        pub membership: Membership,
    }
}

/// The reason why bytes are not a snapshot of this ledger.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[expect(missing_docs, reason = "the messages explain the variants")]
pub enum SnapshotError {
    #[error("the snapshot is damaged: {0}")]
    Envelope(#[from] EnvelopeError),
    #[error("the snapshot is damaged: its digest does not match")]
    Digest,
    #[error("the snapshot is not in canonical form")]
    Form,
    #[error(
        "the snapshot belongs to a ledger with genesis `{got}`, but this node is pinned to `{expected}`"
    )]
    Genesis { expected: Digest, got: Digest },
    #[error(
        "the snapshot has feature level {got}, but this program supports {} to {}: upgrade it",
        LEVELS.lowest, LEVELS.highest
    )]
    Level { got: u16 },
}

/// The numbers of the tables. A number is never reused for another table.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[repr(u16)]
enum Number {
    Federation = 1,
    Regions = 2,
    Gone = 3,
    Members = 4,
    Tombstones = 5,
    Windows = 6,
    Keys = 7,
    Logs = 8,
    Configs = 9,
    Pending = 10,
    Revocations = 11,
    Epochs = 12,
    Failovers = 13,
    ErasureSummary = 14,
    Erasures = 15,
    FailoverKeys = 16,
}

/// The first frame of a snapshot.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct SnapshotHeader {
    /// The consensus metadata.
    pub head: SnapshotMetadata,
    /// SHA-256 of the pinned genesis frame.
    pub genesis: Digest,
    /// The running digest.
    pub digest: Digest,
}

/// Passes the frames of a snapshot to `write`, in their order.
pub(super) fn seal<E>(
    begin: &SnapshotHeader,
    state: &State,
    mut write: impl FnMut(&[u8]) -> Result<(), E>,
) -> Result<(), E> {
    let mut digest = Context::new(&SHA256);
    let mut put = |frame: Vec<u8>| {
        digest.update(&frame);
        write(&frame)
    };
    put(envelope::seal_value(Kind::SnapshotMetadata, begin))?;
    put(table(Number::Federation, &state.federation))?;
    put(table(Number::Regions, &state.regions))?;
    put(table(Number::Gone, &state.gone))?;
    put(table(Number::Members, &state.members))?;
    put(table(Number::Tombstones, &state.tombstones))?;
    put(table(Number::Windows, &state.windows))?;
    put(table(Number::Keys, &state.keys))?;
    put(table(Number::Logs, &state.logs))?;
    put(table(Number::Configs, &state.configs))?;
    put(table(Number::Pending, &state.pending))?;
    put(table(Number::Epochs, &state.epochs))?;
    put(table(Number::Failovers, &state.failovers))?;
    put(table(Number::FailoverKeys, &state.failover_keys))?;
    put(table(Number::ErasureSummary, &state.erasures.head))?;
    for page in state.erasures.pages() {
        put(table(Number::Erasures, page))?;
    }
    for (region, owner) in state.revocations.iter() {
        put(table(Number::Revocations, &(*region, Arc::clone(owner))))?;
    }
    write(&envelope::seal(Kind::SnapshotEnd, digest.finish().as_ref()))
}

/// Reads a snapshot of the ledger that `genesis` pins. `read` returns the bytes at an offset.
pub(super) fn open<E: From<SnapshotError>>(
    length: u64,
    mut read: impl FnMut(u64, usize) -> Result<Vec<u8>, E>,
    genesis: Digest,
) -> Result<(SnapshotHeader, State), E> {
    let end = length.checked_sub(END_BYTES as u64).ok_or(TRUNCATED)?;
    let last = read(end, END_BYTES)?;
    let digest = envelope::open_only(&last, Kind::SnapshotEnd, 32).map_err(SnapshotError::from)?;
    // Offsets come from unverified lengths, so `Frames` checks each one against `end` before it
    // reads.
    let mut frames = Frames { read: &mut read, at: 0, end, digest: Context::new(&SHA256) };
    let begin = read_header(&frames.frame()?, genesis)?;
    let state = State {
        federation: frames.table(Number::Federation)?,
        regions: frames.table(Number::Regions)?,
        gone: frames.table(Number::Gone)?,
        members: frames.table(Number::Members)?,
        tombstones: frames.table(Number::Tombstones)?,
        windows: frames.table(Number::Windows)?,
        keys: frames.table(Number::Keys)?,
        logs: frames.table(Number::Logs)?,
        configs: frames.table(Number::Configs)?,
        pending: frames.table(Number::Pending)?,
        epochs: frames.table(Number::Epochs)?,
        failovers: frames.table(Number::Failovers)?,
        failover_keys: frames.table(Number::FailoverKeys)?,
        erasures: frames.erasures()?,
        revocations: frames.owners()?,
    };
    if frames.digest.finish().as_ref() != digest {
        return Err(SnapshotError::Digest.into());
    }
    if let Some(federation) = &state.federation
        && !has_rules(federation.level)
    {
        return Err(SnapshotError::Level { got: federation.level }.into());
    }
    Ok((begin, state))
}

/// Adds the erasures of `home` in a snapshot of `length` bytes to `found`. `read` returns the bytes at an
/// offset. Other tables are skipped, so this needs neither the genesis nor memory for a ledger.
///
/// # Errors
/// Returns the first error of `read`, or the first damage that it meets. `found` has the rows before that.
pub fn erasures_in_snapshot<E: From<SnapshotError>>(
    length: u64,
    mut read: impl FnMut(u64, usize) -> Result<Vec<u8>, E>,
    home: RegionNumber,
    found: &mut Vec<Erasure>,
) -> Result<(), E> {
    let end = length.checked_sub(END_BYTES as u64).ok_or(TRUNCATED)?;
    let mut frames = Frames { read: &mut read, at: 0, end, digest: Context::new(&SHA256) };
    // The first frame is no table, whatever its first bytes are.
    frames.frame()?;
    while frames.at < frames.end {
        let page = frames.erasure_page()?;
        let own = page.values().filter(|row| row.home == home);
        found.extend(own.map(|row| row.erasure.clone()));
        if page.is_empty() {
            let head = frames.peek(envelope::FRAME_BYTES)?;
            let size = envelope::stated_size(&head).map_err(SnapshotError::from)?;
            frames.at = frames.at.saturating_add(size as u64);
        }
    }
    if frames.at == frames.end { Ok(()) } else { Err(TRUNCATED.into()) }
}

/// Returns the frame of a table.
fn table<T: Serialize + Replicable>(number: Number, rows: &T) -> Vec<u8> {
    let mut body = (number as u16).to_be_bytes().to_vec();
    write(&mut body, rows);
    envelope::seal(Kind::SnapshotTable, &body)
}

/// Reads the first frame of a snapshot of the ledger that `genesis` pins.
fn read_header(frame: &[u8], genesis: Digest) -> Result<SnapshotHeader, SnapshotError> {
    let begin: SnapshotHeader =
        only(envelope::open_only(frame, Kind::SnapshotMetadata, BODY_BYTES_MAX)?)?;
    if begin.genesis != genesis {
        return Err(SnapshotError::Genesis { expected: genesis, got: begin.genesis });
    }
    Ok(begin)
}

/// Reads the frame of the table with this number.
fn read_table<T: Serialize + DeserializeOwned>(
    frame: &[u8],
    number: Number,
) -> Result<T, SnapshotError> {
    let body = envelope::open_only(frame, Kind::SnapshotTable, TABLE_BYTES_MAX)?;
    let (got, rows) = body.split_first_chunk::<2>().ok_or(SnapshotError::Form)?;
    if *got != (number as u16).to_be_bytes() {
        return Err(SnapshotError::Form);
    }
    only(rows)
}

/// The frames of a snapshot before the last one.
struct Frames<'a, E> {
    read: &'a mut dyn FnMut(u64, usize) -> Result<Vec<u8>, E>,
    /// The offset of the next frame.
    at: u64,
    /// The offset of the last frame.
    end: u64,
    /// The digest of the frames before `at`.
    digest: Context,
}

impl<E: From<SnapshotError>> Frames<'_, E> {
    /// Returns the next bytes, and stays before them.
    fn peek(&mut self, size: usize) -> Result<Vec<u8>, E> {
        if size as u64 > self.end - self.at {
            return Err(TRUNCATED.into());
        }
        (self.read)(self.at, size)
    }

    /// Returns the next frame, which is not verified yet.
    fn frame(&mut self) -> Result<Vec<u8>, E> {
        let head = self.peek(envelope::FRAME_BYTES)?;
        let size = envelope::stated_size(&head).map_err(SnapshotError::from)?;
        let frame = self.peek(size)?;
        self.at += size as u64;
        self.digest.update(&frame);
        Ok(frame)
    }

    fn table<T: Serialize + DeserializeOwned>(&mut self, number: Number) -> Result<T, E> {
        let frame = self.frame()?;
        read_table(&frame, number).map_err(E::from)
    }

    /// Reads the next page of erasures. Returns an empty page if another table or the end follows.
    fn erasure_page(&mut self) -> Result<ErasurePage, E> {
        let number = Number::Erasures;
        if self.at == self.end {
            return Ok(ErasurePage::default());
        }
        let start = self.peek(envelope::FRAME_BYTES + 2)?;
        if start.get(envelope::HEAD_BYTES..envelope::HEAD_BYTES + 2)
            != Some((number as u16).to_be_bytes().as_slice())
        {
            return Ok(ErasurePage::default());
        }
        let rows: ErasurePage = self.table(number)?;
        // An empty page is left out, so a present but empty one would be a second encoding of the
        // same ledger.
        if rows.is_empty() { Err(SnapshotError::Form.into()) } else { Ok(rows) }
    }

    fn erasures(&mut self) -> Result<Erasures, E> {
        let head: ErasureSummary = self.table(Number::ErasureSummary)?;
        let mut pages = Vec::new();
        loop {
            let page = self.erasure_page()?;
            if page.is_empty() {
                return Erasures::from_pages(head, pages).ok_or_else(|| SnapshotError::Form.into());
            }
            pages.push(page);
        }
    }

    fn owners(&mut self) -> Result<super::state::Table<RegionNumber, Arc<Owner>>, E> {
        let mut owners = std::collections::BTreeMap::new();
        while self.at < self.end {
            let (region, owner): (RegionNumber, Owner) = self.table(Number::Revocations)?;
            // The order is part of the canonical form, and excludes a second table of one region.
            if owners.last_key_value().is_some_and(|(last, _)| *last >= region) {
                return Err(SnapshotError::Form.into());
            }
            owners.insert(region, Arc::new(owner.counted()));
        }
        Ok(Arc::new(owners))
    }
}

/// Decodes a value. Each value has only one encoding, and a ledger never writes another one.
fn only<T: Serialize + DeserializeOwned>(bytes: &[u8]) -> Result<T, SnapshotError> {
    let (value, rest) = read::<T>(bytes)?;
    let mut again = Vec::new();
    write(&mut again, &value);
    if rest.is_empty() && again == bytes { Ok(value) } else { Err(SnapshotError::Form) }
}
