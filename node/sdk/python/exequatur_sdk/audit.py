"""Verifies an audit bundle as federation/docs/audit-format.md defines it. This file also runs alone, as a script."""

import argparse
import base64
import functools
import io
import json
import os
import re
import sys
import tarfile
import zlib
from collections.abc import Iterator, Sequence
from hashlib import sha256
from typing import Any, NoReturn

from cryptography.exceptions import InvalidSignature
from cryptography.hazmat.primitives import hashes
from cryptography.hazmat.primitives.asymmetric import ec, ed25519, utils

_FILE_BYTES_MAX, _HEADER_BYTES_MAX = 17 << 20, 1 << 16
_P256_ORDER = 0xFFFFFFFF00000000FFFFFFFFFFFFFFFFBCE6FAADA7179E84F3B9CAC2FC632551
_LOG = re.compile("[0-9a-f]{16}")
_TILE = re.compile(r"tile/(entries|kept|[0-7])/((?!x000)(?:x[0-9]{3}/){0,6}[0-9]{3})(?:\.p/([1-9][0-9]{0,2}))?")
_HEAD = re.compile("heads/(0|[1-9][0-9]*)")
_BODY = re.compile(r"([^\x00-\x1f]+)\n([1-9][0-9]{0,18})\n(\S+)\n")
_SIGNATURE = re.compile(r"\u2014 ([^\s+]+) (\S+)")
_LOSSES = {"log_continued": "predecessor", "records_lost": "of_log"}
_Json = dict[str, Any]
_Spans = list[tuple[int, int]]  # ranges of records: the start and the end


class Refused(Exception):
    """A rule of the format is broken."""


def _require(condition: object, message: str) -> None:
    if not condition:
        raise Refused(message)


def _base64(text: str) -> bytes:
    if base64.b64encode(data := base64.b64decode(text)).decode() != text:
        raise ValueError("not canonical base64")
    return data


def _tree(nodes: Sequence[bytes]) -> bytes:
    """Returns the tree hash of one or more leaf hashes (RFC 6962 section 2.1)."""
    if len(nodes) == 1:
        return nodes[0]
    split = 1 << (len(nodes) - 1).bit_length() - 1
    return sha256(b"\x01" + _tree(nodes[:split]) + _tree(nodes[split:])).digest()


def _read(path: str) -> bytes:
    with open(path, "rb") as file:
        if len(data := file.read(_FILE_BYTES_MAX + 1)) > _FILE_BYTES_MAX:
            raise ValueError(f"{path} has more than 17 MiB")
    return data


class _Headers(io.BufferedReader):
    def read(self, size: int | None = -1) -> bytes:  # tarfile reads an extended header whole.
        _require(size is not None and 0 <= size <= _HEADER_BYTES_MAX, "a header of the tar file is too long")
        return super().read(size)


class Bundle:
    """The files of a tar file or a folder. Only their places are in memory."""

    def __init__(self, path: str):
        self.files: dict[str, tuple[str, int, int]] = {}  # the file that holds it, the offset and the size
        (self._list_folder if os.path.isdir(path) else self._list_tar)(path)

    def _list_folder(self, path: str, prefix: str = "") -> None:
        for entry in list(os.scandir(path)):
            if entry.is_dir(follow_symlinks=False):
                self._list_folder(entry.path, f"{prefix}{entry.name}/")
            else:
                _require(entry.is_file(follow_symlinks=False), f"{prefix}{entry.name} is not a regular file")
                self.files[prefix + entry.name] = (entry.path, 0, entry.stat().st_size)

    def _list_tar(self, path: str) -> None:
        with _Headers(io.FileIO(path)) as file, tarfile.open(fileobj=file, mode="r:") as tar:
            while member := tar.next():
                parts = member.name.split("/")
                _require(not member.name.startswith("/") and ".." not in parts, f"{member.name} leaves the bundle")
                if not member.isdir():
                    name = "/".join(part for part in parts if part not in ("", "."))
                    regular = member.type in (tarfile.REGTYPE, tarfile.AREGTYPE) and not member.issparse()
                    _require(regular and member.size >= 0, f"{name} is not a regular file")
                    _require(name not in self.files, f"two files have the path {name}")
                    self.files[name] = (path, member.offset_data, member.size)
            # tarfile stops silently at a broken header. Other programs may find files behind it.
            file.seek(tar.offset)
            while block := file.read(_HEADER_BYTES_MAX):
                _require(not any(block), "the tar file has data after its last file")

    def read(self, name: str) -> bytes:
        _require(name in self.files, f"{name} is missing")
        path, offset, size = self.files[name]
        _require(size <= _FILE_BYTES_MAX, f"{name} has more than 17 MiB")
        with open(path, "rb") as file:
            file.seek(offset)
            return file.read(size)


