//! The bytes in the columns of segments and tiles. This module does no I/O.
//!
//! | column | content |
//! |---|---|
//! | `entries` | a bundle with the [entry](SealedRecord::to_entry) of each record |
//! | `personal` | a bundle with the salt and the bytes of each personal part; empty for a record without one |
//! | `live` | a bundle with each issued token; encrypted as a whole, with the format byte 2 |
//! | `times` | the recording time of each record, in eight bytes |
//! | `hashes` | the position in the tile and the leaf of each deleted record, or only the root of the tile |
//!
//! A [bundle](write_bundle) follows a format byte: 0 if it is stored as it is, followed by its
//! CRC-32, and 1 for a zlib stream (RFC 1950), which has a checksum of its own. Numbers have their most significant byte first.

use std::{borrow::Cow, collections::BTreeMap, io::Write as _};

use exequatur_audit::{PersonalPart, SealedRecord, TILE_WIDTH, read_bundle, write_bundle};
use exequatur_core::time::UnixTime;
use exequatur_ledger::trailer::TRAILER_BYTES;
use flate2::{Compression, Crc, Decompress, FlushDecompress, Status, write::ZlibEncoder};

use crate::{IssuedToken, RowMac};

const PLAIN: u8 = 0;
const ZLIB: u8 = 1;

/// The number of entries from which compression saves more than it costs.
const COMPRESSED_FROM: usize = 4;
/// The length of the longest bundle in bytes.
const BUNDLE_BYTES_MAX: u64 = TILE_WIDTH * (2 + u16::MAX as u64);

/// The flags of a token.
const ABROAD: u8 = 1;
const HAS_KID: u8 = 2;

/// What remains of the deleted records of a tile.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Hashes {
    /// The leaves, by their position in the tile.
    Leaves(BTreeMap<u8, [u8; 32]>),
    /// The root of a tile that has no record left.
    Root([u8; 32]),
}

impl Hashes {
    /// Returns whether a record of the tile was deleted, by its number in the log.
    pub(super) fn has(&self, seq: u64) -> bool {
        match self {
            Self::Leaves(leaves) => leaves.contains_key(&position(seq)),
            Self::Root(_) => true,
        }
    }
}

/// Returns the position of a record in its tile.
pub(super) const fn position(seq: u64) -> u8 {
    let [.., last] = seq.to_be_bytes();
    last
}

/// Returns the column `hashes`, which is empty if no record was deleted.
#[must_use]
pub fn write_hashes(hashes: &Hashes) -> Vec<u8> {
    match hashes {
        Hashes::Leaves(leaves) => {
            leaves.iter().flat_map(|(at, leaf)| std::iter::once(*at).chain(*leaf)).collect()
        }
        Hashes::Root(root) => root.to_vec(),
    }
}

/// Reads a column `hashes`. Returns `None` if it is malformed.
#[must_use]
pub fn read_hashes(column: &[u8]) -> Option<Hashes> {
    // A leaf takes 33 bytes with its position, so the length tells a root from a list of leaves.
    if let Ok(root) = column.try_into() {
        return Some(Hashes::Root(root));
    }
    let (parts, []) = column.as_chunks::<33>() else { return None };
    let leaves: BTreeMap<_, _> = parts.iter().map(|[at, leaf @ ..]| (*at, *leaf)).collect();
    (leaves.len() == parts.len()).then_some(Hashes::Leaves(leaves))
}

/// Returns the column `entries`, or `None` if the records do not fit into a bundle.
#[must_use]
pub fn write_entries(records: &[&SealedRecord]) -> Option<Vec<u8>> {
    let bundle = write_bundle(records.iter().map(|record| record.to_entry()))?;
    write_value(&bundle, records.len() >= COMPRESSED_FROM)
}

/// Returns the records in a column `entries`, without personal parts, or `None` if it is malformed.
#[must_use]
pub fn read_entries(column: &[u8]) -> Option<Vec<SealedRecord>> {
    read_bundle(&read_value(column)?)?.into_iter().map(SealedRecord::from_entry).collect()
}

/// Returns the column `personal`, or `None` if the parts do not fit into a bundle. They are
/// encrypted, so they are not compressed.
#[must_use]
pub fn write_personal(parts: &[Option<&PersonalPart>]) -> Option<Vec<u8>> {
    let entry = |part: &PersonalPart| [part.salt.as_slice(), &part.bytes].concat();
    write_value(&write_bundle(parts.iter().map(|part| part.map(entry).unwrap_or_default()))?, false)
}

