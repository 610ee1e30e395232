"""Uses a federation in all the ways that leave data, and keeps it.

The names of the persons and clients say what has happened to them. `checks` relies on these names for all archives.
"""

import functools
import json
import time
from pathlib import Path
from string import Template

from joserfc import jws

import archive
import founding
from federation import ENVOY, NGINX, Federation
from founding import JURISDICTIONS, add_table, apply, decide, edit, invite, offer_border, settle
from region import HOME, PENDING, Json, Region
from sandbox import Machine, Word
from servers import TLS_SERVICE_HOST, TLS_SERVICE_PORT

# The first part lies so far back that its tokens have expired, and that hourly tasks are due in the second.
EARLIER_SECONDS = 3 * 3600
# The number of records that a node packs into one row once their tokens have expired.
TILE = 256
# A release build has no failpoints, and begins its first check of the audit logs after five minutes.
AUDIT_CHECK_SECONDS = 420
HOME_TERMS = """failover     = { after = "10m" }
gateway      = { address = "http://127.0.0.1:8480", forwarded_by = { us-east = "US" } }

[region.stand_ins.eu-west]
jurisdiction = "EU"
legal_basis  = { code = "same-jurisdiction" }
owner        = "privacy-office"
expires      = $expires

[listen]"""
SHARED_RESOURCE = """
[[resource]]
id            = "https://api.eu-central.example/catalogue"
introspect_in = ["us-east"]
"""
BORDER_ROUTE = f"""[[client.route]]
host     = "api.example"
path     = "/abroad/"
service  = "https://{TLS_SERVICE_HOST}:{TLS_SERVICE_PORT}"
resource = "https://api.us-east.example/orders"
border   = {{ to = "us-east", purpose = "support", secret_file = "us-east-border" }}

[[client.route]]"""
CLAIM = """
[[claim]]
from   = "/team"
class  = "organisation"
action = "pseudonymise"
to     = "team"
"""
GUARANTEES = """
[[never]]
claims  = ["/email"]
outside = ["EU"]

[[never]]
claims  = ["/phone_number"]
outside = ["EU"]
"""


