"""The rules for periods and deletions. Unless a test names another, the period is from 1000 up to 2000."""

from .kit import A, B, C, Case, Scene, beat, busy, ended, loss, period_options, pruning, token


def of(*records, **options):
    return Scene().log(records, **options)


class Choice(Case):
    def period(self, scene, *options):
        completeness = self.verify(scene, *options)[1]["completeness"]
        return completeness and tuple(completeness["period"].values())

    def test_the_period_of_a_bundle_is_what_its_regions_share(self):
        scene = of(token(1)).log([token(1)], region="us").claiming(10, 50)
        self.assertIsNone(self.period(scene))
        self.assertEqual(self.period(scene.claiming(20, 60, "us")), (20, 50))
        self.assertIsNone(self.period(scene.claiming(50, 60, "us")))

    def test_each_option_replaces_one_end(self):
        second = "1970-01-01T01:00:15+01:00"
        self.assertEqual(self.period(of(token(1)).claiming(10, 50), "--from", second), (15, 50))
        self.assertEqual(self.period(of(token(1)).claiming(10, 50), "--to", second), (10, 16))
        self.assertEqual(self.period(of(token(1)), "--to", "1970-01-02"), (0, 172_800))
        self.check(1, of(token(1)), "--from", second, says="add `--to`")
        self.check(1, of(token(1)).claiming(10, 15), "--from", second, says="is empty")

    def test_a_malformed_period_refuses_the_bundle(self):
        valid = b'{"start":1,"end":2}'
        scene = of(beat(22, A))
        scene.files["eu/period"] = valid.ljust(1024)
        self.check(0, scene, says="Period from 1970-01-01T00:00:01Z to 1970-01-01T00:00:01Z\neu: complete\n")
        members = (b'"start":2,"end":2', b'"end":2', b'"start":-1,"end":2', b'"start":1,"end":2,"x":1')
        for data in (
            valid.ljust(1025),
            b"[1,2]",
            b"",
            valid[:-1] + b',"end":2}',
            *(b"{%s}" % text for text in members),
        ):
            scene.files["eu/period"] = data
            self.check(3, scene, says="eu/period is not a period")

    def test_a_malformed_period_concerns_only_its_region_and_only_if_it_is_needed(self):
        scene = of(beat(3000, A)).log([beat(3000, A)], region="us").claiming(10, 50)
        scene.files["us/period"] = b"junk"
        report = self.check(3, scene, says="eu: complete")
        self.assertEqual([log["region"] for log in report["refused"]], ["us"])
        self.check(0, scene, *period_options(10, 50))
        self.check(0, scene, "--region", "eu")
        scene.files["us/begun"] = b""
        self.assertIsNone(self.check(0, scene)["completeness"])


class Windows(Case):
    def scene(self, *windows):
        scene = of(beat(3000, A))
        for region, since, until in windows:
            row = {"region": region, "stand_in": "us", "since": since, "until": until}
            scene.more_lists.append({"keys": [], "failover_windows": [row]})
        return scene

    def test_a_verdict_names_the_failover_windows_of_its_regions_that_overlap_the_period(self):
        outside = (("eu", 10, None), ("eu", 10, 999), ("eu", 2000, None), ("ap", 1500, 1600))
        scene = self.scene(*outside, ("eu", 1999, None), ("eu", 900, 1000), ("eu", 900, 950))
        says = "us could sign under the issuer of eu from 1970-01-01T00:15:00Z to 1970-01-01T00:16:40Z"
        report = self.check(0, scene, *period_options(1000, 2000), says=says)
        times = [(row["since"], row["until"]) for row in report["failover_windows"]]
        self.assertEqual(times, [(900, 1000), (1999, None)])
        self.assertEqual(len(self.check(0, scene)["failover_windows"]), 4)
        self.assertNotIn("failover_windows", self.check(0, self.scene(*outside), *period_options(1000, 2000)))

    def test_a_list_with_a_malformed_window_is_not_used(self):
        for window in (("eu", -1, None), ("eu", 1, "2"), (None, 1, 2)):
            self.check(1, self.scene(window), says="is not a list of keys")


