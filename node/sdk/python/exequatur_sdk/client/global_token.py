"""A person's global token is personal data, and only the person's home region may receive it.

So the token itself determines where it is sent. `GlobalToken` is the only code that sends it. It finds the
home region first, and no method has a parameter for another destination.
"""

import hashlib
import json
import threading
import time
from collections.abc import Callable, Mapping
from typing import Any

from .._jose import unverified_claims
from .region import ExequaturError, Region, Token

TOKEN_EXCHANGE = "urn:ietf:params:oauth:grant-type:token-exchange"
TOKEN_TYPE = "urn:ietf:params:oauth:token-type:"
WRONG_SUBJECTS = 3
"""The number of subjects in a row for which an entry of the file must name the wrong region before it is paused."""
WRONG_PAUSE_SECONDS = 60
"""The time for which such an entry is not used."""
_ABSENT = object()


class HomeRegions:
    """Says which region is the home region, by `home_regions` of the federation's file."""

    def __init__(self, providers: Mapping[str, Any]) -> None:
        self._providers = providers
        self._wrong: dict[Any, set[bytes]] = {}
        self._paused_until: dict[Any, float] = {}
        self._lock = threading.Lock()

    def find(self, claims: Mapping[str, Any], may_be_service: bool) -> tuple[str, Any]:
        """Returns the home region, and the entry that names it: the provider, and its claim with the value."""
        issuer = str(claims.get("iss"))
        rule = self._providers.get(issuer)
        if rule is None:
            raise ExequaturError(
                f"the global token is not sent, because `home_regions` does not contain its issuer `{issuer}`: it has "
                f"{sorted(self._providers)}. Get the file from a region that accepts this provider"
            )
        if may_be_service and "services" in rule and holds(rule["services"]["when"], claims):
            value, region = None, rule["services"]["fixed"]
        elif "from" in rule:
            # A later claim counts only if the earlier ones are certainly absent.
            while (names := _home_values(claims, rule["from"])) is _ABSENT and "otherwise" in rule:
                rule = rule["otherwise"]
            regions = {rule.get("missing")} if names is _ABSENT else {rule["map"].get(name) for name in names}
            value, region = (rule["from"], names), regions.pop() if len(regions) == 1 else None
        else:
            value, region = "", rule["fixed"]
        if region is None:
            raise ExequaturError(
                "the global token is not sent, because its home region is unknown: compare the claim "
                f"`{rule['from']}` with `home_regions`, and get the newest file from the operators"
            )
        if time.monotonic() < self._paused_until.get((issuer, value), float("-inf")):
            raise ExequaturError(
                f"the global token is not sent, because `{region}` was not the home region of the last "
                f"{WRONG_SUBJECTS} such subjects, although `home_regions` names it: get the newest file from the "
                f"operators. The client tries again within {WRONG_PAUSE_SECONDS} s"
            )
        return region, (issuer, value)

    def confirm(self, entry: Any) -> None:
        """Records that an entry has named the right region."""
        with self._lock:
            self._wrong.pop(entry, None)

    def doubt(self, entry: Any, subject: bytes) -> None:
        """Records that an entry has named the wrong region. One subject may have moved; several show a wrong file."""
        with self._lock:
            subjects = self._wrong.setdefault(entry, set())
            subjects.add(subject)
            if len(subjects) >= WRONG_SUBJECTS:
                del self._wrong[entry]
                self._paused_until[entry] = time.monotonic() + WRONG_PAUSE_SECONDS


def _home_values(claims: Mapping[str, Any], pointer: str) -> Any:
    """Returns the values of the claim that names the home region, or `_ABSENT`. An unreadable claim has none."""
    found = member(claims, pointer)
    if found is _ABSENT:
        steps = pointer.split("/")
        parents = (member(claims, "/".join(steps[:end])) for end in range(2, len(steps)))
        is_readable = all(parent is _ABSENT or parent is None or isinstance(parent, Mapping) for parent in parents)
        # The provider keeps such a claim elsewhere (OpenID Connect Core section 5.6.2; Entra's `hasgroups`).
        is_elsewhere = member(claims, f"/_claim_names/{steps[1]}") is not _ABSENT or (
            steps[1] == "groups" and _written(claims.get("hasgroups")) == "true"
        )
        return _ABSENT if is_readable and not is_elsewhere else ()
    if isinstance(found, Mapping) and all(isinstance(value, Mapping) for value in found.values()):
        return tuple(found)
    values = found if isinstance(found, list) else [found]
    return tuple(values) if all(isinstance(value, str) for value in values) else ()


