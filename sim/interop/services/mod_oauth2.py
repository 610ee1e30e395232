"""mod_oauth2 for Apache."""

from apache import Apache
from region import CLIENT, SECRET

LOCATION = """<Location />
    AuthType oauth2
    OAuth2TokenVerify {verify}
    Require oauth2_claim aud:https://api.eu.example/orders
</Location>"""
CREDENTIALS = f"introspect.auth=client_secret_basic&client_id={CLIENT}&client_secret={SECRET}"


class ModOauth2(Apache):
    title = "Apache with mod_oauth2"
    debian = ["libapache2-mod-oauth2", "apache2"]
    module = "oauth2"
    verified = LOCATION.format(verify="jwks_uri https://eu.id.example/jwks expiry=0")
    introspected = LOCATION.format(verify=f"introspect https://eu.id.example/introspect {CREDENTIALS}&expiry=0")

    def try_keys(self):
        """Tokens verified with `/jwks`."""
        self.require_offline(self.verifies)
        return "works with `expiry=0`"

    def try_introspection(self):
        """Tokens introspected."""
        self.require_online(self.introspects)
        return "works with `expiry=0`"
