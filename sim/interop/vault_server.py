"""A server of Vault, in its mode for development."""

import requests

from component import CONDA
from process import require, spawn, wait_for

PACKAGES = ["vault==2.0.1"]
API = "http://127.0.0.1:8200/v1"
ROOT = "token-of-the-administrator"


def start(directory, *more):
    options = ["-dev", "-dev-no-store-token", "-dev-root-token-id", ROOT, "-dev-listen-address", "127.0.0.1:8200"]
    server = spawn(directory, CONDA / "vault", "server", *options, *more)
    # The server mounts `secret` last.
    wait_for("Vault", lambda: request("GET", "sys/mounts/secret").ok, server)


def request(method, path, token=ROOT, **body):
    return requests.request(method, f"{API}/{path}", json=body or None, headers={"X-Vault-Token": token}, timeout=30)


def call(method, path, token=ROOT, **body):
    """Returns the content of the response to a request that must succeed."""
    answer = request(method, path, token, **body)
    require(answer.ok, f"Vault answers at {path}", answer.text)
    return answer.json() if answer.content else None
