"""A Ceph cluster of one machine that keeps its data in memory, and its object gateway."""

from process import answers, run, wait_for

DEBIAN = ["radosgw", "ceph-mon", "ceph-osd", "ceph-common"]
CONFIGURATION = """[global]
fsid = 7b1b2a4e-0c57-4d0e-9d0b-0d5c3c1f8a11
mon host = v2:127.0.0.1:3300
keyring = {directory}/keyring
run dir = {directory}
log file = {directory}/ceph-$name.log
mon data = {directory}/mon
osd data = {directory}/osd
osd objectstore = memstore
osd crush chooseleaf type = 0
osd pool default size = 1
osd pool default pg num = 1
osd pool default pg autoscale mode = off
mon allow pool size one = true
rgw data = {directory}/rgw
rgw frontends = beast endpoint=127.0.0.1:7480
{more}
"""
ADDRESS = "http://127.0.0.1:7480"


def start(component, more):
    """Starts the cluster with further lines of its configuration. Returns a function that runs a tool of Ceph."""
    file = component.write("ceph.conf", CONFIGURATION.format(directory=component.directory, more=more))

    def ceph(*words):
        return run(*words, "--conf", file)

    for folder in ["mon", "osd", "rgw"]:
        (component.directory / folder).mkdir()
    keyring = component.write("keyring", "")
    caps = ["--cap", "mon", "allow *", "--cap", "osd", "allow *"]
    for name in ["mon.", "osd.0", "client.admin"]:
        run("ceph-authtool", keyring, "--gen-key", "--name", name, *caps)
    ceph("ceph-mon", "--mkfs", "--id", "a", "--keyring", keyring)
    component.spawn("ceph-mon", "--foreground", "--id", "a", "--conf", file)
    ceph("ceph", "osd", "create")
    ceph("ceph", "auth", "import", "-i", keyring)
    ceph("ceph-osd", "--mkfs", "--id", "0")
    component.spawn("ceph-osd", "--foreground", "--id", "0", "--conf", file)
    gateway = component.spawn("radosgw", "--foreground", "--name", "client.admin", "--conf", file)
    wait_for("radosgw", lambda: answers(ADDRESS), gateway)
    return ceph
