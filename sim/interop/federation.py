"""Two regions: the one behind the balancer at https://eu.id.example, and its stand-in at https://us.id.example."""

import contextlib
import json
import subprocess

import requests

import network
from component import Component
from imitation import Imitation
from process import answers, require, spawn, tail, wait_for
from region import CLIENT, DEGRADED, ISSUER, RESOURCE, SECRET, STAND_IN_ABROAD, TABLES, TOKEN_EXCHANGE, TOKEN_TYPE
from region import Region, decoded, is_ready

STAND_IN_HOST, STAND_IN_ADDRESS = "us.id.example", "127.0.0.2"
# Where the stand-in answers for the home region. Only the balancer and clients with certificates need it.
STAND_IN_URL = f"https://{STAND_IN_HOST}/for/eu"
# The home region's node. The balancer has the port of the issuer.
HOME_PORT = 8443
HOME_NODE = f"{ISSUER}:{HOME_PORT}"
# The Debian packages that `Federation.start` needs.
BALANCER_PACKAGES = ["haproxy"]
# Where the balancer says who gets its requests.
SERVING = "http://127.0.0.1:8405/serving"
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
{{keys}}

[store]
url = "sqlite:region.db"

[[provider]]
name        = "global"
audience    = ["https://exequatur.example"]
home_region = {{{{ from = "/region", values = ["us"] }}}}
{{provider_lines}}
"""


def is_of_stand_in(token):
    return "exq_home" in decoded(token)[1]


class Federation:
    """`home` is a `Region` with these `tables`, whose users log in at `provider`. The stand-in has all votes, so it can
    take over without a third region, and `keys_abroad` are the lines of its `[keys]`. Call `network.prepare` first.
    """

    def __init__(self, directory, program, keys_abroad=TABLES["keys"], **tables):
        self.directory, self.program = directory, program
        self.provider = Imitation()
        users = 'home_region = { from = "/region", values = ["eu"], missing = "here" }'
        provider_lines = f"{self.provider.provider_lines}\n{users}"
        listen = {"port": HOME_PORT, "listen": 'peer = "127.0.0.1:8445"'}
        self.home = Region(directory, program, provider_lines=provider_lines, **listen, **tables)
        self.home.provider = self.provider
        self.abroad = directory / "us"
        self.abroad.mkdir()
        (self.abroad / "region.toml").write_text(STAND_IN.format(provider_lines=self.provider.provider_lines, keys=keys_abroad))
        network.certify(self.abroad, directory, [STAND_IN_HOST])
        with open("/etc/hosts", "a") as hosts:
            print(STAND_IN_ADDRESS, STAND_IN_HOST, file=hosts)

    def start(self):
        """Follows operate/add-a-region.md, stand-in.md and balancer.md, and returns when the stand-in is ready."""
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
        self.home.write(region=STAND_IN_ABROAD)
        self.ask(home, "apply", "--yes", "--allow-irreversible")
        wait_for("the proposal of a stand-in", lambda: self.ask(abroad, "approve")["agreements"], pause=0.5)
        self.ask(abroad, "approve", "eu", "--yes")
        self.wait_until_ready()
        self.start_balancer()

    def start_balancer(self):
        """Starts HAProxy with the exported file."""
        directory = self.directory / "balancer"
        directory.mkdir()
        certificate = directory / "eu.pem"
        certificate.write_text("".join((self.directory / name).read_text() for name in ("tls.pem", "tls.key")))
        export = ["config", "export", "haproxy", "--machine", "127.0.0.1", "--listen", "127.0.0.1:443", "--keep-user"]
        export += ["--certificate", certificate]
        # HAProxy's resolver does not read /etc/hosts.
        route = ["--route", f"us={STAND_IN_ADDRESS}:443"]

        def has_stand_in():
            return "us" in self.ask(self.directory, *export)["stand_ins"]

        # The home region can apply the federation document later. Until then, its exports lack the stand-in.
        wait_for("the stand-in in the home region's export", has_stand_in, pause=0.5)
        self.home.run(*export, *route, "--write", directory / "haproxy.cfg")
        self.balancer = spawn(directory, "/usr/sbin/haproxy", "-db", "-f", "haproxy.cfg")
        self.wait_for_balancer("home")

    def wait_for_balancer(self, serving):
        """Waits until the balancer sends requests to `home`, to `stand-in us`, or to `none`."""

        def has_switched():
            return requests.get(SERVING, timeout=5).text.strip() == serving

        wait_for(f"a balancer that chooses `{serving}`", has_switched, self.balancer)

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
        """Returns when the balancer has switched to the stand-in."""
        self.wait_until_ready()
        self.ask(self.abroad, "region", "evacuate", "eu")
        self.wait_for_balancer("stand-in us")

    def kill_home(self):
        """Kills the home region's node, if it runs, and returns when the balancer has noticed it."""
        if self.home.process:
            self.home.process.kill()
            self.home.process.wait()
            self.home.process = None
            wait_for("a balancer without a node", lambda: requests.get(SERVING, timeout=5).text.strip() != "home")

    def revive_home(self):
        """Starts the home region's node, if it was killed."""
        if not self.home.process:
            self.home.process = spawn(self.directory, *self.home.command("run"))
            wait_for("the home region", lambda: answers(f"{HOME_NODE}/in-service"), self.home.process)

    def lose_home(self):
        """Kills the home region's node, and returns when the balancer has switched to the stand-in."""
        self.kill_home()
        self.evacuate()

    def bring_back(self):
        """Starts the home region's node if it was lost, and returns when only that region serves."""
        self.revive_home()
        self.ask(self.abroad, "region", "return", "eu")
        wait_for("the return", is_ready)
        self.wait_for_balancer("home")
        wait_for("the end of the stand-in's service", lambda: answers(f"{STAND_IN_URL}/in-service") != 204)

    def token(self, resource=RESOURCE, scope="orders:read", client=CLIENT, **claims):
        """Returns a token of a new user, from the region that serves."""
        subject = {"subject_token": self.provider.mint(scope=scope, **claims)}
        form = subject | {"subject_token_type": TOKEN_TYPE + "access_token", "resource": resource, "scope": scope}

        def attempt():
            data = form | {"grant_type": TOKEN_EXCHANGE}
            answer = requests.post(f"{ISSUER}/token", data=data, auth=(client, SECRET), timeout=30)
            require(answer.status_code in (200, 503), "the region exchanges the token", answer.text)
            return answer.json().get("access_token")

        return wait_for("a token", attempt, pause=0.5)


