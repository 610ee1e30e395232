"""SeaweedFS as the store of an audit archive."""

import json

from component import CONDA
from process import answers, wait_for
from store import ADMINISTRATOR, WRITER, Store


def identity(user, actions):
    return {"name": user[0], "credentials": [{"accessKey": user[0], "secretKey": user[1]}], "actions": actions}


class SeaweedFs(Store):
    title = "SeaweedFS"
    conda = ["seaweedfs==4.18"]
    endpoint = "http://127.0.0.1:8333"

    def start_server(self):
        # SeaweedFS has its own names for permissions.
        users = [identity(ADMINISTRATOR, ["Admin"]), identity(WRITER, ["List", "Read", "Write"])]
        file = self.write("s3.json", json.dumps({"identities": users}))
        (self.directory / "objects").mkdir()
        # Each bucket takes volumes of its own.
        volumes = ["-volume.max=100", "-master.volumeSizeLimitMB=16"]
        options = ["-dir=objects", "-ip=127.0.0.1", "-master.telemetry=false", "-s3", f"-s3.config={file}"]
        server = self.spawn(CONDA / "weed", "server", *options, *volumes, WEED_S3_SSE_KEY="a key for this trial")
        wait_for("SeaweedFS", lambda: answers(self.endpoint), server)

    def try_encryption(self):
        """Server-side encryption: SSE-S3."""
        self.require_encrypted('encryption = "sse-s3"', "AES256")
