"""Canaille with a database of its own."""

import json

from browser import CALLBACK
from component import CONDA, PACKAGES
from leavers import ISSUED, KEEPS_LOGINS, QUICKLY, StoredLogin, wait_for_status, write_secret
from process import require, run
from provider import CLIENT, PASSWORD, REGION_CLIENT, REGION_SECRET, SECRET, USERS, Provider

VERSION = "0.3.6"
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

[CANAILLE_SCIM]
ENABLE_SERVER = true
"""
PROGRAM = PACKAGES / "venv/bin/canaille"
# Users need not allow anything to a client with such an address.
CLIENT_OPTIONS = f"""--client-uri http://client.localhost --redirect-uris {CALLBACK} --scope openid --scope profile
    --grant-types authorization_code --grant-types client_credentials --response-types code
    --token-endpoint-auth-method client_secret_basic"""
# The client that reads the SCIM API.
READER = "reader"


class Canaille(Provider):
    title = "Canaille"
    pypi = [f"canaille[front,oidc,scim,server,sqlite]=={VERSION}", "scim2-models==0.6.12"]
    # Canaille needs zxcvbn-rs-py, whose release 0.3.0 has no wheel for Python 3.15.
    conda = ["python==3.14.8"]
    python = CONDA / "python"
    request = {"scope": "openid profile"}
    audience = CLIENT
    # Access tokens have no type of their own, but only ID tokens have `at_hash`.
    provider_lines = """algorithms = ["RS512"]
lifetime_max = "10d"
scopes = "policy"
profile = { access_typ = ["jwt"], access_markers = [{ at = "/at_hash", present = false }] }"""

    def version(self):
        return VERSION

    def start_provider(self):
        run("openssl", "genrsa", "-out", "provider.key", "2048", cwd=self.directory)
        key = json.dumps((self.directory / "provider.key").read_text())
        self.write("canaille.toml", CONFIGURATION.format(directory=self.directory, key=key))
        run(PROGRAM, "install", cwd=self.directory)
        for user in USERS:
            self.add_user(user)
        for client, secret in {CLIENT: SECRET, REGION_CLIENT: REGION_SECRET, READER: SECRET}.items():
            names = ["--client-id", client, "--client-secret", secret, "--client-name", client]
            run(PROGRAM, "create", "client", *names, *CLIENT_OPTIONS.split(), cwd=self.directory)
        # Only clients in the audience of a token may introspect it.
        run(PROGRAM, "set", "client", CLIENT, "--audience", CLIENT, "--audience", REGION_CLIENT, cwd=self.directory)
        return self.spawn(PROGRAM, "run", "--bind", "127.0.0.1:9000")

    def add_user(self, user):
        person = ["--family-name", user, "--emails", f"{user}@example.com", "--password", PASSWORD]
        run(PROGRAM, "create", "user", "--user-name", user, *person, cwd=self.directory)

    def form(self):
        return {"login": self.user, "password": PASSWORD}

    def try_access_token(self):
        """Exchange of a JWT access token."""
        self.region.exchange(self.log_in()["access_token"])
        return self.works()

    def ask_scim(self, *more):
        """Starts the region again with Canaille's SCIM API as its `user_api`. `more` are further keys."""
        write_secret(self, "reader.secret", SECRET)
        keys = [
            f'preset = "scim", url = "{self.issuer}/scim/v2/Users/{{id}}", control_user = "{USERS[0]}"',
            f'client_id = "{READER}", secret_file = "reader.secret"',
            f'token_endpoint = "{self.metadata["token_endpoint"]}"',
        ]
        api = f"user_api = {{ {', '.join([*keys, QUICKLY, *more])} }}"
        self.region.write(provider_lines=self.lines(api), gateway=KEEPS_LOGINS)
        self.region.start()

    def try_leavers(self):
        """The logins of a locked and of a deleted user end."""
        self.ask_scim()
        wait_for_status(self.region, "set `id_member`")
        self.ask_scim('id_member = "userName"')
        actions = {
            "locked": ["set", "user", "locked", "--lock-date", "2020-01-01T00:00:00+00:00"],
            "deleted": ["delete", "user", "--user-name", "deleted", "--noconfirm"],
        }
        for self.user, action in actions.items():
            self.add_user(self.user)
            login = StoredLogin(self.region, self.log_in()["access_token"])
            require(login.refresh() == ISSUED, "the user can refresh")
            run(PROGRAM, *action, cwd=self.directory)
            login.require_end()
        return 'works with `id_member = "userName"` in `user_api`, which `status` names'

    def try_reusable_subject(self):
        """`config check` then warns that `sub` is the user name."""
        said = self.region.run("config", "check")
        require("former user's name" in said, "`config check` warns", said)

    def try_introspection(self):
        """Exchange of an introspected access token."""
        self.provider_lines = 'lifetime_max = "10d"\nscopes = "policy"'
        self.introspect()
        self.region.exchange(self.log_in()["access_token"])
        return self.works()
