"""What makes a `Cluster` run pods: controllers, scheduler, and one machine with kubelet, kube-proxy and containerd.

The machine is the sandbox. It enforces neither limits of resources nor network policies.
"""

import json
import os
import pathlib

import cluster
import image
from component import CONDA
from process import run, spawn, wait_for

PACKAGES = [*cluster.PACKAGES, "kubernetes-node==1.34.3", "kubernetes-client==1.34.3"]
DEBIAN = [*image.DEBIAN, "containerd", "runc", "containernetworking-plugins", "catatonit", "iptables", "dnsmasq-base"]
# Pods reach the servers of the sandbox at this address.
ADDRESS, PODS = "10.88.0.1", "10.88.0.0/24"
ADMISSION = "admissionregistration.k8s.io/v1beta1"
# A volume whose claim was deleted is not used again.
VOLUMES = 36
# These policies are not yet enabled by default.
MUTATING_POLICIES = ["--feature-gates=MutatingAdmissionPolicy=true", f"--runtime-config={ADMISSION}=true"]
PAUSE = "registry.example/pause:1"
CONTAINERD = """version = 2
root = "{directory}/containerd"
[plugins."io.containerd.grpc.v1.cri"]
sandbox_image = "{pause}"
disable_cgroup = true
disable_apparmor = true
restrict_oom_score_adj = true
cni = {{ bin_dir = "/usr/lib/cni", conf_dir = "{directory}/cni" }}
[plugins."io.containerd.grpc.v1.cri".containerd.runtimes.runc]
runtime_type = "io.containerd.runc.v2"
options = {{ BinaryName = "{directory}/runtime" }}
"""
BRIDGE = {"type": "bridge", "bridge": "pods", "isGateway": True, "hairpinMode": True}
IPAM = {"type": "host-local", "subnet": PODS, "routes": [{"dst": "0.0.0.0/0"}]}
KUBELET = {
    "apiVersion": "kubelet.config.k8s.io/v1beta1",
    "kind": "KubeletConfiguration",
    "authentication": {"anonymous": {"enabled": True}, "webhook": {"enabled": False}},
    "authorization": {"mode": "AlwaysAllow"},
    "cgroupsPerQOS": False,
    "enforceNodeAllocatable": [],
    "failSwapOn": False,
    "localStorageCapacityIsolation": False,
    "evictionHard": {"memory.available": "0%"},
    "oomScoreAdj": 0,
    "syncFrequency": "3s",
}
# The kubelet sets these for the whole machine, unless it reads these values.
SYSCTLS = {
    "vm/overcommit_memory": 1,
    "vm/panic_on_oom": 0,
    "kernel/panic": 10,
    "kernel/panic_on_oops": 1,
    "kernel/keys/root_maxkeys": 1_000_000,
    "kernel/keys/root_maxbytes": 25_000_000,
}


def protect_machine(directory):
    """Keeps the kubelet and containerd from changing the kernel's settings and cgroups, which have no sandbox."""
    for name, value in SYSCTLS.items():
        file = directory / name.replace("/", ".")
        file.write_text(f"{value}\n")
        run("mount", "--bind", file, f"/proc/sys/{name}")
    for path in run("findmnt", "--list", "--noheadings", "--output", "TARGET", "--types", "cgroup,cgroup2").split():
        run("mount", "-o", "remount,bind,ro", path)


def create(kind, name, spec, version="v1"):
    manifest = {"apiVersion": version, "kind": kind, "metadata": {"name": name}, "spec": spec}
    run("kubectl", "create", "--filename", "-", stdin=None, input=json.dumps(manifest))


