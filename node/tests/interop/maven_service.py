"""Services on a JVM, which Maven builds from node/sdk/examples, and which get their settings from `config export`."""

import contextlib
import json
import re
import shutil

from joserfc.jwk import RSAKey

from component import PACKAGES, TOP, Component
from federation import STAND_IN_ISSUER, Federation
from process import require, run
from region import ISSUER, RESOURCE, decoded
from service import Service

EXAMPLES = TOP / "node/sdk/examples"
# Maven's downloads outlive a changed example.
REPOSITORY = TOP / "target/interop/maven"
COPY_DEPENDENCIES = "org.apache.maven.plugins:maven-dependency-plugin:3.6.1:copy-dependencies"
# These programs live too briefly to gain from the optimizing compiler or a parallel collector.
QUICK_START = ["-XX:+UseSerialGC", "-XX:TieredStopAtLevel=1"]
SCOPES = 'scopes = ["orders:read", "orders:write"]'


def maven(project, *goals):
    options = ["--batch-mode", "--quiet", f"-Dmaven.repo.local={REPOSITORY}"]
    run("env", f"MAVEN_OPTS={' '.join(QUICK_START)}", "mvn", *options, *goals, cwd=project)


def replaced(text, old, new):
    require(old in text, f"the settings contain {old}")
    return text.replace(old, new)


class MavenService(Service):
    """Software beside a region that has a stand-in. Each trial leaves the home region in service."""

    debian = ["default-jdk-headless", "maven"]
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
        # `Service.start` would start a region without a stand-in.
        Component.start(self)
        store, password = self.directory / "authorities.p12", "only for this trial"
        authority = ["-file", self.directory / "ca.pem", "-keystore", store, "-storepass", password]
        run("keytool", *(f"-J{option}" for option in QUICK_START), "-importcert", "-noprompt", *authority)
        trust = [f"-Djavax.net.ssl.trustStore={store}", f"-Djavax.net.ssl.trustStorePassword={password}"]
        self.java = ["java", *QUICK_START, *trust]
        key = RSAKey.generate_key(2048, {"alg": "RS256"}, auto_kid=True)
        self.key_file = self.write("key.pem", key.as_pem(private=True).decode())
        self.write("key.jwks", json.dumps({"keys": [key.as_dict(private=False)]}))
        self.federation = Federation(self.directory, self.program, resource=SCOPES, more=self.tables)
        self.federation.start()
        self.region, self.issuer = self.federation.home, ISSUER

    def export(self, kind, *options):
        """Returns the file that `config export` writes for the service."""
        file = self.directory / "exported.properties"
        self.region.run("config", "export", kind, RESOURCE, *options, "--write", file)
        return file.read_text()

    def token(self, **options):
        return self.federation.token(self.issuer, **options)

    @contextlib.contextmanager
    def outage(self):
        """Kills the home region's node. Until its return, tokens are those of the stand-in."""
        self.federation.lose_home()
        self.issuer = STAND_IN_ISSUER
        try:
            yield
        finally:
            self.federation.bring_back()
            self.issuer = ISSUER

    def require_missed_revocation(self, accepts):
        token = self.token()
        require(self.region.post("revoke", token=token).ok, "the region revokes the token")
        require(not self.region.is_active(token), "the token is revoked")
        require(accepts(token), "a revoked token is accepted offline")

    def revoke_key(self, token):
        """Revokes the key that has signed a token, and returns the refetch token for the service."""
        said = self.federation.ask(self.directory, "keys", "revoke", decoded(token)[0]["kid"])
        return next(found["token"] for found in said["refetch_tokens"] if RESOURCE in found["resources"])
