"""Decides about requests to one service. Nothing here reads a clock, a file or a socket."""

import hashlib
import re
import threading
from collections.abc import Collection, Mapping
from typing import Any, NamedTuple
from urllib.parse import quote, unquote_to_bytes, urlsplit

from .._jose import hash_sha256
from .answers import Access, Refusal
from .documents import LIST_SIZE, Issuer, PublishedKey
from .proof import CLOCKS_APART_SECONDS, PROOFS_KEPT, Proof, UsedProofs, check_proof
from .signed import Jws, is_index, modern, seconds, string

TOKEN_BYTES_MAX = 16 * 1024
# The default `max_staleness` for a token without `status`. It equals that of a list with the default `ttl`.
UNLISTED_STALENESS_SECONDS = 150
# RFC 3986 section 3.2, without a user.
_AUTHORITY = r"[\w.~%:\[\]-]*"
_TARGET = re.compile(rf"(?:https?://{_AUTHORITY})?(/[^?#]*)(?:\?[^#]*)?", re.IGNORECASE | re.ASCII)
# The delimiters that a path can contain as they are.
_IN_PATH = "/:@!$&'()*+,;=\\"
_SCHEMES = {"bearer": "Bearer", "dpop": "DPoP"}


class Request(NamedTuple):
    """A request, for frameworks whose own object lacks `method`, `url` or `headers`."""

    method: str
    url: str
    headers: Mapping[str, str]
    certificate: bytes | None = None
    """The certificate of the client's TLS connection, in DER."""


Due = str
"""A document that should be fetched: the address of a status list, or the issuer for its keys."""


class Listed(NamedTuple):
    """The entry of a token in a status list."""

    uri: str
    index: int


class Token(NamedTuple):
    """A token whose signature, issuer and audience are verified."""

    access: Access
    key: PublishedKey
    begins: int
    bound_to: Any
    check: Listed | int
    """What tells whether it is revoked: its entry in a list, or without `status` only its `iat`."""


class Status(NamedTuple):
    """`answer` is `valid`, `revoked` or `unknown`: not revoked as far as was known at `since`."""

    answer: str
    since: int | None = None


_VALID = Status("valid")
_REVOKED = Status("revoked"), ()


