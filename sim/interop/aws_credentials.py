"""The trials of node/docs/operate/aws-credentials.md. Each region has its keys in KMS, and an archive in S3."""

import functools
import os
import secrets
import shutil
import time

from aws_account import FROM_FILE, USER, Account, verified_key
from aws_front import HOSTS, REGION, Identity, Refusal
from process import require, wait_for

FROM_CHAIN = 'credentials = "default-chain"'
ARCHIVE = f"""[[audit.archive]]
name         = "central"
to           = "s3://{{bucket}}"
jurisdiction = "EU"
every        = "1s"

[audit.archive.s3]
endpoint = "https://{HOSTS["s3"]}"
region   = "{REGION}"
{{credentials}}
"""
FILES = ["aws.credentials", "secrets/s3.credentials"]
SOURCES = ["sts", "ecs", "eks", "imds"]
# A node renews credentials that have five minutes left.
LIFETIME_SECONDS = 5 * 60 + 5


class Credentials(Account):
    """An emulator of STS, S3 and the services that give credentials to a workload."""

    def start(self):
        super().start()
        self.s3 = self.connect("s3")
        self.role = f"arn:aws:iam::{self.account}:role/exequatur"
        self.token_file = self.directory / "workload.token"

    def rotate_token(self):
        """Replaces the token of the workload as Kubernetes does. The former one is refused from then on."""
        token = secrets.token_urlsafe(48)
        self.front.secrets[token] = "a token of the workload"
        self.write("next.token", token).replace(self.token_file)
        self.front.workload_token = token

    def web_identity(self):
        self.rotate_token()
        return {"AWS_ROLE_ARN": self.role, "AWS_WEB_IDENTITY_TOKEN_FILE": str(self.token_file)}

    def archiving(self, name, credentials=FROM_CHAIN):
        """Returns a region that has no keys yet, and makes its bucket."""
        self.bucket = name
        self.s3.create_bucket(Bucket=name, CreateBucketConfiguration={"LocationConstraint": REGION})
        # A revision may not name a secret of the node, so the archive has a file of its own.
        archive = ARCHIVE.format(bucket=name, credentials=credentials.replace("aws.", "s3."))
        region = self.prepare(name, credentials, more=archive)
        (region.directory / "secrets").mkdir(exist_ok=True)
        shutil.copy(*(region.directory / file for file in FILES))
        return region

    def heads(self):
        pages = self.s3.get_paginator("list_objects_v2").paginate(Bucket=self.bucket)
        return {found["Key"] for page in pages for found in page.get("Contents", []) if "/heads/" in found["Key"]}

    def require_served(self, region, source):
        """Requires a token and a new file in the archive, both with credentials of this source."""
        start, heads = len(self.front.calls), self.heads()
        verified_key(region.token())
        wait_for("a new head in the archive", lambda: self.heads() - heads, region.process, pause=0.5)
        for service in ["kms", "s3"]:
            sources = {call.identity and call.identity.source for call in self.front.since(start, service)}
            require(sources == {source}, f"{service} gets credentials of {source}", sources)
        asked = {other for other in SOURCES if self.calls(other)}
        require(asked <= {source}, "no other source is asked", asked)

    def expire(self):
        """Ends all temporary credentials now."""
        for identity in list(self.front.identities.values()):
            if identity.source in SOURCES:
                identity.expiry = time.time()

    def require_source(self, source, variables):
        """Requires that a region works with a source, keeps its credentials, and renews them early and on demand."""
        os.environ.update(variables)
        region = self.archiving(f"from-{source}")
        region.run("init")
        region.run("keys", "doctor")
        region.start()
        self.require_served(region, source)

        def signer():
            """Returns the credentials with which KMS was asked to sign a new token."""
            region.token()
            return self.calls("kms", "Sign")[-1].identity

        # An emulator may issue the same key again, so the archive's credentials can take the place of the others.
        first = signer()
        require(all(signer().key == first.key for _ in range(10)), "the node keeps credentials that last")
        self.rotate_token()
        self.front.lifetime = LIFETIME_SECONDS
        self.expire()
        self.require_served(region, source)
        start, second = len(self.front.calls), signer()
        wait_for("renewed credentials", lambda: signer().expiry > second.expiry, pause=0.5)
        errors = {call.error for call in self.front.since(start, "kms")}
        require(errors == {""}, "credentials are renewed before KMS refuses them", errors)

    def try_web_identity(self):
        """A web identity for KMS and S3: a rotated token file, renewal, and credentials that end early."""
        self.require_source("sts", self.web_identity())
        roles = {(call.parameters["RoleArn"], call.parameters["RoleSessionName"]) for call in self.calls("sts")}
        require(roles == {(self.role, "exequatur")}, "STS is asked for the role", roles)

    def try_refused_identity(self):
        """STS refuses the web identity: its code is shown, no other source is asked, and the node recovers."""
        os.environ.update(self.web_identity())
        region = self.archiving("refused")
        region.run("init")
        region.start()
        self.require_served(region, "sts")

        def refuse(call):
            if call.service == "sts":
                # No output may repeat a response, because it can quote the token.
                raise Refusal(400, "ExpiredTokenException", f"Token expired: {self.front.workload_token}")

        self.front.interfere = refuse
        self.expire()
        require(region.ask().status_code == 503, "the region issues no token")
        cause = "refuses credentials with status 400 and the code `ExpiredTokenException`"
        region.require_refusal("keys doctor", cause)
        wait_for("`signing_unavailable`", lambda: "signing_unavailable" in region.ask().text)
        region.wait_until_reported(cause)
        self.front.reset()
        self.require_served(region, "sts")

    def try_task_role(self):
        """A task role of ECS, with renewal."""
        path = f"/v2/credentials/{secrets.token_hex(16)}"
        self.front.secrets[path] = "the path of a task's credentials"
        self.require_source("ecs", {"AWS_CONTAINER_CREDENTIALS_RELATIVE_URI": path})

    def try_pod_identity(self):
        """EKS Pod Identity, with renewal: the agent of ECS answers, and the proxy checks a rotated token."""
        self.rotate_token()
        agent = {"AWS_CONTAINER_CREDENTIALS_FULL_URI": "http://169.254.170.23/v1/credentials"}
        self.require_source("eks", agent | {"AWS_CONTAINER_AUTHORIZATION_TOKEN_FILE": str(self.token_file)})

    def try_instance(self):
        """The role of an instance (IMDSv2), with renewal."""
        self.require_source("imds", {})

    def session(self, source):
        """Returns temporary credentials that the SDK has got from STS."""
        keys = self.connect("sts").assume_role(RoleArn=self.role, RoleSessionName="exequatur")["Credentials"]
        return self.front.admit(Identity(keys["AccessKeyId"], keys["SecretAccessKey"], keys["SessionToken"], source))

    def try_session_token(self):
        """A session token in variables, and in a file that is replaced while the node runs."""
        session = self.session("variables")
        os.environ["AWS_ACCESS_KEY_ID"] = session.key
        os.environ["AWS_SECRET_ACCESS_KEY"] = session.secret
        os.environ["AWS_SESSION_TOKEN"] = session.token
        region = self.archiving("session-variables")
        region.run("init")
        region.start()
        self.require_served(region, "variables")
        region.stop()

        region = self.archiving("session-file", FROM_FILE)
        region.run("init")
        region.start()
        for source in ["first file", "second file"]:
            session = self.session(source)
            keys = {"aws_access_key_id": session.key, "aws_secret_access_key": session.secret}
            lines = [f"{name} = {value}\n" for name, value in (keys | {"aws_session_token": session.token}).items()]
            for name in FILES:
                file = self.write("next.credentials", "".join(["[default]\n", *lines]))
                file.chmod(0o600)
                file.replace(region.directory / name)
            wait_for("the archive's use of the file", functools.partial(self.archives_with, region, source), pause=0.5)
            self.require_served(region, source)

    def archives_with(self, region, source):
        region.token()
        return any(call.identity.source == source for call in self.calls("s3"))

    def try_environment(self):
        """Variables are ignored unless the file asks, and never change a region or an endpoint."""
        other = self.session("variables")
        elsewhere = {f"AWS_ENDPOINT_URL{service}": "https://kms.vpc.example" for service in ["", "_KMS", "_S3"]}
        os.environ.update(elsewhere | {"AWS_REGION": "us-east-1", "AWS_DEFAULT_REGION": "us-east-1"})
        keys = {"AWS_ACCESS_KEY_ID": other.key, "AWS_SECRET_ACCESS_KEY": other.secret, "AWS_SESSION_TOKEN": other.token}
        os.environ.update(keys | self.web_identity(), AWS_CONTAINER_CREDENTIALS_RELATIVE_URI="/v2/credentials/task")
        for credentials, source in [(FROM_FILE, USER.source), (FROM_CHAIN, other.source)]:
            region = self.archiving(f"environment-{source}", credentials)
            if credentials == FROM_FILE:
                file = region.directory / "aws.credentials"
                file.rename(file.with_suffix(".away"))
                region.require_refusal("init", "aws.credentials")
                require(not self.front.calls[self.first_call :], "a missing file is not replaced by another source")
                file.with_suffix(".away").rename(file)
            region.run("init")
            region.start()
            self.require_served(region, source)
            region.stop()
