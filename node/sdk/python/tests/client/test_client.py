"""Runs `vectors/client.json`, which both client libraries share, and what only this one has."""

import contextlib
import copy
import itertools
import json
import os
import pathlib
import tempfile
import textwrap
import traceback
import unittest
from concurrent.futures import ThreadPoolExecutor
from types import SimpleNamespace
from unittest import mock

import requests
from joserfc import jwt
from joserfc.jwk import ECKey, import_key

from exequatur_sdk.client import Client, ExequaturError, Unavailable
from exequatur_sdk.client.region import Key
from tests.client.federation import Federation, global_token

SDK = pathlib.Path(__file__).parents[3]
CASES = json.loads((SDK / "vectors/client.json").read_text())


class ClientTest(unittest.TestCase):
    def setUp(self):
        self.federation = Federation(CASES["home_regions"])
        self.addCleanup(self.federation.stop)
        self.now = 1000.0
        clock = SimpleNamespace(
            monotonic=lambda: self.now, time=lambda: self.now, sleep=lambda seconds: self.assertEqual(seconds, 0)
        )
        for module in "client", "global_token", "region":
            self.enterContext(mock.patch(f"exequatur_sdk.client.{module}.time", clock))

    def client(self, secret="a secret", key=None, observe=None):
        credentials = {name: ("shop", secret) for name in ("eu", "us", "ap")}
        return Client(self.federation.file, credentials, CASES["services"], key, observe)

    def received(self):
        """Returns the new requests."""
        requests, self.federation.requests = self.federation.requests, []
        return requests


class Cases(ClientTest):
    def test_cases(self):
        for case in CASES["cases"]:
            with self.subTest(case["name"]):
                self.federation.issued = {}
                self.run_case(case)

    def run_case(self, case):
        home = {"address": {"home/region": case["home"]}} if "home" in case else {}
        other = {"address": {"home/region": case["with_claims"]}} if isinstance(case.get("with_claims"), str) else {}
        client, last = self.client(), None
        for call in case["calls"]:
            claims = {"iss": case.get("issuer", "https://login.example"), **home, **call.get("claims", {})}
            token = "opaque" if case.get("opaque") else global_token(claims)
            known = {**claims, **other} if "with_claims" in case else None
            current = None if case.get("logged_out") else token
            self.now += call.get("after", 0)
            self.federation.answers = copy.deepcopy(call.get("answers", {}))
            issued = error = None
            try:
                refused = last if call.get("refused") else None
                issued = client.token_for(call["service"], current, refused=refused, claims=known)
            except ExequaturError as raised:
                error = raised
            received = self.received()
            self.assertEqual([f"{r['issuer']} {r['kind']}" for r in received], call["requests"])
            for request in received:
                sent = token in json.dumps([request["form"], request["headers"]])
                self.assertEqual(sent, request["kind"] in ("exchange", "grant"), request["kind"])
            self.assertEqual(issued and issued.text, call.get("token"), error)
            self.assertEqual(error and type(error).__name__, call.get("error"))
            for name in ("id", "retry_after", "max_age"):
                if name in call:
                    self.assertEqual(getattr(error, name), call[name])
            self.assertIn(call.get("says", ""), str(error))
            self.assertNotIn(token, "".join(traceback.format_exception(error)) if error else "")
            last = issued or last


