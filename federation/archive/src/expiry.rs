//! The files that only an archive has, and what remains of a log while lifecycle rules delete them.
//!
//! A tile is written when its last record is, so it is not older than the tiles below it. Only the
//! partial tiles of upper levels stay in use for long, and each head has a copy of them, its *edge*. So
//! no file needs an older one. But stores delete the files of a day in any order, and for that long the
//! oldest part of a log has holes.

use std::{collections::BTreeSet, io};

use exequatur_audit::TILE_WIDTH;
use exequatur_core::time::UnixTime;

use crate::{
    FILE_BYTES_MAX, Fault, HEADS, KEYS, LogPath, Repository, Tile, layout::LEVELS,
    verify::read_file,
};

/// The beginning of the names of edges, below the folder of a log. The size of the head follows.
pub const EDGES: &str = "edges/";
/// The name of the first file that a region writes to an empty archive, below the region's folder. While
/// it exists, nothing has expired.
pub const BEGUN: &str = "begun";

/// The time within which files may expire in any order: a batch of a day, and a day of delay.
const RAGGED_SECONDS: u64 = 2 * 86_400;
/// The number of heads in that time at the default interval. Heads without an edge have no time.
const RAGGED_HEADS: usize = 576;
/// The length of the time at the beginning of an edge.
const TIME_BYTES: usize = 8;

/// The right edge of a tree, which an archive stores with each head.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Edge<'a> {
    /// The time at which the file was written. It is not signed.
    pub written_at: UnixTime,
    /// The partial tiles of hashes, one after the other from level 0 up.
    pub hashes: &'a [u8],
}

/// The files of a log, together with the tiles of hashes that follow from other files. Those are
/// verified like any tile.
pub(crate) struct LogFiles<'a> {
    files: &'a dyn Repository,
    size: u64,
    /// The tiles to verify.
    pub(crate) tiles: BTreeSet<Tile>,
    /// The number of them that are files.
    pub(crate) stored: usize,
    pub(crate) without_leaves: u64,
    pub(crate) expired_before: u64,
}

impl<'a> Edge<'a> {
    /// Returns the tiles of the edge of a log of `size` records, in the order of the file.
    pub fn tiles(size: u64) -> impl Iterator<Item = Tile> {
        LEVELS.filter_map(move |level| Tile::partial(level, size))
    }

    /// Reads a file. Returns `None` if it is too short for a time.
    #[must_use]
    pub fn read(file: &'a [u8]) -> Option<Self> {
        let (time, hashes) = file.split_first_chunk::<TIME_BYTES>()?;
        Some(Self { written_at: UnixTime::from_seconds(u64::from_be_bytes(*time)), hashes })
    }

    /// Returns the file.
    #[must_use]
    pub fn to_bytes(self) -> Vec<u8> {
        [self.written_at.seconds().to_be_bytes().as_slice(), self.hashes].concat()
    }

    fn tile(self, wanted: Tile, size: u64) -> Option<Vec<u8>> {
        let mut rest = self.hashes;
        let mut found = None;
        for tile in Self::tiles(size) {
            let (hashes, after) = rest.split_at_checked(usize::try_from(tile.width * 32).ok()?)?;
            rest = after;
            if tile == wanted {
                found = Some(hashes.to_vec());
            }
        }
        found.filter(|_| rest.is_empty())
    }
}

impl<'a> LogFiles<'a> {
    /// Finds the tiles of a head of `size` records among the `names` in the folder of a log. Returns
    /// `None` if the log has expired so far that nothing leads to its root.
    pub(crate) fn survey(
        files: &'a dyn Repository,
        log: &LogPath,
        names: &[&str],
        size: u64,
        may_expire: bool,
    ) -> Result<Option<Self>, Fault> {
        let all: BTreeSet<Tile> = names.iter().filter_map(|name| Tile::parse(name, size)).collect();
        let is_needed =
            |tile: &Tile| !tile.is_thinned || !all.contains(&Tile { is_thinned: false, ..*tile });
        let mut tiles: BTreeSet<Tile> = all.iter().copied().filter(is_needed).collect();
        let has_records = tiles.iter().any(|tile| tile.level.is_none());
        let is_whole = |tiles: &BTreeSet<Tile>, index| {
            let has = |level, is_thinned| {
                Tile::new(level, index, size)
                    .is_some_and(|tile| tiles.contains(&Tile { is_thinned, ..tile }))
            };
            has(Some(0), false) && (!has_records || has(None, false) || has(None, true))
        };
        // A hole in a log that still has its beginning is no expiry.
        let is_expiring = may_expire && !is_whole(&tiles, 0);
        if names.contains(&format!("{EDGES}{size}").as_str()) {
            tiles.extend(Edge::tiles(size));
        }
        let mut complete_from =
            names.iter().filter_map(|name| head_of(name)).min().map(|(size, _)| size);
        let mut expired_before = 0;
        if is_expiring {
            let ragged = ragged_until(files, log, names)?.min(size);
            let records = all.iter().filter(|tile| tile.level.is_none() && !tile.is_thinned);
            let records = records.filter(|tile| tile.records().end <= ragged);
            tiles.extend(records.map(|tile| Tile { level: Some(0), ..*tile }));
            if ragged == size && Edge::tiles(size).any(|tile| !tiles.contains(&tile)) {
                return Ok(None);
            }
            let is_gone = |tile: Tile| tile.records().end <= ragged && !tiles.contains(&tile);
            let connected = tiles.iter().filter(|tile| !path_to_root(**tile, size).any(is_gone));
            tiles = connected.copied().collect();
            let count =
                if ragged == size { size.div_ceil(TILE_WIDTH) } else { ragged / TILE_WIDTH };
            let last = (0..count).rev().find(|index| !is_whole(&tiles, *index));
            expired_before = last.map_or(0, |index| size.min((index + 1) * TILE_WIDTH));
            complete_from = Some(ragged);
        }
        let without_leaves =
            complete_from.map_or(Ok(0), |from| check_leaves(&tiles, from, size))?;
        let stored = tiles.intersection(&all).count();
        Ok(Some(Self { files, size, tiles, stored, without_leaves, expired_before }))
    }

