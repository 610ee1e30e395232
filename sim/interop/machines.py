"""Machines of one network in the sandbox, and pages that say on which machine a command runs or a file changes."""

import collections
import pathlib
import re

from component import TOP
from guide import Shell
from process import require, run

BRIDGE = "machines"
# The sandbox itself has this address in the network of the machines.
SANDBOX = "192.0.2.1"


def connect_sandbox():
    run("ip", "link", "add", BRIDGE, "up", "type", "bridge")
    run("ip", "address", "add", f"{SANDBOX}/24", "dev", BRIDGE)


class Machine:
    """A network namespace with a directory. What `etc` contains replaces the same names in /etc."""

    def __init__(self, name, address, directory):
        self.name, self.address, self.directory = name, address, directory / name
        self.etc = pathlib.Path("/etc/netns") / name
        self.directory.mkdir()
        self.etc.mkdir(parents=True)
        run("ip", "netns", "add", name)
        run("ip", "link", "add", f"to-{name}", "up", "master", BRIDGE, "type", "veth", "peer", "eth0", "netns", name)
        run("ip", "-netns", name, "address", "add", f"{address}/24", "dev", "eth0")
        for link in ("lo", "eth0"):
            run("ip", "-netns", name, "link", "set", link, "up")

    def log_in(self, **environment):
        """Opens the machine's terminal, which sees the names that `etc` has now."""
        self.shell = Shell(self.directory, "ip", "netns", "exec", self.name, **environment)

    def path(self, name):
        """Returns where the sandbox has a file of this machine."""
        return self.etc / name.removeprefix("/etc/") if name.startswith("/etc/") else self.directory / name


def edited(text, hunk):
    """Applies lines of a `diff`. A line that is kept or removed is found by its beginning, whatever its blanks. Lines
    with `+` alone go to the end.
    """
    lines = text.splitlines()
    known = [" ".join(line[1:].split()) for line in hunk if line[0] != "+"]
    plain = [" ".join(line.split()) for line in lines]
    places = [at for at in range(len(lines) - len(known) + 1) if all(map(str.startswith, plain[at:], known))]
    require(not known or len(places) == 1, f"the file has the lines {known} once", len(places))
    at = places[-1]
    for line in hunk:
        if line[0] == "-":
            del lines[at]
            continue
        if line[0] == "+":
            lines.insert(at, line[1:])
        at += 1
    return "\n".join(lines) + "\n"


class Reader:
    """Follows pages. In a block `shell-session`, the prompt names the machine, and the rest is as in a `Guide`. A block
    `diff` begins with a comment such as `# region.toml on eu`.

    `effort` counts the `commands` of Exequatur, and the `lines` that are written by hand: those that a `diff` adds, and
    the further lines of a long command.
    """

    def __init__(self, machines):
        self.machines, self.effort = machines, collections.Counter()

    def follow(self, page, heading, words=None):
        """Follows the section whose heading begins with `heading`. `words` are what the reader types in place of the
        example's words and numbers.
        """
        sections = re.split(r"\n#{2,} ", (TOP / "node/docs" / page).read_text(encoding="utf-8"))
        (text,) = [section for section in sections if section.startswith(heading)]
        blocks = re.findall(r"^```(shell-session|diff)\n(.*?)^```", text, re.MULTILINE | re.DOTALL)
        require(blocks, f"the section {heading} of {page} has steps")
        for language, block in blocks:
            block = re.sub(r"\w+", lambda word: (words or {}).get(word[0], word[0]), block)
            (self.edit if language == "diff" else self.type)(block)

    def type(self, block):
        parts = re.split(r"^([\w-]+)\$ ", block, flags=re.MULTILINE)[1:]
        for machine, step in zip(parts[::2], parts[1::2]):
            command, *lines = re.split(r"(?<!\\)\n", step.strip())
            self.effort.update(commands=len(re.findall(r"(?:^|[\s(])exequatur ", command)), lines=command.count("\n"))
            self.machines[machine].shell.expect(command, *lines)

    def edit(self, block):
        comment, changes = block.split("\n", 1)
        name, machine = re.fullmatch(r"# (\S+) on (\S+)", comment).groups()
        file = self.machines[machine].path(name)
        for hunk in changes.split("\n\n"):
            file.write_text(edited(file.read_text() if file.exists() else "", hunk.splitlines()))
        self.effort.update(lines=len(re.findall(r"^\+.", changes, re.MULTILINE)))
