"""MinIO, which exchanges web identity tokens for credentials of S3."""

import re

import requests

from component import CONDA
from process import answers, require, wait_for
from region import ISSUER, RESOURCE
from service import Verifier

ADDRESS = "127.0.0.1:9000"
ENVIRONMENT = {
    "MINIO_UPDATE": "off",
    "MINIO_BROWSER": "off",
    # It accepts a directory on any disk.
    "MINIO_CI_CD": "1",
    "MINIO_ROOT_USER": "administrator",
    "MINIO_ROOT_PASSWORD": "password-of-the-administrator",
    "MINIO_IDENTITY_OPENID_CONFIG_URL": f"{ISSUER}/.well-known/openid-configuration",
    "MINIO_IDENTITY_OPENID_CLIENT_ID": RESOURCE,
    "MINIO_IDENTITY_OPENID_ROLE_POLICY": "readwrite",
}


class Minio(Verifier):
    title = "MinIO"
    conda = ["minio-server==2025.01.20.14.49.07"]

    def start_server(self):
        options = ["--address", ADDRESS, "--certs-dir", "certificates"]
        server = self.spawn(CONDA / "minio", "server", "objects", *options, **ENVIRONMENT)
        self.process = server
        self.role = wait_for("the role", lambda: re.search(r"arn:minio:iam:\S+", server.log.read_text()), server)[0]
        wait_for("MinIO", lambda: answers(f"http://{ADDRESS}/minio/health/cluster") == 200, server)

    def restart(self):
        self.process.kill()
        self.process.wait()
        self.process.log.unlink()
        self.start_server()

    def accepts(self, token):
        action = {"Action": "AssumeRoleWithWebIdentity", "Version": "2011-06-15"}
        form = action | {"RoleArn": self.role, "WebIdentityToken": token}
        answer = requests.post(f"http://{ADDRESS}", data=form, timeout=30)
        require(answer.status_code < 500, "MinIO accepts or refuses a token", answer.text)
        return "<SecretAccessKey>" in answer.text

    def try_role(self):
        """A role assumed with a token (`AssumeRoleWithWebIdentity`)."""
        self.require_offline(self.accepts)
        return "works with the resource's `id` as client id, and a role policy"
