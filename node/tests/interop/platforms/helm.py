"""The chart, by the commands of node/docs/kubernetes.md. Each trial continues with the region of the one before."""

import concurrent.futures
import contextlib
import json
import os
import re
import shutil
import subprocess
import threading
import time

import requests

import image
import vault_server
import worker
from component import TOP, Component
from helm_region import HelmRegion, block, get, sql, start_servers
from hsm import PIN
from imitation import Imitation
from process import require, run, wait_for
from region import decoded

CHART = TOP / "node/packaging/helm"
SOFTHSM = """replicas: 1
database: {{ url: postgres://exequatur@db.example/ap-southeast }}
extraEnv: [{{ name: SOFTHSM2_CONF, value: /opt/vendor/softhsm2.conf }}]
extraVolumes: [{{ name: tokens, persistentVolumeClaim: {{ claimName: tokens }} }}]
extraVolumeMounts: [{{ name: tokens, mountPath: {tokens} }}]
"""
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
    "transit.addresses={https://eu:secret@vault.example}": "has credentials",
    "peer.from[0].namespaceSelector.matchLabel.a=b": "matchLabel",
    "peer.service.type=LoadBalancer": "set `peer.address`",
    "replicas=1,repair.pods={2}": "the only pod",
    "rules=[listen]": "has [listen]",
}


@contextlib.contextmanager
def load(region):
    """Asks for tokens, on new connections and on a kept one, and repeats no request. Each must succeed."""
    done = threading.Event()

    def ask(client):
        count = 0
        while not done.wait(0.02):
            region.token(client)
            count += 1
        return count

    with concurrent.futures.ThreadPoolExecutor() as pool:
        clients = [pool.submit(ask, client) for client in [requests, requests.Session()]]
        try:
            yield
        finally:
            done.set()
        counts = [client.result() for client in clients]
        print("tokens under load:", counts)
        require(all(counts), "each client gets tokens")


class Helm(Component):
    title = "Helm"
    conda = ["kubernetes-helm==4.2.0", *worker.PACKAGES, *vault_server.PACKAGES]
    debian = [*worker.DEBIAN, "postgresql", "softhsm2", "busybox-static"]

    def install(self):
        super().install()
        image.install(self.directory)

    def version(self):
        return self.conda[0].split("==")[1]

    def start(self):
        super().start()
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
        require(sum("exequatur_condition_ready" in page.text for page in pages) == 3, "three pods have metrics")
        rules = [rule for group in get("prometheusrule/exequatur")["spec"]["groups"] for rule in group["rules"]]
        jobs = {job for rule in rules for job in re.findall(r'job="(.*?)"', rule["expr"])}
        require(jobs == {targets["metadata"]["labels"][monitor["jobLabel"]]}, "the alerts name the job", jobs)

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
            self.region.follow("Recover a region")
            print(self.region.follow("Recover a region", 3))
            self.region.follow("Repair", 2)

    def try_backup(self):
        """`backup` and `backup verify`, with the file and the shares on standard output and input."""
        self.region.follow("Back up")
        self.region.follow("Back up", 1)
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
        revoke = "revoke subject --upstream global --from - --mode block --for 1d --operator interop"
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
        with (other.directory / "values.yaml").open("a") as values:
            values.write(block("Join other regions", "yaml"))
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
        run("helm", "upgrade", "exequatur", CHART, "--reuse-values", "--set", "replicas=3")
        region.wait_for_voters(3)
        region.token()
