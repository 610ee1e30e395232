"""Files, records, signatures and keys, and what a bundle without a period lacks."""

import gzip
import io
import pathlib
import shutil
import subprocess
import sys
import tarfile
import tempfile

from cryptography.hazmat.primitives.asymmetric import utils

from exequatur_sdk import audit

from .kit import A, B, Case, Scene, Signer, body, checkpoint, entry, leaves, loss, packed, run, token, tree

RECORDS = [token(number) for number in range(600)]
OWN = Signer("eu", A)
US, AP, SA = Signer("us"), Signer("ap", p256=True), Signer("sa")


def whole(records=RECORDS):
    return Scene().log(records)


def signed(lines, keys=(OWN, US, AP, SA, Signer("eu"))):
    """Returns a short bundle. Each line is a signer, or a function of the body."""
    text = body(RECORDS[:9])
    note = text + b"\n" + b"".join(getattr(line, "line", line)(text) for line in lines)
    scene = whole(RECORDS[:9]).put({"checkpoint": note})
    scene.rows = [getattr(key, "row", key) for key in keys]
    return scene


class Records(Case):
    def test_a_whole_bundle_is_proven(self):
        log = {"region": "eu", "log": A, "size": 600, "root": tree(leaves(RECORDS)).hex(), "continues": 0}
        log |= {"cosigners": {"ap": 77}, "witnesses": 1, "absent": [], "losses": [], "expired_before": 0}
        log |= {"proven": [{"start": 0, "end": 600}], "deleted": [], "without_leaves": 0}
        scene = whole().put({"tile/0/002.p/5": b"", "tile/0/x000/001": b""})
        expected = {"logs": [log], "refused": [], "missing_logs": [], "unverified_files": 2, "completeness": None}
        expected["other_regions"] = []
        self.assertEqual(self.check(0, scene, says="Completeness was not checked"), expected)
        for size in (1, 256, 257):
            self.check(0, whole(RECORDS[:size]))

    def test_a_file_of_records_is_plain_or_one_gzip_member(self):
        plain = packed(RECORDS[256:512])
        self.check(0, whole().put({"tile/entries/001": gzip.compress(plain)}))
        too_long = packed(RECORDS[256:513])
        members = gzip.compress(plain) + gzip.compress(b"")
        short_entry = packed(RECORDS[256:511]) + b"\0\1x"
        with_hole = packed([None, *RECORDS[257:512]])
        for data in (
            too_long,
            plain[:-1],
            plain + b"\0",
            members,
            gzip.compress(bytes(18 << 20)),
            short_entry,
            with_hole,
        ):
            self.check(3, whole().put({"tile/entries/001": data}), says="tile/entries/001 is malformed")

    def test_a_plain_file_may_begin_like_gzip(self):
        record = token(1) | {"pad": ""}
        record["pad"] = "x" * (0x1F8B - len(entry(record)))
        self.assertEqual(packed([record])[:2], b"\x1f\x8b")
        self.check(0, whole([record]))

    def test_a_changed_record_is_named(self):
        changed = [*RECORDS[256:300], RECORDS[0], *RECORDS[301:512]]
        scene = whole().put({"tile/entries/001": packed(changed)})
        self.check(3, scene, says="record 300 was changed")
        self.check(3, scene.put({"tile/0/001": b"".join(leaves(changed))}), says="root")

    def test_an_entry_must_be_a_record(self):
        lost = loss(1, B, 1, 2)
        unreadable_losses = [{name: value for name, value in lost.items() if name != member} for member in lost]
        for record in ([], [1, "e"], token(-1), token(1.5), token(1 << 64), lost | {"cause": "x"}, *unreadable_losses):
            self.check(3, whole([RECORDS[0], record]), says="record 1 was changed")

    def test_each_log_is_judged_alone(self):
        scene = whole().log(RECORDS[:9], B).without("tile/0/001")
        report = self.check(3, scene, says=f"error: eu/{A}: ")
        self.assertEqual([log["log"] for log in report["refused"]], [A])
        self.assertEqual([log["proven"] for log in report["logs"]], [[{"start": 0, "end": 9}]])
        self.check(3, whole().without("checkpoint"), says="no log")
        self.check(1, Scene(), says="no log")

    def test_a_gap_a_loss_and_a_missing_log_are_reported(self):
        report = self.check(4, whole().without("tile/entries/001"))
        self.assertEqual(report["logs"][0]["absent"], [{"start": 256, "end": 512}])
        self.check(0, whole().without("tile/entries/000", "tile/0/000"))
        report = self.check(4, whole([loss(1, B, 1, 2, "log_continued")]))
        self.assertEqual(report["logs"][0]["losses"], [{"record": 0, "of_log": B}])
        for scene in (whole().listing(B).listing(A, "us"), whole().put({"other": b""}, B)):
            self.assertEqual(self.check(4, scene)["missing_logs"], [{"region": "eu", "log": B}])

    def test_a_log_that_began_after_the_bundle_is_not_missing(self):
        report = self.check(0, whole().listing(B, began_after=78))
        self.assertEqual(report["later_logs"], [{"region": "eu", "log": B, "began_after": 78, "bundle_until": 77}])
        self.check(4, whole().listing(B, began_after=77))
        self.check(4, whole().listing(B, began_after=78).listing(B))
        alone = Scene().log(RECORDS, cosigners=()).listing(B, began_after=600)
        self.check(0, alone, "--quorum", "0")
        self.check(4, alone.without("tile/entries/002.p/88"), "--quorum", "0")

    def test_an_earlier_checkpoint_is_continued(self):
        scene = whole()
        for size in (1, 256, 300, 599):
            scene.earlier = [checkpoint(RECORDS[:size])]
            log = self.check(0, scene)["logs"][0]
            self.assertEqual((log["continues"], log["proven"]), (size, [{"start": 0, "end": 600}]))
        scene.earlier = [checkpoint(RECORDS[:9])]
        self.check(4, scene.without("tile/entries/000"))

    def test_a_fork_is_refused(self):
        fork = [*RECORDS[:299], *RECORDS[:213]]
        note = checkpoint(fork[:300])
        for scene, earlier, error in (
            (whole(), note, "does not continue"),
            (whole().put({"tile/0/001": b"".join(leaves(fork[256:]))}), note, "root"),
            (whole(RECORDS[:9]), note, "shorter"),
            (whole(), b"other" + note, "no log has the origin"),
        ):
            scene.earlier = [earlier]
            self.check(3, scene, says=error)


