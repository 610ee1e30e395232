#!/usr/bin/env bash
# Prometheus uses its first access token forever if the token response has no `expires_in`.
#
# Version:  prometheus 2.42.0+ds-5+deb12u1 (Debian 12), with `oauth2` in a scrape configuration.
# Expected: `expires_in` may be absent (RFC 6749, section 5.1). A client that gets status 401 with `invalid_token` can
#           request another token (RFC 6750, section 3.1).
# Seen:     when the token has expired, each scrape fails, and Prometheus never asks for another one. With `expires_in`
#           it renews the token in time.
# Remedy:   let the authorization server send `expires_in`.
#
# Needs Debian 12 with apt's package lists and python3. Installs nothing outside a temporary folder. Exits with 0 while
# the behaviour is as described.
set -euo pipefail

dir=$(mktemp -d)
trap 'rm -rf "$dir"' EXIT
cd "$dir"
apt-get -qq -o APT::Sandbox::User=root download prometheus=2.42.0+ds-5+deb12u1
dpkg-deb --extract prometheus_*.deb root

python3 - <<'PYTHON'
import collections, http.server, json, subprocess, sys, threading, time

LIFETIME_SECONDS = 13  # Prometheus renews a token 10 seconds before its end.
RESPONSES = {"with": {"expires_in": LIFETIME_SECONDS}, "without": {}}
issued = {name: [] for name in RESPONSES}
scrapes = collections.Counter()


class Service(http.server.BaseHTTPRequestHandler):
    """Issues tokens, and serves metrics to clients with a token that has not expired."""

    def answer(self, status, body):
        self.send_response(status)
        self.send_header("Content-Type", "application/json" if self.command == "POST" else "text/plain")
        if status == 401:
            self.send_header("WWW-Authenticate", 'Bearer error="invalid_token"')
        self.end_headers()
        self.wfile.write(body.encode())

    def do_POST(self):
        name = self.path.strip("/")
        self.rfile.read(int(self.headers["Content-Length"]))
        issued[name].append(time.monotonic())
        token = {"access_token": str(len(issued[name]) - 1), "token_type": "Bearer"}
        self.answer(200, json.dumps(token | RESPONSES[name]))

    def do_GET(self):
        name = self.path.strip("/")
        number = int(self.headers["Authorization"].removeprefix("Bearer "))
        is_valid = time.monotonic() < issued[name][number] + LIFETIME_SECONDS
        scrapes[name, is_valid] += 1
        self.answer(200 if is_valid else 401, "up 1\n" if is_valid else "")

    def log_message(self, *_):
        pass


server = http.server.ThreadingHTTPServer(("127.0.0.1", 0), Service)
threading.Thread(target=server.serve_forever, daemon=True).start()
address = f"127.0.0.1:{server.server_port}"
jobs = [{
    "job_name": name,
    "metrics_path": f"/{name}",
    "oauth2": {"client_id": "monitor", "client_secret": "trial", "token_url": f"http://{address}/{name}"},
    "static_configs": [{"targets": [address]}],
} for name in RESPONSES]
with open("prometheus.yml", "w") as file:
    json.dump({"global": {"scrape_interval": "1s"}, "scrape_configs": jobs}, file)

prometheus = subprocess.Popen(["root/usr/bin/prometheus", "--config.file=prometheus.yml", "--storage.tsdb.path=data",
                               "--web.listen-address=127.0.0.1:0", "--log.level=error"])
try:
    deadline = time.monotonic() + 45
    while scrapes["without", False] < 5 and time.monotonic() < deadline and prometheus.poll() is None:
        time.sleep(0.5)
finally:
    prometheus.terminate()
    prometheus.wait()
for name in RESPONSES:
    print(f"{name} `expires_in`: {len(issued[name])} tokens, {scrapes[name, False]} scrapes refused")
same = len(issued["without"]) == 1 and scrapes["without", False] >= 5
same = same and len(issued["with"]) > 1 and not scrapes["with", False]
sys.exit(0 if same else "The behaviour has changed.")
PYTHON
