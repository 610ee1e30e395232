"""Glewlwyd, configured by its API."""

import pathlib

import requests

from browser import CALLBACK, Browser
from process import answers, require, run, wait_for
from provider import CLIENT, PASSWORD, REGION_CLIENT, REGION_SECRET, SECRET, USERS, Provider
from region import decoded

API = "http://127.0.0.1:4593/api"
SCOPE = "openid orders:read"
PLUGIN = {
    "iss": f"{API}/oidc",
    "jwt-type": "rsa",
    "jwt-key-size": "256",
    "jwks-show": True,
    "access-token-duration": 600,
    "refresh-token-duration": 600,
    "code-duration": 60,
    "auth-type-code-enabled": True,
    "auth-type-refresh-enabled": True,
    "session-management-allowed": True,
    "session-cookie-name": "session",
    "session-cookie-expiration": 600,
    "back-channel-logout-allowed": True,
    "introspection-revocation-allowed": True,
    "introspection-revocation-allow-target-client": True,
    "resource-allowed": True,
    "resource-scope": {"orders:read": ["https://exequatur.example"]},
}


class Glewlwyd(Provider):
    title = "Glewlwyd"
    debian = ["glewlwyd", "dbconfig-sqlite3"]
    issuer = f"{API}/oidc"
    request = {"scope": SCOPE, "resource": "https://exequatur.example", "g_continue": ""}

    def start_provider(self):
        text = pathlib.Path("/etc/glewlwyd/glewlwyd.conf").read_text()
        file = self.write("glewlwyd.conf", text.replace("//localhost:", "//127.0.0.1:"))
        process = self.spawn("glewlwyd", "--config-file", file)
        wait_for("Glewlwyd", lambda: answers(f"{API}/"), process)
        self.administrator = self.authenticated("admin", "password")
        run("openssl", "genrsa", "-out", "provider.key", "2048", cwd=self.directory)
        run("openssl", "rsa", "-in", "provider.key", "-pubout", "-out", "provider.pem", cwd=self.directory)
        keys = {"key": "provider.key", "cert": "provider.pem"}
        keys = {name: (self.directory / file).read_text() for name, file in keys.items()}
        self.add("scope", name="orders:read", display_name="Orders", password_required=False, scheme={})
        self.add("mod/plugin", module="oidc", name="oidc", display_name="oidc", parameters=PLUGIN | keys)
        for user in USERS:
            self.add("user", username=user, password=PASSWORD, scope=["openid", "orders:read"], enabled=True)
        client = {"confidential": True, "enabled": True, "redirect_uri": [CALLBACK]}
        client |= {"token_endpoint_auth_method": ["client_secret_basic", "client_secret_post"]}
        logout = {"backchannel_logout_uri": "https://eu.id.example/logout"}
        self.add("client", client_id=CLIENT, client_secret=SECRET, authorization_type=["code"], **client, **logout)
        types = ["client_credentials"]
        self.add("client", client_id=REGION_CLIENT, client_secret=REGION_SECRET, authorization_type=types, **client)
        return process

    def authenticated(self, user, password):
        """Returns a session of a user."""
        session = requests.Session()
        answer = session.post(f"{API}/auth/", json={"username": user, "password": password}, timeout=30)
        require(answer.ok, f"{user} logs in", answer.text)
        return session

    def add(self, kind, **values):
        answer = self.administrator.post(f"{API}/{kind}/", json=values, timeout=30)
        require(answer.ok, f"Glewlwyd accepts a new {kind}", answer.text)

    def log_in(self, browser=None):
        browser = browser or Browser()
        browser.session = self.authenticated(self.user, PASSWORD)
        browser.session.put(f"{API}/auth/grant/{CLIENT}", json={"scope": SCOPE}, timeout=30)
        return super().log_in(browser)

    def log_out(self, browser, tokens):
        session = decoded(tokens["id_token"])[1]["sid"]
        answer = browser.session.delete(f"{API}/oidc/session/{session}", timeout=30)
        require(answer.ok, "the user logs out", answer.text)

    def try_access_token(self):
        """Exchange of an access token for a resource."""
        self.region.exchange(self.log_in()["access_token"])

    def try_logout(self):
        """Back-channel logout."""
        self.require_logout()

    def try_introspection(self):
        """Exchange of an introspected access token."""
        self.introspect("post = true")
        self.region.exchange(self.log_in()["access_token"])
        return "works with `post = true`"
