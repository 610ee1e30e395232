"""The sections "Checkpoints" and "Keys": who has signed a checkpoint."""

import base64
import contextlib
import json
import re
from collections.abc import Iterable, Iterator, Sequence
from hashlib import sha256

from cryptography.exceptions import InvalidSignature
from cryptography.hazmat.primitives import hashes, serialization
from cryptography.hazmat.primitives.asymmetric import ec, ed25519, utils

from .files import LOG, Refused, read_file, require
from .records import Json, is_number

_P256_ORDER = 0xFFFFFFFF00000000FFFFFFFFFFFFFFFFBCE6FAADA7179E84F3B9CAC2FC632551
_P256_CHECKPOINT = b"\xffexequatur/p256/checkpoint/"
_P256_COSIGNATURE = b"\xffexequatur/p256/cosignature/"
_BODY = re.compile(r"([^\x00-\x1f]+)\n([1-9][0-9]{0,18})\n(\S+)\n")
_SIGNATURE = re.compile(r"\u2014 (\S+) (\S+)")


def _base64(text: str) -> bytes:
    if base64.b64encode(data := base64.b64decode(text)).decode() != text:
        raise ValueError("not canonical base64")
    return data


def _der(key: ec.EllipticCurvePublicKey) -> bytes:
    return key.public_bytes(serialization.Encoding.DER, serialization.PublicFormat.SubjectPublicKeyInfo)


class Key:
    """The key of a log, or of a witness if `log` is None. Raises ValueError if `text` is no key of that kind."""

    def __init__(self, region: str, log: str | None, text: str, is_former: bool = False):
        self.region = region
        self.log = log
        self.is_former = is_former
        self.began_after: int | None = None  # a time at which the ledger had not anchored the log yet
        self.anchored = 0  # the size of the log when the list was printed
        self.name, identifier, encoded = text.split("+", 2)
        data = _base64(encoded)
        self._key: ed25519.Ed25519PublicKey | ec.EllipticCurvePublicKey
        self.standard_id: bytes | None = None  # the id of a log's P-256 key under the type 0x02
        p256 = _P256_CHECKPOINT if log else _P256_COSIGNATURE
        if data[:-32] == (kind := b"\x01" if log else b"\x04"):
            self.public = data[-32:]
            self._key = ed25519.Ed25519PublicKey.from_public_bytes(self.public)
        else:
            kind = p256
            self._key = self._p256(data, p256)
            # Both types stand for one key, so keys are compared in one encoding.
            self.public = self._key.public_bytes(
                serialization.Encoding.X962, serialization.PublicFormat.CompressedPoint
            )
            if log:
                self.standard_id = sha256(_der(self._key)).digest()[:4]
        self.id = sha256(self.name.encode() + b"\n" + kind + self.public).digest()[:4]
        stated_id = self.standard_id if self.standard_id and data[0] == 2 else self.id
        if identifier != stated_id.hex():
            raise ValueError(f"the key {self.name} has a wrong id")

    def _p256(self, data: bytes, own_type: bytes) -> ec.EllipticCurvePublicKey:
        if data[:-33] == own_type:
            return ec.EllipticCurvePublicKey.from_encoded_point(ec.SECP256R1(), data[-33:])
        if self.log and data[:-91] == b"\x02":
            key = ec.EllipticCurvePublicKey.from_encoded_point(ec.SECP256R1(), data[-65:])
            if _der(key) == data[1:]:
                return key
        raise ValueError(f"the key {self.name} has a wrong type")

    def has_signed(self, body: bytes, identifier: bytes, signature: bytes) -> bool:
        """Checks what follows the id of the key in a line of a checkpoint."""
        if self.log is None:
            body = b"cosignature/v1\ntime %d\n" % int.from_bytes(signature[:8]) + body
            signature = signature[8:]
        try:
            if isinstance(self._key, ed25519.Ed25519PublicKey):
                self._key.verify(signature, body)
                return True
            if identifier == self.id:
                if len(signature) != 64:
                    return False
                signature = utils.encode_dss_signature(int.from_bytes(signature[:32]), int.from_bytes(signature[32:]))
            r, s = utils.decode_dss_signature(signature)
            self._key.verify(signature, body, ec.ECDSA(hashes.SHA256()))
            return s <= _P256_ORDER // 2 and utils.encode_dss_signature(r, s) == signature
        except (InvalidSignature, ValueError):
            return False


def _row(row: Json, is_former: bool) -> Key:
    region = row["region"]
    log = row.get("log")
    if not isinstance(region, str) or not (log is None or (LOG.fullmatch(log) and not is_former)):
        raise ValueError("not a region and a log")
    key = Key(region, log, row["key"], is_former)
    key.began_after = row.get("began_after")
    if row.get("anchored") is not None:
        key.anchored = row["anchored"]["records"]
    if not is_number(key.anchored) or not (key.began_after is None or is_number(key.began_after)):
        raise ValueError("not a size and a time")
    return key


