"""The answers to a request: who the caller is, or why it is refused, with the HTTP answer."""

import json
from typing import Any, NamedTuple

RETRY_AFTER_SECONDS = 5
PROOF_ALGORITHMS = "ES256 ES384 ES512 EdDSA PS256 PS384 PS512 RS256 RS384 RS512"

# Status, error of the challenge (RFC 6750 section 3.1, RFC 9449 section 7.1), description.
_REFUSALS = {
    "missing": (401, None, "the request has no access token"),
    "opaque": (401, "invalid_token", "an opaque token can only be verified by introspection"),
    "malformed": (401, "invalid_token", "the token is malformed"),
    "wrong_type": (401, "invalid_token", "the token is of another type"),
    "issuer": (401, "invalid_token", "the token is from another issuer"),
    "key_unknown": (401, "invalid_token", "the issuer does not publish the token's key"),
    "signature": (401, "invalid_token", "the signature is invalid"),
    "audience": (401, "invalid_token", "the token is for another service"),
    "expired": (401, "invalid_token", "the token has expired"),
    "not_yet_valid": (401, "invalid_token", "the token is not valid yet: compare the clocks"),
    "binding": (401, "invalid_token", "the token's `cnf` does not fit the request"),
    "certificate": (401, "invalid_token", "the token is bound to another certificate"),
    "proof_missing": (401, "invalid_dpop_proof", "the token needs one proof of its key"),
    "proof_invalid": (401, "invalid_dpop_proof", "the proof is invalid: {}"),
    "proof_replayed": (401, "invalid_dpop_proof", "the proof was used before"),
    "scope": (403, "insufficient_scope", "the token lacks a scope"),
    "revoked": (401, "invalid_token", "the token is revoked"),
    "stale": (401, "invalid_token", "the token's status can no longer be checked: get a new token"),
    "unknown": (503, None, "revocations are not known up to now"),
    "unavailable": (503, None, "the issuer's keys or its status list are not available"),
}
REASONS = frozenset(_REFUSALS)


class Refusal(Exception):
    """A request that must not be served. `status` and `headers` are the HTTP answer.

    `since` is set for `unknown`: no revocation before this time is missing (seconds since 1970).
    """

    def __init__(
        self,
        reason: str,
        *,
        detail: str = "",
        scopes: tuple[str, ...] = (),
        since: int | None = None,
        due: str | None = None,
    ):
        self.reason, self.since, self.due = reason, since, due
        self.status, self.error, description = _REFUSALS[reason]
        self.description = description.format(detail)
        self.scheme = "Bearer"
        self._scopes = scopes
        super().__init__(self.description)

    @property
    def headers(self) -> dict[str, str]:
        if self.status == 503:
            return {"Retry-After": str(RETRY_AFTER_SECONDS)}
        parameters = {}
        if self.error:
            parameters = {"error": self.error, "error_description": self.description}
        if self._scopes:
            parameters["scope"] = " ".join(self._scopes)
        scheme = "DPoP" if self.error == "invalid_dpop_proof" else self.scheme
        if scheme == "DPoP":
            parameters["algs"] = PROOF_ALGORITHMS
        text = ", ".join(f'{name}="{value}"' for name, value in parameters.items())
        return {"WWW-Authenticate": f"{scheme} {text}".rstrip()}


class Access(NamedTuple):
    """What a valid token says."""

    subject: str
    client: str
    scopes: frozenset[str]
    roles: tuple[str, ...]
    expires: int
    payload: bytes
    since: int | None = None
    """If `accept_unknown` accepts the token: the time since which revocations are not known."""

    @property
    def claims(self) -> dict[str, Any]:
        """All claims, as a new object each time."""
        return json.loads(self.payload)

    def __repr__(self) -> str:
        return "Access(redacted)"
