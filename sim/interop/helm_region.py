"""A region in a namespace of its own, with all that node/docs/operate/kubernetes.md takes for granted."""

import json
import os
import pathlib
import re
import shutil
import subprocess
import textwrap

import requests
from requests.adapters import HTTPAdapter, Retry

import cluster
import network
import vault_server
from component import TOP
from process import require, run, wait_for
from region import CLIENT, RESOURCE, SECRET, SECRET_HASH, TOKEN_EXCHANGE, TOKEN_TYPE
from worker import ADDRESS, PODS

PAGES = sorted((TOP / "node/docs").glob("*/kubernetes*.md"))
PASSWORD = "password-of-the-database"
QUOTA = "requests.cpu=1,requests.memory=3Gi,limits.cpu=8,limits.memory=4Gi"
SHRINK_REFUSAL = "the region has 3 pods"
# Ends a command that waits for pods which never start.
SECONDS_MAX = 240
# This client repeats a request after a lost connection, and as `Retry-After` says.
PATIENT = requests.Session()
PATIENT.mount("https://", HTTPAdapter(max_retries=Retry(30, allowed_methods=None)))
RULES = """[region]
name         = "{name}"
jurisdiction = "{jurisdiction}"
issuer       = "https://{name}.example"

[limits]
access_token_ttl = "15m"

[[provider]]
name        = "global"
preset      = "keycloak"
issuer      = "{provider}"
ca_file     = "database-ca.pem"
audience    = ["https://exequatur.example"]
home_region = {{ from = "/region", values = ["{name}"] }}

[[resource]]
id            = "{resource}"
scopes        = ["orders:read"]
introspect_as = ["gateway"]

[[client]]
id        = "gateway"
auth      = {{ secret_sha256 = ["{secret_hash}"] }}
grants    = ["token-exchange"]
resources = ["{resource}"]
"""


def block(heading, language, number=0):
    """Returns a block of code from a section of the pages about Kubernetes. Only one of them has the heading."""
    (section,) = [text.split("\n## ")[0] for page in PAGES for text in page.read_text().split(f"\n## {heading}\n")[1:]]
    return textwrap.dedent(re.findall(rf"```{language}\n(.*?)```", section, re.DOTALL)[number])


def get(*what):
    return json.loads(run("kubectl", "get", "--output", "json", *what))


def sql(statement):
    run("psql", "--command", statement, user="postgres", cwd="/")


def start_servers(worker):
    """Starts PostgreSQL and Vault, which pods reach with TLS."""
    directory, hosts = worker.directory / "servers", ["db.example", "vault.example"]
    directory.mkdir()
    network.certify(directory, worker.directory, hosts)
    for host in [*hosts, network.PROVIDER_HOST]:
        worker.name(host, ADDRESS)
    certificate, key = directory / "tls.pem", directory / "tls.key"

    shutil.chown(key, "postgres")
    version = max(os.listdir("/usr/lib/postgresql"), key=float)
    settings = ["listen_addresses=db.example", "ssl=on", f"ssl_cert_file={certificate}", f"ssl_key_file={key}"]
    run("pg_createcluster", version, "pods", "--port=5432", *(f"--pgoption={setting}" for setting in settings))
    access = f"local all postgres peer\nhostssl all exequatur {PODS} scram-sha-256\n"
    pathlib.Path(f"/etc/postgresql/{version}/pods/pg_hba.conf").write_text(access)
    run("pg_ctlcluster", version, "pods", "start")
    sql(f"CREATE ROLE exequatur LOGIN PASSWORD '{PASSWORD}'")

    listener = {"address": f"{ADDRESS}:8200", "tls_cert_file": str(certificate), "tls_key_file": str(key)}
    (directory / "vault.json").write_text(json.dumps({"listener": [{"tcp": listener}]}))
    vault_server.start(directory, "-config", "vault.json")
    os.environ |= {"VAULT_ADDR": "https://vault.example:8200", "VAULT_TOKEN": vault_server.ROOT}
    vault_server.call("POST", "sys/auth/kubernetes", type="kubernetes")
    api = {"kubernetes_host": cluster.ADDRESS, "kubernetes_ca_cert": worker.cluster.certificate.read_text()}
    vault_server.call("POST", "auth/kubernetes/config", **api, token_reviewer_jwt=cluster.ADMINISTRATOR)


