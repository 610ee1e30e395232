"""MiniStack, an emulator of AWS in Python."""

import requests

from aws_credentials import Credentials
from aws_kms import Kms
from component import PACKAGES
from process import answers, wait_for

ADDRESS = "127.0.0.1:4566"


class MiniStack(Credentials, Kms):
    title = "MiniStack"
    # It pins botocore, and signs only with `cryptography`.
    pypi = ["ministack==1.5.33", "boto3==1.43.106", "cryptography==50.0.2"]
    debian = Kms.debian
    account = "000000000000"
    backends = dict.fromkeys(["kms", "sts", "s3", "imds", "ecs", "eks"], ADDRESS)

    def start_emulator(self):
        server = self.spawn(PACKAGES / "venv/bin/ministack", BIND_HOST="127.0.0.1", MINISTACK_IMDS_V2_REQUIRED=1)
        wait_for("MiniStack", lambda: answers(f"http://{ADDRESS}/_ministack/health") == 200, server)

    def clear(self):
        """Deletes the keys too: its `ListKeys` has no marker for a second page, so `keys doctor` fails from 101 on."""
        requests.post(f"http://{ADDRESS}/_ministack/reset", timeout=60).raise_for_status()