class Signatures(Case):
    def test_half_of_the_other_witnesses_must_cosign(self):
        witnesses = [Signer(f"w{number}") for number in range(4)]
        for count, needed in enumerate((0, 1, 1, 2, 2)):
            keys = [OWN, *witnesses[:count]]
            self.check(0, signed([OWN, *witnesses[:needed]], keys), says=f"cosigned by {needed} of {count} regions")
            if needed:
                self.check(3, signed([OWN, *witnesses[: needed - 1]], keys), says=f"the quorum is {needed}")

    def test_the_auditor_can_choose_the_quorum(self):
        self.check(0, signed([OWN, US, AP]), says="cosigned by 2 of 3 regions: ap, us")
        self.check(3, signed([OWN, US, AP]), "--quorum", "3")
        self.check(0, signed([OWN]), "--quorum", "0")
        self.check(3, signed([US, AP, SA]), "--quorum", "0", says="no key of the log")

    def test_a_region_counts_once_and_never_for_itself(self):
        second = Signer("us", seed="second")
        scene = signed([OWN, US, lambda text: second.line(text, at=99), Signer("eu")])
        scene.rows.append(second.row)
        self.check(3, scene, says="1 of 3 witnesses")
        self.assertEqual(self.check(0, scene, "--quorum", "1")["logs"][0]["cosigners"], {"us": 99})

    def test_only_the_first_readable_line_of_a_key_counts(self):
        def wrong(_):
            return SA.line(b"other")

        self.check(3, signed([OWN, US, AP, wrong, SA]), says="is wrong")
        self.check(0, signed([OWN, US, SA, wrong]))
        self.check(0, signed([OWN, US, lambda _: "other\n\u2014 sa !\n".encode(), SA]))
        self.check(3, signed([OWN, US, AP, lambda _: b"\xff\n"]), says="not a checkpoint")

    def test_either_line_of_p256_is_enough_and_each_must_be_right(self):
        key = Signer("eu", A, p256=True)

        def standard(text, half=min):
            return key.line_of(key.standard_id + utils.encode_dss_signature(*key.numbers(text, half)))

        def padded(text):
            der = utils.encode_dss_signature(*key.numbers(text))
            return key.line_of(key.standard_id + bytes([0x30, der[1] + 1, 2, der[3] + 1, 0]) + der[4:])

        high_s = [[key, lambda text: standard(text, max)], [lambda text: key.line(text, max), standard]]
        for row in (key.row, key.standard_row):
            for lines in ([key], [standard], [key, standard]):
                self.check(0, signed(lines, [row]))
            for lines in (*high_s, [key, padded], [key, lambda _: standard(b"other")]):
                self.check(3, signed(lines, [row]), says="is wrong")
        revoked = signed([key, standard], [key.standard_row])
        revoked.more_lists = [{"keys": [], "revoked": [key.row]}]
        self.check(3, revoked, says="no key of the log")

    def test_keys_have_their_role_and_one_region(self):
        self.check(1, signed([OWN], [OWN, Signer("af", seed=OWN.name)]), says="same key")
        for row in (AP.standard_row, US.row | {"log": A}, OWN.row | {"log": None}):
            self.check(1, signed([OWN], [OWN, row]), says="not a list of keys")

    def test_a_former_witness_counts_only_for_a_chosen_quorum(self):
        for code, lines, options in ((0, [US], []), (3, [AP, SA], []), (0, [AP, SA], ["--quorum", "2"])):
            scene = signed([OWN, *lines], [OWN, US])
            scene.more_lists = [{"keys": [], "former_witnesses": [AP.row, SA.row]}]
            self.check(code, scene, *options)

    def test_a_revoked_key_is_left_out_of_earlier_lists(self):
        for key, error in ((OWN, "no key of the log"), (US, "0 of 2 witnesses")):
            scene = signed([OWN, US])
            scene.more_lists = [{"keys": [], "revoked": [key.row]}]
            self.check(3, scene, says=error)


