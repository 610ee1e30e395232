"""Spring Security's own OAuth client, without Exequatur's library."""

import functools
import json
import os
import re

from joserfc.jwk import ECKey

from federation import is_of_stand_in
from java_examples import ABROAD, BILLING, CATALOGUE, SERVICE, SHOP, JavaExamples, Recorder, origin
from process import require, run
from region import ISSUER, RESOURCE, SECRET, SECRET_HASH

CLIENT = """
[[client]]
id        = "{id}"
auth      = {{ {auth} }}
grants    = ["client-credentials"]
resources = ["{orders}", "{billing}"]
scopes    = ["orders:read", "billing:read"]
"""
CLIENTS = {
    "reports": f'secret_sha256 = ["{SECRET_HASH}"]',
    "signer": 'private_key_jwt = "client.jwks"',
    "lenient-signer": 'private_key_jwt = "lenient.jwks", assertion_audience = "issuer-or-token-endpoint"',
}
SETTINGS = "--spring.security.oauth2.client"


def with_key(name, client, endpoint, audience=None):
    """Returns the arguments that add a registration with `private_key_jwt`."""
    values = {
        "authorization-grant-type": "client_credentials",
        "client-authentication-method": "private_key_jwt",
        "client-id": client,
        "scope": "orders:read",
    }
    arguments = [f"{SETTINGS}.registration.{name}.{key}={value}" for key, value in values.items()]
    arguments.append(f"{SETTINGS}.provider.{name}.token-uri={endpoint}/token")
    return arguments + ([f"--assertion.audience.{name}={audience}"] if audience else [])


class SpringClient(JavaExamples):
    title = "Spring Boot's OAuth client"
    examples = ["spring-client", "spring-border"]

    def tables(self):
        key = ECKey.generate_key("P-256", {"use": "sig", "alg": "ES256"}, auto_kid=True)
        self.write("client.jwk", json.dumps(key.as_dict(private=True)))
        for name in ("client.jwks", "lenient.jwks"):
            self.write(name, json.dumps({"keys": [key.as_dict(private=False)]}))
        resources = {"orders": RESOURCE, "billing": BILLING}
        return "".join(CLIENT.format(id=name, auth=auth, **resources) for name, auth in CLIENTS.items())

    def start(self):
        super().start()
        self.service = Recorder()

    def call(self, paths, *arguments):
        """Runs the job once. A path begins with its registration. Returns the token or the error of each, by path."""
        self.service.arrived.clear()
        calls = [f"{path.split('/')[0]}={SERVICE}/{path}" for path in paths]
        command = [*self.java("spring-client"), "--assertion.key=client.jwk", *arguments, *calls]
        output = run(*command, cwd=self.directory, env=os.environ | {"EXEQUATUR_CLIENT_SECRET": SECRET})
        errors = dict(re.findall(rf"={SERVICE}/(\S+): no token: (.*)", output))
        print(errors)
        return errors | {path[1:]: token for path, token in self.service.arrived}

    @functools.cached_property
    def at_home(self):
        """The results of one run, which several trials share."""
        paths = ["orders", "billing", "orders/refused", "orders/again", "default", "lenient", "issuer"]
        default = with_key("default", "signer", ISSUER)
        lenient = with_key("lenient", "lenient-signer", ISSUER)
        return self.call(paths, *default, *lenient, *with_key("issuer", "signer", ISSUER, audience=ISSUER))

    def require_token(self, result, issuer, resource=RESOURCE):
        require(result.startswith("ey"), "the job gets a token", result)
        require(origin(result) == (issuer, resource), f"the token is of {issuer} for {resource}", origin(result))

    def try_targets(self):
        """[Client credentials](../services/java-clients.md#with-springs-own-client) for two services, without `resource`."""
        self.require_token(self.at_home["orders"], ISSUER)
        self.require_token(self.at_home["billing"], ISSUER, BILLING)

    def try_refused(self):
        """A new token after a service's 401."""
        require(self.at_home["orders/refused"] == self.at_home["orders"], "the job keeps its token")
        self.require_token(self.at_home["orders/again"], ISSUER)
        require(self.at_home["orders/again"] != self.at_home["orders"], "the job drops a refused token")
        return "works with an `authorizationFailureHandler`"

    def try_key(self):
        """`private_key_jwt`."""
        require("invalid_client" in self.at_home["default"], "Spring's `aud` is refused", self.at_home["default"])
        self.require_token(self.at_home["issuer"], ISSUER)
        self.require_token(self.at_home["lenient"], ISSUER)
        return 'works with the issuer as `aud`, or with `assertion_audience = "issuer-or-token-endpoint"`'

    def try_stand_in(self):
        """A start during an outage, and tokens of the stand-in."""
        with self.outage():
            found = self.call(["orders", "billing", "signed"], *with_key("signed", "signer", ISSUER, audience=ISSUER))
        self.require_token(found["orders"], ISSUER)
        self.require_token(found["billing"], ISSUER, BILLING)
        self.require_token(found["signed"], ISSUER)
        require(all(map(is_of_stand_in, found.values())), "the stand-in has issued each token")
        return "works with a secret and with `private_key_jwt`"

    def try_border(self):
        """[A border grant](../services/java-clients.md#across-a-border), fetched and redeemed."""
        self.open_border()
        self.service.arrived.clear()
        secrets = {"SECRET_AT_HOME": SECRET, "SECRET_ABROAD": SECRET}
        secrets["GLOBAL_TOKEN"] = self.global_token("catalogue:read")
        run(*self.java("spring-border"), ISSUER, ABROAD, SHOP, "catalogue:read", SERVICE, env=os.environ | secrets)
        self.require_token(self.service.arrived[0][1], ABROAD, CATALOGUE)
        return "works with a plain `RestClient`"
