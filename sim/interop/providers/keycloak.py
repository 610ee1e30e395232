"""Keycloak, set up by the commands of node/docs/providers/keycloak.md."""

import contextlib
import http.server
import json
import os
import re
import subprocess
import threading
import time

import requests

from browser import CALLBACK
from component import PACKAGES, TOP, Component
from guide import Guide
from keycloak_realm import LIGHTWEIGHT, OFFLINE, SERVER, Login, Realm, grant, wait_until_after
from process import SECONDS_MAX, require, run, spawn, wait_for
from provider import PASSWORD
from region import RESOURCE, STAND_IN_ABROAD, TOKEN_EXCHANGE, TOKEN_TYPE

INSTALL = TOP / ".ci/keycloak.sh"
PAGES = ["providers/keycloak.md", "providers/keycloak-logouts.md", "reference/keycloak.md"]
TABLE = "What ends a regional token"
BACK_CHANNEL, EVENTS, USER_API = "back channel", "events", "user API"
# After these rows of the table, Keycloak itself still accepts the login.
KEPT_BY_KEYCLOAK = ["The user changes the password on another device", "An administrator resets the password"]
ACCESS_TOKEN = {"subject_token_type": TOKEN_TYPE + "access_token"}
WITH_SESSION = {"client_credentials.use_refresh_token": "true"}
EXCHANGING = {"standard.token.exchange.enabled": "true"}
# Further clients of Keycloak, with their attributes.
SERVICES = {"job": {}, "light-job": LIGHTWEIGHT, "daemon": WITH_SESSION, "light-daemon": WITH_SESSION | LIGHTWEIGHT}
EXCHANGERS = {"backend": EXCHANGING, "light-backend": EXCHANGING | LIGHTWEIGHT}


def shell_environment(directory, program, path):
    """Returns the variables of a shell that has `exequatur` and Keycloak's commands, besides those of `path`."""
    (directory / "exequatur").symlink_to(program)
    # The second compiler costs more than it saves in a short run. `kcadm.sh` keeps its login in `user.home`.
    options = f"-XX:TieredStopAtLevel=1 -Duser.home={directory}"
    java = {"JAVA_HOME": f"{PACKAGES}/java", "JAVA_OPTS_APPEND": options, "KC_OPTS": options}
    return java | {"PATH": f"{directory}:{PACKAGES}/keycloak/bin:{PACKAGES}/java/bin:{path}"}


class Shop:
    """The page's application, as a client of a region or of its stand-in."""

    def __init__(self, issuer, secret):
        self.issuer, self.secret = issuer, secret

    def post(self, endpoint, **form):
        deadline = time.monotonic() + SECONDS_MAX
        while True:
            answer = requests.post(f"{self.issuer}/{endpoint}", data=form, auth=("shop", self.secret), timeout=30)
            if answer.status_code != 503:
                return answer.json()
            require(time.monotonic() < deadline, "the region answers", answer.text)
            time.sleep(int(answer.headers["Retry-After"]))

    def ask(self, token):
        return self.post("token", grant_type=TOKEN_EXCHANGE, subject_token=token, resource=RESOURCE, **ACCESS_TOKEN)

    def exchange(self, token):
        regional = self.ask(token)
        require("access_token" in regional and self.is_active(regional), "the region issues an active token", regional)
        return regional

    def require_refusal(self, token, *errors):
        found = self.ask(token).get("error_id", "a token")
        require(found in errors, f"the region answers {' or '.join(errors)}", found)

    def refreshes(self, regional):
        answer = self.post("token", grant_type="refresh_token", refresh_token=regional["refresh_token"])
        require(answer.get("error_id") in (None, "refresh_token_unacceptable"), "the region judges the login", answer)
        regional["refresh_token"] = answer.get("refresh_token", regional["refresh_token"])
        return "access_token" in answer

    def is_active(self, regional):
        return self.post("introspect", token=regional["access_token"])["active"]

    def wait_for_end(self, regional):
        wait_for("the end of the regional token", lambda: not self.is_active(regional))


