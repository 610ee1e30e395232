//! The heads and buckets of runs, and their encryption. This module does no I/O.
//!
//! ```text
//! head:   first record u64 | id, 32 bytes | built at u64 | since i64 | held i64 | flags u8
//!         | number of unindexed tiles u32 | the offset of each, u32 | the first tag of each bucket, u32
//! bucket: entries of 48 bits: the tag, 30 bits | the record's offset in the run, 18 bits
//! ```
//!
//! Both are encrypted with AES-256-GCM-SIV. The nonce follows from the row's place, so this module needs no
//! randomness. An erasure uses a nonce again for other content, which GCM-SIV tolerates (RFC 8452).

use std::ops::Range;

use aws_lc_rs::aead::{AES_256_GCM_SIV, Aad, LessSafeKey, NONCE_LEN, Nonce, UnboundKey};
use exequatur_audit::PersonDigest;
use exequatur_core::time::UnixTime;
use exequatur_verify::jose::sha256;

use crate::{LogId, PersonIndex, StoreError, segment::format::take};

const OFFSET_BITS: u32 = 18;
/// The number of records in the largest run with entries. It has about 3 MiB, which one transaction saves
/// without making requests wait for long.
pub(super) const RUN_RECORDS_MAX: u64 = 1 << OFFSET_BITS;
const ENTRY_BYTES: usize = 6;
/// The number of entries with which a bucket fills a page of SQLite, or half a page of PostgreSQL.
const BUCKET_ENTRIES: usize = 640;
/// Stands for the first tag of a bucket that erasures have emptied.
const EMPTIED: Tag = Tag(u32::MAX);

/// The flags of a head.
const THINNED: u8 = 1;

/// The part of a digest that the index has. Two names may share it, so a search checks what it finds.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Tag(u32);

/// A tag and the offset of a record in its run.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Entry(u64);

/// The least values of the columns `personal_since` and `held` among rows with personal parts, or
/// `i64::MAX`. Erasures by age change them.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) struct Ages {
    pub(super) since: i64,
    pub(super) held: i64,
}

/// The head of a run.
#[derive(Clone)]
pub(crate) struct Run {
    pub(crate) records: Range<u64>,
    /// The first records of the tiles that could not be read completely. A search decrypts them.
    pub(crate) unindexed: Vec<u64>,
    /// The hash of the entries at the time of the cut. It tells the buckets from those of another cut.
    pub(crate) id: [u8; 32],
    /// The tip of the log after the last record. It tells the records from others with the same numbers.
    pub(super) tip: i64,
    pub(super) built_at: UnixTime,
    /// The state of the rows before they were read.
    pub(super) ages: Ages,
    /// True if an erasure has shortened buckets, whose places say something about the erased tags.
    pub(super) is_thinned: bool,
    /// The first tag of each bucket.
    pub(super) fences: Vec<Tag>,
}

/// Encrypts the index of one log.
pub(super) struct Cipher {
    key: LessSafeKey,
    log: LogId,
}

impl Tag {
    pub(crate) const fn of(person: &PersonDigest) -> Self {
        let [a, b, c, d, ..] = person.0;
        Self(u32::from_be_bytes([a, b, c, d]) >> 2)
    }
}

impl Entry {
    /// `offset` is below [`RUN_RECORDS_MAX`].
    pub(super) fn new(tag: Tag, offset: u64) -> Self {
        Self((u64::from(tag.0) << OFFSET_BITS) | offset)
    }

    pub(crate) fn tag(self) -> Tag {
        u32::try_from(self.0 >> OFFSET_BITS).map_or(EMPTIED, Tag)
    }

    pub(crate) const fn offset(self) -> u64 {
        self.0 % RUN_RECORDS_MAX
    }
}

impl Run {
    /// Returns whether the run has no personal part.
    pub(super) const fn is_empty(&self) -> bool {
        self.fences.is_empty() && self.unindexed.is_empty()
    }

    /// Returns the column `seq` of all buckets. There are far fewer buckets than records.
    pub(super) const fn buckets(&self) -> Range<u64> {
        self.records.start..self.records.start + self.fences.len() as u64
    }

    /// Returns the column `seq` of the buckets that may have a tag, in order.
    pub(crate) fn buckets_of(&self, tag: Tag) -> Vec<u64> {
        let mut buckets = Vec::new();
        // The entries of a tag may begin in the last bucket with a smaller first tag, and continue
        // through all buckets that begin with the tag.
        for (bucket, first) in self.buckets().zip(&self.fences) {
            if *first < tag {
                buckets.clear();
            }
            if *first <= tag {
                buckets.push(bucket);
            }
        }
        buckets
    }

    /// Notes the entries that an erasure has left in a bucket.
    pub(super) fn thin(&mut self, bucket: u64, left: &[Entry]) {
        let fence = self.buckets().zip(&mut self.fences).find(|(seq, _)| *seq == bucket);
        if let Some((_, fence)) = fence {
            *fence = first_tag(left);
        }
        self.is_thinned = true;
    }

