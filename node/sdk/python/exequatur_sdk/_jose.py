"""The encodings of JOSE (RFC 7515), for clients and services."""

import base64
import hashlib
import json
from typing import Any


def encode(data: bytes) -> str:
    """Returns base64url without padding."""
    return base64.urlsafe_b64encode(data).rstrip(b"=").decode()


def decode(text: str) -> bytes:
    """Reads base64url without padding. Raises ValueError."""
    # Python 3.15 reads these two with a warning, and later versions will skip them.
    if "+" in text or "/" in text:
        raise ValueError("a character that base64url does not have")
    return base64.urlsafe_b64decode(text + "=" * (-len(text) % 4))


def hash_sha256(data: bytes) -> str:
    """Returns SHA-256 in base64url, as in `ath` and in thumbprints."""
    return encode(hashlib.sha256(data).digest())


def unverified_claims(token: str) -> dict[str, Any] | None:
    """Returns the claims of a JWT without checking its signature, or None for another token."""
    try:
        claims = json.loads(decode(token.split(".")[1]))
    except (IndexError, RecursionError, ValueError):
        return None
    return claims if isinstance(claims, dict) else None
