"""Heads, edges, expiry, and the keys that an archive carries."""

import json

from .kit import A, B, Case, Scene, Signer, beat, busy, checkpoint, ended, period_options, pruning, token, tree

RECORDS = busy(count=1099) + [beat(11_000, A)]
DAY = 86_400
# The edge of 800 is the first that is more than two days younger than the oldest, so `R` is 799.
HEADS = {300: DAY, 600: 3 * DAY, 800: 3 * DAY + 1, 1100: 4 * DAY}


def archive(*expired, heads=HEADS):
    return Scene().archive(RECORDS, heads).without(*(f"tile/{name}" for name in expired))


class Heads(Case):
    def test_the_newest_head_with_enough_cosignatures_counts(self):
        scene = archive().put({"checkpoint": checkpoint(RECORDS[:300]), "heads/01200": b"", f"heads/{1 << 64}": b""})
        self.assertEqual(self.check(0, scene)["logs"][0]["size"], 1100)
        log = self.check(0, scene.put({"heads/1100": checkpoint(RECORDS, cosigners=())}))["logs"][0]
        self.assertEqual((log["size"], log["unwitnessed_size"]), (800, 1100))
        log = self.check(0, scene.put({"heads/1100.2": checkpoint(RECORDS)}))["logs"][0]
        self.assertEqual((log["size"], log.get("unwitnessed_size")), (1100, None))
        self.check(3, scene, "--quorum", "2", says="the quorum is 2")

    def test_any_other_fault_of_a_head_refuses_the_log(self):
        self.check(3, archive().put({"heads/1101": checkpoint(RECORDS)}), says="another size")
        forged = checkpoint(RECORDS, cosigners=()) + Signer("ap").line(b"other")
        self.check(3, archive().put({"heads/1100.2": forged}), says="is wrong")

    def test_a_deletion_may_name_records_of_a_head_without_cosignatures(self):
        records = [token(900), token(950)]
        scene = Scene().log([pruning(5000, B, 0, 2, 1000)]).archive(records, {1: 0}, B)
        self.assertEqual(self.check(0, scene)["logs"][1]["named_until"], 2)
        report = self.check(0, scene.put({"heads/2": checkpoint(records, log=B, cosigners=())}, B))
        self.assertNotIn("named_until", report["logs"][1])

    def test_an_edge_stands_in_for_partial_tiles(self):
        scene = archive("0/004.p/76", "1/000.p/4")
        self.assertEqual(self.check(0, scene)["logs"][0]["proven"], [{"start": 0, "end": 1100}])
        edge = scene.files[f"eu/{A}/edges/1100"]
        self.check(3, scene.put({"edges/1100": edge + b"\0"}), says="wrong length")
        self.check(3, scene.put({"edges/1100": edge[:-1] + bytes([edge[-1] ^ 1])}), says="root")
        self.check(3, scene.without("edges/1100"), says="is missing")
        self.check(0, archive().put({"edges/1100": b""}))


class Expiry(Case):
    def test_the_oldest_part_of_a_log_may_have_holes(self):
        log = self.check(0, archive("0/000", "entries/000", "0/002", "entries/002"))["logs"][0]
        self.assertEqual((log["expired_before"], log["without_leaves"]), (768, 512))
        log = self.check(0, archive("0/000", "0/001"))["logs"][0]
        self.assertEqual((log["expired_before"], log["proven"]), (0, [{"start": 0, "end": 1100}]))

    def test_no_other_hole_is_expiry(self):
        self.check(4, archive("entries/001"))
        self.check(4, archive("entries/000", "entries/003"))
        self.check(3, archive("entries/000", "0/003"), says="tile/0/003 is missing")
        begun = archive("entries/000", "entries/002")
        begun.files["eu/begun"] = b""
        self.check(4, begun)
        self.check(3, archive("entries/000").put({"edges/600": b"short"}), says="has no time")

    def test_heads_without_an_edge_are_counted(self):
        for count, code in ((575, 0), (576, 4)):
            # The names alone count, because only the newest head is read.
            scene = archive("entries/000", "entries/002", heads={700: None, 1100: None})
            self.check(code, scene.put({f"heads/{size}": b"" for size in range(1, count + 1)}))

    def test_a_log_whose_partial_tile_has_expired_is_absent(self):
        scene = Scene().log([token(1)], B).archive(RECORDS, {1100: None}).without("tile/entries/000", "tile/1/000.p/4")
        self.assertEqual(self.check(0, scene)["expired_logs"], [{"region": "eu", "log": A}])
        self.check(4, scene.without("checkpoint", log=B), says="no log")

    def test_a_file_below_an_expired_tile_is_not_verified(self):
        scene = Scene().log([token(1)] * 65_537).without("tile/1/000")
        top = Scene().log([token(1)] * 256).files[f"eu/{A}/tile/1/000.p/1"]
        scene.put({"tile/2/000.p/1": tree([top] * 256)})
        scene.files = {name: data for name, data in scene.files.items() if not name[-3:].isdigit() or name[-3:] < "002"}
        self.check(3, scene, says="tile/1/000 is missing")
        scene.files["eu/keys/other"] = b""
        report = self.check(0, scene.without("tile/entries/000"))
        self.assertEqual((report["logs"][0]["expired_before"], report["unverified_files"]), (65_536, 4))

    def test_expiry_counts_only_against_a_period_that_needs_the_records(self):
        self.assertEqual(self.reasons(archive("entries/000")), ["expired"])
        self.assertEqual(self.reasons(archive("entries/000"), 2581, 3000), [])
        for until, reasons in ((999, []), (1000, ["expired_log"])):
            scene = Scene().archive([beat(3000, A, ended(B, 2, until))], {1: 0}).listing(B)
            self.assertEqual(self.reasons(scene), reasons)


