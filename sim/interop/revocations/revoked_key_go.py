"""Go's libraries in the 20 minutes after `keys revoke`, in which the spare signs, and then a new key.

Each service fetches the keys just before the revocation, which is the worst case for one that has a timer.
"""

import functools
import json
import time

import requests

from golang import GoPrograms
from process import require, wait_for
from region import ISSUER, RESOURCE, decoded
from service import Service
from services.go_oidc import GoOidc
from services.jwx import Jwx
from services.keyfunc import Keyfunc

ADVISED = "and the token of `keys advice`"
# Each library, its settings in words and as flags, whether it gets the token of `keys advice`, and when it refuses.
CASES = [
    (GoOidc, "its defaults", [], False, "when the new key signs"),
    (GoOidc, f"its defaults {ADVISED}", [], True, "at once"),
    (Jwx, "its defaults", [], False, "after about 15 minutes"),
    (Jwx, f"its defaults {ADVISED}", [], True, "after about 15 minutes"),
    (Jwx, "`WithMinInterval(time.Minute)`", ["-min-interval", "1m"], False, "after about 1 minutes"),
    (Keyfunc, "its defaults", [], False, "when the new key signs"),
    (Keyfunc, f"its defaults {ADVISED}", [], True, "at once"),
    (Keyfunc, "a `RefreshInterval` of four minutes", ["-refresh-interval", "4m"], False, "after about 4 minutes"),
]
SECONDS = 1200
# The harness ends a component after 1,800 s.
SECONDS_MAX = 1500
LIFETIME_SECONDS = 3600


class Watch:
    """What one service does with a token of the revoked key, and with new tokens."""

    def __init__(self, library, setting, service, is_advised, when):
        self.library, self.setting, self.service, self.is_advised = library, setting, service, is_advised
        self.expected = f"refused {when}"
        self.started = time.monotonic()
        self.refusal, self.new_tokens_refused = None, 0

    def observe(self, revoked, new, event=None):
        """`event` is what has happened since the last call. Without one, only a timer can have caused a fetch."""
        self.new_tokens_refused += not self.service.accepts(new)
        # Once the key is unknown, its token would cause fetches, and so hide a service that lacks the new key.
        if not self.refusal and not self.service.accepts(revoked):
            seconds = time.monotonic() - self.started
            print(f"{self.library.title} with {self.setting} refuses the token after {seconds:.0f} s", flush=True)
            self.refusal = f"refused {event or f'after about {round(seconds / 60)} minutes'}"

    def result(self):
        require(not self.new_tokens_refused, "every new token is accepted", f"{self.new_tokens_refused} refusals")
        require(self.refusal == self.expected, f"a token of the revoked key is {self.expected}", self.refusal)
        return f"{self.refusal}; no new token is refused"


class RevokedKeyGo(GoPrograms, Service):
    title = "All Go libraries"
    modules = ["go-offline"]
    resource = f'ttl = "{LIFETIME_SECONDS}s"'

    def start(self):
        super().start()
        self.build()
        self.watches = []
        for library, setting, flags, is_advised, when in CASES:
            service = self.serve(library.example, "-issuer", ISSUER, *flags)
            self.watches.append(Watch(library(self.directory, self.program), setting, service, is_advised, when))
        revoked = self.token(exp=int(time.time()) + LIFETIME_SECONDS)
        header, claims = decoded(revoked)
        require(all(watch.service.accepts(revoked) for watch in self.watches), "every service accepts the key at first")
        self.published = [key["kid"] for key in requests.get(f"{ISSUER}/jwks", timeout=30).json()["keys"]]
        self.region.run("keys", "revoke", header["kid"])
        self.end, self.signer_is_new = time.monotonic() + SECONDS, False

        self.observe(revoked)
        require(not any(watch.refusal for watch in self.watches), "no service knows of the revocation by itself")
        self.advise(revoked)
        observe = functools.partial(self.observe, revoked)
        wait_for("a token of a new key", observe, seconds_max=SECONDS_MAX, pause=2)
        require(time.time() < claims["exp"], "the token of the revoked key has not expired")

    def advise(self, revoked):
        advice = json.loads(self.region.run("keys", "advice", "--output", "json"))
        refetch = next(found["token"] for found in advice["refetch_tokens"] if RESOURCE in found["resources"])
        for watch in (watch for watch in self.watches if watch.is_advised):
            require(not watch.service.accepts(refetch), "the token of `keys advice` is refused")
            watch.observe(revoked, self.token(), "at once")

    def observe(self, revoked):
        """Sends each service a new token and the revoked one. Returns true when the trial is over."""
        new = self.token()
        signer_is_new = decoded(new)[0]["kid"] not in self.published
        event = "when the new key signs" if signer_is_new and not self.signer_is_new else None
        self.signer_is_new |= signer_is_new
        for watch in self.watches:
            watch.observe(revoked, new, event)
        return self.signer_is_new and time.monotonic() > self.end

    def trials(self):
        return [(one.library, f"A token of the revoked key, with {one.setting}", one.result) for one in self.watches]