class HelmRegion:
    """A region just before `helm install`. Its namespace becomes the current one."""

    def __init__(self, worker, provider, name):
        self.worker, self.name, self.issuer = worker, name, f"https://{name}.example"
        self.provider, self.directory = provider, worker.directory / name
        self.directory.mkdir()
        run("kubectl", "create", "namespace", name)
        run("kubectl", "label", "namespace", name, "pod-security.kubernetes.io/enforce=restricted")
        run("kubectl", "config", "set-context", "--current", "--namespace", name)
        run("kubectl", "create", "quota", "compute", "--hard", QUOTA)
        sql(f'CREATE DATABASE "{name}" OWNER exequatur')
        policy = (TOP / "node/packaging/vault-policy.hcl").read_text().replace("eu-central", name)
        vault_server.call("POST", f"sys/mounts/exequatur-{name}", type="transit")
        vault_server.call("POST", f"sys/policies/acl/exequatur-{name}", policy=policy)
        network.certify(self.directory, worker.directory, [f"{name}.example"])
        for file in [worker.directory / "ca.pem", *worker.directory.glob("*.tgz")]:
            shutil.copy(file, self.directory)
        parties = {"provider": self.provider.issuer, "resource": RESOURCE, "secret_hash": SECRET_HASH}
        (self.directory / "rules.toml").write_text(RULES.format(name=name, jurisdiction=name[:2].upper(), **parties))
        (self.directory / "values.yaml").write_text(block("Install", "yaml").replace("eu-central", name))
        (self.directory / "db-password").write_text(PASSWORD)
        self.shell(block("Install", "sh").replace("eu-central", name))

    def shell(self, commands):
        return run("timeout", SECONDS_MAX, "sh", "-euc", commands, cwd=self.directory)

    def follow(self, heading, number=0):
        """Runs a block of the page's commands."""
        return self.shell(block(heading, "sh", number))

    def refuses(self, commands, reason):
        """Requires that commands fail with this reason."""
        done = subprocess.run(["sh", "-euc", commands], cwd=self.directory, capture_output=True, text=True)
        require(done.returncode and reason in done.stderr, f"`{commands}` is refused", done.stdout + done.stderr)

    def add_values(self, text):
        with (self.directory / "values.yaml").open("a") as values:
            values.write(text)

    def wait_for_guard(self, active=True):
        """Waits until the API server has loaded the admission policy of a region of three pods, or dropped it."""
        command = ["kubectl", "scale", "statefulset/exequatur", "--replicas=1", "--dry-run=server"]

        def refuses():
            return SHRINK_REFUSAL in subprocess.run(command, capture_output=True, text=True).stderr

        wait_for("the change of the admission policy", lambda: refuses() == active, pause=1)

    def edit(self, old, new):
        rules = self.directory / "rules.toml"
        rules.write_text(rules.read_text().replace(old, new))

    def command(self, *words, pod="exequatur-0"):
        return ["kubectl", "--namespace", self.name, "exec", pod, "--", "exequatur", *words, "--operator", "interop"]

    def run(self, *words, **pod):
        return run(*self.command(*words, **pod))

    def containers(self):
        return {pod["status"]["containerStatuses"][0]["containerID"] for pod in get("pods")["items"]}

    def wait_for_pods(self):
        """Waits until all pods are ready, and the issuer's host leads to them."""
        self.shell("kubectl rollout status statefulset/exequatur")
        self.worker.name(f"{self.name}.example", get("service/exequatur")["spec"]["clusterIP"])
        wait_for("the Service", lambda: requests.get(f"{self.issuer}/jwks", timeout=5).ok)

    def status(self):
        """Returns the output of `status`, or an empty text if it fails."""
        done = subprocess.run(self.command("status", "--verbose"), capture_output=True, text=True)
        (self.directory / "status.log").write_text(done.stdout + done.stderr)
        return "" if done.returncode else done.stdout

    def wait_for_voters(self, count):
        """Waits until `status` succeeds with this number of voters, and returns their ids."""

        def voters():
            ids = set(re.findall(r"([0-9a-f]{16}) +(?:voter|leader)", self.status()))
            return len(ids) == count and ids

        self.wait_for_pods()
        return wait_for(f"a healthy region with {count} voters", voters, pause=1)

    def post(self, endpoint, client=PATIENT, **form):
        return client.post(f"{self.issuer}/{endpoint}", data=form, auth=(CLIENT, SECRET), timeout=30)

    def exchange(self, client=PATIENT, scope="orders:read", **claims):
        token = self.provider.mint(scope=scope, region=self.name, **claims)
        subject = {"subject_token": token, "subject_token_type": TOKEN_TYPE + "access_token"}
        return self.post("token", client, grant_type=TOKEN_EXCHANGE, **subject, resource=RESOURCE, scope=scope)

    def token(self, client=PATIENT, **claims):
        answer = self.exchange(client, **claims)
        require(answer.ok, "the region exchanges a token", answer.text)
        return answer.json()["access_token"]

    def is_active(self, token):
        answer = self.post("introspect", token=token)
        require(answer.ok, "the region introspects a token", answer.text)
        return answer.json()["active"]
