"""Verifies an audit bundle as node/docs/reference/audit-format.md defines it.

Each module follows one or two sections of that page. The folder imports nothing else of `exequatur_sdk`, so a copy of
it runs alone, with `python -m audit`.
"""

from .command import main
from .files import Bundle, Refused
from .keys import Checkpoint, Key, read_keys
from .times import Period
from .verifier import verify

__all__ = ["Bundle", "Checkpoint", "Key", "Period", "Refused", "main", "read_keys", "verify"]
