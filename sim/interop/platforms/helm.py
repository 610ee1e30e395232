"""The chart, by the commands of node/docs/*/kubernetes*.md. Most trials continue with the region of the last."""

import concurrent.futures
import contextlib
import json
import os
import re
import shutil
import subprocess
import textwrap
import threading
import time
import tomllib

import requests

import image
import network
import vault_server
import worker
from component import TOP, Component
from helm_region import SHRINK_REFUSAL, HelmRegion, block, get, sql, start_servers
from hsm import PIN
from imitation import Imitation
from process import require, run, wait_for
from region import decoded

CHART = TOP / "node/packaging/helm"
SOFTHSM = """replicas: 1
shrinkGuard: {{ singlePod: true }}
database: {{ url: postgres://exequatur@db.example/ap-southeast }}
extraEnv: [{{ name: SOFTHSM2_CONF, value: /opt/vendor/softhsm2.conf }}]
extraVolumes: [{{ name: tokens, persistentVolumeClaim: {{ claimName: tokens }} }}]
extraVolumeMounts: [{{ name: tokens, mountPath: {tokens} }}]
"""
PARENT = "apiVersion: v2\nname: platform\nversion: 1.0.0\n"
# A second region of the parent, which has no values and must not be rendered.
UNUSED = "  - { name: exequatur, version: 0.4.0, alias: unused, condition: unused.enabled }\n"
PARENT_VALUES = """unused: { enabled: false }
global: { imagePullSecrets: [registry], key: "-----BEGIN PRIVATE KEY-----" }
"""
# The first id of a project of OpenShift.
ASSIGNED_ID = 1_000_680_000
FILES = "rules=rules.toml,database.ca=ca.pem,transit.ca=ca.pem"
BALANCER_JOB = "exequatur-balancer"
OPERATOR = "spiffe://example/operator/lead"
# The ids of two users at the provider.
USER, BLOCKED_USER = "user-who-stays", "user-who-is-blocked"
# Wrong values, and a part of each message.
MISTAKES = {
    "replicas=2": "replicas",
    "replicas=1": "lose its majority",
    "replica=3": "'replica' not allowed",
    "transit.addresses={http://vault.example}": "https://",
    "pkcs11.module=/lib.so": "missing property 'slot'",
    "pkcs11.module=/lib.so,pkcs11.slot=eu": "exactly one of",
    "database.url=postgres://eu:secret@db.example/eu": "has a password",
    "peer.address=eu.example:8445": "POD_",
    "rules=": "--set-file",
    "rules=rules.toml": "not TOML",
    "rules=keys.certificates=true": "write a table [keys]",
    "rules=[region]": "https://",
    "files.key=-----BEGIN PRIVATE KEY-----": "has a private key",
    "database.url=postgres://eu@host:secret@db.example/eu": "has a password",
    "rulesSecrets[0].secret.name=exequatur": "belong to the node",
    "transit.addresses={https://eu:secret@vault.example}": "has credentials",
    "peer.from[0].namespaceSelector.matchLabel.a=b": "matchLabel",
    "peer.service.type=LoadBalancer": "set `peer.address`",
    "replicas=1,repair.pods={2}": "the only pod",
    "rules=[listen]": "has [listen]",
    "rules=[keys.aws_kms]": "has keys.aws_kms",
    "awsKms.region=eu-central-1,awsKms.aliasPrefix=eu,awsKms.credentials=secret": "exactly one of",
    "shrinkGuard.singlePod=true": "set it to false",
    r"commonLabels.app\.kubernetes\.io/name=other": "by which the chart selects",
    r"podLabels.app\.kubernetes\.io/component=other": "by which the chart selects",
    "podSecurityContext.fsGroupChangePolicy=Always": "must be OnRootMismatch",
    "serviceAccount.create=false": "set `serviceAccount.name`",
    "serviceAccount.create=false,serviceAccount.name=own,serviceAccount.annotations.a=b": "has no effect",
    "admin.enabled=true": "`admin.clientCa` is missing",
    "admin.service.type=ClusterIP": "set `admin.enabled`",
    "tracing.endpoint=https://eu:secret@collector.example": "/tracing/endpoint",
    "balancer.config=global": "export it with --",
    "resources.limits.memory=256Mi": "needs at least 448Mi",
    "fullnameOverride=Tokens": "must begin with a letter",
}


