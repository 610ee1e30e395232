"""Verifies requests, and keeps the documents up to date that this needs."""

from __future__ import annotations

import json
import logging
import threading
import time
from collections.abc import Callable, Collection, Iterable, Mapping
from functools import partial
from typing import Any

from .._http import check_issuer
from .answers import Access, Refusal
from .documents import LIST_BYTES_MAX, Issuer, KeyUnknown
from .http import Http
from .service import Due, Service, Status

# However many tokens name an unknown key, the keys are fetched once in this time.
KEYS_PAUSE_SECONDS = 10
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
    - `stand_ins`: further issuers, from `stand_in_issuers` of the region's metadata. Their tokens are accepted while
      the region is out of service.
    - `typ`: `JWT` if the `[[resource]]` says so.
    - `base_url`: the address of the service's `/`, as clients use it. Proofs (DPoP) name it. By default, it is the
      host of `audience`.
    - `max_staleness`: for how many seconds revocations may be unknown. By default, twice the `ttl` of the region's
      status lists and 30 s.
    - `accept_unknown`: accept tokens also after that time. `Access.since` then tells since when.
    """

    def __init__(
        self,
        issuer: str,
        audience: str,
        *,
        feed: tuple[str, str] | None = None,
        stand_ins: Iterable[str] = (),
        typ: str = "at+jwt",
        base_url: str | None = None,
        max_staleness: int | None = None,
        accept_unknown: bool = False,
        tokens_kept: int = 4096,
        http: Http | None = None,
    ):
        stand_ins = tuple(stand_ins)
        for url in (issuer, *stand_ins):
            check_issuer(url)
        self._service = Service(
            issuer,
            audience,
            stand_ins=stand_ins,
            typ=typ,
            base_url=base_url,
            max_staleness=max_staleness,
            accept_unknown=accept_unknown,
            tokens_kept=tokens_kept,
        )
        self._home = self._service.issuers[issuer]
        self._http = http or Http()
        self._lock = threading.Lock()
        self._renewals: dict[tuple[str, str | None], _Renewal] = {}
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
        """Returns the status of a token that another library has verified, given its claims."""
        status, due = self._decide(lambda now, _: self._service.status(claims, now))
        renewals = [self._renewal(document) for document in due]
        # The list is the first document.
        if status.answer == "unknown" and renewals and renewals[0].done.wait(WAIT_SECONDS):
            status, _ = self._service.status(claims, int(time.time()))
        return status

    @property
    def as_of(self) -> int | None:
        """The time up to which every revocation is known, in seconds since 1970."""
        lists = [known.as_of or 0 for known in self._home.lists.values()]
        return max(self._home.as_of or 0, min(lists, default=0)) or None

    def _decide(self, decide: Callable[[int, Collection[Due]], Any]) -> Any:
        """Decides. Waits for a document if that could change the answer, and decides again."""
        if self._feed is not None:
            self._follow_feed(*self._feed)
        tried: list[Due] = []
        deadline = 0.0
        began = int(time.time())
        while True:
            now = int(time.time())
            try:
                return decide(now, tried)
            except Refusal as first:
                refused = self._service.refer_to_stand_in(first, began, now, tried)
            for document in refused.background:
                self._renewal(document)
            if refused.due is None or refused.due in tried:
                raise refused
            tried.append(refused.due)
            deadline = deadline or time.monotonic() + WAIT_SECONDS
            self._renewal(tried[-1]).done.wait(deadline - time.monotonic())

    def _renewal(self, due: Due) -> _Renewal:
        """Fetches a document in the background, unless that is in progress or was tried a moment ago."""
        name = (due.issuer.issuer, due.url)
        with self._lock:
            last = self._renewals.get(name)
            if last is None or last.next <= time.monotonic():
                last = self._renewals[name] = _Renewal()
                threading.Thread(target=self._fetch, args=(due, last), daemon=True).start()
        return last

    def _fetch(self, due: Due, renewal: _Renewal) -> None:
        pause = FAILURE_PAUSE_SECONDS
        try:
            if due.url is None:
                self._fetch_keys(due.issuer)
                pause = KEYS_PAUSE_SECONDS
            elif due.is_question:
                is_in_service = self._http.is_in_service(due.url)
                due.issuer.in_service.take_answer(is_in_service, int(time.time()))
                pause = 0
            else:
                self._fetch_list(due.issuer, due.url)
                pause = 0
        except Exception as error:  # whatever a server answers must not end the service
            _log.warning("cannot renew %s of %s: %s", due.url or "the keys", due.issuer.issuer, error)
        renewal.next = time.monotonic() + pause
        renewal.done.set()

    def _fetch_keys(self, issuer: Issuer) -> None:
        """Fetches the keys for tokens and those for lists."""
        metadata, requested = self._metadata(issuer), int(time.time())
        keys = self._http.get(_address(metadata, "jwks_uri"))
        list_keys = self._http.get(_address(metadata, "status_list_jwks_uri"))
        issuer.take_keys(keys, list_keys, requested)

    def _fetch_list(self, issuer: Issuer, uri: str) -> None:
        known = issuer.lists.get(uri)
        if known is not None and known.fetched == int(time.time()):
            return  # it was renewed after the request that needs it had begun
        is_taken = False
        while not is_taken:  # after a reset, the version that was on its way is too old
            resets = issuer.resets
            text = self._http.get(uri, LIST_BYTES_MAX).decode()
            try:
                is_taken = issuer.take_list(uri, text, resets, int(time.time()))
            except KeyUnknown:
                self._renewal(Due(issuer)).done.wait()
                is_taken = issuer.take_list(uri, text, resets, int(time.time()))

    def _metadata(self, issuer: Issuer) -> dict[str, Any]:
        """Fetches the metadata of an issuer (RFC 8414)."""
        metadata = json.loads(self._http.get(f"{issuer.issuer}/.well-known/openid-configuration"))
        if metadata["issuer"] != issuer.issuer:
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
                url = _address(self._metadata(self._home), "revocation_feed_endpoint")
                for event in self._http.events(url, client, secret, last_id):
                    self._home.take_event(event.name, event.data, int(time.time()))
                    last_id, pause = event.id, 1
            except Exception as error:  # whatever a server answers must not end the service
                _log.warning("the feed of %s is interrupted: %s", self._home.issuer, error)
            time.sleep(pause)
            pause = min(2 * pause, FEED_PAUSE_MAX_SECONDS)


def _address(metadata: dict[str, Any], endpoint: str) -> str:
    """Returns an address from the metadata of an issuer. It must begin with the issuer."""
    url = metadata.get(endpoint)
    if not isinstance(url, str) or not url.startswith(f"{metadata['issuer']}/"):
        raise ValueError(f"`{endpoint}` of its metadata does not begin with the issuer")
    return url