class GlobalToken:
    """A global token, which only the home region receives. In a failover, its balancer passes it to a stand-in."""

    def __init__(
        self,
        text: str,
        kind: str,
        claims: Mapping[str, Any] | None,
        homes: HomeRegions,
        region: Callable[[str], Region],
    ) -> None:
        own = unverified_claims(text)
        claims = claims if own is None else own
        if claims is None:
            raise ExequaturError("the global token is not a JWT: pass the claims of the person's ID token as `claims`")
        name, self._entry = homes.find(claims, own is not None)
        self._subject = hashlib.sha256(ascii(claims.get("sub")).encode()).digest()
        self.home, self._homes = region(name), homes
        self.__form = {"grant_type": TOKEN_EXCHANGE, "subject_token": text, "subject_token_type": TOKEN_TYPE + kind}

    def exchange_for_service(self, resource: str, scope: str | None) -> Token:
        """Returns a token for a service of the home region."""
        return self._ask_home({"resource": resource, "scope": scope, **self.__form})

    def exchange_for_grant(self, issuer: str, scope: str | None, purpose: str | None) -> str:
        """Returns a border grant for another region. Stand-ins issue none."""
        details = json.dumps([{"type": "exequatur_purpose", "purpose": purpose}]) if purpose else None
        form = {"audience": issuer, "scope": scope, "authorization_details": details, **self.__form}
        return self._ask_home(form).text

    def _ask_home(self, form: Mapping[str, str | None]) -> Token:
        try:
            token = self.home.request(form)
        except ExequaturError as error:
            if error.id == "home_region_elsewhere":
                self._homes.doubt(self._entry, self._subject)
            raise
        self._homes.confirm(self._entry)
        return token


def holds(condition: Mapping[str, Any], claims: Mapping[str, Any]) -> bool:
    """Returns whether claims meet a condition of the federation's file."""
    value = member(claims, condition["at"]) if "at" in condition else _ABSENT
    match condition:
        case {"any": conditions}:
            return any(holds(one, claims) for one in conditions)
        case {"all": conditions}:
            return all(holds(one, claims) for one in conditions)
        case {"not": other}:
            return not holds(other, claims)
        case {"one_of": texts}:
            return _written(value) in texts
        case {"starts_with": start}:
            return isinstance(value, str) and value.startswith(start)
        case {"ends_with": end}:
            return isinstance(value, str) and value.endswith(end)
        case {"same_as": pointer, "ending": end}:
            stem = member(claims, pointer)
            return isinstance(stem, str) and value == stem + end
        case {"same_as": pointer, "beginning": start}:
            rest = member(claims, pointer)
            is_begun = isinstance(value, str) and value.startswith(start)
            return is_begun and isinstance(rest, str) and _lower_ascii(value[len(start) :]) == _lower_ascii(rest)
        case {"same_as": pointer}:
            return value is not _ABSENT and value == member(claims, pointer)
        case {"at": _, **others} if not others:
            return value is not _ABSENT
    raise ExequaturError("the global token is not sent, because `home_regions` has an unknown rule: update the library")


def _lower_ascii(text: str) -> str:
    """Ignores case as a region does. With `str.lower`, a name with the Kelvin sign would equal a service's with `k`."""
    return "".join(letter.lower() if letter.isascii() else letter for letter in text)


def _written(value: Any) -> Any:
    """Returns a Boolean or a number as a region's configuration writes it, and any other value as it is."""
    if isinstance(value, bool | int | float):
        return str(int(value) if isinstance(value, float) and value.is_integer() else value).lower()
    return value


def member(claims: Mapping[str, Any], pointer: str) -> Any:
    """Returns the value at a JSON Pointer (RFC 6901), or `_ABSENT`."""
    found: Any = claims
    for name in pointer.split("/")[1:]:
        name = name.replace("~1", "/").replace("~0", "~")
        found = found.get(name, _ABSENT) if isinstance(found, Mapping) else _ABSENT
    return found
