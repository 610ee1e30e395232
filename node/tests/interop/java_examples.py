"""The programs of node/docs/java.md, which are in node/sdk/examples, and the two regions that they meet."""

import contextlib
import datetime
import hashlib
import http.server
import os
import re
import shutil
import threading

import requests

import network
from component import TOP, Component
from federation import PROXY_PACKAGES, STAND_IN_HOST, STAND_IN_ISSUER, Federation
from process import answers, require, run, wait_for
from region import CLIENT, ISSUER, RESOURCE, SECRET, SECRET_HASH, TOKEN_EXCHANGE, TOKEN_TYPE, decoded

EXAMPLES, LIBRARY = TOP / "node/sdk/examples", TOP / "node/sdk/java"
PAGE = TOP / "node/docs/java.md"
# All components share this, so that Maven builds each program once.
BUILD = TOP / "target/interop/java"
# The programs are short-lived, so the optimising compiler would only take processor time from them.
JVM_OPTIONS = ["-XX:TieredStopAtLevel=1", "-XX:+UseSerialGC"]
# The name of an example with this suffix stands for its sources with Spring Boot 3.5, whose starters have other names.
BOOT_3 = "-boot3"
BOOT_3_CHANGES = {
    "<version>4.2.0<": "<version>3.5.16<",
    "starter-webmvc": "starter-web",
    "starter-security-oauth2": "starter-oauth2",
}
REACTOR = """<project>
  <modelVersion>4.0.0</modelVersion>
  <groupId>example</groupId><artifactId>trials</artifactId><version>1</version><packaging>pom</packaging>
  <modules>{modules}</modules>
</project>
"""

# The token of another service differs from one for `RESOURCE` in nothing else that a verifier checks.
BILLING = "https://api.eu.example/billing"
# The service abroad, and the issuer of its region.
CATALOGUE, ABROAD = "https://api.us.example/catalogue", f"https://{STAND_IN_HOST}"
SHOP = "shop"
TABLES = f"""[[resource]]
id            = "{BILLING}"
scopes        = ["billing:read"]
introspect_as = ["{CLIENT}"]

[[client]]
id        = "{SHOP}"
auth      = {{ secret_sha256 = ["{SECRET_HASH}"] }}
grants    = ["token-exchange"]
resources = ["{RESOURCE}", "{BILLING}"]
"""
TABLES_ABROAD = f"""
[[resource]]
id     = "{CATALOGUE}"
scopes = ["catalogue:read"]

[[client]]
id        = "{SHOP}"
auth      = {{ secret_sha256 = ["{SECRET_HASH}"] }}
grants    = ["token-exchange"]
resources = ["{CATALOGUE}"]
"""
TRANSFER = f"""
[[transfer]]
id          = "catalogue"
to          = "us"
clients     = {{ {SHOP} = "{SHOP}" }}
purposes    = ["shopping"]
legal_basis = {{ code = "contract" }}
scopes      = ["catalogue:read"]
limits      = {{ ttl = "120s", expires = {{last_day}} }}
owner       = "privacy-office"
"""
SERVICE = "http://127.0.0.1:8080"


def sources(name):
    """Returns the folder of a program, or of the library."""
    return LIBRARY if name == "library" else EXAMPLES / name.removesuffix(BOOT_3)


def project(name):
    """Returns the text of a program's pom.xml."""
    text = (sources(name) / "pom.xml").read_text()
    if name.endswith(BOOT_3):
        for old, new in (BOOT_3_CHANGES | {sources(name).name: name}).items():
            text = text.replace(old, new)
    return text


def digest(name):
    """Returns a text that differs if a program must be built again."""
    files = sorted(sources(name).glob("**/src/main/**/*")) + sorted(sources(name).glob("*/pom.xml"))
    content = [project(name), *((str(file), file.read_bytes()) for file in files if file.is_file())]
    if name.removesuffix(BOOT_3).endswith("-library"):
        content.append(digest("library"))
    return hashlib.sha256(repr(content).encode()).hexdigest()


def build(names, *options):
    """Builds those programs whose sources have changed, with the library of this checkout."""

    def is_stale(name):
        stamp = BUILD / name / "digest"
        return not stamp.exists() or stamp.read_text() != digest(name)

    modules = list(filter(is_stale, names))
    if not modules:
        return
    if any(name.removesuffix(BOOT_3).endswith("-library") for name in modules):
        modules.insert(0, "library")
    digests = {name: digest(name) for name in modules}
    for name in filter(is_stale, modules):
        shutil.rmtree(BUILD / name, ignore_errors=True)
        shutil.copytree(sources(name), BUILD / name, ignore=shutil.ignore_patterns("target"))
        (BUILD / name / "pom.xml").write_text(project(name))
    (BUILD / "pom.xml").write_text(REACTOR.format(modules="".join(f"<module>{name}</module>" for name in modules)))
    command = ["mvn", "--batch-mode", "--quiet", "-Dmaven.test.skip=true", *options, "package"]
    run(*command, cwd=BUILD, env=os.environ | {"MAVEN_OPTS": " ".join(JVM_OPTIONS)})
    for name, text in digests.items():
        (BUILD / name / "digest").write_text(text)


def require_quotes():
    """Requires that each block of the page whose first line names a file of an example is that file."""
    pattern = r"^```\w+\n(?://|#) (\S+/src/main/\S+)\n\n(.*?)^```"
    quotes = re.findall(pattern, PAGE.read_text(encoding="utf-8"), re.MULTILINE | re.DOTALL)
    require(quotes, f"{PAGE.name} quotes files")
    for name, text in quotes:
        require((EXAMPLES / name).read_text(encoding="utf-8") == text, f"{PAGE.name} quotes {name} as it is")


