"""What the software of others has in common here: packages, a start, and trials."""

import inspect
import os
import pathlib
import re
import shutil
import sys

import network
from process import require, run, spawn

TOP = pathlib.Path(__file__).resolve().parents[2]
EXAMPLES = TOP / "node/sdk/examples"
# Packages of PyPI, npm and conda-forge are installed here. Only the sandbox has this directory.
PACKAGES = pathlib.Path("/var/lib/interop")
CONDA = PACKAGES / "conda/bin"


def import_packages():
    """Makes the packages of PyPI importable here."""
    sys.path += map(str, PACKAGES.glob("venv/lib/python*/site-packages"))


class Component:
    """The software of others. It is alone in a sandbox, so it uses its usual ports and files.

    A subclass names its packages, and starts the software in `start`. Each method whose name begins with `try_` is a
    trial, which its documentation describes. A trial raises an error if the software does something else than expected.
    It may return a remark, such as the setting that it needed. That is only printed, and decides nothing. Nothing is
    stopped: every process ends with the sandbox.
    """

    title = ""
    # Debian packages. The version of the first package is that of the component.
    debian = ()
    # Packages with their versions: `canaille==0.3.6`.
    pypi = ()
    # The interpreter for `pypi`. `import_packages` works only with the default.
    python = sys.executable
    # Packages with their versions: `oidc-provider@9.16.1`.
    npm = ()
    # Packages of conda-forge with their versions: `vault==2.0.1`. Their programs are in `CONDA`.
    conda = ()
    # The time after which its installation or its trials are ended.
    seconds_max = 1800

    def __init__(self, directory, program):
        self.directory, self.program = directory, program

    def install(self):
        """Installs the packages. Only this method has a network."""
        require(not self.conda or shutil.which("micromamba"), "`micromamba` must be on PATH for conda-forge's packages")
        PACKAGES.mkdir(parents=True, exist_ok=True)
        # Debian starts no service while this program fails.
        policy = pathlib.Path("/usr/sbin/policy-rc.d")
        policy.write_text("#!/bin/sh\nexit 101\n")
        policy.chmod(0o755)
        run("apt-get", "update", "-qq")
        packages = ["ca-certificates", "iproute2", "openssl", *self.debian]
        if self.npm and not shutil.which("npm"):
            packages.append("npm")
        quiet = os.environ | {"DEBIAN_FRONTEND": "noninteractive"}
        run("apt-get", "install", "-y", "-qq", "--no-install-recommends", *packages, env=quiet)
        if self.npm:
            run("npm", "install", "--silent", "--ignore-scripts", "--prefix", PACKAGES, *self.npm)
        if self.conda:
            # The cache is in the directory, which ends with the sandbox.
            places = ["--root-prefix", self.directory / "mamba", "--prefix", CONDA.parent]
            channel = ["--override-channels", "--channel", "conda-forge"]
            home = os.environ | {"HOME": str(self.directory)}
            run("micromamba", "create", "--yes", "--quiet", *places, *channel, *self.conda, env=home)
        if self.pypi:
            run(self.python, "-m", "venv", PACKAGES / "venv")
            run(PACKAGES / "venv/bin/pip", "install", "--quiet", *self.pypi)

    @classmethod
    def recipe(cls):
        """Returns a text that differs if the packages must be installed again."""
        return repr((cls.debian, cls.pypi, cls.npm, cls.conda)) + inspect.getsource(cls.install)

    def version(self):
        if not self.debian:
            return re.split("[=@]+", [*self.conda, *self.pypi, *self.npm][0])[-1]
        version = run("dpkg-query", "--show", "--showformat", "${Version}", self.debian[0])
        # Without the epoch, and without what Debian appends.
        return re.match(r"(?:\d+:)?([\d.]+)", version)[1]

    def start(self):
        """Starts the software, and what it needs."""
        network.prepare(self.directory)

    def trials(self):
        """Returns the software and what is tried, with the method that tries it."""
        names = dict.fromkeys(name for kind in reversed(type(self).mro()) for name in vars(kind))
        methods = [getattr(self, name) for name in names if name.startswith("try_")]
        return [(self, " ".join(method.__doc__.split()).rstrip("."), method) for method in methods if method]

    def write(self, name, text):
        path = self.directory / name
        path.parent.mkdir(parents=True, exist_ok=True)
        path.write_text(text)
        return path

    def spawn(self, *command, **environment):
        return spawn(self.directory, *command, **environment)
