"""What an issuer publishes: keys, status lists and the events of its feed."""

from __future__ import annotations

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

    def __init__(self, claims: dict[str, Any], now: int):
        self.fetched = now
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

    def __init__(self, issuer: str, stands_in: bool = False):
        self.issuer = self.publisher = issuer
        self.home: str | None = None
        if stands_in:
            # `https://us.example/for/eu`: the lists are those of `https://us.example`.
            self.publisher, separator, self.home = issuer.rpartition("/for/")
            if not separator:
                raise ValueError(f"`{issuer}` is not the issuer of a stand-in: it has no `/for/`")
        self.in_service = InServiceAnswers()
        self.keys: dict[str, PublishedKey] = {}
        # Only these verify lists, so that the thief of a key for access tokens cannot undo revocations.
        self.list_keys: dict[str, PublishedKey] = {}
        self.keys_fetched = 0
        self.lists: dict[str, StatusList] = {}
        # The last version of each list that had `as_of`. A node that has just started omits it.
        self.dated: dict[str, StatusList] = {}
        self.as_of: int | None = None
        # A list that was requested before the last reset is too old.
        self.resets = 0
        self.revoked: dict[str, tuple[bytearray, int]] = {}
        self._lock = threading.Lock()

    def publishes(self, uri: Any) -> bool:
        """Returns whether the text is the address of a status list of this issuer."""
        if not isinstance(uri, str) or not uri.startswith(self.publisher):
            return False
        return _LIST_PATH.fullmatch(uri, len(self.publisher)) is not None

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
        self.keys, self.list_keys, self.keys_fetched = keys, list_keys, now

    def take_list(self, uri: str, text: str, resets: int, now: int) -> bool:
        """Replaces a status list. Raises ValueError if the new version is not acceptable.

        `resets` is the number of resets when the list was requested. Returns False, and changes nothing, if the feed
        was reset since then: the list may lack a revocation that the feed will not report.
        """
        signed = Jws(text, LIST_BYTES_MAX)
        claims = signed.claims
        if signed.typ != "statuslist+jwt" or claims.get("iss") != self.publisher or claims.get("sub") != uri:
            raise ValueError("not the status list of this address")
        known = self.list_keys.get(signed.parameter("kid"))
        if known is None:
            raise KeyUnknown("the status list is signed with an unknown key")
        if modern(signed.parameter("alg")) != known.algorithm or not signed.is_signed_with(known.key):
            raise ValueError("the signature of the status list is invalid")
        try:
            new = StatusList(claims, now)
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
        return True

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


class InServiceAnswers:
    """What an issuer has answered at `/in-service`. The home region's answers admit the tokens of stand-ins."""

    # An answer is used for this long.
    ANSWER_SECONDS = 2
    # A token may be issued this long after the region was last found out of service.
    ISSUED_SECONDS = 5
    # Such a token is accepted for this long, also if the region has returned: the default lifetime of a token.
    RETURN_SECONDS = 300

    def __init__(self):
        self._answered: int | None = None
        self._away: int | None = None
        self.last: bool | None = None

    def take_answer(self, is_in_service: bool, now: int) -> None:
        if not is_in_service:
            self._away = now
        self.last = is_in_service
        self._answered = now

    def is_old(self, now: int) -> bool:
        """Returns whether the region should be asked again."""
        return self._answered is None or abs(now - self._answered) >= self.ANSWER_SECONDS

    def recent(self, began: int, now: int) -> bool | None:
        """Returns the last answer, unless it was already old when a request began."""
        if self._answered is None or not began - self.ANSWER_SECONDS < self._answered < now + self.ANSWER_SECONDS:
            return None
        return self.last

    def admits(self, begins: int, now: int) -> bool:
        """Returns whether the region was out of service when a token began, and that is not long ago."""
        if self._away is None:
            return False
        return min(begins, now) <= self._away + self.ISSUED_SECONDS and abs(now - self._away) < self.RETURN_SECONDS