class Details(ClientTest):
    def test_whatever_the_regions_answer_no_other_region_gets_the_global_token(self):
        token = global_token({"iss": "https://login.example", "address": {"home/region": "EU"}})
        services, faults = CASES["services"], CASES["faults"]
        for service, *answers in itertools.product(services, faults, faults):
            self.federation.answers = {region: list(answers) for region in ("eu", "us", "ap")}
            with contextlib.suppress(ExequaturError):
                self.client().token_for(service, token)
            got = {request["issuer"] for request in self.received() if token in str(request)}
            self.assertEqual(got, {"eu"}, answers)

    def test_simultaneous_calls_send_one_request(self):
        client, token = self.client(), global_token({"iss": "https://staff.example"})
        with ThreadPoolExecutor(8) as threads:
            tokens = set(threads.map(lambda _: client.token_for("https://us.example", token).text, range(8)))
        self.assertEqual((tokens, len(self.received())), ({"us 1"}, 1))

    def test_an_application_can_record_when_it_was_served_for_the_report_of_a_drill(self):
        seen, token = [], global_token({"iss": "https://staff.example"})
        client = self.client(observe=seen.append)
        self.federation.answers = {"us": [{"status": 503, "retry_after": "0", "body": {}}, {"status": 400, "body": {}}]}
        with contextlib.suppress(ExequaturError):
            client.token_for("https://us.example", token)
        client.token_for("https://us.example", token)
        # No stand-in can let a person use services of other regions.
        self.federation.answers = {"us": [{"status": 503, "body": {}}]}
        with contextlib.suppress(ExequaturError):
            client.token_for("https://eu.example", token)
        self.assertEqual(seen, [{"client": "shop", "at": 1000.0, "served": served} for served in (False, True)])

    def test_people_never_get_the_tokens_of_others(self):
        self.assertEqual(self.tokens_of(self.client(), "ada", "grace", "ada"), ["us 1", "us 2", "us 1"])

    def test_a_client_keeps_the_tokens_that_were_used_last(self):
        with mock.patch("exequatur_sdk.client.client.KEPT_MAX", 1):
            issued = self.tokens_of(self.client(), "ada", "grace", "grace", "ada")
        self.assertEqual(issued, ["us 1", "us 2", "us 2", "us 3"])

    def tokens_of(self, client, *people):
        tokens = [global_token({"iss": "https://staff.example", "sub": person}) for person in people]
        return [client.token_for("https://us.example", token).text for token in tokens]

    def test_a_key_signs_assertions_and_proofs_with_the_nonce_of_each_region(self):
        jwk = ECKey.generate_key("P-256").as_dict(private=True) | {"alg": "ES256", "kid": "k"}
        challenge = {"status": 400, "dpop_nonce": "n1", "body": {"error": "use_dpop_nonce"}}
        self.federation.answers = {"us": [dict(challenge)], "eu": [challenge | {"dpop_nonce": "n2"}]}
        token = self.client(jwk, jwk).token_for("https://eu.example", global_token({"iss": "https://staff.example"}))
        received = self.received()
        self.assertEqual([r["kind"] for r in received], ["grant", "grant", "redeem", "redeem"])
        for request, nonce in zip(received, [None, "n1", None, "n2"]):
            url = self.federation.url(request["issuer"])
            proof = self.verified(request["headers"]["DPoP"], jwk)
            self.assertEqual((proof["htm"], proof["htu"], proof.get("nonce")), ("POST", f"{url}/token", nonce))
            assertion = self.verified(request["form"]["client_assertion"], jwk)
            self.assertEqual((assertion["sub"], assertion["aud"]), ("shop", url))
            self.assertNotIn("Authorization", request["headers"])
        requests.get(self.federation.url("ap") + "/orders?page=2", auth=token, timeout=10)
        [request] = self.received()
        proof = self.verified(request["headers"]["DPoP"], jwk)
        self.assertEqual((proof["htm"], proof["htu"]), ("GET", self.federation.url("ap") + "/orders"))
        self.assertEqual((request["headers"]["Authorization"], len(proof["ath"])), (f"DPoP {token.text}", 43))

    def verified(self, text, jwk):
        return jwt.decode(text, import_key(jwk), algorithms=["ES256"]).claims

    def test_the_documented_key_signs_assertions_that_its_public_set_verifies(self):
        page = (SDK.parent / "docs/services/client-authentication.md").read_text()
        section = page.split("\n## Signed assertions\n")[1]
        example = textwrap.dedent(section.split("```python\n")[1].split("```")[0])
        self.addCleanup(os.umask, os.umask(0o022))
        with tempfile.TemporaryDirectory() as directory, contextlib.chdir(directory):
            exec(example, {})
            self.assertEqual(pathlib.Path("shop.jwk").stat().st_mode & 0o777, 0o600)
            private = json.loads(pathlib.Path("shop.jwk").read_text())
            [public] = json.loads(pathlib.Path("shop.jwks").read_text())["keys"]
        self.assertNotIn("d", public)
        self.assertEqual(public["kid"], private["kid"])
        self.assertEqual(self.verified(Key(private).assertion("shop", "https://eu.id.example"), public)["sub"], "shop")

    def test_the_example_of_the_documentation_works(self):
        page = (SDK.parent / "docs/services/clients.md").read_text()
        example = page.split("```python\n")[1].split("```")[0]
        known = self.federation.file["regions"]
        regions = {"eu-central": known["eu"], "us-east": known["us"]}
        file = {"regions": regions, "home_regions": {"https://login.example": {"fixed": "eu-central"}}}
        with tempfile.TemporaryDirectory() as directory, contextlib.chdir(directory):
            pathlib.Path("federation.json").write_text(json.dumps(file))
            for secret in ("eu.secret", "us.secret"):
                pathlib.Path(secret).write_text("a secret\n")
            names = {"session": {"global_token": global_token({"iss": "https://login.example"})}}
            exec(example.replace("https://api.us.example", self.federation.url("us")), names)
        self.assertEqual([r["kind"] for r in self.received()], ["grant", "redeem", "7"])
        self.assertEqual(names["answer"].request.headers["Authorization"], "Bearer us 1")

    def test_a_name_that_is_no_region_is_refused_at_once(self):
        for credentials, services in [({"uk": ("shop", "s")}, {}), ({}, {"https://uk.example": "uk"})]:
            with self.assertRaisesRegex(ValueError, r"\['uk'\] are not regions"):
                Client(self.federation.file, credentials, services)

    def test_a_region_without_tls_is_refused_at_once(self):
        file = {"regions": {"uk": {"issuer": "http://127.0.0.1.uk.example"}}, "home_regions": {}}
        with self.assertRaisesRegex(ValueError, "is not an HTTPS URL"):
            Client(file, {"uk": ("shop", "s")})

    def test_an_error_holds_no_token_that_a_log_could_show(self):
        token = global_token({"iss": "https://staff.example"})
        self.federation.answers = {"us": [{"hang_up": True}]}
        with self.assertRaises(Unavailable) as raised:
            self.client().token_for("https://us.example", token)
        self.assertIsNone(raised.exception.__context__)


if __name__ == "__main__":
    unittest.main()
