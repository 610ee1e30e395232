"""Follows node/docs/services/existing-accounts.md while users send requests and sign up.

`make interop ARGS=accounts` does that with Keycloak. As a program, this file does it with an imitation of Keycloak, on
free ports and without a sandbox:

    migration.py PROGRAM DIRECTORY DATABASE_URL
"""

import collections
import os
import pathlib
import random
import re
import socket
import sys
import threading
import time
import uuid

import requests

from component import TOP
from guide import Guide
from imitation import Imitation
from process import SECONDS_MAX, require, wait_for
from region import RESOURCE, TOKEN_EXCHANGE, TOKEN_TYPE, decoded

PAGE = "services/existing-accounts.md"
GO_BACK = "\n### Go back from step "
# Accounts of users who have left. `subject map` needs three requests for them.
FORMER_USERS = 25_000
# What a token says about its user.
GLOBAL, ID, BOTH, PSEUDONYM = "the provider's token", "only the id", "both names", "only the pseudonym"
# A client sends no token that is about to expire.
MARGIN_SECONDS = 30


def environment(database_url):
    """Returns the variables of a shell in which the page finds its database and its Python packages."""
    path = f"{pathlib.Path(sys.executable).parent}:{os.environ['PATH']}"
    return {"DATABASE_URL": database_url, "PATH": path, "PYTHONPATH": str(TOP / "node/sdk/python")}


def lasts(token):
    return decoded(token)[1]["exp"] > time.time() + MARGIN_SECONDS


class User:
    """A user of the provider. `log_in` returns a global token."""

    def __init__(self, log_in):
        self.log_in, self.global_token = log_in, log_in()
        self.id = decoded(self.global_token)[1]["sub"]
        self.regional_tokens = []

    def kind_of(self, token):
        claims = decoded(token)[1]
        if claims["iss"] == decoded(self.global_token)[1]["iss"]:
            return GLOBAL
        return ID if claims["sub"] == self.id else BOTH if "provider_sub" in claims else PSEUDONYM


class Traffic:
    """The service's clients. They count requests that fail, and answers with an account that is not the user's."""

    def __init__(self, new_user, region, service, secret):
        self.new_user, self.region, self.service, self.secret = new_user, region, service, secret
        # The share of requests with a regional token.
        self.regional_share = 0
        self.active, self.accounts, self.owners = [], {}, {}
        self.failures, self.wrong_accounts, self.counts = [], 0, collections.Counter()
        self.lock, self.stopped = threading.Lock(), threading.Event()
        work = [(self.visit, 0.05), (self.visit, 0.05), (self.sign_up, 0.5)]
        self.threads = [threading.Thread(target=self.repeat, args=each, daemon=True) for each in work]

    def count(self, what):
        with self.lock:
            self.counts[what] += 1

    def send(self, method, url, **options):
        """Returns the JSON of an answer. Only a request that is answered 503 with `Retry-After` is repeated."""
        deadline = time.monotonic() + SECONDS_MAX
        while True:
            answer = requests.request(method, url, timeout=SECONDS_MAX, **options)
            if answer.status_code != 503 or "Retry-After" not in answer.headers or time.monotonic() > deadline:
                require(answer.ok, f"{url} answers", f"{answer.status_code}: {answer.text[:200]}")
                return answer.json()
            self.count("repeated after 503")
            time.sleep(int(answer.headers["Retry-After"]))

    def global_token(self, user):
        if not lasts(user.global_token):
            user.global_token = user.log_in()
        return user.global_token

    def exchange(self, user):
        subject = {"subject_token": self.global_token(user), "subject_token_type": TOKEN_TYPE + "access_token"}
        form = subject | {"grant_type": TOKEN_EXCHANGE, "resource": RESOURCE}
        return self.send("POST", f"{self.region}/token", data=form, auth=("shop", self.secret))["access_token"]

    def token(self, user):
        """Returns the token of one of the user's devices, so that old and new kinds of tokens alternate."""
        if random.random() >= self.regional_share:
            return self.global_token(user)
        tokens = [token for token in user.regional_tokens if lasts(token)]
        if not tokens or random.random() < 0.3:
            tokens.append(self.exchange(user))
        user.regional_tokens = tokens
        return random.choice(tokens)

    def request(self, user, token):
        account = self.send("GET", self.service, headers={"Authorization": f"Bearer {token}"})["account"]
        with self.lock:
            is_same = self.accounts.setdefault(user, account) == account
            is_own = self.owners.setdefault(account, user) is user
            self.wrong_accounts += not (is_same and is_own)
            self.counts[user.kind_of(token)] += 1

    def visit(self):
        user = random.choice(self.active)
        self.request(user, self.token(user))

    def sign_up(self):
        """Adds a user. Every second one does not return before the end, so only `subject map` keeps that account."""
        user = User(self.new_user())
        self.request(user, self.token(user))
        if len(self.active) < 2 or len(self.accounts) % 2:
            self.active.append(user)

    def repeat(self, action, pause):
        while not self.stopped.wait(pause):
            try:
                action()
            except Exception as error:
                self.failures.append(str(error))
            self.count(action.__name__)

    def start(self):
        self.sign_up()
        for thread in self.threads:
            thread.start()

    def stop(self):
        self.stopped.set()
        for thread in self.threads:
            if thread.is_alive():
                thread.join()

    def require_no_harm(self, when):
        found = f"{len(self.failures)} failures, {self.wrong_accounts} wrong accounts {self.failures[:3]}"
        require(not self.failures and not self.wrong_accounts, f"every request reaches its account {when}", found)

    def go_on(self, when, *kinds):
        """Waits for further requests and sign-ups, and for answers to these kinds of tokens."""
        with self.lock:
            wanted = self.counts + collections.Counter({"visit": 20, "sign_up": 3} | dict.fromkeys(kinds, 3))
        awaited = ["visit", "sign_up", *kinds]
        wait_for(f"traffic {when}", lambda: self.failures or all(self.counts[key] >= wanted[key] for key in awaited))
        self.require_no_harm(when)


