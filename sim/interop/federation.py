"""Two regions: the one at https://eu.id.example, and its stand-in at https://us.id.example."""

import contextlib
import json
import subprocess

import requests

import network
from component import Component
from imitation import Imitation
from process import answers, require, spawn, tail, wait_for
from region import CLIENT, DEGRADED, ISSUER, RESOURCE, SECRET, TOKEN_EXCHANGE, TOKEN_TYPE, Region, is_ready

STAND_IN_HOST, STAND_IN_ADDRESS = "us.id.example", "127.0.0.2"
# `iss` of the tokens that the stand-in issues to the home region's users.
STAND_IN_ISSUER = f"https://{STAND_IN_HOST}/for/eu"
# The failover proxy, after `start_proxy`.
PROXY = "http://127.0.0.1:8480"
# The Debian packages that `start_proxy` needs.
PROXY_PACKAGES = ["nginx", "dnsmasq-base"]
# A command exits with this code if the node cannot do it now, for example because it does not lead yet.
UNAVAILABLE = 2

STAND_IN = f"""[region]
name         = "us"
jurisdiction = "US"
issuer       = "https://{STAND_IN_HOST}"

[listen]
public     = "{STAND_IN_ADDRESS}:443"
operations = "{STAND_IN_ADDRESS}:9090"
peer       = "{STAND_IN_ADDRESS}:8445"
tls        = {{{{ certificate = "tls.pem", private_key = "tls.key" }}}}

[keys]
provider = "software"
software = {{{{ file = "keys.sealed", passphrase_file = "passphrase" }}}}

[store]
url = "sqlite:region.db"

[[upstream]]
name        = "global"
audience    = ["https://exequatur.example"]
home_region = {{{{ from = "/region", values = ["us"] }}}}
{{upstream}}
"""
NGINX = """daemon off;
pid nginx.pid;
error_log nginx-error.log;
events {}
http { include exequatur.conf; }
"""