class Files(Case):
    def setUp(self):
        self.folder = pathlib.Path(self.enterContext(tempfile.TemporaryDirectory()))
        self.arguments = whole().write(self.folder)

    def test_a_copy_of_the_package_reads_a_folder(self):
        shutil.copytree(pathlib.Path(audit.__file__).parent, self.folder / "audit")
        command = [sys.executable, "-E", "-m", "audit", *self.arguments]
        subprocess.run(command, cwd=self.folder, check=True, capture_output=True)

    def test_a_link_in_a_folder_counts_against_its_log_or_region(self):
        for link, code, refused in (
            (f"eu/{A}/tile/link", 3, [("eu", A)]),
            ("eu/link", 3, [("eu", A), ("eu", B)]),
            (f"us/{B}", 3, [("us", B)]),
            ("ap", 4, []),
        ):
            scene = whole(RECORDS[:9]).log(RECORDS[:9], B).log(RECORDS[:9], region="us")
            scene.links = [link]
            report = self.check(code, scene)
            self.assertEqual([(log["region"], log["log"]) for log in report["refused"]], refused)
            self.assertEqual(report["logs"][-1]["region"], "us")

    def test_a_tar_file_has_only_plain_files(self):
        link = tarfile.TarInfo("link")
        link.type = tarfile.SYMTYPE
        link.linkname = "README"
        for member in (None, link, *map(tarfile.TarInfo, ("README", "../up", "/top"))):
            with tarfile.open(self.folder / "tar", "w") as tar:
                tar.add(self.arguments[0], ".")
                if member:
                    tar.addfile(member, io.BytesIO())
            code, _, said = run([str(self.folder / "tar"), *self.arguments[1:]])
            self.assertEqual(code, 3 if member else 0, said)
            self.assertIn(member.name if member else "cosigned", said)

    def test_keys_and_checkpoints_may_be_saved_on_windows(self):
        keys = pathlib.Path(self.arguments[self.arguments.index("--keys") + 1])
        note = self.folder / "note"
        texts = {keys: keys.read_text(), note: pathlib.Path(self.arguments[0], "eu", A, "checkpoint").read_text()}
        for encoding in ("utf-8-sig", "utf-16"):
            for path, text in texts.items():
                path.write_text(text + "\n", encoding, newline="\r\n")
            code, _, said = run([*self.arguments, "--checkpoint", str(note)])
            self.assertEqual(code, 0, said)

    def test_unreadable_input_is_not_a_refusal(self):
        broken = self.folder / "broken"
        broken.write_bytes(b"[]")
        wrong = [("--quorum", "x"), ("--quorum", "-1"), ("--keys", str(broken)), ("--checkpoint", str(broken))]
        wrong += [("--to", time) for time in ("2026-02-30", "1969-12-31", "2026-10-01T08:00:00", "x")]
        for option in wrong:
            code, report, said = run([*self.arguments, *option])
            self.assertEqual((code, report), (1, None), option)
            self.assertRegex(said, r"\Aerror: .+\n\Z")