class Key:
    """The key of a log, or of a witness if `log` is None."""

    def __init__(self, region: str, log: str | None, text: str, is_former: bool = False):
        self.region, self.log, self.is_former = region, log, is_former
        self.began_after = 0  # a time at which the log did not exist yet
        self.name, identifier, encoded = text.split("+", 2)
        data = _base64(encoded)
        self.id = sha256(self.name.encode() + b"\n" + data).digest()[:4]
        _require(self.id.hex() == identifier.lower(), f"the key {self.name} has a wrong id")
        p256 = b"\xffexequatur/p256/" + (b"checkpoint/" if log else b"cosignature/")
        if data[:-32] == (b"\x01" if log else b"\x04"):
            self.public = data[-32:]
            self._key: Any = ed25519.Ed25519PublicKey.from_public_bytes(self.public)
        else:
            _require(data[:-33] == p256, f"the key {self.name} has a wrong type")
            self.public = data[-33:]
            self._key = ec.EllipticCurvePublicKey.from_encoded_point(ec.SECP256R1(), self.public)

    def has_signed(self, body: bytes, signature: bytes) -> bool:
        if self.log is None:
            body, signature = b"cosignature/v1\ntime %d\n" % int.from_bytes(signature[:8]) + body, signature[8:]
        if len(signature) != 64:
            return False
        try:
            if isinstance(self._key, ed25519.Ed25519PublicKey):
                self._key.verify(signature, body)
                return True
            r, s = int.from_bytes(signature[:32]), int.from_bytes(signature[32:])
            self._key.verify(utils.encode_dss_signature(r, s), body, ec.ECDSA(hashes.SHA256()))
            return s <= _P256_ORDER // 2
        except InvalidSignature:
            return False


def read_keys(paths: Sequence[str]) -> list[Key]:
    """Reads several lists of keys as one, without revoked keys. Raises ValueError for any other file."""
    found: dict[str, list[Key]] = {"keys": [], "former_witnesses": [], "revoked": []}
    for path in paths:
        try:
            members = {"former_witnesses": [], "revoked": []} | json.loads(_read(path).decode())
            for member, rows in found.items():
                is_former = member == "former_witnesses"
                for item in members[member]:
                    region, log = item["region"], item["log"]
                    if not isinstance(region, str) or not (log is None or (_LOG.fullmatch(log) and not is_former)):
                        raise ValueError("not a region and a log")
                    rows.append(key := Key(region, log, item["key"], is_former))
                    if (began_after := item.get("began_after")) is not None:
                        if type(began_after) is not int or began_after < 0:
                            raise ValueError("not a time")
                        key.began_after = began_after
        except (AttributeError, KeyError, RecursionError, Refused, TypeError, ValueError) as error:
            raise ValueError(f"{path} is not a list of keys") from error
    revoked = {(key.region, key.public) for key in found["revoked"]}
    keys = [key for key in found["keys"] + found["former_witnesses"] if (key.region, key.public) not in revoked]
    owners = {key.public: key.region for key in keys}
    for key in keys:
        if owners[key.public] != key.region:
            raise ValueError(f"{key.region} and {owners[key.public]} have the same key")
    return keys


class Checkpoint:
    """A checkpoint. Its content is not verified until `signers` returns a key of its log."""

    def __init__(self, data: bytes, name: str, failure: type[Exception] = ValueError):
        try:
            self._body = data[: data.index(b"\n\n") + 1]
            body = _BODY.fullmatch(self._body.decode())
            if not body or not data.endswith(b"\n") or int(body[2]) > 1 << 62 or len(_base64(body[3])) != 32:
                raise ValueError("not an origin, a size and a root")
            self.origin, self.size, self.root = body[1], int(body[2]), _base64(body[3])
            self._signatures: set[tuple[str, bytes]] = set()
            for line in io.BytesIO(data[len(self._body) + 1 :]):
                match = _SIGNATURE.fullmatch(line[:-1].decode())
                if not match or len(signature := _base64(match[2])) <= 4:
                    raise ValueError("not a signature")
                self._signatures.add((match[1], signature))
        except ValueError as error:
            raise failure(f"{name} is not a checkpoint") from error

    def signers(self, keys: Sequence[Key]) -> Iterator[tuple[Key, bytes]]:
        """Yields keys with their signatures. A wrong signature of one of the keys is refused (signed-note)."""
        for name, signature in sorted(self._signatures):
            if known := [key for key in keys if (key.name, key.id) == (name, signature[:4])]:
                valid = [key for key in known if key.has_signed(self._body, signature[4:])]
                _require(valid, f"the signature of {name} is wrong")
                yield valid[0], signature[4:]


