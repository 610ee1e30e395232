"""What each half of the package needs."""

import pathlib
import subprocess
import sys
import unittest


class Dependencies(unittest.TestCase):
    def test_a_service_needs_no_requests(self):
        program = "import sys; sys.modules['requests'] = None; import exequatur_sdk.verify.testing"
        subprocess.run([sys.executable, "-c", program], cwd=pathlib.Path(__file__).parents[1], check=True)
