"""Decides about requests to one service. Nothing here reads a clock, a file or a socket."""

from __future__ import annotations

import hashlib
import threading
from base64 import urlsafe_b64encode
from collections.abc import Iterable, Mapping
from itertools import islice
from typing import Any, NamedTuple
from urllib.parse import urlsplit

from .answers import Access, Refused
from .documents import LIST_SIZE, Issuer, PublishedKey
from .proof import CLOCKS_APART_SECONDS, check_proof
from .signed import Jws, modern, seconds, string

TOKEN_BYTES_MAX = 16 * 1024
PROOFS_KEPT = 65_536
# A region publishes a new key for longer than this before it signs.
KEYS_SECONDS = 300
_SCHEMES = {"bearer": "Bearer", "dpop": "DPoP"}


class Request(NamedTuple):
    """A request, for frameworks whose own object lacks `method`, `url` or `headers`."""

    method: str
    url: str
    headers: Mapping[str, str]
    certificate: bytes | None = None
    """The certificate of the client's TLS connection, in DER."""


class Due(NamedTuple):
    """A document that should be fetched: a status list, or the keys of an issuer."""

    issuer: Issuer
    list: str | None = None


class Token(NamedTuple):
    """A token whose signature, issuer and audience are verified."""

    access: Access
    issuer: Issuer
    key: PublishedKey
    begins: int
    bound_to: Any
    list: str
    index: int


class Status(NamedTuple):
    """`answer` is `valid`, `revoked` or `unknown`: not revoked as far as was known at `since`."""

    answer: str
    since: int | None = None


_VALID = Status("valid")
_REVOKED = Status("revoked"), None


