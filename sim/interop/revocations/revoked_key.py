"""Servers that keep the region's keys, after `keys revoke`. They share one region, because the wait is long."""

import functools
import json
import time

from process import require, wait_for
from region import decoded
from service import Service
from services.kube_apiserver import KubeApiserver
from services.minio import Minio
from services.vault_jwt import VaultJwt

# Each server, how it finds the keys, and the options of its `accepts`.
CASES = [
    (KubeApiserver, "`--authentication-config`", {}),
    (VaultJwt, "`jwks_url`", {"method": "jwks"}),
    (VaultJwt, "`oidc_discovery_url`", {"method": "discovery"}),
    (Minio, "`MINIO_IDENTITY_OPENID_CONFIG_URL`", {}),
]
SERVERS = list(dict.fromkeys(server for server, _, _ in CASES))
# Kubernetes fetches no keys while its copy is younger than five minutes. A new key signs only after 17 minutes, so
# within this time the printed token is the only cause of a fetch.
SECONDS_MAX = 600
LIFETIME_SECONDS = 3600


class Watch:
    """What one server does with a token of the revoked key, and with new tokens."""

    def __init__(self, server, setting, options):
        self.server, self.setting = server, setting
        self.accepts = functools.partial(server.accepts, **options)
        self.refusal, self.new_tokens_refused = None, 0

    def observe(self, revoked, new, refetch):
        require(not self.accepts(refetch), "the token that `keys revoke` prints is refused")
        self.new_tokens_refused += not self.accepts(new)
        if self.accepts(revoked):
            self.refusal = None
        elif not self.refusal:
            age = time.time() - decoded(revoked)[1]["iat"]
            print(f"{self.server.title} with {self.setting} refuses the token after {age:.0f} s")
            self.refusal = "refused after the token that `keys revoke` prints"

    def result(self):
        require(not self.new_tokens_refused, "every new token is accepted", f"{self.new_tokens_refused} refusals")
        require(self.refusal, "a token of the revoked key is refused")
        return self.refusal


class RevokedKey(Service):
    title = "All servers"
    conda = [package for server in SERVERS for package in server.conda]
    resource = f'ttl = "{LIFETIME_SECONDS}s"'

    def start(self):
        super().start()
        servers = {kind: kind(self.directory, self.program) for kind in SERVERS}
        for server in servers.values():
            server.region = self.region
            server.start_server()
        self.watches = [Watch(servers[kind], *case) for kind, *case in CASES]
        revoked = self.revoke()
        minio = next(watch for watch in self.watches if isinstance(watch.server, Minio))
        require(not minio.refusal, "MinIO accepts the revoked key until it is restarted")
        minio.server.restart()
        require(minio.accepts(self.token()), "MinIO accepts a new token after its restart")
        minio.refusal = not minio.accepts(revoked) and "accepted until MinIO is restarted"

    def revoke(self):
        """Revokes the key that signs, and sends the printed token. Returns a token of the revoked key."""
        revoked = self.token(exp=int(time.time()) + LIFETIME_SECONDS)
        header, claims = decoded(revoked)
        require(all(watch.accepts(revoked) for watch in self.watches), "every server accepts the key at first")
        said = json.loads(self.region.run("keys", "revoke", header["kid"], "--output", "json"))
        audience = claims["aud"] if isinstance(claims["aud"], str) else claims["aud"][0]
        refetch = next(found["token"] for found in said["refetch_tokens"] if audience in found["resources"])
        spare = decoded(self.token())[0]["kid"]

        def observe():
            new = self.token()
            require(decoded(new)[0]["kid"] == spare, "the spare signs until services have the next key")
            for watch in self.watches:
                watch.observe(revoked, new, refetch)
            return all(watch.refusal for watch in self.watches if not isinstance(watch.server, Minio))

        wait_for("the refusal of the revoked key", observe, seconds_max=SECONDS_MAX, pause=2)
        require(time.time() < claims["exp"], "the token of the revoked key has not expired")
        return revoked

    def trials(self):
        return [(one.server, f"A token of the revoked key, with {one.setting}", one.result) for one in self.watches]
