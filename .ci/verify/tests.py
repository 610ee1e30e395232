"""Tests of the gate. `Gate` runs it as a process in a repository of its own, with steps that are shell commands."""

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
import unittest.mock

HERE = pathlib.Path(__file__).resolve().parent
# An isolated interpreter does not look beside the script.
sys.path.insert(0, str(HERE))

import command
import report
import runner
import steps
from benchmarks import BENCHMARKS

TOP = HERE.parents[1]
# Only ends a test that hangs.
PATIENCE_SECONDS = 300
# Notes its name. Files in `target` make it hang, fail, or change the checkout.
STEP = """
echo "$0" >>target/ran
if [ -e "target/$0.hangs" ]; then echo $$ >target/pid; exec sleep 600; fi
if [ -e "target/$0.edits" ]; then echo >>code; fi
[ ! -e "target/$0.fails" ]
"""
# Answers as nextest does, and leaves out the tests that its filter names.
SUITE = """
status=0
for name in first second third; do
    case "$*" in *$name*) continue ;; esac
    if sh -c "$0" $name; then word=PASS; else word=FAIL status=100; fi
    echo "        $word [   0.010s] (1/3) crate::binary long::$name" >&2
done
exit $status
"""


def fake(name, **fields):
    return runner.Step(name, ["sh", "-c", STEP, name.replace("/", "-")], **fields)


FAKES = [
    fake("one"),
    runner.Step("suite", ["sh", "-c", SUITE, STEP], is_nextest=True),
    fake("group", members=lambda figures: [fake("group/a"), fake("group/b")]),
    fake("last"),
]
ALL = ["one", "first", "second", "third", "group", "group-a", "group-b", "last"]


def wait_until(condition):
    deadline = time.monotonic() + PATIENCE_SECONDS
    while not condition():
        assert time.monotonic() < deadline, "the condition never held"
        time.sleep(0.01)


