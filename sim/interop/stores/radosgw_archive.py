"""The object gateway of Ceph as the store of an audit archive."""

import json
import time

import ceph
from process import require, wait_for
from store import ADMINISTRATOR, TILE, WRITER, Store, permissions

# For lifecycle rules, a day has this many seconds.
DAY = 10
# A node archives the log of another one when it has had no record for five minutes.
ABANDONED_SECONDS = 300
EXPIRING = {"expiring": False, "expiring-locked": True}
SETTINGS = f"""rgw lc debug interval = {DAY}
rgw lc max objs = 1
rgw crypt require ssl = false
rgw crypt s3 kms backend = testing
rgw crypt s3 kms encryption keys = audit={"A" * 43}="""


class Radosgw(Store):
    title = "Ceph radosgw"
    debian = ceph.DEBIAN
    endpoint = ceph.ADDRESS
    locked_overwrite = "accepted"

    def start(self):
        super().start()
        # The logs of replaced machines grow old while the other trials run.
        self.replaced = {bucket: self.replace_machine(bucket, is_locked) for bucket, is_locked in EXPIRING.items()}

    def replace_machine(self, bucket, is_locked):
        """Archives a log, and gives its node up. Returns the log, and the time from which it counts as abandoned."""
        self.create_bucket(bucket, is_locked)
        self.begin(bucket)
        log, _ = self.record(TILE)
        self.region.stop()
        self.region.run("recover", "--new-node", "--database-intact", "--yes")
        return log, time.time() + ABANDONED_SECONDS + 2

    def start_server(self):
        tool = ceph.start(self, SETTINGS)
        for name, secret in [ADMINISTRATOR, WRITER]:
            keys = [f"--access-key={name}", f"--secret-key={secret}"]
            tool("radosgw-admin", "user", "create", f"--uid={name}", f"--display-name={name}", *keys)

    def grant(self, bucket):
        # The owner of a bucket cannot read what another user has written, unless a policy allows it.
        principal = {"Principal": {"AWS": [f"arn:aws:iam:::user/{name}" for name, _ in [WRITER, ADMINISTRATOR]]}}
        policy = {"Version": "2012-10-17", "Statement": [statement | principal for statement in permissions(bucket)]}
        self.client.put_bucket_policy(Bucket=bucket, Policy=json.dumps(policy))

    def try_encryption(self):
        """Server-side encryption: SSE-KMS with a key id."""
        self.require_encrypted('encryption = "sse-kms"\nkms_key_id = "audit"', "aws:kms")

    def try_ignored_encryption(self):
        """Server-side encryption: SSE-S3."""
        self.create_bucket("plain", is_locked=False)
        self.begin("plain", 'encryption = "sse-s3"')
        require(self.probe()["is_encrypted"] is False, "the node finds that its file is not encrypted")
        wait_for("a warning", lambda: "does not confirm that it encrypts" in self.region.status().stdout, pause=0.5)
        return "it ignores the header, and `status` warns"

    def expire(self):
        """Lets a lifecycle rule expire all present files of the logs, and returns the names of those with records."""
        files, records = self.names("/tile/") | self.names("/heads/"), self.names("/tile/entries/")
        rule = {"ID": "expire", "Status": "Enabled", "Filter": {"Prefix": "archive/"}, "Expiration": {"Days": 4}}
        self.client.put_bucket_lifecycle_configuration(Bucket=self.bucket, LifecycleConfiguration={"Rules": [rule]})
        # A node's heartbeats keep its newest head younger than a day. With these days it needs more records for that.
        wait_for("the expiry of the files", lambda: self.record(1) and not files & self.names(), seconds_max=30 * DAY)
        # With days this short, the rule would also expire the newer files before they are verified.
        self.client.delete_bucket_lifecycle(Bucket=self.bucket)
        return records

    def require_expiry(self, bucket):
        old_log, abandoned_at = self.replaced[bucket]
        self.select(bucket)
        self.configure("")
        wait_for("an abandoned log", lambda: time.time() > abandoned_at, seconds_max=2 * ABANDONED_SECONDS, pause=1)
        self.region.start()
        log, old_size = self.record(2 * TILE)
        require(log != old_log, "the new machine has a log of its own")
        expired = self.expire()
        # Each turn of the node looks at all logs, and a new start forgets what it had in memory.
        self.record(1)
        self.region.start()
        _, size = self.record(TILE)
        require(not expired & self.names(), "no expired file of records comes back", expired & self.names())
        require(not self.names(f"{old_log}/tile/entries/"), "no record of the replaced machine comes back")
        # Code 4 says that the archive lacks the expired log.
        self.require_proven(log, range((old_size // TILE + 1) * TILE, size), codes=(0, 4))

    def try_expiry(self):
        """A lifecycle rule expires files, also of a replaced machine: none comes back, and newer records verify."""
        self.require_expiry("expiring")

    def try_locked_expiry(self):
        """The same in a bucket with Object Lock."""
        self.require_expiry("expiring-locked")
