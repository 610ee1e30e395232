"""The Go services that notice revocations: two that ask the region, and one with Exequatur's library."""

from golang import GoService
from process import require, wait_for
from region import CLIENT, ISSUER


class GoServices(GoService):
    title = "Go's net/http"
    modules = ["go-introspection", "go-forward-auth", "go-library"]

    def require_failover(self, start):
        """Requires that the service of `start` works through both switches, and also starts during the outage."""
        service = start()
        self.require_checks(service)
        with self.outage():
            restarted = start()
            for running in (service, restarted):
                wait_for("the failover key", lambda running=running: running.get(self.token()).ok)
                self.require_checks(running)
            token = self.token()
        require(service.accepts(token), "the stand-in's token is accepted after the return")
        wait_for("the return", lambda: restarted.get(self.token()).ok)
        return service

    def try_introspection(self):
        """[Tokens introspected](../services/go.md#by-asking-the-region), at home and at a stand-in."""
        flags = ["-endpoint", f"{ISSUER}/introspect", "-client-id", CLIENT]
        self.require_online(self.require_failover(lambda: self.serve("go-introspection", *flags)).accepts)

    def try_verify(self):
        """The same with `/verify`, and proofs of possession."""
        flags = ["-endpoint", f"{ISSUER}/verify", "-client-id", CLIENT]
        service = self.require_failover(lambda: self.serve("go-forward-auth", *flags))
        self.require_online(service.accepts)
        self.require_proofs(service)

    def try_library(self):
        """The same with [Exequatur's library](../services/go.md#with-the-library)."""
        flags = ["-issuer", ISSUER]
        self.require_proofs(self.require_failover(lambda: self.serve("go-library", *flags)))
        token = self.token()
        require(self.region.post("revoke", token=token).ok, "the region revokes the token")
        # A new process has no older copy of the status list.
        service = self.serve("go-library", *flags)
        wait_for("the refusal of a revoked token", lambda: service.get(token).status_code == 401, pause=1)
        require(service.accepts(self.token()), "another token is accepted")
