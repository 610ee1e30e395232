"""PyIceberg, which gets tokens for a REST catalog with its own credentials."""

from client import SERVICE, Client
from component import import_packages
from process import Failed, require, wait_for
from region import ISSUER, SECRET, SECRET_HASH, job


class Pyiceberg(Client):
    title = "PyIceberg"
    pypi = ["pyiceberg==0.12.0"]
    tables = {
        "resource": 'scopes = ["orders:read"]\nttl = "10s"',
        "more": job(f'secret_sha256 = ["{SECRET_HASH}"]'),
    }
    # The catalog's configuration, and its list of namespaces.
    content = {"defaults": {}, "overrides": {}, "namespaces": [["orders"]]}

    def start(self):
        super().start()
        import_packages()

    def expired_catalog(self, **properties):
        """Returns a catalog that has worked, and whose token has then expired."""
        from pyiceberg.catalog.rest import RestCatalog

        catalog = RestCatalog("orders", uri=SERVICE, **properties)
        require(catalog.list_namespaces() == [("orders",)], "the first call works")
        wait_for("the end of the token", lambda: not self.region.is_active(self.accepted[-1]), pause=1)
        return catalog

    def try_auth(self):
        """Calls before and after the first token expires, with `auth` of the type `oauth2`."""
        client = {"client_id": "job", "client_secret": SECRET, "token_url": f"{ISSUER}/token", "refresh_margin": 2}
        catalog = self.expired_catalog(auth={"type": "oauth2", "oauth2": client})
        require(catalog.list_namespaces() == [("orders",)], "a call works with a new token")
        return "works if the client has only one resource"

    def try_credential(self):
        """The same with `credential`."""
        from pyiceberg.exceptions import OAuthError

        endpoint = {"oauth2-server-uri": f"{ISSUER}/token"}
        catalog = self.expired_catalog(credential=f"job:{SECRET}", scope="orders:read", **endpoint)
        try:
            catalog.list_namespaces()
        except OAuthError as error:
            answer = error.__cause__.response
            found = answer.status_code, answer.json()["error_id"]
            require(found == (401, "client_authentication_scheme"), "the region names the header", found)
            return "refused after the first token (`client_authentication_scheme`): it sends that token to the region"
        raise Failed("PyIceberg sends its expired token to the region, which refuses the request")
