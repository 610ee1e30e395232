"""openCryptoki with its slot in software. The version of Debian 12 has no ECDSA."""

import pathlib
import subprocess

from hsm import Hsm
from process import require, run


class OpenCryptoki(Hsm):
    title = "openCryptoki"
    debian = ["opencryptoki", "opensc"]
    library = "/usr/lib/x86_64-linux-gnu/opencryptoki/libopencryptoki.so.0"

    def prepare(self):
        # Debian makes these folders when the machine starts.
        for folder in ["swtok", "tpm"]:
            pathlib.Path("/run/lock/opencryptoki", folder).mkdir(parents=True)
        run("chgrp", "--recursive", "pkcs11", "/run/lock/opencryptoki")
        run("/usr/sbin/pkcsslotd")
        self.initialise("--slot", "3", so_pin="87654321")

    def try_exchange(self):
        """`init`."""
        done = subprocess.run(self.region.command("init"), cwd=self.region.directory, stderr=subprocess.PIPE, text=True)
        is_clear = "does not list CKM_EC_KEY_PAIR_GEN" in done.stderr
        require(done.returncode == 1 and is_clear, "`init` says what is missing", done.stderr)
        return "refused: it has no ECDSA"

    try_revocation = None
