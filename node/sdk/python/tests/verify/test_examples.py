"""The examples of `node/docs/services/resource-servers.md`, as they are shown there but for the address of the region."""

import importlib.util
import json
import logging
import pathlib
import re
import sys
import tempfile
import threading
import time
import unittest
import urllib.error
import urllib.request

import uvicorn
from werkzeug.serving import make_server

from tests.verify.server import Server

logging.getLogger("werkzeug").setLevel(logging.ERROR)
PAGE = pathlib.Path(__file__).parents[4] / "docs/services/resource-servers.md"
SHOWN_ISSUER = "https://eu.id.example"


def serve_fastapi(app):
    server = uvicorn.Server(uvicorn.Config(app, port=0, log_level="error"))
    threading.Thread(target=server.run, daemon=True).start()
    while not server.started:
        time.sleep(0.01)
    return server.servers[0].sockets[0].getsockname()[1]


def serve_flask(app):
    server = make_server("127.0.0.1", 0, app, threaded=True)
    threading.Thread(target=server.serve_forever, daemon=True).start()
    return server.server_port


def get(port, token):
    """Returns status, challenge and body. Repeats a request that is answered 503, as `Retry-After` says."""
    headers = {"Authorization": f"Bearer {token}"} if token else {}
    request = urllib.request.Request(f"http://127.0.0.1:{port}/orders", headers=headers)
    try:
        with urllib.request.urlopen(request, timeout=60) as answer:
            return answer.status, None, json.load(answer)
    except urllib.error.HTTPError as refused:
        with refused:
            if refused.code != 503:
                return refused.code, refused.headers["WWW-Authenticate"], None
            time.sleep(int(refused.headers["Retry-After"]))
    return get(port, token)


class Examples(unittest.TestCase):
    def load(self, name, issuer):
        """Returns the application that a block of the page defines. The first line of the block names it."""
        [block] = re.findall(rf"```python\n(# {name}\n.*?)```", PAGE.read_text(), re.DOTALL)
        lines = [line for line in block.splitlines()[1:] if line]
        self.assertLessEqual(len(lines), 15, f"{name} is longer than 15 lines")
        self.assertIn(SHOWN_ISSUER, block)
        file = pathlib.Path(self.enterContext(tempfile.TemporaryDirectory())) / name
        file.write_text(block.replace(SHOWN_ISSUER, issuer))
        spec = importlib.util.spec_from_file_location(file.stem, file)
        sys.modules[file.stem] = module = importlib.util.module_from_spec(spec)
        spec.loader.exec_module(module)
        return module.app

    def test_each_example_serves_only_who_may_read_orders(self):
        for name, serve in ("orders_fastapi.py", serve_fastapi), ("orders_flask.py", serve_flask):
            with self.subTest(name):
                server = Server(self)
                region, port = server.region, serve(self.load(name, server.url))
                self.assertEqual(get(port, None), (401, "Bearer", None))
                self.assertEqual(get(port, region.token("orders:read")), (200, None, {"subject": "alice"}))
                status, challenge, _ = get(port, region.token("orders:write"))
                self.assertEqual(status, 403)
                self.assertIn('error="insufficient_scope"', challenge)
                status, challenge, _ = get(port, region.token("orders:read", aud="https://api.eu.example/invoices"))
                self.assertEqual(status, 401)
                self.assertIn("for another service", challenge)