class Federated(Component):
    """Software beside a region that has a stand-in. Each trial leaves the home region in service."""

    debian = BALANCER_PACKAGES

    def start_regions(self, tables, tables_abroad="", resource="", **options):
        """Starts both regions and the balancer, with further tables in the regions' files.

        `resource` are further lines of the service's `[[resource]]`, and `options` are for `Federation`.
        """
        resource = f'scopes = ["orders:read", "orders:write"]\n{resource}'
        self.federation = Federation(self.directory, self.program, resource=resource, more=tables, **options)
        with (self.federation.abroad / "region.toml").open("a") as file:
            file.write(tables_abroad)
        self.federation.start()
        self.region = self.federation.home

    def token(self, **options):
        """Returns a token of a new user, from the region that serves."""
        return self.federation.token(**options)

    @contextlib.contextmanager
    def outage(self):
        """Kills the home region's node. Until its return, tokens are those of the stand-in."""
        self.federation.lose_home()
        try:
            require(is_of_stand_in(self.token()), "the stand-in issues the tokens")
            yield
        finally:
            self.federation.bring_back()

    @contextlib.contextmanager
    def unserved(self):
        """Kills the home region's node, and evacuates nothing. So no region serves."""
        self.federation.kill_home()
        try:
            yield
        finally:
            self.federation.revive_home()
            self.federation.wait_for_balancer("home")
