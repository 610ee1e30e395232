"""The names and the certificate of the region and its provider in the sandbox's own network."""

import os
import pathlib
import platform
import shutil

from process import run

HOST, PROVIDER_HOST = "eu.id.example", "login.example"
# Programs that use the system's authorities accept this one, too.
AUTHORITY = pathlib.Path("/usr/local/share/ca-certificates/interop.crt")
KEY = "-newkey ec -pkeyopt ec_paramgen_curve:P-256 -noenc -days 30"


def create_authority(directory, name):
    """Writes `ca.pem` and `ca.key`."""
    authority = f"openssl req -x509 {KEY} -subj /CN={name} -keyout ca.key -out ca.pem"
    run(*authority.split(), "-addext", "keyUsage=critical,keyCertSign", cwd=directory)


def certify(directory, authority, hosts):
    """Writes `tls.pem` and `tls.key` for these hosts. `authority` is the directory of `prepare`."""
    server = f"openssl req -x509 {KEY} -subj /CN={hosts[0]} -keyout tls.key -out tls.pem"
    names = "subjectAltName=" + ",".join(f"DNS:{host}" for host in hosts)
    extensions = ["-addext", "basicConstraints=critical,CA:FALSE", "-addext", names]
    run(*server.split(), "-CA", authority / "ca.pem", "-CAkey", authority / "ca.key", *extensions, cwd=directory)


def prepare(directory):
    """Gives the region and its provider names, and a certificate that every program of the sandbox accepts."""
    hosts = f"127.0.0.1 localhost {HOST} {PROVIDER_HOST} {platform.node()}\n"
    pathlib.Path("/etc/hosts").write_text(hosts)
    create_authority(directory, "interop")
    certify(directory, directory, [HOST, PROVIDER_HOST])
    shutil.copy(directory / "ca.pem", AUTHORITY)
    run("update-ca-certificates")
    os.environ |= dict.fromkeys(["REQUESTS_CA_BUNDLE", "SSL_CERT_FILE"], "/etc/ssl/certs/ca-certificates.crt")
    # The sandbox cannot reach a proxy of the machine.
    for name in [name for name in os.environ if name.lower().endswith("_proxy")]:
        del os.environ[name]
