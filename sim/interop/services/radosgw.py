"""The object gateway of Ceph, which exchanges web identity tokens for credentials of S3."""

import base64
import hashlib
import json

import requests

import ceph
from component import import_packages
from process import require
from region import ISSUER, RESOURCE, TABLES
from service import Service

STS = "rgw s3 auth use sts = true\nrgw sts key = 0123456789abcdef"
PROVIDER = "arn:aws:iam:::oidc-provider/eu.id.example"
POLICY = {
    "Version": "2012-10-17",
    "Statement": [
        {
            "Effect": "Allow",
            "Action": ["sts:AssumeRoleWithWebIdentity"],
            "Principal": {"Federated": [PROVIDER]},
            "Condition": {"StringEquals": {"eu.id.example:aud": "https://api.eu.example/orders"}},
        }
    ],
}


class Radosgw(Service):
    title = "Ceph radosgw"
    debian = ceph.DEBIAN
    pypi = ["boto3==1.44.5"]

    def start(self):
        super().start()
        tool = ceph.start(self, STS)
        keys = ["--access-key=admin", "--secret-key=secret"]
        administrator = ["--uid=admin", "--display-name=admin", "--caps=roles=*;oidc-provider=*"]
        tool("radosgw-admin", "user", "create", *administrator, *keys)
        policy = json.dumps(POLICY, separators=(",", ":"))
        tool("radosgw-admin", "role", "create", "--role-name=orders", f"--assume-role-policy-doc={policy}")

    def try_role(self):
        """A role assumed with a token (`AssumeRoleWithWebIdentity`)."""
        import_packages()
        import boto3

        self.region.write(keys=f"certificates = true\n{TABLES['keys']}")
        self.region.start()
        # The key that signs now, and the next one.
        published = requests.get(f"{ISSUER}/jwks", timeout=30).json()["keys"][:2]
        certificates = [base64.b64decode(key["x5c"][0]) for key in published]
        thumbprints = [hashlib.sha1(certificate).hexdigest() for certificate in certificates]
        keys = {"aws_access_key_id": "admin", "aws_secret_access_key": "secret"}
        client = boto3.client("iam", endpoint_url=ceph.ADDRESS, region_name="eu", **keys)
        client.create_open_id_connect_provider(Url=ISSUER, ClientIDList=[RESOURCE], ThumbprintList=thumbprints)
        self.require_offline(lambda token: assume(token).ok)
        # Without the setting, it finds no certificate.
        self.region.write(keys=TABLES["keys"])
        self.region.start()
        refused = assume(self.token())
        log = (self.directory / "ceph-client.admin.log").read_text()
        require(refused.status_code == 403 and "x5c not present" in log, "a key needs a certificate", refused.text)
        return "works with `certificates = true` in `[keys]`"


def assume(token):
    """Returns the response to a request for credentials of the role."""
    role = {"RoleArn": "arn:aws:iam:::role/orders", "RoleSessionName": "orders"}
    form = {"Action": "AssumeRoleWithWebIdentity", "WebIdentityToken": token} | role
    return requests.post(ceph.ADDRESS, data=form, timeout=30)
