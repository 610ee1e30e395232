"""What the PKCS#11 libraries have in common."""

import os
import subprocess

from component import TOP, Component
from process import require, run
from region import Region, decoded

PIN = "12345678"


class Hsm(Component):
    """A slot and the library through which a region uses it."""

    slot, library = "interop", ""
    # Other settings of `keys.pkcs11`, each after a comma.
    settings = ""

    def start(self):
        super().start()
        self.prepare()
        self.write("pin", PIN).chmod(0o600)
        pkcs11 = f'module = "{self.library}", slot = "{self.slot}", pin_file = "pin"{self.settings}'
        keys = f'store = "pkcs11"\npkcs11 = {{ {pkcs11} }}'
        self.region = Region(self.directory, self.program, keys=keys)

    def prepare(self):
        """Starts what the library needs, and initialises the slot."""
        raise NotImplementedError

    def initialise(self, *slot, so_pin=PIN):
        """Initialises a slot with the tool of OpenSC."""
        tool = ["pkcs11-tool", "--module", self.library, "--so-pin", so_pin]
        run(*tool, *slot, "--init-token", "--label", self.slot)
        run(*tool, "--token-label", self.slot, "--login", "--login-type", "so", "--init-pin", "--pin", PIN)

    def try_exchange(self):
        """`init`, `keys doctor`, and an exchange."""
        self.region.run("init")
        self.region.run("keys", "doctor")
        self.region.start()
        self.region.token()

    def signing_key(self):
        return decoded(self.region.token())[0]["kid"]

    def try_revocation(self):
        """`keys revoke`, and an exchange with the next key."""
        key = self.signing_key()
        self.region.run("keys", "revoke", key)
        require(self.signing_key() != key, "another key signs")


class PreparedHsm(Hsm):
    """A module of .ci/hsms.sh, which a benchmark uses too."""

    slot = "bench"
    # Its name in the script, and the variable that its library reads.
    name, variable = "", ""

    def install(self):
        super().install()
        run(TOP / ".ci/hsms.sh", "true", env=os.environ | {"HSMS": self.name})

    def prepare(self):
        """Starts the script, which keeps the slot until this process ends."""
        told = 'printenv "$0"; printf "%s\\n" "$1"; exec cat'
        command = [TOP / ".ci/hsms.sh", "sh", "-c", told, self.variable]
        environment = os.environ | {"HSMS": self.name, "TMPDIR": str(self.directory)}
        pipes = {"stdin": subprocess.PIPE, "stdout": subprocess.PIPE}
        self.script = subprocess.Popen(command, env=environment, text=True, **pipes)
        os.environ[self.variable] = self.script.stdout.readline().strip()
        module = self.script.stdout.readline().strip()
        require(module, f".ci/hsms.sh prepares {self.name}")
        self.library = module.split("=")[2].split(",")[0]