class Service:
    """What a service accepts, and what it knows of its issuers."""

    def __init__(
        self,
        issuer: str,
        audience: str,
        *,
        stand_ins: Iterable[str] = (),
        typ: str = "at+jwt",
        base_url: str | None = None,
        max_staleness: int | None = None,
        accept_unknown: bool = False,
        tokens_kept: int = 4096,
    ):
        self.issuers = {issuer: Issuer(issuer)} | {other: Issuer(other, True) for other in stand_ins}
        self._audience, self._typ = audience, typ.lower()
        self._base_url = (base_url or "{0.scheme}://{0.netloc}".format(urlsplit(audience))).rstrip("/")
        self._max_staleness, self._accept_unknown = max_staleness, accept_unknown
        self._tokens_kept = tokens_kept
        self._tokens: dict[bytes, Token] = {}
        self._proofs: dict[tuple[str, str], int] = {}
        self._lock = threading.Lock()

    def verify(
        self, request: Any, scopes: tuple[str, ...], now: int, settled: bool = False
    ) -> tuple[Access, Due | None]:
        """Returns who sends a request, and the document that should be renewed. Raises Refused.

        `Refused.due` is a document that could change the answer. If it cannot be fetched, `settled` is True in the
        next call.
        """
        scheme, _, text = _header(request.headers, "Authorization").partition(" ")
        scheme, text = _SCHEMES.get(scheme.lower()), text.strip()
        if scheme is None or not text:
            raise Refused("missing")
        try:
            digest = hashlib.sha256(text.encode(errors="replace")).digest()
            token = self._tokens.get(digest)
            # A key that is no longer published ends its tokens.
            if token is None or token.issuer.keys.get(token.key.kid) is not token.key:
                token = self._read(text)
                self._keep(digest, token)
            access = token.access
            if access.expires <= now:
                raise Refused("expired")
            if token.begins > now + CLOCKS_APART_SECONDS:
                raise Refused("not_yet_valid")
            proof = None
            if token.bound_to is not None or scheme == "DPoP":
                proof = self._check_binding(token.bound_to, request, scheme, digest, now)
            if not access.scopes.issuperset(scopes):
                raise Refused("scope", scopes=scopes)
            (answer, since), due = self._status(token.issuer, token.list, token.index, now)
            if answer != "valid":
                if answer == "revoked" or not self._accept_unknown or (due and not settled):
                    raise Refused(answer, since=since, due=due)
                access = access._replace(since=since or 0)
            if proof is not None:
                self._use_once(proof, now)
        except Refused as refused:
            refused.scheme = scheme
            raise
        if due is None and token.issuer.keys_fetched + KEYS_SECONDS <= now:
            due = Due(token.issuer)
        return access, due

    def _keep(self, digest: bytes, token: Token) -> None:
        with self._lock:
            self._tokens[digest] = token
            if len(self._tokens) > self._tokens_kept:
                del self._tokens[next(iter(self._tokens))]

    def _read(self, text: str) -> Token:
        """Checks what depends neither on the request nor on the time."""
        if text.startswith("exq_"):
            raise Refused("opaque")
        try:
            signed = Jws(text, TOKEN_BYTES_MAX)
        except ValueError:
            raise Refused("malformed") from None
        if signed.typ != self._typ:
            raise Refused("wrong_type")
        claims = signed.claims
        issuer = self.issuers.get(str(claims.get("iss")))
        if issuer is None or claims.get("exq_home") != issuer.home:
            raise Refused("issuer")
        if not issuer.keys:
            raise Refused("unavailable", due=Due(issuer))
        key = issuer.keys.get(signed.parameter("kid"))
        if key is None:
            raise Refused("key_unknown", due=Due(issuer))
        if modern(signed.parameter("alg")) != key.algorithm or not signed.is_signed_with(key.key):
            raise Refused("signature")
        audience = claims.get("aud")
        if audience != self._audience and not (isinstance(audience, list) and self._audience in audience):
            raise Refused("audience")
        try:
            return _token(signed, issuer, key)
        except (AttributeError, KeyError, TypeError, ValueError):
            raise Refused("malformed") from None

    def _check_binding(
        self, bound_to: Any, request: Any, scheme: str, digest: bytes, now: int
    ) -> tuple[str, str] | None:
        """Checks that the sender has the token's key (RFC 9449 section 7, RFC 8705 section 3)."""
        match bound_to:
            case {"jkt": str(thumbprint), **others} if not others:
                proof = _header(request.headers, "DPoP")
                if scheme != "DPoP" or not proof:
                    raise Refused("proof_missing")
                # Only the path counts: a stranger can choose the host that the request names.
                url = self._base_url + urlsplit(str(request.url)).path
                return thumbprint, check_proof(proof, request.method, url, digest, thumbprint, now)
            case {"x5t#S256": str(thumbprint), **others} if not others and scheme == "Bearer":
                certificate = hashlib.sha256(getattr(request, "certificate", None) or b"").digest()
                if urlsafe_b64encode(certificate).rstrip(b"=").decode() != thumbprint:
                    raise Refused("certificate")
                return None
        raise Refused("binding")

    def _use_once(self, proof: tuple[str, str], now: int) -> None:
        """Accepts a proof once. It is remembered until its `iat` is too old."""
        with self._lock:
            if proof in self._proofs:
                raise Refused("proof_replayed")
            self._proofs[proof] = now + 2 * CLOCKS_APART_SECONDS
            for oldest in list(islice(self._proofs, 2)):
                if self._proofs[oldest] < now or len(self._proofs) > PROOFS_KEPT:
                    del self._proofs[oldest]

    def status(self, claims: Mapping[str, Any], now: int) -> tuple[Status, Due | None]:
        """Returns the status of a token that another library has verified. Raises Refused."""
        issuer = self.issuers.get(str(claims.get("iss")))
        if issuer is None:
            raise Refused("issuer")
        try:
            return self._status(issuer, *_reference(claims, issuer), now)
        except (KeyError, TypeError, ValueError):
            raise Refused("malformed") from None

    def _status(self, issuer: Issuer, uri: str, index: int, now: int) -> tuple[Status, Due | None]:
        if issuer.revoked and issuer.has_reported(uri, index):
            return _REVOKED
        known = issuer.lists.get(uri)
        if known is None or known.expires <= now:
            raise Refused("unavailable", due=Due(issuer, uri))
        status = known.status(index)
        if status is None:
            raise Refused("malformed")
        if status != 0:
            return _REVOKED
        due = Due(issuer, uri) if known.is_old(now) else None
        since = max(known.as_of or 0, issuer.as_of or 0) or None
        # A list that does not change is signed once in a `ttl`, and then used for another one.
        max_staleness = 2 * known.ttl + 30 if self._max_staleness is None else self._max_staleness
        if since is None or since + max_staleness < now:
            return Status("unknown", since), due
        return _VALID, due


def _header(headers: Mapping[str, str], name: str) -> str:
    """Returns a header. Several with the same name are joined (RFC 9110 section 5.3), and then no valid token."""
    several = getattr(headers, "getlist", None)
    if several is not None:
        return ", ".join(several(name))
    return headers.get(name) or headers.get(name.lower()) or ""


def _token(signed: Jws, issuer: Issuer, key: PublishedKey) -> Token:
    """Reads a verified token. Raises KeyError, TypeError or ValueError if a claim is missing or malformed."""
    claims = signed.claims
    scope, roles = claims.get("scope"), claims.get("roles")
    subject, client = string(claims["sub"]), string(claims["client_id"])
    scopes = frozenset(scope.split() if isinstance(scope, str) else ())
    roles = tuple([role for role in roles if isinstance(role, str)]) if isinstance(roles, list) else ()
    access = Access(subject, client, scopes, roles, seconds(claims["exp"]), signed.payload, issuer.home)
    begins = seconds(claims["iat"])
    if "nbf" in claims:
        begins = max(begins, seconds(claims["nbf"]))
    bound_to = claims["cnf"] or {} if "cnf" in claims else None
    return Token(access, issuer, key, begins, bound_to, *_reference(claims, issuer))


def _reference(claims: Mapping[str, Any], issuer: Issuer) -> tuple[str, int]:
    reference = claims["status"]["status_list"]
    uri, index = reference["uri"], reference["idx"]
    if not issuer.publishes(uri) or not 0 <= index < LIST_SIZE:
        raise ValueError("the status is not in a list of the issuer")
    return uri, index