class Gate(unittest.TestCase):
    def setUp(self):
        self.top = pathlib.Path(self.enterContext(tempfile.TemporaryDirectory()))
        self.mark = str(self.top / "target/verify")
        self.addCleanup(runner.end_processes, self.mark)
        (self.top / "target").mkdir()
        (self.top / "sim/docs").mkdir(parents=True)
        self.write(".gitignore", "/target/\n")
        self.write("code", "")
        self.write("README.md", "Before\n<!-- report: source -->\n<!-- /report -->\n")
        self.write(report.PAGE, "<!-- report: results -->\n<!-- /report -->\n")
        self.git("init", "--initial-branch=main")
        self.git("add", ".")
        report.write(self.top, {"commit": None, "passed": False, "steps": []})
        self.commit()

    def write(self, name, text=""):
        (self.top / name).write_text(text)

    def read(self, name):
        return (self.top / name).read_text()

    def git(self, *arguments):
        settings = ["user.name=test", "user.email=test@example.com", "commit.gpgsign=false"]
        return runner.git(self.top, *(word for setting in settings for word in ("-c", setting)), *arguments)

    def commit(self, *options):
        self.git("add", ".")
        self.git("commit", "--allow-empty", "--message", "test", *options)

    def start(self, *arguments):
        words = [sys.executable, __file__, "--gate", *arguments]
        return subprocess.Popen(words, cwd=self.top, stdout=subprocess.PIPE, stderr=subprocess.STDOUT, text=True)

    def verify(self, *arguments, code, ran=None, says=""):
        self.write("target/ran")
        process = self.start(*arguments)
        output = process.communicate(timeout=PATIENCE_SECONDS)[0]
        self.assertEqual(process.returncode, code, output)
        self.assertIn(says, output)
        self.assertEqual(self.read("target/ran").split(), ran or [], output)

    def hang_in(self, name):
        """Starts a run, and returns it when it has recorded all that precedes this step or test."""
        self.write(f"target/{name}.hangs")
        process = self.start()
        self.addCleanup(process.communicate)
        self.addCleanup(process.kill)
        wait_until(lambda: (self.top / "target/pid").exists() and self.read("target/pid"))
        wait_until(lambda: len(self.journal().tests("suite")) >= min(ALL.index(name) - 1, 3))
        (self.top / f"target/{name}.hangs").unlink()
        return process

    def journal(self):
        return runner.Journal(self.top, runner.head(self.top))

    def results(self):
        return {step["name"]: step for step in report.load(self.top)["steps"]}

    def test_a_complete_run_writes_a_report_that_may_be_released(self):
        commit = runner.head(self.top)
        self.verify("--check-release", code=2, says="is of no commit")
        self.verify(code=0, ran=ALL)
        self.assertIn(f"Commit {commit} has passed:** 6 of 6", self.read(report.PAGE))
        self.assertIn(commit[:8], self.read("README.md"))
        self.commit()
        self.verify("--check-release", code=0)
        self.git("checkout", "--orphan", "other")
        self.commit()
        self.verify("--check-release", code=2, says="which HEAD does not follow")

    def test_a_change_after_the_report_is_refused_also_if_it_was_undone(self):
        self.verify(code=0, ran=ALL)
        self.commit()
        for text in ("changed", ""):
            self.write("code", text)
            self.commit()
            self.verify("--check-release", code=2, says="changes code outside")

    def move_to_another_machine(self):
        """Commits the unfinished report, and leaves only a copy of it, on the commit that it is about."""
        commit = runner.head(self.top)
        self.verify("--write", code=1)
        self.write("target/other.json", self.read(report.DATA))
        self.git("symbolic-ref", "HEAD", "refs/heads/main")
        self.commit()
        shutil.rmtree(self.mark)
        self.verify("--merge", "target/other.json", code=2, says=f"git switch --detach {commit}")
        self.git("switch", "--detach", commit)

    def test_another_machine_continues_from_an_unfinished_report(self):
        for name in ("second", "group-a"):
            self.write(f"target/{name}.fails")
        self.verify("one", "suite", "group", code=1, ran=ALL[:-1])
        self.move_to_another_machine()
        (self.top / "target/second.fails").unlink()
        self.verify("--merge", "target/other.json", code=1, ran=["last", "second", "group-a"])

        self.move_to_another_machine()
        self.assertNotIn("long::first", self.read("target/other.json"))
        (self.top / "target/group-a.fails").unlink()
        self.verify("--merge", "target/other.json", "--status", code=1, says="3 tests passed")
        self.verify("--merge", "target/other.json", code=0, ran=["group-a"])
        attempts = {name: step["attempts"] for name, step in self.results().items()}
        self.assertEqual(attempts, {"one": 1, "suite": 2, "group": 1, "group/a": 3, "group/b": 1, "last": 1})
        tests = {"passed": 3, "failed": [], "failures": {"crate::binary long::second": 1}}
        self.assertEqual(self.results()["suite"]["tests"], tests)

        self.git("symbolic-ref", "HEAD", "refs/heads/main")
        self.commit()
        self.verify("--check-release", code=0)

    def test_only_an_unfinished_report_is_merged(self):
        self.verify("--merge", "target/missing.json", code=2, says="cannot read")
        self.verify("--merge", "README.md", code=2, says="cannot read")
        self.verify("--merge", report.DATA, code=2, says="nothing to continue")
        odd = {"commit": runner.head(self.top), "journal": [{"event": "end", "step": "one"}]}
        self.write("target/odd.json", json.dumps(odd))
        self.verify("--merge", "target/odd.json", code=2, says="cannot read")
        self.verify(code=0, ran=ALL)

    def test_a_failure_elsewhere_is_counted_and_undoes_no_pass(self):
        self.write("target/second.fails")
        self.verify("suite", code=1, ran=ALL[1:4])
        self.move_to_another_machine()
        (self.top / "target/second.fails").unlink()
        self.verify("suite", code=0, ran=ALL[1:4])
        self.verify("--merge", "target/other.json", code=0, ran=["one", *ALL[4:]])
        suite = self.results()["suite"]
        self.assertEqual((suite["attempts"], suite["tests"]["failed"]), (2, []))
        self.assertEqual(suite["tests"]["failures"], {"crate::binary long::second": 1})

    def test_a_release_may_add_only_the_report(self):
        self.verify(code=0, ran=ALL)
        self.commit()
        good = runner.head(self.top)
        data = report.load(self.top)
        data["steps"] = [step for step in data["steps"] if step["name"] != "group/b"]
        for name, text, says in [
            ("code", "changed", "changes code outside"),
            ("new.md", "", "changes new.md outside"),
            ("README.md", self.read("README.md").replace("Before", "After"), "changes README.md outside"),
            ("README.md", self.read("README.md").replace("Before", "Before\r"), "changes README.md outside"),
            ("README.md", self.read("README.md").replace("From the", "By the"), "blocks of README.md differ"),
            (report.DATA, json.dumps(data), "no pass of group/b"),
        ]:
            self.git("reset", "--hard", good)
            self.write(name, text)
            self.commit("--amend")
            self.verify("--check-release", code=2, says=says)

    def test_a_failure_stops_nothing_and_only_it_is_repeated(self):
        for name in ("second", "group-a"):
            self.write(f"target/{name}.fails")
        self.verify(code=1, ran=ALL, says="failed: crate::binary long::second")
        self.assertEqual(self.git("status", "--porcelain"), "")
        for name in ("second", "group-a"):
            (self.top / f"target/{name}.fails").unlink()
        self.verify(code=0, ran=["second", "group-a"])
        attempts = {name: step["attempts"] for name, step in self.results().items()}
        self.assertEqual(attempts, {"one": 1, "suite": 2, "group": 1, "group/a": 2, "group/b": 1, "last": 1})
        self.assertIn("`long::second` of `crate::binary` in `suite`: failures: 1", self.read(report.PAGE))

    def test_steps_that_have_not_run_precede_those_that_have_failed(self):
        self.write("target/one.fails")
        self.verify("one", code=1, ran=["one"])
        self.verify(code=1, ran=[*ALL[1:], "one"])

    def test_what_has_not_run_has_not_passed(self):
        self.verify("--minutes", "0", code=1)
        self.verify("group/b", code=0, ran=["group", "group-b"])
        self.verify("group/c", code=2, says="there is no step")
        self.verify("--status", code=1, says="not run  group/a")
        self.verify("--write", code=1)
        self.assertIn("has not passed", self.read("README.md"))
        self.commit()
        self.verify("--check-release", code=2, says="no pass of one, suite, last, group/a")

    def test_a_killed_run_continues_with_the_next_test(self):
        process = self.hang_in("third")
        self.verify(code=2, says="already runs")
        process.kill()
        process.wait()
        self.assertIn(int(self.read("target/pid")), runner.marked_processes(self.mark))
        with self.journal().path.open("a") as file:
            file.write('\n{"event": "end", "step": "suite", "result": "pa')
        self.verify(code=0, ran=ALL[3:])
        self.assertEqual(runner.marked_processes(self.mark), [])
        suite = self.results()["suite"]
        self.assertEqual((suite["attempts"], suite["interruptions"], suite["tests"]["passed"]), (1, 1, 3))

    def test_an_interrupted_run_ends_its_processes_and_continues(self):
        process = self.hang_in("group-b")
        process.send_signal(signal.SIGTERM)
        self.assertEqual(process.wait(PATIENCE_SECONDS), 130)
        self.assertEqual(runner.marked_processes(self.mark), [])
        self.verify(code=0, ran=["group-b", "last"])

    def test_results_belong_to_their_commit(self):
        self.verify("one", code=0, ran=["one"])
        self.verify("one", code=0)
        self.commit()
        self.verify("one", code=0, ran=["one"])

    def test_a_changed_checkout_is_refused(self):
        for name in ("code", "untracked"):
            self.write(name, "changed")
            self.verify(code=2, says=name)
            self.commit()

    def test_a_change_during_a_step_voids_it_with_its_tests(self):
        self.write("target/second.edits")
        self.verify(code=2, ran=ALL[:4], says="the checkout changed")
        (self.top / "target/second.edits").unlink()
        self.git("restore", "code")
        self.verify("suite", code=0, ran=ALL[1:4])

    def test_a_change_before_an_interruption_voids_the_tests_too(self):
        self.write("target/first.edits")
        process = self.hang_in("third")
        process.send_signal(signal.SIGTERM)
        self.assertEqual(process.wait(PATIENCE_SECONDS), 130)
        (self.top / "target/first.edits").unlink()
        self.git("restore", "code")
        self.verify("suite", code=0, ran=ALL[1:4])

    def test_exit_code_0_alone_is_no_pass(self):
        cases = [
            runner.Step("no-tests", ["true"], is_nextest=True),
            runner.Step("no-figures", ["true"], steps.last_object),
            runner.Step("no-report", ["true"], steps.read_drill),
            runner.Step("judged", ["true"], judge=lambda figures: "wrong"),
            runner.Step("no-program", ["./missing"]),
        ]
        journal = self.journal()
        runner.Runner(self.top, journal, "a machine").run(cases, lambda name: True, minutes=60)
        self.assertEqual([journal.result(step)["result"] for step in cases], ["fail"] * len(cases))

    def test_variables_that_change_what_runs_do_not_reach_a_step(self):
        names = ["ARGS", "MAKEFLAGS", "NEXTEST_PROFILE", "EXEQUATUR_PROGRAMS", "PROPTEST_CASES", "RUSTFLAGS"]
        self.enterContext(unittest.mock.patch.dict(os.environ, dict.fromkeys(names, "set")))
        step = runner.Step("env", ["sh", "-c", f'[ -z "${"$".join(names)}" ]'])
        journal = self.journal()
        runner.Runner(self.top, journal, "a machine").run([step], lambda name: True, minutes=60)
        self.assertEqual(journal.result(step)["result"], "pass")


