"""Ory Hydra with PostgreSQL. Hydra has no users, so this file is also its login and consent application."""

import os

import requests

from browser import CALLBACK, Browser
from component import CONDA, PACKAGES
from process import SECONDS_MAX, answers, require, run, wait_for
from provider import CLIENT, SECRET, Provider
from region import ISSUER, RESOURCE, TOKEN_EXCHANGE, TOKEN_TYPE

VERSION = "2.3.0"
# Go ignores the `replace` lines of a dependency, and Hydra does not compile without this one.
GO_MOD = f"""module interop

go 1.26

require github.com/ory/hydra/v2 v{VERSION}

replace github.com/gobuffalo/pop/v6 => github.com/ory/pop/v6 v6.2.1-0.20241121111754-e5dfc0f3344b
"""
ADMIN = "http://127.0.0.1:4445/admin"
SETTINGS = {
    "DSN": "postgres://postgres@127.0.0.1:5432/postgres?sslmode=disable",
    "LOG_LEVEL": "warn",
    "SECRETS_SYSTEM": "the secret of Hydra's database",
    "SERVE_PUBLIC_PORT": "9000",
    "URLS_SELF_ISSUER": Provider.issuer,
    # A `Browser` stops at these pages, and returns their parameters.
    **{f"URLS_{page}": CALLBACK for page in ["LOGIN", "CONSENT", "LOGOUT", "POST_LOGOUT_REDIRECT"]},
}
WITH_SID = "works if the consent application adds `sid`"


def administer(method, path, body=None, **query):
    answer = requests.request(method, f"{ADMIN}/{path}", params=query, json=body, timeout=SECONDS_MAX)
    require(answer.ok, f"Hydra accepts {method} {path}", answer.text)
    return answer.json()


class ConsentingBrowser(Browser):
    """A browser, together with an application that accepts each login, consent and logout of its user."""

    def __init__(self, adds_sid=True):
        super().__init__()
        self.adds_sid = adds_sid

    def visit(self, url, **answers):
        returned = super().visit(url)
        for step in ["login", "consent", "logout"]:
            if f"{step}_challenge" in returned:
                path = f"oauth2/auth/requests/{step}"
                decision = self.decide(step, administer("GET", path, **returned), answers["username"])
                returned = super().visit(administer("PUT", f"{path}/accept", decision, **returned)["redirect_to"])
        return returned

    def decide(self, step, request, user):
        if step == "login":
            # Without `remember`, the browser has no session that a logout could end.
            return {"subject": user, "remember": True}
        if step == "consent":
            return {
                "grant_scope": request["requested_scope"],
                "grant_access_token_audience": request["requested_access_token_audience"],
                "session": {"access_token": {"sid": request["login_session_id"]} if self.adds_sid else {}},
            }
        return None


