"""What Istio gives a proxy for the files of region-configs/gateways/istio, as a configuration of Envoy.

No release of Istio is a Go module, so this follows its source: pilot/pkg/security/authz for the filters, and
pilot/pkg/networking/core for listeners, routes and clusters. It leaves out telemetry, the redirection of a pod's
traffic, and TLS between sidecars.

A field that is not translated here is an error. So a recipe cannot rely on a setting that the trials ignore.
"""

import contextlib
import json

from mesh import SERVICE_PORT, SERVICES, address, endpoints, key_pair
from process import require

EXTENSIONS = "type.googleapis.com/envoy.extensions"
RBAC = "envoy.filters.http.rbac"
# `caCertificates` stands for this file of the proxy's image if it is not set.
SYSTEM_AUTHORITIES = "/etc/ssl/certs/ca-certificates.crt"


@contextlib.contextmanager
def fields(message):
    """Yields a copy of a message, from which the caller must remove every field."""
    rest = dict(message)
    yield rest
    require(not rest, "each field of the recipe is translated", list(rest))


def extension(name, kind, **settings):
    return {"name": name, "typed_config": {"@type": f"{EXTENSIONS}.{kind}", **settings}}


def header_names(names):
    patterns = [{"prefix": name[:-1]} if name.endswith("*") else {"exact": name} for name in names]
    return {"patterns": [pattern | {"ignore_case": True} for pattern in patterns]}


def any_host(names):
    """Returns the permission for `hosts`, which `notHosts` negates. It ignores case, and a port is part of the name."""
    matchers = []
    for name in names:
        if name == "*":
            matchers.append({"present_match": True})
        else:
            require("*" not in name, "a host's pattern is translated", name)
            matchers.append({"string_match": {"exact": name, "ignore_case": True}})
    return {"or_rules": {"rules": [{"header": {"name": ":authority", **matcher}} for matcher in matchers]}}