class _Log:
    def __init__(self, bundle: Bundle, folder: str, names: list[str]):
        self._bundle, self._folder = bundle, folder
        self.heads = [int(match[1]) for match in map(_HEAD.fullmatch, names) if match]
        newest = max(self.heads, default=None)
        path = f"{folder}/checkpoint" if newest is None else f"{folder}/heads/{newest}"
        self.checkpoint = Checkpoint(bundle.read(path), path, Refused)
        _require(newest in (None, self.checkpoint.size), f"{path} has another size")
        # A partial tile is read once, so a file that changes cannot replace it after its proof.
        full, partial = functools.lru_cache(maxsize=16)(self._tile), functools.cache(self._tile)
        self.tile = lambda level, index: (full if self.width(level, index) == 256 else partial)(level, index)

    def width(self, level: int, index: int) -> int:
        return max(0, min(256, (self.checkpoint.size >> 8 * level) - 256 * index))

    def _path(self, kind: int | str, index: int, width: int) -> str:
        *groups, last = f"{index:,}".split(",")
        name = "".join(f"x{group:0>3}/" for group in groups) + last.zfill(3)
        return f"{self._folder}/tile/{kind}/{name}" + (f".p/{width}" if width < 256 else "")

    def _tile(self, level: int, index: int) -> list[bytes]:
        """Returns the hashes of a tile that leads to a partial tile. `root` proves the partial tiles."""
        width = self.width(level, index)
        data = self._bundle.read(path := self._path(level, index, width))
        _require(len(data) == 32 * width, f"{path} has a wrong length")
        nodes = [data[start : start + 32] for start in range(0, len(data), 32)]
        if width == 256:
            _require(_tree(nodes) == self.tile(level + 1, index >> 8)[index & 255], f"{path} does not lead to the root")
        return nodes

    def root(self, size: int) -> bytes:
        so_far: list[bytes] = []
        for level in range(8):
            index, width = divmod(size >> 8 * level, 256)
            if width:
                so_far = [_tree(self.tile(level, index)[:width] + so_far)]
        return so_far[0]

    def records(self, kind: str, index: int) -> Iterator[tuple[int, _Json]]:
        """Yields the proven records of a file with their numbers."""
        leaves = self.tile(0, index)
        path = self._path(kind, index, len(leaves))
        member = zlib.decompressobj(wbits=31)
        try:
            data = member.decompress(self._bundle.read(path), _FILE_BYTES_MAX)
        except zlib.error as error:
            raise Refused(f"{path} is not a gzip member") from error
        _require(member.eof and not member.unused_data, f"{path} is not one gzip member of at most 17 MiB")
        end = 0
        for number, leaf in enumerate(leaves, 256 * index):
            start = end + 2
            end = start + int.from_bytes(data[end:start])
            if kind == "kept" and start == end <= len(data):
                continue
            entry = data[start:end]
            if end > len(data) or sha256(b"\x00" + entry).digest() != leaf or not (record := _record(entry)):
                raise Refused(f"record {number} was changed")
            yield number, record
        _require(end == len(data), f"{path} has data after its last entry")


def _record(entry: bytes) -> _Json | None:
    try:
        record = json.loads(entry[64:].decode(), parse_constant=int)  # `int` refuses `NaN` and `Infinity`.
    except (RecursionError, ValueError):
        return None
    valid = isinstance(record, dict) and type(record.get("at")) is int and type(record.get("event")) is str
    return record if valid else None


