"""The verifier of audit bundles, with bundles that are built from the format's page."""

import base64
import contextlib
import gzip
import io
import json
import pathlib
import subprocess
import sys
import tarfile
import tempfile
import unittest
from hashlib import sha256

from cryptography.hazmat.primitives import hashes, serialization
from cryptography.hazmat.primitives.asymmetric import ec, ed25519, utils

from exequatur_sdk import audit

LOG, ORIGIN = "0000000000000001", "exequatur/test/1/1"
EU = f"eu/{LOG}/"
ORDER = 0xFFFFFFFF00000000FFFFFFFFFFFFFFFFBCE6FAADA7179E84F3B9CAC2FC632551
ENTRIES = [bytes(64) + b'{"at":%d,"event":"issued"}' % number for number in range(600)]


class Signer:
    def __init__(self, region, log=None, p256=False, secret=None):
        self.name, self.log, self.p256 = ORIGIN if log else region, log, p256
        fresh = ec.generate_private_key(ec.SECP256R1()) if p256 else ed25519.Ed25519PrivateKey.generate()
        self.secret = secret or fresh
        if p256:
            form = serialization.Encoding.X962, serialization.PublicFormat.CompressedPoint
            data = b"\xffexequatur/p256/" + (b"checkpoint/" if log else b"cosignature/")
            data += self.secret.public_key().public_bytes(*form)
        else:
            data = (b"\x01" if log else b"\x04") + self.secret.public_key().public_bytes_raw()
        self.id = sha256(self.name.encode() + b"\n" + data).digest()[:4]
        text = f"{self.name}+{self.id.hex()}+{base64.b64encode(data).decode()}"
        self.listed = {"region": region, "log": log, "key": text}

    def line(self, body, half=min):
        time, message = (b"", body) if self.log else ((77).to_bytes(8), b"cosignature/v1\ntime 77\n" + body)
        if self.p256:
            r, s = utils.decode_dss_signature(self.secret.sign(message, ec.ECDSA(hashes.SHA256())))
            signature = r.to_bytes(32) + half(s, ORDER - s).to_bytes(32)
        else:
            signature = self.secret.sign(message)
        return f"\u2014 {self.name} {base64.b64encode(self.id + time + signature).decode()}\n".encode()


KEYS = [Signer("eu", LOG), Signer("us"), Signer("ap", p256=True), Signer("sa"), Signer("eu")]


def tree(nodes):
    while len(nodes) > 1:
        pairs = [nodes[start : start + 2] for start in range(0, len(nodes), 2)]
        nodes = [sha256(b"\x01" + b"".join(pair)).digest() if pair[1:] else pair[0] for pair in pairs]
    return nodes[0]


def leaves(entries):
    return [sha256(b"\x00" + entry).digest() for entry in entries]


def checkpoint(entries, signers=KEYS[:3], half=min):
    body = b"%s\n%d\n%s\n" % (ORIGIN.encode(), len(entries), base64.b64encode(tree(leaves(entries))))
    return body + b"\n" + b"".join(signer.line(body, half) for signer in signers)


def packed(entries):
    return gzip.compress(b"".join(len(entry).to_bytes(2) + entry for entry in entries))


def build(entries=ENTRIES, signers=KEYS[:3], without=()):
    files = {"README": b"", EU + "checkpoint": checkpoint(entries, signers)}
    low = leaves(entries)
    high = [tree(low[end - 256 : end]) for end in range(256, len(low) + 1, 256)]
    for kind, items, join in (("entries", entries, packed), (0, low, b"".join), (1, high, b"".join)):
        for start in range(0, len(items), 256):
            tile = items[start : start + 256]
            files[f"{EU}tile/{kind}/{start // 256:03}" + (f".p/{len(tile)}" if len(tile) < 256 else "")] = join(tile)
    return {name: data for name, data in files.items() if name.removeprefix(EU + "tile/") not in without}


