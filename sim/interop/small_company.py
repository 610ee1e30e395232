"""A company that works without Exequatur: Keycloak, nginx, two applications and their services.

Their sources are in the folder `company`. None of them mentions Exequatur.
"""

import base64
import hashlib
import json
import os
import pathlib
import platform
import re
import shutil
import time
import uuid

import requests

import jvm
import machines
import network
from chromium import Chromium
from component import CONDA, PACKAGES, TOP
from process import require, spawn, wait_for
from region import decoded

SOURCES = TOP / "sim/interop/company"
# Keycloak has a folder of its own, because its installation replaces the folder `conda` beside it.
PROVIDER = PACKAGES / "provider"
KEYCLOAK_JAVA = {"JAVA_HOME": str(PROVIDER / "java"), "JAVA_OPTS_APPEND": "-XX:TieredStopAtLevel=1"}
KEYCLOAK = "https://login.example/realms/company"
ORIGIN, PORTAL = "https://app.example", "https://portal.example/"
ADDRESSES = {"eu": "192.0.2.10", "us": "192.0.2.20", "ap": "192.0.2.30", "west": "192.0.2.40"}
PUBLIC_NAMES = ["api.example", "app.example", "portal.example"]
PORTS = {"invoices": 8002, "accounts": 8003, "orders": 8001, "portal": 8004, "reports": 8005}
PASSWORD, JOB_SECRET = "a password of all users", "secret-of-the-job"
# A client sends no token that is about to expire.
MARGIN_SECONDS = 60


class User:
    """A user of Keycloak. `planted` are texts that occur nowhere but in this user's data."""

    def __init__(self, first, last, street, region, is_reader=True):
        self.first, self.last, self.street = first, last, street
        self.region, self.is_reader = region, is_reader
        self.name = f"{first}.{last}".lower()
        self.id = str(uuid.uuid5(uuid.NAMESPACE_DNS, self.name))
        self.planted = [first, last, street]
        self.form = {"grant_type": "password", "client_id": "app", "username": self.name, "password": PASSWORD}
        self.last_token = None

    def token(self):
        if not self.last_token or decoded(self.last_token)[1]["exp"] < time.time() + MARGIN_SECONDS:
            answer = requests.post(f"{KEYCLOAK}/protocol/openid-connect/token", data=self.form, timeout=60)
            require(answer.ok, "Keycloak issues a token", answer.text)
            self.last_token = answer.json()["access_token"]
        return self.last_token

    def representation(self):
        return {
            "id": self.id,
            "username": self.name,
            "firstName": self.first,
            "lastName": self.last,
            "email": f"{self.name}@mail.example",
            "emailVerified": True,
            "enabled": True,
            "attributes": {"region": [self.region], "street": [self.street]},
            "credentials": [{"type": "password", "value": PASSWORD}],
            "realmRoles": ["reader" if self.is_reader else "visitor"],
            # Keycloak adds a client to `aud` if the user has one of its roles.
            "clientRoles": {"accounts-api": ["holder"]},
        }


class Job(User):
    """A service account."""

    def __init__(self):
        super().__init__("service-account", "job", "", "eu")
        self.form = {"grant_type": "client_credentials", "client_id": "job", "client_secret": JOB_SECRET}

    def representation(self):
        person = super().representation()
        roles = {key: person[key] for key in ("id", "enabled", "realmRoles", "clientRoles")}
        return roles | {"username": "service-account-job", "serviceAccountClientId": "job"}


EVA = User("Evangelina", "Quastenberg", "Zwirnmachergasse", "eu")
URI = User("Uriah-Lee", "Yellowhammer", "Quarrystone-Drive", "us")
ANU = User("Anuradha", "Jhunjhunwala", "Kumbharwada-Marg", "ap")
LEAVER = User("Leopoldine", "Wachtelschlag", "Pfefferminzweg", "eu")
VISITOR = User("Vincentius", "Oxenstierna", "Bryggargatan", "eu", is_reader=False)
PEOPLE, JOB = [EVA, URI, ANU, LEAVER, VISITOR], Job()


