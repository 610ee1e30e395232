"""Tests of the release gate. `Gate` runs the real Makefile in a small repository, with doubles as commands."""

import json
import os
import pathlib
import shutil
import signal
import subprocess
import sys
import tempfile
import time
import unittest

# An isolated interpreter does not search the folder of its script.
sys.path.insert(0, str(pathlib.Path(__file__).parent))

import outputs
import record
import report
import results
from benchmarks import BENCHMARKS

TOP = pathlib.Path(__file__).resolve().parents[2]
MAKE = shutil.which("make")
# Each double notes its arguments, and then does what the variable DOUBLE says.
DOUBLE = '#!/bin/sh\necho "$*" >>target/calls\neval "$DOUBLE"\n'
PASSED = {"result": "pass", "commit": "0" * 40, "version": "1.2.0"}


def environment():
    """Returns the variables of this process, without those of a `make` that has started the tests."""
    return {name: value for name, value in os.environ.items() if not record.FOREIGN.fullmatch(name)}


class Gate(unittest.TestCase):
    def setUp(self):
        self.top = pathlib.Path(self.enterContext(tempfile.TemporaryDirectory()))
        self.steps = ["COMMIT_STEPS=check test-release", "SERIES_STEPS=test-reproducible"]
        # Other tests write bytecode there at the same time.
        shutil.copytree(TOP / ".ci", self.top / ".ci", ignore=shutil.ignore_patterns("__pycache__"))
        for name in ("Makefile", ".gitignore", ".deny.toml"):
            shutil.copy(TOP / name, self.top)
        for name in ("bin/make", "bin/cargo"):
            self.write(name, DOUBLE).chmod(0o755)
        for name in ("bin/rustc", ".ci/install.sh"):
            self.write(name, "#!/bin/sh\n").chmod(0o755)
        self.write("Cargo.toml", 'workspace.package.version = "1.2.0"')
        self.write(report.PAGE, "Before\n<!-- report: results -->\n<!-- /report -->\n")
        self.git("init")
        self.commit()

    def write(self, name, text):
        path = self.top / name
        path.parent.mkdir(parents=True, exist_ok=True)
        path.write_text(text)
        return path

    def git(self, *arguments, **variables):
        command = ["git", "-c", "user.name=Test", "-c", "user.email=test@example.com", *arguments]
        variables = os.environ | {"GIT_CONFIG_GLOBAL": os.devnull} | variables
        return subprocess.run(command, cwd=self.top, env=variables, check=True, capture_output=True, text=True).stdout

    def commit(self, **variables):
        self.git("add", "--all")
        self.git("commit", "--allow-empty", "--message=Change", **variables)
        return self.git("rev-parse", "HEAD").strip()

    def start(self, *arguments, double=""):
        self.write("target/calls", "")
        return subprocess.Popen(
            [MAKE, *self.steps, *arguments],
            cwd=self.top,
            env=environment() | {"PATH": f"{self.top}/bin:{os.environ['PATH']}", "DOUBLE": double},
            stdout=subprocess.PIPE,
            stderr=subprocess.STDOUT,
            text=True,
            start_new_session=True,
        )

    def make(self, *arguments, double="", fails_with=None):
        """Returns the calls of the doubles."""
        process = self.start(*arguments, double=double)
        output = process.communicate()[0]
        self.assertEqual(process.returncode != 0, fails_with is not None, output)
        self.assertIn(fails_with or "", output)
        return (self.top / "target/calls").read_text().splitlines()

    def result(self, step):
        return results.read(self.top / results.RECORDED, step)

    def page(self):
        self.make("report")
        return (self.top / report.PAGE).read_text()

    def release(self):
        """Leaves a verified commit as the workflow of a tag finds it."""
        self.make("verify", "verify-series", "report")
        self.commit()
        shutil.rmtree(self.top / "target")
        self.make("verify-status")

    def test_a_repair_voids_the_steps_of_the_commit_and_not_the_series(self):
        first = self.commit()
        self.release()
        self.write("Cargo.toml", 'workspace.package.version = "1.2.1"')
        repair = self.commit()
        self.make("verify-status", fails_with="lacks 2 of 3")
        self.assertEqual(self.make("verify", "verify-series"), ["check", "test-release"])
        self.make("verify-status", fails_with="run `make report`")
        page = self.page()
        self.assertIn(f"| `check` | pass | {repair[:8]} (1.2.1) |", page)
        self.assertIn(f"| `test-reproducible` | pass | {first[:8]} (1.2.0) |", page)
        self.make("verify-status", fails_with="not committed")
        self.commit()
        self.make("verify-status")
        self.write("Cargo.toml", 'workspace.package.version = "1.3.0"')
        self.make("verify-status", fails_with="it is of series 1.2, expected 1.3")

    def test_a_result_of_another_series_hides_none_of_this_one(self):
        self.release()
        self.write("Cargo.toml", 'workspace.package.version = "1.3.0"')
        self.commit()
        self.make("verify", "verify-series")
        self.git("reset", "--hard", "HEAD~")
        self.make("verify-status")

    def test_a_result_needs_its_commit_in_the_history(self):
        self.commit()
        self.release()
        self.git("reset", "--soft", "HEAD~2")
        self.commit()
        self.make("verify-status", fails_with="lacks its commit")

    def test_a_release_may_add_only_the_report(self):
        self.release()
        page = self.page()
        for name, text, message in [
            (report.PAGE, page.replace("Before", "After"), "has changed since"),
            (report.PAGE, page.replace("None.", "Some."), "differ from sim/results"),
            ("sim/results/build.rs", "", "has changed since"),
        ]:
            self.write(name, text)
            self.commit()
            self.make("verify-status", fails_with=message)
            self.git("reset", "--hard", "HEAD~")

    def test_a_missing_or_damaged_result_is_no_pass(self):
        self.release()
        path = self.top / "sim/results/check.json"
        good = json.loads(path.read_text())
        for text, message in [
            ("{", "unreadable"),
            ('{"result": "pass"}', "unreadable"),
            (json.dumps(good | {"commit": "HEAD"}), "unreadable"),
            (json.dumps(good | {"commit": "1" * 40}), "lacks its commit"),
            (json.dumps(good | {"clean": False}), "fail"),
        ]:
            path.write_text(text)
            self.make("verify-status", fails_with=message)
        path.unlink()
        self.make("verify-status", fails_with="not run")
        self.write("target/verify/test-release.json", "")
        page = self.page()
        self.assertIn("| `check` | **not run** |", page)
        self.assertIn("| `test-release` | **unreadable** |", page)

    def test_a_failure_stops_nothing_and_only_it_is_repeated(self):
        calls = self.make("verify", double='[ "$1" != check ] || exit 3', fails_with="check: fail")
        self.assertEqual(calls, ["check", "test-release"])
        self.assertEqual(self.make("verify"), ["check"])
        self.assertIn("- `check`: exit code 3", self.page())

    def test_an_interrupted_step_has_not_passed_and_its_processes_end(self):
        self.release()
        mark = str((self.top / results.RECORDED).resolve())
        self.addCleanup(record.end_processes, mark)
        for number in (signal.SIGTERM, signal.SIGKILL):
            process = self.start("verify/check", "AGAIN=yes", double="exec sleep 3600")
            while not (self.top / "target/calls").read_text():
                self.assertIsNone(process.poll())
                time.sleep(record.POLL_SECONDS)
            self.make("verify/check", fails_with="another step runs")
            os.killpg(process.pid, number)
            process.communicate()
            self.assertEqual(bool(record.marked_processes(mark)), number == signal.SIGKILL)
            self.make("verify-status", fails_with="interrupted")
            self.assertEqual(self.make("verify"), ["check"])
            self.assertEqual(record.marked_processes(mark), [])

    def test_a_changed_checkout_fails_its_step_and_starts_no_other(self):
        self.assertEqual(self.make("verify", double="touch new", fails_with="commit or restore it"), ["check"])
        self.assertEqual([self.result("check")[key] for key in ("result", "clean")], ["fail", False])

    def test_a_change_that_git_was_told_to_overlook_is_refused(self):
        for flag in ("assume-unchanged", "skip-worktree"):
            self.git("update-index", f"--{flag}", ".deny.toml")
            self.write(".deny.toml", "")
            self.assertEqual(self.make("verify/check", fails_with=f"--no-{flag} .deny.toml"), [])
            self.git("update-index", f"--no-{flag}", ".deny.toml")

    def test_the_status_is_that_of_the_commit(self):
        self.release()
        self.write(".deny.toml", "")
        self.commit()
        self.git("restore", "--source=HEAD~", ".deny.toml")
        self.make("verify-status", fails_with="not committed")

    def test_a_pass_from_a_fast_clock_hides_no_later_failure(self):
        self.make("verify/check")
        results.write(self.top / results.REPORTED, "check", self.result("check") | {"at": "2999-01-01T00:00:00Z"})
        self.make("verify/check", "AGAIN=yes", double="exit 3", fails_with="check: fail")
        self.assertIn("| `check` | **fail** |", self.page())

    def test_a_commit_of_the_report_keeps_the_failed_attempts(self):
        self.make("verify/check", double="exit 3", fails_with="check: fail")
        self.make("report")
        self.commit()
        self.make("verify/check")
        self.assertEqual(self.result("check")["failures"], ["exit code 3"])

    def test_again_no_repeats_nothing(self):
        self.make("verify/check")
        self.assertEqual(self.make("verify/check", "AGAIN=no"), [])

    def test_a_folder_that_cannot_be_written_is_named(self):
        self.write("target/verify", "")
        self.make("verify/check", fails_with="verify: [Errno 17] File exists: 'target/verify'")

    def test_a_missing_advisory_database_gets_advice(self):
        self.steps = ["COMMIT_STEPS=advisories", "SERIES_STEPS=", "ADVISORY_DB=none"]
        output = self.start("verify").communicate()[0]
        self.assertIn("set ADVISORY_DB", output)
        self.assertNotIn("IndexError", output)
        self.write("new", "")
        self.make("verify-status", fails_with="outdated     advisories")

    def test_an_unknown_step_is_refused(self):
        self.assertEqual(self.make("verify/drills/none", fails_with="there is no step `drills/none`"), [])

    def test_exit_code_0_alone_is_no_pass(self):
        steps = ["test", "worlds/faults", "interop/nginx", "sim-mutants", "drills/clock", "bench/apply"]
        self.make("verify", f"COMMIT_STEPS={' '.join(steps)}", fails_with="exit code 0")
        self.assertEqual({self.result(step)["result"] for step in steps}, {"fail"})

    def test_variables_that_change_what_runs_do_not_reach_a_step(self):
        names = ["ARGS", "EXEQUATUR_PROGRAMS", "RUSTFLAGS", "CARGO_ALIAS_LINT", "CARGO_PROFILE_DEV_DEBUG_ASSERTIONS"]
        names += ["CARGO_TARGET_X86_64_UNKNOWN_LINUX_GNU_RUNNER", "PYTHONOPTIMIZE", "SHELLCHECK_OPTS", "GOFLAGS"]
        names += ["RUSTFMT", "RUSTC_WORKSPACE_WRAPPER", "MAVEN_ARGS"]
        variables = [f"{name}=given" for name in [*names, "CARGO_HOME"]]
        calls = self.make("verify/check", *variables, double="env | grep =giv[e]n >>target/calls")
        self.assertEqual(calls, ["check", "CARGO_HOME=given"])

    def become_advisory_database(self, commit_days, advisory_days=1):
        """Makes the repository its own database, whose last commit and only advisory have these ages."""
        now = int(time.time())
        date = time.strftime("%F", time.gmtime(now - advisory_days * report.DAY_SECONDS))
        self.write("crates/a/advisory.md", f'date = "{date}"\n')
        self.commit(GIT_COMMITTER_DATE=f"{now - commit_days * report.DAY_SECONDS} +0000")
        self.steps = ["COMMIT_STEPS=advisories", "SERIES_STEPS=", f"ADVISORY_DB={self.top}"]

    def test_an_outdated_advisory_database_is_never_a_pass(self):
        outdated = [(ages, "not checked") for ages in [(-9, 1), (1, 62), (31, 1)]]
        for ages, expected in [((1, 40), "pass"), *outdated]:
            self.become_advisory_database(*ages)
            self.make("verify", "DAYS_MAX=700")
            self.assertEqual(self.result("advisories")["result"], expected, ages)
        self.assertIn("| `advisories` | **not checked** |", self.page())
        self.make("advisories", fails_with="not checked")
        self.make("advisories", "ADVISORY_DB=none", fails_with="not checked")
        self.make("verify", double='[ "$3" != --offline ]', fails_with="advisories: fail")

    def test_only_a_check_clears_an_advisory_that_was_found(self):
        self.become_advisory_database(1)
        self.make("verify", double='[ "$3" != --offline ]', fails_with="advisories: fail")
        self.make("verify", "ADVISORY_DB=none", fails_with="advisories: fail")
        self.make("verify")
        self.assertEqual(self.result("advisories")["result"], "pass")


