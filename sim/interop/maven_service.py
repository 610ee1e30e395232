"""Services on a JVM, which Maven builds from node/sdk/examples, and which get their settings from `config export`."""

import json
import re
import shutil

from joserfc.jwk import RSAKey

import jvm
from component import EXAMPLES, PACKAGES, TOP
from process import require
from region import RESOURCE, decoded
from service import FederatedService

# Maven's downloads outlive a changed example.
REPOSITORY = TOP / "target/interop/maven"
COPY_DEPENDENCIES = "org.apache.maven.plugins:maven-dependency-plugin:3.6.1:copy-dependencies"


def maven(project, *goals):
    jvm.maven(project, f"-Dmaven.repo.local={REPOSITORY}", *goals)


def replaced(text, old, new):
    require(old in text, f"the settings contain {old}")
    return text.replace(old, new)


class MavenService(FederatedService):
    """A program that is built once, when it is installed."""

    debian = ["default-jdk-headless", "maven", *FederatedService.debian]
    # The folder of the example, and the goals that build it.
    example, goals = "", ["package"]
    # Further tables of the region's file. They can name `key.jwks`, whose private key is in `key.pem`.
    tables = ""

    def install(self):
        super().install()
        shutil.copytree(EXAMPLES / self.example, PACKAGES / self.example, ignore=shutil.ignore_patterns("target"))
        maven(PACKAGES / self.example, *self.goals)

    @classmethod
    def recipe(cls):
        sources = [EXAMPLES / cls.example / "pom.xml", *sorted((EXAMPLES / cls.example / "src").rglob("*.*"))]
        return super().recipe() + repr(cls.goals) + "".join(file.read_text() for file in sources)

    def version(self):
        return re.search(r"<\w+\.version>(.+?)<", (EXAMPLES / self.example / "pom.xml").read_text())[1]

    def start(self):
        super().start()
        self.java = jvm.prepare_java(self.directory)
        key = RSAKey.generate_key(2048, {"alg": "RS256"}, auto_kid=True)
        self.key_file = self.write("key.pem", key.as_pem(private=True).decode())
        self.write("key.jwks", json.dumps({"keys": [key.as_dict(private=False)]}))
        self.start_regions(self.tables)

    def export(self, kind, *options):
        """Returns the file that `config export` writes for the service."""
        file = self.directory / "exported.properties"
        self.region.run("config", "export", kind, RESOURCE, *options, "--write", file)
        return file.read_text()

    def require_missed_revocation(self, accepts):
        token = self.token()
        require(self.region.post("revoke", token=token).ok, "the region revokes the token")
        require(not self.region.is_active(token), "the token is revoked")
        require(accepts(token), "a revoked token is accepted offline")

    def revoke_key(self, token):
        """Revokes the key that has signed a token, and returns the refetch token for the service."""
        said = self.federation.ask(self.directory, "keys", "revoke", decoded(token)[0]["kid"])
        return next(found["token"] for found in said["refetch_tokens"] if RESOURCE in found["resources"])
