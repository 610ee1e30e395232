"""The cases that the libraries of all languages pass: `vectors/verify.json`."""

import base64
import contextlib
import json
import pathlib
import subprocess
import sys
import tempfile
import unittest

from exequatur_sdk.verify.answers import REASONS, Refusal
from exequatur_sdk.verify.service import Request, Service

FILE = pathlib.Path(__file__).parents[3] / "vectors/verify.json"
VECTORS = json.loads(FILE.read_text())


def named(*documents):
    return [due for due in documents if due] or None


def answer(service, step, now):
    """Returns the answer in the form of `expect`."""
    try:
        if "claims" in step:
            status, due = service.status(step["claims"], now)
            return {"answer": status.answer, "since": status.since, "due": named(*due)}
        given = step["request"]
        headers = {"authorization": given.get("authorization"), "dpop": given.get("proof"), "host": given.get("host")}
        certificate = base64.b64decode(given["certificate"]) if "certificate" in given else None
        request = Request(given["method"], given["path"], headers, certificate)
        access, due = service.verify(request, tuple(step.get("scopes", ())), now)
    except Refusal as refused:
        made = {"answer": refused.reason, "since": refused.since, "due": named(refused.due)}
        return made if "claims" in step else made | {"status": refused.status, "headers": refused.headers}
    return {
        "answer": "valid",
        "subject": access.subject,
        "client": access.client,
        "scopes": sorted(access.scopes),
        "roles": list(access.roles),
        "since": access.since,
        "due": named(*due),
    }


def key_set(name):
    return json.dumps(VECTORS["keys"][name]).encode()


def take(issuer, step, now):
    if "keys" in step:
        list_keys = key_set(step.get("list_keys", step["keys"]))
        issuer.take_keys(key_set(step["keys"]), list_keys, now)
    else:
        fetched = VECTORS["lists"][step["list"]]
        issuer.take_list(fetched["uri"], fetched["text"], issuer.resets, now)


def check(case):
    service = Service(**VECTORS["config"] | case.get("config", {}))
    for step in case["steps"]:
        now = step.get("at", VECTORS["now"])
        issuer = service.issuer
        if "keys" in step or "list" in step:
            # The next request shows whether a document is used.
            with contextlib.suppress(ValueError):
                take(issuer, step, now)
        elif "gone" in step:
            issuer.take_gone(step["gone"], now)
        elif "event" in step:
            issuer.take_event(step["event"], step["data"], now)
        else:
            yield (
                {name: value for name, value in answer(service, step, now).items() if value is not None},
                step["expect"],
            )


class Vectors(unittest.TestCase):
    maxDiff = None

    def test_every_case_has_its_answer(self):
        for case in VECTORS["cases"]:
            with self.subTest(case["name"]):
                for given, expected in check(case):
                    self.assertEqual(given, expected)

    def test_every_answer_has_a_case(self):
        steps = [step for case in VECTORS["cases"] for step in case["steps"]]
        answers = {step["expect"]["answer"] for step in steps if "expect" in step}
        self.assertEqual(answers, REASONS | {"valid"})

    def test_the_file_is_what_its_script_writes(self):
        with tempfile.TemporaryDirectory() as directory:
            written = pathlib.Path(directory) / "verify.json"
            subprocess.run([sys.executable, FILE.with_name("verify.py"), written], check=True)
            self.assertTrue(written.read_text() == FILE.read_text(), "run node/sdk/vectors/verify.py")
