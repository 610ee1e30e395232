"""What a later program must make of a kept federation. `history` says how it came about."""

from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import requests

import archive
import comparison
from federation import ENVOY, NGINX, Federation
from founding import apply, decide, edit
from region import ABROAD, HOME, PENDING, Json, Region
from sandbox import PATIENCE_SECONDS, Machine, Word

REFUSED = 3


def require_refusal(answer: Json, error_id: str) -> None:
    assert answer.get("error_id") == error_id, f"expected {error_id}, and found {answer}"


def check_users(region: Region, facts: Json) -> None:
    """Users have their pseudonyms, blocks hold, and lifted ones do not."""
    for resource, names in facts["names"].items():
        found = region.names(region.exchange("ada", resource=region.resource(resource)))
        assert found == names, f"{region.name} names a user {found} for {resource}, and not {names}"
    for person in ("blocked", "disabled"):
        require_refusal(region.exchange(person), "subject_blocked")
    if region.name == HOME:
        require_refusal(region.exchange("blocked in a failover"), "subject_blocked")
    for person in ("lifted", "cut off"):
        region.names(region.exchange(person))
    require_refusal(region.post("token", "retired", grant_type="client_credentials"), "client_blocked")
    for client in ("pardoned", "job"):
        region.names(region.post("token", client, grant_type="client_credentials"))


def check_revocations(region: Region, facts: Json) -> None:
    for cause, token in facts["revoked"].items():
        assert not region.introspect(token)["active"], f"{region.name} has lost a revocation: {cause}"
    keys = requests.get(f"{region.url}/jwks", timeout=PATIENCE_SECONDS).json()["keys"]
    assert facts["revoked_key"] not in [key["kid"] for key in keys], f"{region.name} publishes a revoked key"


def check_tokens(region: Region, facts: Json) -> None:
    for resource, answer in facts["active"].items():
        assert region.names(answer) == facts["names"][resource], f"{region.name}: the token for {resource}"
    assert region.names(region.refresh(facts["login"])) == facts["names"]["orders"], f"{region.name}: the login"
    assert region.refresh(facts["erased_login"]).get("error") == "invalid_grant", f"{region.name}: the erased login"


def has_records(region: Region, person: str) -> bool:
    report = region.ask_about(person, "subject", "report", accepted=(0, PENDING))
    return bool(report["regions"][region.name]["records"])


def check_holds(region: Region, facts: Json) -> None:
    holds = region.ask("audit", "hold", "list")
    assert holds == facts["holds"], f"{region.name} has the holds {holds}"


def check_erasures(region: Region) -> None:
    """One person stays erased. The kept order for another one waits for the end of a hold."""
    assert not has_records(region, "erased"), f"{region.name} has records of an erased person"
    assert has_records(region, "held"), f"{region.name} has erased records under a hold"
    region.ask("audit", "hold", "end", "open-case")
    region.machine.wait_for(f"the erasure that {region.name} has held back", lambda: not has_records(region, "held"))


def check_files(region: Region) -> None:
    def errors() -> list[str]:
        found = region.ask("config", "check", accepted=(0, 1))["errors"]
        # The teams of 0.4 took claims without a list. At feature level 1, `plan` lets them keep those.
        return [error["message"] for error in found if not error["message"].startswith("`teams.claims`")]

    # One region of 0.4.0 has a misspelt guarantee. This is the step that its error names.
    if any("`/phone_number_verified`" in error for error in errors()):
        edit(region, '"/phone_number/verified"', '"/phone_number/verified", "/phone_number_verified"')
        apply(region)
    assert not errors(), errors()
    region.ask("plan", "--exit-code")


