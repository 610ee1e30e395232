"""The JWT authentication of Vault."""

import functools

import vault_server
from process import require
from region import ISSUER, RESOURCE
from service import Verifier

# The path of each login method, and where it finds the keys.
METHODS = {"jwks": {"jwks_url": f"{ISSUER}/jwks"}, "discovery": {"oidc_discovery_url": ISSUER}}
# By default Vault accepts a token for a minute after its end.
ROLE = {"role_type": "jwt", "user_claim": "sub", "bound_audiences": [RESOURCE], "clock_skew_leeway": 1}


class VaultJwt(Verifier):
    title = "Vault"
    conda = vault_server.PACKAGES

    def start_server(self):
        vault_server.start(self.directory)
        for path, keys in METHODS.items():
            vault_server.call("POST", f"sys/auth/{path}", type="jwt")
            vault_server.call("POST", f"auth/{path}/config", bound_issuer=ISSUER, jwt_supported_algs=["ES256"], **keys)
            vault_server.call("POST", f"auth/{path}/role/orders", **ROLE)

    def accepts(self, token, method="jwks"):
        answer = vault_server.request("POST", f"auth/{method}/login", token="", role="orders", jwt=token)
        require(answer.status_code in (200, 400), "Vault accepts or refuses a token", answer.text)
        return answer.ok

    def try_key_set(self):
        """Logins with tokens, which are verified with `jwks_url`."""
        self.require_offline(self.accepts)

    def try_discovery(self):
        """Logins with tokens, which are verified with `oidc_discovery_url`."""
        self.require_offline(functools.partial(self.accepts, method="discovery"))