def _pruned(record: _Json) -> _Spans:
    """Returns the ranges that a `records_pruned` names: none if any part of it is malformed."""
    match record:
        case {"of_log": str(), "records": list(items), "requests_before": requests, "changes_before": changes}:
            spans: list[Any] = [(it.get("start"), it.get("end")) if type(it) is dict else (0, 0) for it in items]
            valid = all(type(start) is type(end) is int and 0 <= start < end for start, end in spans)
            if valid and type(requests) is type(changes) is int:
                return spans
    return []


def _others(spans: _Spans, size: int) -> _Spans:
    """Returns the sorted and coalesced ranges of the numbers below `size` that are in none of the ranges."""
    others, position = [], 0
    for start, end in sorted([*spans, (size, size)]):
        if position < start <= size:
            others.append((position, start))
        position = max(position, end)
    return others


def _signed(checkpoint: Checkpoint, region: str, log: str, keys: Sequence[Key], quorum: int | None) -> _Json:
    own = [key for key in keys if (key.region, key.log, key.name) == (region, log, checkpoint.origin)]
    _require(list(checkpoint.signers(own)), "no key of the log has signed the checkpoint")
    others = [key for key in keys if key.log is None and key.region != region]
    # A region that has left can still cosign anything, so it counts only if the auditor chooses the quorum.
    others = [key for key in others if quorum is not None or not key.is_former]
    cosigners = dict(sorted((key.region, int.from_bytes(data[:8])) for key, data in checkpoint.signers(others)))
    witnesses = len({key.region for key in others})
    quorum = min(witnesses, witnesses // 2 + 1) if quorum is None else quorum
    _require(len(cosigners) >= quorum, f"{len(cosigners)} of {witnesses} witnesses cosigned, the quorum is {quorum}")
    head = {"region": region, "log": log, "size": checkpoint.size, "root": checkpoint.root.hex()}
    return head | {"cosigners": cosigners, "witnesses": witnesses}


def _proven(log: _Log, names: list[str], earlier: Sequence[Checkpoint], pruned: dict[str, _Spans]) -> tuple[_Json, int]:
    """Returns what the tiles prove and how many files are tiles. Adds the ranges that records name to `pruned`."""
    size = log.checkpoint.size
    _require(log.root(size) == log.checkpoint.root, "the tiles do not give the root of the checkpoint")
    for old in earlier:
        _require(old.size <= size, f"the log is shorter than the earlier checkpoint of size {old.size}")
        _require(log.root(old.size) == old.root, f"the log does not continue the earlier checkpoint of size {old.size}")
    continues = max((old.size for old in earlier), default=0)
    tiles: dict[tuple[int, int], str] = {}  # the kind, by the level (-1 for records) and the index
    for match in filter(None, map(_TILE.fullmatch, names)):
        level, index = int(match[1]) if match[1].isdigit() else -1, int(re.sub("[x/]", "", match[2]))
        if (width := log.width(max(level, 0), index)) and match[3] == (str(width) if width < 256 else None):
            if match[1] != "kept" or (width == 256 and (level, index) not in tiles):
                tiles[level, index] = match[1]
    without_leaves = 0
    if any(name.startswith("heads/") for name in names):
        for index in range(min(log.heads, default=size) >> 8, (size + 255) >> 8):
            log.tile(0, index)
        without_leaves = size - sum(log.width(0, index) for level, index in tiles if level == 0)
    proven: _Spans = []
    losses, last_at = [], None
    for (level, index), kind in sorted(tiles.items()):
        if level >= 0:
            log.tile(level, index)
            continue
        for number, record in log.records(kind, index):
            if number == size - 1:
                last_at = record["at"]
            if record["event"] in _LOSSES:
                of_log = record.get(_LOSSES[record["event"]])
                losses.append({"record": number, "of_log": of_log if type(of_log) in (int, str) else None})
            elif record["event"] == "records_pruned" and (spans := _pruned(record)):
                pruned.setdefault(record["of_log"], []).extend(spans)
            proven.append((proven.pop()[0] if proven and proven[-1][1] == number else number, number + 1))
    found = {"continues": continues, "proven": proven, "losses": losses, "without_leaves": without_leaves}
    return found | {"last_at": last_at}, len(tiles)


def verify(bundle: Bundle, keys: list[Key], earlier: list[Checkpoint], quorum: int | None) -> tuple[_Json, bool]:
    """Returns the report, and whether there is a loss, a gap or a missing log. Raises Refused."""
    folders: dict[str, list[str]] = {}
    for parts in (name.split("/", 2) for name in sorted(bundle.files)):
        if len(parts) == 3 and _LOG.fullmatch(parts[1]):
            folders.setdefault(f"{parts[0]}/{parts[1]}", []).append(parts[2])
    unsigned = {key for key, names in folders.items() if not any(re.match(r"checkpoint\Z|heads/", it) for it in names)}
    folders = {folder: names for folder, names in folders.items() if folder not in unsigned}
    _require(folders, "the bundle has no log")
    logs, origins, incomplete = [], set(), False
    pruned: dict[str, dict[str, _Spans]] = {}  # by the region and the log
    ends: dict[str, list[Any]] = {}  # by the region: the end of each log, or None if it is unknown
    unverified = len(bundle.files) - ("README" in bundle.files)
    for folder, names in folders.items():
        region, number = folder.split("/")
        try:
            log = _Log(bundle, folder, names)
            head = _signed(log.checkpoint, region, number, keys, quorum)
            own = [old for old in earlier if old.origin == log.checkpoint.origin]
            content, tiles = _proven(log, names, own, pruned.setdefault(region, {}))
        except Refused as error:
            raise Refused(f"{folder}: {error}") from error
        ends.setdefault(region, []).append(max(head["cosigners"].values(), default=content.pop("last_at")))
        logs.append(head | content)
        origins.add(log.checkpoint.origin)
        unverified -= tiles + 1
    for report in logs:  # A later log may name the deleted records of an earlier one.
        proven, size, continues = report["proven"], report["size"], report["continues"]
        absent = _others(proven + pruned[report["region"]].get(report["log"], []), size)
        gap = proven and any(min(proven[0][0], continues or size) < end < proven[-1][1] for _, end in absent)
        incomplete |= bool(gap or report["losses"])
        for key, spans in (("proven", proven), ("deleted", _others(proven + absent, size)), ("absent", absent)):
            report[key] = [{"start": start, "end": end} for start, end in spans]
    for old in earlier:
        _require(old.origin in origins, f"no log has the origin {old.origin} of an earlier checkpoint")
    regions = {report["region"] for report in logs}
    named = sorted({(key.region, key.log) for key in keys if key.log and key.region in regions})
    named = sorted({*named, *(tuple(folder.split("/")) for folder in unsigned)})
    missing, later = [], []
    for region, number in named:
        if (folder := f"{region}/{number}") in folders:
            continue
        path = {"region": region, "log": number}
        began_after = min((key.began_after for key in keys if (key.region, key.log) == (region, number)), default=0)
        if folder not in unsigned and None not in ends[region] and began_after > max(0, *ends[region]):
            later.append(path | {"began_after": began_after, "bundle_until": max(ends[region])})
        else:
            missing.append(path)
    result = {"logs": logs, "missing_logs": missing, "unverified_files": unverified}
    return result | ({"later_logs": later} if later else {}), incomplete or bool(missing)


class _Parser(argparse.ArgumentParser):
    def error(self, message: str) -> NoReturn:
        raise ValueError(message)


def main(arguments: Sequence[str] | None = None) -> int:
    parser = _Parser(description="Verifies an audit bundle.", allow_abbrev=False)
    parser.add_argument("bundle", metavar="BUNDLE", help="a tar file or a folder")
    parser.add_argument("--keys", metavar="FILE", action="append", required=True, help="a list of keys")
    parser.add_argument("--checkpoint", metavar="FILE", action="append", default=[], help="an earlier checkpoint")
    parser.add_argument("--quorum", metavar="N", type=int, help="how many witnesses must cosign, instead of a majority")
    try:
        options = parser.parse_args(arguments)
        if (options.quorum or 0) < 0:
            parser.error("the quorum is negative")
        keys, earlier = read_keys(options.keys), [Checkpoint(_read(path), path) for path in options.checkpoint]
        report, incomplete = verify(Bundle(options.bundle), keys, earlier, options.quorum)
        print(json.dumps(report, separators=(",", ":")), flush=True)
        return 4 if incomplete else 0
    except Exception as error:  # tarfile raises many types for a broken file.
        # Names from a bundle reach the terminal without control characters.
        print("error:", (str(error) or type(error).__name__).encode("unicode_escape").decode(), file=sys.stderr)
        return 3 if isinstance(error, Refused) else 1


if __name__ == "__main__":
    sys.exit(main())
