"""kryoptic, a slot in SQLite."""

import re

from component import TOP
from hsm import PreparedHsm


class Kryoptic(PreparedHsm):
    title = "kryoptic"
    name, variable = "kryoptic", "KRYOPTIC_CONF"
    settings = ", session_copies = true"

    def version(self):
        return re.search("KRYOPTIC=(\\S+)", (TOP / ".ci/hsms.sh").read_text())[1]
