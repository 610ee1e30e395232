"""A Spring Boot service at the three levels of node/docs/services/java.md, with the files of `config export spring`."""

import contextlib
import subprocess

import requests

from java_examples import BILLING, SERVICE, JavaExamples
from process import Failed, require, wait_for
from region import CLIENT, ISSUER, RESOURCE, SECRET, SECRET_HASH, decoded
from service import forged

LEVELS = ["offline", "introspection", "library"]
JWT = "--spring.security.oauth2.resourceserver.jwt"
# Two resources with the `typ` that Spring accepts, and their client.
PLAIN, OTHER_PLAIN, PLAIN_CLIENT = "https://api.eu.example/plain", "https://api.eu.example/other-plain", "plain"
PLAIN_TABLES = f"""
[[resource]]
id     = "{PLAIN}"
scopes = ["orders:read", "orders:write"]
typ    = "JWT"

[[resource]]
id     = "{OTHER_PLAIN}"
scopes = ["orders:read"]
typ    = "JWT"

[[client]]
id        = "{PLAIN_CLIENT}"
auth      = {{ secret_sha256 = ["{SECRET_HASH}"] }}
grants    = ["token-exchange"]
resources = ["{PLAIN}", "{OTHER_PLAIN}"]
"""


def status(token):
    headers = {"Authorization": f"Bearer {token}"} if token else {}
    return requests.get(f"{SERVICE}/orders", headers=headers, timeout=60).status_code


def expect(wanted, token, what):
    found = status(token)
    require(found == wanted, f"{what} is answered with {wanted}", found)


def wait_until_accepted(token):
    """Waits until the service accepts what `token` returns. The error has its last answer."""
    try:
        wait_for("the acceptance of a valid token", lambda: status(token()) == 200, pause=0.5)
    except Failed as failure:
        last = token()
        raise Failed(f"a valid token of {decoded(last)[1]['iss']} is accepted; found {status(last)}") from failure


class SpringServices(JavaExamples):
    """`examples` has one program for each of `LEVELS`."""

    def tables(self):
        return PLAIN_TABLES

    def export(self, resource, level, *options):
        """Writes the settings where Spring looks for them."""
        words = ["config", "export", "spring", resource, "--level", level, *options]
        self.region.run(*words, "--write", "application.properties")

    def service(self, level, *arguments):
        return self.serving(self.examples[LEVELS.index(level)], SERVICE, *arguments, EXEQUATUR_CLIENT_SECRET=SECRET)

    def plain_token(self, resource=PLAIN, scope="orders:read"):
        return self.token(resource, scope, PLAIN_CLIENT)

    def require_checks(self, token, foreign):
        """Requires the checks of every level. `token` returns tokens, and `foreign` is one of another service."""
        # A first request also waits for keys, or for the news of a switch.
        wait_until_accepted(token)
        expect(401, forged(token()), "a forged token")
        # A token that only lacks the scope gets 403, so 401 shows that the audience was checked.
        expect(401, foreign, "a token for another service")
        expect(403, token(scope="orders:write"), "a token without the scope")
        expect(401, None, "a request without a token")

    def require_default_checks(self):
        self.require_checks(self.token, self.token(BILLING, "billing:read"))

    def try_defaults(self):
        """Tokens verified with only `issuer-uri`."""
        (self.directory / "application.properties").unlink(missing_ok=True)
        with self.service("offline", f"{JWT}.issuer-uri={ISSUER}"):
            for resource in (PLAIN, OTHER_PLAIN):
                wait_for(f"the acceptance of {resource}", lambda r=resource: status(self.plain_token(r)) == 200)
            expect(401, self.token(), "a token of the type at+jwt")
        return 'refuses the default `typ`; with `typ = "JWT"`, **accepts the tokens of other services**'

    def try_offline(self):
        """[Offline](../services/java.md#offline) with exported settings, after a start while a stand-in serves."""
        command = self.region.command("config", "export", "spring", RESOURCE)
        done = subprocess.run(command, cwd=self.directory, capture_output=True, text=True)
        require(done.returncode == 1 and 'typ = "JWT"' in done.stderr, "the export names the `typ`", done.stderr)
        self.export(PLAIN, "offline")
        with contextlib.ExitStack() as stack:
            with self.outage():
                stack.enter_context(self.service("offline"))
                self.require_checks(self.plain_token, self.plain_token(OTHER_PLAIN))
            self.require_checks(self.plain_token, self.plain_token(OTHER_PLAIN))
            token = self.plain_token()
            self.revoke(token, PLAIN_CLIENT)
            expect(200, token, "a revoked token")
        return 'works with `typ = "JWT"`; accepts revoked tokens'

    def try_introspection(self):
        """[By introspection](../services/java.md#by-introspection): audience and revocation, at home and at a stand-in."""
        self.export(RESOURCE, "introspection")

        def require_level():
            self.require_default_checks()
            token = self.token()
            expect(200, token, "a valid token")
            self.revoke(token)
            expect(401, token, "a revoked token")

        require(self.region.is_active(self.token(BILLING, "billing:read")), f"`{CLIENT}` may ask about both services")
        with self.service("introspection"):
            require_level()
            of_home = self.token()
            self.federation.kill_home()
            expect(503, of_home, "a token while no region serves")
            with self.outage():
                require_level()
                expect(200, of_home, "a token from before the loss")
                of_stand_in = self.token()
            self.require_default_checks()
            expect(200, of_stand_in, "the stand-in's token after the return")

    def try_library(self):
        """The same with [the starter](../services/java.md#with-the-library), after a start while a stand-in serves."""
        self.export(RESOURCE, "library")
        with contextlib.ExitStack() as stack:
            of_home = self.token()
            with self.outage():
                stack.enter_context(self.service("library"))
                self.require_default_checks()
                # Only 401 makes a client get a new token.
                expect(401, of_home, "a token whose status list the service cannot get")
            self.require_default_checks()
            token = self.token()
            wait_for("the acceptance of a new token", lambda: status(token) == 200, pause=0.5)
            self.revoke(token)
            wait_for("the refusal of a revoked token", lambda: status(token) == 401, pause=0.5)
            expect(200, self.token(), "another token")
