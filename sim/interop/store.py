"""What the object stores that keep an audit archive have in common."""

import datetime
import gzip
import json
import shutil
import subprocess
from pathlib import Path

from component import Component, import_packages
from process import require, wait_for
from region import Region

ADMINISTRATOR = ("administrator", "secret-of-the-administrator")
# The user of the region, with the permissions of `permissions`.
WRITER = ("region", "secret-of-the-region")
TILE = 256
ARCHIVE = """[[audit.archive]]
name         = "central"
to           = "s3://{bucket}/archive"
jurisdiction = "EU"
content      = "records"
every        = "1s"

[audit.archive.s3]
endpoint         = "{endpoint}"
credentials_file = "s3.credentials"
{more}
"""


def permissions(bucket):
    """Returns the statements of a policy with the permissions that node/docs/audit/archive.md names."""
    objects = ["s3:GetObject", "s3:PutObject", "s3:GetObjectRetention"]
    return [
        {"Effect": "Allow", "Action": ["s3:ListBucket"], "Resource": [f"arn:aws:s3:::{bucket}"]},
        {"Effect": "Allow", "Action": objects, "Resource": [f"arn:aws:s3:::{bucket}/archive/eu/*"]},
    ]


class Store(Component):
    """A server of the S3 protocol. Each trial has a new region and a bucket of its own."""

    pypi = ["boto3==1.44.5"]
    endpoint = ""
    # What the store does with a second conditional write in a bucket with Object Lock.
    locked_overwrite = "refused"

    def start(self):
        super().start()
        self.start_server()
        self.client = self.connect(ADMINISTRATOR)
        self.region = Region(self.directory, self.program)

    def start_server(self):
        """Starts the store, with the users `ADMINISTRATOR` and `WRITER`."""
        raise NotImplementedError

    def connect(self, user, service="s3"):
        import_packages()
        import boto3
        from botocore.config import Config

        config = Config(request_checksum_calculation="when_required", response_checksum_validation="when_required")
        keys = {"aws_access_key_id": user[0], "aws_secret_access_key": user[1]}
        return boto3.client(service, endpoint_url=self.endpoint, region_name="us-east-1", config=config, **keys)

    def grant(self, bucket):
        """Gives `WRITER` its permissions in a new bucket, unless the user's own policy has them."""

    def create_bucket(self, bucket, is_locked):
        self.client.create_bucket(Bucket=bucket, **({"ObjectLockEnabledForBucket": True} if is_locked else {}))
        if is_locked:
            rule = {"DefaultRetention": {"Mode": "COMPLIANCE", "Days": 1}}
            lock = {"ObjectLockEnabled": "Enabled", "Rule": rule}
            self.client.put_object_lock_configuration(Bucket=bucket, ObjectLockConfiguration=lock)
        self.grant(bucket)

    def select(self, bucket):
        """Stops the present region, and turns to the one that archives into a bucket."""
        self.region.stop()
        self.bucket = bucket
        self.region.directory = self.directory / f"region-{bucket}"

    def begin(self, bucket, more="", credentials=":".join(WRITER)):
        """Starts a new region that archives into a bucket."""
        self.select(bucket)
        self.region.directory.mkdir()
        for name in ["tls.pem", "tls.key"]:
            shutil.copy(self.directory / name, self.region.directory)
        self.write_credentials(credentials)
        self.configure(more)
        self.region.run("init")
        self.region.start()

    def write_credentials(self, text):
        file = self.region.directory / "secrets/s3.credentials"
        file.parent.mkdir(exist_ok=True)
        file.touch(0o600)
        file.write_text(text)

    def configure(self, more):
        """Writes the region's file. `more` are further lines of `[audit.archive.s3]`."""
        self.region.write(more=ARCHIVE.format(bucket=self.bucket, endpoint=self.endpoint, more=more))

    def names(self, part=""):
        """Returns the names of the present objects that contain a text."""
        pages = self.client.get_paginator("list_objects_v2").paginate(Bucket=self.bucket)
        return {found["Key"] for page in pages for found in page.get("Contents", []) if part in found["Key"]}

    def record(self, count):
        """Issues tokens, and waits until the archive has their records. Returns their log and its size."""
        for _ in range(count):
            self.region.token()
        # A log has the id of its node.
        log = self.status()["node"]
        last = json.loads(self.output("audit", "show", "--log", log, "--last", "1"))
        size = last["records"][-1]["seq"] + 1

        def is_archived():
            return any(int(Path(name).stem) >= size for name in self.names(f"{log}/heads/"))

        wait_for(f"a head of {size} records", is_archived, self.region.process, pause=0.5)
        return log, size

    def audit(self, *words, user=ADMINISTRATOR):
        """Runs a command of an auditor on the bucket, with the variables of AWS as its only settings."""
        keys = self.region.directory / "keys.json"
        keys.write_text(self.output("audit", "export", "keys"))
        environment = {"AWS_ACCESS_KEY_ID": user[0], "AWS_SECRET_ACCESS_KEY": user[1]}
        environment["AWS_ENDPOINT_URL"] = self.endpoint
        command = [self.program, "audit", *words, f"s3://{self.bucket}/archive", "--keys", keys, "--output", "json"]
        return subprocess.run(command, env=environment, capture_output=True, text=True)

    def require_proven(self, log, records, codes=(0,)):
        """Requires that `audit verify` proves a range of records straight from the bucket."""
        done = self.audit("verify")
        require(done.returncode in codes, "the bucket verifies", f"{done.returncode}: {done.stderr}")
        proven = [found for each in json.loads(done.stdout)["logs"] if each["log"] == log for found in each["proven"]]
        is_proven = any(found["start"] <= records.start and records.stop <= found["end"] for found in proven)
        require(is_proven, f"{records} is proven", proven)

    def output(self, *words):
        """Returns the JSON that a command prints. `status` prints it with every exit code."""
        command = self.region.command(*words, "--output", "json")
        done = subprocess.run(command, cwd=self.region.directory, capture_output=True, text=True)
        require(done.stdout, f"`{' '.join(words)}` has a result", done.stderr)
        return done.stdout

    def status(self):
        return json.loads(self.output("status"))

    def probe(self):
        """Returns what `status` says about the bucket, once the node has tested it."""
        return wait_for("the test", lambda: self.status()["archives"][0]["probe"], self.region.process, pause=0.5)

    def require_warnings(self, *flaws):
        """Requires that `status` warns of exactly these flaws, and of none once the operator accepts them."""

        def warned():
            text = self.region.status().stdout
            return {flaw for flaw in ["no-lock", "overwrites"] if f'add "{flaw}" to `s3.accept`' in text}

        wait_for(f"warnings of {flaws}", lambda: warned() == set(flaws), pause=0.5)
        if flaws:
            self.configure(f"accept = {json.dumps(flaws)}")
            self.region.run("apply", "--yes")
            wait_for("the end of the warnings", lambda: not warned(), pause=0.5)

    def require_conflict_found(self, log, size):
        """Requires that the node reports other content at the name of its next tile, and leaves it alone."""
        name = f"archive/eu/{log}/tile/0/{size // TILE:03}"
        self.put(name, b"other")
        for _ in range(TILE):
            self.region.token()
        wait_for("the conflict", lambda: "exists with other content" in self.region.status().stdout, pause=0.5)
        require(self.client.get_object(Bucket=self.bucket, Key=name)["Body"].read() == b"other", "the file stays")

    def put(self, name, body):
        self.client.put_object(Bucket=self.bucket, Key=name, Body=body, ChecksumAlgorithm="SHA256")

    def try_locked(self):
        """Records in a bucket with Object Lock: the lock in `status`, `audit verify` of the bucket, and a conflict."""
        self.create_bucket("locked", is_locked=True)
        self.begin("locked")
        log, size = self.record(TILE)
        probe = self.probe()
        lock, now = probe["lock"], datetime.datetime.now().timestamp()
        require(lock["state"] == "locked" and lock["mode"] == "compliance", "the lock is found", lock)
        require(now < lock["until"] <= now + 86_400, "the lock lasts for a day", lock)
        require(probe["overwrite"]["state"] == self.locked_overwrite, f"overwrites are {self.locked_overwrite}", probe)
        self.require_proven(log, range(size))
        entries = self.client.get_object(Bucket="locked", Key=f"archive/eu/{log}/tile/entries/000")
        require(entries["ContentEncoding"] == "gzip" and gzip.decompress(entries["Body"].read()), "records are gzip")
        ignores_condition = self.locked_overwrite == "accepted"
        self.require_warnings(*["overwrites"] * ignores_condition)
        self.require_conflict_found(log, size)
        versions = self.client.list_object_versions(Bucket="locked", Prefix=f"archive/eu/{log}/tile/")["Versions"]
        require(len(versions) == len({version["Key"] for version in versions}), "each tile has one version", versions)
        if ignores_condition:
            return "works; it ignores `If-None-Match` here, so `status` warns, and the node reads before it writes"

    def try_open(self):
        """Records in a bucket without Object Lock: a warning, `audit verify` and `audit evidence`, and a conflict."""
        self.create_bucket("open", is_locked=False)
        self.begin("open")
        log, size = self.record(TILE)
        probe = self.probe()
        require([probe["lock"]["state"], probe["overwrite"]["state"]] == ["unlocked", "refused"], "no lock", probe)
        self.require_proven(log, range(size))
        # Without a period, the report may be called incomplete.
        report = self.audit("evidence")
        require(report.returncode in (0, 4) and log in report.stdout, "the report is made", report.stderr)
        refused = self.audit("verify", user=(ADMINISTRATOR[0], "a-wrong-secret"))
        is_told = refused.returncode == 2 and "`SignatureDoesNotMatch`" in refused.stderr
        require(is_told, "a wrong secret is no verdict about the archive", refused.stderr)
        self.require_warnings("no-lock")
        self.require_conflict_found(log, size)

    def require_encrypted(self, setting, algorithm):
        """Requires that the store encrypts every file with the lines `setting` of `[audit.archive.s3]`."""
        bucket = f"encrypted-{algorithm.lower().replace(':', '-')}"
        self.create_bucket(bucket, is_locked=True)
        self.begin(bucket, setting)
        log, size = self.record(1)
        require(self.probe()["is_encrypted"], "the node finds its file encrypted")
        for name in self.names():
            found = self.client.head_object(Bucket=bucket, Key=name).get("ServerSideEncryption")
            require(found == algorithm, f"{name} is encrypted with {algorithm}", found)
        self.require_proven(log, range(size))
