"""A region at https://eu.id.example, as the software of others meets it."""

import base64
import json
import os
import pathlib
import subprocess
import tempfile
import time

import requests

from imitation import Imitation
from process import SECONDS_MAX, require, run, spawn, wait_for

ISSUER = "https://eu.id.example"
RESOURCE = "https://api.eu.example/orders"
OTHER_RESOURCE = "https://api.eu.example/invoices"
CLIENT, SECRET = "gateway", "9WMp2AY4kcgBI4jmFpJfOyT1gFQgi3rpwdaznBfq5rr"
SECRET_HASH = "sha256:jDdz1_bJGRw4NqEQbPuGDg:tm_MWrpWOZD8yep6Z-Hgk1jnsn4WeZPprsdlbqHuoDs"
TOKEN_EXCHANGE = "urn:ietf:params:oauth:grant-type:token-exchange"
TOKEN_TYPE = "urn:ietf:params:oauth:token-type:"
ASSERTION_TYPE = "urn:ietf:params:oauth:client-assertion-type:jwt-bearer"
# `status` exits with this code if a check fails.
DEGRADED = 4
# The line of `[region]` that names a stand-in in another jurisdiction.
STAND_IN_ABROAD = (
    'stand_ins.us = { jurisdiction = "US", legal_basis = { code = "standard-clauses" }, '
    'owner = "privacy-office", expires = 2099-12-31 }'
)

REGION = """[region]
name         = "eu"
jurisdiction = "EU"
issuer       = "https://eu.id.example"
{region}

[listen]
public = "127.0.0.1:{port}"
tls    = {{ certificate = "tls.pem", private_key = "tls.key" }}
{listen}

[keys]
{keys}

[store]
url = "{store}"

[[provider]]
name     = "global"
audience = ["{audience}"]
{provider_lines}

[[claim]]
from   = "/realm_access/roles"
class  = "entitlement"
action = {{ map = {{ reader = "reader" }} }}
to     = "roles"

[[resource]]
id            = "https://api.eu.example/orders"
claims        = ["roles"]
introspect_as = ["gateway"]
{resource}

[[resource]]
id     = "https://api.eu.example/invoices"
scopes = ["orders:read"]

[[client]]
id        = "gateway"
grants    = ["token-exchange"]
resources = ["https://api.eu.example/orders", "https://api.eu.example/invoices"]
auth      = {{ secret_sha256 = ["{secret_hash}"] }}
{gateway}

{more}
"""
TABLES = {
    "region": "",
    "port": 443,
    "listen": "",
    "store": "sqlite:region.db",
    "keys": 'store = "software"\nsoftware = { file = "keys.sealed", passphrase_file = "passphrase" }',
    "resource": 'scopes = ["orders:read"]',
    "gateway": "",
    "more": "",
}


