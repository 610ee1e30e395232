"""Verifies requests, and keeps the documents up to date that this needs."""

import json
import logging
import threading
import time
from collections.abc import Callable, Collection, Mapping
from functools import partial
from typing import Any

from .._http import check_issuer
from .answers import Access, Refusal
from .documents import LIST_BYTES_MAX, KeyUnknown
from .http import Gone, Http
from .service import Due, Service, Status

# However many tokens name an unknown key, the keys are fetched once in this time. The first tokens of a stand-in
# may be refused for as long.
KEYS_PAUSE_SECONDS = 2
FAILURE_PAUSE_SECONDS = 2
# An attempt may hang, or its thread may be lost in a fork.
ATTEMPT_SECONDS = 30
WAIT_SECONDS = 2
FEED_PAUSE_MAX_SECONDS = 30

_log = logging.getLogger("exequatur_sdk.verify")


class _Renewal:
    """The last attempt to fetch a document, and the time of the next one."""

    def __init__(self):
        self.done, self.next = threading.Event(), time.monotonic() + ATTEMPT_SECONDS


class Verifier:
    """Verifies requests to one service. All threads of a process share one object.

    It fetches documents when a request needs them, and renews them in the background.

    - `issuer`: the region, exactly as in the claim `iss`.
    - `audience`: the `id` of the service's `[[resource]]`.
    - `feed`: id and secret of a client that `introspect_as` of the resource names. With it, the service learns of a
      revocation within milliseconds.
    - `home_keys_only`: accept only the keys of the region itself, and so no token of a stand-in. The service is then
      unavailable in a failover.
    - `typ`: `JWT` if the `[[resource]]` says so.
    - `base_url`: the address of the service's `/`, as clients use it. Proofs (DPoP) name it. By default, it is the
      host of `audience`.
    - `max_staleness`: for how many seconds revocations may be unknown. By default, twice the `ttl` of the region's
      status lists and 30 s. A stand-in's token is in no list, and is accepted for this time from its `iat`: by default
      for 150 s.
    - `accept_unknown`: accept tokens also after that time. `Access.since` then tells since when.
    """

    def __init__(
        self,
        issuer: str,
        audience: str,
        *,
        feed: tuple[str, str] | None = None,
        home_keys_only: bool = False,
        typ: str = "at+jwt",
        base_url: str | None = None,
        max_staleness: int | None = None,
        accept_unknown: bool = False,
        tokens_kept: int = 4096,
        http: Http | None = None,
    ):
        check_issuer(issuer)
        self._service = Service(
            issuer,
            audience,
            typ=typ,
            base_url=base_url,
            max_staleness=max_staleness,
            accept_unknown=accept_unknown,
            tokens_kept=tokens_kept,
        )
        self._issuer = self._service.issuer
        self._token_keys = "home_jwks_uri" if home_keys_only else "jwks_uri"
        self._http = http or Http()
        self._lock = threading.Lock()
        self._renewals: dict[Due, _Renewal] = {}
        self._feed = feed
        self._follower: threading.Thread | None = None

    def verify(self, request: Any, *scopes: str) -> Access:
        """Returns who sends a request. Raises Refusal if the token is not valid or lacks one of the scopes.

        The request is an object with `method`, `url` and `headers`, as in FastAPI and Flask, or a `Request`.
        """
        access, due = self._decide(partial(self._service.verify, request, scopes))
        for document in due:
            self._renewal(document)
        return access

    def status(self, claims: Mapping[str, Any]) -> Status:
        """Returns the status of a token that another library has verified, given its claims. Raises Refusal."""
        status, due = self._decide(lambda now, _: self._service.status(claims, now))
        renewals = [self._renewal(document) for document in due]
        # The list is the first document.
        if status.answer == "unknown" and renewals and renewals[0].done.wait(WAIT_SECONDS):
            status, _ = self._service.status(claims, int(time.time()))
        return status

    @property
    def as_of(self) -> int | None:
        """The time up to which every revocation is known, in seconds since 1970."""
        lists = [known.as_of or 0 for known in self._issuer.lists.values()]
        return max(self._issuer.as_of or 0, min(lists, default=0)) or None

    def _decide(self, decide: Callable[[int, Collection[Due]], Any]) -> Any:
        """Decides. Waits for a document if that could change the answer, and decides again."""
        if self._feed is not None:
            self._follow_feed(*self._feed)
        tried: list[Due] = []
        deadline = 0.0
        while True:
            try:
                return decide(int(time.time()), tried)
            except Refusal as refused:
                if refused.due is None or refused.due in tried:
                    raise
                tried.append(refused.due)
            deadline = deadline or time.monotonic() + WAIT_SECONDS
            self._renewal(tried[-1]).done.wait(deadline - time.monotonic())

    def _renewal(self, due: Due) -> _Renewal:
        """Fetches a document in the background, unless that is in progress or was tried a moment ago."""
        with self._lock:
            last = self._renewals.get(due)
            if last is None or last.next <= time.monotonic():
                last = self._renewals[due] = _Renewal()
                threading.Thread(target=self._fetch, args=(due, last), daemon=True).start()
        return last

    def _fetch(self, due: Due, renewal: _Renewal) -> None:
        pause, is_list = FAILURE_PAUSE_SECONDS, due != self._issuer.issuer
        try:
            if is_list:
                self._fetch_list(due)
                pause = 0
            else:
                self._fetch_keys()
                pause = KEYS_PAUSE_SECONDS
        except Exception as error:  # whatever a server answers must not end the service
            _log.warning("cannot renew %s: %s", due if is_list else f"the keys of {due}", error)
        renewal.next = time.monotonic() + pause
        renewal.done.set()

    def _fetch_keys(self) -> None:
        """Fetches the keys for tokens and those for lists."""
        metadata, requested = self._metadata(), int(time.time())
        keys = self._http.get(_address(metadata, self._token_keys))
        list_keys = self._http.get(_address(metadata, "status_list_jwks_uri"))
        self._issuer.take_keys(keys, list_keys, requested)

    def _fetch_list(self, uri: str) -> None:
        issuer = self._issuer
        known = issuer.lists.get(uri)
        if known is not None and known.fetched == int(time.time()):
            return  # it was renewed after the request that needs it had begun
        is_taken = False
        while not is_taken:  # after a reset, the version that was on its way is too old
            resets = issuer.resets
            try:
                text = self._http.get(uri, LIST_BYTES_MAX).decode()
            except Gone:
                issuer.take_gone(uri, int(time.time()))
                return
            try:
                is_taken = issuer.take_list(uri, text, resets, int(time.time()))
            except KeyUnknown:
                self._renewal(issuer.issuer).done.wait()
                is_taken = issuer.take_list(uri, text, resets, int(time.time()))

    def _metadata(self) -> dict[str, Any]:
        """Fetches the metadata of the issuer (RFC 8414)."""
        metadata = json.loads(self._http.get(f"{self._issuer.issuer}/.well-known/openid-configuration"))
        if metadata["issuer"] != self._issuer.issuer:
            raise ValueError("its metadata names another issuer: configure the issuer exactly as it names itself")
        return metadata

    def _follow_feed(self, client: str, secret: str) -> None:
        """Follows the feed, if no thread does. After a fork, the child has none."""
        if self._follower is not None and self._follower.is_alive():
            return
        with self._lock:
            if self._follower is None or not self._follower.is_alive():
                self._follower = threading.Thread(target=self._follow, args=(client, secret), daemon=True)
                self._follower.start()

    def _follow(self, client: str, secret: str) -> None:
        last_id, pause = None, 1
        while True:
            try:
                url = _address(self._metadata(), "revocation_feed_endpoint")
                for event in self._http.events(url, client, secret, last_id):
                    self._issuer.take_event(event.name, event.data, int(time.time()))
                    last_id, pause = event.id, 1
            except Exception as error:  # whatever a server answers must not end the service
                _log.warning("the feed of %s is interrupted: %s", self._issuer.issuer, error)
            time.sleep(pause)
            pause = min(2 * pause, FEED_PAUSE_MAX_SECONDS)


def _address(metadata: dict[str, Any], endpoint: str) -> str:
    """Returns an address from the metadata of an issuer. It must begin with the issuer."""
    url = metadata.get(endpoint)
    if not isinstance(url, str) or not url.startswith(f"{metadata['issuer']}/"):
        raise ValueError(f"`{endpoint}` of its metadata does not begin with the issuer")
    return url
