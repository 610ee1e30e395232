"""Keycloak, whose users get a home claim by the commands of node/docs/providers/home-claim.md."""

import json
import os

import requests

from component import PACKAGES, Component
from guide import Guide
from keycloak_realm import ISSUER, Realm, grant, send
from process import require, run, wait_for
from provider import PASSWORD
from providers.keycloak import INSTALL, Node, Shop, shell_environment
from region import decoded


def steps(guide):
    return [heading for heading in guide.sections if heading[0].isdigit()]


class KeycloakHome(Component):
    """The trials build on each other: first come the page's steps, and then a second region."""

    title = "Keycloak with a home claim"
    debian = ["curl", "jq", "maven"]

    def install(self):
        super().install()
        run(INSTALL, PACKAGES)

    @classmethod
    def recipe(cls):
        return super().recipe() + INSTALL.read_text()

    def version(self):
        return (PACKAGES / "keycloak/version.txt").read_text().split()[-1]

    def start(self):
        super().start()
        os.environ["EXEQUATUR_OPERATOR"] = "interop"
        self.eu = self.new_node("eu", "127.0.0.1")
        variables = shell_environment(self.directory, self.program, os.environ["PATH"])
        self.guide = Guide("providers/keycloak.md", self.eu.directory, **variables)
        for heading in steps(self.guide)[:4]:
            self.guide.follow(heading)
        self.shop = Shop(self.eu.issuer, (self.eu.directory / "shop.curl").read_text().split(":")[1].strip())
        self.realm = Realm(self.guide.run('printf %s "$KC_CLI_PASSWORD"'))

    def new_node(self, name, host):
        (self.directory / name).mkdir()
        return Node(name, host, self.directory / name, self.program)

    def token(self, name, **attributes):
        """Adds a user, and returns an access token."""
        user = {"username": name, "email": f"{name}@example.com", "firstName": "Ida", "lastName": "Example"}
        account = {"enabled": True, "credentials": [{"type": "password", "value": PASSWORD}]}
        self.realm.admin("POST", "users", user | account | {"attributes": attributes})
        return grant("shop", "password", username=name, password=PASSWORD)["access_token"]

    def try_page(self):
        """The steps of [Fill in the home claim](../providers/home-claim.md)."""
        self.guide.open("providers/home-claim.md")
        *earlier, last = steps(self.guide)
        for heading in earlier:
            self.guide.follow(heading)
        # The last step forbids such users.
        self.american, self.unknown = self.token("american", country=["US"]), self.token("unknown")
        self.guide.follow(last)

    def try_own_edit(self):
        """A user edits the claim through the account API, and asks for a token with the scope `openid` alone."""
        token = self.token("mover", region=["eu"])
        account = send("GET", f"{ISSUER}/account", token).json()
        send("POST", f"{ISSUER}/account", token, json=account | {"firstName": "Eva"})
        edited = account | {"attributes": {"region": ["us"]}}
        requests.post(f"{ISSUER}/account", json=edited, headers={"Authorization": f"Bearer {token}"}, timeout=60)
        later = grant("shop", "password", username="mover", password=PASSWORD, scope="openid")["access_token"]
        require(decoded(later)[1].get("region") == "eu", "the claim is the same", decoded(later)[1].get("region"))
        return "the claim stays"

    def try_second_region(self):
        """A second region joins, and then takes a value of the further claim."""
        self.eu.add("[listen]", f'peer = "{self.eu.host}:8445"')
        self.eu.apply()
        us = self.new_node("us", "127.0.0.2")
        invite = us.directory / "invite"
        terms = ["--jurisdiction", "US", "--issuer", us.issuer, "--users", "us"]
        self.eu.run_when_able("region", "invite", "us", *terms, "--to", invite)
        us.run("config", "new", "--invite", invite)
        made = us.attempt("init", "--invite", invite, "--output", "json")
        require(made.returncode == 0, "the region asks to join", made.stdout + made.stderr)
        fingerprint = json.loads(made.stdout)["request"]["fingerprint"]
        us.start()
        self.eu.run_when_able("approve", "us", "--fingerprint", fingerprint, "--yes")
        us.wait_until_ready()
        self.shop.require_refusal(self.american, "home_region_unknown")

        empty = '{ from = "/country", values = [] }'
        require(empty in us.file.read_text(), "the invite has the further claim", us.file.read_text())
        us.file.write_text(us.file.read_text().replace(empty, empty.replace("[]", '["US"]')))
        us.attempt("apply", "--yes")
        self.shop.require_refusal(self.american, "home_region_unknown")
        self.eu.run_when_able("approve", "us", "--yes")
        wait_for("the new home", lambda: self.shop.ask(self.american).get("home_issuer") == us.issuer, pause=1)
        self.shop.exchange(self.unknown)
        homes = json.loads(self.eu.attempt("config", "export").stdout)["home_regions"][ISSUER]["otherwise"]
        require((homes["map"]["US"], homes["missing"]) == ("us", "eu"), "the file for clients has both", homes)