def mapper(name, kind, settings):
    settings = settings | {"access.token.claim": "true"}
    return {"name": name, "protocol": "openid-connect", "protocolMapper": f"oidc-{kind}-mapper", "config": settings}


def client(name, audiences, **settings):
    mappers = [mapper(audience, "audience", {"included.custom.audience": audience}) for audience in audiences]
    for attribute, claim in [("region", "region"), ("street", "address.street_address")]:
        mappers.append(mapper(attribute, "usermodel-attribute", {"user.attribute": attribute, "claim.name": claim}))
    return {"clientId": name, "protocolMappers": mappers} | settings


def realm():
    browser = {"publicClient": True, "redirectUris": [f"{ORIGIN}/*"], "webOrigins": [ORIGIN]}
    return {
        "realm": "company",
        "enabled": True,
        "roles": {"realm": [{"name": "reader"}, {"name": "visitor"}], "client": {"accounts-api": [{"name": "holder"}]}},
        "clients": [
            # Most requests of the trial need no browser, and get their tokens with a password.
            client("app", ["shop-api"], **browser, directAccessGrantsEnabled=True),
            client("portal", ["shop-api", "portal"], secret="secret-of-the-portal", redirectUris=[f"{PORTAL}*"]),
            client("job", ["shop-api"], secret=JOB_SECRET, serviceAccountsEnabled=True),
            {"clientId": "accounts-api", "bearerOnly": True},
        ],
        "users": [user.representation() for user in [*PEOPLE, JOB]],
    }


def hosts(edge):
    """Returns /etc/hosts for a place from which the public names lead to this machine, as with GeoDNS."""
    lines = [f"127.0.0.1 localhost {platform.node()}", f"{machines.SANDBOX} login.example"]
    for name, address in ADDRESSES.items():
        public = PUBLIC_NAMES if name == edge else []
        lines.append(" ".join([address, f"{name}.api.example", f"{name}.id.example", *public]))
    return "\n".join(lines) + "\n"


def start_keycloak(directory):
    """Prepares the network and its certificate, and starts Keycloak."""
    network.prepare(directory)
    # Python reads all authorities for each connection, which would cost more than the requests.
    os.environ |= dict.fromkeys(["REQUESTS_CA_BUNDLE", "SSL_CERT_FILE"], str(network.AUTHORITY))
    machines.connect_sandbox()
    pathlib.Path("/etc/hosts").write_text(hosts("eu"))
    tls = pathlib.Path("/etc/ssl/company")
    tls.mkdir()
    network.certify(tls, directory, ["login.example", *PUBLIC_NAMES, "*.api.example", "*.id.example"])
    imports = PROVIDER / "keycloak/data/import"
    imports.mkdir(parents=True)
    (imports / "company-realm.json").write_text(json.dumps(realm()))
    command = [PROVIDER / "keycloak/bin/kc.sh", "start", "--optimized", "--import-realm", "--cache=local"]
    command += ["--hostname=https://login.example", f"--http-host={machines.SANDBOX}", "--https-port=443"]
    command += [f"--https-certificate-file={tls}/tls.pem", f"--https-certificate-key-file={tls}/tls.key"]
    process = spawn(directory, *command, **KEYCLOAK_JAVA)
    wait_for("Keycloak", lambda: requests.get(KEYCLOAK, timeout=60).ok, process, seconds_max=600, pause=1)


def call(user, service, edge="eu"):
    """Calls the API as the single-page application does, from a place where its name leads to this machine."""
    headers = {"Host": "api.example", "Origin": ORIGIN, "Authorization": f"Bearer {user.token()}"}
    return requests.get(f"https://{edge}.api.example/{service}/", headers=headers, timeout=60)


def readable(text):
    """Returns a text in lower case, with everything in it that base64 or base64url may hide."""
    runs = set(re.findall(r"[\w+/-]{16,}", text, re.ASCII))
    runs = {run.replace("-", "+").replace("_", "/") for run in runs}
    hidden = [base64.b64decode(run[: len(run) - (len(run) % 4 == 1)] + "==") for run in runs]
    return "\n".join([text, *(part.decode("latin-1") for part in hidden)]).lower()