class Migration:
    """The page, in the shell of a `Guide` that has followed steps 1 to 4 of providers/keycloak.md.

    `new_user` adds a user at the provider, and returns a function that logs that user in. `replacements` are pairs of
    an address on the page and the real one.
    """

    def __init__(self, guide, directory, new_user, replacements=()):
        self.guide, self.directory, self.replacements = guide, directory, replacements
        text = self.replaced((TOP / "node/docs" / PAGE).read_text(encoding="utf-8"))
        for code, name in re.findall(r"^```python\n(# (\S+)\n.*?)^```", text, re.MULTILINE | re.DOTALL):
            (directory / name).write_text(code)
        # A step is known by its number.
        guide.sections = {}
        for heading, body in (section.split("\n", 1) for section in text.split("\n## ")[1:]):
            name = heading.split(".")[0]
            guide.sections[name], _, guide.sections[f"back from {name}"] = body.partition(GO_BACK)
        steps = [name for name in guide.sections if name.isdigit()]
        require(steps == list("1234567"), "the test knows all steps of the page", steps)
        secret = (directory / "shop.curl").read_text().split(":")[1].strip()
        addresses = map(self.replaced, ["http://127.0.0.1:8443", "http://127.0.0.1:8000/account"])
        self.traffic = Traffic(new_user, *addresses, secret)

    def replaced(self, text):
        for replacement in self.replacements:
            text = text.replace(*replacement)
        return text

    def sql(self, statement):
        return self.guide.run(f'sql -c "{statement}"').strip()

    def follow(self, name, *kinds):
        self.guide.follow(name)
        self.traffic.go_on(f"after `{name}`", *kinds)

    def try_out(self, step, kinds, kinds_before):
        """Follows a step, and goes back."""
        self.follow(step, *kinds)
        self.follow(f"back from {step}", *kinds_before)

    def run(self):
        try:
            self.follow_steps()
        finally:
            self.traffic.stop()
            print(dict(self.traffic.counts), flush=True)
        self.require_all_accounts()

    def follow_steps(self):
        traffic = self.traffic
        self.guide.follow("The example")
        self.sql(f"INSERT INTO accounts (keycloak_id) SELECT gen_random_uuid() FROM generate_series(1, {FORMER_USERS})")
        traffic.start()
        traffic.go_on("before the first step", GLOBAL)

        self.try_out("1", [GLOBAL], [GLOBAL])
        self.follow("1", GLOBAL)
        traffic.regional_share = 0.5
        traffic.go_on("while clients change", GLOBAL, ID)
        traffic.regional_share = 1
        traffic.go_on("after clients have changed", ID)
        self.try_out("2", [ID], [ID])
        self.follow("2", ID)
        self.try_out("3", [ID], [ID])
        self.follow("3", ID)

        self.try_out("4", [BOTH], [ID])
        # This user signs up after the switch, with a token from before it.
        late = User(traffic.new_user())
        old_token = traffic.exchange(late)
        require(late.kind_of(old_token) == ID, "the way back from step 4 has its effect")
        self.guide.follow("4")
        traffic.request(late, old_token)
        traffic.go_on("after `4`", BOTH)

        self.try_out("5", [BOTH], [BOTH])
        self.follow("5", BOTH)
        self.try_out("6", [PSEUDONYM], [BOTH])
        self.follow("6", PSEUDONYM)
        self.follow("7", PSEUDONYM)

    def require_all_accounts(self):
        """Lets every user return with only a pseudonym, and then shows that a lost account would have been noticed."""
        traffic = self.traffic
        for user in list(traffic.accounts):
            token = traffic.exchange(user)
            require(user.kind_of(token) == PSEUDONYM, "tokens have only the pseudonym", user.kind_of(token))
            traffic.request(user, token)
        traffic.require_no_harm("at the end")
        # The one further account is Mina's.
        expected = FORMER_USERS + len(traffic.accounts) + 1
        found = int(self.sql("SELECT count(*) FROM accounts"))
        require(found == expected, f"there are {expected} accounts", found)

        user, account = next(iter(traffic.accounts.items()))
        self.sql(f"UPDATE accounts SET pseudonym = 'another' WHERE id = {account}")
        traffic.request(user, traffic.exchange(user))
        require(traffic.wrong_accounts == 1, "the test notices a lost account")


