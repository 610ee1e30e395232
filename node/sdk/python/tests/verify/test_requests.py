"""Requests that a stranger has made up: the path that a proof must fit, and the kind of the error."""

import base64
import json
import unittest

import starlette.requests
import werkzeug.test
from exequatur_sdk.verify import Refusal, Request
from exequatur_sdk.verify.service import Service, _path

from tests.verify.test_vectors import VECTORS, take

[BOUND] = [case["steps"] for case in VECTORS["cases"] if case["name"] == "a proof of the token's key"]
HEADERS = {"authorization": BOUND[-1]["request"]["authorization"], "dpop": BOUND[-1]["request"]["proof"]}
ODD_VALUES = ["null", "true", "-1", "7.5", "1e999", "9" * 5000, '""', '"\\ud800"', '"é"', "[]", "[[]]", "{}", '{"a":7}']


def verify(request):
    service = Service(**VECTORS["config"])
    for step in BOUND[:-1]:
        take(service.issuer, step, VECTORS["now"])
    service.verify(request, (), VECTORS["now"])


def asgi(host, path, raw=None):
    headers = [(name.encode(), value.encode()) for name, value in (HEADERS | {"host": host}).items()]
    scope = {"type": "http", "method": "GET", "path": path, "raw_path": raw and raw.encode(), "headers": headers}
    return starlette.requests.Request(scope)


def wsgi(host, path, scheme="http", raw=None):
    changes = {"HTTP_HOST": host, "PATH_INFO": path, "wsgi.url_scheme": scheme, "RAW_URI": raw, "REQUEST_URI": raw}
    return werkzeug.test.EnvironBuilder(headers=HEADERS, environ_overrides=changes).get_request()


def joined(host, path):
    return Request("GET", f"https://{host}{path}", HEADERS | {"host": host})


def altered(value):
    """Yields JSON texts in which the value, or one member at any depth, is odd."""
    yield from ODD_VALUES
    if isinstance(value, dict):
        for name in {*value, "crit", "b64", "alg", "kid"}:
            for text in altered(value.get(name)):
                yield json.dumps(value | {name: "ODD"}).replace('"ODD"', text)


class Requests(unittest.TestCase):
    def test_only_the_path_that_is_routed_fits_a_proof(self):
        requests = [wsgi("a", "/admin", scheme="https://a/orders/7#")]
        for make in asgi, wsgi, joined:
            verify(make("[::1]:8080", "/orders/7"))
            requests += [make(f"a/orders/7{end}", "/admin") for end in "#?"]
            requests += [make("a/orders", "/7"), make("a", "/orders/7#/admin")]
        # Servers decode `%3F` in the path.
        requests += [make("a", "/orders/7?/admin") for make in (asgi, wsgi)]
        for number, request in enumerate(requests):
            with self.subTest(number), self.assertRaisesRegex(Refusal, "`htu`"):
                verify(request)

    def test_a_path_keeps_the_notation_of_its_delimiters(self):
        for make in asgi, wsgi:
            verify(make("a", "/orders/7", raw="/orders/%37?page=2"))
            # The last one was routed elsewhere after it had arrived.
            for path, raw in ("/orders/7", "/orders%2F7"), ("/orders/7#/a", "/orders/7#/a"), ("/a", "/orders/7"):
                with self.subTest(raw), self.assertRaisesRegex(Refusal, "`htu`"):
                    verify(make("a", path, raw=raw))
            self.assertEqual(_path(make("a", "/users/a@b/c", raw="/users/a@b%2Fc")), "/users/a@b%2Fc")
            self.assertEqual(_path(make("a", "/users/a@b:c%")), "/users/a@b:c%25")

    def test_no_member_of_a_token_or_a_proof_causes_another_error(self):
        for name, text in HEADERS.items():
            scheme, space, signed = text.rpartition(" ")
            parts = signed.split(".")
            for place in 0, 1:
                for odd in altered(json.loads(base64.urlsafe_b64decode(parts[place] + "=="))):
                    part = base64.urlsafe_b64encode(odd.encode()).decode().rstrip("=")
                    changed = scheme + space + ".".join([*parts[:place], part, *parts[place + 1 :]])
                    with self.subTest(odd[:200]), self.assertRaises(Refusal):
                        verify(Request("GET", "/orders/7", HEADERS | {name: changed}))
