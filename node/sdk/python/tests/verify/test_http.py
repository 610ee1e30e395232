"""Real connections to a region."""

import base64
import json
import threading
import time
import unittest
from unittest import mock

from exequatur_sdk.verify import Refusal, Request, Verifier
from exequatur_sdk.verify.http import Http, parse_events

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

    def test_the_answer_of_the_home_region_decides_about_the_token_of_a_stand_in(self):
        for name in "verifier.WAIT_SECONDS", "http.IN_SERVICE_TIMEOUT_SECONDS":
            self.enterContext(mock.patch(f"exequatur_sdk.verify.{name}", 60))
        self.enterContext(mock.patch("exequatur_sdk.verify.verifier._log"))
        self.enterContext(mock.patch("time.time", return_value=1_782_000_000))
        home, other = Server(self), Server(self)
        stand_in = f"{other.url}/for/eu"
        metadata = other.region.get(other.url + METADATA).replace(other.url.encode(), stand_in.encode())
        other.answers["/for/eu/.well-known/openid-configuration"] = 200, {}, metadata
        for path in "/jwks", LIST_KEYS:
            other.answers[f"/for/eu{path}"] = 200, {}, other.region.get(other.url + path)
        token = other.region.token(iss=stand_in, exq_home="eu")

        def answer(issuer):
            verifying = Verifier(issuer, other.region.audience, stand_ins=[stand_in])
            try:
                return verifying.verify(Request("GET", "/", {"Authorization": f"Bearer {token}"})).home
            except Refusal as refused:
                return refused.reason

        for status, expected in {204: "home_serves", 429: "unavailable", 404: "unavailable", 503: "eu"}.items():
            home.answers["/in-service"] = status, {}, b""
            self.assertEqual(answer(home.url), expected, status)
        self.assertEqual(answer("http://127.0.0.1:1"), "eu")

    def lose_home(self):
        """Returns a region, its stand-in that serves, and a function that verifies a token of the region."""
        for name in "verifier.WAIT_SECONDS", "http.IN_SERVICE_TIMEOUT_SECONDS", "http.TIMEOUT_SECONDS":
            self.enterContext(mock.patch(f"exequatur_sdk.verify.{name}", 600))
        self.enterContext(mock.patch("exequatur_sdk.verify.verifier._log"))
        home, other = Server(self), Server(self)
        home.answers["/in-service"] = 503, {}, b""
        other.answers["/for/eu/in-service"] = 204, {}, b""

        def answer(verifying=None):
            verifying = verifying or Verifier(home.url, home.region.audience, stand_ins=[f"{other.url}/for/eu"])
            try:
                return verifying.verify(Request("GET", "/", {"Authorization": f"Bearer {home.region.token()}"})).subject
            except Refusal as refused:
                return refused.reason

        return home, other, answer

    def test_a_token_of_a_lost_region_gets_401_if_its_stand_in_serves(self):
        home, other, answer = self.lose_home()
        self.assertEqual(answer(), "alice", "an evacuated region still publishes")
        home.answers[METADATA] = 502, {}, b""
        for status, expected in {204: "stand_in_serves", 503: "unavailable", 404: "unavailable"}.items():
            other.answers["/for/eu/in-service"] = status, {}, b""
            self.assertEqual(answer(), expected, status)
        home.asked.clear()
        self.assertEqual(answer(Verifier(home.url, home.region.audience)), "unavailable")
        self.assertEqual([path for path, _ in home.asked], [METADATA])

    def test_requests_do_not_wait_for_a_silent_region_while_its_stand_in_serves(self):
        home, other, answer = self.lose_home()
        clock = self.enterContext(mock.patch("time.time", return_value=1_782_000_000))
        http, ended = Http(), threading.Event()
        self.addCleanup(ended.set)
        verifying = Verifier(home.url, home.region.audience, stand_ins=[f"{other.url}/for/eu"], http=http)
        http.get = lambda *_: ended.wait()
        with mock.patch("exequatur_sdk.verify.verifier.WAIT_SECONDS", 0.01):
            wait_until(lambda: answer(verifying) == "stand_in_serves")
        for seconds, questions in (1, 0), (1, 1):
            other.asked.clear()
            clock.return_value += seconds
            answers = []
            threading.Thread(target=lambda into=answers: into.append(answer(verifying)), daemon=True).start()
            wait_until(answers.__len__)
            self.assertEqual((answers, len(other.asked)), (["stand_in_serves"], questions))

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