    /// Makes a tile of hashes from the edge, or from the records whose leaves it has.
    fn derive(&self, log: &LogPath, tile: Tile) -> io::Result<Option<Vec<u8>>> {
        if tile.width < TILE_WIDTH
            && let Some(file) =
                self.files.read(&format!("{log}/{EDGES}{}", self.size), FILE_BYTES_MAX)?
        {
            return Ok(Edge::read(&file).and_then(|edge| edge.tile(tile, self.size)));
        }
        if tile.level != Some(0) {
            return Ok(None);
        }
        let records = Tile { level: None, ..tile };
        let file = self.files.read(&format!("{log}/{records}"), FILE_BYTES_MAX)?;
        let entries = file.and_then(|file| records.read_records(&file));
        Ok(entries.map(|entries| entries.iter().flatten().flat_map(|entry| entry.leaf).collect()))
    }
}

impl Repository for LogFiles<'_> {
    fn paths(&self) -> Box<dyn Iterator<Item = &str> + '_> {
        self.files.paths()
    }

    fn read(&self, path: &str, limit: u64) -> io::Result<Option<Vec<u8>>> {
        if let Some(file) = self.files.read(path, limit)? {
            return Ok(Some(file));
        }
        let Some((log, name)) = LogPath::split(path) else { return Ok(None) };
        match Tile::parse(name, self.size) {
            Some(tile) if tile.level.is_some() && self.tiles.contains(&tile) => {
                self.derive(&log, tile)
            }
            Some(_) | None => Ok(None),
        }
    }
}

/// Reads the name of a head below the folder of its log: `heads/SIZE`, or `heads/SIZE.N` for a later copy
/// with `N` signatures. Returns the size, and `N` or 0.
#[must_use]
pub fn head_of(name: &str) -> Option<(u64, u64)> {
    let rest = name.strip_prefix(HEADS)?;
    let (size, signatures) = rest.split_once('.').unwrap_or((rest, "0"));
    decimal(size).zip(decimal(signatures))
}

/// Reads a number without a sign or leading zeros, so that each number has only one file name.
pub(crate) fn decimal(digits: &str) -> Option<u64> {
    digits.parse::<u64>().ok().filter(|number| number.to_string() == digits)
}

/// Returns the regions whose files are an archive from which some may have expired.
pub(crate) fn expiring_regions(files: &dyn Repository) -> BTreeSet<&str> {
    let mut archives = BTreeSet::new();
    let mut intact = BTreeSet::new();
    for path in files.paths() {
        let Some((region, rest)) = path.split_once('/') else { continue };
        let is_head = LogPath::split(path).is_some_and(|(_, name)| name.starts_with(HEADS));
        if rest == BEGUN {
            intact.insert(region);
        } else if is_head || rest.starts_with(KEYS) {
            archives.insert(region);
        }
    }
    archives.difference(&intact).copied().collect()
}

/// Returns the size up to which the files of a log are about as old as its oldest one.
///
/// A writer of the archive can move this size. That gains nothing over deleting all earlier files:
/// either way the records before the last hole count as expired.
fn ragged_until(files: &dyn Repository, log: &LogPath, names: &[&str]) -> Result<u64, Fault> {
    let edges: BTreeSet<u64> =
        names.iter().filter_map(|name| decimal(name.strip_prefix(EDGES)?)).collect();
    let heads: BTreeSet<u64> =
        names.iter().filter_map(|name| head_of(name)).map(|(size, _)| size).collect();
    let first_edge = edges.first().copied().unwrap_or(u64::MAX);
    if let Some(size) = heads.range(..first_edge).nth(RAGGED_HEADS) {
        return Ok(*size);
    }
    let mut oldest = None;
    for size in edges {
        let file = format!("{EDGES}{size}");
        let bytes = read_file(files, log, &file)?;
        let written_at = Edge::read(&bytes).ok_or(Fault::Malformed { file })?.written_at.seconds();
        if written_at.saturating_sub(*oldest.get_or_insert(written_at)) > RAGGED_SECONDS {
            // The heads just before this one may be gone, so only its own last tile is certainly younger.
            return Ok(size.saturating_sub(1));
        }
    }
    Ok(u64::MAX)
}

/// Returns the tiles of hashes that connect a tile with the root, beginning with its own.
fn path_to_root(tile: Tile, size: u64) -> impl Iterator<Item = Tile> {
    let own = Tile::new(Some(tile.level.unwrap_or(0)), tile.index, size);
    std::iter::successors(own, move |below| {
        let level = below.level.filter(|_| below.width == TILE_WIDTH)?;
        Tile::new(Some(level + 1), below.index / TILE_WIDTH, size)
    })
}

/// Checks that an archive has the leaves of all records from `first` on. Returns the number of earlier
/// records whose leaves it lacks: they may have expired, or the region may have deleted them before it
/// began the archive.
fn check_leaves(tiles: &BTreeSet<Tile>, first: u64, size: u64) -> Result<u64, Fault> {
    let mut later = (first / TILE_WIDTH..).map_while(|index| Tile::new(Some(0), index, size));
    if let Some(tile) = later.find(|tile| !tiles.contains(tile)) {
        return Err(Fault::Missing { file: tile.to_string() });
    }
    let leaves = tiles.iter().filter(|tile| tile.level == Some(0));
    Ok(size - leaves.map(|tile| tile.width).sum::<u64>())
}
