"""The recipes for Istio: its types and CRDs check the files, and Envoy runs what they translate to."""

import json
import pathlib

import requests
import yaml

import cluster
from component import PACKAGES, TOP
from federation import BALANCER_PACKAGES
from golang import go
from istio_translation import Proxy
from mesh import RECIPES, Gateway, Mesh, basic, documents
from process import Failed, answers, require, run, spawn, wait_for

FOLDER = RECIPES / "istio"
TYPES = pathlib.Path(__file__).resolve().parents[1] / "istio-types"
# The message of each kind's `spec`, and the kind's name in a URL of the API server.
KINDS = {
    "AuthorizationPolicy": ("istio.security.v1beta1", "authorizationpolicies"),
    "DestinationRule": ("istio.networking.v1alpha3", "destinationrules"),
    "Gateway": ("istio.networking.v1alpha3", "gateways"),
    "ServiceEntry": ("istio.networking.v1alpha3", "serviceentries"),
    "VirtualService": ("istio.networking.v1alpha3", "virtualservices"),
}
MESH_CONFIG = "istio.mesh.v1alpha1.MeshConfig"
# The names in the policies of `sidecar-secret`, as they are written there.
NAMES = '[orders.example, "orders.example:443", "orders.shop.svc.cluster.local:8080"]'
# A proxy in front of the balancer. It routes by host, and its other server permits everything.
# It logs each request with a gateway's secret.
# With a path in `proxy_pass`, nginx decodes the request's path and resolves `..` in it.
ROUTER_PORT = 8444
ROUTER = f"""daemon off;
pid nginx.pid;
error_log nginx-error.log;
events {{}}
http {{
    log_format question '$http_host $uri ?$args';
    access_log questions question if=$http_exequatur_authorization;
    ssl_certificate ../tls.pem;
    ssl_certificate_key ../tls.key;
    server {{
        listen 127.0.0.1:{ROUTER_PORT} ssl default_server;
        return 200 other;
    }}
    server {{
        listen 127.0.0.1:{ROUTER_PORT} ssl;
        server_name eu.id.example orders.example orders.shop.svc.cluster.local;
        location / {{
            proxy_pass https://127.0.0.1:443/;
            proxy_buffer_size 12k;
        }}
    }}
}}
"""


def read(recipe, name):
    return (FOLDER / recipe / name).read_text(encoding="utf-8")


def manifests():
    """Returns every resource of every recipe."""
    files = [file for file in sorted(FOLDER.glob("*/*.yaml")) if file.name not in ["mesh-config.yaml", "pod.yaml"]]
    return [manifest for file in files for manifest in documents(file.read_text(encoding="utf-8"))]


