"""The sections "Hashes" and "Archives": the tiles of one checkpoint, and which of them have expired."""

import functools
import re
from collections.abc import Iterator, Sequence
from hashlib import sha256

from .files import Bundle, Refused, require
from .records import Json, entries, is_number, parse

_TILE = re.compile(r"tile/(entries|kept|[0-7])/((?!x000)(?:x[0-9]{3}/){0,6}[0-9]{3})(?:\.p/([1-9][0-9]{0,2}))?")
_EDGE = re.compile("edges/(0|[1-9][0-9]{0,19})")
_LEVELS = 8
_EXPIRY_HEADS = 576
_EXPIRY_SECONDS = 172_800


def _tree(nodes: Sequence[bytes]) -> bytes:
    """Returns the tree hash of one or more leaf hashes (RFC 6962 section 2.1)."""
    if len(nodes) == 1:
        return nodes[0]
    split = 1 << (len(nodes) - 1).bit_length() - 1
    return sha256(b"\x01" + _tree(nodes[:split]) + _tree(nodes[split:])).digest()


def _leaf(entry: bytes) -> bytes:
    return sha256(b"\x00" + entry).digest()


class Tiles:
    """The files of a log that belong to its checkpoint of `size` records. `names` are relative to `folder`."""

    def __init__(self, bundle: Bundle, folder: str, names: Sequence[str], size: int):
        self._bundle = bundle
        self._folder = folder
        self.size = size
        self.hashes: set[tuple[int, int]] = set()  # the level and the index of each file of hashes
        self.record_files: dict[int, str] = {}  # `entries` or `kept`, by the index
        self.expired_before = 0
        self._computed: set[int] = set()  # the tiles of level 0 that come from their records
        self._edges = sorted(filter(is_number, (int(match[1]) for match in map(_EDGE.fullmatch, names) if match)))
        for match in filter(None, map(_TILE.fullmatch, names)):
            kind = match[1]
            index = int(re.sub("[x/]", "", match[2]))
            width = self.width(int(kind) if kind.isdigit() else 0, index)
            if not width or match[3] != (str(width) if width < 256 else None):
                continue
            if kind.isdigit():
                self.hashes.add((int(kind), index))
            elif kind == "entries" or (width == 256 and index not in self.record_files):
                self.record_files[index] = kind
        self._partial = {(level, size >> 8 * (level + 1)) for level in range(_LEVELS) if (size >> 8 * level) % 256}
        # A partial tile is read once, so a file that changes cannot replace it after its proof.
        self._partial_tile = functools.cache(self._read_tile)
        self._full_tile = functools.lru_cache(maxsize=16)(self._read_tile)

    def width(self, level: int, index: int) -> int:
        return max(0, min(256, (self.size >> 8 * level) - 256 * index))

    def has(self, level: int, index: int) -> bool:
        is_in_edge = (level, index) in self._partial and self.has_edge
        return (level, index) in self.hashes or is_in_edge or (level == 0 and index in self._computed)

    @functools.cached_property
    def has_edge(self) -> bool:
        return self.size in self._edges

    @property
    def has_partial_tiles(self) -> bool:
        return all(self.has(*tile) for tile in self._partial)

    @property
    def leaves(self) -> int:
        """The number of records whose leaves the log has."""
        indexes = {index for level, index in self.hashes | self._partial if level == 0} | self._computed
        return sum(self.width(0, index) for index in indexes if self.has(0, index))

    @property
    def has_beginning(self) -> bool:
        """Whether index 0 is whole, without regard to the edge."""
        return (0, 0) in self.hashes and (0 in self.record_files or not self.record_files)

    def old_end(self, heads: Sequence[int]) -> int:
        """Returns `R`, where the part of an expiring log ends that may have holes. `heads` are sorted sizes."""
        without_edge = [size for size in heads if not self._edges or size < self._edges[0]]
        if len(without_edge) > _EXPIRY_HEADS:
            return min(without_edge[_EXPIRY_HEADS], self.size)
        first = None
        for size in self._edges:
            edge = self._bundle.read(path := f"{self._folder}/edges/{size}")
            require(len(edge) >= 8, f"{path} has no time")
            time = int.from_bytes(edge[:8])
            if first is None:
                first = time
            elif time > first + _EXPIRY_SECONDS:
                return min(size - 1, self.size)
        return self.size

    def expire(self, old_end: int) -> None:
        """Takes steps 2, 4 and 5 of "Expiry"."""

        def is_old(level: int, index: int) -> bool:
            return (256 * index + self.width(level, index)) << 8 * level <= old_end

        def is_cut_off(level: int, index: int) -> bool:
            while self.has(level, index) or not is_old(level, index):
                if self.width(level, index) < 256:
                    return False
                level, index = level + 1, index >> 8
            return True

        needs_records = bool(self.record_files)
        full = (index for index, kind in self.record_files.items() if kind == "entries")
        self._computed = {index for index in full if is_old(0, index) and not self.has(0, index)}
        hashes = {tile for tile in self.hashes if not is_cut_off(*tile)}
        self.record_files = {index: kind for index, kind in self.record_files.items() if not is_cut_off(0, index)}
        self._computed &= self.record_files.keys()
        self.hashes = hashes

        # From the last old index down. Each step needs a file, so a false size cannot make this long.
        index = (self.size - 1 >> 8) if old_end == self.size else (old_end >> 8) - 1
        while index >= 0 and self.has(0, index) and (index in self.record_files or not needs_records):
            index -= 1
        self.expired_before = min(256 * (index + 1), self.size)

    def tile(self, level: int, index: int) -> list[bytes]:
        """Returns the hashes of a tile that leads to a partial tile. `root` proves the partial tiles."""
        return (self._full_tile if self.width(level, index) == 256 else self._partial_tile)(level, index)

    def root(self, size: int) -> bytes:
        so_far: list[bytes] = []
        for level in range(_LEVELS):
            index, width = divmod(size >> 8 * level, 256)
            if width:
                so_far = [_tree(self.tile(level, index)[:width] + so_far)]
        return so_far[0]

    def records(self, index: int) -> Iterator[tuple[int, Json]]:
        """Yields the proven records of a file with their numbers."""
        leaves = self.tile(0, index)
        kind = self.record_files[index]
        for number, (leaf, entry) in enumerate(zip(leaves, self._entries(kind, index)), 256 * index):
            if kind == "kept" and not entry:
                continue
            record = parse(entry) if _leaf(entry) == leaf else None
            if record is None:
                raise Refused(f"record {number} was changed")
            yield number, record

    def _path(self, kind: int | str, index: int, width: int) -> str:
        *groups, last = f"{index:,}".split(",")
        name = "".join(f"x{group:0>3}/" for group in groups) + last.zfill(3)
        return f"{self._folder}/tile/{kind}/{name}" + (f".p/{width}" if width < 256 else "")

    def _entries(self, kind: str, index: int) -> list[bytes]:
        width = self.width(0, index)
        path = self._path(kind, index, width)
        return entries(self._bundle.read(path), width, kind == "kept", path)

    def _read_tile(self, level: int, index: int) -> list[bytes]:
        width = self.width(level, index)
        path = self._path(level, index, width)
        if level == 0 and index in self._computed:
            data = b"".join(map(_leaf, self._entries("entries", index)))
        elif (level, index) not in self.hashes and self.has(level, index):
            data = self._from_edge(level)
        else:
            data = self._bundle.read(path)
        require(len(data) == 32 * width, f"{path} has a wrong length")
        nodes = [data[start : start + 32] for start in range(0, len(data), 32)]
        if width == 256:
            require(_tree(nodes) == self.tile(level + 1, index >> 8)[index & 255], f"{path} does not lead to the root")
        return nodes

    def _from_edge(self, level: int) -> bytes:
        edge = self._bundle.read(path := f"{self._folder}/edges/{self.size}")
        lengths = [32 * ((self.size >> 8 * each) % 256) for each in range(_LEVELS)]
        require(len(edge) == 8 + sum(lengths), f"{path} has a wrong length")
        start = 8 + sum(lengths[:level])
        return edge[start : start + lengths[level]]