class Content(Case):
    def begun(self, scene, *changes):
        scene.files["eu/begun"] = b""
        return scene.put({f"content/{change}": b"" for change in changes})

    def test_promised_records_are_missed_at_both_ends_while_nothing_has_expired(self):
        everything = [f"entries/{name}" for name in ("000", "001", "002", "003", "004.p/76")]
        self.check(0, self.begun(archive(), "0.records"))
        for removed in (everything[:1], everything[-1:], everything):
            self.check(4, self.begun(archive(*removed), "0.records"))
            self.check(0, self.begun(archive(*removed)))
            self.check(0, archive(*removed).put({"content/0.records": b""}))

    def test_the_content_may_change(self):
        for changes, promised in (
            (["300.records", "600.records"], [(300, 1100)]),
            (["0.records", "300.hashes", "600.records"], [(0, 256), (600, 1100)]),
            (["0.records", "0.hashes", "05.records", "7.other", f"{1 << 64}.records"], []),
            (["0.records", "2000.hashes", "3000.records"], [(0, 1100)]),
        ):
            log = self.check(0, self.begun(archive(), *changes))["logs"][0]
            self.assertEqual([tuple(span.values()) for span in log.get("promised", ())], promised)


class Regions(Case):
    PERIOD = period_options(1000, 2000)

    def shared(self, *names):
        scene = Scene().archive([beat(3000, A)], {1: 0}).listing(A, "us")
        scene.files |= dict.fromkeys(names, b"")
        return scene

    def test_a_region_with_files_but_no_log_is_not_proven(self):
        for names, code in ((["us/begun", "us/keys/a"], 4), (["us/keys/a"], 0), (["us/other"], 4), (["us/probe"], 4)):
            self.check(code, self.shared(*names))
            self.check(4, self.shared(*names), *self.PERIOD, says="us: not proven")
            self.check(4, self.shared(*names), "--region", "us")
            self.check(0, self.shared(*names), "--region", "eu", *self.PERIOD)
        self.check(4, self.shared("ap/begun"), says="ap: there is no log")
        self.check(0, self.shared("lost+found/a"), *self.PERIOD)

    def test_a_region_without_files_is_named_and_can_be_demanded(self):
        self.check(0, self.shared(), *self.PERIOD, says="which the keys name too: us")
        report = self.check(4, self.shared(), "--region", "eu", "--region", "us", *self.PERIOD, says="us: not proven")
        self.assertEqual((report["missing_regions"], report["other_regions"]), (["us"], []))

    def test_the_folder_of_one_region_is_a_wrong_argument(self):
        scene = self.shared()
        scene.files = {name.removeprefix("eu/"): data for name, data in scene.files.items()}
        self.check(1, scene, says="--region")

    def test_the_probe_is_not_counted(self):
        counts = {self.check(0, self.shared(*names))["unverified_files"] for names in ([], ["eu/probe"])}
        self.assertEqual(len(counts), 1)


class CarriedKeys(Case):
    def carrying(self, **members):
        scene = Scene().archive([token(1)], {1: 0})
        scene.files["eu/keys/9-a.json"] = b"an earlier day is not read"
        scene.files["eu/keys/10-a.json"] = json.dumps({"keys": scene.rows} | members).encode()
        return scene

    def test_differences_are_named_and_change_nothing(self):
        self.assertNotIn("key_differences", self.check(0, self.carrying()))
        scene = self.carrying(former_witnesses=[Signer("us").row], revoked=[Signer("ap").row])
        scene.files["eu/keys/10-b.json"] = b"[]"
        differences = self.check(0, scene, says="A key differs")["key_differences"]
        for found, expected in zip(differences, ("no list of keys", "only the archive has", "as revoked"), strict=True):
            self.assertIn(expected, found)

    def test_a_key_that_only_the_archive_has_verifies_nothing(self):
        scene = self.carrying()
        scene.rows.pop()
        self.check(3, scene, says="no key of the log")

    def test_the_keys_of_an_archive_never_give_success(self):
        scene = self.carrying()
        scene.rows = None
        keys = self.check(4, scene, says="keys are not confirmed")["unconfirmed_keys"]
        self.assertRegex(keys[0], r"\Aap witness ap\+\S+ \(SHA-256 [\w-]{43}\)\Z")
        del scene.files["eu/keys/10-a.json"]
        self.check(1, scene, says="add `--keys FILE`")
