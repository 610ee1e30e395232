"""oidc-provider, a library for Node.js."""

from browser import CALLBACK
from component import PACKAGES
from network import AUTHORITY
from provider import CLIENT, REGION_CLIENT, REGION_SECRET, SECRET, Provider

PROGRAM = f"""
import Provider from '{PACKAGES}/node_modules/oidc-provider/lib/index.js';

const client = {{ redirect_uris: ['{CALLBACK}'], backchannel_logout_uri: 'https://eu.id.example/logout' }};
const resource = {{ scope: 'orders:read', accessTokenFormat: process.env.FORMAT, jwt: {{ sign: {{ alg: 'RS256' }} }} }};
new Provider('http://127.0.0.1:9000', {{
    clients: [
        {{ client_id: '{CLIENT}', client_secret: '{SECRET}', ...client }},
        {{ client_id: '{REGION_CLIENT}', client_secret: '{REGION_SECRET}', ...client }},
    ],
    features: {{
        backchannelLogout: {{ enabled: true }},
        introspection: {{ enabled: true }},
        resourceIndicators: {{ enabled: true, getResourceServerInfo: () => resource, useGrantedResource: () => true }},
    }},
    // The dispatcher refuses private addresses.
    fetch: (url, {{ dispatcher, ...options }}) => fetch(url, options),
}}).listen(9000, '127.0.0.1');
"""


class OidcProvider(Provider):
    title = "oidc-provider"
    npm = ["oidc-provider@9.16.1"]
    request = {"scope": "openid orders:read", "resource": "https://exequatur.example"}

    def start_provider(self, token_format="jwt"):
        file = self.write("provider.mjs", PROGRAM)
        self.process = self.spawn("node", file, FORMAT=token_format, NODE_EXTRA_CA_CERTS=AUTHORITY)
        return self.process

    def form(self):
        return {"login": self.user, "password": "any", "logout": "yes"}

    def try_access_token(self):
        """Exchange of a JWT access token for a resource."""
        self.region.exchange(self.log_in()["access_token"])

    def try_logout(self):
        """Back-channel logout."""
        self.require_logout()

    def try_introspection(self):
        """Exchange of an opaque access token."""
        self.process.terminate()
        self.process.wait()
        self.metadata_of(self.start_provider("opaque"))
        self.introspect()
        self.region.exchange(self.log_in()["access_token"])
