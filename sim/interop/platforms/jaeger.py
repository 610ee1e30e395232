"""Jaeger, which receives the spans of a region over OTLP."""

import json
import os
import secrets
import signal

import requests

from component import PACKAGES, TOP, Component
from golang import CACHES
from process import answers, require, run, wait_for
from region import CLIENT, ISSUER, RESOURCE, SECRET, TOKEN_EXCHANGE, TOKEN_TYPE, Region

# This version of the module has the program of Jaeger 2.13, which is an OpenTelemetry Collector.
PACKAGE, MODULE_VERSION, VERSION = "github.com/jaegertracing/jaeger/cmd/jaeger", "v1.76.0", "2.13.0"
PROGRAM = PACKAGES / "jaeger/jaeger"
HTTP, GRPC, QUERY = "http://127.0.0.1:4318", "http://127.0.0.1:4317", "http://127.0.0.1:16686"
HTTP_TLS, GRPC_TLS = "https://eu.id.example:5318", "https://eu.id.example:5317"
CONFIGURATION = """
service:
  extensions: [jaeger_storage, jaeger_query]
  pipelines:
    traces: { receivers: [otlp, otlp/tls], exporters: [jaeger_storage_exporter] }
extensions:
  jaeger_storage: { backends: { memory: { memory: { max_traces: 100000 } } } }
  jaeger_query: { storage: { traces: memory } }
exporters:
  jaeger_storage_exporter: { trace_storage: memory }
receivers:
  otlp:
    protocols: { grpc: { endpoint: "127.0.0.1:4317" }, http: { endpoint: "127.0.0.1:4318" } }
  otlp/tls:
    protocols:
      grpc: { endpoint: "127.0.0.1:5317", tls: { cert_file: tls.pem, key_file: tls.key } }
      http: { endpoint: "127.0.0.1:5318", tls: { cert_file: tls.pem, key_file: tls.key } }
"""
# The id of the caller's span.
CALLER = "00f067aa0ba902b7"


def tags(span):
    return {tag["key"]: tag["value"] for tag in span["tags"]}


def parents(span):
    return [reference["spanID"] for reference in span["references"]]


