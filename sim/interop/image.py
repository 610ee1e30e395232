"""The image of node/packaging/Containerfile, built without a daemon and without a registry."""

import os
import shutil
import tarfile

from component import PACKAGES, TOP
from process import run

DEBIAN = ["buildah", "binutils"]
NAME = "registry.example/exequatur"
# These packages take the place of the distroless base. They have no shell either.
BASE_PACKAGES = ["libc6", "libgcc-s1", "libstdc++6", "libssl3"]
BASE = PACKAGES / "base"
STORAGE = '[storage]\ndriver = "vfs"\ngraphroot = "{0}/images"\nrunroot = "{0}/images"\n'


def install(directory):
    """Downloads the files of the base."""
    run("apt-get", "download", *BASE_PACKAGES, cwd=directory)
    for package in directory.glob("*.deb"):
        run("dpkg-deb", "--extract", package, BASE)
    (BASE / "etc/ssl/certs").mkdir(parents=True)
    shutil.copy("/etc/ssl/certs/ca-certificates.crt", BASE / "etc/ssl/certs")


def build_text(name, containerfile, context):
    run("buildah", "build", "--file", "-", "--tag", name, context, stdin=None, input=containerfile)


def build(directory, program):
    """Builds the image from a tarball with the program, and returns its name."""
    storage = directory / "storage.conf"
    storage.write_text(STORAGE.format(directory))
    os.environ |= {"CONTAINERS_STORAGE_CONF": str(storage), "BUILDAH_ISOLATION": "chroot", "BUILDAH_FORMAT": "docker"}
    build_text("base", "FROM scratch\nCOPY . /\n", BASE)
    version = run(program, "--version").split()[-1]
    context, release = directory / "packages", f"exequatur-{version}-linux-{os.uname().machine}"
    context.mkdir()
    run("strip", "-o", context / "exequatur", program)
    with tarfile.open(context / f"{release}.tar.gz", "w:gz", compresslevel=0) as tarball:
        tarball.add(context / "exequatur", f"{release}/bin/exequatur")
    file, name = TOP / "node/packaging/Containerfile", f"{NAME}:{version}"
    run("buildah", "build", "--file", file, "--build-arg", "BASE=localhost/base", "--tag", name, context)
    return name