class Completeness(Case):
    def test_a_period_needs_a_heartbeat_from_the_margin_after_it(self):
        self.assertEqual(self.reasons(of(token(1500), beat(2020, A))), [])
        early = (beat(2019, A), beat(3000, A, known_at=2019), beat(2019, A, known_at=3000))
        malformed = (beat(3000, A) | {"logs": None}, beat(3000, {"log": A, "ended": {"records": 1}}), beat(3000, {}))
        for heartbeat in (*early, *malformed):
            self.assertEqual(self.reasons(of(heartbeat, token(3000))), ["no_roster"], heartbeat)

    def test_an_old_checkpoint_does_not_show_that_a_log_was_idle(self):
        self.assertEqual(self.reasons(of(beat(900, A))), ["no_roster", "unfinished"])
        self.assertEqual(self.reasons(of(beat(900, A)).log([beat(2100, A, B)], B)), ["unfinished"])

    def test_the_run_reaches_one_margin_beyond_each_end(self):
        for start, end, has_gap in (
            (0, 97, False),
            (0, 98, True),
            (150, 151, True),
            (202, 256, True),
            (203, 256, False),
        ):
            scene = of(*busy(beat(3000, A)), left_out=range(start, end))
            self.assertEqual(self.reasons(scene), ["gap"] * has_gap, (start, end))

    def test_a_record_from_a_wrong_clock_is_no_border(self):
        for number, at, left_out in ((120, 8000, range(122, 256)), (95, 5, range(50, 95))):
            records = busy(beat(3000, A))
            records[number] = token(at)
            self.assertEqual(self.reasons(of(*records), start=970), [])
            self.assertEqual(self.reasons(of(*records, left_out=left_out), start=970), ["gap"])

    def test_a_log_cannot_be_hidden(self):
        self.assertEqual(self.reasons(of(beat(2100, A, B))), ["missing_log"])
        self.assertEqual(self.reasons(of(beat(500, A, B), beat(2100, A))), ["missing_log"])
        self.assertEqual(self.reasons(of(beat(2100, A), beat(2200, A, B))), [])
        for time, is_needed in ((None, True), (1999, True), (2000, False)):
            self.assertEqual(self.reasons(of(beat(2100, A)).listing(B, began_after=time)), ["missing_log"] * is_needed)
        self.assertEqual(self.reasons(of(beat(2100, A, B)).listing(B, began_after=2050)), ["missing_log"])

    def test_a_log_that_has_ended_needs_its_last_record_unless_it_ended_before(self):
        def after(records, until):
            return of(beat(3000, A, ended(B, records, until)))

        self.assertEqual(self.reasons(after(2, 999)), [])
        self.assertEqual(self.reasons(after(0, 1600)), [])
        self.assertEqual(self.reasons(after(2, 1000)), ["missing_log"])
        self.assertEqual(self.reasons(after(2, 1600).log([token(900), token(1500)], B)), [])
        self.assertEqual(self.reasons(after(2, 1600).log([token(900)], B)), ["unfinished"])
        self.assertEqual(self.reasons(after(256, 2600).log(busy(), B, left_out=range(190, 256))), ["gap"])

    def test_too_few_cosignatures_count_only_against_a_period_that_needs_the_log(self):
        def after(until):
            return of(beat(3000, A, ended(B, 1, until, 900))).log([token(900)], B, cosigners=())

        report = self.check(0, after(999), *period_options(1000, 2000), says="The period does not need it")
        self.assertEqual((report["refused"], report["unwitnessed_logs"]), ([], [{"region": "eu", "log": B}]))
        self.assertEqual(self.reasons(after(1000)), ["lost", "refused"])
        self.assertEqual(self.reasons(after(999).put({"checkpoint": b"other\n"}, B)), ["refused"])
        self.check(3, after(999))

    def test_an_end_does_not_count_without_the_log_that_continues_it(self):
        records = [beat(2100, A, B), beat(3000, A, ended(B, 2, 950, 900), C)]
        self.assertEqual(self.reasons(of(*records)), ["missing_log"])
        records[1] = beat(3000, A, ended(B, 1, 2500, 2400), C)
        self.assertEqual(self.reasons(of(*records).log([token(2020)], B)), [])

    def test_an_end_counts_only_as_far_as_nothing_contradicts_it(self):
        def reasons(*ends):
            return self.reasons(of(*(beat(3000, A, end) for end in ends)).log([token(900), token(1500)], B))

        self.assertEqual(reasons(ended(B, 1, 950)), ["false_end"])
        self.assertEqual(reasons(ended(B, 3, 950)), ["unfinished"])
        self.assertEqual(reasons(ended(B, 3, 1600), ended(B, 2, 1600)), ["unfinished"])
        self.assertEqual(reasons(ended(B, 2, 1600, 1550), ended(B, 2, 900)), ["lost"])
        self.assertEqual(self.reasons(of(beat(3000, A, ended(B, 1, 950))).listing(B, anchored=2)), ["missing_log"])

    def test_only_a_loss_within_the_period_counts(self):
        for first, last, is_lost in ((500, 999, False), (0, 1000, True), (1999, 2500, True), (2000, 2500, False)):
            recorded = (
                of(loss(2600, B, first, last, event), beat(3000, A)) for event in ("log_continued", "records_lost")
            )
            for scene in (of(beat(3000, A, ended(B, 0, last, first))), *recorded):
                self.assertEqual(self.reasons(scene), ["lost"] * is_lost, (first, last))

    def test_a_foreign_log_can_be_set_aside_unless_the_region_names_it(self):
        def with_foreign_log(*named):
            scene = of(*busy(beat(3000, *named))).log(busy(), B)
            scene.rows.pop()
            return scene

        period, aside = period_options(1000, 2000), ("--set-aside", B)
        self.check(3, with_foreign_log(A), *period)
        report = self.check(0, with_foreign_log(A), *period, *aside, says=f"eu/{B}: set aside")
        self.assertEqual(report["completeness"]["verdict"], "complete")
        self.check(4, with_foreign_log(A, B), *period, *aside, says=f"missing_log {B}")

        self.check(1, with_foreign_log(A), *period, "--set-aside", A, says="cannot be set aside")
        self.check(1, of(*busy(beat(3000, A))), *period, *aside, says="to set aside")
        revoked = of(*busy(beat(3000, A))).log(busy(), B)
        revoked.more_lists.append({"keys": [], "revoked": [revoked.rows.pop()]})
        self.check(1, revoked, *period, *aside, says="cannot be set aside")

    def test_each_region_is_judged_by_its_own_logs(self):
        scene = of(beat(3000, A), pruning(5000, A, 0, 1, 4000)).log(busy(), region="us", left_out=[0])
        found = self.check(4, scene, *period_options(0, 2000), says=f"us: not proven (no_roster, gap {A})")
        self.assertEqual([region["verdict"] for region in found["completeness"]["regions"]], ["complete", "not_proven"])


