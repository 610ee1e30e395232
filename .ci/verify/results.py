"""The result files, and whether a result counts for the checkout. Paths are relative to the top of the repository."""

import functools
import json
import pathlib
import re
import subprocess
import tomllib

# A step writes outside of the sources, because later steps test that the pages quote the reported results.
RECORDED = pathlib.Path("target/verify")
REPORTED = pathlib.Path("sim/results")
BLOCK = re.compile(r"^<!-- report: (?P<name>\S+) -->\n.*?^<!-- /report -->$", re.MULTILINE | re.DOTALL)
MEMBERS = {"result": str, "commit": str, "clean": bool, "version": str, "at": str, "machine": str, "figures": dict}


class Refusal(Exception):
    """A command cannot do its work. The message says why."""


def git(*arguments):
    # Bytes, because text mode would hide a change of line endings.
    done = subprocess.run(["git", *arguments], capture_output=True, check=False)
    if done.returncode != 0:
        raise Refusal(f"`git {' '.join(arguments)}` failed: {done.stderr.decode().strip()}")
    return done.stdout.decode()


def version():
    return tomllib.loads(pathlib.Path("Cargo.toml").read_text(encoding="utf-8"))["workspace"]["package"]["version"]


def series_of(release):
    return ".".join(release.split(".")[:2])


def read(folder, step):
    """Returns the result of a step. Without a valid file, it has only the member `result`."""
    try:
        result = json.loads((folder / f"{step}.json").read_text(encoding="utf-8"))
        is_valid = all(isinstance(result[key], kind) for key, kind in MEMBERS.items())
        # A name such as HEAD would fit every checkout.
        if is_valid and re.fullmatch("[0-9a-f]{40,64}", result["commit"]):
            return result if result["clean"] else result | {"result": "fail"}
    except FileNotFoundError:
        return {"result": "not run"}
    except (OSError, ValueError, LookupError, TypeError):
        pass
    return {"result": "unreadable"}


def write(folder, step, result):
    path = folder / f"{step}.json"
    path.parent.mkdir(parents=True, exist_ok=True)
    path.write_text(json.dumps(result, indent=1, ensure_ascii=False) + "\n", encoding="utf-8")


def latest(step):
    """Returns the result of this machine, unless it is of another series or a later one was reported."""
    recorded, reported = read(RECORDED, step), read(REPORTED, step)
    if "version" in recorded and series_of(recorded["version"]) != series_of(version()):
        return reported
    is_superseded = "at" in recorded and reported.get("at", "") > max(recorded["at"], recorded.get("follows", ""))
    return reported if recorded["result"] == "not run" or is_superseded else recorded


def first_change(commit):
    """Returns a file in which the checkout differs from a commit. Results and the blocks of pages do not count."""

    def outside_blocks(text):
        return BLOCK.sub(r"<!-- report: \g<name> -->", text)

    if hidden := re.search(r"^([Sa-z]) (.*)", git("ls-files", "-v"), re.MULTILINE):
        flag = "skip-worktree" if hidden[1] == "S" else "assume-unchanged"
        raise Refusal(f"Git overlooks the changes of a file: run `git update-index --no-{flag} {hidden[2]}`")
    sources = ["--", f":(exclude){REPORTED}/*.json"]
    fields = git("diff", "--raw", "--no-renames", "-z", commit, *sources).split("\0")
    for change, name in zip(fields[::2], fields[1::2]):
        if not (change.startswith(":100644 100644 ") and name.endswith(".md")):
            return name
        if outside_blocks(git("show", f"{commit}:{name}")) != outside_blocks(pathlib.Path(name).read_bytes().decode()):
            return name
    return git("ls-files", "--others", "--exclude-standard", *sources).partition("\n")[0]


def objection(result, is_of_series):
    """Returns why a result does not permit a release of the checkout, or nothing."""
    # Only `advisories` can be "not checked". The workflow of a tag runs it again, and needs a pass.
    if result["result"] not in ("pass", "not checked"):
        return result.get("reason") or "there is no result"
    if is_of_series:
        found, expected = series_of(result["version"]), series_of(version())
        return None if found == expected else f"it is of series {found}, expected {expected}"
    return difference(result["commit"])


# Most results name the same commit.
@functools.cache
def difference(commit):
    """Returns why the checkout does not count as a commit, or nothing."""
    try:
        # After a squash or a rebase, the commit exists here, but not in the clone that builds the release.
        git("merge-base", "--is-ancestor", commit, "HEAD")
    except Refusal:
        return "the history of HEAD lacks its commit"
    changed = first_change(commit)
    return f"{changed} has changed since" if changed else None