/// Returns the parts in a column `personal`, or `None` if it is malformed.
#[must_use]
pub fn read_personal(column: &[u8]) -> Option<Vec<Option<PersonalPart>>> {
    let part = |entry: &[u8]| match entry.split_first_chunk() {
        Some((salt, bytes)) => Some(Some(PersonalPart { salt: *salt, bytes: bytes.to_vec() })),
        None => entry.is_empty().then_some(None),
    };
    read_bundle(&read_value(column)?)?.into_iter().map(part).collect()
}

/// Returns the plaintext of the column `live`, or `None` if the tokens do not fit into a bundle.
#[must_use]
pub fn write_tokens(tokens: &[&IssuedToken]) -> Option<Vec<u8>> {
    let bundle = write_bundle(tokens.iter().map(|token| write_token(token)))?;
    write_value(&bundle, tokens.len() >= COMPRESSED_FROM)
}

/// Returns the tokens in the plaintext of a column `live`, or `None` if it is malformed.
/// They are not authenticated.
#[must_use]
pub fn read_tokens(column: &[u8]) -> Option<Vec<IssuedToken>> {
    read_bundle(&read_value(column)?)?.into_iter().map(read_token).collect()
}

/// Returns the column `times`.
#[must_use]
pub fn write_times(times: &[UnixTime]) -> Vec<u8> {
    times.iter().flat_map(|time| time.seconds().to_be_bytes()).collect()
}

/// Returns the times in a column `times`, or `None` if it is malformed.
#[must_use]
pub fn read_times(column: &[u8]) -> Option<Vec<UnixTime>> {
    let (times, []) = column.as_chunks() else { return None };
    Some(times.iter().map(|time| UnixTime::from_seconds(u64::from_be_bytes(*time))).collect())
}

/// Writes flags, list, index, expiry, HMAC, the key if there is one, and the trailer without the
/// zeros at its end.
fn write_token(token: &IssuedToken) -> Vec<u8> {
    let IssuedToken { list_id, index, expires_at, trailer, kid, abroad, mac } = token;
    let flags = if *abroad { ABROAD } else { 0 } | if kid.is_some() { HAS_KID } else { 0 };
    let used = trailer.iter().rposition(|byte| *byte != 0).map_or(0, |last| last + 1);
    let parts: [&[u8]; 7] = [
        &[flags],
        &list_id.to_be_bytes(),
        &index.to_be_bytes(),
        &expires_at.seconds().to_be_bytes(),
        &mac.0,
        kid.as_ref().map_or(&[], |kid| kid),
        trailer.get(..used).unwrap_or(trailer),
    ];
    parts.concat()
}

fn read_token(mut entry: &[u8]) -> Option<IssuedToken> {
    let [flags] = take(&mut entry).filter(|[flags]| flags & !(ABROAD | HAS_KID) == 0)?;
    let list_id = u64::from_be_bytes(take(&mut entry)?);
    let index = u32::from_be_bytes(take(&mut entry)?);
    let expires_at = UnixTime::from_seconds(u64::from_be_bytes(take(&mut entry)?));
    let mac = RowMac(take(&mut entry)?);
    let kid = if flags & HAS_KID == 0 { None } else { Some(take(&mut entry)?) };
    let mut trailer = [0; TRAILER_BYTES];
    trailer.get_mut(..entry.len())?.copy_from_slice(entry);
    Some(IssuedToken { list_id, index, expires_at, trailer, kid, abroad: flags & ABROAD != 0, mac })
}

pub(super) fn take<const N: usize>(bytes: &mut &[u8]) -> Option<[u8; N]> {
    let (part, rest) = bytes.split_first_chunk()?;
    *bytes = rest;
    Some(*part)
}

fn write_value(bundle: &[u8], is_compressed: bool) -> Option<Vec<u8>> {
    if !is_compressed {
        return Some([&[PLAIN], bundle, &checksum(bundle)].concat());
    }
    let mut encoder = ZlibEncoder::new(vec![ZLIB], Compression::fast());
    encoder.write_all(bundle).and_then(|()| encoder.finish()).ok()
}

pub(super) fn read_value(column: &[u8]) -> Option<Cow<'_, [u8]>> {
    match column.split_first()? {
        (&PLAIN, rest) => {
            let (bundle, sum) = rest.split_last_chunk()?;
            (checksum(bundle) == *sum).then_some(bundle.into())
        }
        (&ZLIB, stream) => inflate(stream).map(Cow::Owned),
        _ => None,
    }
}

