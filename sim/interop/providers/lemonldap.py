"""LemonLDAP::NG with the users of its demonstration."""

import json
import pathlib

from browser import CALLBACK
from process import run
from provider import CLIENT, REGION_CLIENT, REGION_SECRET, SECRET, Provider

CONFIGURATION = pathlib.Path("/var/lib/lemonldap-ng/conf/lmConf-1.json")


def client(name, secret):
    """Returns the options of a client. By default it gets opaque access tokens, and ID tokens with HS512."""
    options = {
        "ClientID": name,
        "ClientSecret": secret,
        "RedirectUris": CALLBACK,
        "BypassConsent": 1,
        "IDTokenSignAlg": "RS256",
        "AccessTokenJWT": 1,
        "AccessTokenSignAlg": "RS256",
        "AdditionalAudiences": "https://exequatur.example",
    }
    return {f"oidcRPMetaDataOptions{option}": value for option, value in options.items()}


class LemonLdap(Provider):
    title = "LemonLDAP::NG"
    # The portal does not start without the packages that it recommends and suggests.
    debian = ["liblemonldap-ng-portal-perl", "libimage-magick-perl", "libstring-random-perl", "--install-recommends"]
    issuer = "http://127.0.0.1:9000/"
    request = {"scope": "openid profile orders:read"}
    provider_lines = 'profile = { access_typ = ["jwt"] }'
    # Their passwords are their names.
    users = ["dwho", "rtyler"]

    def start_provider(self):
        run("openssl", "genrsa", "-out", "provider.key", "2048", cwd=self.directory)
        run("openssl", "rsa", "-in", "provider.key", "-pubout", "-out", "provider.pem", cwd=self.directory)
        clients = {CLIENT: client(CLIENT, SECRET), REGION_CLIENT: client(REGION_CLIENT, REGION_SECRET)}
        changes = {
            "portal": self.issuer,
            "issuerDBOpenIDConnectActivation": 1,
            "oidcServicePrivateKeySig": (self.directory / "provider.key").read_text(),
            "oidcServicePublicKeySig": (self.directory / "provider.pem").read_text(),
            "oidcServiceKeyIdSig": "first",
            "oidcRPMetaDataOptions": clients,
            "oidcRPMetaDataExportedVars": {name: {"name": "cn"} for name in clients},
        }
        CONFIGURATION.write_text(json.dumps(json.loads(CONFIGURATION.read_text()) | changes))
        return self.spawn("plackup", "--listen", "127.0.0.1:9000", "/usr/share/lemonldap-ng/portal/htdocs/index.psgi")

    def form(self):
        return {"user": self.user, "password": self.user}

    def try_access_token(self):
        """Exchange of a JWT access token."""
        self.region.exchange(self.log_in()["access_token"])
        return self.works()

    def try_introspection(self):
        """Exchange of an introspected access token."""
        self.provider_lines = ""
        self.introspect("post = true", "audience_optional = true")
        self.region.exchange(self.log_in()["access_token"])
        return "works with `post = true` and `audience_optional = true`"
