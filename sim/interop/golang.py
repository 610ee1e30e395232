"""The programs of node/docs/services/go.md, which are in node/sdk/examples."""

import os
import re

from component import EXAMPLES, TOP, Component
from process import answers, require, run, wait_for
from proofs import Proofs
from region import ISSUER, RESOURCE, SECRET, SECRET_HASH
from service import PORTS, FederatedService, Orders

# All components share these, so that Go compiles its standard library once.
CACHES = {"GOCACHE": TOP / "target/interop/go/build", "GOMODCACHE": TOP / "target/interop/go/modules"}
# A resource whose tokens have another `typ`, and a client that gets them.
UNTYPED = "https://api.eu.example/untyped"
UNTYPED_TABLES = f"""[[resource]]
id     = "{UNTYPED}"
scopes = ["orders:read"]
typ    = "JWT"

[[client]]
id        = "untyped"
auth      = {{ secret_sha256 = ["{SECRET_HASH}"] }}
grants    = ["client-credentials"]
resources = ["{UNTYPED}"]
scopes    = ["orders:read"]
"""


def go(module, *words, **environment):
    settings = CACHES | {"GOTOOLCHAIN": "local", "GOFLAGS": "-modcacherw -buildvcs=false", "GOWORK": "off"}
    settings = {name: str(value) for name, value in (settings | environment).items()}
    return run(TOP / "target/go/bin/go", "-C", EXAMPLES / module, *words, env=os.environ | settings)


class GoPrograms(Component):
    """A subclass calls `build` at each start, so that a trial never runs an older text."""

    # The folders of the examples' modules.
    modules = ()
    # The module whose version is shown, as the first example pins it. Without one, that of Go is shown.
    library = ""

    def install(self):
        super().install()
        run(TOP / ".ci/install.sh", "go", cwd=TOP)
        for module in self.modules:
            go(module, "mod", "download")

    @classmethod
    def recipe(cls):
        return super().recipe() + "".join((EXAMPLES / module / "go.mod").read_text() for module in cls.modules)

    def version(self):
        if not self.library:
            return go(self.modules[0], "env", "GOVERSION").strip().removeprefix("go")
        return re.search(rf"{re.escape(self.library)} v(\S+)", (EXAMPLES / self.modules[0] / "go.mod").read_text())[1]

    def build(self):
        for module in self.modules:
            go(module, "build", "-o", f"{self.directory}/bin/", "./...", GOPROXY="off")

    def launch(self, program, *flags, audience=RESOURCE):
        """Starts a service on a port of its own, and does not wait for it."""
        address = f"127.0.0.1:{next(PORTS)}"
        command = [self.directory / "bin" / program, "-listen", address, "-audience", audience, *flags]
        return Orders(f"http://{address}/orders", self.spawn(*command, EXEQUATUR_CLIENT_SECRET=SECRET))

    def serve(self, program, *flags, **options):
        """Starts a service, and returns it when it answers."""
        service = self.launch(program, *flags, **options)
        wait_for(program, lambda: answers(service.url), service.process)
        return service


class GoService(GoPrograms, Proofs, FederatedService):
    """Services of a region that has a stand-in, and a key to bind tokens to."""

    def start(self):
        super().start()
        self.build()
        self.start_regions(UNTYPED_TABLES)

    def require_proofs(self, service):
        token = self.bound_token()
        proof = self.proof_for(token, "GET", RESOURCE)
        statuses = [service.get(token, scheme="DPoP", DPoP=proof).status_code for _ in range(2)]
        require(statuses == [200, 401], "a proof is accepted once", statuses)

    def require_checks(self, service):
        """Requires the checks of each level: signature, audience, expiry, scope and `cnf`."""
        self.require_offline(service.accepts)
        require(service.get(None).status_code == 401, "a request without a token is answered with 401")
        other = self.token(scope="orders:write")
        require(service.get(other).status_code == 403, "a token without the scope is answered with 403")
        require(not service.accepts(self.bound_token()), "a bound token is refused without its proof")


class OfflineService(GoService):
    """A program of `go-offline`, with its library's defaults."""

    modules = ["go-offline"]
    # The name of the program.
    example = ""
    # The result of a start while no region serves.
    unserved_start = ""

    def try_home(self):
        """[Tokens of the home region](../services/go.md#offline), with checks of `aud`, `typ` and `cnf`."""
        self.require_checks(self.serve(self.example, "-issuer", ISSUER))
        answer = self.region.post("token", auth=("untyped", SECRET), grant_type="client_credentials")
        require(answer.ok, "the region issues a token with another `typ`", answer.text)
        service = self.serve(self.example, "-issuer", ISSUER, audience=UNTYPED)
        challenge = service.get(answer.json()["access_token"]).headers.get("WWW-Authenticate", "")
        require("no access token" in challenge, "the library passes another `typ`, and the example refuses it")

    def try_stand_in(self):
        """A start while a stand-in serves, and the tokens of both regions."""
        of_home = self.token()
        with self.outage():
            service = self.serve(self.example, "-issuer", ISSUER)
            self.require_checks(service)
            require(service.accepts(of_home), "a token from before the loss is accepted")
        require(service.accepts(self.token()), "a token from after the return is accepted")

    def try_start(self):
        """A start while no region serves."""
        found = self.start_unserved()
        require(found == self.unserved_start, f"the service {self.unserved_start}", found)
        return found

    def start_unserved(self):
        token = self.token()
        with self.unserved():
            service = self.launch(self.example, "-issuer", ISSUER)
            wait_for("the start or the end", lambda: service.process.poll() is not None or answers(service.url))
            if service.process.poll() is not None:
                require("cannot " in service.process.log.read_text(), "the program says what it cannot fetch")
                return "does not start"
            # With keyfunc, this uses up the one fetch in five minutes that an unknown key may cause.
            require(not service.get(token).ok, "the service has no keys")
        if service.accepts(self.token()):
            return "starts without keys, and accepts tokens once a region serves"
        return "starts without keys, and still refuses tokens just after the return"