class History:
    def __init__(self, federation: Federation) -> None:
        self.federation, self.machine = federation, federation.machine
        self.home, self.abroad, self.stand_in = self.regions = federation.regions
        self.facts: Json = {region.name: {} for region in self.regions}
        self.notes: dict[tuple[str, bytes, bytes], Json] = {}

    def copy_notes(self, *regions: Region) -> None:
        """Many members of notes exist only while something is under way, so the last rows would not show them."""
        for region in regions or self.regions:
            for row in region.database.select("SELECT name, revision, value FROM region_note"):
                note = {"region": region.name, "name": row["name"].decode(), "revision": row["revision"]}
                self.notes[region.name, row["name"], row["value"]] = note | {"value": row["value"].hex()}

    def wait_for_note(self, region: Region, name: str, seconds: int = 120) -> None:
        def is_written() -> bool:
            rows = region.database.select("SELECT name FROM region_note")
            return any(row["name"].decode().startswith(name) for row in rows)

        self.machine.wait_for(f"the note `{name}` in {region.name}", is_written, seconds)

    def found(self) -> None:
        home = self.home
        home.ask("init")
        self.federation.start(home)
        for region in (self.abroad, self.stand_in):
            file = invite(home, region.name, JURISDICTIONS[region.name], region.issuer)
            fingerprint = region.ask("init", "--invite", file)["request"]["fingerprint"]
            region.start()
            home.ask("approve", region.name, "--fingerprint", fingerprint, "--yes", accepted=(0, PENDING))
            if region is self.stand_in:
                self.copy_notes(home, self.abroad)
                decide(self.abroad, region)
            region.wait_until_ready()

    def agree(self) -> None:
        edit(self.home, "\n[listen]", Template(HOME_TERMS).substitute(expires=founding.next_year(self.machine)))
        add_table(self.home, SHARED_RESOURCE)
        edit(self.home, "[[client.route]]", BORDER_ROUTE)
        offer_border(self.home, self.abroad, "--allow-irreversible")
        settle(*self.regions)
        self.home.visit("ada", self.abroad)
        # This border leads to a region with a stand-in, which needs a decision of its own.
        offer_border(self.abroad, self.home)
        settle(*self.regions)
        self.abroad.visit("ada", self.home)
        self.copy_notes()

    def back_up(self, region: Region, name: str) -> Path:
        file = region.backups / name
        shares: list[Word] = [] if region.shares[0].exists() else ["--shares", *region.shares]
        region.ask("backup", file, *shares)
        return file

    def lose_and_recover(self, region: Region, *, with_keys: bool) -> None:
        region.names(region.exchange("forgotten"))
        region.ask_about("forgotten", "subject", "erase")
        backup = self.back_up(region, "first.backup")
        # A record that the ledger has anchored and the backup lacks makes a recorded loss.
        region.names(region.exchange("ada"))
        records = region.verify_logs()["records"]
        self.machine.wait_for("an anchor", lambda: region.verify_logs()["anchored"] >= records)
        if not with_keys:
            region.ask("region", "evacuate", region.name, "--no-stand-in", "--yes")
        self.federation.stop(region)
        self.federation.lose(region, *([] if with_keys else ["keys.sealed"]))
        recover: list[Word] = ["recover", backup, "--shares", *region.shares, "--yes"]
        others = [other for other in self.regions if other is not region]
        if with_keys:
            region.ask(*recover)
            self.copy_notes(region)
            region.start()
        else:
            file = self.machine.place / "return.invite"
            others[0].ask("region", "invite", region.name, "--to", file)
            fingerprint = region.ask(*recover, "--invite", file)["request"]["fingerprint"]
            self.copy_notes(region)
            region.start()
            for other in others:
                other.ask("approve", region.name, "--fingerprint", fingerprint, "--yes", accepted=(0, PENDING))
                self.copy_notes(other)
            others[0].ask("region", "return", region.name, "--wait", "2m")
        region.wait_until_ready()
        self.wait_for_note(region, "losses")
        self.copy_notes(region)
        region.ask("audit", "acknowledge-lost-records", "--reason", "the machine was lost")
        backup.unlink()

    def try_changes(self) -> None:
        """Leaves a candidate and a consent in the note `head` for a while."""
        region = self.stand_in
        add_table(region, GUARANTEES)
        apply(region)
        add_table(region, CLAIM)
        apply(region, "--share", "5%")
        self.copy_notes(region)
        edit(region, '"/phone_number"', '"/phone_number/extension"')
        region.ask("config", "weaken", "--reason", "assessment 14", "--yes")
        self.copy_notes(region)
        apply(region)

    def export(self) -> None:
        def write(region: Region, kind: str, file: str, *options: Word) -> None:
            region.ask("config", "export", kind, *options, "--write", self.federation.exports / file)

        write(self.home, "haproxy", "haproxy.cfg", "--machine", "127.0.0.1", "--keep-user")
        gateway = ["--secret-file", str(self.home.secret_file)]
        tls = ["--ca-file", str(self.federation.authorities), "--resolve", f"{TLS_SERVICE_HOST}=127.0.0.1"]
        write(self.home, "nginx", "nginx-eu-central.conf", *gateway, *tls, "--listen", f"127.0.0.1:{NGINX[HOME]}")
        write(self.home, "envoy", "envoy.yaml", *gateway, *tls, "--listen", f"127.0.0.1:{ENVOY}")
        write(self.abroad, "nginx", "nginx-us-east.conf", *gateway, "--listen", f"127.0.0.1:{NGINX[self.abroad.name]}")

    def fail_over(self) -> None:
        """Runs a drill, and then lets the stand-in block a user of the home region."""
        home, stand_in = self.home, self.stand_in
        self.federation.start_balancer()
        self.federation.wait_for_balancer("home")
        self.federation.start_nginx(home)
        probe = ["--probe", f"http://127.0.0.1:{NGINX[HOME]}/probe/", "--client", f"{home.name}-job"]
        options = ["--secret-file", str(home.secret_file), "--out", str(self.machine.place / "report")]
        # A slow machine fails the drill, which leaves its data all the same.
        home.ask("drill", "start", "region-loss", "--for", "20s", *probe, *options, accepted=(0, PENDING))
        self.federation.wait_for_balancer("home")
        home.ask("region", "evacuate", home.name, "--yes")
        self.federation.wait_for_balancer(f"stand-in {stand_in.name}")
        block = ["revoke", "subject", "--home", home.name, "--mode", "block", "--for", "30d"]
        told = f"blocked in a failover of {home.name}"
        stand_in.ask(*block, "--provider", "global", "--from", "-", told=told, accepted=(0, PENDING))
        self.copy_notes()
        stand_in.ask("region", "return", home.name, "--wait", "2m")
        self.federation.wait_for_balancer("home")
        self.machine.stop("haproxy", f"nginx-{HOME}")

    def fill_tile(self, region: Region) -> None:
        for number in range(TILE - region.verify_logs()["records"]):
            region.names(region.exchange(f"user {number % 10}"))

    def revoke_key(self, region: Region) -> None:
        token = region.exchange("ada")["access_token"]
        kid = jws.extract_compact(token.encode()).headers()["kid"]
        region.ask("keys", "revoke", kid)
        region.ask("keys", "rotate", "audit")
        self.facts[region.name]["revoked_key"] = kid
        self.facts[region.name]["revoked"] = {"by its key": token}

    def serve_users(self, region: Region) -> None:
        facts = self.facts[region.name]
        for person in ("blocked", "lifted", "cut off"):
            facts["revoked"][person] = region.exchange(person)["access_token"]
        for person in ("blocked", "lifted"):
            region.ask_about(person, "revoke", "subject", "--mode", "block", "--for", "30d")
        region.ask_about("lifted", "revoke", "lift")
        region.ask_about("cut off", "revoke", "subject")
        announce = functools.partial(region.provider.announce, region.url, region.issuer)
        announce("ssf/event-type/stream-updated", "stream", status="enabled")
        announce("risc/event-type/account-disabled", f"disabled of {region.name}")
        for client in ("retired", "pardoned"):
            region.ask("revoke", "client", f"{region.name}-{client}", "--mode", "block", "--for", "30d")
        region.ask("revoke", "lift", "--client", f"{region.name}-pardoned")
        token = facts["revoked"]["by its client"] = region.exchange("ada")["access_token"]
        region.post("revoke", "gateway", token=token)

        facts["active"] = {
            name: region.exchange("ada", resource=region.resource(name)) for name in ("orders", "payments")
        }
        facts["names"] = {name: region.names(answer) for name, answer in facts["active"].items()}
        facts["login"] = region.refresh(region.exchange("ada", "app")["refresh_token"])["refresh_token"]

    def hold_and_erase(self, region: Region) -> None:
        facts = self.facts[region.name]
        today = time.strftime("%F", time.gmtime(self.machine.now() - EARLIER_SECONDS))
        region.ask("audit", "hold", "add", "closed-case", "--from", today)
        region.ask("audit", "hold", "end", "closed-case")
        region.ask("audit", "hold", "add", "old-case", "--from", "2020-01-01", "--to", "2020-12-31")
        region.ask("audit", "hold", "add", "open-case", "--from", today, "--client", f"{region.name}-disputed")
        facts["holds"] = region.ask("audit", "hold", "list")
        facts["erased_login"] = region.exchange("erased", "app")["refresh_token"]
        region.ask_about("erased", "subject", "erase")
        region.names(region.exchange("held", "disputed"))
        region.ask_about("held", "subject", "erase", accepted=(PENDING,))

    def leave_decisions_open(self) -> None:
        """Leaves a border that waits for its approval, a rejected one, and an invite."""
        offer_border(self.abroad, self.stand_in)
        offer_border(self.stand_in, self.home)
        decide(self.home, self.stand_in, "--reject")
        invite(self.home, "ap-south", "IN", "http://127.0.0.1:8440")

    def export_evidence(self, since: int) -> None:
        evidence = self.federation.root / "evidence"
        evidence.mkdir()
        (evidence / "keys.json").write_text(json.dumps(self.abroad.ask("audit", "export", "keys")), encoding="utf-8")
        period = self.facts["period"] = ["--from", moment(since), "--to", moment(self.machine.now())]
        verify: list[Word] = ["audit", "verify", "--keys", evidence / "keys.json", *period]

        def has_period() -> bool:
            ended = self.machine.attempt(self.home.program, *verify, "archives/audit", cwd=self.home.directory)
            return ended.returncode == 0

        self.machine.wait_for("a complete period in the archive", has_period)
        self.home.ask("audit", "export", *period, "--out", evidence / "bundle.tar")
        self.home.ask(*verify, evidence / "bundle.tar")


