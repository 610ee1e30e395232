"""Tokens that are bound to a key, and their proofs of possession."""

import base64
import hashlib
import time
import uuid

import requests
from joserfc import jwt
from joserfc.jwk import ECKey

from process import require
from region import CLIENT, ISSUER, RESOURCE, SECRET, TOKEN_EXCHANGE, TOKEN_TYPE


class Proofs:
    """A client's key, for a component with a `federation`."""

    key = ECKey.generate_key("P-256")

    def proof(self, method, url, **claims):
        """Returns a proof of possession (RFC 9449)."""
        header = {"alg": "ES256", "typ": "dpop+jwt", "jwk": self.key.as_dict(private=False)}
        claims |= {"jti": str(uuid.uuid4()), "iat": int(time.time()), "htm": method, "htu": url}
        return jwt.encode(header, claims, self.key)

    def bound_token(self, resource=RESOURCE, client=CLIENT):
        token = self.federation.provider.mint(azp=client)
        subject = {"subject_token": token, "subject_token_type": TOKEN_TYPE + "access_token"}
        form = subject | {"grant_type": TOKEN_EXCHANGE, "resource": resource, "scope": "orders:read"}
        url, nonce = f"{ISSUER}/token", {}
        for _ in range(2):
            headers = {"DPoP": self.proof("POST", url, **nonce)}
            answer = requests.post(url, data=form, auth=(client, SECRET), headers=headers, timeout=30)
            if answer.json().get("error") != "use_dpop_nonce":
                break
            nonce = {"nonce": answer.headers["DPoP-Nonce"]}
        require(answer.json().get("token_type") == "DPoP", "the region binds a token", answer.text)
        return answer.json()["access_token"]

    def proof_for(self, token, method, url):
        """Returns the proof with which a bound token is sent to a service."""
        digest = base64.urlsafe_b64encode(hashlib.sha256(token.encode()).digest()).rstrip(b"=").decode()
        return self.proof(method, url, ath=digest)
