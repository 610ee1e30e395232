"""Requests to one region, and its errors."""

import time
import uuid
from collections.abc import Mapping
from typing import Any
from urllib.parse import urlsplit

import requests
from joserfc import jwt
from joserfc.jwk import import_key
from requests.auth import AuthBase

from .._http import basic_authorization, check_issuer
from .._jose import hash_sha256

ASSERTION_TYPE = "urn:ietf:params:oauth:client-assertion-type:jwt-bearer"
ASSERTION_SECONDS = 60
TIMEOUT = (3, 10)
"""The seconds that a region has to accept a connection, and to answer."""


class ExequaturError(Exception):
    """There is no token. `id` is the region's reason, which `exequatur help ID` explains."""

    def __init__(self, message: str, id: str | None = None) -> None:
        super().__init__(message)
        self.id = id


class LoginNeeded(ExequaturError):
    """The person must log in again, with `acr_values` and `max_age` if they are set (RFC 9470)."""

    acr_values: str | None = None
    max_age: int | None = None


class Unavailable(ExequaturError):
    """The region cannot answer now. Try again after `retry_after` seconds, if it is set."""

    retry_after: int | None = None


class Key:
    """A private JWK that signs proofs and client assertions."""

    def __init__(self, jwk: Mapping[str, Any]) -> None:
        self._key, self._alg = import_key(dict(jwk)), jwk["alg"]
        self._named = {"kid": jwk["kid"]} if "kid" in jwk else {}

    def assertion(self, client_id: str, issuer: str) -> str:
        """Returns a client assertion (RFC 7523)."""
        expires = int(time.time()) + ASSERTION_SECONDS
        claims = {"iss": client_id, "sub": client_id, "aud": issuer, "exp": expires}
        return self._sign({"typ": "client-authentication+jwt", **self._named}, claims)

    def proof(self, method: str, url: str, **claims: str) -> str:
        """Returns a proof of possession for one request (RFC 9449)."""
        target = urlsplit(url)._replace(query="", fragment="").geturl()
        return self._sign(
            {"typ": "dpop+jwt", "jwk": self._key.as_dict(private=False)}, {"htm": method, "htu": target, **claims}
        )

    def _sign(self, header: dict[str, Any], claims: dict[str, Any]) -> str:
        claims = {"jti": str(uuid.uuid4()), "iat": int(time.time()), **claims}
        return jwt.encode({"alg": self._alg, **header}, claims, self._key, algorithms=[self._alg])


class Token(AuthBase):
    """An access token, for use as `auth` of a `requests` call. `text` is the token itself."""

    def __init__(self, answer: Mapping[str, Any], key: Key | None) -> None:
        self.text: str = answer["access_token"]
        self.scope: str | None = answer.get("scope")
        self.expires_in = int(answer.get("expires_in", 0))
        self.refresh_token: str | None = answer.get("refresh_token")
        self._key = key

    def __call__(self, request: requests.PreparedRequest) -> requests.PreparedRequest:
        request.headers["Authorization"] = f"DPoP {self.text}" if self._key else f"Bearer {self.text}"
        if self._key:
            digest = hash_sha256(self.text.encode())
            request.headers["DPoP"] = self._key.proof(str(request.method), str(request.url), ath=digest)
        return request


class Region:
    """A region, with the client's credentials there."""

    def __init__(self, name: str, issuer: str, credentials: tuple[str, Any], key: Key | None) -> None:
        check_issuer(issuer)
        self.name, self.issuer, self._key = name, issuer, key
        self.client_id, secret = credentials
        self._secret = secret if isinstance(secret, str) else Key(secret)
        self._nonce: str | None = None

    def request(self, form: Mapping[str, str | None]) -> Token:
        """Sends a token request to this region. A redirect is an error, because it could lead to another region."""
        data, authorization = dict(form), None
        if isinstance(self._secret, Key):
            data["client_assertion_type"] = ASSERTION_TYPE
            data["client_assertion"] = self._secret.assertion(self.client_id, self.issuer)
        else:
            authorization = basic_authorization(self.client_id, self._secret)
        try:
            status, headers, answer = self._post(data, authorization)
            if answer.get("error") == "use_dpop_nonce":
                status, headers, answer = self._post(data, authorization)
        except requests.RequestException as error:
            reason = type(error).__name__
        else:
            if status == 200 and "access_token" in answer:
                return Token(answer, self._key)
            raise refusal(self, status, headers, answer)
        # Raised here, the error has no cause that contains the request and its token.
        raise Unavailable(f"the region `{self.name}` does not answer at {self.issuer} ({reason})")

    def _post(self, data: Mapping[str, str | None], authorization: str | None) -> tuple[int, Mapping[str, str], Any]:
        url, headers = f"{self.issuer}/token", {"Accept": "application/json"}
        if authorization:
            headers["Authorization"] = authorization
        if self._key:
            nonce = {"nonce": self._nonce} if self._nonce else {}
            headers["DPoP"] = self._key.proof("POST", url, **nonce)
        response = requests.post(url, data, headers=headers, auth=_no_netrc, timeout=TIMEOUT, allow_redirects=False)
        self._nonce = response.headers.get("DPoP-Nonce", self._nonce)
        try:
            answer = response.json()
        except ValueError:
            answer = None
        return response.status_code, response.headers, answer if isinstance(answer, dict) else {}


def _no_netrc(request: requests.PreparedRequest) -> requests.PreparedRequest:
    """Adds nothing. Without `auth`, `requests` would send credentials of ~/.netrc."""
    return request


def refusal(region: Region, status: int, headers: Mapping[str, str], answer: Mapping[str, Any]) -> ExequaturError:
    """Returns the error for an answer without a token."""
    id, address = answer.get("error_id"), answer.get("error_uri", region.issuer)
    said = answer.get("error_description", f"the answer has the status {status} and is not that of a region.")
    message = f"the region `{region.name}` issues no token: {said} What to do: {address}"
    if status == 429 or status >= 500:
        unavailable, wait = Unavailable(message, id), headers.get("Retry-After", "")
        unavailable.retry_after = int(wait) if wait.isdecimal() else None
        return unavailable
    ended = ("subject_token_expired", "refresh_token_unacceptable", "refresh_token_reused")
    if answer.get("error") == "insufficient_user_authentication" or id in ended:
        needed = LoginNeeded(message, id)
        needed.acr_values, needed.max_age = answer.get("acr_values"), answer.get("max_age")
        return needed
    return ExequaturError(message, id)