class Hydra(Provider):
    title = "Ory Hydra"
    debian = ["postgresql"]
    conda = ["go-nocgo==1.26.3"]
    provider_lines = 'preset = "hydra"'
    # The client is the audience of ID tokens. With the same one for access tokens, `aud` cannot tell the kinds apart.
    audience = CLIENT
    request = {"scope": "openid offline_access orders:read", "audience": audience}
    # Hydra refuses values of fewer than eight characters.
    request |= {"state": "any-state", "nonce": "any-nonce"}

    def install(self):
        super().install()
        module = self.write("module/go.mod", GO_MOD).parent
        caches = {"GOPATH": str(self.directory / "go"), "GOCACHE": str(self.directory / "cache")}
        # Optimisation and debug information would only make the build longer.
        options = ["-mod=mod", "-gcflags=all=-N -l -dwarf=false", "-ldflags=-s -w", "-o", PACKAGES / "hydra"]
        go = caches | dict(os.environ) | {"CGO_ENABLED": "0"}
        run(CONDA / "go", "build", *options, "github.com/ory/hydra/v2", cwd=module, env=go)

    @classmethod
    def recipe(cls):
        return super().recipe() + GO_MOD

    def version(self):
        return VERSION

    def start_provider(self):
        version = max(os.listdir("/usr/lib/postgresql"), key=float)
        run("pg_createcluster", version, "hydra", "--port=5432", "--start", "--", "--auth=trust")
        run(PACKAGES / "hydra", "migrate", "sql", "up", "--read-from-env", "--yes", env=os.environ | SETTINGS)
        process = self.spawn(PACKAGES / "hydra", "serve", "all", "--dev", "--sqa-opt-out", **SETTINGS)
        wait_for("Hydra", lambda: answers(f"{ADMIN}/clients") == 200, process)
        # Hydra would make these keys during the first login, which takes longer than a browser waits.
        for keys in ["hydra.openid.id-token", "hydra.jwt.access-token"]:
            administer("POST", f"keys/{keys}", {"alg": "RS256", "use": "sig"})
        administer("POST", "clients", self.client("jwt"))
        return process

    def client(self, token_format):
        return {
            "client_id": CLIENT,
            "client_secret": SECRET,
            "access_token_strategy": token_format,
            "grant_types": ["authorization_code", "refresh_token", "client_credentials"],
            "scope": self.request["scope"],
            "audience": [self.audience],
            "redirect_uris": [CALLBACK],
            "backchannel_logout_uri": f"{ISSUER}/logout",
        }

    def log_in(self, browser=None):
        return super().log_in(browser or ConsentingBrowser())

    def service_token(self):
        form = {"grant_type": "client_credentials", "scope": "orders:read", "audience": self.audience}
        answer = requests.post(self.metadata["token_endpoint"], data=form, auth=(CLIENT, SECRET), timeout=30)
        require(answer.ok, "Hydra issues a service's token", answer.text)
        return answer.json()["access_token"]

    def require_refusal(self, token, error_id):
        subject = {"subject_token": token, "subject_token_type": f"{TOKEN_TYPE}access_token"}
        answer = self.region.post("token", grant_type=TOKEN_EXCHANGE, **subject, resource=RESOURCE)
        found = "a token" if answer.ok else answer.text
        require(answer.json().get("error_id") == error_id, f"the region answers {error_id}", found)

    def require_service(self):
        self.require_refusal(self.service_token(), "service_not_allowed")
        provider_lines = self.region.tables["provider_lines"]
        self.region.write(provider_lines=f'{provider_lines}\nhome_region = {{ services = "here" }}')
        self.region.start()
        self.region.exchange(self.service_token())
        return 'works with `home_region = { services = "here" }`, and is refused without'

    def require_logout(self):
        browser = ConsentingBrowser()
        tokens = self.log_in(browser)
        regional = self.region.exchange(tokens["access_token"])
        of_other_session = self.region.exchange(self.log_in()["access_token"])
        require(self.region.is_active(regional), "the regional token is active")
        self.log_out(browser, tokens)
        wait_for("the end of the regional token", lambda: not self.region.is_active(regional))
        self.require_refusal(tokens["access_token"], "login_revoked")
        require(self.region.is_active(of_other_session), "the token of the user's other session stays active")

    def try_access_token(self):
        """Exchange of a person's JWT access token."""
        for adds_sid in [False, True]:
            self.region.exchange(self.log_in(ConsentingBrowser(adds_sid))["access_token"])
        return self.works()

    def try_service(self):
        """Exchange of a service's JWT access token."""
        return self.require_service()

    def try_other_kinds(self):
        """An ID token and a refresh token as access token."""
        tokens = self.log_in()
        self.require_refusal(tokens["id_token"], "subject_token_kind")
        self.require_refusal(tokens["refresh_token"], "subject_token_malformed")
        return "refused"

    def try_logout(self):
        """Back-channel logout."""
        self.require_logout()
        return WITH_SID

    def try_introspection(self):
        """Exchange of a person's opaque access token."""
        administer("PUT", f"clients/{CLIENT}", self.client("opaque"))
        # The endpoint is part of the admin API, so the metadata do not name it.
        self.metadata["introspection_endpoint"] = f"{ADMIN}/oauth2/introspect"
        self.provider_lines += f'\nlogout_audience = ["{CLIENT}"]'
        self.introspect()
        token = self.log_in()["access_token"]
        require(token.startswith("ory_at_"), "the access token is opaque")
        self.region.exchange(token)
        return "works with the `endpoint` `/admin/oauth2/introspect` of the admin port"

    def try_introspected_service(self):
        """Exchange of a service's opaque access token."""
        return self.require_service()

    def try_introspected_other_kinds(self):
        """An ID token and a refresh token as access token, with introspection."""
        tokens = self.log_in()
        # Hydra calls the ID token inactive. It calls the refresh token active, with another `token_use`.
        self.require_refusal(tokens["id_token"], "subject_token_expired")
        self.require_refusal(tokens["refresh_token"], "subject_token_expired")
        return "refused"

    def try_logout_beside_introspection(self):
        """Back-channel logout, with introspection."""
        self.require_logout()
        return WITH_SID

    def try_config_new(self):
        """`config new --token`."""
        administer("PUT", f"clients/{CLIENT}", self.client("jwt"))
        self.region.require_generated(self.log_in()["access_token"])
