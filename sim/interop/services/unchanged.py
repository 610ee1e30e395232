"""A small company gets Exequatur by node/docs/services/unchanged.md and the pages after it, and changes no source file.

The trials build on each other, in the order of the pages.
"""

import collections
import itertools
import os
import re
import shutil
import threading

import chromium
from component import PACKAGES, Component
from machines import Reader
from maven_service import maven
from process import Failed, require, run, wait_for
from providers.keycloak import INSTALL
from small_company import ANU, EVA, JOB, KEYCLOAK, KEYCLOAK_JAVA, LEAVER, ORIGIN, PEOPLE, PORTS, PROVIDER, SOURCES, URI
from small_company import VISITOR, Company, call, readable, start_keycloak

FIRST, MOVE = "services/unchanged.md", "services/move-a-service.md"
MORE, BORDER, FAILOVER = (f"services/unchanged-{name}.md" for name in ("regions", "border", "failover"))
COMMANDS_MAX, LINES_MAX = 6, 22
# In the order of their moves: `orders` calls `invoices`.
SERVICES = ["invoices", "accounts", "orders"]
# The regions that have users and services, with their jurisdictions.
REGIONS = {"eu": "EU", "us": "US", "ap": "IN"}
USERS = [EVA, URI, ANU]
# The pages give each second instance the port of the first one, plus this.
SECOND = 100
VERSION = r"\d+\.\d+\.\d+"


def issuer(region):
    return f"https://{region}.id.example:8443"


def in_place_of(example, region):
    """Returns the words with which a step of the page for one region applies to another, and the other way round."""
    pairs = [(example, region), (REGIONS[example], REGIONS[region])]
    return dict(pairs) | {second: first for first, second in pairs}


def body_of(answer):
    require(answer.status_code == 200, f"{answer.url} answers", f"{answer.status_code}: {answer.text[:300]}")
    return answer.json()


def eventually(check):
    """Repeats a check while a change spreads. The error is that of the last attempt."""
    failures = []

    def passes():
        try:
            check()
        except Failed as failure:
            failures.append(failure)
            return False
        return True

    try:
        wait_for("the expected answer", passes, pause=1)
    except Failed as timeout:
        raise (failures or [timeout])[-1] from None


def require_refusal(answer, status, error):
    """Requires a refusal by the gateway that a browser's script can read."""
    is_refused = answer.status_code == status and f'"error_id":"{error}"' in answer.text
    require(is_refused, f"{answer.url} answers {status} `{error}`", f"{answer.status_code}: {answer.text[:300]}")
    require(answer.headers.get("Access-Control-Allow-Origin") == ORIGIN, "the refusal has CORS headers", answer.headers)


class Load:
    """Clients that call the services in turn, and repeat no request."""

    def __init__(self, accounts):
        self.accounts, self.failures, self.answers = accounts, [], collections.Counter()
        self.stopped = threading.Event()
        self.threads = [threading.Thread(target=self.work, args=[user], daemon=True) for user in [*USERS, JOB]]

    def __enter__(self):
        for thread in self.threads:
            thread.start()
        return self

    def __exit__(self, *_):
        self.stopped.set()
        for thread in self.threads:
            thread.join()
        print(f"load: {self.answers.total()} answers, {len(self.failures)} failures", flush=True)

    def work(self, user):
        for service in itertools.takewhile(lambda _: not self.stopped.wait(0.05), itertools.cycle(SERVICES)):
            try:
                body = body_of(call(user, service))
                require(service != "accounts" or body["account"] == self.accounts[user], "the account stays", body)
                self.answers[user, service, body["iss"]] += 1
            except Exception as error:
                self.failures.append(str(error))

    def go_on(self, service, expected):
        """Waits until the instance with this issuer has given each client further answers."""
        wanted = {key: self.answers[key] + 3 for key in ((user, service, expected) for user in [*USERS, JOB])}

        def has_answered():
            return all(self.answers[key] >= count for key, count in wanted.items())

        wait_for(f"`{service}` with the issuer {expected}", lambda: self.failures or has_answered())
        self.require_no_failure()

    def require_no_failure(self):
        require(not self.failures, "no request fails", f"{len(self.failures)}, first {self.failures[:1]}")


