"""The rules for requests to a region, for clients and services."""

import base64
from urllib.parse import quote_plus, urlsplit


def check_issuer(issuer: str) -> None:
    """Raises ValueError unless the issuer is an HTTPS URL, or an HTTP URL on loopback, in a region's spelling."""
    parts = urlsplit(issuer)
    is_loopback = parts.hostname in ("localhost", "127.0.0.1", "::1")
    if parts.scheme != "https" and not (parts.scheme == "http" and is_loopback):
        raise ValueError(
            f"the issuer `{issuer}` is not an HTTPS URL: only a region on this machine may use `http://`"
        )
    # Issuers are compared as text, so another spelling would match no token.
    plain = issuer.partition("#")[0].partition("?")[0].rstrip("/")
    if plain != issuer:
        raise ValueError(f"the issuer `{issuer}` ends with a slash, a query or a fragment: write `{plain}`")


def basic_authorization(client: str, secret: str) -> str:
    """Returns the value of `Authorization`. Id and secret are form-encoded first (RFC 6749 section 2.3.1)."""
    return "Basic " + base64.b64encode(f"{quote_plus(client)}:{quote_plus(secret)}".encode()).decode()
