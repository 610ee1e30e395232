"""The Go services that follow a failover: two that ask the region, and one with Exequatur's library."""

from federation import PROXY, PROXY_PACKAGES, STAND_IN_ISSUER
from golang import GoService
from process import require, wait_for
from region import CLIENT, ISSUER


class GoServices(GoService):
    title = "Go's net/http"
    debian = PROXY_PACKAGES
    modules = ["go-introspection", "go-forward-auth", "go-library"]

    def start(self):
        super().start()
        self.federation.start_proxy()

    def require_failover(self, start):
        """Requires that the service of `start` follows the region there and back, and also starts during the outage."""
        service = start()
        self.require_checks(service)
        self.federation.evacuate()
        token = self.federation.token(STAND_IN_ISSUER)
        self.federation.bring_back()
        require(not service.accepts(token), "the stand-in's token is refused while the home region serves")
        with self.outage():
            for follower in (service, start()):
                wait_for("the switch", lambda follower=follower: follower.get(self.token()).ok)
                self.require_checks(follower)
        wait_for("the return", lambda: follower.get(self.token()).ok)
        return service

    def try_introspection(self):
        """[Tokens introspected](go.md#by-asking-the-region) through the failover proxy, at home and at a stand-in."""
        flags = ["-endpoint", f"{PROXY}/introspect", "-client-id", CLIENT]
        self.require_online(self.require_failover(lambda: self.serve("go-introspection", *flags)).accepts)

    def try_verify(self):
        """The same with `/verify`, and proofs of possession."""
        flags = ["-endpoint", f"{PROXY}/verify", "-client-id", CLIENT]
        service = self.require_failover(lambda: self.serve("go-forward-auth", *flags))
        self.require_online(service.accepts)
        self.require_proofs(service)

    def try_library(self):
        """The same with [Exequatur's library](go.md#with-the-library), and without the proxy."""
        flags = ["-issuer", ISSUER, "-stand-in", STAND_IN_ISSUER]
        self.require_proofs(self.require_failover(lambda: self.serve("go-library", *flags)))
        token = self.token()
        require(self.region.post("revoke", token=token).ok, "the region revokes the token")
        # A new process has no older copy of the status list.
        service = self.serve("go-library", *flags)
        wait_for("the refusal of a revoked token", lambda: service.get(token).status_code == 401, pause=1)
        require(service.accepts(self.token()), "another token is accepted")