class Proxy:
    """The proxy of a pod with these `labels` in `namespace`.

    `resources` are all manifests of the cluster. `secrets` has the folder of each Secret by its name. `pod` is the
    patch of the pod's Deployment, if it has one.
    """

    def __init__(self, mesh_config, resources, namespace, labels, secrets, pod=None):
        self.resources, self.namespace, self.labels = resources, namespace, labels
        self.secrets = secrets
        self.clusters = {}
        with fields(mesh_config) as mesh:
            self.providers = {provider["name"]: provider for provider in mesh.pop("extensionProviders")}
            normalization = mesh.pop("pathNormalization", {"normalization": "BASE"})["normalization"]
            self.normalizes = {"BASE": True, "NONE": False}[normalization]
        self.mounts = {}
        if pod:
            with fields(pod["spec"]["template"]["metadata"]["annotations"]) as annotations:
                volumes = json.loads(annotations.pop("sidecar.istio.io/userVolume"))
                for name, mount in json.loads(annotations.pop("sidecar.istio.io/userVolumeMount")).items():
                    self.mounts[mount["mountPath"]] = secrets[volumes[name]["secret"]["secretName"]]

    def find(self, kind, *namespaces):
        found = [resource for resource in self.resources if resource["kind"] == kind]
        return [resource for resource in found if not namespaces or resource["metadata"]["namespace"] in namespaces]

    def is_selected(self, labels):
        return labels.items() <= self.labels.items()

    def mounted(self, path):
        folder, name = path.rsplit("/", 1)
        return self.mounts[folder] / name

    def sidecar(self, port, service):
        """Returns the configuration of a sidecar. Its one route takes every host to the pod's own service."""
        hosts = [{"name": "inbound", "domains": ["*"], "routes": [self.route(service, SERVICE_PORT)]}]
        return self.bootstrap(port, {"filters": [self.connection_manager(hosts, is_edge=False)]})

    def gateway(self, port):
        """Returns the configuration of an ingress gateway with one server for HTTPS."""
        (gateway,) = self.find("Gateway", self.namespace)
        with fields(gateway["spec"]) as spec:
            require(self.is_selected(spec.pop("selector")), "the Gateway selects the proxy")
            (server,) = spec.pop("servers")
        with fields(server) as server, fields(server.pop("tls")) as tls:
            require((server.pop("port")["protocol"], tls.pop("mode")) == ("HTTPS", "SIMPLE"), "the gateway ends TLS")
            served, secret = server.pop("hosts"), self.secrets[tls.pop("credentialName")]
        hosts = []
        for service in self.find("VirtualService"):
            with fields(service["spec"]) as spec:
                (name,), (rule,) = spec.pop("hosts"), spec.pop("http")
                is_bound = spec.pop("gateways") == [f"{self.namespace}/{gateway['metadata']['name']}"]
            require(is_bound and f"{service['metadata']['namespace']}/{name}" in served, f"the Gateway serves {name}")
            with fields(rule) as rule:
                (target,) = rule.pop("route")
            with fields(target) as target, fields(target.pop("destination")) as destination:
                route = self.route(destination.pop("host"), destination.pop("port")["number"])
            hosts.append({"name": name, "domains": [name], "routes": [route]})
        context = {"tls_certificates": [key_pair(secret / "tls.crt", secret / "tls.key")]}
        socket = extension("tls", "transport_sockets.tls.v3.DownstreamTlsContext", common_tls_context=context)
        chain = {"filters": [self.connection_manager(hosts, is_edge=True)], "transport_socket": socket}
        return self.bootstrap(port, chain)

    def bootstrap(self, port, chain):
        listener = {"address": address("127.0.0.1", port), "filter_chains": [chain]}
        return {"static_resources": {"listeners": [listener], "clusters": list(self.clusters.values())}}

    def route(self, service, port):
        assignment = endpoints(service, SERVICES[service.removesuffix(".shop.svc.cluster.local")], port)
        self.clusters[service] = {"name": service, "type": "STATIC", "load_assignment": assignment}
        return {"match": {"prefix": "/"}, "route": {"cluster": service, "timeout": "0s"}}

    def connection_manager(self, hosts, is_edge):
        router = extension("envoy.filters.http.router", "filters.http.router.v3.Router")
        return extension(
            "envoy.filters.network.http_connection_manager",
            "filters.network.http_connection_manager.v3.HttpConnectionManager",
            stat_prefix="istio",
            normalize_path=self.normalizes,
            path_with_escaped_slashes_action="KEEP_UNCHANGED",
            use_remote_address=is_edge,
            upgrade_configs=[{"upgrade_type": "websocket"}],
            route_config={"virtual_hosts": hosts, "ignore_port_in_host_matching": is_edge},
            http_filters=[*self.policy_filters(), router],
        )

    def policy_filters(self):
        """Returns the filters of the policies. Istio evaluates CUSTOM before DENY."""
        filters = {"CUSTOM": [], "DENY": []}
        for policy in self.find("AuthorizationPolicy", self.namespace):
            with fields(policy["spec"]) as spec:
                require(self.is_selected(spec.pop("selector")["matchLabels"]), "the policy selects the proxy")
                action, rules = spec.pop("action"), spec.pop("rules")
                policies = {str(number): self.rule(rule) for number, rule in enumerate(rules)}
                if action == "CUSTOM":
                    filters[action] += self.custom(spec.pop("provider")["name"], policies)
                else:
                    rules = {"action": action, "policies": policies}
                    filters[action].append(extension(RBAC, "filters.http.rbac.v3.RBAC", rules=rules))
        return filters["CUSTOM"] + filters["DENY"]

    def rule(self, rule):
        """Translates a rule that matches every request, or those that have certain hosts or headers."""
        conditions, permissions = [], []
        with fields(rule) as rule:
            for target in rule.pop("to", [{"operation": {}}]):
                with fields(target) as target, fields(target.pop("operation")) as operation:
                    parts = []
                    if names := operation.pop("hosts", []):
                        parts.append(any_host(names))
                    if names := operation.pop("notHosts", []):
                        parts.append({"not_rule": any_host(names)})
                permissions.append({"and_rules": {"rules": parts or [{"any": True}]}})
            for condition in rule.pop("when", []):
                with fields(condition) as condition:
                    attribute, name = condition.pop("key").removesuffix("]").split("[")
                    require((attribute, condition.pop("values")) == ("request.headers", ["*"]), "a header is present")
                conditions.append({"header": {"name": name, "present_match": True}})
        return {"permissions": permissions, "principals": [{"and_ids": {"ids": conditions or [{"any": True}]}}]}

    def custom(self, name, policies):
        """Returns a filter that only notes whether a rule matches, and one that asks the provider if so."""
        prefix = f"istio-ext-authz-{name}"
        rules = {"action": "DENY", "policies": {f"{prefix}-{key}": policy for key, policy in policies.items()}}
        shadow = {"shadow_rules": rules, "shadow_rules_stat_prefix": "istio_ext_authz_"}
        path = [{"key": "istio_ext_authz_shadow_effective_policy_id"}]
        settings = self.provider(name) | {
            "transport_api_version": "V3",
            "filter_enabled_metadata": {"filter": RBAC, "path": path, "value": {"string_match": {"prefix": prefix}}},
        }
        return [
            extension(RBAC, "filters.http.rbac.v3.RBAC", **shadow),
            extension("envoy.filters.http.ext_authz", "filters.http.ext_authz.v3.ExtAuthz", **settings),
        ]

    def provider(self, name):
        (kind,) = self.providers[name].keys() - {"name"}
        with fields(self.providers[name][kind]) as provider:
            host, timeout = provider.pop("service"), provider.pop("timeout", "600s")
            cluster = self.external_cluster(host, provider.pop("port"))
            settings = {"status_on_error": {"code": int(provider.pop("statusOnError", "403"))}}
            if kind == "envoyExtAuthzGrpc":
                target = {"cluster_name": cluster, "authority": host}
                return settings | {"grpc_service": {"envoy_grpc": target, "timeout": timeout}}
            added = sorted(provider.pop("includeAdditionalHeadersInCheck").items())
            service = {
                "server_uri": {"uri": f"http://{host}", "cluster": cluster, "timeout": timeout},
                "path_prefix": provider.pop("pathPrefix"),
                "authorization_request": {"headers_to_add": [{"key": key, "value": value} for key, value in added]},
                "authorization_response": {
                    "allowed_upstream_headers": header_names(provider.pop("headersToUpstreamOnAllow")),
                    "allowed_client_headers": header_names(provider.pop("headersToDownstreamOnDeny")),
                },
            }
            allowed = header_names(provider.pop("includeRequestHeadersInCheck"))
            return settings | {"http_service": service, "allowed_headers": allowed}

    def external_cluster(self, host, number):
        """Adds the cluster of a ServiceEntry, and returns its name."""
        name = f"outbound|{number}||{host}"
        (entry,) = [entry["spec"] for entry in self.find("ServiceEntry") if entry["spec"]["hosts"] == [host]]
        with fields(entry) as entry:
            del entry["hosts"]
            require(entry.pop("location") == "MESH_EXTERNAL", "the region is outside the mesh")
            (port,), (endpoint,) = entry.pop("ports"), entry.pop("endpoints")
            kind = {"DNS": "STRICT_DNS", "STATIC": "STATIC"}[entry.pop("resolution")]
        require(port["number"] == number, "the ServiceEntry has the provider's port")
        assignment = endpoints(name, endpoint["address"], port["targetPort"])
        cluster = {"name": name, "type": kind, "dns_lookup_family": "V4_ONLY", "load_assignment": assignment}
        is_http2 = {"GRPC": True, "HTTP": False}[port["protocol"]]
        if is_http2:
            options = "upstreams.http.v3.HttpProtocolOptions"
            settings = extension("", options, explicit_http_config={"http2_protocol_options": {}})["typed_config"]
            cluster["typed_extension_protocol_options"] = {f"envoy.extensions.{options}": settings}
        self.clusters[name] = cluster | self.tls(host, is_http2)
        return name

    def tls(self, host, is_http2):
        rules = [rule["spec"] for rule in self.find("DestinationRule", self.namespace, "istio-system")]
        (rule,) = [rule for rule in rules if rule["host"] == host]
        with fields(rule) as rule, fields(rule.pop("trafficPolicy")) as policy, fields(policy.pop("tls")) as tls:
            del rule["host"]
            selector = rule.pop("workloadSelector", {"matchLabels": {}})
            require(self.is_selected(selector["matchLabels"]), "the DestinationRule selects the proxy")
            mode = tls.pop("mode")
            if mode == "DISABLE":
                return {}
            context = {"alpn_protocols": ["h2"] if is_http2 else []}
            if mode == "SIMPLE":
                authorities = SYSTEM_AUTHORITIES
            else:
                require(mode == "MUTUAL", "the mode of TLS is translated", mode)
                if "credentialName" in tls:
                    secret = self.secrets[tls.pop("credentialName")]
                    files = [secret / name for name in ["tls.crt", "tls.key", "ca.crt"]]
                else:
                    files = [self.mounted(tls.pop(name)) for name in ["clientCertificate", "privateKey", "caCertificates"]]
                context["tls_certificates"], authorities = [key_pair(*files[:2])], files[2]
            context["validation_context"] = {
                "trusted_ca": {"filename": str(authorities)},
                "match_subject_alt_names": [{"exact": name} for name in tls.pop("subjectAltNames")],
            }
            kind = "transport_sockets.tls.v3.UpstreamTlsContext"
            return {"transport_socket": extension("tls", kind, sni=tls.pop("sni"), common_tls_context=context)}
