"""A TPM 2.0 in software, behind a resource manager and `tpm2-pkcs11`."""

import os
import socket
import subprocess

from hsm import Hsm
from process import wait_for


class Tpm(Hsm):
    title = "tpm2-pkcs11"
    debian = ["libtpm2-pkcs11-1", "swtpm", "tpm2-abrmd", "dbus-daemon", "libtss2-tcti-tabrmd0", "opensc"]
    library = "/usr/lib/x86_64-linux-gnu/libtpm2_pkcs11.so.1"

    def prepare(self):
        (self.directory / "tpm").mkdir()
        (self.directory / "store").mkdir()
        bus = f"unix:path={self.directory}/bus"
        # The processes of the region need these, too.
        os.environ |= {
            "DBUS_SESSION_BUS_ADDRESS": bus,
            "TPM2_PKCS11_TCTI": "tabrmd:bus_type=session",
            "TPM2_PKCS11_STORE": f"{self.directory}/store",
        }
        ports = ["--server", "type=tcp,port=2321", "--ctrl", "type=tcp,port=2322"]
        state = ["--tpmstate", f"dir={self.directory}/tpm", "--flags", "not-need-init,startup-clear"]
        tpm = self.spawn("swtpm", "socket", "--tpm2", *ports, *state)
        wait_for("the TPM", lambda: socket.create_connection(("127.0.0.1", 2322)).close() or True, tpm)
        self.spawn("dbus-daemon", "--session", "--nofork", "--nopidfile", "--address", bus)
        wait_for("the bus", (self.directory / "bus").exists)
        self.start_manager()
        self.initialise("--slot-index", "0")

    def start_manager(self):
        self.manager = self.spawn("/usr/sbin/tpm2-abrmd", "--session", "--allow-root", "--tcti=swtpm:port=2321")
        slots = ["pkcs11-tool", "--module", self.library, "--list-slots"]
        wait_for("the resource manager", lambda: subprocess.run(slots).returncode == 0, self.manager)

    def try_restart(self):
        """A restart of the resource manager, and an exchange."""
        self.manager.terminate()
        self.manager.wait()
        self.start_manager()
        self.region.token()