class Service:
    """What a service accepts, and what it knows of its issuer."""

    def __init__(
        self,
        issuer: str,
        audience: str,
        *,
        typ: str = "at+jwt",
        base_url: str | None = None,
        max_staleness: int | None = None,
        accept_unknown: bool = False,
        tokens_kept: int = 4096,
        proofs_kept: int = PROOFS_KEPT,
    ):
        self.issuer = Issuer(issuer)
        self._audience, self._typ = audience, typ.lower()
        self._base_url = (base_url or "{0.scheme}://{0.netloc}".format(urlsplit(audience))).rstrip("/")
        self._max_staleness, self._accept_unknown = max_staleness, accept_unknown
        self._tokens_kept = tokens_kept
        self._tokens: dict[bytes, Token] = {}
        self._proofs = UsedProofs(proofs_kept)
        self._lock = threading.Lock()

    def verify(
        self, request: Any, scopes: tuple[str, ...], now: int, tried: Collection[Due] = ()
    ) -> tuple[Access, tuple[Due, ...]]:
        """Returns who sends a request, and the documents that should be renewed. Raises Refusal.

        `Refusal.due` is a document that could change the answer. After an attempt to fetch it, it is among `tried`.
        """
        scheme, _, text = _header(request.headers, "Authorization").partition(" ")
        scheme, text = _SCHEMES.get(scheme.lower()), text.strip()
        if scheme is None or not text:
            raise Refusal("missing")
        try:
            digest = hashlib.sha256(text.encode(errors="replace")).digest()
            token = self._tokens.get(digest)
            # A key that is no longer published ends its tokens.
            if token is None or self.issuer.keys.get(token.key.kid) is not token.key:
                token = self._read(text, now)
                self._keep(digest, token)
            access = token.access
            if access.expires <= now:
                raise Refusal("expired")
            if token.begins > now + CLOCKS_APART_SECONDS:
                raise Refusal("not_yet_valid")
            proof = None
            if token.bound_to is not None or scheme == "DPoP":
                proof = self._check_binding(token.bound_to, request, scheme, digest, now)
            if not access.scopes.issuperset(scopes):
                raise Refusal("scope", scopes=scopes)
            (answer, since), due = self._status(token.check, now)
            if answer != "valid":
                needed = next((document for document in due if document != self.issuer.issuer), None)
                if answer == "revoked" or not self._accept_unknown or (needed and needed not in tried):
                    raise Refusal(answer, since=since, due=needed)
                access = access._replace(since=since or 0)
            if proof is not None:
                self._proofs.use(proof, now)
        except Refusal as refused:
            refused.scheme = scheme
            raise
        return access, due

    def _keep(self, digest: bytes, token: Token) -> None:
        with self._lock:
            self._tokens[digest] = token
            if len(self._tokens) > self._tokens_kept:
                del self._tokens[next(iter(self._tokens))]

    def _read(self, text: str, now: int) -> Token:
        """Checks what depends neither on the request nor on the times of the token."""
        if text.startswith("exq_"):
            raise Refusal("opaque")
        try:
            signed = Jws(text, TOKEN_BYTES_MAX)
        except ValueError:
            raise Refusal("malformed") from None
        if signed.typ != self._typ:
            raise Refusal("wrong_type")
        claims, issuer = signed.claims, self.issuer
        if claims.get("iss") != issuer.issuer:
            raise Refusal("issuer")
        key = issuer.keys.get(signed.parameter("kid"))
        if key is None:
            raise Refusal("key_unknown" if issuer.has_current_keys(now) else "unavailable", due=issuer.issuer)
        if modern(signed.parameter("alg")) != key.algorithm or not signed.is_signed_with(key.key):
            raise Refusal("signature")
        audience = claims.get("aud")
        if audience != self._audience and not (isinstance(audience, list) and self._audience in audience):
            raise Refusal("audience")
        try:
            return _token(signed, issuer, key)
        except (AttributeError, KeyError, TypeError, ValueError):
            raise Refusal("malformed") from None

    def _check_binding(self, bound_to: Any, request: Any, scheme: str, digest: bytes, now: int) -> Proof | None:
        """Checks that the sender has the token's key (RFC 9449 section 7, RFC 8705 section 3)."""
        match bound_to:
            case {"jkt": str(thumbprint), **others} if not others:
                proof = _header(request.headers, "DPoP")
                if scheme != "DPoP" or not proof:
                    raise Refusal("proof_missing")
                path = _path(request)
                url = self._base_url + path if path.startswith("/") else ""
                return check_proof(proof, request.method, url, digest, thumbprint, now)
            case {"x5t#S256": str(thumbprint), **others} if not others and scheme == "Bearer":
                certificate = getattr(request, "certificate", None)
                shown = certificate and hash_sha256(certificate)
                if not shown or shown != thumbprint:
                    raise Refusal("certificate")
                return None
        raise Refusal("binding")

    def status(self, claims: Mapping[str, Any], now: int) -> tuple[Status, tuple[Due, ...]]:
        """Returns the status of a token that another library has verified. Raises Refusal."""
        if claims.get("iss") != self.issuer.issuer:
            raise Refusal("issuer")
        try:
            check = _check(claims, self.issuer)
        except (KeyError, OverflowError, TypeError, ValueError):
            raise Refusal("malformed") from None
        return self._status(check, now)

    def _status(self, check: Listed | int, now: int) -> tuple[Status, tuple[Due, ...]]:
        """Checks what depends on the age of documents. The list is the first one that is due."""
        issuer = self.issuer
        if issuer.revoked and isinstance(check, Listed) and issuer.has_reported(*check):
            return _REVOKED
        due: tuple[Due, ...] = ()
        if issuer.has_old_keys(now):
            if not issuer.has_current_keys(now):
                raise Refusal("unavailable", due=issuer.issuer)
            due = (issuer.issuer,)
        if not isinstance(check, Listed):
            return self._unlisted_status(check, now), due
        uri, index = check
        known = issuer.lists.get(uri)
        # After 410 a token gets 401, because clients replace it only then. The list is still requested first: the
        # region may have returned, and its new tokens name the same list.
        is_gone = issuer.is_gone(uri, now)
        if known is None or known.expires <= now:
            raise Refusal("stale" if is_gone else "unavailable", due=uri)
        status = known.status(index)
        if status is None:
            raise Refusal("malformed")
        dated = known if known.as_of is not None else issuer.dated.get(uri, known)
        if status != 0 or (dated is not known and dated.status(index) != 0):
            return _REVOKED
        since = max(dated.as_of or 0, issuer.as_of or 0) or None
        # A list that does not change is signed once in a `ttl`, and then used for another one.
        max_staleness = 2 * known.ttl + 30 if self._max_staleness is None else self._max_staleness
        is_known = since is not None and now <= since + max_staleness
        if is_gone and not is_known and not self._accept_unknown:
            raise Refusal("stale", due=uri)
        # The region may have a better list at any moment.
        is_poor = not is_known or known.as_of is None
        if not is_gone and (known.is_old(now) or (is_poor and known.fetched != now)):
            due = (uri, *due)
        return _VALID if is_known else Status("unknown", since), due

    def _unlisted_status(self, issued: int, now: int) -> Status:
        """Returns the status of a token without `status`, such as a stand-in's. The feed does not report it."""
        # An `iat` far ahead would keep the token fresh for as long.
        if issued > now + CLOCKS_APART_SECONDS:
            raise Refusal("not_yet_valid")
        if now - issued <= (UNLISTED_STALENESS_SECONDS if self._max_staleness is None else self._max_staleness):
            return _VALID
        if not self._accept_unknown:
            raise Refusal("stale")
        return Status("unknown", issued)


