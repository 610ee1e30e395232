"""What the emulators of AWS have in common: an account behind the proxy, and regions that keep their keys in it."""

import functools
import os
import re
import shutil
import socket
import subprocess

import requests
from joserfc import jwt
from joserfc.jwk import KeySet

from aws_front import HOSTS, REGION, Front, Identity
from aws_policy import Policy
from component import Component, import_packages
from imitation import Imitation
from process import require, run, tail, wait_for
from region import CLIENT, ISSUER, RESOURCE, SECRET, TOKEN_EXCHANGE, TOKEN_TYPE, Region, decoded

BOTO3 = "boto3==1.44.5"
ADMINISTRATOR = Identity("AKIAADMINISTRATOR", "secret-of-the-administrator")
# A user with the nodes' policy.
USER = Identity("AKIANODE", "secret-of-the-node")
FROM_FILE = 'credentials_file = "aws.credentials"'
KEYS = """store = "aws-kms"

[keys.aws_kms]
region       = "{region}"
alias_prefix = "{prefix}"
{lines}
"""


class RecordedRegion(Region):
    """A region that logs all it can, and keeps what its commands print, so that a trial can search that for secrets."""

    def command(self, *words):
        return super().command(*words, *["--log-level", "trace"] * (words == ("run",)))

    def start(self, *arguments, **environment):
        super().start(*arguments, **environment)
        # A healthy node has nothing to say below `info`. A request that is not HTTP shows that the level is in force.
        with socket.create_connection(("127.0.0.1", 9090), timeout=30) as connection:
            connection.sendall(b"not HTTP\r\n\r\n")
            connection.recv(1024)

    def revoke_key(self, kid):
        """Revokes a key, whose id may begin with a hyphen."""
        run(*self.command("keys", "revoke"), "--", kid, cwd=self.directory)

    def attempt(self, *words):
        """Runs a command that may fail."""
        options = {"stdin": subprocess.DEVNULL, "capture_output": True, "text": True}
        done = subprocess.run(self.command(*words), cwd=self.directory, **options)
        with (self.directory / "commands.log").open("a") as log:
            print("$", *words, f"\n{done.stdout}{done.stderr}", file=log)
        return done

    def run(self, *words):
        done = self.attempt(*words)
        require(done.returncode == 0, f"`{' '.join(words[:2])}` succeeds", tail(done.stdout + done.stderr))
        return done.stdout

    def status(self, directory=None):
        return self.attempt("status")

    def require_refusal(self, words, *causes):
        """Requires that a command fails and names these causes. Returns what it has printed from the first cause on."""
        done = self.attempt(*words.split())
        said = done.stdout + done.stderr
        is_refused = done.returncode != 0 and all(cause in said for cause in causes)
        require(is_refused, f"`{words}` fails with {causes}", tail(said))
        return said[said.index(causes[0]) :]

    def wait_until_reported(self, cause):
        """Returns what `status` prints once it names a cause."""
        return wait_for(f"`{cause}` in `status`", lambda: cause in (text := self.status().stdout) and text, pause=1)

    def ask(self, issuer=ISSUER, **claims):
        """Returns the response to one request for a token, whatever it is."""
        subject = {"subject_token": self.provider.mint(**claims), "subject_token_type": TOKEN_TYPE + "access_token"}
        form = subject | {"grant_type": TOKEN_EXCHANGE, "resource": RESOURCE, "scope": "orders:read"}
        return requests.post(f"{issuer}/token", data=form, auth=(CLIENT, SECRET), timeout=60)

    def pseudonym(self):
        """Returns `sub` of one user, which depends on a secret that the wrapping key seals."""
        return decoded(self.token(sub="the-same-user"))[1]["sub"]


def published():
    """Returns the region's public keys by their ids."""
    return {key["kid"]: key for key in requests.get(f"{ISSUER}/jwks", timeout=30).json()["keys"]}


def verified_key(token, algorithm="ES256"):
    """Verifies a token with joserfc, and returns the id of its key."""
    keys = KeySet.import_key_set({"keys": list(published().values())})
    return jwt.decode(token, keys, algorithms=[algorithm]).header["kid"]