def origin(token):
    """Returns the issuer and the audience of a token."""
    claims = decoded(token)[1]
    return claims["iss"], claims["aud"]


class JavaExamples(Component):
    """Programs, a region with a stand-in, and its failover proxy. Each trial leaves the home region in service."""

    debian = PROXY_PACKAGES
    # The names of the examples.
    examples = ()
    # The artifact whose version is shown, as the first example pins it.
    artifact = "spring-boot-starter-parent"

    def install(self):
        super().install()
        run(TOP / ".ci/install.sh", "java", cwd=TOP)
        build(self.examples)

    @classmethod
    def recipe(cls):
        return super().recipe() + "".join(map(project, cls.examples))

    def version(self):
        return re.search(rf"{self.artifact}</artifactId>\s*<version>(.*?)<", project(self.examples[0]))[1]

    def tables(self):
        """Returns further tables of the home region's file."""
        return ""

    def start(self):
        super().start()
        require_quotes()
        build(self.examples, "--offline")
        store = ["-keystore", self.directory / "trust.p12", "-storepass", "public"]
        run("keytool", "-J" + JVM_OPTIONS[0], "-importcert", "-noprompt", "-file", network.AUTHORITY, *store)
        resource = 'scopes = ["orders:read", "orders:write"]'
        self.federation = Federation(self.directory, self.program, resource=resource, more=TABLES + self.tables())
        with (self.federation.abroad / "region.toml").open("a") as file:
            file.write(TABLES_ABROAD)
        self.federation.start()
        self.federation.start_proxy()
        self.region, self.issuer = self.federation.home, ISSUER

    def open_border(self):
        """Lets `SHOP` take the home region's users to `CATALOGUE`."""
        federation = self.federation
        last_day = datetime.date.today() + datetime.timedelta(days=30)
        self.region.write(more=self.region.tables["more"] + TRANSFER.replace("{last_day}", str(last_day)))
        federation.ask(self.directory, "apply", "--yes")
        wait_for("the proposal of a border", lambda: federation.ask(federation.abroad, "approve")["agreements"])
        federation.ask(federation.abroad, "approve", "eu", "--yes")
        wait_for("an open border", lambda: self.exchange("catalogue:read", audience=ABROAD).ok, pause=0.5)

    def java(self, example):
        """Returns the command that runs an example."""
        trust = [f"-Djavax.net.ssl.trustStore={self.directory}/trust.p12", "-Djavax.net.ssl.trustStorePassword=public"]
        return ["java", *JVM_OPTIONS, *trust, "-jar", BUILD / example / f"target/{example}.jar"]

    @contextlib.contextmanager
    def serving(self, example, url, *arguments, **environment):
        """Runs a server. Unlike other software, it does not wait for the end of the sandbox: a JVM is large."""
        process = self.spawn(*self.java(example), *arguments, **environment)
        try:
            wait_for(example, lambda: answers(url), process, seconds_max=300, pause=0.5)
            yield
        finally:
            process.kill()
            process.wait()

    @contextlib.contextmanager
    def outage(self):
        """Kills the home region's node. Until its return, tokens are those of the stand-in."""
        self.federation.lose_home()
        self.issuer = STAND_IN_ISSUER
        try:
            self.token()
            yield
        finally:
            self.federation.bring_back()
            self.issuer = ISSUER

    def global_token(self, scope="orders:read", **claims):
        return self.federation.provider.mint(**{"scope": scope, "azp": SHOP} | claims)

    def exchange(self, scope, client=SHOP, **target):
        subject = {"subject_token": self.global_token(scope, azp=client)}
        form = subject | {"subject_token_type": TOKEN_TYPE + "access_token", "grant_type": TOKEN_EXCHANGE}
        form |= target | {"scope": scope}
        return requests.post(f"{self.issuer}/token", form, auth=(client, SECRET), timeout=30)

    def token(self, resource=RESOURCE, scope="orders:read", client=SHOP):
        """Returns a token of a new user, from the region that serves."""

        def attempt():
            answer = self.exchange(scope, client, resource=resource)
            require(answer.status_code in (200, 503), f"{self.issuer} exchanges the token", answer.text)
            return answer.json().get("access_token")

        return wait_for(f"a token of {self.issuer}", attempt, pause=0.5)

    def revoke(self, token, client=SHOP):
        answer = requests.post(f"{self.issuer}/revoke", {"token": token}, auth=(client, SECRET), timeout=30)
        require(answer.ok, f"{self.issuer} revokes the token", answer.text)


class Recorder(http.server.ThreadingHTTPServer):
    """The service at `SERVICE`. `arrived` has the path and the token of each request. It refuses `…/refused`."""

    def __init__(self):
        super().__init__(("127.0.0.1", 8080), RecordingHandler)
        self.arrived = []
        threading.Thread(target=self.serve_forever, daemon=True).start()


class RecordingHandler(http.server.BaseHTTPRequestHandler):
    def do_GET(self):
        self.server.arrived.append((self.path, self.headers.get("Authorization", "").removeprefix("Bearer ")))
        is_refused = self.path.endswith("/refused")
        self.send_response(401 if is_refused else 200)
        if is_refused:
            self.send_header("WWW-Authenticate", 'Bearer error="invalid_token"')
        self.send_header("Content-Length", "0")
        self.end_headers()

    def log_message(self, *_):
        """The program has a log of its own."""