class Audit(unittest.TestCase):
    def setUp(self):
        self.folder = pathlib.Path(self.enterContext(tempfile.TemporaryDirectory()))

    def write(self, name, data):
        (self.folder / name).parent.mkdir(parents=True, exist_ok=True)
        (self.folder / name).write_bytes(data)
        return str(self.folder / name)

    def keys(self, keys=KEYS):
        return ["--keys", self.write("keys", json.dumps({"keys": [key.listed for key in keys]}).encode())]

    def check(self, code, files, *options, keys=KEYS, earlier=None, member=None, error=""):
        with tarfile.open(self.folder / "tar", "w") as tar:
            for name, data in files.items():
                info = tarfile.TarInfo("./" + name)
                info.size = len(data)
                tar.addfile(info, io.BytesIO(data))
            if member:
                tar.addfile(member)
        options += ("--checkpoint", self.write("earlier", earlier)) if earlier else ()
        with contextlib.redirect_stdout(io.StringIO()) as out, contextlib.redirect_stderr(io.StringIO()) as err:
            self.assertEqual(audit.main([str(self.folder / "tar"), *self.keys(keys), *options]), code, err.getvalue())
        self.assertIn(error, err.getvalue())
        return json.loads(out.getvalue()) if code in (0, 4) else self.assertRegex(err.getvalue(), r"\Aerror: .+\n\Z")

    def test_a_whole_bundle_is_proven(self):
        log = {"region": "eu", "log": LOG, "size": 600, "root": tree(leaves(ENTRIES)).hex(), "continues": 0}
        log |= {"cosigners": {"ap": 77, "us": 77}, "witnesses": 3, "absent": [], "losses": []}
        log |= {"proven": [{"start": 0, "end": 600}], "deleted": [], "without_leaves": 0}
        report = self.check(0, build() | {EU + "tile/0/002.p/5": b"", EU + "tile/0/x000/001": b""})
        self.assertEqual(report, {"logs": [log], "missing_logs": [], "unverified_files": 2})
        for size in (1, 256, 257):
            self.check(0, build(ENTRIES[:size]))

    def test_a_copy_of_the_script_reads_a_folder_without_links(self):
        for name, data in build().items():
            self.write("bundle/" + name, data)
        script = self.write("copy.py", pathlib.Path(audit.__file__).read_bytes())
        subprocess.run([sys.executable, script, self.folder / "bundle", *self.keys()], check=True, capture_output=True)
        (self.folder / "bundle/link").symlink_to("README")
        self.assertRaises(audit.Refused, audit.Bundle, str(self.folder / "bundle"))

    def test_p256_needs_the_lower_s(self):
        keys = [Signer("eu", LOG, p256=True)]
        self.check(0, build(signers=keys), keys=keys)
        self.check(3, build() | {EU + "checkpoint": checkpoint(ENTRIES, keys, max)}, keys=keys, error="is wrong")

    def test_the_log_and_a_quorum_of_other_regions_sign(self):
        second = Signer("us")
        files = build(signers=[*KEYS[:2], second, KEYS[4]])
        self.check(3, files, keys=[*KEYS, second], error="1 of 3 witnesses")
        self.check(0, files, "--quorum", "1")
        self.check(3, build(signers=KEYS[1:]), error="no key of the log")

    def test_two_regions_cannot_share_a_key(self):
        self.check(1, build(), "--quorum", "1", keys=[*KEYS, Signer("af", secret=KEYS[0].secret)], error="same key")

    def test_a_changed_record_is_named(self):
        changed, path = [*ENTRIES[256:300], ENTRIES[0], *ENTRIES[301:512]], EU + "tile/entries/001"
        self.check(3, build() | {path: packed(changed)}, error="record 300 was changed")
        self.check(3, build() | {path: packed(changed), EU + "tile/0/001": b"".join(leaves(changed))}, error="root")
        self.check(3, build([ENTRIES[0], bytes(64) + b"[]"]), error="record 1 was changed")
        for data in (packed(ENTRIES[256:513]), packed(ENTRIES[256:512]) + packed([]), gzip.compress(bytes(18 << 20))):
            self.check(3, build() | {path: data}, error=path)

    def test_a_gap_a_loss_and_a_missing_log_are_reported(self):
        report = self.check(4, build(without=["entries/001"]))
        self.assertEqual(report["logs"][0]["absent"], [{"start": 256, "end": 512}])
        self.check(0, build(without=["entries/000", "0/000"]))
        lost = bytes(64) + b'{"at":1,"event":"log_continued","predecessor":"a"}'
        self.assertEqual(self.check(4, build([lost]))["logs"][0]["losses"], [{"record": 0, "of_log": "a"}])
        report = self.check(4, build(), keys=[*KEYS, Signer("eu", "f" * 16), Signer("us", LOG)])
        self.assertEqual(report["missing_logs"], [{"region": "eu", "log": "f" * 16}])

    def test_a_log_that_began_after_the_bundle_is_not_missing(self):
        def later(time):
            signer = Signer("eu", "f" * 16)
            signer.listed["began_after"] = time
            return signer

        report = self.check(0, build(), keys=[*KEYS, later(78)])
        self.assertEqual(report["later_logs"], [{"region": "eu", "log": "f" * 16, "began_after": 78, "bundle_until": 77}])
        self.check(4, build(), keys=[*KEYS, later(77)])
        self.check(4, build(), keys=[*KEYS, later(78), Signer("eu", "f" * 16)])
        self.check(0, build(), keys=[KEYS[0], later(600)])
        self.check(4, build(without=["entries/002.p/88"]), keys=[KEYS[0], later(550)])

    def test_an_earlier_checkpoint_is_continued(self):
        for size in (1, 256, 300, 599):
            log = self.check(0, build(), earlier=checkpoint(ENTRIES[:size]))["logs"][0]
            self.assertEqual((log["continues"], log["proven"]), (size, [{"start": 0, "end": 600}]))

    def test_a_former_witness_counts_only_for_a_chosen_quorum(self):
        rows = [key.listed for key in KEYS[2:4]]
        former = ("--keys", self.write("former", json.dumps({"keys": [], "former_witnesses": rows}).encode()))
        self.check(0, build(signers=KEYS[:2]), *former, keys=KEYS[:2])
        without_us = build(signers=[KEYS[0], *KEYS[2:4]])
        self.check(3, without_us, *former, keys=KEYS[:2], error="0 of 1 witnesses")
        self.check(0, without_us, *former, "--quorum", "2", keys=KEYS[:2])

    def test_a_revoked_key_is_left_out_of_earlier_lists(self):
        for key, error in ((KEYS[0], "no key of the log"), (KEYS[1], "1 of 2 witnesses")):
            later = self.write("later", json.dumps({"keys": [], "revoked": [key.listed]}).encode())
            self.check(3, build(), "--keys", later, error=error)

    def test_a_fork_is_refused(self):
        fork = [*ENTRIES[:299], *ENTRIES[:213]]
        earlier = checkpoint(fork[:300])
        self.check(3, build(), earlier=earlier, error="does not continue")
        self.check(3, build() | {EU + "tile/0/001": b"".join(leaves(fork[256:]))}, earlier=earlier, error="root")
        self.check(3, build(ENTRIES[:9]), earlier=earlier, error="shorter")
        self.check(3, build(), earlier=b"other" + earlier, error="no log has the origin")

    def test_a_tar_file_has_only_plain_files(self):
        link = tarfile.TarInfo("link")
        link.type, link.linkname = tarfile.SYMTYPE, "README"
        for member in (link, *map(tarfile.TarInfo, ("README", "../up", "/top"))):
            self.check(3, build(), member=member, error=member.name)

    def test_unreadable_input_is_not_a_refusal(self):
        self.check(1, build(), "--quorum", "x")
        self.check(1, build(), "--keys", self.write("broken", b"[]"))
        self.check(1, build(), earlier=b"\xff")
