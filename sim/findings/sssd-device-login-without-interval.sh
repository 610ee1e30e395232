#!/usr/bin/env bash
# SSSD aborts a login if the provider's device authorization response has no `interval`.
#
# Version:  sssd-idp 2.8.2-4+deb12u1 (Debian 12). Its `oidc_child` gets the token for a Kerberos ticket of FreeIPA.
# Expected: `interval` is optional. A client that gets none must wait 5 seconds between its requests (RFC 8628, section
#           3.2).
# Seen:     the program fails at `authorization_pending`, before a person can confirm the login. With an `interval` it
#           waits as it should.
# Remedy:   let the provider send `interval`, also if it is 5 seconds.
#
# Needs Debian 12 with apt's package lists, curl, openssl and python3. Installs nothing outside a temporary folder.
# Exits with 0 while the behaviour is as described.
set -euo pipefail

dir=$(mktemp -d)
trap 'rm -rf "$dir"' EXIT
cd "$dir"
apt-get -qq -o APT::Sandbox::User=root download {sssd-idp,sssd-common}=2.8.2-4+deb12u1 \
    libjansson4=2.14-2 libjose0=11-2+deb12u1 libpopt0=1.19+dfsg-1 libtalloc2=2.4.0-f2
for package in *.deb; do dpkg-deb --extract "$package" root; done
openssl req -x509 -newkey rsa:2048 -nodes -subj /CN=localhost -keyout tls.key -out tls.crt 2>openssl.log

libraries=$(echo "$dir"/root/usr/lib/*-linux-gnu*)
LD_LIBRARY_PATH=$libraries:$libraries/sssd python3 - <<'PYTHON'
import http.server, json, ssl, subprocess, sys, threading

started = {"device_code": "1", "user_code": "ABCD", "verification_uri": "https://as.example/device", "expires_in": 60}
token = {"access_token": "example", "token_type": "Bearer", "expires_in": 300}
answers = {}


class Provider(http.server.BaseHTTPRequestHandler):
    def do_POST(self):
        self.rfile.read(int(self.headers["Content-Length"]))
        self.do_GET()

    def do_GET(self):
        body = answers[self.path].pop(0)
        self.send_response(400 if "error" in body else 200)
        self.send_header("Content-Type", "application/json")
        self.end_headers()
        self.wfile.write(json.dumps(body).encode())

    def log_message(self, *_):
        pass


server = http.server.ThreadingHTTPServer(("127.0.0.1", 0), Provider)
context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
context.load_cert_chain("tls.crt", "tls.key")
server.socket = context.wrap_socket(server.socket, server_side=True)
threading.Thread(target=server.serve_forever, daemon=True).start()
provider = f"https://localhost:{server.server_port}"


def oidc_child(step, given=""):
    command = ["root/usr/libexec/sssd/oidc_child", step, "--client-id=login", "--user-identifier-attribute=sub",
               f"--device-auth-endpoint={provider}/device", f"--token-endpoint={provider}/token",
               f"--userinfo-endpoint={provider}/userinfo", "--scope=openid", "--ca-db=tls.crt", "--logger=stderr"]
    return subprocess.run(command, input=given, capture_output=True, text=True, timeout=30)


def login(**more):
    """Returns the result of a login that a person confirms while the program waits."""
    pending = {"error": "authorization_pending"}
    answers.update({"/device": [started | more], "/token": [pending, pending, token], "/userinfo": [{"sub": "alice"}]})
    request = oidc_child("--get-device-code").stdout.splitlines()[0]
    result = oidc_child("--get-access-token", request)
    return result.stdout or f"exit status {result.returncode}, {len(answers['/token'])} answer not fetched"


seen = login(interval=1), login()
print("with `interval`:   ", seen[0])
print("without `interval`:", seen[1])
sys.exit(0 if seen == ("alice", "exit status 1, 1 answer not fetched") else "The behaviour has changed.")
PYTHON