class Node:
    """The only node of a region, as its operator sees it. Each has a loopback address of its own."""

    def __init__(self, name, host, directory, program):
        self.name, self.host, self.directory, self.program = name, host, directory, program
        self.issuer, self.file = f"http://{host}:8443", directory / "region.toml"

    def run(self, *words):
        return run(self.program, *words, cwd=self.directory)

    def attempt(self, *words):
        return subprocess.run([self.program, *words], cwd=self.directory, capture_output=True, text=True)

    def run_when_able(self, *words):
        """Repeats a command that fails until the node has heard from other regions."""
        wait_for(f"the success of {words}", lambda: self.attempt(*words).returncode == 0, pause=1)

    def start(self):
        self.process = spawn(self.directory, self.program, "run")

    def wait_until_ready(self):
        wait_for(self.name, lambda: self.attempt("status", "--ready").returncode == 0, self.process, pause=1)

    def add(self, table, *lines):
        """Adds lines to a table of the region's file."""
        before, after = self.file.read_text().split(f"{table}\n", 1)
        self.file.write_text("\n".join([before + table, *lines, after]))

    def apply(self):
        self.run("apply", "--yes", "--allow-irreversible")

    @contextlib.contextmanager
    def restored(self):
        """Undoes the changes of the region's file afterwards."""
        text = self.file.read_text()
        try:
            yield
        finally:
            self.file.write_text(text)
            self.apply()

    def wait_for_warning(self, check, text="", present=True):
        def warns():
            return bool(re.search(rf"(?im)^warn.*\b{check}\b.*{re.escape(text)}", self.attempt("status").stdout))

        try:
            wait_for(f"{'a' if present else 'the end of the'} warning {text}", lambda: warns() == present, pause=1)
        finally:
            print(self.attempt("status").stdout)

    def user_api_requests(self, results):
        metrics = requests.get(f"http://{self.host}:9090/metrics", timeout=30).text
        return sum(map(int, re.findall(rf'exequatur_user_api_requests_total.*result="(?:{results})".* (\d+)', metrics)))


class Relay(http.server.BaseHTTPRequestHandler):
    """An application that has the client's logout URL, and passes on what it receives."""

    def do_POST(self):
        form = self.rfile.read(int(self.headers["Content-Length"]))
        headers = {"Content-Type": self.headers["Content-Type"]}
        self.send_response(requests.post(self.server.target, data=form, headers=headers, timeout=30).status_code)
        self.end_headers()


