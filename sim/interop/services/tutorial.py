"""The three pages of the tutorial, pasted block by block into the one terminal of an ordinary user.

Each block `sh` is pasted once, so a page must do its own waiting. A block `text` has lines that the block before it must
print, and a block `diff` edits the file that its first line names. The trials build on each other.
"""

import json
import re
import shutil

from component import PACKAGES, TOP, Component
from guide import Shell
from machines import edited
from process import require, run
from providers.keycloak import INSTALL
from region import decoded

PAGES = TOP / "node/docs/start"
USER = "reader"
HOME = PACKAGES / USER
FOLDER = HOME / "exequatur-tutorial"
# The sandbox has no network, and the program is built already. So `install` and `start` do the work of these blocks.
APT = "sudo apt update && sudo apt install curl haproxy jq maven nginx openssl python3-venv\n"
BUILD = "cargo install --locked --path node --profile demo\n"
VERSION = r"\d+\.\d+\.\d+"


def steps(section):
    """Returns the language and the text of each block, with the lines of output that the page shows for it."""
    found = []
    for language, text in re.findall(r"^```(\w+)\n(.*?)^```", section, re.MULTILINE | re.DOTALL):
        if language == "text":
            found[-1][2].extend(text.splitlines())
        elif language != "mermaid":
            require(language in ("sh", "diff"), "the trial can follow each block", language)
            found.append((language, text, []))
    return found


class Tutorial(Component):
    title = "The tutorial"
    debian = [*APT.partition("install")[2].split(), "procps"]

    def install(self):
        super().install()
        run("useradd", "--create-home", "--home-dir", HOME, USER)
        # The page's own commands for these two then find nothing to download.
        run(INSTALL, FOLDER)
        run("/usr/bin/python3", "-m", "venv", FOLDER / "venv")
        run(FOLDER / "venv/bin/pip", "install", "--quiet", "PyJWT[crypto]==2.15.1")
        run("chown", "--recursive", "--no-dereference", f"{USER}:", HOME)

    @classmethod
    def recipe(cls):
        return super().recipe() + INSTALL.read_text()

    def version(self):
        return self.versions

    def start(self):
        texts = {
            "Keycloak": (FOLDER / "keycloak/version.txt").read_text(),
            "nginx": run("/usr/sbin/nginx", "-v"),
            "HAProxy": run("/usr/sbin/haproxy", "-v"),
        }
        self.versions = ", ".join(f"{name} {re.search(VERSION, text)[0]}" for name, text in texts.items())
        # The user may be unable to read the real checkout.
        checkout = self.checkout = self.directory / "checkout"
        shutil.copytree(PAGES / "example", checkout / "node/docs/start/example")
        for source, copy in [(INSTALL, checkout / ".ci/keycloak.sh"), (self.program, HOME / ".cargo/bin/exequatur")]:
            copy.parent.mkdir(parents=True)
            shutil.copy(source, copy)
        login = ["setpriv", "--reuid", USER, "--regid", USER, "--init-groups", "--reset-env"]
        # Keycloak cannot start if another user owns /tmp/vertx-cache, and other trials run it as root.
        own_tmp = ["unshare", "--mount", "sh", "-c", 'mount -t tmpfs tmpfs /tmp && exec "$@"', "sh"]
        self.shell, self.is_stuck = Shell(checkout, *own_tmp, *login), False

    def follow(self, page, *numbers):
        """Follows the numbered sections of a page, or all of it, and returns what the commands have printed."""
        sections = (PAGES / page).read_text(encoding="utf-8").split("\n## ")
        chosen = [section for section in sections if not numbers or section.split(".")[0] in map(str, numbers)]
        require(len(chosen) >= len(numbers), f"{page} has the sections {numbers}")
        # Each later step would wait for minutes for a server that has not started.
        require(not self.is_stuck, "the earlier steps succeed")
        printed, self.is_stuck = "", True
        for language, text, shown in steps("\n".join(chosen)):
            if language == "diff":
                self.edit(text)
            elif text not in (APT, BUILD):
                printed += self.paste(text, shown)
        self.is_stuck = False
        return printed

    def paste(self, commands, shown):
        # `call` fails if it is refused, which some blocks are meant to show.
        shows_refusal = any("error" in line for line in shown)
        output = self.shell.run(commands, check=not shows_refusal)
        print(f"{commands}{output}", flush=True)
        for line in shown:
            pattern = f"^{re.escape(line).replace('…', '.*')}$"
            require(re.search(pattern, output, re.MULTILINE), f"`{commands.splitlines()[0]}` prints `{line}`")
        return output

    def edit(self, block):
        comment, changes = block.split("\n", 1)
        file = FOLDER / comment.removeprefix("# ")
        for hunk in changes.split("\n\n"):
            file.write_text(edited(file.read_text(), hunk.splitlines()))

    def try_first_region(self):
        """[A service that checks Keycloak's roles](../start/tutorial.md) gets a pseudonym and no name behind nginx, and a
        block ends a user's access."""
        self.follow("tutorial.md", 1)
        shutil.rmtree(self.checkout)
        self.subjects = subjects(self.follow("tutorial.md", 2, 3, 4, 5, 6))
        at_keycloak = decoded((FOLDER / "token.txt").read_text())[1]["sub"]
        require(len(self.subjects) == 1 and at_keycloak not in self.subjects, "`sub` is a pseudonym", self.subjects)

    def try_three_regions(self):
        """[Users of three regions](../start/regions.md), and one without the home claim, reach their own region's service
        at each gateway."""
        self.follow("regions.md")

    def try_failover(self):
        """[The service answers](../start/failover.md) with the same `iss` and `sub` after the loss of its region, and after
        the return."""
        found = subjects(self.follow("failover.md", 1, 2, 3, 4))
        require(found == self.subjects * 3, "`sub` is the same before, during and after the failover", found)

    def try_teams(self):
        """[A team's service](../services/teams.md) gets its tokens through the gateway, and another team's job needs its
        consent. All servers listen on loopback, and end with the last command."""
        self.shell.run("cd eu")
        self.follow("../services/teams.md", 1, 2, 3, 4)
        addresses = [line.split()[3] for line in run("ss", "--listening", "--tcp", "--numeric", "--no-header").splitlines()]
        require(addresses and all("127.0.0.1" in at for at in addresses), "all servers listen on loopback", addresses)
        self.follow("failover.md", 5)
        left = run("ps", "--user", USER, "--format", "comm=").split()
        require(left == ["bash"] and not FOLDER.exists(), "nothing but the terminal is left", left)


def subjects(printed):
    """Returns `sub` of each answer of the service that a page shows."""
    answers = [json.loads(line) for line in printed.splitlines() if line.startswith('{"iss"')]
    return [answer["sub"] for answer in answers if "sub" in answer]