class Federation:
    """`home` is a `Region` with these `tables`, whose users log in at `provider`. The stand-in has all votes, so it can
    take over without a third region. Call `network.prepare` first.
    """

    def __init__(self, directory, program, **tables):
        self.directory, self.program = directory, program
        self.provider = Imitation()
        users = 'home_region = { from = "/region", values = ["eu"], missing = "here" }'
        upstream = f"{self.provider.upstream}\n{users}"
        self.home = Region(directory, program, upstream=upstream, listen='peer = "127.0.0.1:8445"', **tables)
        self.home.provider = self.provider
        self.abroad = directory / "us"
        self.abroad.mkdir()
        (self.abroad / "region.toml").write_text(STAND_IN.format(upstream=self.provider.upstream))
        network.certify(self.abroad, directory, [STAND_IN_HOST])
        with open("/etc/hosts", "a") as hosts:
            print(STAND_IN_ADDRESS, STAND_IN_HOST, file=hosts)

    def start(self):
        """Follows federation-setup.md, and returns when the stand-in is ready."""
        home, abroad = self.directory, self.abroad
        self.home.run("init")
        self.home.start()
        invite = abroad / "us.invite"
        terms = ["--jurisdiction", "US", "--issuer", f"https://{STAND_IN_HOST}", "--users", "us"]
        self.ask(home, "region", "invite", "us", *terms, "--to", invite)
        request = self.ask(abroad, "init", "--invite", invite)["request"]
        process = self.stand_in_process = spawn(abroad, *self.home.command("run"))
        self.ask(home, "approve", "us", "--fingerprint", request["fingerprint"], "--yes")
        wait_for("the stand-in", lambda: answers(f"http://{STAND_IN_ADDRESS}:9090/readyz") == 200, process)
        self.ask(home, "region", "move-votes", "--to", "us")
        self.home.write(region='stand_ins = { us = "US" }')
        self.ask(home, "apply", "--yes", "--allow-irreversible")
        wait_for("the proposal of a stand-in", lambda: self.ask(abroad, "approve")["agreements"], pause=0.5)
        self.ask(abroad, "approve", "eu", "--yes")
        self.wait_until_ready()
        # The home region can apply the federation document later. Until then, its exports lack the stand-in.
        export = ["config", "export", "nginx", "--resolver", "127.0.0.53"]
        wait_for("the stand-in in the home region's exports", lambda: self.ask(home, *export)["stand_ins"], pause=0.5)

    def wait_until_ready(self):
        def is_ready_to_serve():
            return self.ask(self.abroad, "status")["failover"]["eu"]["kind"] == "would_be_served"

        wait_for("a stand-in that is ready", is_ready_to_serve, pause=0.5)

    def ask(self, directory, *words):
        """Runs a command in a region, again while the node cannot do it, and returns its result."""

        def attempt():
            command = self.home.command(*words, "--output", "json")
            done = subprocess.run(command, cwd=directory, stdin=subprocess.DEVNULL, capture_output=True, text=True)
            print(done.stderr, end="")
            return done.returncode != UNAVAILABLE and done

        name = f"`exequatur {' '.join(words[:2])}`"
        done = wait_for(f"a node that can do {name}", attempt, pause=0.5)
        require(done.returncode in (0, DEGRADED), f"{name} succeeds", tail(done.stderr + done.stdout))
        return json.loads(done.stdout)

    def evacuate(self):
        """Returns when the stand-in serves. If the home region runs, it answers 503 `region_out_of_service`."""
        self.wait_until_ready()
        self.ask(self.abroad, "region", "evacuate", "eu")
        wait_for("a stand-in that serves", lambda: answers(f"{STAND_IN_ISSUER}/in-service") == 204)
        if self.home.process:
            wait_for("a home region that is out of service", lambda: answers(f"{ISSUER}/in-service") == 503)

    def kill_home(self):
        """Kills the home region's node, if it runs."""
        if self.home.process:
            self.home.process.kill()
            self.home.process.wait()
            self.home.process = None

    def lose_home(self):
        """Kills the home region's node, and returns when the stand-in serves."""
        self.kill_home()
        self.evacuate()

    def bring_back(self):
        """Starts the home region's node if it was lost, and returns when the region serves again."""
        if not self.home.process:
            self.home.process = spawn(self.directory, *self.home.command("run"))
            wait_for("the home region", lambda: answers(f"{ISSUER}/in-service"), self.home.process)
        self.ask(self.abroad, "region", "return", "eu")
        wait_for("the return", lambda: is_ready() and answers(f"{ISSUER}/in-service") == 204)
        wait_for("the end of the stand-in's service", lambda: answers(f"{STAND_IN_ISSUER}/in-service") != 204)

    def token(self, issuer, resource=RESOURCE, scope="orders:read", client=CLIENT, **claims):
        """Returns a token of a new user from `issuer`, which may also be `PROXY`."""
        subject = {"subject_token": self.provider.mint(scope=scope, **claims)}
        form = subject | {"subject_token_type": TOKEN_TYPE + "access_token", "resource": resource, "scope": scope}

        def attempt():
            data = form | {"grant_type": TOKEN_EXCHANGE}
            answer = requests.post(f"{issuer}/token", data=data, auth=(client, SECRET), timeout=30)
            require(answer.status_code in (200, 503), f"{issuer} exchanges the token", answer.text)
            return answer.json().get("access_token")

        return wait_for(f"a token of {issuer}", attempt, pause=0.5)

    def start_proxy(self):
        """Starts the failover proxy at `PROXY`. The component needs `PROXY_PACKAGES`."""
        directory = self.directory / "proxy"
        directory.mkdir()
        # nginx does not read /etc/hosts, so dnsmasq answers from that file.
        listen = ["--listen-address=127.0.0.53", "--bind-interfaces"]
        spawn(directory, "dnsmasq", "--no-daemon", "--no-resolv", "--local=/example/", *listen)
        options = ["--send-secrets-to-stand-in", "--resolver", "127.0.0.53"]
        self.home.run("config", "export", "nginx", *options, "--write", directory / "exequatur.conf")
        (directory / "nginx.conf").write_text(NGINX)
        process = spawn(directory, "nginx", "-p", directory, "-c", directory / "nginx.conf")
        wait_for("the failover proxy", lambda: answers(PROXY), process)
        self.token(PROXY)


class Federated(Component):
    """Software beside a region that has a stand-in. Each trial leaves the home region in service."""

    def start_regions(self, tables, tables_abroad="", resource=""):
        """Starts both regions, with further tables in their files. `issuer` is then that of the region that serves.

        `resource` are further lines of the service's `[[resource]]`.
        """
        resource = f'scopes = ["orders:read", "orders:write"]\n{resource}'
        self.federation = Federation(self.directory, self.program, resource=resource, more=tables)
        with (self.federation.abroad / "region.toml").open("a") as file:
            file.write(tables_abroad)
        self.federation.start()
        self.region, self.issuer = self.federation.home, ISSUER

    def token(self, **options):
        """Returns a token of a new user, from the region that serves."""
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