@contextlib.contextmanager
def load(region, clients=None):
    """Asks for tokens, on new connections and on a kept one, and repeats no request. Each must succeed."""
    done = threading.Event()

    def ask(client):
        count = 0
        while not done.wait(0.02):
            region.token(client)
            count += 1
        return count

    with concurrent.futures.ThreadPoolExecutor() as pool:
        running = [pool.submit(ask, client) for client in clients or [requests, requests.Session()]]
        try:
            yield
        finally:
            done.set()
        counts = [client.result() for client in running]
        print("tokens under load:", counts)
        require(all(counts), "each client gets tokens")


def claims():
    return {claim["metadata"]["uid"] for claim in get("persistentvolumeclaims")["items"]}


class Helm(Component):
    title = "Helm"
    conda = ["kubernetes-helm==4.2.0", *worker.PACKAGES, *vault_server.PACKAGES]
    debian = [*worker.DEBIAN, "postgresql", "softhsm2", "busybox-static", "haproxy"]

    def install(self):
        super().install()
        image.install(self.directory)

    def version(self):
        return self.conda[0].split("==")[1]

    def start(self):
        super().start()
        # The page's commands run in the folder of a region.
        self.program = self.program.resolve()
        self.image = image.build(self.directory, self.program)
        self.worker = worker.Worker(self.directory)
        self.worker.load(self.image)
        start_servers(self.worker)
        self.provider = Imitation(self.directory, worker.ADDRESS)
        run("helm", "package", CHART, cwd=self.directory)
        self.region = HelmRegion(self.worker, self.provider, "eu-central")

    def try_install(self):
        """`helm install` of three pods under `restricted` and a quota; they log in at Vault as a service account."""
        self.region.follow("Install", 1)
        self.region.wait_for_voters(3)
        require(self.region.is_active(self.region.token()), "the token is active")

    def try_mistakes(self):
        """Wrong values, and fewer pods than before."""
        for values, message in MISTAKES.items():
            command = ["helm", "upgrade", "exequatur", CHART, "--reuse-values", "--dry-run=server", "--set", values]
            done = subprocess.run(command, capture_output=True, text=True)
            require(done.returncode and message in done.stderr, f"Helm refuses {values}", done.stderr)
        return "refused, with the cause"

    def try_monitoring(self):
        """The `ServiceMonitor` leads to the metrics of each pod, under the job that the alerts expect."""
        for kind in ["ServiceMonitor", "PrometheusRule"]:
            self.worker.define("monitoring.coreos.com", kind)
        values = "monitoring.serviceMonitor=true,monitoring.alerts=true"
        run("helm", "upgrade", "exequatur", CHART, "--reuse-values", "--set", values)
        monitor = get("servicemonitor/exequatur")["spec"]
        selector = ",".join(map("=".join, monitor["selector"]["matchLabels"].items()))
        # A slice has the labels of its Service.
        (targets,) = get("endpointslices", "--selector", selector)["items"]
        (port,) = [port["port"] for port in targets["ports"] if port["name"] == monitor["endpoints"][0]["port"]]
        hosts = [pod["addresses"][0] for pod in targets["endpoints"]]
        pages = [requests.get(f"http://{host}:{port}/metrics", timeout=30) for host in hosts]
        require(sum("exequatur_health_check_ready" in page.text for page in pages) == 3, "three pods have metrics")
        rules = [rule for group in get("prometheusrule/exequatur")["spec"]["groups"] for rule in group["rules"]]
        jobs = {job for rule in rules for job in re.findall(r'job="(.*?)"', rule["expr"])}
        expected = {targets["metadata"]["labels"][monitor["jobLabel"]], BALANCER_JOB}
        require(jobs == expected, "the alerts name the job, and that of the balancer", jobs)

    def try_watch(self):
        """Changed rules under load, with no restart and no failed request."""
        before = self.region.containers()
        require(not self.region.exchange(scope="orders:write").ok, "the scope is unknown")
        with load(self.region):
            self.region.edit('"orders:read"', '"orders:read", "orders:write"')
            self.region.edit("[limits]", "[keys]\ncertificates = true\n\n[limits]")
            self.region.follow("Change and update")
            wait_for("the new scope", lambda: self.region.exchange(scope="orders:write").ok, pause=1)
        require(self.region.containers() == before, "no container restarts")
        require(not get("servicemonitors")["items"], "a value that the upgrade omits is removed")
        check = block("Change and update", "sh", 1).replace("exequatur config", f"{self.program} config")
        require("ok: region" in self.region.shell(check), "the rules pass the check")

    def try_update(self):
        """A changed machine setting under load: a rolling update with no failed request."""
        before = self.region.containers()
        with load(self.region):
            self.region.edit("[limits]", "[limits]\nconnections = 2000")
            self.region.follow("Change and update")
        require(self.region.containers().isdisjoint(before), "each pod is replaced")

    def build_haproxy(self, name):
        """Builds an image that has only Debian's HAProxy and its libraries."""
        root = self.directory / "haproxy"
        for file in ["/usr/sbin/haproxy", *re.findall(r"(/\S+) \(0x", run("ldd", "/usr/sbin/haproxy"))]:
            copy = root / file.removeprefix("/")
            copy.parent.mkdir(parents=True, exist_ok=True)
            shutil.copy(file, copy)
        self.worker.build(name, "FROM scratch\nCOPY . /\nENV PATH=/usr/sbin\n", root)

    def try_balancer(self):
        """[The balancer](../operate/kubernetes-federation.md#add-the-balancer) with the exported file, and its metrics. One of its pods is
        replaced under load, with no failed request."""
        region, heading = self.region, "Add the balancer"
        values = block(heading, "yaml")
        self.build_haproxy(re.search(r"image: (\S+)", values)[1])
        # This cluster has no DNS server that knows its pods.
        for pod in get("pods")["items"]:
            name = f"{pod['metadata']['name']}.exequatur-nodes.{region.name}.svc.cluster.local"
            self.worker.name(name, pod["status"]["podIP"])
        region.follow(heading)
        region.add_values(values + "monitoring: { serviceMonitor: true }\n")
        region.follow(heading, 1)
        self.worker.name(f"{region.name}.example", get("service/exequatur-balancer")["spec"]["clusterIP"])

        monitor = get("servicemonitor/exequatur-balancer")["spec"]
        (endpoint,) = monitor["endpoints"]
        labels = {rule["targetLabel"]: rule["replacement"] for rule in endpoint["relabelings"]}
        require(labels == {"job": BALANCER_JOB, "region": region.name}, "the metrics get the alerts' labels", labels)
        selector = ",".join(map("=".join, monitor["selector"]["matchLabels"].items()))

        def served():
            (targets,) = get("endpointslices", "--selector", selector)["items"]
            (port,) = [port["port"] for port in targets["ports"] if port["name"] == endpoint["port"]]
            urls = [f"http://{pod['addresses'][0]}:{port}/metrics" for pod in targets["endpoints"]]
            pages = "".join(requests.get(url, timeout=30).text for url in urls)
            counts = re.findall(r'haproxy_backend_http_requests_total\{proxy="home"\} (\d+)', pages)
            return len(counts) == 2 and all(map(int, counts))

        wait_for("requests at both pods", lambda: region.token(requests) and served())
        # A kept connection ends with its pod, so only new ones are used.
        with load(region, [requests]):
            run("kubectl", "delete", "pod", get("pods", "--selector", selector)["items"][0]["metadata"]["name"])
            region.shell("kubectl rollout status deployment/exequatur-balancer")

        # The later trials replace the nodes' pods, whose names would then be wrong.
        file = region.directory / "values.yaml"
        file.write_text(file.read_text().split(values)[0])
        region.follow("Change and update")
        region.shell(f"kubectl wait --for delete --timeout 2m pod --selector {selector}")
        region.wait_for_pods()

    def try_empty_volume(self):
        """A pod's volume deleted under load, with no failed request."""
        before = self.region.wait_for_voters(3)
        with load(self.region):
            self.region.follow("Repair")
            wait_for("a new voter", lambda: self.region.wait_for_voters(3) != before, pause=1)

    @contextlib.contextmanager
    def keeping_tokens(self):
        """Requires that the region has three voters afterwards, and still knows which tokens are revoked."""
        kept, revoked = self.region.token(), self.region.token()
        require(self.region.post("revoke", token=revoked).ok, "the region revokes a token")
        yield
        self.region.wait_for_voters(3)
        require(self.region.is_active(kept) and not self.region.is_active(revoked), "both tokens keep their state")
        self.region.token()

    def try_recovery(self):
        """Two of three volumes lost, and `recover --unsafe` on the stopped third pod."""
        with self.keeping_tokens():
            self.region.follow("Repair", 1)
            lost = re.search(r"recover --unsafe (--lost .*)", self.region.follow("Recover a lost quorum"))
            require(lost, "`recover` names the lost nodes")
            self.region.shell(block("Recover a lost quorum", "sh", 1).replace("--lost NODE --lost NODE", lost[1]))
            self.region.follow("Repair", 2)

    def lose_volumes(self):
        run("helm", "uninstall", "exequatur")
        run("kubectl", "delete", "pvc", "--selector", "app.kubernetes.io/instance=exequatur")

    def require_refused_install(self, advice):
        """Installs the region as if nothing had happened, and requires that `init` names this step."""
        self.region.shell(block("Install", "sh", 1).split("kubectl")[0])
        wait_for("a refusal of `init`", lambda: advice in json.dumps(get("pods")), pause=1)

    def try_restore(self):
        """All volumes lost: `init` refuses, and `recover --database-intact` keeps the tokens."""
        with self.keeping_tokens():
            self.lose_volumes()
            self.require_refused_install("`exequatur recover`")
            # The refused pods have got claims.
            self.region.shell(block("Recover a region", "sh").replace(",repair.newVolumes=[0]", ""))
            print(self.region.follow("Recover a region", 3))
            self.region.follow("Repair", 2)

    def try_backup(self):
        """`backup` and `backup verify`, with the file and the shares on standard output and input."""
        self.region.follow("Back up")
        said = self.region.follow("Back up", 1)
        require("complete and undamaged" in said, "the daily job checks its file without the shares", said)
        for name in ["first.backup", "first.share", "second.share"]:
            file = (self.region.directory / name).stat()
            require(file.st_size and not file.st_mode & 0o077, f"only its owner can read {name}", file)
        verify = "kubectl exec -i exequatur-0 -- exequatur backup verify - --shares - -"
        said = self.region.shell(f"cat second.share first.share daily.backup | {verify}")
        require("the whole file opens" in said, "the first shares open a later backup", said)

    def try_disaster(self):
        """All volumes and the database lost: `init` refuses, and `recover` from a backup keeps `sub` and a block."""
        before = self.region.token(sub=USER)
        self.region.token(sub=BLOCKED_USER)
        revoke = "revoke subject --provider global --from - --mode block --for 1d --operator interop"
        self.region.shell(f"printf %s {BLOCKED_USER} | kubectl exec -i exequatur-0 -- exequatur {revoke}")
        self.region.follow("Back up", 1)

        self.lose_volumes()
        sql(f'DROP DATABASE "{self.region.name}" WITH (FORCE)')
        sql(f'CREATE DATABASE "{self.region.name}" OWNER exequatur')
        self.require_refused_install("`exequatur recover FILE --shares")
        # As in a new cluster, the repair pod finds no claim.
        self.lose_volumes()

        self.region.follow("Recover a region")
        said = self.region.follow("Recover a region", 1)
        print(said)
        require("eu-central continues on this machine" in said, "the region is recovered", said)
        self.region.follow("Repair", 2)
        self.region.follow("Recover a region", 2)
        self.region.wait_for_voters(3)
        after = self.region.token(sub=USER)
        require(decoded(after)[1]["sub"] == decoded(before)[1]["sub"], "the user keeps the `sub`")
        require(self.region.is_active(after) and not self.region.is_active(before), "only earlier tokens have ended")
        # The login is later than the block, so a mere cut-off would let it pass.
        refused = self.region.exchange(sub=BLOCKED_USER, auth_time=int(time.time()))
        require(refused.status_code == 400 and "subject_blocked" in refused.text, "the block holds", refused.text)

    def try_copy(self):
        """A file copied from a pod with an added container."""
        # The cluster gets this image only now, so that no backup or recovery above can depend on it.
        recipe = 'FROM scratch\nCOPY busybox /bin/\nRUN ["/bin/busybox", "--install", "-s", "/bin"]\n'
        self.worker.build("docker.io/library/busybox:1.37-musl", recipe, "/bin")
        self.region.run("backup", "copied.backup", "--shares", "third.share", "fourth.share")
        self.region.follow("Copy a file from a pod")
        self.region.shell("kubectl cp --container files exequatur-0:/tmp/copied.backup copied.backup")
        require((self.region.directory / "copied.backup").stat().st_size, "the file has arrived")

    def try_federation(self):
        """A second region of three pods joins by an invite, with a Service for each pod, and restarts under load."""
        self.region.follow("Join other regions")
        other = HelmRegion(self.worker, self.provider, "us-east")
        shutil.copy(self.region.directory / "us-east.invite", other.directory)
        other.add_values(block("Join other regions", "yaml"))
        other.follow("Join other regions", 1)
        for pod in ["exequatur-0", "exequatur-1", "exequatur-2"]:
            self.worker.name(f"{pod}.us-east.example", get("service", pod)["spec"]["clusterIP"])
        pattern = re.compile(r"exequatur (approve us-east --fingerprint \S+)")
        advice = wait_for("the fingerprint", lambda: pattern.search(other.follow("Join other regions", 2)), pause=1)[1]
        self.region.run(*advice.split(), "--yes")
        other.wait_for_pods()
        names = re.compile(r"exequatur-\d\.us-east\.example:8445")
        wait_for("a name for each pod", lambda: len(set(names.findall(self.region.status()))) == 3, pause=1)
        token = other.token()
        require(other.post("revoke", token=token).ok, "the ledger takes a revocation of the new region")
        with load(other):
            other.shell("kubectl rollout restart statefulset/exequatur")
            other.wait_for_pods()

    def try_hsm(self):
        """One pod with SoftHSM2 added to the image; it restarts with other settings, and grows to three pods."""
        region, tokens = HelmRegion(self.worker, self.provider, "ap-southeast"), self.worker.claim("tokens")
        settings = self.write("hsm/vendor/softhsm2.conf", f"directories.tokendir = {tokens}\n")
        shutil.copy("/usr/lib/softhsm/libsofthsm2.so", settings.parent / "libpkcs11.so")
        self.worker.build(self.image.replace(":", "-hsm:"), block("Use an HSM", "dockerfile"), self.directory / "hsm")
        slot = ["--init-token", "--free", "--label", "exequatur", "--pin", PIN, "--so-pin", PIN]
        run("softhsm2-util", *slot, env=os.environ | {"SOFTHSM2_CONF": str(settings)})
        run("kubectl", "patch", "secret", "exequatur", "--patch", json.dumps({"stringData": {"pin": PIN}}))
        (region.directory / "values.yaml").write_text(block("Use an HSM", "yaml") + SOFTHSM.format(tokens=tokens))
        region.shell(block("Install", "sh", 1).replace(",transit.ca=ca.pem", ""))
        region.wait_for_pods()
        token = region.token()
        run("helm", "upgrade", "exequatur", CHART, "--reuse-values", "--set", "pkcs11.sessions=2,mtls=true")
        region.wait_for_pods()
        require(region.is_active(token), "the token is still active")
        certificate = (region.directory / "tls.pem", region.directory / "tls.key")
        wait_for("port 8446", lambda: requests.get(f"{region.issuer}:8446/jwks", cert=certificate, timeout=5).ok)
        run("helm", "upgrade", "exequatur", CHART, "--reuse-values", "--set", "replicas=3,shrinkGuard.singlePod=false")
        region.wait_for_voters(3)
        region.token()

    def try_platform_settings(self):
        """An upgrade under load, which adds labels, scheduling and traces."""
        # The regions so far are no longer needed, and would only slow the machine.
        for release in json.loads(run("helm", "list", "--all-namespaces", "--output", "json")):
            run("helm", "uninstall", release["name"], "--namespace", release["namespace"])
        self.region = region = HelmRegion(self.worker, self.provider, "eu-west")
        tag = self.image.split(":")[1]
        region.shell(f"helm install exequatur {CHART} --values values.yaml --set image.tag={tag} --set-file {FILES}")
        voters, volumes = region.wait_for_voters(3), claims()
        run("kubectl", "create", "priorityclass", "identity", "--value", 1000)
        for heading in ["Fit the platform", "Send traces", "Guard against shrinking"]:
            region.add_values(block(heading, "yaml"))
        with self.keeping_tokens(), load(region):
            region.follow("Change and update")
        require(region.wait_for_voters(3) == voters and claims() == volumes, "the nodes keep their ids and volumes")

        kinds = "statefulsets,pods,services,poddisruptionbudgets,networkpolicies,serviceaccounts,configmaps"
        for found in get(kinds, "--selector", "app.kubernetes.io/instance=exequatur")["items"]:
            metadata = found["metadata"]
            is_marked = metadata["labels"].get("team") and metadata["annotations"].get("example.com/owner")
            require(is_marked, f"the {found['kind']} has the common label and annotation", metadata)
        pod = get("pod/exequatur-0")
        metadata, spec = pod["metadata"], pod["spec"]
        require("example.com/tier" in metadata["labels"], "the pod has its label", metadata)
        require("example.com/logs" in metadata["annotations"], "the pod has its annotation", metadata)
        require(spec["priority"] == 1000 and spec["affinity"] and spec["imagePullSecrets"], "the pod's settings", spec)
        require(any(toleration["key"] == "identity" for toleration in spec["tolerations"]), "the toleration", spec)
        variables = {variable["name"]: variable.get("value") for variable in spec["containers"][0]["env"]}
        require(variables["OTEL_TRACES_SAMPLER_ARG"] == "0.01", "the pod has the variables for traces", variables)
        require(variables["OTEL_TRACES_SAMPLER"] == "parentbased_traceidratio", "the sampler uses the ratio", variables)

    def try_admin(self):
        """An operator with a certificate reaches `listen.admin` of each pod through its Service."""
        region, names = self.region, [f"exequatur-{ordinal}-admin" for ordinal in range(3)]
        folder = region.directory / "operators"
        folder.mkdir()
        network.certify(folder, self.directory, [f"{name}.example" for name in names])
        shutil.copy(folder / "tls.pem", region.directory / "admin.pem")
        shutil.copy(folder / "tls.key", region.directory / "admin.key")
        certificate = f"openssl req -x509 {network.KEY} -subj /CN=operators"
        region.shell(f"{certificate} -keyout operators-ca.key -out operators-ca.pem")
        extensions = ["basicConstraints=CA:FALSE", "extendedKeyUsage=clientAuth", f"subjectAltName=URI:{OPERATOR}"]
        issued = "-CA operators-ca.pem -CAkey operators-ca.key -addext " + " -addext ".join(extensions)
        region.shell(f"{certificate.replace('=operators', '=lead')} {issued} -keyout lead.key -out lead.pem")

        region.follow("Let operators connect")
        region.add_values(block("Let operators connect", "yaml") + "  service: { type: ClusterIP }\n")
        region.edit("[limits]", f'[roles]\n"{OPERATOR}" = "admin"\n\n[limits]')
        region.follow("Let operators connect", 1)
        region.wait_for_voters(3)
        for name in names:
            self.worker.name(f"{name}.example", get("service", name)["spec"]["clusterIP"])
            status = f"{self.program} status --address {name}.example:8444 --ca ca.pem"
            said = region.shell(f"until {status} --tls-certificate lead.pem --tls-key lead.key; do sleep 1; done")
            require(f"this is {name.removesuffix('-admin')}," in said, "the Service leads to its own pod", said)
        (rule,) = [rule for rule in get("networkpolicy/exequatur")["spec"]["ingress"] if "8444" in str(rule["ports"])]
        require("pipelines" in str(rule["from"]), "the network policy admits the listed peers", rule)

    def try_shrink(self):
        """The admission policy against `helm upgrade`, `helm rollback` and `kubectl scale`; shrinking by the page."""
        region, upgrade = self.region, "helm upgrade exequatur exequatur-*.tgz --reset-then-reuse-values --set"
        region.wait_for_guard()
        region.refuses(f"{upgrade} replicas=1,shrinkGuard.singlePod=true", SHRINK_REFUSAL)
        region.refuses("kubectl scale statefulset/exequatur --replicas=2", SHRINK_REFUSAL)
        region.wait_for_voters(3)

        token = region.token()
        region.follow("Shrink a region")
        region.wait_for_guard(active=False)
        status = region.follow("Shrink a region", 1)
        for pod in ["exequatur-2", "exequatur-1"]:
            node = re.search(rf"{pod}\b.*?([0-9a-f]{{16}}) +voter", status)
            require(node, f"`status` has the id of {pod}", status)
            region.shell(block("Shrink a region", "sh", 2).replace("NODE", node[1]))
        region.follow("Shrink a region", 3)
        region.wait_for_voters(1)
        require(region.is_active(token) and region.post("revoke", token=token).ok, "one pod serves and revokes")

        small = json.loads(run("helm", "status", "exequatur", "--output", "json"))["version"]
        region.shell(f"{upgrade} replicas=3,shrinkGuard.singlePod=false,shrinkGuard.admissionPolicy=true")
        region.wait_for_voters(3)
        region.wait_for_guard()
        region.refuses(f"helm rollback exequatur {small}", SHRINK_REFUSAL)
        region.wait_for_voters(3)
        require(not region.is_active(token), "the token stays revoked")
        run("helm", "uninstall", "exequatur")

    def render(self, values=""):
        """Returns the command that renders the parent chart as Argo CD does, without a cluster."""
        files = ",".join(f"tokens.{file}" for file in FILES.split(","))
        options = f"--namespace {self.region.name} --set-file {files} --set '{values}'"
        return f"KUBECONFIG=/dev/null helm template platform parent {options}"

    def sync(self, values=""):
        """Returns the commands that render the parent chart and apply it."""
        return f"{self.render(values)} > rendered.yaml; kubectl apply --server-side --filename rendered.yaml"

    def try_parent(self):
        """A parent chart by `helm template` and `kubectl apply`, under `restricted`, with ids as in OpenShift."""
        self.region = region = HelmRegion(self.worker, self.provider, "eu-north")
        self.worker.assign_ids(region.name, ASSIGNED_ID)
        heading, parent = "Use the chart as a dependency", region.directory / "parent"
        (parent / "charts").mkdir(parents=True)
        shutil.copy(next(region.directory.glob("*.tgz")), parent / "charts")
        (parent / "Chart.yaml").write_text(PARENT + block(heading, "yaml") + UNUSED)
        for section in ["OpenShift", "Guard against shrinking", "Istio"]:
            region.add_values(block(section, "yaml"))
        values = textwrap.indent((region.directory / "values.yaml").read_text(), "  ")
        (parent / "values.yaml").write_text(PARENT_VALUES + block(heading, "yaml", 1) + values)
        region.refuses(self.render("tokens.fullnameOverride="), "set `fullnameOverride`")

        region.shell(self.sync("tokens.replicas=1,tokens.shrinkGuard.singlePod=true"))
        rendered = (region.directory / "rendered.yaml").read_text()
        require(not re.search(r"runAsUser|runAsGroup|fsGroup\b", rendered), "the chart names no ids")
        region.wait_for_voters(1)
        token = region.token()
        pod = get("pod/exequatur-0")
        require(pod["spec"]["imagePullSecrets"] == [{"name": "registry"}], "the pod has the parent's pull secret")
        owners = {file.stat().st_uid for file in self.directory.glob("volumes/*/exequatur/cluster")}
        require(ASSIGNED_ID in owners, "the node's files belong to the assigned user", owners)
        # The kubelet looks at the volume's group at each start.
        run("kubectl", "delete", "pod/exequatur-0")
        region.shell(self.sync())
        region.wait_for_voters(3)
        require(region.is_active(token), "the token is active after a restart and growth")

        (template,) = get("statefulset/exequatur")["spec"]["volumeClaimTemplates"]
        fields = "{.spec.volumeClaimTemplates[*].apiVersion}{.spec.volumeClaimTemplates[*].kind}"
        wanted = region.shell(f"kubectl create --dry-run=client --filename rendered.yaml --output 'jsonpath={fields}'")
        require(wanted == template["apiVersion"] + template["kind"], "the claim's template is as stored", wanted)
        # With access to the cluster, and as an upgrade, the result is the same.
        connected = self.render().removeprefix("KUBECONFIG=/dev/null ") + " --dry-run=server --is-upgrade"
        region.shell(f"{connected} --take-ownership > connected.yaml; diff rendered.yaml connected.yaml")
        region.shell("kubectl diff --server-side --filename rendered.yaml")

    def try_parent_shrink(self):
        """Fewer pods by `helm template` and `kubectl apply`, also during a repair."""
        region, single = self.region, "tokens.replicas=1,tokens.shrinkGuard.singlePod=true"
        region.refuses(self.sync("tokens.replicas=1"), "lose its majority")
        region.wait_for_guard()
        region.refuses(self.sync(single), SHRINK_REFUSAL)
        region.refuses("kubectl apply --filename rendered.yaml", SHRINK_REFUSAL)
        with self.keeping_tokens():
            region.shell(self.sync("tokens.repair.pods={0}"))
            region.shell("kubectl wait --for delete --timeout 5m pod/exequatur-0 pod/exequatur-1 pod/exequatur-2")
            region.shell("kubectl wait --for condition=Ready --timeout 5m pod/exequatur-repair-0")
            for values in [single, f"{single},tokens.repair.pods={{0}}"]:
                region.refuses(self.sync(values), SHRINK_REFUSAL)
            run("kubectl", "delete", "pod/exequatur-repair-0")
            region.shell(self.sync())
        return "refused, with the cause"

    def try_aws(self):
        """The values for AWS KMS, without pods: the API server accepts the objects, and `config check` the file."""
        region = HelmRegion(self.worker, self.provider, "eu-south")
        region.add_values("transit: {}\n" + block("Use AWS KMS", "yaml"))
        render = "helm template exequatur exequatur-*.tgz --values values.yaml --set-file rules=rules.toml"
        objects = region.shell(f"{render} | kubectl create --dry-run=server --filename - --output yaml")
        require("eks.amazonaws.com/role-arn" in objects, "the service account names the role")
        check = block("Change and update", "sh", 1).replace("exequatur config", f"{self.program} config")
        for credentials, key in {"default-chain": "credentials", "secret": "credentials_file"}.items():
            said = region.shell(check.replace("--show-only", f"--set awsKms.credentials={credentials} --show-only"))
            require("ok: region" in said, "the file passes the check", said)
            keys = tomllib.loads((region.directory / "region.toml").read_text())["keys"]
            require(keys["store"] == "aws-kms" and key in keys["aws_kms"], f"the file has `{key}`", keys)
