//! The paths and the contents of tiles (C2SP `tlog-tiles`, sections "Merkle Tree" and "Log
//! entries").

use std::{
    fmt,
    io::{Read as _, Write as _},
    ops::Range,
};

use exequatur_audit::{
    Entry, LogTile, SealedRecord, TILE_HEIGHT as HEIGHT, TILE_WIDTH, read_bundle, write_bundle,
};
use flate2::{Compression, bufread::GzDecoder, write::GzEncoder};
use serde::Serialize;

/// The name of the file with a log's checkpoint.
pub const CHECKPOINT: &str = "checkpoint";
/// The beginning of the names of all checkpoints that an archive has got. The size follows.
pub const HEADS: &str = "heads/";
/// The name of the file for people, next to the folders of the regions.
pub const README: &str = "README";
/// The name of the file in a region's folder with which its nodes test a bucket.
pub const PROBE: &str = "probe";
/// The maximum length of a file, and of its uncompressed records: 256 entries of 64 KiB fit.
pub const FILE_BYTES_MAX: u64 = 17 << 20;

/// The levels of a tree with up to 2^64 leaves.
pub(crate) const LEVELS: Range<u32> = 0..8;

/// The folder of a log: `REGION/LOG`.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize)]
pub struct LogPath {
    /// The name of the region.
    pub region: String,
    /// The number of the log in 16 hexadecimal digits.
    pub log: String,
}

/// A file of up to 256 hashes or records.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Tile {
    /// The level of its hashes, or `None` for records.
    pub(crate) level: Option<u32>,
    pub(crate) index: u64,
    pub(crate) width: u64,
    /// True for a file of records of which some were deleted.
    pub(crate) is_thinned: bool,
}

/// What one tile of a log gives for a file.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum FilePart {
    /// Bytes of this file. It is another one than the requested file if some records were deleted.
    Bytes(Tile, Vec<u8>),
    /// There is no such file, because all of its content was deleted.
    Deleted,
}

/// Returns whether a path is `REGION/probe`, which claims nothing that could be verified.
pub(crate) fn is_probe(path: &str) -> bool {
    path.split_once('/').is_some_and(|(_, name)| name == PROBE)
}

impl LogPath {
    /// Splits a path into the folder of a log and the rest.
    #[must_use]
    pub fn split(path: &str) -> Option<(Self, &str)> {
        let (region, rest) = path.split_once('/')?;
        let (log, rest) = rest.split_once('/')?;
        let is_log = log.len() == 16 && log.bytes().all(|b| matches!(b, b'0'..=b'9' | b'a'..=b'f'));
        is_log.then(|| (Self { region: region.to_owned(), log: log.to_owned() }, rest))
    }
}

impl fmt::Display for LogPath {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}/{}", self.region, self.log)
    }
}

impl Tile {
    /// Returns the tile of a log of `size` records, if the log has one there.
    pub(crate) fn new(level: Option<u32>, index: u64, size: u64) -> Option<Self> {
        let count = size.checked_shr(level.unwrap_or(0).checked_mul(HEIGHT)?)?;
        let width = count.checked_sub(index.checked_mul(TILE_WIDTH)?)?.min(TILE_WIDTH);
        (width > 0).then_some(Self { level, index, width, is_thinned: false })
    }

    /// Returns the partial tile of hashes of a level, if a log of `size` records has one.
    pub(crate) fn partial(level: u32, size: u64) -> Option<Self> {
        Self::new(Some(level), (size >> (level * HEIGHT)) / TILE_WIDTH, size)
    }

    /// Returns the tiles that prove some records of a log of `size` records. Without `has_records`,
    /// these are only tiles of hashes. Each file of records comes just before that of its leaves.
    pub fn proving(
        records: Range<u64>,
        size: u64,
        has_records: bool,
    ) -> impl Iterator<Item = Self> {
        LEVELS.flat_map(move |level| {
            let index = |record: u64| (record >> (level * HEIGHT)) / TILE_WIDTH;
            let last = records.end.checked_sub(1).filter(|_| !records.is_empty());
            let indexes = index(records.start)..last.map_or(0, |last| index(last) + 1);
            let partial = Self::partial(level, size).filter(|tile| !indexes.contains(&tile.index));
            let levels =
                (has_records && level == 0).then_some(None).into_iter().chain([Some(level)]);
            let tiles =
                move |index| levels.clone().filter_map(move |level| Self::new(level, index, size));
            indexes.flat_map(tiles).chain(partial)
        })
    }

