"""`make verify`: command.py with the steps of steps.py."""

import os
import pathlib
import sys

from command import main
from report import describe_machine
from runner import Refusal
from steps import STEPS

TOP = pathlib.Path(__file__).resolve().parents[2]


def prepare():
    if os.geteuid() != 0:
        raise Refusal("the long tests, trials and drills need root: run it as root")
    return describe_machine(TOP)


sys.exit(main(TOP, STEPS, prepare))
