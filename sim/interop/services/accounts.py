"""A service whose accounts have Keycloak's ids, moved to pseudonyms by node/docs/services/existing-accounts.md."""

import os
import uuid

from component import PACKAGES, Component
from guide import Guide
from keycloak_realm import Realm, grant
from migration import Migration, environment
from process import run
from provider import PASSWORD
from providers.keycloak import INSTALL, shell_environment


class Accounts(Component):
    title = "A service with PostgreSQL and Keycloak"
    debian = ["curl", "jq", "maven", "postgresql", "procps"]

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
        version = max(os.listdir("/usr/lib/postgresql"), key=int)
        run("pg_createcluster", "--port", "5440", "--start", version, "accounts", "--", "--auth", "trust")
        variables = environment("postgresql://postgres@127.0.0.1:5440/postgres")
        variables |= shell_environment(self.directory, self.program, variables["PATH"])
        self.folder = self.directory / "eu"
        self.folder.mkdir()
        self.guide = Guide("providers/keycloak.md", self.folder, **variables)
        for heading in [heading for heading in self.guide.sections if heading[0].isdigit()][:4]:
            self.guide.follow(heading)
        self.realm = Realm(self.guide.run('printf %s "$KC_CLI_PASSWORD"'))

    def new_user(self):
        name = uuid.uuid4().hex
        user = {"username": name, "email": f"{name}@example.com", "firstName": "Noah", "lastName": "Example"}
        account = {"enabled": True, "credentials": [{"type": "password", "value": PASSWORD}]}
        self.realm.admin("POST", "users", user | account)
        return lambda: grant("shop", "password", username=name, password=PASSWORD)["access_token"]

    def try_page(self):
        """The steps of [Keep the accounts](../services/existing-accounts.md) and their ways back, without a failed request or a
        wrong account."""
        Migration(self.guide, self.folder, self.new_user).run()
