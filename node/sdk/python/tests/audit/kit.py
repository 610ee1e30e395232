"""Builds bundles from the format's page, and runs the verifier on them. It shares no code with the verifier."""

import base64
import contextlib
import gzip
import io
import json
import pathlib
import tempfile
import unittest
from datetime import UTC, datetime
from hashlib import sha256

from cryptography.hazmat.primitives import hashes, serialization
from cryptography.hazmat.primitives.asymmetric import ec, ed25519, utils

from exequatur_sdk import audit

A, B, C = (f"{number:016x}" for number in (1, 2, 3))
ORDER = 0xFFFFFFFF00000000FFFFFFFFFFFFFFFFBCE6FAADA7179E84F3B9CAC2FC632551
COSIGNED_AT = 77


def origin(region, log):
    return f"exequatur/{region}/1/{int(log, 16)}"


class Signer:
    """The key of a log, or of a witness. The same arguments give the same key."""

    def __init__(self, region, log=None, p256=False, seed=None):
        self.name = origin(region, log) if log else region
        self.log = log
        self.p256 = p256
        secret = sha256((seed or self.name).encode()).digest()
        if p256:
            self.secret = ec.derive_private_key(int.from_bytes(secret) % ORDER, ec.SECP256R1())
            public = self.secret.public_key().public_bytes
            data = b"\xffexequatur/p256/" + (b"checkpoint/" if log else b"cosignature/")
            data += public(serialization.Encoding.X962, serialization.PublicFormat.CompressedPoint)
            der = public(serialization.Encoding.DER, serialization.PublicFormat.SubjectPublicKeyInfo)
            self.standard_id = sha256(der).digest()[:4]
            self.standard_row = self._row(region, self.standard_id, b"\x02" + der)
        else:
            self.secret = ed25519.Ed25519PrivateKey.from_private_bytes(secret)
            data = (b"\x01" if log else b"\x04") + self.secret.public_key().public_bytes_raw()
        self.id = sha256(self.name.encode() + b"\n" + data).digest()[:4]
        self.row = self._row(region, self.id, data)

    def _row(self, region, identifier, data):
        text = f"{self.name}+{identifier.hex()}+{base64.b64encode(data).decode()}"
        return {"region": region, "log": self.log, "key": text}

    def numbers(self, message, half=min):
        r, s = utils.decode_dss_signature(self.secret.sign(message, ec.ECDSA(hashes.SHA256())))
        return r, half(s, ORDER - s)

    def line(self, body, half=min, at=COSIGNED_AT):
        message = body if self.log else b"cosignature/v1\ntime %d\n" % at + body
        if self.p256:
            signature = b"".join(number.to_bytes(32) for number in self.numbers(message, half))
        else:
            signature = self.secret.sign(message)
        return self.line_of(self.id + (b"" if self.log else at.to_bytes(8)) + signature)

    def line_of(self, data):
        return f"\u2014 {self.name} {base64.b64encode(data).decode()}\n".encode()


def tree(nodes):
    while len(nodes) > 1:
        pairs = [nodes[start : start + 2] for start in range(0, len(nodes), 2)]
        nodes = [sha256(b"\x01" + b"".join(pair)).digest() if pair[1:] else pair[0] for pair in pairs]
    return nodes[0]


def entry(record):
    return bytes(64) + json.dumps(record).encode()


def leaves(records):
    return [sha256(b"\x00" + entry(record)).digest() for record in records]


def packed(records):
    """Returns a file of records, in which None stands for a deleted one."""
    entries = (b"" if record is None else entry(record) for record in records)
    return b"".join(len(data).to_bytes(2) + data for data in entries)


def body(records, region="eu", log=A):
    return b"%s\n%d\n%s\n" % (origin(region, log).encode(), len(records), base64.b64encode(tree(leaves(records))))


def checkpoint(records, region="eu", log=A, cosigners=("ap",)):
    text = body(records, region, log)
    return text + b"\n" + b"".join(signer.line(text) for signer in (Signer(region, log), *map(Signer, cosigners)))


def tiles(records, left_out=(), encode=bytes):
    """Returns the tiles of a log by their names. A partial tile has all of its records or none."""
    low = leaves(records)
    high = [tree(low[end - 256 : end]) for end in range(256, len(low) + 1, 256)]
    kept = [None if number in left_out else record for number, record in enumerate(records)]
    files = {}
    for kind, items in (("entries", kept), ("0", low), ("1", high)):
        for start in range(0, len(items), 256):
            tile = items[start : start + 256]
            name = f"{start // 256:03}" + (f".p/{len(tile)}" if len(tile) < 256 else "")
            if kind != "entries":
                files[f"tile/{kind}/{name}"] = b"".join(tile)
            elif None not in tile:
                files[f"tile/entries/{name}"] = encode(packed(tile))
            elif len(tile) == 256 and any(tile):
                files[f"tile/kept/{name}"] = encode(packed(tile))
    return files


def token(at):
    return {"at": at, "event": "token_authorized"}


def beat(at, *logs, known_at=None):
    """Returns a heartbeat. A log is its name, or what `ended` returns."""
    rows = [{"log": log} if isinstance(log, str) else log for log in logs]
    return {"at": at, "event": "heartbeat", "known_at": at if known_at is None else known_at, "logs": rows}