class Account(Component):
    """An emulator. Each trial has a new region and prefix, and fails if botocore disagrees with a request."""

    # The command line of AWS follows the advice of error messages.
    debian = ["awscli"]
    account = ""
    # The `host:port` of the emulator of each service.
    backends = {}

    def version(self):
        return self.pypi[0].split("==")[1]

    def start(self):
        super().start()
        for name in [name for name in os.environ if name.startswith("AWS_")]:
            del os.environ[name]
        self.start_emulator()
        self.kms = self.connect("kms")
        self.policy = Policy(self.kms, self.account)
        self.front = Front(self.directory, self.backends)
        self.front.admit(ADMINISTRATOR)
        self.front.admit(USER)
        self.front.authorize = lambda call: call.identity is ADMINISTRATOR or self.policy.authorize(call)
        self.provider = Imitation()
        self.regions = []
        self.require_strict_front()

    def start_emulator(self):
        raise NotImplementedError

    def connect(self, service, identity=ADMINISTRATOR, endpoint=None, **settings):
        """Returns a client of AWS's SDK. By default it goes straight to the emulator."""
        import_packages()
        import boto3
        from botocore.config import Config

        keys = {"aws_access_key_id": identity.key, "aws_secret_access_key": identity.secret}
        config = Config(region_name=REGION, retries={"total_max_attempts": 1}, **settings)
        return boto3.client(service, endpoint_url=endpoint or f"http://{self.backends[service]}", config=config, **keys)

    def refusal(self, operation, **parameters):
        """Returns the code with which a call of the SDK is refused, or `None`."""
        try:
            operation(**parameters)
        except self.kms.exceptions.ClientError as error:
            return error.response["Error"]["Code"]
        return None

    def require_strict_front(self):
        """Requires that the proxy passes a request of the SDK, and notices wrong ones."""

        def faults(identity, **parameters):
            client = self.connect("kms", identity, f"https://{HOSTS['kms']}", parameter_validation=False)
            self.refusal(client.list_aliases, **parameters)
            found, self.front.faults = self.front.faults, []
            return "".join(found)

        require(not faults(ADMINISTRATOR, Limit=1), "the proxy passes a request of the SDK")
        require("signature" in faults(Identity(ADMINISTRATOR.key, "another")), "the proxy notices a wrong signature")
        require("Limit" in faults(ADMINISTRATOR, Limit=0), "the proxy notices a value below its range")
        require("Limit" in faults(ADMINISTRATOR, Limit=5000), "the proxy notices a value above its range")

    def trials(self):
        trials = [(software, what, functools.partial(self.alone, trial)) for software, what, trial in super().trials()]
        # These two judge what all others have done.
        last = [("Each permission of `kms-policy.json` was needed", self.require_least_policy)]
        last += [("No secret is in a command's output, or in the log at level `trace`", self.require_no_secrets)]
        return trials + [(self, *trial) for trial in last]

    def alone(self, trial):
        """Runs a trial, and takes back what it has changed."""
        environment, authorize = dict(os.environ), self.front.authorize
        self.first_call = len(self.front.calls)
        try:
            result = trial()
        finally:
            for region in self.regions:
                region.stop()
            self.clear()
            os.environ.clear()
            os.environ.update(environment)
            self.front.reset()
            self.front.authorize = authorize
            self.front.require_no_faults()
        # `keys doctor` looks at each key without an alias, and passes over those of others.
        denied = {call.action for call in self.calls("kms") if call.error == "AccessDeniedException"} - {"DescribeKey"}
        require(not denied, "the policy allows each call", denied)
        return result

    def clear(self):
        """Deletes the aliases, which each listing of a later trial would read."""
        for name in self.all_aliases():
            self.kms.delete_alias(AliasName=name)

    def all_aliases(self):
        """Returns the ids of the account's keys by their aliases, without those that AWS manages."""
        found = [alias for page in self.kms.get_paginator("list_aliases").paginate() for alias in page["Aliases"]]
        own = [alias for alias in found if not alias["AliasName"].startswith("alias/aws/")]
        return {alias["AliasName"]: alias["TargetKeyId"] for alias in own}

    def calls(self, service, action=None):
        """Returns the calls of the present trial."""
        return self.front.since(self.first_call, service, action)

    def machine(self, name, **tables):
        """Returns a region in a new directory, with these tables."""
        directory = self.directory / f"region-{name}"
        directory.mkdir()
        for file in ["tls.pem", "tls.key"]:
            shutil.copy(self.directory / file, directory)
        self.write(directory / "aws.credentials", f"{USER.key}:{USER.secret}\n").chmod(0o600)
        region = RecordedRegion(directory, self.program, provider_lines=self.provider.provider_lines, **tables)
        region.provider = self.provider
        self.regions.append(region)
        return region

    def keys(self, name, lines=FROM_FILE):
        """Returns the lines of `[keys]` for a new prefix, and gives the nodes the policy for it."""
        self.policy.prefix = f"exequatur/{name}"
        return KEYS.format(region=REGION, prefix=self.policy.prefix, lines=lines)

    def prepare(self, name, lines=FROM_FILE, **tables):
        """Returns a region that has no keys yet. `lines` follow those of `[keys.aws_kms]`."""
        return self.machine(name, keys=self.keys(name, lines), **tables)

    def begin(self, name, lines=FROM_FILE, **tables):
        """Returns a new region that serves."""
        region = self.prepare(name, lines, **tables)
        region.run("init")
        region.start()
        return region

    def follow(self, advice):
        """Runs the first command of AWS that a message names, as an administrator."""
        command = re.search("`(aws kms [^`]+)`", advice)
        require(command, "the message names a command of AWS", advice)
        keys = {"AWS_ACCESS_KEY_ID": ADMINISTRATOR.key, "AWS_SECRET_ACCESS_KEY": ADMINISTRATOR.secret}
        settings = {"AWS_DEFAULT_REGION": REGION, "HOME": str(self.directory)}
        run("/usr/bin/aws", *command[1].split()[1:], env=os.environ | keys | settings)

    def require_least_policy(self):
        require(not self.policy.unused(), "the nodes have used each permission", sorted(self.policy.unused()))

    def require_no_secrets(self):
        logs = {log: log.read_text(errors="replace") for log in self.directory.glob("region-*/*.log")}
        require(any("DEBUG" in text for text in logs.values()), "the nodes have logged details")
        for log, text in logs.items():
            found = {kind for secret, kind in self.front.secrets.items() if secret in text}
            require(not found, f"{log.relative_to(self.directory)} has no secret", found)