def _path(request: Any) -> str:
    """Returns the path by which a request is routed, or an empty text if that is in doubt.

    Frameworks join `url` from `Host` and other headers, with which a sender could choose the path.
    """
    scope, environ = getattr(request, "scope", None), getattr(request, "environ", None)
    if isinstance(scope, Mapping):  # ASGI
        return _as_sent(scope["path"].encode(errors="surrogatepass"), scope.get("raw_path") or b"")
    if isinstance(environ, Mapping):  # WSGI
        routed = environ.get("SCRIPT_NAME", "") + environ.get("PATH_INFO", "")
        sent = environ.get("RAW_URI") or environ.get("REQUEST_URI") or ""
        return _as_sent(routed.encode("latin-1"), sent.encode("latin-1", errors="replace"))
    url = str(request.url)
    target = _TARGET.fullmatch(url)
    is_sound = url.startswith("/") or re.fullmatch(_AUTHORITY, _header(request.headers, "Host"))
    return target[1] if target and is_sound else ""


def _as_sent(routed: bytes, target: bytes) -> str:
    """Returns a decoded path in the notation of the request's target, if the server has kept a target that leads to it.

    Decoding has made `%2F` and `/` the same, and a proof names only one of them.
    """
    sent = target.partition(b"?")[0]
    return quote(sent, safe=_IN_PATH + "%") if unquote_to_bytes(sent) == routed else quote(routed, safe=_IN_PATH)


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
    scopes = frozenset(filter(None, scope.split(" ")) if isinstance(scope, str) else ())
    roles = tuple([role for role in roles if isinstance(role, str)]) if isinstance(roles, list) else ()
    access = Access(subject, client, scopes, roles, seconds(claims["exp"]), signed.payload)
    begins = seconds(claims["iat"])
    if "nbf" in claims:
        begins = max(begins, seconds(claims["nbf"]))
    bound_to = claims["cnf"] or {} if "cnf" in claims else None
    return Token(access, key, begins, bound_to, _check(claims, issuer))


def _check(claims: Mapping[str, Any], issuer: Issuer) -> Listed | int:
    """Reads `Token.check`. A `status` that is malformed does not count as an absent one."""
    if "status" not in claims:
        return seconds(claims["iat"])
    reference = claims["status"]["status_list"]
    uri, index = reference["uri"], reference["idx"]
    if not issuer.publishes(uri) or not is_index(index, LIST_SIZE):
        raise ValueError("the status is not in a list of the issuer")
    return Listed(uri, index)
