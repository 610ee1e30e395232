"""Signed texts and public keys, read with joserfc."""

import json
import re
import sys
from typing import Any

from joserfc import jws
from joserfc.errors import JoseError
from joserfc.jwk import Key, RSAKey, import_key

from .._jose import decode, encode

_PUBLIC_MEMBERS = {"EC": ("crv", "x", "y"), "OKP": ("crv", "x"), "RSA": ("n", "e")}
_PRIVATE_MEMBERS = {"d", "p", "q", "dp", "dq", "qi", "oth", "k"}
_RSA_BITS_MIN = 2048
_SURROGATE = re.compile("[\ud800-\udfff]")


class _Registry(jws.JWSRegistry):
    # The header of a proof contains its key. `Jws` limits the length of the whole text.
    max_header_length = 2048
    max_payload_length = 1 << 24
    # The callers check the other parameters that they read, and no other has an effect.
    default_header_registry = {"alg": jws.JWSRegistry.default_header_registry["alg"]}
    # Regions use the older name of the algorithm, of which joserfc warns (RFC 9864).
    algorithms = jws.JWSRegistry.algorithms | {"EdDSA": jws.JWSRegistry.algorithms["Ed25519"]}


_ASYMMETRIC = [f"{family}{bits}" for family in ("ES", "PS", "RS") for bits in (256, 384, 512)]
_REGISTRY = _Registry(algorithms={*_ASYMMETRIC, "EdDSA", "Ed25519"}, strict_check_header=False)


def modern(algorithm: str) -> str:
    """Returns the fully specified name of an algorithm (RFC 9864)."""
    return "Ed25519" if algorithm == "EdDSA" else algorithm


def _require_portable(value: Any) -> None:
    """Raises ValueError for a number or a text that programs read differently (RFC 7493 section 2)."""
    if isinstance(value, str):
        if not value.isascii() and _SURROGATE.search(value):
            raise ValueError("a text that is not Unicode")
    elif isinstance(value, dict):
        for member in value.values():
            _require_portable(member)
    elif isinstance(value, list):
        for element in value:
            _require_portable(element)
    elif value is not None and not abs(value) <= sys.float_info.max:  # also `NaN`
        raise ValueError("a number that is not finite")


class Jws:
    """A compact JWS. Its content is not verified until `is_signed_with` returns True."""

    __slots__ = ("_parts", "claims", "header", "payload")

    def __init__(self, text: str, bytes_max: int):
        """Raises ValueError if the text is not a compact JWS of a JSON object."""
        if len(text) > bytes_max:
            raise ValueError("a text that is too long")
        # joserfc refuses other spellings too, but would report that of a signature as a wrong signature.
        signature = text.rpartition(".")[2]
        if encode(decode(signature)) != signature:
            raise ValueError("a signature that is not canonical base64url")
        try:
            self._parts = jws.extract_compact(text.encode(), registry=_REGISTRY)
            self.header: dict[str, Any] = self._parts.protected
            self.payload: bytes = self._parts.payload
            self.claims: dict[str, Any] = json.loads(self.payload.decode())
            _require_portable(self.claims)
        except (JoseError, RecursionError, TypeError) as error:
            raise ValueError("not a compact JWS") from error
        if not isinstance(self.header, dict) or not isinstance(self.claims, dict):
            raise ValueError("not a JSON object")
        if "crit" in self.header or "b64" in self.header:
            raise ValueError("no critical extension is supported")

    def parameter(self, name: str) -> str:
        """Returns a text of the header, or an empty one."""
        value = self.header.get(name)
        return value if isinstance(value, str) else ""

    @property
    def typ(self) -> str:
        """The type in the form that RFC 7515 section 4.1.9 compares."""
        return self.parameter("typ").lower().removeprefix("application/")

    def is_signed_with(self, key: Key) -> bool:
        try:
            return jws.validate_compact(self._parts, key, registry=_REGISTRY)
        except (JoseError, ValueError):
            return False


def public_key(jwk: dict[str, Any]) -> Key:
    """Reads the public members of a JWK. Raises ValueError for any key that is not public and valid."""
    members = _PUBLIC_MEMBERS.get(str(jwk.get("kty")))
    if members is None or not _PRIVATE_MEMBERS.isdisjoint(jwk):
        raise ValueError("not a public key")
    try:
        key = import_key({"kty": jwk["kty"], **{member: jwk[member] for member in members}})
    except (JoseError, KeyError, TypeError) as error:
        raise ValueError("not a valid key") from error
    if isinstance(key, RSAKey) and key.raw_value.key_size < _RSA_BITS_MIN:
        raise ValueError(f"an RSA key with fewer than {_RSA_BITS_MIN} bits")
    return key


def seconds(value: Any) -> int:
    """Reads a time in seconds since 1970. Raises TypeError for anything but a number."""
    if isinstance(value, bool) or not isinstance(value, (int, float)):
        raise TypeError("not a number of seconds")
    return int(value)


def is_index(value: Any, size: int) -> bool:
    """Returns whether the value is a whole number below `size`, and not negative."""
    return type(value) is int and 0 <= value < size


def string(value: Any) -> str:
    if not isinstance(value, str):
        raise TypeError("not a string")
    return value