class Outputs(unittest.TestCase):
    def test_only_the_last_line_of_a_test_counts(self):
        for line, status in [
            ("        PASS [   7.687s] (1/4) exequatur-sim::worlds long::a", "PASS"),
            ("        FAIL [ 161.498s] (  11/3492) exequatur::cluster cluster::a", "FAIL"),
            ("     SIGSEGV [   0.100s] ( 8/17) exequatur::bin/exequatur tests::a", "SIGSEGV"),
            ("   LEAK-FAIL [   0.100s] ( 8/17) exequatur tests::a", "LEAK-FAIL"),
            ("        SLOW [>120.000s] (─────) exequatur::cluster cluster::a", None),
            ("     Summary [ 466.827s] 17 tests run: 16 passed, 1 failed, 3867 skipped", None),
        ]:
            found = runner.TEST_LINE.fullmatch(line)
            self.assertEqual(found and found["status"], status, line)

    def test_the_filter_fits_into_one_argument_and_keeps_the_slowest(self):
        names = [f"crate::binary {'long_name_' * 8}{number}" for number in range(5_000)]
        tests = {name: {"test": name, "passed": True, "seconds": place} for place, name in enumerate(names)}
        expression = runner.without_passed(tests)[-1]
        self.assertLess(len(expression), 128 * 1024)
        self.assertIn("_4999|", expression)
        self.assertNotIn("_1000|", expression)

    def test_a_benchmark_fails_only_without_a_row_or_with_a_binding_miss(self):
        figures = {"applies": 100, "requests": 9, "failed_requests": 0, "new_client_s": 99, "plan_5000_clients_s": 1}
        judge = BENCHMARKS["apply"].judge
        self.assertIsNone(judge(figures))
        self.assertIn("failed_requests", judge(figures | {"failed_requests": 1}))
        self.assertIn("new_client_s", judge(figures | {"new_client_s": None}))
        self.assertIn("ratio", BENCHMARKS["demo"].judge({"demo_s": 126, "base_s": 100, "ratio": 1.26}))

        passed = {"commit": "0" * 40, "steps": [{"name": "bench/apply", "result": "pass", "figures": figures}]}
        self.assertIn("| ≤ 3 | **99, missed** |", report.Quoter(passed, "page.md").benchmark("apply"))

    def test_a_failure_that_the_page_states_is_still_a_failure(self):
        step = steps.trial("nginx")
        figures = step.read(
            "cargo build\nnginx | 1.22.1 | A token | works\nnginx | 1.22.1 | A proof | fails: 500\n", None
        )
        self.assertEqual(figures, {"software": ["nginx 1.22.1"], "checks": 2, "failed": ["A proof"]})
        self.assertTrue(step.judge(figures))

    def test_lists_are_read_from_wrapped_help(self):
        groups = {step.name: step for step in steps.STEPS}
        for name, output in [
            ("drills", "Arguments:\n  <NAME>  The drill [possible values: a-b,\n     c]\n --x [possible values: d]"),
            ("worlds", "--x [possible values: d]\n --world <KIND> Kind [default: c] [possible\n values: a-b, c]"),
            ("interop", "cargo build -p exequatur\ntrials: a-b c\n"),
        ]:
            members = groups[name].members(groups[name].read(output, None))
            self.assertEqual([member.name for member in members], [f"{name}/a-b", f"{name}/c"])
            self.assertRaises(runner.Failure, groups[name].read, "", None)

    def test_sizing_multiplies_the_costs_of_a_token(self):
        store = {"postgres_per_s": 2_000, "million_live_mib": 1_024, "postgres_cpu_us": 100}
        store |= {"postgres_rest_bytes": 500, "wal_total_bytes": 1_000}
        figures = {"bench/store": store, "bench/exchange": {"idle_rss_mib": 40}}
        results = [{"name": name, "result": "pass", "figures": each} for name, each in figures.items()]
        sizing = report.Quoter({"commit": "0" * 40, "passed": True, "steps": results}, "page.md").sizing()
        self.assertIn("| 1,000 | 0.5 | 1.0 GiB | 0.1 | 44 GB | 87 GB |", sizing)


class Pages(unittest.TestCase):
    def test_the_blocks_equal_the_report(self):
        self.assertLessEqual({"README.md", report.PAGE}, set(report.pages(TOP)))
        report.require_quoted(TOP)

    def test_a_wrong_block_is_refused(self):
        good = "<!-- report: source -->\n<!-- /report -->\n"
        for text in (good.replace("source", "other"), f"<!-- report: source -->\ntext\n{good}"):
            self.assertRaises(runner.Refusal, report.fill, text, "page.md", report.load(TOP))


if __name__ == "__main__":
    if sys.argv[1:2] == ["--gate"]:
        del sys.argv[1]
        sys.exit(command.main(pathlib.Path.cwd(), FAKES, lambda: "a machine"))
    unittest.main()