class Keycloak(Component):
    """The trials build on each other: first come the page's steps, and last the loss of its region."""

    title = "Keycloak"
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
        self.open_guide()
        self.guide.follow("1. Start Keycloak")
        self.follow_steps()

    def open_guide(self):
        os.environ["EXEQUATUR_OPERATOR"] = "interop"
        self.eu = self.new_node("eu", "127.0.0.1")
        variables = shell_environment(self.directory, self.program, os.environ["PATH"])
        self.guide = Guide(PAGES[0], self.eu.directory, **variables)
        self.guide.open(*PAGES)

    def follow_steps(self):
        for heading in [heading for heading in self.guide.sections if heading[0].isdigit()][1:]:
            self.guide.follow(heading)
        self.shop = Shop(self.eu.issuer, (self.eu.directory / "shop.curl").read_text().split(":")[1].strip())
        self.realm = Realm(self.guide.run('printf %s "$KC_CLI_PASSWORD"'))
        self.realm.admin("POST", "organizations", {"name": "acme-us", "alias": "acme-us"})
        for name, attributes in (SERVICES | EXCHANGERS).items():
            self.realm.add_client(name, attributes, [*EXCHANGERS, "exequatur-eu"])

    def new_node(self, name, host):
        (self.directory / name).mkdir()
        return Node(name, host, self.directory / name, self.program)

    def log_in(self, **request):
        """Returns a login of a new user, whom no earlier trial has logged out."""
        return Login(self.realm.add_user(), **request)

    def password_token(self, user, **form):
        return grant("shop", "password", username=user["username"], password=PASSWORD, **form)["access_token"]

    @contextlib.contextmanager
    def shop_with(self, attributes, **settings):
        """Changes Keycloak's client `shop` for a while."""
        before = self.realm.client("shop")
        self.realm.update_client("shop", attributes, **settings)
        try:
            yield
        finally:
            # Only an empty value removes an attribute.
            attributes = dict.fromkeys(attributes, "") | before["attributes"]
            self.realm.update_client("shop", attributes, **{name: before[name] for name in settings})

    @contextlib.contextmanager
    def only(self, channel, receiver="exequatur-eu"):
        """Stops what else Keycloak sends. The user API stays, because it has no effect before a refresh."""
        self.realm.set_stream(receiver, "enabled" if channel == EVENTS else "disabled")
        try:
            with self.shop_with({} if channel == BACK_CHANNEL else {"backchannel.logout.url": ""}):
                yield
        finally:
            self.realm.set_stream(receiver, "enabled")

    def wait_for_events(self, shop):
        """Keycloak sends events in order. So the region has all earlier ones when a new one has had its effect."""
        login = self.log_in()
        regional = shop.exchange(login.token)
        with self.shop_with({"backchannel.logout.url": ""}):
            login.log_out(post_logout_redirect_uri=CALLBACK)
        shop.wait_for_end(regional)

    def ends(self, shop, channel, row):
        """Returns whether the action of a row ends a regional token."""
        login = self.log_in(scope=OFFLINE if "offline" in row else "openid")
        regional = shop.exchange(login.token)
        wait_until_after(login.claims["iat"])
        # Keycloak sends logout tokens before it answers.
        self.realm.actions()[row](login)
        require(login.is_alive() == (row in KEPT_BY_KEYCLOAK), f"the action has its effect in Keycloak: {row}")
        if channel == EVENTS:
            self.wait_for_events(shop)
        if channel == USER_API:
            before = self.eu.user_api_requests("active|disabled|deleted")
            if not shop.refreshes(regional):
                shop.wait_for_end(regional)
            require(self.eu.user_api_requests("active|disabled|deleted") > before, f"the user API answers: {row}")
        if shop.is_active(regional):
            shop.exchange(login.token)
            return False
        shop.require_refusal(login.token, "login_revoked")
        require("refresh_token" not in regional or not shop.refreshes(regional), f"the refresh is refused: {row}")
        return True

    def require_column(self, shop, channel, receiver="exequatur-eu"):
        require(f"Keycloak {self.version()}," in self.guide.sections[TABLE], "the table names this version")
        with self.only(channel, receiver):
            found = {row: "yes" if self.ends(shop, channel, row) else "no" for row in self.realm.actions()}
        differences = found.items() ^ self.guide.column(TABLE, channel).items()
        require(not differences, f"the column {channel} is right", {row: found.get(row) for row, _ in differences})

    def require_no_service_is_a_person(self):
        for service in SERVICES:
            tokens = grant(service, "client_credentials")
            subject = ACCESS_TOKEN | {"subject_token": tokens["access_token"]}
            derived = [grant(client, TOKEN_EXCHANGE, **subject) for client in EXCHANGERS]
            if "refresh_token" in tokens:
                derived.append(grant(service, "refresh_token", refresh_token=tokens["refresh_token"]))
            for answer in [tokens, *derived]:
                self.shop.require_refusal(answer["access_token"], "service_not_allowed", "subject_ambiguous")

    def try_page(self):
        """The steps of [Connect Keycloak](../providers/keycloak.md), after which `status` has no warning about Keycloak."""
        self.eu.run("status")
        for check in ["logouts", "user_api"]:
            self.eu.wait_for_warning(check, present=False)

    def try_table(self):
        """Each cell of [what ends a regional token](keycloak.md#what-ends-a-regional-token)."""
        for channel in [BACK_CHANNEL, EVENTS, USER_API]:
            self.require_column(self.shop, channel)

    def try_relay(self):
        """A logout that the application passes on ends one session, and keeps another."""
        server = http.server.HTTPServer(("127.0.0.1", 0), Relay)
        server.target = f"{self.eu.issuer}/logout"
        threading.Thread(target=server.serve_forever, daemon=True).start()
        login = self.log_in()
        regional = self.shop.exchange(login.token)
        other = self.shop.exchange(Login(login.user).token)
        url = f"http://127.0.0.1:{server.server_port}"
        with self.only(BACK_CHANNEL), self.shop_with({"backchannel.logout.url": url}):
            login.log_out()
        self.shop.wait_for_end(regional)
        require(self.shop.is_active(other) and self.shop.refreshes(other), "the other session continues")

    def try_first_login(self):
        """A login that replaces a temporary password or sets up an OTP continues, and earlier logins end."""
        newcomer = self.realm.add_user()
        self.realm.reset_password(newcomer, temporary=True)
        self.realm.update_user(newcomer, requiredActions=["UPDATE_PASSWORD", "CONFIGURE_TOTP"])
        self.require_survival(Login(newcomer))
        for action in ["UPDATE_PASSWORD", "CONFIGURE_TOTP"]:
            earlier = self.log_in()
            regional = self.shop.exchange(earlier.token)
            wait_until_after(earlier.claims["iat"])
            self.realm.update_user(earlier.user, requiredActions=[action])
            self.require_survival(Login(earlier.user))
            self.shop.wait_for_end(regional)

    def require_survival(self, login):
        regional = self.shop.exchange(login.token)
        self.wait_for_events(self.shop)
        require(self.shop.is_active(regional) and self.shop.refreshes(regional), "the login with the change continues")
        self.shop.exchange(Login(login.user, login.device, prompt="none").token)

    def try_later_change(self):
        """A session that sets a password or an OTP later continues, and other sessions end."""
        for action in ["UPDATE_PASSWORD", "CONFIGURE_TOTP"]:
            other = self.log_in()
            regional = self.shop.exchange(other.token)
            login = Login(other.user)
            wait_until_after(login.claims["iat"])
            self.require_survival(Login(login.user, login.device, kc_action=action))
            self.shop.wait_for_end(regional)
        return "works with `max_auth_age` 0 in Keycloak's required actions"

    def try_stopped_stream(self):
        """`status` warns of a paused or disabled stream until it is enabled."""
        for status in ["paused", "disabled"]:
            self.realm.set_stream("exequatur-eu", status)
            try:
                self.eu.wait_for_warning("logouts", status)
            finally:
                self.realm.set_stream("exequatur-eu", "enabled")
            self.eu.wait_for_warning("logouts", status, present=False)

    def try_stream_audience(self):
        """`status` names the audience of refused events, until an event is accepted."""
        audience = "https://exequatur.example/events"
        with self.eu.restored():
            self.eu.file.write_text(self.eu.file.read_text().replace(audience, "https://other.example"))
            self.eu.apply()
            self.realm.reset_password(self.realm.add_user())
            self.eu.wait_for_warning("logouts", audience)
        self.wait_for_events(self.shop)
        self.eu.wait_for_warning("logouts", audience, present=False)

    def offline_login_after_logout(self):
        login = self.log_in()
        offline = Login(login.user, login.device, scope=OFFLINE)
        regional = self.shop.exchange(offline.token)
        login.log_out(post_logout_redirect_uri=CALLBACK)
        self.shop.wait_for_end(regional)
        self.wait_for_events(self.shop)
        wait_until_after(time.time())
        offline.renew()
        return offline

    def try_offline_access(self):
        """Offline access outlives a logout, unless the logout token or an administrator ends it."""
        offline = self.offline_login_after_logout()
        regional = self.shop.exchange(offline.token)
        require(self.shop.refreshes(regional), "the new login is refreshed")
        self.realm.actions()["An administrator ends an offline session"](offline)
        self.shop.wait_for_end(regional)
        with self.shop_with({"backchannel.logout.revoke.offline.tokens": "false"}):
            self.guide.follow("Offline access")
            self.shop.require_refusal(self.offline_login_after_logout().token, "login_revoked")

    def try_wrong_user_api(self):
        """A user API with a wrong URL logs nobody out, and `status` warns."""
        for path in ["globe/users", "global/user"]:
            with self.eu.restored():
                self.eu.add("[provider.user_api]", f'url = "{SERVER}/admin/realms/{path}/{{id}}"')
                self.eu.apply()
                regional = self.shop.exchange(self.log_in().token)
                require(self.shop.refreshes(regional) and self.shop.is_active(regional), "the login continues")
                self.eu.wait_for_warning("user_api")
            require(self.shop.refreshes(regional), "the login continues with the right URL")
            self.eu.wait_for_warning("user_api", present=False)

    def try_login_requirements(self):
        """A login by cookie at a resource with `acr = "1"`, and a password grant at one with `auth_age_max`."""
        with self.eu.restored():
            self.eu.add("[[provider]]", 'acr = { order = ["0", "1"] }')
            self.eu.add("[[resource]]", 'acr = "1"', 'auth_age_max = "1h"')
            self.eu.apply()
            login = self.log_in()
            self.shop.require_refusal(Login(login.user, login.device).token, "authentication_insufficient")
            self.shop.require_refusal(self.password_token(login.user), "authentication_insufficient")
            self.shop.exchange(Login(login.user, login.device, prompt="login").token)
        return "refused: log in with `prompt=login`"

    def try_introspection(self):
        """Introspection accepts a person's lightweight token and its logout, but no service and no ID token."""
        with self.eu.restored(), self.shop_with(LIGHTWEIGHT):
            self.guide.follow("Introspection")
            login = self.log_in()
            require("sub" not in login.claims, "the token is lightweight")
            regional = self.shop.exchange(login.token)
            with self.only(BACK_CHANNEL):
                login.log_out()
            self.shop.wait_for_end(regional)
            self.require_no_service_is_a_person()
            # With all audiences of an access token, only its type tells an ID token apart.
            shop = self.realm.client("shop")
            for mapper in shop["protocolMappers"]:
                mapper["config"]["id.token.claim"] = "true"
                self.realm.admin("PUT", f"clients/{shop['id']}/protocol-mappers/models/{mapper['id']}", mapper)
            self.shop.require_refusal(self.log_in().tokens["id_token"], "subject_token_kind")

    def try_lightweight(self):
        """Exchange of a person's lightweight token, and of tokens from Keycloak's own token exchange."""
        self.guide.follow("Lightweight access tokens")
        token = self.log_in(client="light-backend").token
        self.shop.exchange(token)
        for client in EXCHANGERS:
            self.shop.exchange(grant(client, TOKEN_EXCHANGE, subject_token=token, **ACCESS_TOKEN)["access_token"])
        return 'works with "Add to lightweight access token" in the mappers'

    def try_services(self):
        """A service account's token as a person's: plain, lightweight, exchanged, with a session, refreshed."""
        self.require_no_service_is_a_person()
        return "refused"

    def try_logout_settings(self):
        """`status` warns of a client outside `logout_audience`, and of a logout token without `sid`."""
        self.realm.add_client("unlisted", {}, [])
        self.shop.exchange(self.log_in(client="unlisted").token)
        self.eu.wait_for_warning("logouts", "unlisted")
        with self.shop_with({"backchannel.logout.session.required": "false"}):
            self.log_in().log_out()
        self.eu.wait_for_warning("logouts", "`sid`")

    def add_region(self, name, host, members):
        """Returns the node of a new region that has the organization `acme-NAME`."""
        node = self.new_node(name, host)
        invite = node.directory / "invite"
        terms = ["--jurisdiction", name.upper(), "--issuer", node.issuer, "--users", f"acme-{name}"]
        self.eu.run_when_able("region", "invite", name, *terms, "--to", invite)
        node.run("config", "new", "--invite", invite)
        node.add("[[provider]]", 'logout_audience = ["shop"]')
        made = node.attempt("init", "--invite", invite, "--output", "json")
        require(made.returncode == 0, "the region asks to join", made.stdout + made.stderr)
        node.start()
        fingerprint = json.loads(made.stdout)["request"]["fingerprint"]
        self.eu.run_when_able("approve", name, "--fingerprint", fingerprint, "--yes")
        for member in members:
            member.run_when_able("approve", name, "--yes")
        node.wait_until_ready()
        return node

    def try_three_regions(self):
        """Each cell of that table with three regions, where another region forwards the logout tokens."""
        self.eu.add("[listen]", f'peer = "{self.eu.host}:8445"')
        # The region is the last job that the page has started.
        self.guide.run("kill $!; wait $!")
        self.eu.start()
        self.eu.wait_until_ready()
        self.us = self.add_region("us", "127.0.0.2", [])
        self.ap = self.add_region("ap", "127.0.0.3", [self.us])
        others = ", ".join(f'{node.name} = "{node.issuer}/logout"' for node in [self.eu, self.us])
        self.ap.add("[[provider]]", f"forward_logouts = {{ {others} }}")
        self.ap.apply()
        self.realm.update_client("shop", {"backchannel.logout.url": f"{self.ap.issuer}/logout"})
        self.guide.run(f"cd {self.us.directory}")
        self.guide.follow("2. Receive events", [("exequatur-eu", "exequatur-us"), (self.eu.issuer, self.us.issuer)])
        self.try_table()

    def try_organizations(self):
        """A member of another region's organization, and a member of organizations in two regions."""
        self.shop.require_refusal(Login(self.realm.add_user(["acme-us"])).token, "home_region_elsewhere")
        user = self.realm.add_user(["acme-eu", "acme-us"])
        self.shop.require_refusal(self.password_token(user), "home_region_unknown")
        self.shop.require_refusal(self.password_token(user, scope="organization:*"), "home_region_unknown")
        self.shop.exchange(self.password_token(user, scope="organization:acme-eu"))
        return "refused, unless the request's scope selects the organization of this region"

    def try_stand_in(self):
        """Each row of that table at the stand-in, after the home region is lost and evacuated."""
        self.eu.add("[region]", STAND_IN_ABROAD)
        self.eu.apply()
        self.us.run_when_able("approve", "eu", "--yes")
        wait_for("the stand-in", lambda: "is ready to stand in" in self.us.attempt("status").stdout, pause=1)
        self.eu.process.kill()
        self.us.run_when_able("region", "evacuate", "eu")
        # A secret is valid at any address, so this trial can leave out the balancer.
        shop = Shop(f"{self.us.issuer}/for/eu", self.shop.secret)
        require("refresh_token" not in shop.exchange(self.log_in().token), "the stand-in keeps no login")
        for channel in [BACK_CHANNEL, EVENTS]:
            self.require_column(shop, channel, "exequatur-us")
        return "works for the back channel and for events; a stand-in issues no refresh tokens"
