"""Runs the tests of this folder, and keeps their bundles in the folder that the argument names.

It prints a JSON array with the `test`, `arguments`, exit `code` and `report` of each. `sim/system/tests/system/cli/verifiers.rs`
demands the same answers from `exequatur audit verify`.
"""

import json
import pathlib
import sys
import unittest


def main():
    here = pathlib.Path(__file__).resolve().parent
    suite = unittest.defaultTestLoader.discover(str(here), "*.py", top_level_dir=str(here.parents[1]))
    case = sys.modules["tests.audit.kit"].Case
    case.kept_in = sys.argv[1]
    if not unittest.TextTestRunner().run(suite).wasSuccessful():
        sys.exit(1)
    print(json.dumps(case.results))


if __name__ == "__main__":
    main()
