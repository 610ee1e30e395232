"""Tries the software of others with the built program, and compares the results with the documentation.

    interop [--list] [--write] [--program FILE] [NAME...]

A NAME is that of a file in one of the folders here; without one, all are tried. Each runs alone in a sandbox
(.ci/sandbox.sh), and nothing is installed on this machine. `--write` writes the results into the documentation.
"""

import argparse
import importlib
import json
import os
import pathlib
import shutil
import subprocess
import sys
import traceback

from component import TOP, Component
from documentation import KINDS, PAGE, Table

HERE = pathlib.Path(__file__).resolve().parent
# What was installed is kept here for the next run.
LAYERS = TOP / "target/interop"
# Only the sandbox has this directory.
DIRECTORY = pathlib.Path("/run/interop")


def load(kind, name):
    """Returns the class of a component. A file has only one."""
    module = importlib.import_module(f"{kind}.{name}")
    classes = [value for value in vars(module).values() if isinstance(value, type) and issubclass(value, Component)]
    return next(found for found in classes if found.__module__ == module.__name__)


def result_of(step):
    """Returns a result that fits into a cell of the table. The log has the whole error."""
    try:
        return step() or "works"
    except Exception as error:
        traceback.print_exc()
        return f"fails: {' '.join(str(error).replace('|', '/').split())[:300]}"


def inside(mode, kind, name, program):
    """Installs or tries a component in the sandbox, and prints each row of the table as a line of JSON."""
    results = os.fdopen(os.dup(sys.stdout.fileno()), "w")
    # What other programs print must not get between the rows.
    os.dup2(sys.stderr.fileno(), sys.stdout.fileno())
    component = load(kind, name)(DIRECTORY, pathlib.Path(program))
    component.directory.mkdir()
    preparation = component.install if mode == "install" else component.start
    rows = [[component.title, "", mode, result_of(preparation)]]
    if rows[0][-1] == "works":
        trials = component.trials() if mode == "run" else []
        rows = [[software.title, software.version(), what, result_of(trial)] for software, what, trial in trials]
    for row in rows:
        print(json.dumps(row), file=results)
    if any(row[-1].startswith("fails") for row in rows):
        for log in component.directory.rglob("*.log"):
            lines = log.read_text(errors="replace").splitlines()
            print(f"--- {log}", *lines[:10], "...", *lines[10:][-20:], sep="\n", file=sys.stderr)


def sandboxed(mode, kind, name, program):
    """Runs `inside` in the sandbox, and returns the rows."""
    title, seconds_max = load(kind, name).title, load(kind, name).seconds_max
    command = [TOP / ".ci/sandbox.sh", mode, LAYERS / name, sys.executable, HERE, "--inside", mode, kind, name]
    try:
        done = subprocess.run([*command, "--program", program], stdout=subprocess.PIPE, text=True, timeout=seconds_max)
    except subprocess.TimeoutExpired:
        return [(title, "", mode, f"fails: not done after {seconds_max} s")]
    rows = [tuple(json.loads(line)) for line in done.stdout.splitlines()]
    return rows if done.returncode == 0 else [*rows, (title, "", mode, f"fails: exit code {done.returncode}")]


def rows_of(kind, name, program):
    """Tries a component, and installs it first if an earlier run has not."""
    recipe, installed = load(kind, name).recipe(), LAYERS / name / "recipe"
    if not installed.exists() or installed.read_text() != recipe:
        shutil.rmtree(LAYERS / name, ignore_errors=True)
        if failures := sandboxed("install", kind, name, program):
            return failures
        installed.write_text(recipe)
    return sandboxed("run", kind, name, program)


def main():
    files = {file.stem: kind for kind in KINDS for file in sorted((HERE / kind).glob("*.py"))}
    parser = argparse.ArgumentParser(prog="interop")
    parser.add_argument("names", nargs="*", choices=[*files, []], metavar="NAME", help=", ".join(files))
    parser.add_argument("--list", action="store_true", help="print the names, and try nothing")
    parser.add_argument("--write", action="store_true", help="write the results into the documentation")
    parser.add_argument("--program", default=TOP / "target/debug/exequatur", help="the program to try")
    parser.add_argument("--inside", nargs=3, help=argparse.SUPPRESS)
    arguments = parser.parse_args()
    if arguments.list:
        return print("trials:", *files)
    if arguments.inside:
        return inside(*arguments.inside, arguments.program)
    if os.geteuid() != 0:
        parser.error("only root can make the sandbox")

    differences = []
    for kind in KINDS:
        table, rows = Table(kind), []
        for name in (name for name, folder in files.items() if folder == kind):
            documented = table.of(load(kind, name).titles())
            if arguments.names and name not in arguments.names:
                rows += documented
                continue
            found = rows_of(kind, name, arguments.program)
            print(*(" | ".join(row) for row in found), sep="\n", flush=True)
            # A new version with the same results is no difference.
            if [row[2:] for row in found] != [row[2:] for row in documented]:
                differences.append(name)
            rows += found
        if arguments.write:
            table.write(rows)
    if differences and not arguments.write:
        return f"{PAGE.relative_to(TOP)} has other results of {', '.join(differences)}: repair them, or use --write"


if __name__ == "__main__":
    sys.exit(main())