class Outputs(unittest.TestCase):
    def read(self, step, file, text):
        work = pathlib.Path(self.enterContext(tempfile.TemporaryDirectory()))
        (work / file).write_text(text)
        return outputs.read(step, ["SEEDS=1..8"], work)

    def test_only_the_last_line_of_a_test_counts(self):
        for line, status in [
            ("        PASS [   7.687s] (1/4) exequatur-sim::worlds long::a", "PASS"),
            ("        FAIL [ 161.498s] (  11/3492) exequatur::cluster cluster::a", "FAIL"),
            ("     SIGSEGV [   0.100s] ( 8/17) exequatur::bin/exequatur tests::a", "SIGSEGV"),
            ("   LEAK-FAIL [   0.100s] ( 8/17) exequatur tests::a", "LEAK-FAIL"),
            ("        SLOW [>120.000s] (─────) exequatur::cluster cluster::a", None),
            ("     Summary [ 466.827s] 17 tests run: 16 passed, 1 failed, 3867 skipped", None),
        ]:
            found = outputs.TEST_LINE.fullmatch(line)
            self.assertEqual(found and found["status"], status, line)

    def test_failed_tests_are_named_once(self):
        output = "PASS [ 1.0s] (1/2) a b\n" + "FAIL [ 1.0s] (2/2) a c\n" * 2
        self.assertEqual(self.read("test", "stderr", output), ({"passed": 1, "failed": ["a c"]}, "failed: `c` of `a`"))

    def test_every_world_must_have_run(self):
        for count, fault in [(8, None), (7, "7 of 8 worlds ran")]:
            summary = {"seeds": count, "simulated_seconds": 1, "violations": [], "failures": []}
            self.assertEqual(self.read("worlds/faults", "stdout", f"make\n{json.dumps(summary)}\n")[1], fault)

    def test_a_drill_needs_the_verdict_pass(self):
        for verdict, fault in [("pass", None), ("invalid", "its verdict is `invalid`")]:
            drill = {"verdict": verdict, "operations": 1, "recovery_s": [], "criteria": []}
            self.assertEqual(self.read("drills/clock", "report.json", json.dumps(drill))[1], fault)

    def test_a_benchmark_fails_only_without_a_row_or_with_a_binding_miss(self):
        figures = {"applies": 100, "requests": 9, "failed_requests": 0, "new_client_s": 99, "plan_5000_clients_s": 1}
        judge = BENCHMARKS["apply"].judge
        self.assertIsNone(judge(figures))
        self.assertIn("failed_requests", judge(figures | {"failed_requests": 1}))
        self.assertIn("new_client_s", judge(figures | {"new_client_s": None}))
        quoter = report.Quoter({}, {"bench/apply": PASSED | {"figures": figures}}, "page.md")
        self.assertIn("| ≤ 3 | **99, missed** |", quoter.benchmark("apply"))

    def test_a_failure_that_the_page_states_is_still_a_failure(self):
        output = "cargo build\nnginx | 1.22.1 | A token | works\nnginx | 1.22.1 | A proof | fails: 500\n"
        figures, fault = self.read("interop/nginx", "stdout", output)
        self.assertEqual(figures, {"software": ["nginx 1.22.1"], "checks": 2, "failed": ["A proof"]})
        self.assertTrue(fault)

    def test_sizing_multiplies_the_costs_of_a_token(self):
        store = {"postgres_per_s": 2_000, "million_live_mib": 1_024, "postgres_cpu_us": 100}
        store |= {"postgres_rest_bytes": 500, "wal_total_bytes": 1_000}
        exchange = PASSED | {"commit": "1" * 40, "figures": {"idle_rss_mib": 40}}
        steps = {"bench/store": PASSED | {"figures": store}, "bench/exchange": exchange}
        sizing = report.Quoter({}, steps, "page.md").sizing()
        self.assertIn("| 1,000 | 0.5 | 1.0 GiB | 0.1 | 44 GB | 87 GB |", sizing)
        self.assertIn("00000000 (1.2.0) and 11111111 (1.2.0)", sizing)


