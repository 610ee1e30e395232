"""What the identity providers have in common."""

import urllib.parse

import requests

from browser import CALLBACK, Browser
from component import Component
from process import answers, require, wait_for
from region import Region

# The client that exchanges tokens, and the region's own client, which introspects them.
CLIENT, SECRET = "gateway", "secret-of-the-gateway"
# Some providers do not decode such characters in the header `Authorization`.
REGION_CLIENT, REGION_SECRET = "region", "secret+of/the=region"
# After a logout, the region refuses a new login of the user for a few seconds.
USERS = ("mina", "noah")
PASSWORD = "a long password of both users"


class Provider(Component):
    """An identity provider with two users and two clients, and a region whose users log in there."""

    issuer = "http://127.0.0.1:9000"
    # The audience of its tokens, and other lines of its `[[provider]]`.
    audience, provider_lines = "https://exequatur.example", ""
    # What the client asks for.
    request = {"scope": "openid"}
    users = USERS

    def start(self):
        super().start()
        self.user = self.users[0]
        self.metadata = self.metadata_of(self.start_provider())
        provider_lines = self.lines(f'logout_audience = ["{CLIENT}"]')
        self.region = Region(self.directory, self.program, self.audience, provider_lines=provider_lines)
        self.region.run("init")
        self.region.start()

    def start_provider(self):
        raise NotImplementedError

    def metadata_of(self, process):
        """Returns the provider's metadata as soon as its process serves them."""
        discovery = f"{self.issuer.rstrip('/')}/.well-known/openid-configuration"
        wait_for(self.title, lambda: answers(discovery) == 200, process)
        return requests.get(discovery, timeout=30).json()

    def form(self):
        """Returns what the user enters and presses, by the names in the provider's forms."""
        return {"username": self.user, "password": PASSWORD}

    def lines(self, *more):
        """Returns the lines of the `[[provider]]`."""
        return "\n".join([f'issuer = "{self.issuer}"', self.provider_lines, *more])

    def works(self):
        """Returns the result of a trial that needs `provider_lines`."""
        return f"works with {', '.join(f'`{line}`' for line in self.provider_lines.splitlines())}"

    def introspect(self, *more):
        """Starts the region again so that it asks the provider about each token. `more` are keys of `introspection`."""
        self.write("secrets/region.secret", REGION_SECRET).chmod(0o600)
        credentials = f'client_id = "{REGION_CLIENT}", secret_file = "region.secret"'
        keys = [f'endpoint = "{self.metadata["introspection_endpoint"]}"', credentials, *more]
        self.region.write(provider_lines=self.lines(f"introspection = {{ {', '.join(keys)} }}"))
        self.region.start()
        self.user = self.users[1]

    def log_in(self, browser=None):
        """Returns the tokens after a login with a code."""
        request = {"response_type": "code", "client_id": CLIENT, "redirect_uri": CALLBACK, "state": "0", "nonce": "0"}
        url = f"{self.metadata['authorization_endpoint']}?{urllib.parse.urlencode(request | self.request)}"
        returned = (browser or Browser()).visit(url, **self.form())
        require("code" in returned, "the provider returns a code", returned)
        form = {"grant_type": "authorization_code", "code": returned["code"], "redirect_uri": CALLBACK}
        answer = requests.post(self.metadata["token_endpoint"], data=form, auth=(CLIENT, SECRET), timeout=30)
        require(answer.ok, "the provider issues tokens", answer.text)
        return answer.json()

    def log_out(self, browser, tokens):
        query = urllib.parse.urlencode({"id_token_hint": tokens["id_token"], "client_id": CLIENT})
        browser.visit(f"{self.metadata['end_session_endpoint']}?{query}", **self.form())

    def require_logout(self):
        """Requires that a regional token ends when the user logs out at the provider."""
        browser = Browser()
        tokens = self.log_in(browser)
        regional = self.region.exchange(tokens["access_token"])
        require(self.region.is_active(regional), "the regional token is active")
        self.log_out(browser, tokens)
        wait_for("the end of the regional token", lambda: not self.region.is_active(regional))
