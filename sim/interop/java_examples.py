"""The programs of node/docs/services/java.md, which are in node/sdk/examples, and the two regions that they meet."""

import contextlib
import datetime
import hashlib
import http.server
import re
import shutil
import threading

import requests

from component import EXAMPLES, TOP
from federation import STAND_IN_HOST, Federated
from jvm import maven, prepare_java
from process import answers, require, run, wait_for
from region import CLIENT, ISSUER, RESOURCE, SECRET, SECRET_HASH, TOKEN_EXCHANGE, TOKEN_TYPE, decoded

LIBRARY = TOP / "node/sdk/java"
# All components share this, so that Maven builds each program once.
BUILD = TOP / "target/interop/java"
# The name of an example with this suffix stands for its sources with Spring Boot 3.5, whose starters have other names.
BOOT_3 = "-boot3"
BOOT_3_CHANGES = {
    "<version>4.2.1<": "<version>3.5.16<",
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
BORDER = f"""
[[border]]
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
    maven(BUILD, "-Dmaven.test.skip=true", *options, "package")
    for name, text in digests.items():
        (BUILD / name / "digest").write_text(text)


def origin(token):
    """Returns the issuer and the audience of a token."""
    claims = decoded(token)[1]
    return claims["iss"], claims["aud"]


class JavaExamples(Federated):
    """Programs that are built again at a start if they have changed."""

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
        build(self.examples, "--offline")
        self.jvm = prepare_java(self.directory)
        self.start_regions(TABLES + self.tables(), TABLES_ABROAD)

    def open_border(self):
        """Lets `SHOP` take the home region's users to `CATALOGUE`."""
        federation = self.federation
        last_day = datetime.date.today() + datetime.timedelta(days=30)
        self.region.write(more=self.region.tables["more"] + BORDER.replace("{last_day}", str(last_day)))
        federation.ask(self.directory, "apply", "--yes")
        wait_for("the proposal of a border", lambda: federation.ask(federation.abroad, "approve")["agreements"])
        federation.ask(federation.abroad, "approve", "eu", "--yes")
        wait_for("an open border", lambda: self.ask_for_grant().ok, pause=0.5)

    def java(self, example):
        """Returns the command that runs an example."""
        return [*self.jvm, "-jar", BUILD / example / f"target/{example}.jar"]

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

    def global_token(self, scope="orders:read", **claims):
        return self.federation.provider.mint(**{"scope": scope, "azp": SHOP} | claims)

    def ask_for_grant(self):
        """Returns the home region's answer to `SHOP`'s request for a border grant."""
        scope = "catalogue:read"
        form = {"subject_token": self.global_token(scope), "subject_token_type": TOKEN_TYPE + "access_token"}
        form |= {"grant_type": TOKEN_EXCHANGE, "audience": ABROAD, "scope": scope}
        return requests.post(f"{ISSUER}/token", form, auth=(SHOP, SECRET), timeout=30)

    def token(self, resource=RESOURCE, scope="orders:read", client=SHOP):
        return super().token(resource=resource, scope=scope, client=client, azp=client)

    def revoke(self, token, client=SHOP):
        answer = requests.post(f"{ISSUER}/revoke", {"token": token}, auth=(client, SECRET), timeout=30)
        require(answer.ok, "the region revokes the token", answer.text)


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