class Jaeger(Component):
    title = "Jaeger"

    def install(self):
        super().install()
        run(TOP / ".ci/install.sh", "go", cwd=TOP)
        PROGRAM.parent.mkdir()
        settings = {name: str(path) for name, path in CACHES.items()}
        settings |= {"GOTOOLCHAIN": "local", "GOFLAGS": "-modcacherw -buildvcs=false", "CGO_ENABLED": "0"}
        # `go install` refuses this module, because it has a `replace` directive. Without optimisation, the build
        # takes half as long.
        for words in (
            ["mod", "init", "trial"],
            ["get", "-tool", f"{PACKAGE}@{MODULE_VERSION}"],
            ["build", "-gcflags=all=-N -l -dwarf=false", "-o", PROGRAM, PACKAGE],
        ):
            run(TOP / "target/go/bin/go", *words, cwd=PROGRAM.parent, env=os.environ | settings)

    @classmethod
    def recipe(cls):
        return super().recipe() + MODULE_VERSION

    def version(self):
        return VERSION

    def start(self):
        super().start()
        self.start_jaeger()
        self.region = Region(self.directory, self.program)
        self.region.run("init")

    def start_jaeger(self):
        self.jaeger = self.spawn(PROGRAM, "--config", self.write("jaeger.yaml", CONFIGURATION))
        wait_for("Jaeger", lambda: answers(f"{QUERY}/api/services") and answers(HTTP), self.jaeger)

    def start_region(self, endpoint=HTTP, **variables):
        self.region.start(OTEL_EXPORTER_OTLP_ENDPOINT=endpoint, OTEL_BSP_SCHEDULE_DELAY=100, **variables)
        # The node may not have the provider's keys yet.
        self.region.token()

    def exchange(self, subject_token=None, flags="01"):
        """Returns the id of a new trace, and the answer to an exchange in it."""
        trace = secrets.token_hex(16)
        form = {
            "grant_type": TOKEN_EXCHANGE,
            "subject_token": subject_token or self.region.provider.mint(scope="orders:read"),
            "subject_token_type": TOKEN_TYPE + "access_token",
            "resource": RESOURCE,
        }
        headers = {"traceparent": f"00-{trace}-{CALLER}-{flags}"}
        return trace, requests.post(f"{ISSUER}/token", data=form, auth=(CLIENT, SECRET), headers=headers, timeout=30)

    def stored(self, trace):
        """Returns a trace as Jaeger's interface reads it, if it has the span of the request, which ends last."""
        found = requests.get(f"{QUERY}/api/traces/{trace}", timeout=30).json().get("data") or []
        return next((data for data in found if any(parents(span) == [CALLER] for span in data["spans"])), None)

    def traced_exchange(self, subject_token=None):
        trace, answer = self.exchange(subject_token)
        return wait_for("the trace", lambda: self.stored(trace)), answer

    def require_tree(self, service="exequatur"):
        trace, answer = self.traced_exchange()
        require(answer.ok, "the region exchanges the token", answer.text)
        (request,) = [span for span in trace["spans"] if parents(span) == [CALLER]]
        expected = {"span.kind": "server", "http.route": "/token", "http.response.status_code": 200}
        require(request["operationName"] == "POST /token", "the span has method and route as its name", request)
        require(expected.items() <= tags(request).items(), f"the span has {expected}", request)
        children = [tags(span) for span in trace["spans"] if parents(span) == [request["spanID"]]]
        for attribute in ("db.system.name", "exequatur.key_store.operation"):
            require(any(attribute in child for child in children), f"a child has `{attribute}`", children)
        names = {process["serviceName"] for process in trace["processes"].values()}
        require(names == {service}, f"the service is `{service}`", names)

    def try_http(self):
        """An exchange under the caller's span, with children for database and key store, over `http/protobuf`."""
        for endpoint in (HTTP, HTTP_TLS):
            self.start_region(endpoint)
            self.require_tree()
        return "works, with and without TLS"

    def try_grpc(self):
        """The same over `grpc`, with `OTEL_SERVICE_NAME`."""
        for endpoint in (GRPC, GRPC_TLS):
            self.start_region(endpoint, OTEL_EXPORTER_OTLP_PROTOCOL="grpc", OTEL_SERVICE_NAME="tokens")
            self.require_tree("tokens")
        return "works, with and without TLS"

    def try_personal_data(self):
        """Tokens, `sub`, claims and the client's secret in what Jaeger has stored."""
        self.start_region()
        claims = {"sub": "planted-subject", "email": "planted@example.com"}
        subject_token = self.region.provider.mint(scope="orders:read", **claims)
        issued, answer = self.traced_exchange(subject_token)
        refused, refusal = self.traced_exchange(subject_token + "A")
        require(refusal.json()["error_id"] in json.dumps(refused), "the span of a refusal has its error id", refused)
        parts = [*subject_token.split("."), *answer.json()["access_token"].split("."), SECRET, "planted"]
        found = [part for part in parts if part in json.dumps([issued, refused])]
        require(not found, "no span has a token, a claim or a secret", found)
        return "none is found"

    def try_unsampled(self):
        """A caller that does not sample its trace."""
        self.start_region()
        unsampled, _ = self.exchange(flags="00")
        # Spans are exported in their order.
        self.traced_exchange()
        require(not self.stored(unsampled), "the node follows the caller's decision")
        return "no span is sent"

    def try_outage(self):
        """Exchanges while Jaeger is frozen, and then while it is down."""
        for endpoint, protocol in ((HTTP, "http/protobuf"), (GRPC, "grpc")):
            # The queue overflows within the first requests, and an export waits for longer than a client does.
            settings = {"OTEL_BSP_MAX_QUEUE_SIZE": 32, "OTEL_EXPORTER_OTLP_TIMEOUT": 60_000}
            self.start_region(endpoint, OTEL_EXPORTER_OTLP_PROTOCOL=protocol, **settings)
            for fault in (signal.SIGSTOP, signal.SIGKILL):
                self.jaeger.send_signal(fault)
                statuses = {self.exchange()[1].status_code for _ in range(50)}
                require(statuses == {200}, "every exchange succeeds", statuses)
            self.jaeger.wait()
            self.start_jaeger()
            traces = []
            wait_for("a new trace", lambda: traces.append(self.exchange()[0]) or any(map(self.stored, traces)), pause=1)
        return "no exchange fails, and spans arrive again afterwards"
