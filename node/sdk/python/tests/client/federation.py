"""Regions on loopback that record what they get, and answer as a test says."""

import base64
import json
import threading
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from urllib.parse import parse_qs

GRANT = {"access_token": "a grant", "token_type": "N_A"}


class Federation:
    """The regions `eu`, `us` and `ap`."""

    def __init__(self, home_regions):
        self.requests, self.answers, self.issued = [], {}, {}
        self.lock = threading.Lock()
        self.servers = {name: self._start(name) for name in ("eu", "us", "ap")}
        regions = {name: {"issuer": self.url(name)} for name in self.servers}
        regions["sa"] = {"issuer": "http://127.0.0.1:1"}
        self.file = {"regions": regions, "home_regions": home_regions}

    def url(self, region):
        return f"http://127.0.0.1:{self.servers[region].server_port}"

    def stop(self):
        for server in self.servers.values():
            server.shutdown()
            server.server_close()

    def _start(self, region):
        federation = self

        class Handler(BaseHTTPRequestHandler):
            def do_GET(self):
                federation.answer(self, region, {})

            def do_POST(self):
                body = self.rfile.read(int(self.headers["Content-Length"])).decode()
                federation.answer(self, region, {name: values[0] for name, values in parse_qs(body).items()})

            def log_message(self, *_):
                pass

        server = ThreadingHTTPServer(("127.0.0.1", 0), Handler)
        threading.Thread(target=server.serve_forever, args=(0.01,), daemon=True).start()
        return server

    def answer(self, handler, issuer, form):
        endpoint = handler.path.rpartition("/")[2]
        with self.lock:
            headers = dict(handler.headers)
            self.requests.append({"issuer": issuer, "headers": headers, "form": form, "kind": kind(endpoint, form)})
            answers = self.answers.get(issuer, [])
            given = answers.pop(0) if answers and form else self._usual(issuer, form)
        if given.get("hang_up"):
            handler.close_connection = True
            return
        body = given.get("text") or json.dumps(given.get("body", {}))
        handler.send_response(given["status"])
        if "location" in given:
            handler.send_header("Location", self.url(given["location"]) + "/token")
        for name in ("retry_after", "dpop_nonce"):
            if name in given:
                handler.send_header(name.replace("_", "-"), given[name])
        handler.send_header("Content-Type", "application/json")
        handler.send_header("Content-Length", str(len(body)))
        handler.end_headers()
        handler.wfile.write(body.encode())

    def _usual(self, issuer, form):
        if "audience" in form:
            return {"status": 200, "body": GRANT}
        number = self.issued[issuer] = self.issued.get(issuer, 0) + 1
        body = {"access_token": f"{issuer} {number}", "token_type": "Bearer", "expires_in": 300}
        return {"status": 200, "body": body}


def kind(endpoint, form):
    if not form:
        return endpoint
    if "refresh_token" in form:
        return f"refresh {form['refresh_token']}"
    return "redeem" if "assertion" in form else "grant" if "audience" in form else "exchange"


def global_token(claims):
    parts = [{"alg": "ES256"}, claims, "not signed"]
    return ".".join(base64.urlsafe_b64encode(json.dumps(part).encode()).decode().rstrip("=") for part in parts)