class Istio(Mesh):
    title = "Istio's recipes, in Envoy"
    debian = [*BALANCER_PACKAGES, "nginx"]
    conda = cluster.PACKAGES
    passes_other_header = True

    def install(self):
        super().install()
        run(TOP / ".ci/install.sh", "go", cwd=TOP)
        go(TYPES, "build", "-o", PACKAGES / "istio-types", ".")
        module = json.loads(go(TYPES, "list", "-m", "-json", "istio.io/api"))
        crds = pathlib.Path(module["Dir"]) / "kubernetes/customresourcedefinitions.gen.yaml"
        (PACKAGES / "crds.yaml").write_bytes(crds.read_bytes())
        (PACKAGES / "version").write_text(module["Version"].removeprefix("v"))

    @classmethod
    def recipe(cls):
        return super().recipe() + "".join((TYPES / name).read_text() for name in ["go.mod", "main.go"])

    def version(self):
        return f"API {(PACKAGES / 'version').read_text()}, {super().version()}"

    def start(self):
        super().start()
        parts = {folder.name: read(folder.name, "region.toml") for folder in sorted(FOLDER.glob("*/"))}
        self.start_region(list(parts.values()))
        self.start_router()

        secrets = {"ingress-exequatur": self.client_secret(parts.pop("ingress")), "shop-tls": self.edge}
        proxy = self.proxy("ingress", "istio-ingress", {"istio": "ingress"}, secrets, "connection.yaml", "routes.yaml")
        ingress = Gateway("ingress", {name: (f"{name}.example", "") for name in ["orders", "invoices"]}, is_tls=True)
        self.start_envoy(ingress, proxy.gateway(ingress.port))
        for recipe in ["sidecar-certificate", "sidecar-hosts"]:
            self.start_sidecar(recipe, recipe, {"orders-exequatur": self.client_secret(parts.pop(recipe))})
        require(list(parts) == ["sidecar-secret"], "each recipe is run", list(parts))
        self.direct = self.start_sidecar("sidecar-secret", "sidecar-secret")
        # This mesh passes paths on as they are, so that the router gets each `..`.
        changes = {"targetPort: 443": f"targetPort: {ROUTER_PORT}"}
        changes["meshConfig:"] = "meshConfig:\n  pathNormalization: { normalization: NONE }"
        self.routed = self.start_sidecar("routed", "sidecar-secret", changes=changes)

    def start_router(self):
        file = self.write("router/nginx.conf", ROUTER)
        process = spawn(file.parent, "nginx", "-p", file.parent, "-c", file)
        url = f"https://eu.id.example:{ROUTER_PORT}"
        wait_for("the router", lambda: answers(f"{url}/jwks") == 200, process)
        require("keys" in requests.get(f"{url}/a%2F..%2Fjwks", timeout=30).json(), "the router normalises paths")
        other = requests.get(f"{url}/jwks", headers={"Host": "other.example"}, timeout=30)
        require((other.status_code, other.text) == (200, "other"), "the router chooses a server by host")

    def proxy(self, recipe, namespace, labels, secrets, *files, changes=()):
        """Returns the proxy of a recipe. `changes` has texts in its files, each with what the reader writes instead."""
        texts = [read(recipe, name) for name in ["mesh-config.yaml", "policy.yaml", *files]]
        text = "---\n".join(texts).replace("Basic CREDENTIALS", basic("orders-check"))
        for old, new in dict(changes).items():
            require(old in text, f"the recipe has `{old}`")
            text = text.replace(old, new)
        values, *resources = documents(text)
        pod = yaml.safe_load(read(recipe, "pod.yaml")) if (FOLDER / recipe / "pod.yaml").exists() else None
        return Proxy(values["meshConfig"], resources, namespace, labels, secrets, pod)

    def start_sidecar(self, name, recipe, secrets=(), changes=()):
        proxy = self.proxy(recipe, "shop", {"app": "orders"}, secrets, "connection.yaml", changes=changes)
        sidecar = Gateway(name, {"orders": ("orders.example", "")}, is_tls=False)
        self.start_envoy(sidecar, proxy.sidecar(sidecar.port, "orders.shop.svc.cluster.local"))
        return sidecar

    def try_router(self):
        """The trials above also through nginx, which routes by host and normalises paths. It gets no foreign `Host`, and
        the caller's path only in the query.
        """
        names = yaml.safe_load(NAMES)
        policies = read("sidecar-secret", "policy.yaml")
        require(all(f" {field}: {NAMES}\n" in policies for field in ["hosts", "notHosts"]), "both lists are equal")
        for gateway in [self.direct, self.routed]:
            self.require_only_hosts(gateway, names)
        # nginx has one worker, so the log has all earlier questions once it has this one.
        self.expect(200, "a valid token", self.routed, self.token(), "/../last")
        asked = "orders.example /verify/resource=orders;scope=orders:read;exchange=true ?/../last"
        log = self.directory / "router/questions"
        wait_for(f"the line `{asked}`", lambda: asked in log.read_text())
        hosts = {line.split()[0].lower() for line in log.read_text().splitlines()}
        require(hosts == set(names), "the router gets questions only for the service's names", hosts)
        return "works if it [leads the service's names to the region](mesh.md#a-proxy-in-front-of-the-region)"

    def try_faults(self):
        """Wrong credentials, an unknown certificate, and a host that is not listed: 503, 500 and 403, and nothing passes."""
        token = self.token()
        stranger = read("sidecar-hosts", "region.toml").replace("orders", "stranger")
        unknown = self.start_sidecar("unknown", "sidecar-hosts", {"orders-exequatur": self.client_secret(stranger)})
        wrong = self.start_sidecar("wrong", "sidecar-secret", changes={basic("orders-check"): basic("stranger")})
        self.gateways = [gateway for gateway in self.gateways if gateway not in [unknown, wrong]]
        outcome = self.send_once(wrong, token)
        found = (outcome.status, outcome.body, outcome.service)
        require(found == (503, b"", None), "Envoy shows the region's 500 as 503 without a body", found)
        self.expect(500, "a valid token", unknown, token)
        (listing,) = [gateway for gateway in self.gateways if gateway.name == "sidecar-hosts"]
        refusal = self.expect(403, "a host that is not listed", listing, token, host="invoices.example")
        require(json.loads(refusal.body)["error_id"] == "gateway_route_unknown", "the refusal names its cause", refusal.body)

    def try_outage(self):
        """A lost region: with a certificate, 503 and nothing passes; with a secret, the stand-in decides."""
        self.require_outage(following=[self.direct, self.routed])

    def try_types(self):
        """The [files](../services/mesh.md#istio) have only fields of `istio.io/api`, and Kubernetes accepts them by Istio's CRDs."""

        def has_type(message, value):
            try:
                run(PACKAGES / "istio-types", message, stdin=None, input=json.dumps(value))
            except Failed as failure:
                print(failure)
                return False
            return True

        for file in FOLDER.glob("*/mesh-config.yaml"):
            values = yaml.safe_load(file.read_text(encoding="utf-8"))
            require(has_type(MESH_CONFIG, values["meshConfig"]), f"{file.parent.name} has a MeshConfig")
        invented = {"extensionProviders": [{"name": "a", "envoyExtAuthzGrpc": {"contextExtensions": {}}}]}
        require(not has_type(MESH_CONFIG, invented), "a field that Istio lacks is found")

        server = cluster.Cluster(self.directory)
        for definition in documents((PACKAGES / "crds.yaml").read_text()):
            if definition and definition["spec"]["names"]["kind"] in KINDS:
                server.create("apis/apiextensions.k8s.io/v1/customresourcedefinitions", **definition)
        for namespace in {manifest["metadata"]["namespace"] for manifest in manifests()}:
            server.create("api/v1/namespaces", metadata={"name": namespace})

        def submit(manifest):
            path = f"apis/{manifest['apiVersion']}/namespaces/{manifest['metadata']['namespace']}"
            path += f"/{KINDS[manifest['kind']][1]}"
            wait_for(f"the kind {manifest['kind']}", lambda: server.request("GET", path).ok)
            return server.request("POST", f"{path}?dryRun=All&fieldValidation=Strict", **manifest)

        for manifest in manifests():
            kind, name = manifest["kind"], manifest["metadata"]["name"]
            require(has_type(f"{KINDS[kind][0]}.{kind}", manifest["spec"]), f"{name} has the type of a {kind}")
            answer = submit(manifest)
            require(answer.ok, f"Kubernetes accepts the {kind} {name}", answer.text)
        entry = next(manifest for manifest in manifests() if manifest["kind"] == "ServiceEntry")
        del entry["spec"]["hosts"]
        require(submit(entry).status_code == 422, "a missing field is found")
