"""mod_auth_openidc for Apache, as a resource server."""

from apache import Apache
from region import CLIENT, SECRET

LOCATION = """OIDCCryptoPassphrase interop
<Location />
    AuthType oauth20
    Require claim aud:https://api.eu.example/orders
</Location>"""


class ModAuthOpenidc(Apache):
    title = "Apache with mod_auth_openidc"
    debian = ["libapache2-mod-auth-openidc", "apache2"]
    module = "auth_openidc"
    verified = f"OIDCOAuthVerifyJwksUri https://eu.id.example/jwks\n{LOCATION}"
    introspected = f"""OIDCOAuthIntrospectionEndpoint https://eu.id.example/introspect
OIDCOAuthIntrospectionEndpointAuth client_secret_basic
OIDCOAuthClientID {CLIENT}
OIDCOAuthClientSecret {SECRET}
OIDCOAuthTokenIntrospectionInterval -1
{LOCATION}"""

    def try_keys(self):
        """Tokens verified with `/jwks`."""
        self.require_offline(self.verifies)

    def try_introspection(self):
        """Tokens introspected."""
        self.require_online(self.introspects)
        return "works with `OIDCOAuthTokenIntrospectionInterval -1`"