def ended(log, records, until, lost_from=None):
    loss = {} if lost_from is None else {"lost_from": lost_from}
    return {"log": log, "ended": {"records": records, "until": until} | loss}


def pruning(at, of_log, start, end, cutoff):
    named = {"of_log": of_log, "records": [{"start": start, "end": end}]}
    return {"at": at, "event": "records_pruned", "requests_before": cutoff, "changes_before": 0} | named


def loss(at, of_log, first, last, event="records_lost"):
    named = {"of_log" if event == "records_lost" else "predecessor": of_log}
    return {
        "at": at,
        "event": event,
        "cause": "failover",
        "lost_records": 1,
        "lost_from": first,
        "lost_until": last,
    } | named


def busy(*more, count=256):
    """Returns a token for every tenth second from the time 0, and further records."""
    return [*(token(10 * number) for number in range(count)), *more]


def period_options(start, end):
    first, last = (f"{datetime.fromtimestamp(time, UTC):%Y-%m-%dT%H:%M:%SZ}" for time in (start, end - 1))
    return ["--from", first, "--to", last]


class Scene:
    """A bundle, and what its auditor trusts. The only witness is `ap`."""

    def __init__(self):
        self.files = {"README": b""}
        self.rows = [Signer("ap").row]
        self.more_lists = []
        self.earlier = []
        self.links = []

    def log(self, records, log=A, region="eu", left_out=(), cosigners=("ap",)):
        self.put(tiles(records, left_out) | {"checkpoint": checkpoint(records, region, log, cosigners)}, log, region)
        return self.listing(log, region)

    def archive(self, records, heads, log=A, region="eu", **options):
        """Adds a log as an archive has it. `heads` has the time of each head's edge, or None, by its size."""
        for size, time in heads.items():
            files = tiles(records[:size], options.get("left_out", ()), gzip.compress)
            if time is not None:
                partial = (data for name, data in files.items() if ".p/" in name and "entries" not in name)
                files[f"edges/{size}"] = time.to_bytes(8) + b"".join(partial)
            note = checkpoint(records[:size], region, log, options.get("cosigners", ("ap",)))
            self.put(files | {f"heads/{size}": note, "checkpoint": note}, log, region)
        return self.listing(log, region)

    def listing(self, log, region="eu", anchored=None, **members):
        members |= {} if anchored is None else {"anchored": {"records": anchored, "at": 9000}}
        self.rows.append(Signer(region, log).row | members)
        return self

    def put(self, files, log=A, region="eu"):
        self.files |= {f"{region}/{log}/{name}": data for name, data in files.items()}
        return self

    def without(self, *names, log=A, region="eu"):
        for name in names:
            del self.files[f"{region}/{log}/{name}"]
        return self

    def claiming(self, start, end, region="eu"):
        self.files[f"{region}/period"] = json.dumps({"start": start, "end": end}).encode()
        return self

    def write(self, folder):
        """Writes all files, and returns the arguments that name them. There are no keys if `rows` is None."""
        lists = [] if self.rows is None else [{"keys": self.rows}, *self.more_lists]
        options = [("--keys", json.dumps(keys).encode()) for keys in lists]
        options += [("--checkpoint", note) for note in self.earlier]
        files = {f"bundle/{name}": data for name, data in self.files.items()}
        arguments = [str(folder / "bundle")]
        for number, (option, data) in enumerate(options):
            files[str(number)] = data
            arguments += [option, str(folder / str(number))]
        for name, data in files.items():
            (folder / name).parent.mkdir(parents=True, exist_ok=True)
            (folder / name).write_bytes(data)
        for name in self.links:
            (folder / "bundle" / name).symlink_to(folder / "bundle/README")
        return arguments


def run(arguments):
    """Returns the exit code, the report or None, and the text on standard error."""
    with contextlib.redirect_stdout(io.StringIO()) as out, contextlib.redirect_stderr(io.StringIO()) as err:
        code = audit.main(arguments)
    return code, json.loads(out.getvalue() or "null"), err.getvalue()


class Case(unittest.TestCase):
    # `cases.py` sets a folder that outlives the test, and gets what the verifier has said of each bundle.
    kept_in = None
    results = []

    def verify(self, scene, *options):
        with contextlib.ExitStack() as stack:
            parent = Case.kept_in or stack.enter_context(tempfile.TemporaryDirectory())
            arguments = [*scene.write(pathlib.Path(tempfile.mkdtemp(dir=parent))), *options]
            code, report, said = run(arguments)
        if Case.kept_in:
            Case.results.append({"test": self.id(), "arguments": arguments, "code": code, "report": report})
        return code, report, said

    def check(self, code, scene, *options, says=""):
        found, report, said = self.verify(scene, *options)
        self.assertEqual(found, code, said)
        self.assertIn(says, said)
        self.assertEqual("error: " in said, code != 0, said)
        return report

    def reasons(self, scene, start=1000, end=2000):
        """Returns the reasons against a period in the first region."""
        code, report, said = self.verify(scene, *period_options(start, end))
        self.assertIsNotNone(report, said)
        is_proven = report["completeness"]["verdict"] != "not_proven"
        self.assertEqual(code, 3 if report["refused"] else 0 if is_proven else 4, said)
        region = report["completeness"]["regions"][0]
        self.assertEqual(region["verdict"] == "not_proven", bool(region["obstacles"]))
        return [obstacle["reason"] for obstacle in region["obstacles"]]