class Worker:
    """A running cluster, which `kubectl` and `helm` use. It needs the base of `image.build`."""

    def __init__(self, directory):
        self.directory = directory
        protect_machine(directory)
        self.start_network()
        self.start_containerd()
        self.start_kubernetes()
        for number in range(VOLUMES):
            self.add_volume(f"volume-{number}")

    def start_network(self):
        run("ip", "link", "add", "pods", "address", "02:00:00:00:00:01", "up", "type", "bridge")
        run("ip", "address", "add", f"{ADDRESS}/24", "dev", "pods")
        run("ip", "route", "add", "default", "dev", "pods")
        for folder in ["cni", "hosts"]:
            (self.directory / folder).mkdir()
        network = {"cniVersion": "1.0.0", "name": "pods", "plugins": [BRIDGE | {"ipam": IPAM}]}
        (self.directory / "cni/pods.conflist").write_text(json.dumps(network))
        run("dnsmasq", "--no-resolv", "--no-hosts", "--local=/#/", f"--hostsdir={self.directory}/hosts")
        resolver = pathlib.Path("/etc/resolv.conf")
        resolver.unlink(missing_ok=True)
        resolver.write_text(f"nameserver {ADDRESS}\n")

    def start_containerd(self):
        # With this option, runc needs no cgroup of its own.
        (self.directory / "runtime").write_text('#!/bin/sh\nexec runc --rootless=true "$@"\n')
        (self.directory / "runtime").chmod(0o755)
        (self.directory / "containerd.toml").write_text(CONTAINERD.format(directory=self.directory, pause=PAUSE))
        server = spawn(self.directory, "containerd", "--config", "containerd.toml")
        wait_for("containerd", pathlib.Path("/run/containerd/containerd.sock").exists, server)
        self.build(PAUSE, 'FROM localhost/base\nCOPY catatonit /\nENTRYPOINT ["/catatonit", "-P"]\n', "/usr/bin")

    def start_kubernetes(self):
        directory, file = self.directory, self.directory / "kubeconfig"
        self.cluster = cluster.Cluster(directory, "--kubelet-preferred-address-types", "InternalIP", *MUTATING_POLICIES)
        os.environ |= {"KUBECONFIG": str(file), "HOME": str(directory), "PATH": f"{CONDA}:{os.environ['PATH']}"}
        parts = {
            "cluster": {"server": cluster.ADDRESS, "certificate-authority": str(self.cluster.certificate)},
            "user": {"token": cluster.ADMINISTRATOR},
            "context": {"cluster": "interop", "user": "interop"},
        }
        lists = {f"{kind}s": [{"name": "interop", kind: part}] for kind, part in parts.items()}
        file.touch(0o600)
        file.write_text(json.dumps(lists | {"current-context": "interop"}))
        for program in ["kube-controller-manager", "kube-scheduler"]:
            spawn(directory, program, "--kubeconfig", file, "--secure-port=0", "--leader-elect=false")
        machine = ["--kubeconfig", file, "--hostname-override=worker"]
        spawn(directory, "kube-proxy", *machine, "--conntrack-max-per-core=0", "--oom-score-adj=0")
        (directory / "kubelet.json").write_text(json.dumps(KUBELET | {"podLogsDir": str(directory / "pods")}))
        options = ["--config=kubelet.json", "--node-ip", ADDRESS, "--root-dir", directory / "kubelet"]
        kubelet = spawn(directory, "kubelet", *machine, *options)
        wait_for("the kubelet", lambda: " Ready " in run("kubectl", "get", "nodes"), kubelet, pause=1)

    def name(self, host, address):
        """Sets a DNS record."""
        file, line = self.directory / "hosts" / host, f"{address} {host}\n"
        if not file.exists() or file.read_text() != line:
            file.write_text(line)

    def load(self, name):
        """Gives an image of Buildah to containerd, as a pull from a registry would."""
        archive = self.directory / "image.tar"
        run("buildah", "push", name, f"docker-archive:{archive}:{name}")
        run("ctr", "--namespace", "k8s.io", "images", "import", archive)
        archive.unlink()

    def build(self, name, containerfile, context):
        image.build_text(name, containerfile, context)
        self.load(name)

    def add_volume(self, name):
        """Adds a volume that one claim can use, and returns its folder."""
        folder = self.directory / "volumes" / name
        folder.mkdir(parents=True)
        # Some provisioners use this mode.
        folder.chmod(0o777)
        terms = [{"matchExpressions": [{"key": "kubernetes.io/hostname", "operator": "Exists"}]}]
        place = {"local": {"path": str(folder)}, "nodeAffinity": {"required": {"nodeSelectorTerms": terms}}}
        create("PersistentVolume", name, place | {"accessModes": ["ReadWriteOnce"], "capacity": {"storage": "10Gi"}})
        return folder

    def claim(self, name):
        """Adds a volume with its claim, and returns its folder."""
        folder, size = self.add_volume(name), {"requests": {"storage": "1Gi"}}
        create("PersistentVolumeClaim", name, {"accessModes": ["ReadWriteOnce"], "resources": size, "volumeName": name})
        return folder

    def assign_ids(self, namespace, number):
        """Sets the user of each container and the `fsGroup` of each new pod, as OpenShift's `restricted-v2` does."""
        containers = ", ".join(
            f"{kind}: object.spec.?{kind}.orValue([]).map(container, Object.spec.{kind}{{name: container.name, "
            f"securityContext: Object.spec.{kind}.securityContext{{runAsUser: {number}}}}})"
            for kind in ["initContainers", "containers"]
        )
        group = f"securityContext: Object.spec.securityContext{{fsGroup: {number}}}"
        change = {"expression": f"Object{{spec: Object.spec{{{group}, {containers}}}}}"}
        pods = {"apiGroups": [""], "apiVersions": ["v1"], "operations": ["CREATE"], "resources": ["pods"]}
        selector = {"matchLabels": {"kubernetes.io/metadata.name": namespace}}
        policy = {
            "matchConstraints": {"namespaceSelector": selector, "resourceRules": [pods]},
            "mutations": [{"patchType": "ApplyConfiguration", "applyConfiguration": change}],
            "reinvocationPolicy": "Never",
        }
        create("MutatingAdmissionPolicy", namespace, policy, ADMISSION)
        create("MutatingAdmissionPolicyBinding", namespace, {"policyName": namespace}, ADMISSION)
        # The API server loads a policy a little later. This pod is only tried, and not created.
        secure = {"allowPrivilegeEscalation": False, "capabilities": {"drop": ["ALL"]}}
        limits = {"limits": {"cpu": "1m", "memory": "1Mi"}}
        probe = {"name": "probe", "image": PAUSE, "securityContext": secure, "resources": limits}
        context = {"runAsNonRoot": True, "seccompProfile": {"type": "RuntimeDefault"}}
        pod = {"metadata": {"name": "probe"}, "spec": {"securityContext": context, "containers": [probe]}}
        path = f"api/v1/namespaces/{namespace}/pods?dryRun=All"
        wait_for("the policy for ids", lambda: str(number) in self.cluster.request("POST", path, **pod).text, pause=1)

    def define(self, group, kind):
        """Defines a custom resource that may have any content."""
        plural, schema = f"{kind.lower()}s", {"type": "object", "x-kubernetes-preserve-unknown-fields": True}
        versions = [{"name": "v1", "served": True, "storage": True, "schema": {"openAPIV3Schema": schema}}]
        spec = {"group": group, "scope": "Namespaced", "names": {"kind": kind, "plural": plural}, "versions": versions}
        create("CustomResourceDefinition", f"{plural}.{group}", spec, "apiextensions.k8s.io/v1")
        wait_for(kind, lambda: self.cluster.request("GET", f"apis/{group}/v1/{plural}").ok)