class Region:
    """A region. `region`, `listen`, `provider_lines`, `resource`, `keys` and `gateway` are lines of these tables in its file,
    and `more` are further tables. `port` is its public port, and `store` the URL of its database.

    Without `provider_lines`, its users log in at an `Imitation`.
    """

    def __init__(self, directory, program, audience="https://exequatur.example", **tables):
        self.directory, self.program = directory, program
        self.process = None
        if "provider_lines" not in tables:
            self.provider = Imitation()
            tables["provider_lines"] = self.provider.provider_lines
        self.tables = TABLES
        self.write(audience=audience, **tables)

    def write(self, **tables):
        """Writes the region's file, with other tables than before."""
        self.tables = self.tables | tables
        (self.directory / "region.toml").write_text(REGION.format(secret_hash=SECRET_HASH, **self.tables))

    def command(self, *words):
        return [self.program, *words, "--config", "region.toml", "--operator", "interop"]

    def run(self, *words):
        return run(*self.command(*words), cwd=self.directory)

    def stop(self):
        if self.process:
            self.process.terminate()
            self.process.wait()

    def start(self, directory=None, **environment):
        """Starts the node, or starts it again, and applies its files. `directory` has others than the region's own."""
        self.stop()
        # With the keys of its last run, the node would hide whether it can fetch them now.
        ((directory or self.directory) / "cluster/key-sets").unlink(missing_ok=True)
        self.process = spawn(directory or self.directory, *self.command("run"), **environment)
        wait_for("the region", is_ready, self.process)
        run(*self.command("apply", "--yes", "--restore-credentials", "--allow-irreversible"), cwd=directory or self.directory)

    def status(self, directory=None):
        return subprocess.run(self.command("status"), cwd=directory or self.directory, capture_output=True, text=True)

    def require_no_keys(self, *causes):
        """Requires that the node is ready, and that `status` fails and says why it has no keys of the provider."""

        def names_causes():
            done = self.status()
            lines = [line for line in done.stdout.splitlines() if line.startswith("FAIL") and "issuer_keys" in line]
            return done.returncode == DEGRADED and all(cause in "".join(lines) for cause in causes)

        try:
            wait_for(f"a failure of `status` with {causes}", names_causes, pause=1)
        finally:
            print(self.status().stdout)
        require(is_ready(), "the node stays ready")

    def require_generated(self, token, *options, token_type="access_token", **environment):
        """Requires that `config new` writes files that accept a token, and that their node gets the provider's keys."""
        file = self.directory / "sample.jwt"
        file.write_text(token)
        directory = pathlib.Path(tempfile.mkdtemp(dir=self.directory))
        command = [self.program, "config", "new", "--token", file, "--to", directory, *options]
        print(run(*command, cwd=self.directory, env=os.environ | environment))
        print(run(*self.command("config", "try", file, "--subject-token-type", token_type), cwd=directory))
        run(*self.command("init"), cwd=directory)
        self.start(directory, **environment)
        wait_for("a healthy node", lambda: self.status(directory).returncode == 0, self.process, pause=1)

    def post(self, endpoint, auth=(CLIENT, SECRET), **form):
        """Sends a request, by default of the client `gateway`, and repeats it while the region cannot answer."""
        deadline = time.monotonic() + SECONDS_MAX
        while True:
            answer = requests.post(f"{ISSUER}/{endpoint}", data=form, auth=auth, timeout=30)
            if answer.status_code != 503 or time.monotonic() > deadline:
                return answer
            time.sleep(int(answer.headers["Retry-After"]))

    def exchange(self, token, token_type="access_token", resource=RESOURCE, scope="orders:read"):
        """Returns the regional token for a global one."""
        subject = {"subject_token": token, "subject_token_type": TOKEN_TYPE + token_type}
        answer = self.post("token", grant_type=TOKEN_EXCHANGE, **subject, resource=resource, scope=scope)
        require(answer.ok, "the region exchanges the token", answer.text)
        return answer.json()["access_token"]

    def token(self, resource=RESOURCE, scope="orders:read", **claims):
        """Returns a regional token of a new user of the `Imitation`."""
        return self.exchange(self.provider.mint(scope=scope, **claims), resource=resource, scope=scope)

    def authenticate(self, assertion):
        """Returns the response to a job that asks for a token, and authenticates with the token of its platform."""
        credentials = {"client_assertion_type": ASSERTION_TYPE, "client_assertion": assertion}
        return self.post("token", auth=None, grant_type="client_credentials", resource=RESOURCE, **credentials)

    def require_job(self, assertion):
        answer = self.authenticate(assertion)
        require(answer.ok, "the job gets a token", answer.text)
        require(self.is_active(answer.json()["access_token"]), "the job's token is active")

    def is_active(self, token):
        answer = self.post("introspect", token=token)
        require(answer.ok, "the region introspects a token", answer.text)
        return answer.json()["active"]


def job(auth):
    """Returns the table of the client `job`, which gets tokens of its own. `auth` are the keys of its `auth`."""
    access = f'resources = ["{RESOURCE}"]\nscopes = ["orders:read"]'
    return f'[[client]]\nid = "job"\nauth = {{ {auth} }}\ngrants = ["client-credentials"]\n{access}'


def is_ready():
    return requests.get("http://127.0.0.1:9090/readyz", timeout=5).ok


def decoded(token):
    """Returns the header and the claims of a token, without verifying it."""
    parts = (part + "=" * (-len(part) % 4) for part in token.split(".")[:2])
    return [json.loads(base64.urlsafe_b64decode(part)) for part in parts]