    /// Reads the path of a tile below the folder of its log, if a log of `size` records has it.
    pub(crate) fn parse(path: &str, size: u64) -> Option<Self> {
        let (kind, rest) = path.strip_prefix("tile/")?.split_once('/')?;
        let level =
            if matches!(kind, "entries" | "kept") { None } else { Some(kind.parse().ok()?) };
        let digits = rest.split(".p/").next()?.replace(['x', '/'], "");
        let tile = Self::new(level, digits.parse().ok()?, size)?;
        let is_thinned = kind == "kept" && tile.width == TILE_WIDTH;
        // Only the canonical path counts, so that no tile has two files.
        Some(Self { is_thinned, ..tile }).filter(|tile| tile.to_string() == path)
    }

    /// Returns true for a tile of hashes of level 1 or higher.
    #[must_use]
    pub fn is_above_leaves(self) -> bool {
        self.level > Some(0)
    }

    /// Returns true for a file of records that lacks some of them.
    #[must_use]
    pub const fn is_thinned(self) -> bool {
        self.is_thinned
    }

    /// Returns the numbers of the records below the tile.
    #[must_use]
    pub fn records(self) -> Range<u64> {
        let first = self.index * TILE_WIDTH;
        let shift = self.level.unwrap_or(0) * HEIGHT;
        first << shift..(first + self.width) << shift
    }

    /// Returns the indexes of the tiles of records from which the file is made, in order. A hash of a
    /// higher level needs only the last tile below it.
    pub fn sources(self) -> impl Iterator<Item = u64> {
        let Range { start, end } = self.records();
        let count = if self.level > Some(0) { self.width } else { 1 };
        (1..=count).map(move |part| (start + part * ((end - start) / count) - 1) / TILE_WIDTH)
    }

    /// Returns the part of the file that one of its [sources](Self::sources) gives, or `None` if records
    /// are missing or too long.
    #[must_use]
    pub fn part(self, source: &LogTile) -> Option<FilePart> {
        if let Some(level @ 1..) = self.level {
            return Some(FilePart::Bytes(self, source.subtree(level * HEIGHT)?.into()));
        }
        let Some(entries) = source.content.entries() else { return Some(FilePart::Deleted) };
        let entries = entries.get(..usize::try_from(self.width).ok()?)?;
        if self.level.is_some() {
            return Some(FilePart::Bytes(self, entries.iter().flat_map(Entry::leaf).collect()));
        }
        let records = entries.iter().map(Entry::record);
        let is_thinned = records.clone().any(|record| record.is_none());
        if is_thinned && (self.width < TILE_WIDTH || records.clone().all(|record| record.is_none()))
        {
            return Some(FilePart::Deleted);
        }
        let bundle = write_bundle(
            records.map(|record| record.map_or_else(Vec::new, SealedRecord::to_entry)),
        )?;
        let mut file = GzEncoder::new(Vec::new(), Compression::fast());
        let file = file.write_all(&bundle).and_then(|()| file.finish()).ok()?;
        Some(FilePart::Bytes(Self { is_thinned, ..self }, file))
    }

    /// Returns whether two files of this tile have the same content, however it is compressed.
    #[must_use]
    pub fn is_same(self, one: &[u8], other: &[u8]) -> bool {
        let records = |file| self.read_records(file).filter(|_| self.level.is_none());
        one == other || records(one).is_some_and(|one| Some(one) == records(other))
    }

    /// Returns the tiles whose files can have all that a file of this one has. An archive may have got a tile
    /// before some of its records were deleted.
    pub fn covering(self) -> impl Iterator<Item = Self> {
        self.is_thinned.then_some(Self { is_thinned: false, ..self }).into_iter().chain([self])
    }

    /// Returns whether a file of this tile has every hash or record of a file of a tile that it
    /// [may cover](Self::covering).
    #[must_use]
    pub fn covers(self, file: &[u8], other: Self, other_file: &[u8]) -> bool {
        if self.level.is_some() {
            return file == other_file;
        }
        self.read_records(file).zip(other.read_records(other_file)).is_some_and(|(own, wanted)| {
            own.iter().zip(&wanted).all(|(own, wanted)| wanted.is_none() || own == wanted)
        })
    }

    /// Returns a file of this tile as C2SP defines it, without compression. Clients expect gzip only if a
    /// web server announces it.
    #[must_use]
    pub fn uncompressed(self, file: Vec<u8>) -> Vec<u8> {
        if self.level.is_some() { file } else { decompress(&file).unwrap_or(file) }
    }