    /// Sorts the entries of the run, and returns them as its buckets.
    pub(super) fn cut<'e>(&mut self, entries: &'e mut [Entry]) -> Vec<(u64, &'e [Entry])> {
        entries.sort();
        let sorted: &'e [Entry] = entries;
        self.id = sha256(&write_entries(sorted));
        self.fences = sorted.chunks(BUCKET_ENTRIES).map(first_tag).collect();
        self.is_thinned = false;
        self.buckets().zip(sorted.chunks(BUCKET_ENTRIES)).collect()
    }

    fn to_bytes(&self) -> Option<Vec<u8>> {
        let flags = if self.is_thinned { THINNED } else { 0 };
        let fields: [&[u8]; 7] = [
            &self.records.start.to_be_bytes(),
            &self.id,
            &self.built_at.seconds().to_be_bytes(),
            &self.ages.since.to_be_bytes(),
            &self.ages.held.to_be_bytes(),
            &[flags],
            &u32::try_from(self.unindexed.len()).ok()?.to_be_bytes(),
        ];
        let mut bytes = fields.concat();
        for tile in &self.unindexed {
            bytes.extend(u32::try_from(tile - self.records.start).ok()?.to_be_bytes());
        }
        bytes.extend(self.fences.iter().flat_map(|tag| tag.0.to_be_bytes()));
        Some(bytes)
    }

    fn from_bytes(mut bytes: &[u8], end: u64, tip: i64) -> Option<Self> {
        let start = u64::from_be_bytes(take(&mut bytes)?);
        let id = take(&mut bytes)?;
        let built_at = UnixTime::from_seconds(u64::from_be_bytes(take(&mut bytes)?));
        let since = i64::from_be_bytes(take(&mut bytes)?);
        let held = i64::from_be_bytes(take(&mut bytes)?);
        let [flags] = take(&mut bytes)?;
        let mut unindexed = Vec::new();
        for _ in 0..u32::from_be_bytes(take(&mut bytes)?) {
            unindexed.push(start + u64::from(u32::from_be_bytes(take(&mut bytes)?)));
        }
        let (fences, []) = bytes.as_chunks::<4>() else { return None };
        Some(Self {
            records: start..end,
            unindexed,
            id,
            tip,
            built_at,
            ages: Ages { since, held },
            is_thinned: flags & THINNED != 0,
            fences: fences.iter().map(|tag| Tag(u32::from_be_bytes(*tag))).collect(),
        })
    }
}

impl Cipher {
    pub(super) fn new(persons: &dyn PersonIndex, log: LogId) -> Result<Self, StoreError> {
        let key = UnboundKey::new(&AES_256_GCM_SIV, persons.index_key().as_slice());
        Ok(Self { key: LessSafeKey::new(key.map_err(|_| not_sealed())?), log })
    }

    pub(super) fn seal_head(&self, run: &Run) -> Result<Vec<u8>, StoreError> {
        let place = self.place(b"head", run.records.end, &run.tip.to_be_bytes());
        run.to_bytes().and_then(|plain| self.seal(&place, plain)).ok_or_else(not_sealed)
    }

    /// Returns `None` unless this is the head of a run that ends before the record `end`, with this tip.
    pub(super) fn open_head(&self, end: u64, tip: i64, sealed: Vec<u8>) -> Option<Run> {
        let plain = self.open(&self.place(b"head", end, &tip.to_be_bytes()), sealed)?;
        Run::from_bytes(&plain, end, tip)
    }

    pub(super) fn seal_bucket(
        &self,
        run: &Run,
        bucket: u64,
        entries: &[Entry],
    ) -> Result<Vec<u8>, StoreError> {
        let place = self.place(b"bucket", bucket, &identity(run));
        self.seal(&place, write_entries(entries)).ok_or_else(not_sealed)
    }

    /// Returns `None` unless this is that bucket of the run.
    pub(super) fn open_bucket(
        &self,
        run: &Run,
        bucket: u64,
        sealed: Vec<u8>,
    ) -> Option<Vec<Entry>> {
        let plain = self.open(&self.place(b"bucket", bucket, &identity(run)), sealed)?;
        let (entries, []) = plain.as_chunks::<ENTRY_BYTES>() else { return None };
        let read = |&[a, b, c, d, e, f]: &[u8; ENTRY_BYTES]| {
            Entry(u64::from_be_bytes([0, 0, a, b, c, d, e, f]))
        };
        Some(entries.iter().map(read).collect())
    }

    /// Returns the associated data of a row. It binds the ciphertext to its kind, log, position and
    /// owner, so a writer of the database cannot move it to another row.
    fn place(&self, kind: &[u8], seq: u64, owner: &[u8]) -> Vec<u8> {
        let parts: [&[u8]; 4] = [kind, &self.log.0.to_be_bytes(), &seq.to_be_bytes(), owner];
        parts.concat()
    }

    fn seal(&self, place: &[u8], mut content: Vec<u8>) -> Option<Vec<u8>> {
        self.key.seal_in_place_append_tag(nonce(place)?, Aad::from(place), &mut content).ok()?;
        Some(content)
    }

    fn open(&self, place: &[u8], mut content: Vec<u8>) -> Option<Vec<u8>> {
        let length =
            self.key.open_in_place(nonce(place)?, Aad::from(place), &mut content).ok()?.len();
        content.truncate(length);
        Some(content)
    }
}

fn nonce(place: &[u8]) -> Option<Nonce> {
    Some(Nonce::assume_unique_for_key(*sha256(place).first_chunk::<NONCE_LEN>()?))
}

fn identity(run: &Run) -> Vec<u8> {
    [run.records.start.to_be_bytes().as_slice(), &run.id].concat()
}

fn first_tag(bucket: &[Entry]) -> Tag {
    bucket.first().map_or(EMPTIED, |entry| entry.tag())
}

fn write_entries(entries: &[Entry]) -> Vec<u8> {
    let mut bytes = Vec::with_capacity(entries.len() * ENTRY_BYTES + AES_256_GCM_SIV.tag_len());
    for entry in entries {
        let [_, _, low @ ..] = entry.0.to_be_bytes();
        bytes.extend(low);
    }
    bytes
}

fn not_sealed() -> StoreError {
    StoreError::Refused { code: "the index of persons cannot be encrypted".to_owned() }
}
