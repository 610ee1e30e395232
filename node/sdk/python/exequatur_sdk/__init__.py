"""Exequatur for applications and services. README.md shows how to use it.

- `exequatur_sdk.client` gets tokens. It needs the extra `client`.
- `exequatur_sdk.verify` verifies them.
"""
