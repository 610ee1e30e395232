"""Proofs of possession (DPoP, RFC 9449)."""

import re
import threading
from collections import OrderedDict
from typing import NamedTuple

from .._jose import encode
from .answers import Refusal
from .signed import Jws, public_key, seconds

PROOF_BYTES_MAX = 16 * 1024
JTI_BYTES_MAX = 512
# How far the clocks of a client and a service may be apart.
CLOCKS_APART_SECONDS = 60
PROOFS_KEPT = 65_536
_DEFAULT_PORTS = {"https": ":443", "http": ":80"}
_URL = re.compile(r"(https?)://([^/?#]*)/?([^?#]*)", re.IGNORECASE | re.ASCII)
_ENCODED = re.compile(rb"%([0-9a-fA-F]{2})?")
# Their encoded form has another meaning in a path (RFC 3986 section 2.2). Some servers read `\` as `/`.
_DELIMITERS = b"/?#:@!$&'()*+,;=%\\"


class Proof(NamedTuple):
    """A valid proof: the thumbprint of its key, its `jti` and its `iat`."""

    key: str
    jti: str
    issued: int


class UsedProofs:
    """Accepts each proof once, in bounded memory.

    If a proof must be dropped early, proofs of its key that are no newer are refused. If that key must be dropped too,
    this holds for all keys. So one sender's proofs do not lock out other senders.
    """

    def __init__(self, kept: int):
        self._kept = kept
        self._issued: OrderedDict[tuple[str, str], int] = OrderedDict()
        self._floors: OrderedDict[str, int] = OrderedDict()
        self._floor = 0
        self._lock = threading.Lock()

    def use(self, proof: Proof, now: int) -> None:
        """Raises Refusal if the proof was used before, or may have been."""
        with self._lock:
            if (proof.key, proof.jti) in self._issued:
                raise Refusal("proof_replayed")
            if proof.issued <= max(self._floor, self._floors.get(proof.key, 0)):
                raise Refusal("proof_invalid", detail="`iat`")
            self._issued[proof.key, proof.jti] = proof.issued
            while self._issued:
                (key, _), issued = next(iter(self._issued.items()))
                # A request that is in progress has read the clock earlier.
                if issued + 2 * CLOCKS_APART_SECONDS >= now:
                    if len(self._issued) <= self._kept:
                        break
                    self._raise_floor(key, issued)
                self._issued.popitem(last=False)

    def _raise_floor(self, key: str, issued: int) -> None:
        self._floors[key] = max(self._floors.pop(key, 0), issued)
        if len(self._floors) > self._kept:
            self._floor = max(self._floor, self._floors.popitem(last=False)[1])


def check_proof(text: str, method: str, url: str, token_digest: bytes, thumbprint: str, now: int) -> Proof:
    """Checks a proof as RFC 9449 section 4.3 requires. Raises Refusal."""
    try:
        proof = Jws(text, PROOF_BYTES_MAX)
        key = public_key(proof.header["jwk"])
    except (AttributeError, KeyError, ValueError):
        raise Refusal("proof_invalid", detail="it is not a JWS with a public key") from None
    claims = proof.claims
    jti, address = claims.get("jti"), _normal(claims.get("htu"))
    try:
        is_recent = abs(seconds(claims.get("iat")) - now) <= CLOCKS_APART_SECONDS
    except TypeError:
        is_recent = False
    holds = {
        "typ": proof.typ == "dpop+jwt",
        "signature": proof.is_signed_with(key),
        "jwk": key.thumbprint() == thumbprint,
        "htm": claims.get("htm") == method,
        "htu": address is not None and address == _normal(url),
        "ath": claims.get("ath") == encode(token_digest),
        "iat": is_recent,
        "jti": isinstance(jti, str) and 1 <= len(jti.encode()) <= JTI_BYTES_MAX,
    }
    for name, is_right in holds.items():
        if not is_right:
            raise Refusal("proof_invalid", detail=f"`{name}`")
    return Proof(thumbprint, jti, seconds(claims["iat"]))


def _normal(url: object) -> tuple[str, str, bytes] | None:
    """Removes query and fragment, and normalises what clients write differently (RFC 3986 section 6.2.2)."""
    parts = _URL.match(url) if isinstance(url, str) else None
    if parts is None:
        return None
    scheme, host, path = parts[1].lower(), parts[2].lower(), parts[3].encode(errors="surrogatepass")
    return scheme, host.removesuffix(_DEFAULT_PORTS[scheme]), _ENCODED.sub(_normal_byte, path)


def _normal_byte(encoded: re.Match[bytes]) -> bytes:
    """Decodes all but delimiters: `/a/b` and `/a%2Fb` are different resources. A `%` without digits is `%25`."""
    byte = int(encoded[1] or b"25", 16)
    return b"%%%02X" % byte if byte in _DELIMITERS else bytes([byte])