class Deletions(Case):
    def test_a_period_that_was_partly_deleted_on_time_says_so(self):
        records = busy(pruning(5000, A, 0, 50, 500), pruning(5100, A, 50, 150, 1500), beat(5200, A))
        for start, end, deleted in ((1000, 2000, 100), (100, 200, 150), (1499, 2000, 100), (1500, 2000, 0)):
            says = f"partly deleted (the region has deleted at most {deleted} " if deleted else "eu: complete"
            report = self.check(0, of(*records, left_out=range(150)), *period_options(start, end), says=says)
            self.assertEqual(report["completeness"]["regions"][0]["deleted"], deleted)
        self.assertEqual(self.reasons(of(*records, left_out=range(151))), ["gap"])

    def test_a_deleted_record_opens_the_run_if_it_is_a_margin_older(self):
        for cutoff, reasons in ((980, []), (981, ["gap"])):
            scene = of(*busy(pruning(5000, A, 50, 98, cutoff), beat(5200, A)), left_out=range(98))
            self.assertEqual(self.reasons(scene), reasons)

    def test_the_latest_cutoff_counts(self):
        named = [pruning(5000, A, 0, 90, 900), pruning(5000, A, 80, 100, 0) | {"changes_before": 1100}]
        for deletions in (named, named[::-1]):
            report = self.check(
                0, of(*busy(*deletions, beat(5200, A)), left_out=range(100)), *period_options(1000, 2000)
            )
            self.assertEqual(report["completeness"]["regions"][0]["deleted"], 20)
            self.assertEqual(report["logs"][0]["deleted"], [{"start": 0, "end": 100}])

    def test_an_invalid_deletion_refuses_a_log(self):
        for valid, invalid, refused in (
            (pruning(5000, A, 100, 150, 5000), pruning(5000, A, 100, 150, 5001), A),
            (pruning(5000, A, 100, 256, 3000), pruning(5000, A, 100, 257, 3000), A),
            (pruning(5000, A, 100, 150, 971), pruning(5000, A, 100, 150, 970), A),
        ):
            for record, expected in ((valid, []), (invalid, [refused])):
                code, report, _ = self.verify(of(*busy(record), left_out=range(100, 150)).log([token(3000)], B))
                self.assertEqual(([log["log"] for log in report["refused"]], code == 3), (expected, bool(expected)))

    def test_a_deletion_beyond_the_checkpoint_of_another_log_excuses_nothing(self):
        for end, left_out, reasons in ((256, range(100, 150), []), (257, range(100, 150), ["gap"]), (257, (), [])):
            scene = of(pruning(5000, B, 100, end, 3000), beat(5100, A, B)).log(busy(), B, left_out=left_out)
            self.assertEqual(self.reasons(scene), reasons)

    def test_a_malformed_deletion_names_nothing(self):
        valid = pruning(5000, A, 100, 150, 1500)
        self.check(0, of(*busy(valid), left_out=range(100, 150)))
        ranges = ({"start": 7, "end": 7}, {"start": 7}, {"start": 7, "end": 8, "x": 1}, None)
        changes = [{"records": [*valid["records"], other]} for other in ranges]
        for change in (*changes, {"changes_before": None}, {"of_log": 1}):
            self.check(4, of(*busy(valid | change), left_out=range(100, 150)))

    def test_a_refused_log_gives_no_heartbeat_and_excuses_no_record(self):
        for cutoff, reasons in (
            (200, []),
            (5201, ["refused", "no_roster", "gap"]),
            (50, ["refused", "no_roster", "gap"]),
        ):
            records = busy(pruning(5000, B, 100, 150, 1500), beat(5100, A, B), pruning(5200, A, 10, 20, cutoff))
            scene = of(*records, left_out=range(10, 20)).log(busy(), B, left_out=range(100, 150))
            self.assertEqual(self.reasons(scene), reasons)

    def test_a_log_can_be_refused_because_another_one_is(self):
        # Only the later cut-off in log A shows that record 100 of log B was due.
        excuse = [pruning(5000, B, 100, 150, 1500), pruning(5000, A, 10, 20, 50)]
        scene = of(*busy(*excuse), left_out=range(10, 20))
        scene.log(busy(pruning(5000, B, 100, 150, 900)), B, left_out=range(100, 150))
        self.assertEqual([log["log"] for log in self.check(3, scene)["refused"]], [A, B])