def moment(seconds: int) -> str:
    return time.strftime("%FT%TZ", time.gmtime(seconds))


def keep(machine: Machine, program: Path, directory: Path) -> None:
    machine.set_clock(machine.now() - EARLIER_SECONDS)
    federation, secret_hash = founding.prepare(machine, program)
    history = History(federation)
    home, abroad, stand_in = regions = federation.regions
    for region in regions:
        founding.write_files(region, secret_hash)
    federation.postgres.start()
    federation.postgres.empty()
    history.found()
    # Only its secrets are needed, and a backup of SQLite grows with the database.
    history.back_up(stand_in, "last.backup")
    history.agree()
    history.lose_and_recover(home, with_keys=True)
    history.lose_and_recover(abroad, with_keys=False)
    history.export()
    history.fail_over()
    for region in (home, stand_in):
        history.fill_tile(region)
    federation.stop(*regions)
    machine.stop("postgres")

    machine.set_clock(machine.now() + EARLIER_SECONDS)
    federation.postgres.start()
    for region in regions:
        # One node keeps its ledger in a snapshot, and the others in their logs.
        region.start(FAILPOINTS="audit-check-soon=return" + (";snapshots-often=return" if region is abroad else ""))
    for region in regions:
        region.wait_until_ready()
    history.leave_decisions_open()
    history.try_changes()
    since = machine.now()
    for region in regions:
        history.revoke_key(region)
        history.serve_users(region)
        history.hold_and_erase(region)
    history.facts["visit"] = home.visit("ada", abroad)
    history.facts["visitor"] = abroad.names(history.facts["visit"])
    history.export_evidence(since)
    for region in regions:
        history.wait_for_note(region, "audit check", AUDIT_CHECK_SECONDS)
        history.facts[region.name]["verdicts"] = region.verdicts()
    for region in (home, abroad):
        history.back_up(region, "last.backup")
    federation.stop(*regions)

    history.copy_notes()
    (federation.root / "notes.json").write_text(json.dumps(list(history.notes.values()), indent=2), encoding="utf-8")
    version = machine.run(program, "--version", cwd=machine.place).split()[1]
    archive.pack(federation, history.facts, directory / f"{version}.tar.xz")
