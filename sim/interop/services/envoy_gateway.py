"""The recipe for Envoy Gateway: its own `egctl` checks and translates the files, and Envoy runs the result."""

import base64
import json

import yaml

from component import PACKAGES, TOP
from golang import go
from mesh import RECIPES, SERVICE_PORT, SERVICES, Gateway, Mesh, address, documents, key_pair
from process import Failed, require, run

VERSION = "1.9.1"
FOLDER = RECIPES / "envoy-gateway"
# The listener of the Gateway `shop`.
LISTENER = "shop/shop/https"
# A route for which the operator has forgotten a policy.
UNPROTECTED = """
apiVersion: gateway.networking.k8s.io/v1
kind: HTTPRoute
metadata: { name: new, namespace: shop }
spec:
  parentRefs: [{ name: shop }]
  hostnames: [shop.example]
  rules: [{ matches: [{ path: { type: PathPrefix, value: /new } }], backendRefs: [{ name: orders, port: 8080 }] }]
"""


def manifest(kind, name, **fields):
    return {"apiVersion": "v1", "kind": kind, "metadata": {"name": name, "namespace": "shop"}, **fields}


def members(value, name):
    """Yields each object within a JSON value that has a member of this name."""
    if isinstance(value, dict) and name in value:
        yield value
    elif isinstance(value, dict | list):
        for part in value.values() if isinstance(value, dict) else value:
            yield from members(part, name)


def dumped(dump, name):
    """Returns the resources of one kind in a dump of Envoy's configuration, without the mark of their type."""
    resources = [holder[name] for holder in members(dump, name)]
    return [{key: value for key, value in resource.items() if key != "@type"} for resource in resources]


def static(translation, port, secrets):
    """Returns a static configuration with what Envoy Gateway would send by xDS. Only references and the port change."""
    (dump,) = translation["xds"].values()
    parts = {part["@type"].rsplit(".", 1)[1]: part for part in dump["configs"]}
    (listener,) = [found for found in dumped(parts["ListenersConfigDump"], "listener") if found["name"] == LISTENER]
    listener["address"] = address("127.0.0.1", port)
    routes = {route["name"]: route for route in dumped(parts["RoutesConfigDump"], "routeConfig")}
    for manager in list(members(listener, "rds")):
        manager["routeConfig"] = routes[manager.pop("rds")["routeConfigName"]]
    clusters = dumped(parts["ClustersConfigDump"], "cluster")
    endpoints = {found["clusterName"]: found for found in dumped(parts["EndpointsConfigDump"], "endpointConfig")}
    for cluster in list(members(clusters, "edsClusterConfig")):
        cluster |= {"type": "STATIC", "loadAssignment": endpoints[cluster.pop("edsClusterConfig")["serviceName"]]}
    for reference in list(members([listener, clusters], "sdsConfig")):
        del reference["sdsConfig"]
    return {"static_resources": {"listeners": [listener], "clusters": clusters, "secrets": secrets}}


class EnvoyGateway(Mesh):
    title = "Envoy Gateway's recipe, in Envoy"

    def install(self):
        super().install()
        run(TOP / ".ci/install.sh", "go", cwd=TOP)
        # Optimisation and debug information would only make the build longer. It takes seven minutes of one core.
        options = ["-trimpath", "-gcflags=all=-N -l -dwarf=false", "-ldflags=-s -w"]
        go(self.directory, "install", *options, f"github.com/envoyproxy/gateway/cmd/egctl@v{VERSION}", GOBIN=PACKAGES)

    @classmethod
    def recipe(cls):
        return super().recipe() + VERSION

    def version(self):
        return f"egctl {VERSION}, {super().version()}"

    def start(self):
        super().start()
        part = (FOLDER / "region.toml").read_text(encoding="utf-8")
        self.start_region([part])
        files = [(FOLDER / name).read_text(encoding="utf-8") for name in ["routes.yaml", "connection.yaml", "policy.yaml"]]
        self.text = "---\n".join([*files, UNPROTECTED])

        # The reader of the page has these objects, or makes them.
        authority = self.directory / "ca.pem"
        self.objects = [manifest("ConfigMap", "exequatur-ca", data={"ca.crt": authority.read_text()})]
        secrets = [{"name": "exequatur/shop-ca", "validation_context": {"trusted_ca": {"filename": str(authority)}}}]
        for name, folder in {"shop-tls": self.edge, "gateway-exequatur": self.client_secret(part)}.items():
            data = {file: base64.b64encode((folder / file).read_bytes()).decode() for file in ["tls.crt", "tls.key"]}
            self.objects.append(manifest("Secret", name, type="kubernetes.io/tls", data=data))
            secrets.append({"name": f"shop/{name}", "tls_certificate": key_pair(folder / "tls.crt", folder / "tls.key")})
        for name, host in SERVICES.items():
            spec = {"clusterIP": host, "ports": [{"port": SERVICE_PORT, "protocol": "TCP"}]}
            self.objects.append(manifest("Service", name, spec=spec))
        self.objects.append({"apiVersion": "v1", "kind": "Namespace", "metadata": {"name": "shop"}})

        self.translation = self.translate(self.text)
        gateway = Gateway("envoy-gateway", {name: ("shop.example", f"/{name}") for name in SERVICES}, is_tls=True)
        self.start_envoy(gateway, static(self.translation, gateway.port, secrets))

    def translate(self, text):
        file = self.write("resources.yaml", f"{text}---\n{yaml.safe_dump_all(self.objects)}")
        return json.loads(run(PACKAGES / "egctl", "experimental", "translate", "--file", file, "--output", "json"))

    def try_outage(self):
        """A lost region: 503 and nothing passes."""
        self.require_outage()

    def try_files(self):
        """`egctl` accepts each resource of the [files](../services/mesh.md#envoy-gateway), and a route without a policy is closed."""
        statuses = {key: value for key, value in self.translation.items() if key != "xds"}
        resources = list(members(statuses, "status"))
        expected = sorted((resource["kind"], resource["metadata"]["name"]) for resource in documents(self.text))
        found = sorted((resource["kind"], resource["metadata"]["name"]) for resource in resources)
        require(found == expected, "each resource has a status", found)
        for resource in resources:
            conditions = [entry for holder in members(resource["status"], "conditions") for entry in holder["conditions"]]
            is_accepted = any(condition["type"] == "Accepted" for condition in conditions)
            is_sound = all(condition["status"] == "True" for condition in conditions)
            require(is_accepted and is_sound, f"{resource['metadata']['name']} is accepted", conditions)
        try:
            self.translate(self.text.replace("headersToExtAuth", "initialMetadata"))
        except Failed as failure:
            require("initialMetadata" in str(failure), "`egctl` names a field that Envoy Gateway lacks", failure)
        else:
            raise Failed("`egctl` refuses a field that Envoy Gateway lacks")
        self.expect(403, "a route without a policy", self.gateways[0], self.token(), target="/new")
