"""A page of the documentation, followed in one shell as its reader would."""

import os
import re
import subprocess

from component import TOP
from process import Failed, require, tail, wait_for

END = "the commands have ended"
# A page waits for servers, whose first start can take minutes.
SECONDS_MAX = 420


class Shell:
    """A terminal. `prefix` is a command that starts Bash."""

    def __init__(self, directory, *prefix, **environment):
        pipes = {"stdin": subprocess.PIPE, "stdout": subprocess.PIPE, "stderr": subprocess.STDOUT}
        environment = os.environ | environment
        self.shell = subprocess.Popen([*prefix, "bash"], cwd=directory, env=environment, text=True, **pipes)

    def run(self, commands, check=True):
        """Returns what the commands print. Their variables, functions and jobs stay for later commands."""
        # Unlike `set -e`, a trap leaves the shell alive. The commands must not read the shell's own input.
        before = "set -o pipefail; failure=0; trap 'failure=$?' ERR"
        print(f'{before}\n{{\n{commands}\n}} </dev/null\necho "{END}$failure"', file=self.shell.stdin, flush=True)
        output = ""
        for line in self.shell.stdout:
            text, end, failure = line.partition(END)
            output += text
            if end:
                if not check or int(failure) == 0:
                    return output
                # The error has only the last lines, and warnings can follow the cause.
                print(output, flush=True)
                raise Failed(f"`{commands.splitlines()[0]}` succeeds; found {tail(output)}")
        raise Failed(f"the shell has ended: {tail(output)}")

    def expect(self, command, *lines):
        patterns = [re.compile(f"^{re.escape(line).replace('…', '.*')}$", re.MULTILINE) for line in lines]
        output = ""

        def prints_lines():
            nonlocal output
            output = self.run(command, check=not lines)
            return all(pattern.search(output) for pattern in patterns)

        seconds_max = SECONDS_MAX if "# repeat until" in command else 0
        try:
            wait_for(f"the output {lines} of `{command}`", prints_lines, seconds_max=seconds_max, pause=1)
        finally:
            print(f"$ {command}\n{output}", flush=True)


class Guide(Shell):
    """Every command of a block `sh` must succeed. In a block `console`, each command after `$` must print the lines
    below it, in which `…` stands for any text. It gets one attempt, unless its comment tells the reader to repeat it.
    """

    def __init__(self, name, directory, **environment):
        super().__init__(directory, **environment)
        self.open(name)

    def open(self, *names):
        """Turns to a page, or to pages that continue each other. The shell stays as it is."""
        texts = [(TOP / "node/docs" / name).read_text(encoding="utf-8") for name in names]
        self.sections = dict(section.split("\n", 1) for text in texts for section in text.split("\n## ")[1:])

    def blocks(self, heading):
        """Returns the language and the text of each block in a section."""
        return re.findall(r"^```(sh|console)\n(.*?)^```", self.sections[heading], re.MULTILINE | re.DOTALL)

    def follow(self, heading, replacements=()):
        """Runs the commands of a section. `replacements` are pairs of a text in them and what the reader types."""
        require(self.blocks(heading), f"the section {heading} has commands")
        for language, block in self.blocks(heading):
            for replacement in replacements:
                block = block.replace(*replacement)
            if language == "sh":
                print(self.run(block), flush=True)
            else:
                for step in re.split(r"^\$ ", block, flags=re.MULTILINE)[1:]:
                    self.expect(*step.splitlines())

    def column(self, heading, name):
        """Returns a column of a section's table, by the first cell of each row."""
        lines = self.sections[heading].splitlines()
        head, *rows = [line.strip("| ").split(" | ") for line in lines if line.startswith("| ")]
        return {row[0]: row[head.index(name)] for row in rows}