class Pages(unittest.TestCase):
    def make(self, *arguments):
        return subprocess.check_output([MAKE, *arguments], cwd=TOP, env=environment(), text=True)

    def test_the_blocks_equal_the_results(self):
        for page in ("README.md", report.PAGE):
            self.assertRegex((TOP / page).read_text(encoding="utf-8"), results.BLOCK)
        self.make("report", "ARGS=--check")

    def test_every_step_has_a_target(self):
        commands = self.make("--dry-run", "verify", "verify-series")
        benchmarks = [f"bench/{name}" for name in BENCHMARKS]
        for step in ["worlds/apply-while-evacuated", "drills/leader-loss", "interop/helm", *benchmarks]:
            self.assertIn(f" {step} make ", commands)

    def test_a_block_names_each_commit_that_it_quotes(self):
        def source(*commits):
            passed = {"version": "1.2.3", "result": "pass"}
            steps = {f"step{number}": passed | {"commit": commit} for number, commit in enumerate(commits)}
            blocks = report.Quoter(steps, {}, "page.md")
            blocks.quoted.update(steps)
            return blocks.source()

        self.assertIn(" of commit a (1.2.3).", source("a", "a"))
        self.assertIn(" of commits a (1.2.3), b (1.2.3) and c (1.2.3).", source("a", "b", "c"))

    def test_a_wrong_block_is_refused(self):
        good = "<!-- report: speed -->\n<!-- /report -->\n"
        for text in (good.replace("speed", "other"), f"<!-- report: speed -->\ntext\n{good}"):
            self.assertRaises(results.Refusal, report.fill, text, "page.md", {}, {})


if __name__ == "__main__":
    unittest.main()