def parse_keys(lists: Iterable[tuple[str, bytes]]) -> list[Key]:
    """Reads lists of keys, each a name and its content, as one without revoked keys. Raises ValueError."""
    found: dict[str, list[Key]] = {"keys": [], "former_witnesses": [], "revoked": []}
    for name, content in lists:
        try:
            members = {"former_witnesses": [], "revoked": []} | json.loads(content.decode())
            for member, keys in found.items():
                keys.extend(_row(row, member == "former_witnesses") for row in members[member])
        except (AttributeError, KeyError, RecursionError, TypeError, ValueError) as error:
            raise ValueError(f"{name} is not a list of keys") from error
    revoked = {(key.region, key.public) for key in found["revoked"]}
    keys = [key for key in found["keys"] + found["former_witnesses"] if (key.region, key.public) not in revoked]
    owners = {key.public: key.region for key in keys}
    for key in keys:
        if owners[key.public] != key.region:
            raise ValueError(f"{key.region} and {owners[key.public]} have the same key")
    return keys


def failover_windows(lists: Iterable[tuple[str, bytes]]) -> list[Json]:
    """Returns the windows of several lists in order, each once and with its latest known end. Raises ValueError."""
    ends: dict[tuple[str, int, str], int | None] = {}
    for name, content in lists:
        try:
            for row in json.loads(content.decode()).get("failover_windows", ()):
                window = region, since, stand_in = row["region"], row["since"], row["stand_in"]
                until = row.get("until")
                has_names = isinstance(region, str) and isinstance(stand_in, str)
                if not (has_names and is_number(since) and (until is None or is_number(until))):
                    raise ValueError("not two regions and two times")
                ends[window] = max((end for end in (until, ends.get(window)) if end is not None), default=None)
        except (AttributeError, KeyError, RecursionError, TypeError, ValueError) as error:
            raise ValueError(f"{name} is not a list of keys") from error
    names = ("region", "since", "stand_in", "until")
    return [dict(zip(names, (*window, ends[window]), strict=True)) for window in sorted(ends)]


def read_keys(paths: Sequence[str]) -> list[Key]:
    """Reads several lists of keys as one, without revoked keys. Raises ValueError for any other file."""
    return parse_keys((path, read_file(path)) for path in paths)


def began_after(keys: Sequence[Key], region: str, log: str) -> int | None:
    """Returns a time at which the log had no anchor yet, or None unless every row of the log has one."""
    times = [key.began_after for key in keys if (key.region, key.log) == (region, log)]
    return None if None in times else min((time for time in times if time is not None), default=None)


class TooFewCosignatures(Refused):
    """All signatures of a checkpoint are right, but too few witnesses have cosigned it."""


class Checkpoint:
    """A checkpoint. Its content is not verified until `signers` returns a key of its log."""

    def __init__(self, data: bytes, name: str, failure: type[Exception] = ValueError):
        try:
            self._body = data[: data.index(b"\n\n") + 1]
            body = _BODY.fullmatch(self._body.decode())
            if not body or not data.endswith(b"\n") or int(body[2]) > 1 << 62 or len(_base64(body[3])) != 32:
                raise ValueError("not an origin, a size and a root")
            self.origin = body[1]
            self.size = int(body[2])
            self.root = _base64(body[3])
            lines = data[len(self._body) + 1 :].decode().split("\n")
        except ValueError as error:
            raise failure(f"{name} is not a checkpoint") from error
        self._signatures: dict[tuple[str, bytes], bytes] = {}  # by the name and the id of the key
        for match in filter(None, map(_SIGNATURE.fullmatch, lines)):
            # Anyone can remove a line, so one that cannot be read is as good as none.
            with contextlib.suppress(ValueError):
                signature = _base64(match[2])
                self._signatures.setdefault((match[1], signature[:4]), signature[4:])

    def signers(self, keys: Sequence[Key]) -> Iterator[tuple[Key, bytes]]:
        """Yields keys with their signatures. A wrong signature of one of the keys is refused (signed-note)."""
        for key in keys:
            for identifier in filter(None, (key.id, key.standard_id)):
                if (signature := self._signatures.get((key.name, identifier))) is not None:
                    require(key.has_signed(self._body, identifier, signature), f"the signature of {key.name} is wrong")
                    yield key, signature

    def cosigners(self, region: str, log: str, keys: Sequence[Key], quorum: int | None) -> tuple[dict[str, int], int]:
        """Takes steps 1 and 2 of "Verification". Raises Refused.

        Returns the time of each region's latest cosignature, and how many regions could have cosigned.
        """
        own = [key for key in keys if (key.region, key.log, key.name) == (region, log, self.origin)]
        require(list(self.signers(own)), "no key of the log has signed the checkpoint")
        others = [key for key in keys if key.log is None and key.region != region]
        # A region that has left can still cosign anything, so it counts only if the auditor chooses the quorum.
        others = [key for key in others if quorum is not None or not key.is_former]
        cosigners = dict(sorted((key.region, int.from_bytes(data[:8])) for key, data in self.signers(others)))
        witnesses = len({key.region for key in others})
        needed = (witnesses + 1) // 2 if quorum is None else quorum
        if len(cosigners) < needed:
            raise TooFewCosignatures(f"{len(cosigners)} of {witnesses} witnesses cosigned, the quorum is {needed}")
        return cosigners, witnesses
