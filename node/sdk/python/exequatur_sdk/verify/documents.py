"""What an issuer publishes: keys, status lists and the events of its feed."""

import json
import re
import threading
import zlib
from typing import Any, NamedTuple

from joserfc.jwk import Key

from .._jose import decode
from .proof import CLOCKS_APART_SECONDS
from .signed import Jws, is_index, modern, public_key, seconds, string

LIST_BYTES_MAX = 2_500_000
# Ten million statuses of one bit. A few compressed bytes can expand to far more.
ARRAY_BYTES_MAX = 1_250_000
# The number of indexes in a list of a region.
LIST_SIZE = 1 << 20
# A token lives for an hour at most. By then the list contains its revocation.
EVENTS_KEPT_SECONDS = 2 * 3600
# The answer 410 to a list counts for this long. The region serves the same list again after its return.
GONE_SECONDS = 5
# Keys are fetched again at the first age, and not used from the second. A revoked key thus ends within five minutes.
KEYS_RENEWED_SECONDS = 120
KEYS_MAX_SECONDS = 300

_LIST_PATH = re.compile(r"/statuslists/[0-9a-f]{16}")


class KeyUnknown(ValueError):
    """A list is signed with a key that is not known yet."""


class PublishedKey(NamedTuple):
    kid: str
    jwk: dict[str, Any]
    algorithm: str
    key: Key

    @classmethod
    def read(cls, jwk: dict[str, Any]) -> PublishedKey:
        """Raises KeyError, TypeError or ValueError for a key that cannot verify signatures."""
        if jwk.get("use", "sig") != "sig":
            raise ValueError("not a key for signatures")
        return cls(string(jwk["kid"]), jwk, modern(string(jwk["alg"])), public_key(jwk))


def _usable_keys(text: bytes, previous: dict[str, PublishedKey], signed: str) -> dict[str, PublishedKey]:
    """Returns the keys of a JWK set by their ids. Raises ValueError if none is usable."""
    keys = {}
    for jwk in json.loads(text)["keys"]:
        try:
            known = previous.get(jwk["kid"])
            # Tokens stay verified as long as their key is the same object.
            key = known if known and known.jwk == jwk else PublishedKey.read(jwk)
        except (AttributeError, KeyError, TypeError, ValueError):
            continue  # RFC 7517 section 5
        keys[key.kid] = key
    if not keys:
        raise ValueError(f"the issuer publishes no key that can verify {signed}")
    return keys


class StatusList:
    """One version of a status list."""

    def __init__(self, claims: dict[str, Any], key: PublishedKey, now: int):
        self.key, self.fetched = key, now
        self.expires, self.ttl = seconds(claims["exp"]), seconds(claims["ttl"])
        self.as_of = seconds(claims["as_of"]) if "as_of" in claims else None
        self._bits = claims["status_list"]["bits"]
        if type(self._bits) is not int or self._bits not in (1, 2, 4, 8):
            raise ValueError("`bits` is not 1, 2, 4 or 8")
        stream = zlib.decompressobj()
        packed = decode(claims["status_list"]["lst"])
        self._array = stream.decompress(packed, ARRAY_BYTES_MAX)
        if not stream.eof or stream.unused_data:
            raise ValueError("`lst` is not one complete zlib stream of acceptable length")

    def is_old(self, now: int) -> bool:
        """Returns whether the list should be fetched again."""
        return min(self.fetched + self.ttl, self.expires) <= now

    def status(self, index: int) -> int | None:
        """Returns 0 for a valid token, and None beyond the end of the list."""
        byte, shift = divmod(index * self._bits, 8)
        if byte >= len(self._array):
            return None
        return self._array[byte] >> shift & (1 << self._bits) - 1


