"""Requests to a region: bounded documents and the stream of revocations, with the standard library."""

import json
import ssl
import urllib.error
import urllib.request
from collections.abc import Iterator
from http import HTTPStatus
from typing import Any, NamedTuple

from .._http import basic_authorization

DOCUMENT_BYTES_MAX = 256 * 1024
TIMEOUT_SECONDS = 5
# The feed sends something every 5 s.
SILENCE_SECONDS = 15
LINE_BYTES_MAX = 4096


class Event(NamedTuple):
    name: str
    id: str
    data: dict[str, Any]


class Gone(OSError):
    """The answer has the status 410."""


class _NoRedirect(urllib.request.HTTPRedirectHandler):
    """A redirect could lead to any host."""

    def redirect_request(self, *_):
        return None


class Http:
    """Reads what issuers publish. Every method raises OSError or ValueError if that fails."""

    def __init__(self, tls: ssl.SSLContext | None = None):
        self._opener = urllib.request.build_opener(_NoRedirect, urllib.request.HTTPSHandler(context=tls))

    def get(self, url: str, bytes_max: int = DOCUMENT_BYTES_MAX) -> bytes:
        """Returns a document, past any cache on the way. Raises Gone for the status 410."""
        request = urllib.request.Request(url, headers={"Cache-Control": "no-cache"})
        try:
            with self._opener.open(request, timeout=TIMEOUT_SECONDS) as response:
                body = response.read(bytes_max + 1)
        except urllib.error.HTTPError as error:
            error.close()
            if error.code == HTTPStatus.GONE:
                raise Gone(str(error)) from None
            raise
        if len(body) > bytes_max:
            raise ValueError(f"the document has more than {bytes_max} bytes")
        return body

    def events(self, url: str, client: str, secret: str, last_id: str | None) -> Iterator[Event]:
        """Yields the events of a feed until it ends."""
        headers = {"Authorization": basic_authorization(client, secret), "Accept": "text/event-stream"}
        if last_id is not None:
            headers["Last-Event-ID"] = last_id
        request = urllib.request.Request(url, headers=headers)
        with self._opener.open(request, timeout=SILENCE_SECONDS) as response:
            yield from parse_events(iter(lambda: response.readline(LINE_BYTES_MAX), b""))


def parse_events(lines: Iterator[bytes]) -> Iterator[Event]:
    """Reads an event stream (WHATWG HTML section 9.2.6), without comments and retry times."""
    members: dict[str, str] = {}
    for line in lines:
        text = line.decode().rstrip("\r\n")
        if text:
            name, _, value = text.partition(":")
            members[name] = value.removeprefix(" ")
            continue
        if "data" in members:
            yield Event(members.get("event", ""), members.get("id", ""), json.loads(members["data"]))
        members = {}
