"""An application that gets tokens for people, and keeps them."""

import hashlib
import threading
import time
from collections.abc import Callable, Mapping
from typing import Any

from .global_token import GlobalToken, HomeRegions
from .region import ExequaturError, Key, LoginNeeded, Region, Token, Unavailable

JWT_BEARER = "urn:ietf:params:oauth:grant-type:jwt-bearer"
KEPT_MAX = 10_000
"""The number of tokens that a client keeps. The one that was not used for the longest time is dropped first."""
RENEWED_AFTER = 0.8
"""The part of a token's lifetime after which it is renewed."""
PAUSE_SECONDS = 10
"""The time between two attempts to renew a token that is still valid."""
PATIENCE_SECONDS = 5
"""The longest total wait for a region that says when to repeat a request (`Retry-After`)."""


class Entry:
    """A token that is kept, with the times at which it is renewed and at which it expires."""

    def __init__(self) -> None:
        self.lock = threading.Lock()
        self.token: Token | None = None
        self.renew_at = self.ends_at = 0.0
        self.login: tuple[Region, str] | None = None
        """The region that keeps the login, and the refresh token."""


class Client:
    """An application with its credentials. Create one for the whole process. Several threads can use it.

    - `federation`: the content of the file that `exequatur config export` writes.
    - `credentials`: for each region the client's id there, and its secret or a private JWK with `alg` and `kid`.
    - `services`: the regions of services that people of other regions use.
    - `key`: a private JWK with `alg`. All tokens are bound to it (DPoP).
    - `observe`: receives the outcome of each exchange in the home region, for the report of a drill: the client's
      id, the time in seconds since 1970, and whether it was served.
    """

    def __init__(
        self,
        federation: Mapping[str, Any],
        credentials: Mapping[str, tuple[str, Any]],
        services: Mapping[str, str] | None = None,
        key: Mapping[str, Any] | None = None,
        observe: Callable[[dict[str, Any]], None] | None = None,
    ) -> None:
        self._homes, self._services = HomeRegions(federation["home_regions"]), dict(services or {})
        self._observe = observe
        known = federation["regions"]
        unknown = {*credentials, *self._services.values()} - {*known}
        if unknown:
            raise ValueError(f"{sorted(unknown)} are not regions of the federation, which has {sorted(known)}")
        proved = Key(key) if key else None
        self._regions = {name: Region(name, known[name]["issuer"], own, proved) for name, own in credentials.items()}
        self._lock = threading.Lock()
        self._entries: dict[tuple[bytes, str, str | None, str | None], Entry] = {}

    def token_for(
        self,
        resource: str,
        global_token: str | None,
        *,
        scope: str | None = None,
        purpose: str | None = None,
        refused: Token | None = None,
        kind: str = "access_token",
        claims: Mapping[str, Any] | None = None,
    ) -> Token:
        """Returns a valid token for a service, for the person of a global token.

        - `purpose`: for services of other regions, if the client has several purposes.
        - `refused`: a token that the service has refused with status 401, so that another one is needed.
        - `kind`: `access_token` or `id_token`, for the global token.
        - `claims`: those of the person's ID token, if the global token is opaque.
        """
        if not global_token:
            raise LoginNeeded("there is no global token: the person must log in")
        # The global token itself is not kept, because it is personal data.
        key = (hashlib.sha256(global_token.encode()).digest(), resource, scope, purpose)
        with self._lock:
            entry = self._entries[key] = self._entries.pop(key, Entry())
            if len(self._entries) > KEPT_MAX:
                del self._entries[next(iter(self._entries))]
        # Simultaneous calls wait for the first one, and get the same token.
        with entry.lock:
            if entry.token is refused:
                entry.token = None
            if entry.token is None or time.monotonic() >= entry.renew_at:
                subject = GlobalToken(global_token, kind, claims, self._homes, self._region)
                entry.token = self._renewed(entry, subject, resource, scope, purpose)
            return entry.token

    def _region(self, name: str) -> Region:
        if name not in self._regions:
            raise ExequaturError(f"the client has no credentials in the region `{name}`: add them to `credentials`")
        return self._regions[name]

    def _renewed(
        self, entry: Entry, subject: GlobalToken, resource: str, scope: str | None, purpose: str | None
    ) -> Token:
        waited = 0
        while True:
            try:
                token = self._issued(entry, subject, resource, scope, purpose)
                now = time.monotonic()
                entry.renew_at, entry.ends_at = now + RENEWED_AFTER * token.expires_in, now + token.expires_in
                return token
            except ExequaturError as error:
                now = time.monotonic()
                if entry.token and now < entry.ends_at and error.id not in ("login_revoked", "subject_blocked"):
                    entry.renew_at = min(now + PAUSE_SECONDS, entry.ends_at)
                    return entry.token
                entry.token = None
                wait = error.retry_after if isinstance(error, Unavailable) else None
                if wait is None or waited + max(wait, 1) > PATIENCE_SECONDS:
                    raise
            waited += max(wait, 1)
            time.sleep(wait)

    def _seen(self, subject: GlobalToken, served: bool) -> None:
        if self._observe:
            self._observe({"client": subject.home.client_id, "at": time.time(), "served": served})

    def _issued(
        self, entry: Entry, subject: GlobalToken, resource: str, scope: str | None, purpose: str | None
    ) -> Token:
        home = subject.home
        service_region = self._services.get(resource, home.name)
        if service_region != home.name:
            # The other region gets a border grant, and never the global token.
            there = self._region(service_region)
            grant = subject.exchange_for_grant(there.issuer, scope, purpose)
            return there.request({"grant_type": JWT_BEARER, "assertion": grant, "resource": resource})
        try:
            token = subject.exchange_for_service(resource, scope)
            self._seen(subject, True)
        except Unavailable:
            self._seen(subject, False)
            raise
        except LoginNeeded as error:
            if error.id != "subject_token_expired" or entry.login is None:
                raise
            # The home region keeps the login for longer than the global token is valid.
            home, refresh_token = entry.login
            token = home.request({"grant_type": "refresh_token", "refresh_token": refresh_token, "resource": resource})
        if token.refresh_token:
            entry.login = (home, token.refresh_token)
        return token
