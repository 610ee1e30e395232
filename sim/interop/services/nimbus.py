"""Nimbus oauth2-oidc-sdk, on which Spring Security and many other Java libraries build."""

import os

from java_examples import BILLING, JavaExamples, origin
from process import require, run
from region import CLIENT, ISSUER, RESOURCE, SECRET, decoded
from service import forged


class Nimbus(JavaExamples):
    title = "Nimbus oauth2-oidc-sdk"
    examples = ["nimbus"]
    artifact = "oauth2-oidc-sdk"

    def require_region(self):
        """Runs the program once."""
        valid, foreign, revoked = self.token(), self.token(BILLING, "billing:read"), self.token()
        self.revoke(revoked)
        accepted = f"accepted: {decoded(valid)[1]['sub']}"
        # Each command with its token, and the start of its answer.
        steps = [
            ("exchange", self.global_token(azp=CLIENT), "ey"),
            ("exchange", self.global_token("billing:read", azp=CLIENT), "refused: invalid_scope"),
            ("verify", valid, accepted),
            ("verify", forged(valid), "refused"),
            ("verify", foreign, "refused: JWT aud"),
            ("introspect", valid, accepted),
            ("introspect", foreign, "refused"),
            ("introspect", revoked, "refused"),
        ]
        with self.write("input", "".join(f"{command} {token}\n" for command, token, _ in steps)).open() as lines:
            environment = os.environ | {"EXEQUATUR_CLIENT_SECRET": SECRET}
            output = run(*self.java("nimbus"), ISSUER, CLIENT, RESOURCE, stdin=lines, env=environment).splitlines()
        for (command, _, expected), found in zip(steps, output, strict=True):
            require(found.startswith(expected), f"`{command}` answers `{expected}`", found)
        require(origin(output[0]) == (ISSUER, RESOURCE), "the token is for the resource", origin(output[0]))

    def try_home(self):
        """[Metadata, an exchange, verification and introspection](../services/java.md#nimbus-without-spring)."""
        self.require_region()
        return "works with a verifier for the type `at+jwt`"

    def try_stand_in(self):
        """The same while a stand-in serves."""
        with self.outage():
            self.require_region()
