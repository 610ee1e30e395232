"""Processes, and how to wait for them."""

import os
import pathlib
import subprocess
import time

import requests

# A loaded machine takes long to start a server.
SECONDS_MAX = 120


class Failed(Exception):
    """The software of others, or the region, does something else than it should."""


def require(condition, promise, found=None):
    if not condition:
        raise Failed(promise if found is None else f"{promise}; found {found}")


def tail(text):
    return " / ".join(text.strip().splitlines()[-5:])


def run(*command, **options):
    """Runs a command to its end and returns what it wrote."""
    words = [str(word) for word in command]
    output = {"stdout": subprocess.PIPE, "stderr": subprocess.STDOUT, "stdin": subprocess.DEVNULL}
    done = subprocess.run(words, text=True, **(output | options))
    name = " ".join([pathlib.Path(words[0]).name, *words[1:3]])
    require(done.returncode == 0, f"`{name}` succeeds", f"{done.returncode}: {tail(done.stdout)}")
    return done.stdout


def spawn(directory, *command, **environment):
    """Starts a process that ends with the sandbox. Its output is in a file of the directory."""
    words = [str(word) for word in command]
    log = directory / f"{pathlib.Path(words[0]).name}.log"
    environment = os.environ | {name: str(value) for name, value in environment.items()}
    with log.open("a") as output:
        process = subprocess.Popen(
            words, cwd=directory, env=environment, stdin=subprocess.DEVNULL, stdout=output, stderr=output
        )
    process.log = log
    return process


def wait_for(what, probe, process=None, seconds_max=SECONDS_MAX, pause=0.1):
    """Returns the first true value of `probe`, unless the process ends before. A failed connection counts as false."""
    deadline = time.monotonic() + seconds_max
    while True:
        try:
            if found := probe():
                return found
            error = "nothing"
        except OSError as failure:
            error = failure
        ended = process and process.poll() is not None
        if ended or time.monotonic() > deadline:
            raise Failed(f"{what} is not there: {tail(process.log.read_text()) if process else error}")
        time.sleep(pause)


def answers(url):
    """Returns the status with which a server answers at a URL."""
    return requests.get(url, timeout=5).status_code