class Issuer:
    """What an issuer has published, as far as it is known."""

    def __init__(self, issuer: str):
        self.issuer = issuer
        self.keys: dict[str, PublishedKey] = {}
        # Only these verify lists, so that the thief of a key for access tokens cannot undo revocations.
        self.list_keys: dict[str, PublishedKey] = {}
        self.keys_fetched = 0
        self.lists: dict[str, StatusList] = {}
        # The last version of each list that had `as_of`. A node that has just started omits it.
        self.dated: dict[str, StatusList] = {}
        # The lists whose address has answered 410, and the time of that answer.
        self._gone: dict[str, int] = {}
        self.as_of: int | None = None
        # A list that was requested before the last reset is too old.
        self.resets = 0
        self.revoked: dict[str, tuple[bytearray, int]] = {}
        self._lock = threading.Lock()

    def publishes(self, uri: Any) -> bool:
        """Returns whether the text is the address of a status list of this issuer."""
        if not isinstance(uri, str) or not uri.startswith(self.issuer):
            return False
        return _LIST_PATH.fullmatch(uri, len(self.issuer)) is not None

    def has_current_keys(self, now: int) -> bool:
        """Returns whether the keys may be used. They may not after the clock was set back."""
        return bool(self.keys) and -CLOCKS_APART_SECONDS <= now - self.keys_fetched < KEYS_MAX_SECONDS

    def has_old_keys(self, now: int) -> bool:
        """Returns whether the keys should be fetched again."""
        return not 0 <= now - self.keys_fetched < KEYS_RENEWED_SECONDS

    def take_keys(self, text: bytes, list_text: bytes, now: int) -> None:
        """Replaces the keys by those of the JWK sets for tokens and for lists that were requested at `now`.

        Raises ValueError, and replaces neither set, if one has no usable key.
        """
        keys = _usable_keys(text, self.keys, "a token")
        list_keys = _usable_keys(list_text, self.list_keys, "a status list")

        def still_signed(lists: dict[str, StatusList]) -> dict[str, StatusList]:
            return {uri: old for uri, old in lists.items() if list_keys.get(old.key.kid) is old.key}

        with self._lock:
            # Lists end with their key. Otherwise a stand-in could sign one with a key of its own
            # that outlasts the failover.
            self.lists, self.dated = still_signed(self.lists), still_signed(self.dated)
            self.keys, self.list_keys, self.keys_fetched = keys, list_keys, now

    def take_list(self, uri: str, text: str, resets: int, now: int) -> bool:
        """Replaces a status list. Raises ValueError if the new version is not acceptable.

        `resets` is the number of resets when the list was requested. Returns False, and changes nothing, if the feed
        was reset since then: the list may lack a revocation that the feed will not report.
        """
        signed = Jws(text, LIST_BYTES_MAX)
        claims = signed.claims
        if signed.typ != "statuslist+jwt" or claims.get("iss") != self.issuer or claims.get("sub") != uri:
            raise ValueError("not the status list of this address")
        known = self.list_keys.get(signed.parameter("kid"))
        if known is None:
            raise KeyUnknown("the status list is signed with an unknown key")
        if modern(signed.parameter("alg")) != known.algorithm or not signed.is_signed_with(known.key):
            raise ValueError("the signature of the status list is invalid")
        try:
            new = StatusList(claims, known, now)
        except (KeyError, TypeError, zlib.error) as error:
            raise ValueError("the status list is malformed") from error
        if new.expires <= now:
            raise ValueError("the status list has expired")
        with self._lock:
            if resets != self.resets:
                return False
            self.lists = {uri: old for uri, old in self.lists.items() if old.expires > now} | {uri: new}
            dated = {uri: old for uri, old in self.dated.items() if old.expires > now}
            self.dated = dated if new.as_of is None else dated | {uri: new}
            self._gone.pop(uri, None)
        return True

    def take_gone(self, uri: str, now: int) -> None:
        """Records that the address of a list has answered 410, as it does while a stand-in serves."""
        with self._lock:
            self._gone = {uri: at for uri, at in self._gone.items() if now < at + GONE_SECONDS} | {uri: now}

    def is_gone(self, uri: str, now: int) -> bool:
        """Returns whether the address of a list has answered 410 a moment ago."""
        answered = self._gone.get(uri)
        return answered is not None and 0 <= now - answered < GONE_SECONDS

    def take_event(self, name: str, data: dict[str, Any], now: int) -> None:
        """Acts on an event of the feed. Ignores unknown names."""
        with self._lock:
            self._take_event(name, data, now)

    def _take_event(self, name: str, data: dict[str, Any], now: int) -> None:
        if name == "reset":
            self.lists, self.revoked, self.as_of = {}, {}, None
            self.resets += 1
        elif name == "as_of":
            self.as_of = data["as_of"] if type(data["as_of"]) is int else None
        elif name == "revoked" and self.publishes(data["list"]) and is_index(data["index"], LIST_SIZE):
            uri, index = data["list"], data["index"]
            marks, _ = self.revoked.get(uri) or (bytearray(LIST_SIZE // 8), now)
            marks[index // 8] |= 1 << index % 8
            recent = {uri: kept for uri, kept in self.revoked.items() if kept[1] > now - EVENTS_KEPT_SECONDS}
            self.revoked = recent | {uri: (marks, now)}

    def has_reported(self, uri: str, index: int) -> bool:
        """Returns whether the feed has reported the revocation of this token."""
        marks = self.revoked.get(uri)
        return marks is not None and marks[0][index // 8] >> index % 8 & 1 == 1