/// Returns the bundle in a zlib stream, or `None` unless the stream is whole, is followed by nothing, and
/// gives at most [`BUNDLE_BYTES_MAX`].
fn inflate(stream: &[u8]) -> Option<Vec<u8>> {
    let mut inflater = Decompress::new(true);
    // Records shrink to about a quarter. With room for all of them, one call does the work.
    let mut bundle = Vec::with_capacity(stream.len().saturating_mul(6).min(1 << 20));
    loop {
        let rest = stream.get(usize::try_from(inflater.total_in()).ok()?..)?;
        let status = inflater.decompress_vec(rest, &mut bundle, FlushDecompress::None).ok()?;
        // A writer of the database could store a decompression bomb.
        if bundle.len() as u64 > BUNDLE_BYTES_MAX {
            return None;
        }
        if status == Status::StreamEnd {
            return (inflater.total_in() == stream.len() as u64).then_some(bundle);
        }
        // A decoder that stops although it has room has run out of input.
        if bundle.len() < bundle.capacity() {
            return None;
        }
        bundle.reserve(bundle.len().max(1));
    }
}

fn checksum(bundle: &[u8]) -> [u8; 4] {
    let mut crc = Crc::new();
    crc.update(bundle);
    crc.sum().to_be_bytes()
}

#[cfg(test)]
mod tests {
    use exequatur_audit::{Salts, seal};

    use super::*;

    fn token(trailer: [u8; TRAILER_BYTES], kid: Option<[u8; 32]>) -> IssuedToken {
        let expires_at = UnixTime::from_seconds(5);
        let mac = RowMac([6; 16]);
        IssuedToken { list_id: 3, index: 4, expires_at, trailer, kid, abroad: kid.is_none(), mac }
    }

    /// Databases outlive the program that wrote them.
    #[test]
    fn the_format_does_not_change() {
        let plain = |parts: &[&[u8]], crc: u32| [parts.concat(), crc.to_be_bytes().into()].concat();
        let record = seal(
            b"{}".to_vec(),
            Some(b"p".to_vec()),
            &Salts { record: [1; 32], personal: [2; 32] },
        );
        let entries: [&[u8]; 4] = [&[0, 0, 66], &[1; 32], &record.personal_digest, b"{}"];
        assert_eq!(write_entries(&[&record]).unwrap(), plain(&entries, 0x64cb_5307));
        let personal: [&[u8]; 3] = [&[0, 0, 0, 0, 33], &[2; 32], b"p"];
        assert_eq!(
            write_personal(&[None, record.personal.as_ref()]).unwrap(),
            plain(&personal, 0x6ea6_b820)
        );
        let mut trailer = [0; TRAILER_BYTES];
        trailer[1] = 7;
        let numbers =
            [3_u64.to_be_bytes().as_slice(), &[0, 0, 0, 4], &5_u64.to_be_bytes()].concat();
        let live: [&[u8]; 4] = [&[0, 0, 39, ABROAD], &numbers, &[6; 16], &[0, 7]];
        assert_eq!(write_tokens(&[&token(trailer, None)]).unwrap(), plain(&live, 0x1ec9_7e36));
    }

    #[test]
    fn tokens_are_read_as_written_with_and_without_compression() {
        let kinds = [token([0; TRAILER_BYTES], None), token([9; TRAILER_BYTES], Some([0; 32]))];
        for (count, format) in [(3, PLAIN), (4, ZLIB), (256, ZLIB)] {
            let tokens: Vec<&IssuedToken> = kinds.iter().cycle().take(count).collect();
            let column = write_tokens(&tokens).unwrap();
            assert_eq!(column[0], format);
            assert!(read_tokens(&column).unwrap().iter().eq(tokens));
        }
    }

    #[test]
    fn a_value_that_is_cut_changed_extended_or_too_long_is_refused() {
        for count in [1, 8] {
            let tokens = vec![token([9; TRAILER_BYTES], None); count];
            let column = write_tokens(&tokens.iter().collect::<Vec<_>>()).unwrap();
            for at in 0..column.len() {
                assert!(read_tokens(&column[..at]).is_none_or(|read| read.is_empty()), "{at}");
                let mut changed = column.clone();
                changed[at] ^= 4;
                assert!(read_tokens(&changed).is_none_or(|read| read == tokens), "{at}");
            }
            assert_eq!(read_tokens(&[column.as_slice(), &[0]].concat()), None);
        }
        let longest = usize::try_from(BUNDLE_BYTES_MAX).unwrap();
        assert!(read_value(&write_value(&vec![0; longest], true).unwrap()).is_some());
        assert!(read_value(&write_value(&vec![0; longest + 1], true).unwrap()).is_none());
        assert!(read_value(&[2]).is_none());
    }
}
