"""Real connections to a region."""

import base64
import json
import time
import unittest
from types import SimpleNamespace
from unittest import mock

from exequatur_sdk.verify import Refusal, Request, Verifier, verifier
from exequatur_sdk.verify.http import Http, parse_events
from exequatur_sdk.verify.testing import TestRegion

from tests.verify.server import FEED, Server

METADATA = "/.well-known/openid-configuration"
LIST_KEYS = "/jwks/status-lists"


def event(name, number, **data):
    return f": a comment\nevent: {name}\nid: a-{number}\ndata: {json.dumps(data)}\n\n"


def wait_until(holds):
    deadline = time.monotonic() + 60
    while not holds():
        assert time.monotonic() < deadline
        time.sleep(0.01)


class Connections(unittest.TestCase):
    def test_a_service_follows_the_feed_and_continues_where_it_ended(self):
        server = Server(self)
        region = server.region
        verifying = Verifier(region.issuer, region.audience, feed=("orders-api", "s ecret"))

        def answer(token):
            try:
                verifying.verify(Request("GET", "/", {"Authorization": f"Bearer {token}"}))
                return "valid"
            except Refusal as refused:
                return refused.reason

        def revoked(number, token):
            payload = token.split(".")[1]
            reference = json.loads(base64.urlsafe_b64decode(payload + "=="))["status"]["status_list"]
            return event("revoked", number, list=reference["uri"], index=reference["idx"])

        token, other = region.token(), region.token()
        server.events.put("retry: 1000\n\n" + event("reset", 1) + event("as_of", 1, as_of=int(time.time())))
        # A verifier waits two seconds for the documents of its region.
        wait_until(lambda: (answer(token), answer(other)) == ("valid", "valid"))
        server.events.put(revoked(2, token))
        wait_until(lambda: answer(token) == "revoked")
        self.assertEqual(answer(other), "valid")
        server.events.put(None)
        server.events.put(revoked(3, other))
        wait_until(lambda: answer(other) == "revoked")
        first, second = [headers for path, headers in server.asked if path == FEED]
        self.assertEqual(first["Authorization"], "Basic b3JkZXJzLWFwaTpzK2VjcmV0")
        self.assertEqual((first["Last-Event-ID"], second["Last-Event-ID"]), (None, "a-2"))

    def test_lists_are_never_verified_with_the_keys_of_tokens(self):
        self.enterContext(mock.patch("exequatur_sdk.verify.verifier.WAIT_SECONDS", 60))
        self.enterContext(mock.patch("exequatur_sdk.verify.verifier._log"))
        server = Server(self)
        region = server.region
        keys = [key for path in ("/jwks", LIST_KEYS) for key in json.loads(region.get(server.url + path))["keys"]]
        server.answers["/jwks"] = 200, {}, json.dumps({"keys": keys}).encode()

        def answer():
            request = Request("GET", "/", {"Authorization": f"Bearer {region.token()}"})
            try:
                return Verifier(region.issuer, region.audience).verify(request).subject
            except Refusal as refused:
                return refused.reason

        for status in 404, 403, 503, 200:
            server.answers[LIST_KEYS] = status, {}, b""
            self.assertEqual(answer(), "unavailable", status)
        one_set = {"issuer": server.url, "jwks_uri": f"{server.url}/jwks"}
        server.answers[METADATA] = 200, {}, json.dumps(one_set).encode()
        self.assertEqual(answer(), "unavailable")

    def test_redirects_and_documents_that_are_too_long_are_refused(self):
        server = Server(self)
        http = Http()
        server.answers["/elsewhere"] = 302, {"Location": f"{server.url}/jwks"}, b""
        server.answers["/long"] = 200, {}, bytes(1001)
        with self.assertRaisesRegex(OSError, "302"):
            http.get(f"{server.url}/elsewhere")
        with self.assertRaisesRegex(ValueError, "1000 bytes"):
            http.get(f"{server.url}/long", 1000)
        self.assertEqual(len(http.get(f"{server.url}/long", 1001)), 1001)
        self.assertEqual([path for path, _ in server.asked], ["/elsewhere", "/long", "/long"])

    def test_an_event_stream_is_read_as_the_standard_says(self):
        lines = [
            b": comment\n",
            b"retry: 1000\n",
            b"\n",
            b"event:reset\r\n",
            b"id: 5\r\n",
            b"data: {}\r\n",
            b"\r\n",
            b"data: {}\n",
        ]
        self.assertEqual(list(parse_events(iter(lines))), [("reset", "5", {})])