class Unchanged(Component):
    title = "A company that keeps its code"
    debian = [*chromium.PACKAGES, "curl", "default-jdk-headless", "haproxy", "jq", "maven", "nginx", "procps"]
    pypi = ["PyJWT[crypto]==2.15.1"]
    npm = ["jose@6.3.1", "keycloak-js@26.2.1"]
    conda = ["oauth2-proxy==7.15.1"]

    def install(self):
        super().install()
        run(INSTALL, PROVIDER)
        run(PROVIDER / "keycloak/bin/kc.sh", "build", "--db=dev-file", env=os.environ | KEYCLOAK_JAVA)
        shutil.copytree(SOURCES / "orders", PACKAGES / "orders")
        maven(PACKAGES / "orders", "package")

    @classmethod
    def recipe(cls):
        sources = sorted(file for file in (SOURCES / "orders").rglob("*") if file.is_file())
        return super().recipe() + "".join(file.read_text() for file in [INSTALL, *sources])

    def version(self):
        texts = {
            "Keycloak": (PROVIDER / "keycloak/version.txt").read_text(),
            "nginx": run("/usr/sbin/nginx", "-v"),
            "oauth2-proxy": self.conda[0],
            "Spring Boot": (SOURCES / "orders/pom.xml").read_text().split("<parent>")[1],
            "PyJWT": self.pypi[0],
            "jose": self.npm[0],
        }
        return ", ".join(f"{name} {re.search(VERSION, text)[0]}" for name, text in texts.items())

    def start(self):
        start_keycloak(self.directory)
        self.start_company()

    def start_company(self):
        self.company = Company(self.directory, self.program)
        self.machines, self.reader = self.company.machines, Reader(self.company.machines)
        self.digests, self.first_instances = self.company.digests(), self.company.instances()
        # The number of each user's account, and the `sub` that each region's services have seen.
        self.accounts, self.pseudonyms = {}, {}

    def follow(self, page, *headings, words=None):
        for heading in headings:
            self.reader.follow(page, heading, words)

    def move(self, heading, service):
        port = PORTS[service]
        self.reader.follow(MOVE, heading, {"invoices": service, "8002": str(port), "8102": str(port + SECOND)})

    def require_answer(self, user, service, body, region):
        """Requires that the instance of a region has answered, and has recognised the user. Before Exequatur, there is
        no region.
        """
        what = f"the answer of `{service}` to a user of {user.region}"
        require(body.get("iss") == (issuer(region) if region else KEYCLOAK), f"{what} is from {region}", body)
        if service == "accounts":
            require(self.accounts.setdefault(user, body["account"]) == body["account"], f"{what} has the account", body)
        if service == "accounts" or not region:
            require(body["sub"] == user.id, f"{what} has Keycloak's id", body)
        else:
            is_stable = self.pseudonyms.setdefault((user, region), body["sub"]) == body["sub"]
            is_own = [*self.pseudonyms.values()].count(body["sub"]) == 1
            require(body["sub"] != user.id and is_stable and is_own, f"{what} has the user's pseudonym", body)
        if region in (None, user.region):
            application = "portal" if service == "portal" else user.form["client_id"]
            require(body["azp"] == application, f"{what} names the application", body)
        if service in ("orders", "portal"):
            require(body["invoices"]["sub"] == body["sub"], f"{what} has that of `invoices` for the same token", body)

    def require_services(self, user, region, edge="eu"):
        for service in SERVICES:
            self.require_answer(user, service, body_of(call(user, service, edge)), region)

    def require_reports(self, user, edge):
        self.require_answer(user, "reports", body_of(call(user, "reports", edge)), "us")

    def require_applications(self, user, region):
        """Logs a user in with the browser, and opens both applications."""
        for service, answer in self.company.log_in(user).items():
            require(answer["status"] == 200, f"the single-page application reads `{service}`", answer)
            self.require_answer(user, service, answer["body"], region)
        self.require_answer(user, "portal", self.company.open_portal(), region)

    def require_role_checks(self):
        for service in SERVICES:
            answer = call(VISITOR, service)
            is_own = answer.status_code == 403 and "error_id" not in answer.text
            require(is_own, f"`{service}` itself refuses a user without the role", (answer.status_code, answer.text))

    def try_without_exequatur(self):
        """Before Exequatur: a login in the browser, both applications, and the services' checks of realm roles."""
        for user in [*USERS, LEAVER, JOB]:
            self.require_services(user, None)
        require(len(set(self.accounts.values())) == len(self.accounts), "each user has an account", self.accounts)
        self.require_role_checks()
        self.require_applications(EVA, None)

    def try_first_region(self):
        """[The first region](../services/unchanged.md) takes at most 6 commands and 22 lines by hand, with the moves of all
        services. No request to the API fails, and the browser stays logged in."""
        self.machines["eu"].path("token.txt").write_text(EVA.token())
        self.reader.follow(MOVE, "Prepare nginx")
        with Load(self.accounts) as load:
            self.follow(FIRST, "1.", "2.")
            self.move("1.", "invoices")
            for service in SERVICES:
                self.machines["eu"].path("token.txt").write_text(EVA.token())
                self.move("2.", service)
                load.go_on(service, KEYCLOAK)
                self.move("3.", service)
                load.go_on(service, issuer("eu"))
            self.follow(FIRST, "An application behind oauth2-proxy")
        load.require_no_failure()
        self.require_answer(EVA, "portal", self.company.open_portal(), "eu")
        commands, lines = self.reader.effort["commands"], self.reader.effort["lines"]
        require(commands <= COMMANDS_MAX and lines <= LINES_MAX, "the effort is within its limits", self.reader.effort)
        return f"works with {commands} commands and {lines} lines"

    def try_way_back(self):
        """The three services [move back](../services/move-a-service.md) and over again under load, without a failed request."""
        # The wrong order shows that the load notices a failure: `orders` passes on a token that `invoices` refuses.
        self.move("Go back", "invoices")
        with Load(self.accounts) as load:
            wait_for("a request that fails after a move in the wrong order", lambda: load.failures)
        self.move("3.", "invoices")
        with Load(self.accounts) as load:
            for service in reversed(SERVICES):
                self.move("Go back", service)
                load.go_on(service, KEYCLOAK)
            for service in SERVICES:
                self.move("3.", service)
                self.move("4.", service)
                load.go_on(service, issuer("eu"))
        load.require_no_failure()

    def try_one_region(self):
        """Both applications and all role checks work as before. Users and a service account keep their accounts, and a
        token is passed on."""
        for user in [*USERS, LEAVER, JOB]:
            self.require_services(user, "eu")
        self.require_role_checks()
        self.require_applications(EVA, "eu")

    def join(self, region, jurisdiction, approvers):
        self.follow(MORE, "2. Join a region", words={"us": region, "US": jurisdiction})
        for approver in approvers:
            self.follow(MORE, "3. Approve a later region", words={"us": approver, "ap": region})

    def export_gateways(self):
        for region in REGIONS:
            self.follow(MORE, "6. Export the gateways again", words={"eu": region})

    def try_three_regions(self):
        """Users of three regions reach their own region's services at each of three gateways, also from the browser."""
        self.follow(MORE, "1. Prepare the first region")
        for region, approvers in [("us", []), ("ap", ["us"])]:
            self.join(region, REGIONS[region], approvers)
            shutil.copy(self.machines["eu"].path("accounts.db"), self.machines[region].directory)
            self.follow(MORE, "4. Start its services", words={"us": region})
        eventually(lambda: self.require_services(URI, "us", "us"))
        # No region has permitted forwarding yet.
        require_refusal(call(EVA, "invoices", "us"), 403, "home_region_elsewhere")
        for region in REGIONS:
            self.follow(MORE, "5. Permit forwarding", words=in_place_of("eu", region))
        self.export_gateways()
        for user, edge in itertools.product(USERS, REGIONS):
            eventually(lambda: self.require_services(user, user.region, edge))
        self.require_applications(URI, "us")

    def try_border(self):
        """Through a border, a service in one region answers the users of all three at each gateway."""
        self.follow(BORDER, "1. Offer the service")
        self.follow(BORDER, "2. Open the border")
        self.follow(BORDER, "2. Open the border", words={"eu": "ap", "gateway": "ap-gateway"})
        self.export_gateways()
        self.follow(BORDER, "3. Pass the path on")
        for user, edge in itertools.product(USERS, REGIONS):
            eventually(lambda: self.require_reports(user, edge))
        answer = call(VISITOR, "reports")
        require(answer.json() == {"error": "no reader"}, "`reports` refuses a guest without the role", answer.text)

    def try_failover(self):
        """In a failover to a fourth region, users reach their own region's services with the same `sub`. The lost
        region's border answers 503 until its return."""
        self.join("west", "EU", ["us", "ap"])
        self.follow(FAILOVER, "1. Name the stand-in", "2. Lose the region")
        try:
            for user, edge in [(JOB, "eu"), *itertools.product(USERS, REGIONS)]:
                eventually(lambda: self.require_services(user, user.region, edge))
            self.require_applications(EVA, "eu")
            for edge in REGIONS:
                require_refusal(call(EVA, "reports", edge), 503, "home_region_needed")
            self.require_reports(ANU, "ap")
        finally:
            self.follow(FAILOVER, "3. Bring it back")
        eventually(lambda: self.require_reports(EVA, "eu"))
        self.require_services(EVA, "eu")

    def try_revocation(self):
        """A block ends a user's access at each gateway and across the border. The application can read the refusal."""
        self.require_services(LEAVER, "eu")
        self.require_reports(LEAVER, "eu")
        self.machines["eu"].path("user.id").write_text(LEAVER.id)
        self.follow(FIRST, "Block a user")
        for service, edge in itertools.product([*SERVICES, "reports"], REGIONS):
            require_refusal(call(LEAVER, service, edge), 403, "subject_blocked")
        for answer in self.company.log_in(LEAVER).values():
            is_readable = answer["status"] == 403 and {"error_id", "request_id"} <= set(answer["body"] or ())
            require(is_readable, "the single-page application reads the refusal", answer)
        self.require_services(EVA, "eu")
        self.require_reports(EVA, "eu")

    def try_withdrawn_border(self):
        """A border that either side withdraws ends access through it, and nothing else."""
        for user in (EVA, ANU):
            self.require_reports(user, user.region)
        self.follow(BORDER, "Withdraw a border")
        for edge in REGIONS:
            require_refusal(call(EVA, "reports", edge), 403, "border_suspended")
        self.require_reports(ANU, "ap")
        self.follow(BORDER, "Withdraw an approval")
        for edge in REGIONS:
            eventually(lambda: require_refusal(call(ANU, "reports", edge), 403, "border_not_allowed"))
        self.require_reports(URI, "eu")
        for user in USERS:
            self.require_services(user, user.region)

    def try_planted_data(self):
        """Users' names, e-mail and postal addresses, Keycloak's tokens and oauth2-proxy's cookies reach no service that
        has moved. Keycloak's ids reach only the service that stores accounts."""
        planted = [text for user in PEOPLE for text in user.planted] + ["mail.example", KEYCLOAK, "_oauth2_proxy"]
        ids = [user.id for user in PEOPLE]

        def found_in(machine, name, port):
            requests = self.company.requests_of(machine, name, port)
            require(requests, f"`{name}` in {machine} has logged requests")
            text = readable("\n".join(requests))
            return {each for each in planted + ids if each.lower() in text}

        before = set().union(*(found_in("eu", name, PORTS[name]) for name in [*SERVICES, "portal"]))
        missed = {*planted, *ids} - before
        require(not missed, "the search finds everything at the first instances", f"no {missed}")
        # No user of `ap` has opened the portal.
        moved = [*itertools.product(REGIONS, SERVICES), ("eu", "portal"), ("us", "portal"), ("us", "reports")]
        for machine, name in moved:
            found = found_in(machine, name, PORTS[name] + SECOND) - set(ids if name == "accounts" else [])
            require(not found, f"nothing that was planted reaches `{name}` in {machine}", found)

    def try_sources(self):
        """No file of an application or a service has changed. Services differ only in issuer, JWKS URL and port."""
        require(self.company.digests() == self.digests, "all files have their first digests")
        compared = [(key, now) for key, now in self.company.instances().items() if key[1] != "reports"]
        require(len(compared) == len(REGIONS) * len(self.first_instances), "all instances run", len(compared))
        for (machine, name), now in compared:
            first = self.first_instances["eu", name]
            # A shell sets `PWD` to the directory of its machine.
            changed = {key for key in first | now if first.get(key) != now.get(key)} - {"PWD"}
            require(changed == {"ISSUER", "JWKS_URL", "PORT"}, f"`{name}` in {machine} has three new settings", changed)
