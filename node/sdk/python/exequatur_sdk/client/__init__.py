"""Gets tokens for services from the regions of an Exequatur federation.

- `client.py`: the application, and the tokens that it keeps.
- `global_token.py`: the only code that sends a person's global token, and only to the home region.
- `region.py`: requests to one region, and its errors.
"""

from .client import Client
from .region import ExequaturError, LoginNeeded, Token, Unavailable

__all__ = ["Client", "ExequaturError", "LoginNeeded", "Token", "Unavailable"]