class Company:
    """At first, only the machine `eu` runs anything. Call `start_keycloak` first."""

    def __init__(self, directory, program):
        self.directory, self.sources = directory, directory / "company"
        shutil.copytree(SOURCES, self.sources)
        shutil.copytree(PACKAGES / "orders/target", self.sources / "orders/target")
        shutil.copy(PACKAGES / "node_modules/keycloak-js/lib/keycloak.js", self.sources / "app")
        (directory / "node_modules").symlink_to(PACKAGES / "node_modules")
        pathlib.Path("/var/www/app").symlink_to(self.sources / "app")
        commands = directory / "bin"
        commands.mkdir()
        (commands / "exequatur").symlink_to(program)
        (commands / "instance").symlink_to(self.sources / "instance")
        self.environment = {
            "PATH": f"{commands}:{PACKAGES}/venv/bin:{CONDA}:{os.environ['PATH']}:/usr/sbin",
            "JAVA_TOOL_OPTIONS": " ".join(jvm.prepare_java(directory)[1:]),
            "NODE_EXTRA_CA_CERTS": str(network.AUTHORITY),
            "EXEQUATUR_OPERATOR": "interop",
        }
        self.machines = {name: self.machine(name) for name in ADDRESSES}
        self.start_programs(self.machines["eu"])
        self.browser = Chromium(directory)

    def machine(self, name):
        machine = machines.Machine(name, ADDRESSES[name], self.directory)
        (machine.etc / "hosts").write_text(hosts(name))
        (machine.etc / "haproxy").mkdir()
        shutil.copytree(SOURCES / "nginx", machine.etc / "nginx")
        if name != "eu":
            machine.path("/etc/nginx/conf.d/company.conf").unlink()
        machine.log_in(**self.environment)
        machine.shell.run('nginx -g "error_log $PWD/nginx.log;"')
        return machine

    def start_programs(self, machine):
        for name in ("keycloak.env", "oauth2-proxy.cfg"):
            shutil.copy(SOURCES / name, machine.directory)
        for name in ("invoices", "accounts", "orders", "portal"):
            machine.shell.run(f"instance start {name} {PORTS[name]} keycloak.env")
        machine.shell.run("instance start oauth2-proxy 4180 oauth2-proxy.cfg")

    def digests(self):
        """Returns the SHA-256 of each file from which the applications and services run."""
        files = (file for file in self.sources.rglob("*") if file.is_file())
        return {file: hashlib.sha256(file.read_bytes()).hexdigest() for file in files}

    def instances(self):
        """Returns the command and the variables of each application and service that runs, as the kernel has them."""
        found = {}
        for file in self.directory.glob("*/instances/*.pid"):
            name = file.stem.rsplit("-", 1)[0]
            if name in PORTS:
                process = pathlib.Path("/proc") / file.read_text().strip()
                variables = dict(pair.split("=", 1) for pair in (process / "environ").read_text().split("\0") if pair)
                found[file.parts[-3], name] = variables | {"command": (process / "cmdline").read_text()}
        return found

    def requests_of(self, machine, name, port):
        """Returns the paths and headers that an instance has received."""
        lines = (self.machines[machine].directory / f"instances/{name}-{port}.log").read_text().splitlines()
        return [line for line in lines if line.startswith("request ")]

    def log_in(self, user):
        """Opens the single-page application in a browser without cookies, and returns what it shows."""
        self.browser.forget_logins()
        self.browser.open(ORIGIN)
        self.browser.type("#username", user.name)
        self.browser.type("#password", PASSWORD)
        self.browser.click("#kc-login")
        return json.loads(self.browser.text("#answers:not(:empty)"))

    def open_portal(self):
        """Returns what the application behind oauth2-proxy shows to the user who has logged in."""
        self.browser.open(PORTAL)
        text = self.browser.text("body")
        require("{" in text, "the portal shows JSON", text)
        return json.JSONDecoder().raw_decode(text[text.index("{") :])[0]
