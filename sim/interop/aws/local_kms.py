"""local-kms, an emulator of KMS in Go."""

from aws_account import BOTO3
from aws_front import REGION
from aws_kms import FOREIGN_REGION, Kms
from component import PACKAGES, TOP
from golang import go
from process import answers, run, wait_for

# Its releases are no versions of a Go module.
VERSION = "v0.0.0-20260228092603-2a5e92d09ab6"
PORTS = {REGION: 8080, FOREIGN_REGION: 8081}


class LocalKms(Kms):
    title = "local-kms"
    pypi = [BOTO3]
    account = "111122223333"
    backends = {"kms": f"127.0.0.1:{PORTS[REGION]}"}
    lacks = {
        "PS256": ("does not verify its signature", "its salt is longer than that of KMS and of JOSE"),
        "EdDSA": ("ECC_NIST_EDWARDS25519", "it has no Ed25519"),
    }
    # It has no multi-Region keys.
    try_multi_region = None

    def install(self):
        super().install()
        run(TOP / ".ci/install.sh", "go", cwd=TOP)
        go(self.directory, "install", f"github.com/nsmithuk/local-kms@{VERSION}", GOBIN=PACKAGES, CGO_ENABLED=0)

    @classmethod
    def recipe(cls):
        return super().recipe() + VERSION

    def version(self):
        return f"commit {VERSION.rpartition('-')[2]}"

    def start_emulator(self):
        # A server has one region. It listens on all addresses, of which the sandbox has only its own.
        for region, port in PORTS.items():
            settings = {"KMS_ACCOUNT_ID": self.account, "KMS_REGION": region, "KMS_DATA_PATH": self.directory / region}
            server = self.spawn(PACKAGES / "local-kms", PORT=port, **settings)
            wait_for("local-kms", lambda port=port: answers(f"http://127.0.0.1:{port}"), server)

    def turn_to_foreign_region(self):
        self.front.backends["kms"] = f"127.0.0.1:{PORTS[FOREIGN_REGION]}"
