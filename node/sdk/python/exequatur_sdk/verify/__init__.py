"""Verifies the access tokens of a region in a service."""

from .answers import Access, Refusal
from .service import Request, Status
from .verifier import Verifier

__all__ = ["Access", "Refusal", "Request", "Status", "Verifier"]
