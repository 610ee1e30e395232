"""The identity provider and the services around the federation."""

import http.server
import json
import ssl
import threading
import uuid
from collections.abc import Callable
from datetime import UTC, datetime
from pathlib import Path
from typing import Any

import requests
from cryptography import x509
from cryptography.hazmat.primitives.asymmetric import ec
from cryptography.hazmat.primitives.hashes import SHA256
from cryptography.hazmat.primitives.serialization import Encoding, NoEncryption, PrivateFormat
from joserfc import jwt
from joserfc.jwk import ECKey, KeySet

from sandbox import PATIENCE_SECONDS, Machine

PROVIDER = "https://login.example.com/realms/global"
PROVIDER_PORT, SERVICE_PORT, TLS_SERVICE_PORT = 8400, 8401, 8402
TLS_SERVICE_HOST = "orders.us-east.example"


def serve(port: int, answer: Callable[[dict[str, str]], object], tls: ssl.SSLContext | None = None) -> None:
    """Answers each GET with the JSON that `answer` makes of its headers, until the process ends."""

    class Handler(http.server.BaseHTTPRequestHandler):
        def do_GET(self) -> None:
            body = json.dumps(answer({name.lower(): value for name, value in self.headers.items()})).encode()
            self.send_response(200)
            self.send_header("Content-Type", "application/json")
            self.send_header("Content-Length", str(len(body)))
            self.end_headers()
            self.wfile.write(body)

        def log_message(self, format: str, *args: Any) -> None:
            """Standard error belongs to failures."""

    server = http.server.ThreadingHTTPServer(("127.0.0.1", port), Handler)
    if tls:
        server.socket = tls.wrap_socket(server.socket, server_side=True)
    threading.Thread(target=server.serve_forever, daemon=True).start()


def serve_services(directory: Path) -> Path:
    """Starts services that answer with the headers that they get, and returns the file of their certificate.

    A service beyond a border needs TLS. The certificate is valid by the real clock and by the machine's.
    """
    key = ec.generate_private_key(ec.SECP256R1())
    name = x509.Name.from_rfc4514_string(f"CN={TLS_SERVICE_HOST}")
    validity = datetime(2000, 1, 1, tzinfo=UTC), datetime(9999, 1, 1, tzinfo=UTC)
    draft = x509.CertificateBuilder(name, name, key.public_key(), x509.random_serial_number(), *validity)
    draft = draft.add_extension(x509.SubjectAlternativeName([x509.DNSName(TLS_SERVICE_HOST)]), critical=False)
    certificate, key_file = directory / "service.pem", directory / "service.key"
    certificate.write_bytes(draft.sign(key, SHA256()).public_bytes(Encoding.PEM))
    key_file.write_bytes(key.private_bytes(Encoding.PEM, PrivateFormat.PKCS8, NoEncryption()))
    tls = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    tls.load_cert_chain(certificate, key_file)
    serve(SERVICE_PORT, dict)
    serve(TLS_SERVICE_PORT, dict, tls)
    return certificate


class Provider:
    """Signs tokens as Keycloak does, by the machine's clock."""

    def __init__(self, machine: Machine, key_file: Path) -> None:
        self.machine = machine
        self.key = ECKey.import_key(json.loads(key_file.read_text(encoding="utf-8")))
        serve(PROVIDER_PORT, lambda _: KeySet([self.key]).as_dict(private=False))

    @staticmethod
    def create_key(file: Path) -> None:
        key = ECKey.generate_key("P-256", {"use": "sig", "alg": "ES256"}, auto_kid=True)
        file.write_text(json.dumps(key.as_dict(private=True)), encoding="utf-8")

    def token(self, person: str, home: str) -> str:
        now = self.machine.now()
        claims = {
            "iss": PROVIDER,
            "aud": "https://exequatur.example",
            "azp": "shop",
            "typ": "Bearer",
            "sub": f"{person} of {home}",
            "sid": str(uuid.uuid4()),
            "jti": str(uuid.uuid4()),
            "iat": now,
            "auth_time": now,
            "exp": now + 3600,
            "scope": "orders:read",
            "region": home,
            "realm_access": {"roles": ["reader"]},
            "employee_number": person,
        }
        return jwt.encode({"alg": "ES256", "typ": "JWT", "kid": self.key.kid}, claims, self.key)

    def announce(self, url: str, audience: str, event: str, subject: str, **members: str) -> None:
        """Delivers a security event (RFC 8935)."""
        claims = {
            "iss": PROVIDER,
            "aud": audience,
            "jti": str(uuid.uuid4()),
            "iat": self.machine.now(),
            "sub_id": {"format": "iss_sub", "iss": PROVIDER, "sub": subject},
            "events": {f"https://schemas.openid.net/secevent/{event}": members},
        }
        token = jwt.encode({"alg": "ES256", "typ": "secevent+jwt", "kid": self.key.kid}, claims, self.key)
        headers = {"Content-Type": "application/secevent+jwt"}
        answer = requests.post(f"{url}/events", data=token, headers=headers, timeout=PATIENCE_SECONDS)
        assert answer.status_code == 202, answer.text
