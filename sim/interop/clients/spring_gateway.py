"""Spring Cloud Gateway, whose callers send global tokens. The trials look at the token that reaches the service."""

import requests

from federation import is_of_stand_in
from java_examples import ABROAD, CATALOGUE, SERVICE, JavaExamples, Recorder, origin
from process import require, run, wait_for
from region import ISSUER, RESOURCE, SECRET, decoded

GATEWAY = "http://127.0.0.1:8000"
# Spring takes a list from one source, so this replaces the example's route.
RELAY = {"id": "orders", "uri": SERVICE, "predicates[0]": "Path=/orders/**", "filters[0]": "TokenRelay=orders"}


class SpringGateway(JavaExamples):
    title = "Spring Cloud Gateway"
    examples = ["spring-gateway", "spring-gateway-library"]
    artifact = "spring-cloud-starter-gateway-server-webflux"

    def start(self):
        super().start()
        self.service = Recorder()

    def gateway(self, example, *arguments):
        provider = f"--spring.security.oauth2.resourceserver.jwt.issuer-uri={self.federation.provider.issuer}"
        secrets = dict.fromkeys(["EXEQUATUR_CLIENT_SECRET", "SECRET_IN_EU", "SECRET_IN_US"], SECRET)
        return self.serving(example, GATEWAY, provider, *arguments, **secrets)

    def get(self, token, path="/orders"):
        """Returns the gateway's status, and the token that has reached the service, if any."""
        self.service.arrived.clear()
        answer = requests.get(GATEWAY + path, headers={"Authorization": f"Bearer {token}"}, timeout=60)
        return answer.status_code, self.service.arrived[0][1] if self.service.arrived else None

    def forwarded(self, token, path="/orders", expected=None):
        """Returns the regional token that the service gets for a global one."""

        def attempt():
            status, arrived = self.get(token, path)
            require(status in (200, 503), "the gateway forwards the request", status)
            return arrived

        arrived = wait_for("a forwarded request", attempt, pause=0.5)
        expected = expected or (ISSUER, RESOURCE)
        require(origin(arrived) == expected, f"the service gets a token of {expected}", origin(arrived))
        return arrived

    def require_exchanges(self):
        """Requires what the recipe and the starter have in common."""
        login = self.global_token()
        first = self.forwarded(login)
        require(self.forwarded(login) == first, "the gateway keeps a token")
        person = decoded(login)[1]["sub"]
        require(self.forwarded(self.global_token(sub=person)) != first, "a second login gets a token of its own")
        require(self.get(login, "/orders/refused") == (401, first), "the caller gets the service's 401")
        require(self.forwarded(login) != first, "the gateway drops a refused token")
        narrow = self.get(self.global_token("billing:read", sub=person))
        require(narrow == (403, None), "a login without the scope does not reach the service", narrow[0])

        self.federation.kill_home()
        lost = self.get(self.global_token())
        require(lost == (503, None), "nothing reaches the service while no region serves", lost[0])
        with self.outage():
            self.get(login, "/orders/refused")
            require(is_of_stand_in(self.forwarded(login)), "the service gets a token of the stand-in")
        self.get(login, "/orders/refused")
        require(not is_of_stand_in(self.forwarded(self.global_token())), "the home region issues the tokens again")

    def try_relay(self):
        """`TokenRelay` with a registration of the token exchange grant, and no further bean."""
        route = [f"--spring.cloud.gateway.server.webflux.routes[0].{key}={value}" for key, value in RELAY.items()]
        with self.gateway("spring-gateway", *route):
            token = self.global_token()
            require(self.get(token) == (200, token), "the service gets the global token")
        return "**the service gets the global token**"

    def try_recipe(self):
        """[The filter `ExchangeToken`](../services/java-clients.md#spring-cloud-gateway): two logins of a person, a service's 401,
        an outage, and a stand-in."""
        with self.gateway("spring-gateway"):
            self.require_exchanges()
            foreign = self.get(self.global_token(region="us"))
            require(foreign == (401, None), "a person of another region does not reach the service", foreign[0])

    def try_library(self):
        """The same with `TokenRelay` and [the starter](../services/java-clients.md#with-the-starter), and a border."""
        self.open_border()
        self.write("federation.json", run(*self.region.command("config", "export"), cwd=self.directory, stderr=None))
        with self.gateway("spring-gateway-library"):
            self.forwarded(self.global_token("catalogue:read"), "/catalogue", expected=(ABROAD, CATALOGUE))
            self.require_exchanges()