def check_next_level(region: Region) -> None:
    """A revision of level 1 serves with a warning. The key that ends the warning waits for level 2."""

    def is_warned_of() -> bool:
        return "`teams.claims`" in " ".join(region.ask("status", accepted=(0, PENDING))["warnings"])

    def require_refused_apply(cause: str) -> None:
        words: list[Word] = [region.program, "apply", "--yes"]
        ended = region.machine.attempt(*words, cwd=region.directory, **region.environment)
        assert ended.returncode == REFUSED and cause in ended.stderr, ended

    if region.ask("status", accepted=(0, PENDING))["level"] > 1:
        return
    assert is_warned_of()
    without, listed = 'folder = "teams"\n', 'folder = "teams"\nclaims = ["employee"]\n'
    edit(region, without, listed)
    require_refused_apply("`exequatur node raise-level 2`")
    region.ask("node", "raise-level", "2")
    edit(region, listed, without)
    require_refused_apply("`teams.claims`")
    edit(region, without, listed)
    apply(region)
    region.machine.wait_for("the end of the warning", lambda: not is_warned_of())


def check_borders(federation: Federation, facts: Json) -> None:
    home, abroad, stand_in = federation.regions
    assert abroad.names(home.visit("ada", abroad)) == facts["visitor"], "a visitor has another pseudonym"
    home.names(abroad.visit("ada", home))
    require_refusal(stand_in.cross("ada", home), "border_not_allowed")
    require_refusal(abroad.cross("ada", stand_in), "border_not_allowed")


def check_open_decisions(federation: Federation) -> None:
    home, abroad, stand_in = federation.regions
    (rejected,) = (each["proposal"] for each in home.ask("approve")["agreements"] if each["region"] == stand_in.name)
    assert rejected["is_rejected"], rejected
    # This fails without an open invite.
    home.ask("approve", "ap-south", "--reject", "--yes")
    decide(stand_in, abroad)
    stand_in.names(abroad.visit("ada", stand_in))


def check_evidence(federation: Federation, facts: Json) -> None:
    """The kept files prove their period with the kept keys."""
    evidence = federation.root / "evidence"
    verify: list[Word] = ["audit", "verify", "--keys", evidence / "keys.json"]
    federation.home.ask(*verify, *facts["period"], evidence / "bundle.tar")
    federation.home.ask(*verify, *facts["period"], "archives/audit")
    # These archives have only hashes, which prove no period.
    for region in (federation.abroad, federation.stand_in):
        region.ask(*verify, "archives/audit")


def call(port: int, path: str, token: str | None) -> requests.Response:
    headers = {"Host": "api.example"} | ({"Authorization": f"Bearer {token}"} if token else {})
    return requests.get(f"http://127.0.0.1:{port}{path}", headers=headers, timeout=PATIENCE_SECONDS)


def subject_behind(federation: Federation, port: int, path: str, token: str, region: Region) -> str:
    """Returns the user whom a service sees behind a gateway. The service must get a token of its region."""
    answer = call(port, path, token)
    assert answer.status_code == 200, f"{path} at port {port}: {answer.status_code} {answer.text}"
    headers = answer.json()
    names = region.names({"access_token": headers["authorization"].removeprefix("Bearer ")})
    assert headers["exequatur-subject"] == names["sub"], headers
    return names["sub"]


def check_routes(federation: Federation, facts: Json, port: int) -> None:
    """The home region's gateway passes and refuses the same requests as before."""
    home, own = federation.home, facts[HOME]
    ada = federation.provider.token("ada", HOME)
    for resource, names in own["names"].items():
        assert subject_behind(federation, port, f"/{resource}/1", ada, home) == names["sub"], resource
    refused = [
        ("/orders/1", None, 401),
        ("/orders/1", federation.provider.token("blocked", HOME), 403),
        ("/orders/1", own["revoked"]["by its client"], 401),
        ("/orders/admin/1", ada, 403),
        ("/other/1", ada, 404),
    ]
    for path, token, status in refused:
        answer = call(port, path, token)
        assert answer.status_code == status, f"{path}: {answer.status_code} {answer.text}, and not {status}"