    /// Returns the records in a file of this tile, compressed or not, with `None` for each deleted one.
    /// Returns `None` if it is malformed.
    pub(crate) fn read_records(self, file: &[u8]) -> Option<Vec<Option<SealedRecord>>> {
        let decompressed = decompress(file);
        let entries = read_bundle(decompressed.as_deref().unwrap_or(file))?;
        let is_whole = entries.len() as u64 == self.width;
        let read = |entry: &[u8]| match entry {
            [] if self.is_thinned => Some(None),
            entry => SealedRecord::from_entry(entry).map(Some),
        };
        is_whole.then(|| entries.into_iter().map(read).collect())?
    }

    /// Returns the hashes in a file of this tile, or `None` if it has another length.
    pub(crate) fn read_hashes(self, file: &[u8]) -> Option<Vec<[u8; 32]>> {
        let (hashes, []) = file.as_chunks() else { return None };
        (hashes.len() as u64 == self.width).then(|| hashes.to_vec())
    }
}

/// Returns whether valid JSON is an object. Serde would also read a struct from an array.
pub(crate) fn is_object(json: &[u8]) -> bool {
    json.trim_ascii_start().starts_with(b"{")
}

/// Returns the content of a file that is exactly one gzip member. The first bytes do not tell: an
/// uncompressed file whose first entry has 8,075 bytes begins like gzip.
fn decompress(file: &[u8]) -> Option<Vec<u8>> {
    let mut decoder = GzDecoder::new(file);
    let mut content = Vec::new();
    // The file is untrusted, and a short one can decompress to far more.
    (&mut decoder).take(FILE_BYTES_MAX).read_to_end(&mut content).ok()?;
    decoder.get_ref().is_empty().then_some(content)
}

impl fmt::Display for Tile {
    /// Writes the path below the folder of the log.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.level {
            Some(level) => write!(f, "tile/{level}/")?,
            None if self.is_thinned => f.write_str("tile/kept/")?,
            None => f.write_str("tile/entries/")?,
        }
        for group in (1..=self.index.checked_ilog(1_000).unwrap_or(0)).rev() {
            write!(f, "x{:03}/", self.index / 1_000_u64.pow(group) % 1_000)?;
        }
        write!(f, "{:03}", self.index % 1_000)?;
        if self.width < TILE_WIDTH { write!(f, ".p/{}", self.width) } else { Ok(()) }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_tile_has_exactly_one_path() {
        let size = 1_234_067 * 256 + 8;
        for path in ["tile/0/x001/x234/067.p/8", "tile/entries/000", "tile/1/x001/000"] {
            assert_eq!(Tile::parse(path, size).unwrap().to_string(), path);
        }
        for path in [
            "tile/0/x001/x234/067",
            "tile/0/x001/x234/067.p/7",
            "tile/0/x001/x234/068",
            "tile/0/x000/001",
            "tile/00/001",
            "tile/0/1",
            "tile/8/000",
            "tile/4294967295/000",
            "tile/0/x018/x446/x744/x073/x709/x551/615",
        ] {
            assert_eq!(Tile::parse(path, size), None, "{path}");
        }
    }

    #[test]
    fn records_are_read_with_and_without_compression() {
        let tile = Tile::new(None, 0, 1).unwrap();
        // The length of the second entry and its first byte are the beginning of a gzip member.
        for length in [100, 0x1f8b] {
            let plain = write_bundle([vec![8; length]]).unwrap();
            let mut encoder = GzEncoder::new(Vec::new(), Compression::fast());
            encoder.write_all(&plain).unwrap();
            let compressed = encoder.finish().unwrap();
            assert!(tile.read_records(&plain).is_some() && tile.is_same(&plain, &compressed));
            assert_eq!(tile.uncompressed(compressed.clone()), plain);
            assert_eq!(tile.uncompressed(plain.clone()), plain);
            for mut file in [plain, compressed] {
                file.push(0);
                assert!(tile.read_records(&file).is_none());
            }
        }
    }

    /// The example of the specification, a tree of 70,000 records.
    #[test]
    fn one_record_needs_its_path_and_the_partial_tiles() {
        let tiles: Vec<Tile> = Tile::proving(300..301, 70_000, true).collect();
        let paths: Vec<String> = tiles.iter().map(ToString::to_string).collect();
        let expected = ["entries/001", "0/001", "0/273.p/112", "1/000", "1/001.p/17", "2/000.p/1"];
        assert_eq!(paths, expected.map(|path| format!("tile/{path}")));
        let sources = |at: usize| tiles[at].sources().collect::<Vec<_>>();
        assert_eq!([sources(0), sources(2), sources(5)], [[1], [273], [255]]);
        assert_eq!(sources(4), Vec::from_iter(256..273));
    }
}
