"""One region, as its operators and its clients use it."""

import json
from pathlib import Path
from typing import Any

import requests

from databases import Database
from sandbox import PATIENCE_SECONDS, Machine, Word
from servers import Provider

HOME, ABROAD, STAND_IN = "eu-central", "us-east", "eu-west"
# The port of each issuer. Operations and peers have the next two.
PORTS = {HOME: 8410, ABROAD: 8420, STAND_IN: 8430}
# The home region's balancer has the port of its issuer.
HOME_NODE_PORT = 8413
# Exit codes of the program.
UNAVAILABLE, PENDING = 2, 4

type Json = Any


def status_of(url: str) -> int | None:
    try:
        return requests.get(url, timeout=PATIENCE_SECONDS).status_code
    except requests.ConnectionError:
        return None


class Region:
    def __init__(self, name: str, machine: Machine, program: Path, root: Path, provider: Provider) -> None:
        self.name, self.machine, self.program, self.provider = name, machine, program, provider
        self.directory = root / name
        self.secret_file = root / "client.secret"
        self.backups = root / "backups" / name
        self.shares = [self.backups / "first.share", self.backups / "second.share"]
        self.port = PORTS[name]
        self.public_port = HOME_NODE_PORT if name == HOME else self.port
        self.issuer = f"http://127.0.0.1:{self.port}"
        # Where clients send their requests.
        self.url = f"http://127.0.0.1:{self.public_port}"
        self.database = Database(None if name == HOME else self.directory / "region.db")
        self.environment = {"EXEQUATUR_OPERATOR": "release", "SOFTHSM2_CONF": "softhsm2.conf"}

    def ask(self, *words: Word, told: str = "", accepted: tuple[int, ...] = (0,)) -> Json:
        """Runs a command, again while the node cannot do it, and returns its result."""

        def attempt() -> Any:
            command: list[Word] = [self.program, "--output", "json", *words]
            ended = self.machine.attempt(*command, cwd=self.directory, told=told, **self.environment)
            with (self.machine.logs / "commands").open("a", encoding="utf-8") as log:
                print(self.name, *words, f"-> {ended.returncode}", ended.stderr.strip(), file=log)
            return ended.returncode != UNAVAILABLE and ended

        ended = self.machine.wait_for(f"a node of {self.name} that can do `{words[0]}`", attempt)
        assert ended.returncode in accepted, f"{self.name}: {ended}"
        return json.loads(ended.stdout)

    def ask_about(self, person: str, *words: Word, accepted: tuple[int, ...] = (0,)) -> Json:
        """Runs a command that names a user of this region."""
        return self.ask(
            *words, "--provider", "global", "--from", "-", told=f"{person} of {self.name}", accepted=accepted
        )

    def verify_logs(self) -> Json:
        """The command exits with 4 for as long as the region has a log with a recorded loss."""
        return self.ask("audit", "verify", accepted=(0, PENDING))

    def verdicts(self) -> dict[str, str]:
        return {each["log"]: each["verdict"] for each in self.verify_logs()["logs"]}

    def start(self, **environment: str) -> None:
        self.machine.start(self.name, self.program, "run", cwd=self.directory, **self.environment, **environment)

    def wait_until_ready(self) -> None:
        self.machine.wait_for(
            f"a ready {self.name}", lambda: status_of(f"http://127.0.0.1:{self.port + 1}/readyz") == 200
        )

    def resource(self, name: str = "orders") -> str:
        return f"https://api.{self.name}.example/{name}"

    def post(self, path: str, client: str, **form: str) -> Json:
        """Sends a request, again while the region cannot answer it. Returns the body, also that of a refusal."""
        credentials = (f"{self.name}-{client}", self.secret_file.read_text(encoding="utf-8"))

        def attempt() -> list[requests.Response]:
            answer = requests.post(f"{self.url}/{path}", data=form, auth=credentials, timeout=PATIENCE_SECONDS)
            if answer.status_code != 503:
                return [answer]
            with (self.machine.logs / "requests").open("a", encoding="utf-8") as log:
                print(self.name, path, answer.text, file=log)
            return []

        (answer,) = self.machine.wait_for(f"an answer of {self.name} at /{path}", attempt)
        return answer.json() if answer.content else {}

    def exchange(self, person: str, client: str = "gateway", **target: str) -> Json:
        return self.post(
            "token",
            client,
            grant_type="urn:ietf:params:oauth:grant-type:token-exchange",
            subject_token_type="urn:ietf:params:oauth:token-type:access_token",
            subject_token=self.provider.token(person, self.name),
            **(target or {"resource": self.resource()}),
        )

    def refresh(self, token: str) -> Json:
        return self.post("token", "app", grant_type="refresh_token", refresh_token=token)

    def introspect(self, token: str) -> Json:
        return self.post("introspect", "gateway", token=token)

    def names(self, answer: Json) -> dict[str, str]:
        """Returns the pseudonyms in the token of an answer, which must be active."""
        assert "access_token" in answer, f"{self.name} refuses: {answer}"
        found = self.introspect(answer["access_token"])
        assert found["active"], f"a token of {self.name} is not active"
        return {name: found[name] for name in ("sub", "employee") if name in found}

    def cross(self, person: str, to: Region) -> Json:
        """Returns the answer to a border grant in the other region, or the refusal of that grant."""
        grant = self.exchange(person, audience=to.issuer)
        if "access_token" not in grant:
            return grant
        redeem = "urn:ietf:params:oauth:grant-type:jwt-bearer"
        return to.post("token", "border", grant_type=redeem, assertion=grant["access_token"], resource=to.resource())

    def visit(self, person: str, to: Region) -> Json:
        """Does the same once the border is open."""

        def attempt() -> Json:
            answer = self.cross(person, to)
            return "access_token" in answer and answer

        return self.machine.wait_for(f"an open border from {self.name} to {to.name}", attempt)
