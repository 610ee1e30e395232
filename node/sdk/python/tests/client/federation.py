"""Regions on loopback that record what they get, and answer as a test says."""

import base64
import json
import threading
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from urllib.parse import parse_qs

GRANT = {"access_token": "a grant", "token_type": "N_A"}


class Federation:
    """The regions `eu`, `us` and `ap`. `us` stands in for `eu` at `/for/eu`."""

    def __init__(self, home_regions):
        self.requests, self.answers, self.issued, self.standing_in = [], {}, {}, False
        self.home_says = None
        self.lock, self.stopped = threading.Lock(), threading.Event()
        self.servers = {name: self._start(name) for name in ("eu", "us", "ap")}
        regions = {name: {"issuer": self.url(name), "stand_ins": []} for name in self.servers}
        regions["eu"]["stand_ins"] = [self.url("us/for/eu")]
        regions["sa"] = {"issuer": "http://127.0.0.1:1", "stand_ins": []}
        self.file = {"regions": regions, "home_regions": home_regions}

    def url(self, issuer):
        region, _, path = issuer.partition("/")
        return f"http://127.0.0.1:{self.servers[region].server_port}" + (f"/{path}" if path else "")

    def stop(self):
        self.stopped.set()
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

    def answer(self, handler, region, form):
        path, _, endpoint = handler.path.rpartition("/")
        issuer = region + path
        with self.lock:
            headers = dict(handler.headers)
            self.requests.append({"issuer": issuer, "headers": headers, "form": form, "kind": kind(endpoint, form)})
            answers = self.answers.get(issuer, [])
            given = answers.pop(0) if answers and form else self._usual(issuer, endpoint, form)
        if given.get("silent"):
            self.stopped.wait(60)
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
        handler.send_header("Content-Length", str(0 if given["status"] == 204 else len(body)))
        handler.end_headers()
        if given["status"] != 204:
            handler.wfile.write(body.encode())

    def _usual(self, issuer, endpoint, form):
        if endpoint == "in-service" and issuer == "eu":
            return self.home_says or {"status": 503 if self.standing_in else 204}
        if endpoint == "in-service":
            return {"status": 204 if self.standing_in else 503}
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