def check_gateway(federation: Federation, facts: Json, port: int) -> None:
    check_routes(federation, facts, port)
    own = facts[HOME]
    kept = own["active"]["orders"]["access_token"]
    assert subject_behind(federation, port, "/orders/1", kept, federation.home) == own["names"]["orders"]["sub"]
    ada = federation.provider.token("ada", HOME)
    assert subject_behind(federation, port, "/abroad/1", ada, federation.abroad) == facts["visitor"]["sub"]


def open_whole(machine: Machine, program: Path, file: Path) -> None:
    federation, facts = archive.unpack(machine, program, file)
    regions = federation.regions
    kept = [region.database.read() for region in regions]
    check_evidence(federation, facts)
    federation.start(*regions)
    for region, tables in zip(regions, kept, strict=True):
        lost = comparison.losses(tables, region.database.read(), machine.now())
        assert not lost, f"in the database of {region.name}: {lost}"
    for region in regions:
        own = facts[region.name]
        check_files(region)
        check_tokens(region, own)
        check_revocations(region, own)
        check_users(region, own)
        check_holds(region, own)
        check_erasures(region)
    assert federation.abroad.names(facts["visit"]) == facts["visitor"], "the token of a visitor"
    check_borders(federation, facts)

    federation.start_balancer()
    federation.wait_for_balancer("home")
    federation.start_nginx(federation.home)
    federation.start_nginx(federation.abroad)
    check_gateway(federation, facts, NGINX[HOME])
    forwarded = subject_behind(
        federation, NGINX[ABROAD], "/orders/1", federation.provider.token("ada", HOME), regions[0]
    )
    assert forwarded == facts[HOME]["names"]["orders"]["sub"], "a user whom another region's gateway forwards"

    check_open_decisions(federation)
    for region in regions:
        assert region.verdicts() == facts[region.name]["verdicts"], f"{region.name}: {region.verify_logs()}"
    check_next_level(federation.home)
    check_users(federation.home, facts[HOME])
    federation.stop(*regions)
    # The nodes have added to the archives.
    check_evidence(federation, facts)


def fail_over(machine: Machine, program: Path, file: Path) -> None:
    """The home region stays off, so it cannot replace the copy that the stand-in has kept."""
    federation, facts = archive.unpack(machine, program, file)
    home, *others = federation.regions
    federation.start(*others)
    federation.start_balancer()
    federation.start_nginx(home)
    # Two regions that ask at the same time need not wait for `failover.after`.
    with ThreadPoolExecutor() as pool:
        evacuate = ["region", "evacuate", HOME, "--stand-in", federation.stand_in.name, "--wait", "2m"]
        list(pool.map(lambda region: region.ask(*evacuate), others))
    federation.wait_for_balancer(f"stand-in {federation.stand_in.name}")
    home.url = home.issuer
    check_users(home, facts[HOME])
    check_revocations(home, facts[HOME])
    check_routes(federation, facts, NGINX[HOME])


def recover(machine: Machine, program: Path, file: Path) -> None:
    """One region on PostgreSQL and one on SQLite lose their machines and databases, one after the other."""
    federation, facts = archive.unpack(machine, program, file)
    home, abroad, stand_in = federation.regions
    federation.start(abroad, stand_in)
    for region in (home, abroad):
        if region.name in machine.running:
            federation.stop(region)
        federation.lose(region)
        backup: list[Word] = [region.backups / "last.backup", "--shares", *region.shares]
        region.ask("backup", "verify", *backup)
        region.ask("recover", *backup, "--yes")
        federation.start(region)
        own = facts[region.name]
        check_files(region)
        check_users(region, own)
        check_revocations(region, own)
        check_holds(region, own)
    check_erasures(abroad)
    check_borders(federation, facts)


def pass_envoy(machine: Machine, program: Path, file: Path, envoy: Path) -> None:
    federation, facts = archive.unpack(machine, program, file)
    federation.start(*federation.regions)
    federation.start_balancer()
    federation.wait_for_balancer("home")
    federation.start_envoy(envoy)
    check_gateway(federation, facts, ENVOY)
