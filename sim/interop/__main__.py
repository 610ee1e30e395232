"""Tries the software of others with the built program, and fails if a trial fails.

    interop [--list] [--program FILE] [NAME...]

A NAME is that of a file in one of the folders here; without one, all are tried. Each runs alone in a sandbox
(.ci/sandbox.sh), and nothing is installed on this machine.
"""

import argparse
import importlib
import os
import pathlib
import shutil
import subprocess
import sys
import traceback

import table
from component import TOP, Component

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


def passes(what, step):
    """Runs a step, and prints its result. The error's traceback goes to standard error."""
    try:
        print(f"ok: {what}: {step() or 'works'}", flush=True)
    except Exception as error:
        traceback.print_exc()
        print(f"FAILED: {what}: {' '.join(str(error).split())[:300]}", flush=True)
        return False
    return True


def run_trials(name, component):
    """Runs each trial, also after one has failed, and returns whether all have passed."""
    if not passes(f"{component.title}: start", component.start):
        return False
    trials = component.trials()
    results = [passes(f"{software.title}: {what}", trial) for software, what, trial in trials]
    versions = {software.title: software.version() for software, _, _ in trials}
    return passes(f"{component.title}: versions", lambda: table.require_versions(name, versions)) and all(results)


def inside(mode, kind, name, program):
    """Installs or tries a component in the sandbox, and returns the exit code."""
    component = load(kind, name)(DIRECTORY, pathlib.Path(program))
    component.directory.mkdir()
    if passes(f"{component.title}: install", component.install) if mode == "install" else run_trials(name, component):
        return 0
    for log in component.directory.rglob("*.log"):
        lines = log.read_text(errors="replace").splitlines()
        print(f"--- {log}", *lines[:10], "...", *lines[10:][-20:], sep="\n", file=sys.stderr)
    return 1


def sandboxed(mode, kind, name, program):
    """Runs `inside` in the sandbox, and returns whether it has succeeded."""
    seconds_max = load(kind, name).seconds_max
    command = [TOP / ".ci/sandbox.sh", mode, LAYERS / name, sys.executable, HERE, "--inside", mode, kind, name]
    try:
        return subprocess.run([*command, "--program", program], timeout=seconds_max).returncode == 0
    except subprocess.TimeoutExpired:
        print(f"FAILED: {name}: not done after {seconds_max} s", flush=True)
        return False


def works(kind, name, program):
    """Tries a component, and installs it first if an earlier run has not."""
    recipe, installed = load(kind, name).recipe(), LAYERS / name / "recipe"
    if not installed.exists() or installed.read_text() != recipe:
        shutil.rmtree(LAYERS / name, ignore_errors=True)
        if not sandboxed("install", kind, name, program):
            return False
        installed.write_text(recipe)
    return sandboxed("run", kind, name, program)


def main():
    files = {file.stem: file.parent.name for file in sorted(HERE.glob("*/*.py"))}
    parser = argparse.ArgumentParser(prog="interop")
    parser.add_argument("names", nargs="*", choices=[*files, []], metavar="NAME", help=", ".join(files))
    parser.add_argument("--list", action="store_true", help="print the names, and try nothing")
    parser.add_argument("--program", default=TOP / "target/debug/exequatur", help="the program to try")
    parser.add_argument("--inside", nargs=3, help=argparse.SUPPRESS)
    arguments = parser.parse_args()
    if arguments.list:
        return print("trials:", *files)
    if arguments.inside:
        return inside(*arguments.inside, arguments.program)
    if os.geteuid() != 0:
        parser.error("only root can make the sandbox")

    table.require_names(set(files))
    failed = [name for name in arguments.names or files if not works(files[name], name, arguments.program)]
    if failed:
        return f"interop: these trials have failed: {', '.join(failed)}"


if __name__ == "__main__":
    sys.exit(main())
