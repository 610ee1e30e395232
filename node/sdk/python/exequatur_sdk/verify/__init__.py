"""Verifies the access tokens of a region in a service."""

from .answers import Access, Refused
from .service import Request, Status
from .verifier import Verifier

__all__ = ["Access", "Refused", "Request", "Status", "Verifier"]
