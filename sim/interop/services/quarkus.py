"""The Quarkus service of node/docs/services/java.md, with the files of `config export quarkus`."""

import time

from component import PACKAGES
from maven_service import MavenService, replaced
from process import answers, require, spawn, wait_for
from region import CLIENT, ISSUER, SECRET, decoded
from service import PORTS, Orders


class Example(Orders):
    """The example, while it runs with these properties."""

    def __init__(self, trial, properties):
        port = next(PORTS)
        # Quarkus reads this file in its working directory.
        directory = trial.write(f"{port}/config/application.properties", properties).parents[1]
        jar = PACKAGES / trial.example / "target/quarkus-app/quarkus-run.jar"
        environment = {"QUARKUS_HTTP_PORT": port, "EXEQUATUR_CLIENT_SECRET": SECRET}
        super().__init__(f"http://127.0.0.1:{port}/orders", spawn(directory, *trial.java, "-jar", jar, **environment))
        wait_for("Quarkus", lambda: "Listening on" in self.process.log.read_text(), self.process, pause=0.5)
        # Quarkus only warns of a misspelled property.
        require("Unrecognized configuration key" not in self.process.log.read_text(), "Quarkus knows each property")

    def __enter__(self):
        return self

    def __exit__(self, *_):
        self.process.kill()


class Quarkus(MavenService):
    title = "Quarkus"
    example = "quarkus-service"
    tables = '[[client]]\nid = "orders"\nauth = { private_key_jwt = "key.jwks" }\ngrants = []'

    def start(self):
        super().start()
        self.settings = self.export("quarkus")
        self.offline = Example(self, self.settings)

    def require_checks(self, service):
        """Requires the checks of both levels: signature, audience, expiry, scope and role."""
        token = self.token()
        answer = service.get(token)
        require(answer.text == f"orders of {decoded(token)[1]['sub']}", "the principal is `sub`", answer)
        self.require_offline(service.accepts)
        require(answers(service.url) == 401, "a request without a token is answered with 401")
        other = self.token(scope="orders:write")
        require(service.get(other).status_code == 403, "a token without the scope is answered with 403")
        statuses = [service.get(one, "/report").status_code for one in (token, self.token(realm_access=None))]
        require(statuses == [200, 403], "only a token with the role gets the report", statuses)

    def try_offline(self):
        """Tokens verified [offline](../services/quarkus.md), with the file of `config export`."""
        self.require_checks(self.offline)
        self.require_missed_revocation(self.offline.accepts)
        return "works; a revoked token is accepted"

    def try_stand_in(self):
        """Tokens of a stand-in, offline, also after a start while it serves."""
        with self.outage(), Example(self, self.settings) as restarted:
            # The exported file limits the pause between two fetches for an unknown key.
            wait_for("the failover key", lambda: self.offline.accepts(self.token()), pause=1)
            for service in (self.offline, restarted):
                self.require_checks(service)
        require(self.offline.accepts(self.token()), "a token from after the return is accepted")

    def try_start(self):
        """A start while no region serves, offline."""
        token = self.token()
        with self.unserved():
            require(self.offline.accepts(token), "a service that has the keys accepts the home region's token")
            service = Example(self, self.settings)
            status = service.get(token).status_code
            require(status == 500, "a service without keys answers 500", status)
        with service:
            wait_for("an accepted token after the return", lambda: service.get(self.token()).ok, pause=1)
        return f"starts, and answers {status} until a region serves"

    def try_introspection(self):
        """Tokens introspected, at home and at a stand-in, also after a new start."""
        settings = self.export("quarkus", "--level", "introspection")
        with Example(self, settings) as service:
            self.require_checks(service)
            self.require_online(service.accepts)
            with self.outage(), Example(self, settings) as restarted:
                for follower in (service, restarted):
                    wait_for("the switch", lambda follower=follower: follower.get(self.token()).ok, pause=0.5)
                    self.require_checks(follower)
                token = self.token()
                require(service.accepts(token), "the stand-in's token is accepted")
            wait_for("the return", lambda: service.get(self.token()).ok, pause=0.5)
            require(service.accepts(token), "the stand-in's token is accepted after the return")

    def try_assertion(self):
        """Introspection with `private_key_jwt`."""
        file = self.directory / "region.toml"
        file.write_text(replaced(file.read_text(), "introspect_as = [", 'introspect_as = ["orders", '))
        self.federation.ask(self.directory, "apply", "--yes")
        settings = self.export("quarkus", "--level", "introspection", "--client", CLIENT)
        settings = replaced(settings, f"client-id={CLIENT}", "client-id=orders")
        key = f"credentials.jwt.key-file={self.key_file}"
        settings = replaced(settings, "credentials.secret=${EXEQUATUR_CLIENT_SECRET}", key)
        # On a loaded machine, the first request can take longer than the 10 s for which an assertion is valid.
        settings += "quarkus.oidc.credentials.jwt.lifespan=120\n"
        with Example(self, settings) as service:
            require(not service.accepts(self.token()), "the region refuses Quarkus's default assertion")
            require("client_assertion_audience" in service.process.log.read_text(), "the refusal names the audience")
        with Example(self, f"{settings}quarkus.oidc.credentials.jwt.audience={ISSUER}\n") as service:
            self.require_online(service.accepts)
        return "works with `credentials.jwt.audience`, and is refused without"

    def try_revoked_key(self):
        """A token of a revoked key, offline."""
        token = self.token()
        require(self.offline.accepts(token), "the key is accepted at first")
        refetch = self.revoke_key(token)
        require(self.offline.accepts(token), "Quarkus keeps the revoked key")

        def is_refused():
            require(not self.offline.accepts(refetch), "the token that `keys revoke` prints is refused")
            require(self.offline.accepts(self.token()), "every new token is accepted")
            return not self.offline.accepts(token)

        # An earlier trial has caused a fetch. With Quarkus's default, the next would follow after ten minutes.
        wait_for("the refusal of the revoked key", is_refused, pause=2)
        require(time.time() < decoded(token)[1]["exp"], "the token of the revoked key has not expired")
        return "refused after the token that `keys revoke` prints"
