"""Canaille with a database of its own."""

import json

from browser import CALLBACK
from component import PACKAGES
from process import run
from provider import CLIENT, PASSWORD, REGION_CLIENT, REGION_SECRET, SECRET, USERS, Provider

CONFIGURATION = """
SECRET_KEY = "interop"
SERVER_NAME = "127.0.0.1:9000"
PREFERRED_URL_SCHEME = "http"

[CANAILLE]
DATABASE = "sql"

[CANAILLE_SQL]
DATABASE_URI = "sqlite:///{directory}/provider.db"

[CANAILLE_OIDC]
ACTIVE_JWKS = [{key}]
"""
PROGRAM = PACKAGES / "venv/bin/canaille"
# Users need not allow anything to a client with such an address.
CLIENT_OPTIONS = f"""--client-uri http://client.localhost --redirect-uris {CALLBACK} --scope openid --scope profile
    --grant-types authorization_code --response-types code --token-endpoint-auth-method client_secret_basic"""


class Canaille(Provider):
    title = "Canaille"
    pypi = ["canaille[front,oidc,server,sqlite]==0.3.6"]
    request = {"scope": "openid profile"}
    audience = CLIENT
    # Access tokens have no type of their own, but only ID tokens have `at_hash`.
    upstream = """algorithms = ["RS512"]
lifetime_max = "10d"
scopes = "policy"
profile = { access_typ = ["jwt"], access_markers = [{ at = "/at_hash", present = false }] }"""

    def start_provider(self):
        run("openssl", "genrsa", "-out", "provider.key", "2048", cwd=self.directory)
        key = json.dumps((self.directory / "provider.key").read_text())
        self.write("canaille.toml", CONFIGURATION.format(directory=self.directory, key=key))
        run(PROGRAM, "install", cwd=self.directory)
        for user in USERS:
            person = ["--family-name", user, "--emails", f"{user}@example.com", "--password", PASSWORD]
            run(PROGRAM, "create", "user", "--user-name", user, *person, cwd=self.directory)
        for client, secret in {CLIENT: SECRET, REGION_CLIENT: REGION_SECRET}.items():
            names = ["--client-id", client, "--client-secret", secret, "--client-name", client]
            run(PROGRAM, "create", "client", *names, *CLIENT_OPTIONS.split(), cwd=self.directory)
        # Only clients in the audience of a token may introspect it.
        run(PROGRAM, "set", "client", CLIENT, "--audience", CLIENT, "--audience", REGION_CLIENT, cwd=self.directory)
        return self.spawn(PROGRAM, "run", "--bind", "127.0.0.1:9000")

    def form(self):
        return {"login": self.user, "password": PASSWORD}

    def try_access_token(self):
        """Exchange of a JWT access token."""
        self.region.exchange(self.log_in()["access_token"])
        return self.works()

    def try_introspection(self):
        """Exchange of an introspected access token."""
        self.upstream = 'lifetime_max = "10d"\nscopes = "policy"'
        self.introspect()
        self.region.exchange(self.log_in()["access_token"])
        return self.works()