def free_addresses(count):
    listeners = [socket.create_server(("127.0.0.1", 0)) for _ in range(count)]
    addresses = [f"127.0.0.1:{listener.getsockname()[1]}" for listener in listeners]
    for listener in listeners:
        listener.close()
    return addresses


def main(program, directory, database_url):
    directory, provider = pathlib.Path(directory), Imitation()
    region, operations, service = free_addresses(3)
    replacements = [
        ("http://127.0.0.1:8080/realms/global", provider.issuer),
        ("127.0.0.1:8443", region),
        ("127.0.0.1:8000", service),
        ("plain_http = true", f'plain_http = true\npublic = "{region}"\noperations = "{operations}"'),
    ]

    def new_user():
        subject = str(uuid.uuid4())
        return lambda: provider.mint(sub=subject, azp="shop")

    variables = environment(database_url) | {"EXEQUATUR_OPERATOR": "test"}
    variables["PATH"] = f"{pathlib.Path(program).parent}:{variables['PATH']}"
    guide = Guide("providers/keycloak.md", directory, **variables)
    try:
        # This takes the place of the steps that start Keycloak and add Mina.
        mint = f"http://127.0.0.1:{provider.server_port}/mint"
        mina = '{"alg": "RS256", "claims": {"sub": "mina", "azp": "shop"}}'
        guide.run(f"umask 077\nlog_in() {{ curl -sS {mint} -d '{mina}' | jq '{{access_token: .token}}' > global.json; }}")
        guide.follow("3. Start a region", replacements)
        guide.follow("4. Get a regional token", replacements)
        Migration(guide, directory, new_user, replacements).run()
    except Exception:
        print(guide.run("tail -n 30 ./*.log", check=False))
        raise
    finally:
        guide.run("kill $(jobs -p); wait", check=False)


if __name__ == "__main__":
    main(*sys.argv[1:])
