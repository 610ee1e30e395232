"""The API server of Kubernetes with its etcd, and with the default roles."""

import requests

from component import CONDA
from process import require, run, spawn, wait_for

PACKAGES = ["kubernetes-server==1.34.3", "etcd==3.4.16"]
ADDRESS = "https://127.0.0.1:6443"
ADMINISTRATOR = "token-of-the-administrator"
CERTIFICATE = """openssl req -x509 -newkey rsa:2048 -noenc -keyout cluster.key -out cluster.pem -subj /CN=cluster
    -addext subjectAltName=IP:127.0.0.1 -addext basicConstraints=critical,CA:TRUE"""
ETCD = """--data-dir etcd --listen-peer-urls http://127.0.0.1:2380
    --listen-client-urls http://127.0.0.1:2379 --advertise-client-urls http://127.0.0.1:2379"""
SERVER = f"""--etcd-servers http://127.0.0.1:2379 --bind-address 127.0.0.1 --advertise-address 127.0.0.1
    --endpoint-reconciler-type none --service-cluster-ip-range 10.96.0.0/16
    --tls-cert-file cluster.pem --tls-private-key-file cluster.key --token-auth-file users.csv --authorization-mode RBAC
    --service-account-issuer {ADDRESS} --service-account-jwks-uri {ADDRESS}/openid/v1/jwks
    --service-account-key-file accounts.key --service-account-signing-key-file accounts.key"""


class Cluster:
    """A running API server. Its certificate, `cluster.pem`, is its own authority."""

    def __init__(self, directory, *options):
        self.certificate = directory / "cluster.pem"
        run(*CERTIFICATE.split(), cwd=directory)
        run("openssl", "genrsa", "-out", "accounts.key", "2048", cwd=directory)
        (directory / "users.csv").write_text(f"{ADMINISTRATOR},admin,1,system:masters\n")
        spawn(directory, CONDA / "etcd", *ETCD.split())
        server = spawn(directory, CONDA / "kube-apiserver", *SERVER.split(), *options)
        wait_for("the API server", lambda: self.request("GET", "readyz").ok, server)

    def request(self, method, path, token=ADMINISTRATOR, **body):
        options = {"headers": {"Authorization": f"Bearer {token}"}, "verify": str(self.certificate), "timeout": 30}
        return requests.request(method, f"{ADDRESS}/{path}", json=body or None, **options)

    def create(self, path, token=ADMINISTRATOR, **body):
        answer = self.request("POST", path, token, **body)
        require(answer.ok, f"the API server creates {path}", answer.text)
        return answer.json()
