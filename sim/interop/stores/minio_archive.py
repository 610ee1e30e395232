"""MinIO as the store of an audit archive."""

import json

from component import CONDA
from process import answers, run, wait_for
from store import ADMINISTRATOR, WRITER, Store, permissions

ADDRESS = "127.0.0.1:9000"
ENVIRONMENT = {
    "MINIO_UPDATE": "off",
    "MINIO_BROWSER": "off",
    # It accepts a directory on any disk.
    "MINIO_CI_CD": "1",
    "MINIO_ROOT_USER": ADMINISTRATOR[0],
    "MINIO_ROOT_PASSWORD": ADMINISTRATOR[1],
    "MINIO_KMS_SECRET_KEY": f"audit:{'A' * 43}=",
}


class Minio(Store):
    title = "MinIO"
    conda = ["minio-server==2025.01.20.14.49.07", "minio-client==2025.08.13.08.35.41"]
    endpoint = f"http://{ADDRESS}"

    def start_server(self):
        options = ["--address", ADDRESS, "--certs-dir", "certificates"]
        server = self.spawn(CONDA / "minio", "server", "objects", *options, **ENVIRONMENT)
        wait_for("MinIO", lambda: answers(f"{self.endpoint}/minio/health/cluster") == 200, server)
        self.administer("user", "add", "store", *WRITER)

    def administer(self, *words):
        host = {"MC_HOST_store": f"http://{':'.join(ADMINISTRATOR)}@{ADDRESS}", "HOME": str(self.directory)}
        run(CONDA / "mc", "--config-dir", self.directory / "mc", "admin", *words, env=host)

    def grant(self, bucket):
        policy = self.write("policy.json", json.dumps({"Version": "2012-10-17", "Statement": permissions(bucket)}))
        self.administer("policy", "create", "store", bucket, policy)
        self.administer("policy", "attach", "store", bucket, "--user", WRITER[0])

    def try_encryption(self):
        """Server-side encryption: SSE-S3, and SSE-KMS with a key id."""
        self.require_encrypted('encryption = "sse-s3"', "AES256")
        self.require_encrypted('encryption = "sse-kms"\nkms_key_id = "audit"', "aws:kms")

    def try_session(self):
        """Temporary credentials with a session token."""
        self.create_bucket("session", is_locked=True)
        role = {"RoleArn": "arn:minio:iam:::role/unused", "RoleSessionName": "archive"}
        keys = self.connect(WRITER, "sts").assume_role(**role)["Credentials"]
        lines = [
            "[default]",
            f"aws_access_key_id = {keys['AccessKeyId']}",
            f"aws_secret_access_key = {keys['SecretAccessKey']}",
            f"aws_session_token = {keys['SessionToken']}",
        ]
        self.begin("session", credentials="\n".join(lines))
        log, size = self.record(1)
        self.require_proven(log, range(size))
