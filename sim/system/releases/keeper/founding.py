"""Writes the operators' files, and makes a federation of three regions from them."""

import itertools
import json
import time
from pathlib import Path
from string import Template

import databases
from federation import Federation
from region import ABROAD, HOME, PENDING, STAND_IN, Json, Region
from sandbox import Machine
from servers import Provider

FILES = Path(__file__).parent / "files"
JURISDICTIONS = {HOME: "EU", ABROAD: "US", STAND_IN: "EU"}
PIN = "public-pin"
HSM = """store  = "pkcs11"
pkcs11 = { module = "/usr/lib/softhsm/libsofthsm2.so", slot = "region", pin_file = "pin" }"""
SOFTWARE = """store    = "software"
software = { file = "keys.sealed", passphrase_file = "passphrase" }"""
BORDER = """
[[border]]
to          = "$to"
clients     = { $name-gateway = "$to-border" }
purposes    = ["support"]
legal_basis = { code = "standard-clauses", note = "contract 17" }
claims      = ["roles"]
scopes      = ["orders:read"]
limits      = { expires = $expires, ttl = "1h" }
owner       = "privacy-office"
"""


def prepare(machine: Machine, program: Path) -> tuple[Federation, str]:
    """Returns a federation that has no files of regions yet, and the hash of the secret that all clients share."""
    root = machine.place / "federation"
    (root / "exports").mkdir(parents=True)
    Provider.create_key(root / "provider.jwk")
    secret = json.loads(machine.run(program, "--output", "json", "config", "add-client", "any", "--print", cwd=root))
    (root / "client.secret").write_text(secret["client_secret"], encoding="utf-8")
    return Federation(machine, program, root), secret["secret_sha256"]


def write_files(region: Region, secret_hash: str) -> None:
    is_home = region.name == HOME
    text = Template((FILES / "region.toml").read_text(encoding="utf-8")).substitute(
        name=region.name,
        jurisdiction=JURISDICTIONS[region.name],
        issuer=region.issuer,
        public=region.public_port,
        operations=region.port + 1,
        peer=region.port + 2,
        keys=HSM if is_home else SOFTWARE,
        database=databases.URL if is_home else "sqlite:region.db",
        archived="records" if is_home else "hashes",
        hash=secret_hash,
    )
    for folder in ("teams", "secrets", "streams", "archives/audit"):
        (region.directory / folder).mkdir(parents=True)
    region.backups.mkdir(parents=True)
    files = {"region.toml": text, "teams/jobs.hash": f"{secret_hash}\n"}
    files |= {f"teams/{name}": (FILES / name).read_text(encoding="utf-8") for name in ("jobs.toml", "payments.toml")}
    if is_home:
        files |= {"softhsm2.conf": "directories.tokendir = tokens\n", "pin": PIN}
        files |= {"secrets/us-east-border": region.secret_file.read_text(encoding="utf-8")}
    for name, content in files.items():
        (region.directory / name).write_text(content, encoding="utf-8")
    if is_home:
        (region.directory / "tokens").mkdir()
        slot = ["--init-token", "--free", "--label", "region", "--so-pin", f"so-{PIN}", "--pin", PIN]
        region.machine.run("softhsm2-util", *slot, cwd=region.directory, **region.environment)


def edit(region: Region, old: str, new: str) -> None:
    file = region.directory / "region.toml"
    text = file.read_text(encoding="utf-8")
    assert old in text, f"the file of {region.name} lacks {old}"
    file.write_text(text.replace(old, new, 1), encoding="utf-8")


def add_table(region: Region, table: str) -> None:
    edit(region, "\n[[resource]]", f"{table}\n[[resource]]")


def next_year(machine: Machine) -> str:
    return f"{time.gmtime(machine.now()).tm_year + 1}-12-31"


def apply(region: Region, *options: str) -> None:
    region.ask("apply", "--yes", *options, accepted=(0, PENDING))


def proposal(region: Region, about: Region) -> Json:
    """Returns what waits for the operators of the region, if anything does."""
    waiting = (each["proposal"] for each in region.ask("approve")["agreements"] if each["region"] == about.name)
    return next((each for each in waiting if each and not each["is_approved"] and not each["is_rejected"]), None)


def decide(region: Region, about: Region, *options: str) -> None:
    region.machine.wait_for(f"a proposal of {about.name} in {region.name}", lambda: proposal(region, about))
    region.ask("approve", about.name, "--yes", *options, accepted=(0, PENDING))


def settle(*regions: Region) -> None:
    """Approves all proposals among the regions. One approval can bring up the next, such as of a stand-in."""

    def is_settled() -> bool:
        for region, about in itertools.permutations(regions, 2):
            if proposal(region, about):
                region.ask("approve", about.name, "--yes", accepted=(0, PENDING))
        return not any(region.ask("approve")["agreements"] for region in regions)

    regions[0].machine.wait_for("agreements that are all in force", is_settled)


def offer_border(region: Region, to: Region, *options: str) -> None:
    add_table(region, Template(BORDER).substitute(name=region.name, to=to.name, expires=next_year(region.machine)))
    apply(region, *options)

    def has_arrived() -> Json:
        # A node that is behind its region's last change applies the file, but leaves the proposal to `approve`.
        if proposal(region, to):
            region.ask("approve", to.name, "--yes", accepted=(0, PENDING))
        return (proposal(to, region) or {}).get("incoming")

    region.machine.wait_for(f"the offer of {region.name} in {to.name}", has_arrived)


def invite(region: Region, name: str, jurisdiction: str, issuer: str) -> Path:
    file = region.machine.place / f"{name}.invite"
    region.ask("region", "invite", name, "--jurisdiction", jurisdiction, "--issuer", issuer, "--to", file)
    return file
