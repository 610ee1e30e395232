"""The verifier: when it fetches documents, and what it does while a region does not answer."""

import base64
import contextlib
import threading
import unittest
from unittest import mock

from exequatur_sdk.verify import Refusal, Request, Verifier, verifier
from exequatur_sdk.verify.testing import TestRegion

DOCUMENTS = ["/.well-known/openid-configuration", "/jwks", "/jwks/status-lists"]


def bearer(token):
    return Request("GET", "https://service.test/orders?page=2", {"authorization": f"Bearer {token}"})


class Network(TestRegion):
    """Counts requests, and can be away."""

    def __init__(self):
        super().__init__()
        self.asked, self.is_away = [], False

    def get(self, url, bytes_max=0):
        self.asked.append(url.removeprefix(self.issuer))
        if self.is_away:
            raise OSError("no route to the region")
        return super().get(url, bytes_max)


class Verifying(unittest.TestCase):
    def setUp(self):
        # A pause of the machine must not end the wait for a document.
        self.enterContext(mock.patch.object(verifier, "WAIT_SECONDS", 60))

    def assert_refused(self, reason, verifying, token, *scopes):
        with self.assertRaises(Refusal) as refused:
            verifying.verify(bearer(token), *scopes)
        self.assertEqual(refused.exception.reason, reason)

    def stop_the_clock(self):
        """Lets time pass only when the test says so. It decides when a document may be fetched again."""
        clock = self.enterContext(mock.patch("time.monotonic"))
        clock.return_value = 1000.0
        return clock

    def test_the_first_request_fetches_what_is_needed_and_the_next_ones_nothing(self):
        region = Network()
        verifying = region.verifier()
        for _ in range(3):
            access = verifying.verify(bearer(region.token("orders:read")), "orders:read")
            self.assertEqual((access.subject, access.client, access.scopes), ("alice", "test-client", {"orders:read"}))
        self.assertEqual(region.asked[:3], DOCUMENTS)
        self.assertEqual(len(region.asked), 4)

    def test_a_revoked_token_is_refused_and_a_region_that_is_cut_off_is_noticed(self):
        region = TestRegion(seed=7)
        verifying, accepting = region.verifier(), region.verifier(accept_unknown=True)
        token, other = region.token(), region.token()
        self.assertIsNone(verifying.verify(bearer(token)).since)
        region.revoke(token)
        self.assert_refused("revoked", verifying, token)
        region.cut_off(7200)
        self.assert_refused("unknown", verifying, other)
        self.assertEqual(accepting.verify(bearer(other)).since, accepting.as_of)
        self.assert_refused("revoked", accepting, token)
        region.reconnect()
        self.assertIsNone(verifying.verify(bearer(other)).since)

    def test_any_number_of_unknown_key_ids_causes_one_request(self):
        clock, region = self.stop_the_clock(), Network()
        verifying = region.verifier()
        verifying.verify(bearer(region.token()))
        clock.return_value += 60
        region.asked.clear()
        _, payload, signature = region.token().split(".")
        for number in range(10_000):
            header = base64.urlsafe_b64encode(b'{"alg":"EdDSA","typ":"at+jwt","kid":"%06d"}' % number).decode()
            self.assert_refused("key_unknown", verifying, f"{header.rstrip('=')}.{payload}.{signature}")
        self.assertEqual(region.asked, DOCUMENTS)

    def test_a_region_that_is_away_is_asked_rarely_and_used_again(self):
        clock, region = self.stop_the_clock(), Network()
        region.is_away = True
        verifying = region.verifier()
        with self.assertLogs("exequatur_sdk.verify", "WARNING"):
            for _ in range(50):
                self.assert_refused("unavailable", verifying, region.token())
        self.assertEqual(len(region.asked), 1)
        region.is_away = False
        clock.return_value += verifier.FAILURE_PAUSE_SECONDS
        self.assertEqual(verifying.verify(bearer(region.token())).subject, "alice")

    def test_a_document_is_fetched_again_if_the_attempt_was_lost(self):
        clock, region = self.stop_the_clock(), Network()
        verifying, begun, never = region.verifier(), threading.Event(), threading.Event()
        with mock.patch.object(region, "get", lambda *_: begun.set() or never.wait()):
            with mock.patch.object(verifier, "WAIT_SECONDS", 0):
                self.assert_refused("unavailable", verifying, region.token())
            begun.wait()
        clock.return_value += verifier.ATTEMPT_SECONDS
        self.assertEqual(verifying.verify(bearer(region.token())).subject, "alice")

    def test_a_list_is_fetched_once_in_its_ttl(self):
        now, region = self.enterContext(mock.patch("time.time")), Network()
        now.return_value = 1_782_000_000
        verifying, request = region.verifier(), bearer(region.token(seconds=3600))
        for lists in range(1, 4):
            # Later lists are fetched in the background.
            while verifying.as_of != now.return_value:
                verifying.verify(request)
            for _ in range(10_000):
                verifying.verify(request)
            self.assertEqual(sum(path not in DOCUMENTS for path in region.asked), lists)
            now.return_value += 60

    def test_a_revoked_key_ends_within_five_minutes_however_rare_requests_are(self):
        clock = self.stop_the_clock()
        self.enterContext(mock.patch("time.time", lambda: 1_782_000_000 + clock.return_value))
        self.enterContext(mock.patch.object(verifier, "_log"))
        for gap in 20, 65, 86_400:
            stolen, following = TestRegion(), TestRegion(seed=1)
            verifying = stolen.verifier()
            verifying.verify(bearer(stolen.token()))
            stolen._key.jwk = following._key.jwk
            for _ in range(gap, 300, gap):
                clock.return_value += gap
                with contextlib.suppress(Refusal):
                    verifying.verify(bearer(stolen.token()))
                for renewal in list(verifying._renewals.values()):
                    renewal.done.wait()
            clock.return_value += gap
            self.assert_refused("key_unknown", verifying, stolen.token())

    def test_a_list_that_is_of_no_use_is_fetched_again_after_a_second(self):
        now, region = self.enterContext(mock.patch("time.time")), TestRegion()
        now.return_value = 1_782_000_000
        # The region tells this verifier nothing.
        verifying = Verifier(region.issuer, region.audience, http=region)
        region.cut_off()
        self.assert_refused("unknown", verifying, region.token())
        region.reconnect()
        self.assert_refused("unknown", verifying, region.token())
        now.return_value += 1
        verifying.verify(bearer(region.token()))

    def test_a_list_that_was_on_its_way_during_a_reset_is_fetched_again(self):
        region = Network()
        verifying = region.verifier()
        verifying.verify(bearer(region.token()))
        region.reconnect()
        fetch, token = region.get, region.token()

        def late(url, bytes_max=0):
            text = fetch(url, bytes_max)
            region.get = fetch
            region.revoke(token)
            region.reconnect()
            return text

        region.get = late
        self.assert_refused("revoked", verifying, token)

    def test_a_list_that_was_on_its_way_during_a_reset_is_not_used_if_the_next_fetch_fails(self):
        region = Network()
        verifying = region.verifier()
        verifying.verify(bearer(region.token()))
        region.reconnect()
        fetch, token = region.get, region.token()

        def late(url, bytes_max=0):
            text = fetch(url, bytes_max)
            region.revoke(token)
            region.reconnect()
            region.is_away = True
            return text

        region.get = late
        with self.assertLogs("exequatur_sdk.verify", "WARNING"):
            self.assert_refused("unavailable", verifying, token)

    def test_addresses_outside_of_the_issuer_are_never_fetched(self):
        class Elsewhere(Network):
            def get(self, url, bytes_max=0):
                return super().get(url, bytes_max).replace(b"https://region.test/jwks", b"https://evil.test/jwks")

        region = Elsewhere()
        with self.assertLogs("exequatur_sdk.verify", "WARNING") as logs:
            self.assert_refused("unavailable", region.verifier(), region.token())
        self.assertIn("`jwks_uri` of its metadata does not begin with the issuer", logs.output[0])
        self.assertEqual(region.asked, DOCUMENTS[:1])

    def test_keys_of_lists_outside_of_the_issuer_are_never_fetched(self):
        class Elsewhere(Network):
            def get(self, url, bytes_max=0):
                return super().get(url, bytes_max).replace(b"region.test/jwks/", b"evil.test/jwks/")

        region = Elsewhere()
        with self.assertLogs("exequatur_sdk.verify", "WARNING") as logs:
            self.assert_refused("unavailable", region.verifier(), region.token())
        self.assertIn("`status_list_jwks_uri` of its metadata does not begin with the issuer", logs.output[0])
        self.assertEqual(region.asked, DOCUMENTS[:2])

    def test_one_verifier_serves_many_threads(self):
        region = Network()
        verifying = region.verifier(tokens_kept=10)
        tokens, seen = [region.token() for _ in range(50)], []

        def work():
            for token in tokens:
                seen.append(verifying.verify(bearer(token)).subject)

        threads = [threading.Thread(target=work) for _ in range(8)]
        for thread in threads:
            thread.start()
        for thread in threads:
            thread.join()
        self.assertEqual(seen, ["alice"] * 400)

    def test_json_that_is_nested_deeply_is_refused(self):
        region = TestRegion()
        header, _, signature = region.token().split(".")
        nested = base64.urlsafe_b64encode(b'{"a":' + b"[" * 9_000).decode().rstrip("=")
        self.assert_refused("malformed", region.verifier(), f"{header}.{nested}.{signature}")

    def test_an_issuer_without_tls_is_refused_except_on_loopback(self):
        for issuer in "http://eu.id.example", "eu.id.example", "ftp://eu.id.example":
            with self.assertRaisesRegex(ValueError, "HTTPS"):
                Verifier(issuer, "https://service.test")
        Verifier("http://127.0.0.1:8443", "https://service.test")

    def test_an_issuer_that_no_token_can_name_is_refused(self):
        for end in "/", "/?a=1", "#a":
            with self.assertRaisesRegex(ValueError, "write `https://eu.id.example`"):
                Verifier(f"https://eu.id.example{end}", "https://service.test")

    def test_the_status_of_claims_that_another_library_has_verified(self):
        region = TestRegion()
        verifying = region.verifier()
        token, other = region.token(), region.token()
        claims, of_other = (verifying.verify(bearer(text)).claims for text in (token, other))
        self.assertEqual(verifying.status(claims).answer, "valid")
        region.revoke(token)
        self.assertEqual(verifying.status(claims).answer, "revoked")
        region.cut_off()
        self.assertEqual(verifying.status(of_other).answer, "unknown")
