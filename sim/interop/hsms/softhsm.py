"""SoftHSM2, a slot in files."""

import os

from hsm import PIN, Hsm
from process import run


class SoftHsm(Hsm):
    title = "SoftHSM2"
    debian = ["softhsm2"]
    library = "/usr/lib/softhsm/libsofthsm2.so"

    def prepare(self):
        (self.directory / "tokens").mkdir()
        file = self.write("softhsm2.conf", f"directories.tokendir = {self.directory}/tokens\n")
        os.environ["SOFTHSM2_CONF"] = str(file)
        run("softhsm2-util", "--init-token", "--free", "--label", "interop", "--so-pin", PIN, "--pin", PIN)
