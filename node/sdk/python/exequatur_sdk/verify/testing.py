"""A region for the tests of a service, without a process and without a network."""

import hashlib
import json
import time
import zlib
from collections.abc import Iterator
from typing import Any

from cryptography.hazmat.primitives.asymmetric.ed25519 import Ed25519PrivateKey

from .._jose import encode, hash_sha256, unverified_claims
from .documents import LIST_SIZE
from .http import Event
from .verifier import Verifier


class _Key:
    """A signing key, made from 32 bytes."""

    def __init__(self, seed: bytes):
        self._private = Ed25519PrivateKey.from_private_bytes(seed)
        x = encode(self._private.public_key().public_bytes_raw())
        self._kid = hash_sha256(f'{{"crv":"Ed25519","kty":"OKP","x":"{x}"}}'.encode())
        self.jwk = {"kty": "OKP", "crv": "Ed25519", "x": x, "kid": self._kid, "alg": "EdDSA", "use": "sig"}

    def sign(self, typ: str, claims: dict[str, Any]) -> str:
        header = {"alg": "EdDSA", "kid": self._kid, "typ": typ}
        signed = ".".join(encode(json.dumps(part).encode()) for part in (header, claims))
        return f"{signed}.{encode(self._private.sign(signed.encode()))}"


class TestRegion:
    """Issues tokens that only its own verifiers accept. The same seed gives the same keys, ids and indexes."""

    __test__ = False  # pytest

    def __init__(self, issuer: str = "https://region.test", audience: str = "https://service.test", seed: int = 0):
        self.issuer, self.audience = issuer, audience
        self._seed = hashlib.sha256(f"{issuer} {seed}".encode()).digest()
        self._key = _Key(self._seed)
        self._list_key = _Key(hashlib.sha256(self._seed + b"lists").digest())
        self._list = f"{issuer}/statuslists/{self._seed[:8].hex()}"
        self._array = bytearray(LIST_SIZE // 8)
        self._issued = 0
        self._cut_off_since: int | None = None
        self._verifiers: list[Verifier] = []

    def verifier(self, **options: Any) -> Verifier:
        """Returns a verifier that reads the documents of this region. `options` are those of `Verifier`."""
        verifier = Verifier(self.issuer, self.audience, http=self, **options)
        self._verifiers.append(verifier)
        return verifier

    def token(self, scope: str = "", *, subject: str = "alice", seconds: int = 300, **claims: Any) -> str:
        """Returns an access token. `claims` are added, or replace those of the token.

        A claim that is None is left out: a stand-in's token has no `status`.
        """
        self._issued += 1
        identity = hashlib.sha256(self._seed + self._issued.to_bytes(8, "big")).digest()
        now = int(time.time())
        index = int.from_bytes(identity[:4], "big") % LIST_SIZE
        made = {
            "iss": self.issuer,
            "sub": subject,
            "aud": self.audience,
            "client_id": "test-client",
            "iat": now,
            "exp": now + seconds,
            "jti": encode(identity[:16]),
            "scope": scope,
            "status": {"status_list": {"idx": index, "uri": self._list}},
        }
        return self._key.sign("at+jwt", {name: value for name, value in (made | claims).items() if value is not None})

    def revoke(self, token: str) -> None:
        """Revokes a token. The verifiers of this region learn it at once."""
        index = unverified_claims(token)["status"]["status_list"]["idx"]
        self._array[index // 8] |= 1 << index % 8
        self._tell("revoked", {"list": self._list, "index": index})

    def cut_off(self, seconds: int = 3600) -> None:
        """Cuts the region off from the other ones, since that many seconds. Revocations are then unknown."""
        self._cut_off_since = int(time.time()) - seconds
        self._tell("reset", {})

    def reconnect(self) -> None:
        """Ends `cut_off`."""
        self._cut_off_since = None
        self._tell("reset", {})

    def get(self, url: str, bytes_max: int = 0) -> bytes:
        """Returns a document, as `Http` does."""
        if url == self._list:
            return self._status_list().encode()
        documents = {
            f"{self.issuer}/.well-known/openid-configuration": {
                "issuer": self.issuer,
                "jwks_uri": f"{self.issuer}/jwks",
                "home_jwks_uri": f"{self.issuer}/jwks/home",
                "status_list_jwks_uri": f"{self.issuer}/jwks/status-lists",
                "revocation_feed_endpoint": f"{self.issuer}/revocations",
            },
            f"{self.issuer}/jwks": {"keys": [self._key.jwk]},
            f"{self.issuer}/jwks/home": {"keys": [self._key.jwk]},
            f"{self.issuer}/jwks/status-lists": {"keys": [self._list_key.jwk]},
        }
        if url not in documents:
            raise OSError(f"{url} does not exist")
        return json.dumps(documents[url]).encode()

    def events(self, url: str, client: str, secret: str, last_id: str | None) -> Iterator[Event]:
        """Returns no events: `revoke` reaches the verifiers directly."""
        return iter(())

    def _tell(self, name: str, data: dict[str, Any]) -> None:
        for verifier in self._verifiers:
            verifier._issuer.take_event(name, data, int(time.time()))

    def _status_list(self) -> str:
        now = int(time.time())
        lst = encode(zlib.compress(self._array))
        claims = {
            "iss": self.issuer,
            "sub": self._list,
            "iat": now,
            "exp": now + 300,
            "ttl": 60,
            "as_of": now if self._cut_off_since is None else self._cut_off_since,
            "status_list": {"bits": 1, "lst": lst},
        }
        return self._list_key.sign("statuslist+jwt", claims)