class Failover(unittest.TestCase):
    """The server answers as the region's balancer does."""

    def setUp(self):
        self.enterContext(mock.patch.object(verifier, "WAIT_SECONDS", 60))
        self.enterContext(mock.patch.object(verifier, "_log"))
        self.now = 1_782_000_000
        clock = SimpleNamespace(time=lambda: self.now, monotonic=lambda: self.now)
        for module in "verifier", "testing":
            self.enterContext(mock.patch(f"exequatur_sdk.verify.{module}.time", clock))
        self.server = Server(self)
        self.home = self.server.region
        self.stand_in = TestRegion(self.home.issuer, self.home.audience, seed=1)
        self.list = self.home._list.removeprefix(self.home.issuer)

    def fail_over(self):
        keys = {"keys": [self.home._key.jwk, self.stand_in._key.jwk]}
        self.server.answers = {
            "/jwks": (200, {}, json.dumps(keys).encode()),
            "/jwks/home": (503, {}, b""),
            self.list: (410, {}, b""),
        }

    def verifier(self, **options):
        return Verifier(self.home.issuer, self.home.audience, **options)

    def answer(self, verifying, token):
        try:
            verifying.verify(Request("GET", "/", {"Authorization": f"Bearer {token}"}))
            return 200
        except Refusal as refused:
            return refused.status, refused.reason
        finally:
            for renewal in list(verifying._renewals.values()):
                renewal.done.wait()

    def test_a_running_service_follows_a_failover_and_the_return(self):
        verifying, early = self.verifier(), self.home.token()
        self.assertEqual(self.answer(verifying, early), 200)
        self.server.answers = dict.fromkeys(("/jwks", LIST_KEYS, self.list), (503, {}, b""))
        self.now += 151
        self.assertEqual(self.answer(verifying, early), (503, "unknown"))
        self.assertEqual(self.answer(verifying, self.stand_in.token(status=None)), (401, "key_unknown"))
        self.fail_over()
        self.now += verifier.FAILURE_PAUSE_SECONDS
        self.assertEqual(self.answer(verifying, self.stand_in.token(status=None)), 200)
        self.assertEqual(self.answer(verifying, early), (401, "stale"))
        self.server.answers = {}
        self.assertEqual(self.answer(verifying, self.home.token()), 200)
        self.now += 300
        self.assertEqual(self.answer(verifying, self.stand_in.token(status=None)), (401, "key_unknown"))

    def test_a_service_starts_while_a_stand_in_serves(self):
        self.fail_over()
        verifying, token = self.verifier(), self.stand_in.token(status=None)
        self.assertEqual(self.answer(verifying, token), 200)
        self.assertEqual(self.answer(verifying, self.home.token()), (401, "stale"))
        self.now += 151
        self.assertEqual(self.answer(verifying, token), (401, "stale"))

    def test_only_410_for_a_list_makes_a_token_stale(self):
        for path, status in (self.list, 404), (self.list, 503), ("/jwks", 410):
            self.server.answers = {path: (status, {}, b"")}
            self.assertEqual(self.answer(self.verifier(), self.home.token()), (503, "unavailable"))

    def test_a_service_with_only_home_keys_refuses_the_failover_key(self):
        self.fail_over()
        verifying, token = self.verifier(home_keys_only=True), self.stand_in.token(status=None)
        self.assertEqual(self.answer(verifying, token), (503, "unavailable"))
        # After the return, `/jwks` has the failover key until its window ends.
        del self.server.answers["/jwks/home"], self.server.answers[self.list]
        self.now += verifier.FAILURE_PAUSE_SECONDS
        self.assertEqual(self.answer(verifying, token), (401, "key_unknown"))
        self.assertEqual(self.answer(verifying, self.home.token()), 200)
