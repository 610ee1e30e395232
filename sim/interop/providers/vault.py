"""Vault, which gives ID tokens to people and identity tokens to jobs."""

import requests

import vault_server
from browser import CALLBACK
from component import Component
from process import require, wait_for
from region import ISSUER, Region, decoded, job
from vault_server import API, call

PROVIDER = "identity/oidc/provider/default"
PASSWORD = "a long password of the user"


class Vault(Component):
    title = "Vault"
    conda = vault_server.PACKAGES

    def start(self):
        super().start()
        vault_server.start(self.directory)
        call("POST", "sys/auth/userpass", type="userpass")
        call("POST", "sys/policy/job", policy='path "identity/oidc/token/job" { capabilities = ["read"] }')
        call("POST", "auth/userpass/users/mina", password=PASSWORD, token_policies=["job"])
        self.login = call("POST", "auth/userpass/login/mina", password=PASSWORD)["auth"]
        call("POST", "identity/oidc/client/gateway", redirect_uris=[CALLBACK], assignments=["allow_all"])
        self.client = call("GET", "identity/oidc/client/gateway")["data"]
        call("POST", "identity/oidc/key/job", allowed_client_ids=[ISSUER])
        call("POST", "identity/oidc/role/job", key="job", client_id=ISSUER)
        client_id = self.client["client_id"]
        tables = {"provider_lines": provider_lines(PROVIDER), "gateway": f'provider_ids = ["{client_id}"]'}
        self.region = Region(self.directory, self.program, client_id, **tables)
        self.region.run("init")
        self.region.start()

    def id_token(self):
        credentials = self.client["client_id"], self.client["client_secret"]
        request = {"response_type": "code", "scope": "openid", "redirect_uri": CALLBACK, "state": "0", "nonce": "0"}
        code = call("POST", f"{PROVIDER}/authorize", self.login["client_token"], client_id=credentials[0], **request)
        form = {"grant_type": "authorization_code", "code": code["code"], "redirect_uri": CALLBACK}
        answer = requests.post(f"{API}/{PROVIDER}/token", data=form, auth=credentials, timeout=30)
        require(answer.ok, "Vault issues tokens", answer.text)
        return answer.json()["id_token"]

    def identity_token(self):
        return call("GET", "identity/oidc/token/job", self.login["client_token"])["data"]["token"]

    def try_id_token(self):
        """Exchange of an ID token of its OIDC provider."""
        self.region.exchange(self.id_token(), "id_token")

    def try_assertion(self):
        """An identity token as client assertion."""
        client = job(f'provider = "global", subject = "{self.login["entity_id"]}"')
        self.region.write(provider_lines=provider_lines("identity/oidc"), more=client)
        self.region.start()
        self.region.require_job(self.identity_token())
        return "works with the region's issuer as `client_id` of Vault's role"

    def try_rotation(self):
        """An identity token of a key that is new to the region."""
        published = [key["kid"] for key in call("GET", "identity/oidc/.well-known/keys")["keys"]]
        # Vault publishes each key one rotation before it signs.
        for _ in range(2):
            call("POST", "identity/oidc/key/job/rotate")
        token = self.identity_token()
        require(decoded(token)[0]["kid"] not in published, "a new key signs")
        wait_for("a token for the job", lambda: self.region.authenticate(token).ok, pause=1)

    def try_generator_with_id_token(self):
        """`config new --token` with an ID token."""
        self.region.require_generated(self.id_token(), token_type="id_token")

    def try_generator_with_identity_token(self):
        """`config new --token` with an identity token."""
        self.region.require_generated(self.identity_token(), "--issuer", ISSUER)


def provider_lines(path):
    return f'preset = "vault"\nissuer = "{API}/{path}"'
