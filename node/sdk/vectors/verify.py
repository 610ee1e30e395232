"""Writes `verify.json`: requests to services, and the answer that every library must give.

    verify.py [FILE]

Every rule of the libraries has a case. The keys are fixed and all signatures are deterministic, so that the file
changes only with the cases. It needs the package `cryptography`.

A case is a list of steps in the order in which they happen, at `at` (by default `now` of the file):

- `keys`: this JWK set of the issuer is fetched. If it has no usable key, the library keeps the previous one.
  With `list_keys`, that set is fetched with it from `status_list_jwks_uri`, and only its keys verify lists. If either
  set has no usable key, the library keeps both previous ones. Without `list_keys`, both addresses have the first set.
- `list`: this status list is fetched. If it is not acceptable, the library keeps the previous one.
- `gone`: the status list at this address is requested, and the answer has the status 410.
- `event`: the feed sends this.
- `request`: a request arrives that needs `scopes`. With `claims`, another library has verified the token already.

`expect` has the answer: `valid`, `revoked`, `unknown` with `since`, or the reason of a refusal. `due` lists the
documents that should be fetched: the address of a status list, or the issuer for its keys. A refused request waits for
its document, and is then decided again.
`proofs_kept` in `config` is the number of used proofs that the library remembers.
"""

import base64
import hashlib
import json
import pathlib
import sys
import zlib

from cryptography.hazmat.primitives import hashes
from cryptography.hazmat.primitives.asymmetric import ec, ed25519, padding, rsa
from cryptography.hazmat.primitives.asymmetric.utils import decode_dss_signature

NOW = 1_782_000_000
EU = "https://eu.id.example"
US = "https://us.id.example"
ORDERS = "https://api.eu.example/orders"
PATH = "/orders/7"
LIST_SIZE = 1 << 20
LIST = "/statuslists/00000000000000ab"
ALGORITHMS = "ES256 ES384 ES512 EdDSA PS256 PS384 PS512 RS256 RS384 RS512"
HEADER_LENGTH_MAX = 2048
# A member of a header that is written as `null`.
NULL = object()
# Two primes of 1024 bits.
RSA_PRIMES = (
    0xDB2F99DA2E1A329CEEAA1B35BE63F9C4E2DF81E2396CB1F9942E921F66D19019F9F3AAF8A2E29D07B91A0B2A370D0A9EFDD75B4456715CE98CEE6AB445B766BB8FC745A5FB5250D22DEAD4D62B2CAAAD2619168F3A87A0FEA61D5D6819A87E5FFBFBD2B0C2A8851156D2FE0BC98A1214940405C441EECD14C9C984E53B12AF3F,
    0xD1DD0E271DD8AB1F59C8D8B64FCD8AA3A80F59C35BD682FAA61ED6374243C2BC15D21A0D8DC7FBB88A2B0323756485E1C79F5F888989B8057642D17E6611ECE66CADED0E80E22F844DA466C21868974158883F5108590780CA1D2D65208A9141A56415AB3F8869FD772C64332331B97CE54749E1234E5C706BCD19D74C918405,
)


def base64url(data):
    return base64.urlsafe_b64encode(data).rstrip(b"=").decode()


def number(value, length=None):
    return base64url(value.to_bytes(length or (value.bit_length() + 7) // 8, "big"))


def compact(value):
    return json.dumps(value, separators=(",", ":"))


class Key:
    """A signing key. Its `kid` is its thumbprint (RFC 7638), as regions write it."""

    def __init__(self, algorithm, seed=0):
        self.algorithm = algorithm
        if algorithm == "ES256":
            self.private = ec.derive_private_key(1_000_003 + seed, ec.SECP256R1())
            point = self.private.public_key().public_numbers()
            self.jwk = {"crv": "P-256", "kty": "EC", "x": number(point.x, 32), "y": number(point.y, 32)}
        elif algorithm == "EdDSA":
            self.private = ed25519.Ed25519PrivateKey.from_private_bytes(bytes([seed]) * 32)
            self.jwk = {"crv": "Ed25519", "kty": "OKP", "x": base64url(self.private.public_key().public_bytes_raw())}
        else:
            p, q = RSA_PRIMES
            self.n, self.d = p * q, pow(65_537, -1, (p - 1) * (q - 1))
            public = rsa.RSAPublicNumbers(65_537, self.n)
            exponents = self.d % (p - 1), self.d % (q - 1), rsa.rsa_crt_iqmp(p, q)
            self.private = rsa.RSAPrivateNumbers(p, q, self.d, *exponents, public).private_key()
            self.jwk = {"e": number(65_537), "kty": "RSA", "n": number(self.n)}
        self.kid = base64url(hashlib.sha256(compact(self.jwk).encode()).digest())

    def published(self):
        return self.jwk | {"kid": self.kid, "alg": self.algorithm, "use": "sig"}

    def sign(self, message):
        if self.algorithm == "ES256":
            der = self.private.sign(message, ec.ECDSA(hashes.SHA256(), deterministic_signing=True))
            return b"".join(part.to_bytes(32, "big") for part in decode_dss_signature(der))
        if self.algorithm == "EdDSA":
            return self.private.sign(message)
        if self.algorithm == "RS256":
            return self.private.sign(message, padding.PKCS1v15(), hashes.SHA256())
        return self.sign_pss(hashlib.sha256(message).digest())

    def sign_pss(self, digest):
        """RSASSA-PSS with a fixed salt (RFC 8017 section 9.1.1). The library always draws one."""
        salt, length = bytes(32), 256
        code = hashlib.sha256(bytes(8) + digest + salt).digest()
        block = bytes(length - 66) + b"\x01" + salt
        mask = b"".join(hashlib.sha256(code + i.to_bytes(4, "big")).digest() for i in range(length // 32))
        masked = bytearray(a ^ b for a, b in zip(block, mask))
        masked[0] &= 0x7F
        return pow(int.from_bytes(masked + code + b"\xbc", "big"), self.d, self.n).to_bytes(length, "big")


def sign(key, header, payload, algorithm=None):
    """`payload` is an object, or the text of one. Members of the header that are None are left out."""
    header = {"alg": algorithm or key.algorithm, "kid": key.kid} | header
    header = compact({name: None if value is NULL else value for name, value in header.items() if value is not None})
    payload = payload if isinstance(payload, str) else compact(payload)
    signed = f"{base64url(header.encode())}.{base64url(payload.encode())}"
    return f"{signed}.{base64url(key.sign(signed.encode()))}"


def respelled(text):
    """Texts that a lenient decoder reads as this JWS. They would get past a list of used or blocked texts."""
    # The last character of 64 bytes has four spare bits.
    return {
        "padding": f"{text}==",
        "spare bits that are set": text[:-1] + chr(ord(text[-1]) + 1),
        "a space in its signature": f"{text[:-4]} {text[-4:]}",
    }


def with_header_of(length, make):
    """Returns the JWS whose encoded header has this length. `make` signs with further members of the header."""
    shortest = len(make({"filler": ""}).partition(".")[0])
    text = make({"filler": "x" * (length * 3 // 4 - shortest * 3 // 4)})
    assert text.index(".") == length
    return text


REGION, LISTS, STRANGER, CLIENT = (Key("ES256", seed) for seed in range(4))
FAILOVER = Key("ES256", 4)
EDWARDS, PSS, PKCS1 = Key("EdDSA", 7), Key("PS256"), Key("RS256")
CERTIFICATE = b"a certificate in DER"


def claims(**changes):
    """The claims of an access token. A change to None leaves a claim out."""
    made = {
        "iss": EU,
        "sub": "Zx3nq0",
        "aud": ORDERS,
        "client_id": "orders-app",
        "iat": NOW - 10,
        "exp": NOW + 290,
        "jti": "kY9vXw",
        "scope": "orders:read orders:write",
        "roles": ["editor"],
        "status": {"status_list": {"idx": 7, "uri": EU + LIST}},
    } | changes
    return {name: value for name, value in made.items() if value is not None}


def token(key=REGION, header=None, algorithm=None, **changes):
    return sign(key, {"typ": "at+jwt"} | (header or {}), claims(**changes), algorithm)


def status(index, uri=EU + LIST):
    return {"status_list": {"idx": index, "uri": uri}}


def packed(marked=(), bits=1, size=LIST_SIZE):
    array = bytearray(size * bits // 8)
    for index, value in marked:
        array[index * bits // 8] |= value << index * bits % 8
    return base64url(zlib.compress(array, 9))


def status_list(marked=((9, 1),), key=LISTS, typ="statuslist+jwt", bits=1, lst=None, **changes):
    made = {
        "iss": EU,
        "sub": EU + LIST,
        "iat": NOW - 5,
        "exp": NOW + 295,
        "ttl": 60,
        "as_of": NOW - 6,
        "status_list": {"bits": bits, "lst": lst or packed(marked, bits)},
    } | changes
    made = {name: value for name, value in made.items() if value is not None}
    return {"uri": EU + LIST, "text": sign(key, {"typ": typ}, made)}


def proof(text, key=CLIENT, header=None, algorithm=None, payload=None, **changes):
    made = {
        "htm": "GET",
        "htu": f"https://api.eu.example{PATH}",
        "ath": base64url(hashlib.sha256(text.encode()).digest()),
        "iat": NOW,
        "jti": "p1",
    } | changes
    made = {name: value for name, value in made.items() if value is not None}
    header = {"typ": "dpop+jwt", "kid": None, "jwk": key.jwk} | (header or {})
    return sign(key, header, payload or made, algorithm)


REGION_KEYS = [key.published() for key in (REGION, LISTS, EDWARDS, PSS)]
KEYS = {
    "region": REGION_KEYS,
    "with a failover key": [*REGION_KEYS, FAILOVER.published()],
    "with RS256": [REGION.published(), LISTS.published(), PKCS1.published()],
    "without the first key": REGION_KEYS[1:],
    "with an unreadable key": [
        {"kty": "EC", "crv": "P-256", "kid": "x", "alg": "ES256"},
        {"kid": []},
        {},
        7,
        *REGION_KEYS,
    ],
    "for encryption": [REGION.published() | {"use": "enc"}, LISTS.published()],
    "without an algorithm": [REGION.jwk | {"kid": REGION.kid}, LISTS.published()],
    "none": [],
    "of tokens": [REGION.published(), EDWARDS.published()],
    "of lists": [LISTS.published()],
    "of lists, with an unreadable key": [{"kid": []}, 7, LISTS.published()],
    "of lists, after a rotation": [STRANGER.published()],
    "of lists, with another key under the same id": [STRANGER.published() | {"kid": LISTS.kid}],
    "of lists, under the id of a token key": [LISTS.published() | {"kid": REGION.kid}],
}

STATUS_LISTS = {
    "list": status_list(),
    "all valid": status_list(marked=()),
    "two bits": status_list(marked=((7, 2), (8, 1)), bits=2),
    "eight bits": status_list(marked=((7, 255),), bits=8, lst=packed(((7, 255),), 8, 64)),
    "three bits": status_list(bits=3, lst=packed()),
    "short": status_list(lst=packed(size=8)),
    "expires": status_list(exp=NOW + 30),
    "without as_of": status_list(as_of=None),
    "as_of of long ago": status_list(as_of=NOW - 1000),
    "ttl of ten minutes": status_list(ttl=600, exp=NOW + 3000),
    "an hour later": status_list(iat=NOW + 3600, exp=NOW + 3900, as_of=NOW + 3599),
    "for two days": status_list(ttl=172_800, exp=NOW + 864_000),
    "renewed often, for two days": status_list(exp=NOW + 172_800),
    "without as_of, and with another mark": status_list(marked=((8, 1),), as_of=None),
    "with `bits` that are no number": status_list(bits=True),
    "of another address": status_list(sub=f"{EU}/statuslists/00000000000000ac"),
    "of another issuer": status_list(iss=US),
    "of another type": status_list(typ="at+jwt"),
    "expired": status_list(exp=NOW),
    "of an unknown key": status_list(key=STRANGER),
    "bomb": status_list(lst=packed(size=16 * LIST_SIZE)),
    "cut": status_list(lst=packed()[:-8]),
    "garbled": status_list(lst=base64url(bytes(8))),
    "without a ttl": status_list(ttl=None),
    "with more behind": status_list(lst=base64url(zlib.compress(bytes(8)) + b"\0")),
    "forged": status_list(),
    "of a token key": status_list(marked=(), key=REGION),
}
forged = STATUS_LISTS["forged"]
forged["text"] = forged["text"][: forged["text"].rindex(".")] + "." + base64url(bytes(64))

CASES = []
KNOWN = ({"keys": "region"}, {"list": "list"})
ACCESS = {"subject": "Zx3nq0", "client": "orders-app", "scopes": ["orders:read", "orders:write"], "roles": ["editor"]}
# The answers that are not a 401 with `invalid_token`.
STATUSES = {"valid": 200, "scope": 403, "unknown": 503, "unavailable": 503}
PLAIN = ("missing", "valid", "unknown", "unavailable")


def case(name, *steps, known=KNOWN, **config):
    CASES.append({"name": name} | ({"config": config} if config else {}) | {"steps": [*known, *steps]})


def with_documents(expect):
    """`due` is always a list."""
    return expect | ({"due": [expect["due"]]} if isinstance(expect.get("due"), str) else {})


def ask(answer, text=None, scheme="Bearer", method="GET", path=PATH, needs=(), at=None, said=None, **more):
    """A request and its answer. `said` is the end of the challenge, if it is not the usual one."""
    request = {"method": method, "path": path}
    if text is not None:
        request["authorization"] = f"{scheme} {text}"
    request |= {name: more.pop(name) for name in ("authorization", "proof", "certificate", "host") if name in more}
    more = with_documents(more)
    expect = {"answer": answer, "status": STATUSES.get(answer, 401)} | more
    if expect["status"] == 503:
        expect["headers"] = {"Retry-After": "5"}
    elif answer != "valid":
        expect["headers"] = {"WWW-Authenticate": said or "Bearer"}
    if answer == "valid":
        expect = {"answer": answer} | ACCESS | more
    step = {"request": request, "expect": expect}
    return step | ({"scopes": list(needs)} if needs else {}) | ({"at": at} if at else {})


def invalid(description, scheme="Bearer"):
    algorithms = f', algs="{ALGORITHMS}"' if scheme == "DPoP" else ""
    return f'{scheme} error="invalid_token", error_description="{description}"{algorithms}'


def unproved(description):
    return f'DPoP error="invalid_dpop_proof", error_description="{description}", algs="{ALGORITHMS}"'


MALFORMED = invalid("the token is malformed")
WRONG_TYPE = invalid("the token is of another type")
KEY_UNKNOWN = invalid("the issuer does not publish the token's key")
SIGNATURE = invalid("the signature is invalid")
ISSUER = invalid("the token is from another issuer")
AUDIENCE = invalid("the token is for another service")
EXPIRED = invalid("the token has expired")
EARLY = invalid("the token is not valid yet: compare the clocks")
BINDING = "the token's `cnf` does not fit the request"
REVOKED = invalid("the token is revoked")
STALE = "the token's status can no longer be checked: get a new token"
SCOPE = 'Bearer error="insufficient_scope", error_description="the token lacks a scope", scope="{}"'


def requests_and_texts():
    good = token()
    case("a valid token", ask("valid", good, needs=["orders:read"]))
    case("a token that was seen before", ask("valid", good), ask("valid", good))
    case("no token", ask("missing"))
    case("another scheme", ask("missing", "b3JkZXJzOnB3", scheme="Basic"))
    case("a scheme without a token", ask("missing", authorization="Bearer"))
    case("the scheme in lower case", ask("valid", good, scheme="bearer"))
    case("a scheme that JavaScript objects have as a member", ask("missing", good, scheme="constructor"))
    case("two tokens", ask("malformed", f"{good}, Bearer {good}", said=MALFORMED))
    opaque = invalid("an opaque token can only be verified by introspection")
    case("an opaque token", ask("opaque", "exq_" + base64url(bytes(32)), said=opaque))
    case("a text that is no JWS", ask("malformed", "undefined", said=MALFORMED))
    case("a JWS with two parts", ask("malformed", good.rpartition(".")[0], said=MALFORMED))
    case("a payload that is no JSON object", ask("malformed", sign(REGION, {"typ": "at+jwt"}, "[]"), said=MALFORMED))
    case("a token that is too long", ask("malformed", token(filler="x" * 12_300), said=MALFORMED))
    payload = compact(claims(exp="END"))
    for name, value in {"beyond every number": "1e999", "with 400 digits": "9" * 400}.items():
        text = sign(REGION, {"typ": "at+jwt"}, payload.replace('"END"', value))
        case(f"an end {name}", ask("malformed", text, said=MALFORMED))
    case("a subject that is not Unicode", ask("malformed", token(sub="\ud800"), said=MALFORMED))
    for header in "7", "null", '["alg","b64"]', '"alg b64"':
        text = f"{base64url(header.encode())}.{good.partition('.')[2]}"
        case(f"the header `{header}`", ask("malformed", text, said=MALFORMED))
    case("a critical extension", ask("malformed", token(header={"crit": ["exp"], "exp": 1}), said=MALFORMED))
    for name, text in respelled(good).items():
        case(f"a token with {name}", ask("valid", good), ask("malformed", text, said=MALFORMED))
    for name in "crit", "b64":
        case(f"`{name}` is null", ask("malformed", token(header={name: NULL}), said=MALFORMED))
    case("the longest header", ask("valid", with_header_of(HEADER_LENGTH_MAX, lambda more: token(header=more))))
    text = with_header_of(HEADER_LENGTH_MAX + 2, lambda more: token(header=more))
    case("a header that is too long", ask("malformed", text, said=MALFORMED))


def headers():
    case("the type with its prefix, in capital letters", ask("valid", token(header={"typ": "application/AT+JWT"})))
    case("a border grant", ask("wrong_type", token(header={"typ": "authorization-grant+jwt"}), said=WRONG_TYPE))
    case("no type", ask("wrong_type", token(header={"typ": None}), said=WRONG_TYPE))
    case("the type `JWT` where it is not configured", ask("wrong_type", token(header={"typ": "JWT"}), said=WRONG_TYPE))
    case("the type `JWT` where it is configured", ask("valid", token(header={"typ": "JWT"})), typ="JWT")
    case("the type `at+jwt` where `JWT` is configured", ask("wrong_type", token(), said=WRONG_TYPE), typ="JWT")
    for key in EDWARDS, PSS:
        case(f"a token with {key.algorithm}", ask("valid", token(key)))
    case("a token with RS256", ask("valid", token(PKCS1)), known=({"keys": "with RS256"}, {"list": "list"}))
    case("the header names another algorithm than the key", ask("signature", token(PKCS1), said=SIGNATURE))
    none = token(algorithm="none")
    case("the algorithm `none`", ask("signature", none.rpartition(".")[0] + ".AA", said=SIGNATURE))
    case("a symmetric algorithm", ask("signature", token(algorithm="HS256"), said=SIGNATURE))
    due = {"due": EU}
    case("no key id", ask("key_unknown", token(header={"kid": None}), said=KEY_UNKNOWN, **due))
    case("a key id that is not published", ask("key_unknown", token(STRANGER), said=KEY_UNKNOWN, **due))
    forged = token(STRANGER, header={"kid": REGION.kid})
    case("a forged signature", ask("signature", forged, said=SIGNATURE))
    head, _, signature = token().split(".")
    other = token(scope="orders:admin").split(".")[1]
    case("a changed payload", ask("signature", f"{head}.{other}.{signature}", said=SIGNATURE))
    case("no keys yet", ask("unavailable", token(), due=EU), known=())
    gone = {"keys": "without the first key"}
    text = token()
    case(
        "a key that is no longer published ends the tokens that were verified with it",
        ask("valid", text),
        gone,
        ask("key_unknown", text, said=KEY_UNKNOWN, **due),
    )
    case("a set without keys replaces nothing", {"keys": "none"}, ask("valid", text))
    case("a set with a key that cannot be read", {"keys": "with an unreadable key"}, ask("valid", text))
    for name in "for encryption", "without an algorithm":
        case(f"a key {name}", {"keys": name}, ask("key_unknown", text, said=KEY_UNKNOWN, **due))


def standard_claims():
    case("another issuer", ask("issuer", token(iss=US), said=ISSUER))
    case("the issuer with a slash at its end", ask("issuer", token(iss=f"{EU}/"), said=ISSUER))
    case("no issuer", ask("issuer", token(iss=None), said=ISSUER))
    case("another audience", ask("audience", token(aud="https://api.eu.example/invoices"), said=AUDIENCE))
    case("the audience in a list", ask("valid", token(aud=["https://api.eu.example", ORDERS])))
    case("a list without the audience", ask("audience", token(aud=["https://api.eu.example"]), said=AUDIENCE))
    text = token()
    case("the last second of a token", ask("valid", token(exp=NOW + 1)))
    case("the end of a token", ask("expired", token(exp=NOW), said=EXPIRED))
    case(
        "a token that ends after it was seen",
        ask("valid", text),
        ask("expired", text, said=EXPIRED, at=NOW + 290),
    )
    case("no end", ask("malformed", token(exp=None), said=MALFORMED))
    case("an end that is a text", ask("malformed", token(exp=str(NOW + 290)), said=MALFORMED))
    case("an issuer whose clock is a minute fast", ask("valid", token(iat=NOW + 60)))
    case("an issuer whose clock is faster", ask("not_yet_valid", token(iat=NOW + 61), said=EARLY))
    case("a token for later", ask("not_yet_valid", token(nbf=NOW + 61), said=EARLY))
    case("no subject", ask("malformed", token(sub=None), said=MALFORMED))
    case("the address of a stand-in as the issuer", ask("issuer", token(iss=f"{US}/for/eu-central"), said=ISSUER))


def scopes():
    both = ["orders:read", "orders:write"]
    case("two scopes that the token has", ask("valid", token(), needs=both))
    wanted = ["orders:read", "orders:delete"]
    case("one scope that the token lacks", ask("scope", token(), needs=wanted, said=SCOPE.format(" ".join(wanted))))
    case("a part of a scope", ask("scope", token(), needs=["orders"], said=SCOPE.format("orders")))
    for name, blank in {"empty": "", "blank": " "}.items():
        for scope in "", " ", "orders:read  orders:write":
            refused = ask("scope", token(scope=scope), needs=[blank], said=SCOPE.format(blank))
            case(f"a required scope that is {name}, and a token with `{scope}`", refused)
    for name, space in {"a tab": "\t", "a no-break space": "\u00a0"}.items():
        refused = ask("scope", token(scope=f"a{space}orders:read"), needs=both[:1], said=SCOPE.format(both[0]))
        case(f"{name} does not separate scopes", refused)
    case("a token without scopes", ask("valid", token(scope=None), scopes=[]))
    case("a scope that is not a text", ask("valid", token(scope=["orders:read"]), scopes=[]))
    case("roles that are not a list", ask("valid", token(roles="editor"), roles=[]))
    case("a role that is not a text", ask("valid", token(roles=["editor", 7]), roles=["editor"]))


def bindings():
    text = token(cnf={"jkt": CLIENT.kid})
    missing = unproved("the token needs one proof of its key")

    def wrong(member):
        return unproved(f"the proof is invalid: {member}")

    def bound(name, answer="valid", said=None, path=PATH, **changes):
        made = changes.pop("text", None) or proof(text, **changes)
        case(name, ask(answer, text, "DPoP", path=path, proof=made, said=said))

    bound("a proof of the token's key")
    case("a bound token as a bearer token", ask("proof_missing", text, proof=proof(text), said=missing))
    case("a bound token without a proof", ask("proof_missing", text, "DPoP", said=missing))
    used = unproved("the proof was used before")
    case(
        "a proof that is used again",
        ask("valid", text, "DPoP", proof=proof(text)),
        ask("valid", text, "DPoP", proof=proof(text, jti="p2")),
        ask("proof_replayed", text, "DPoP", proof=proof(text), said=used, at=NOW + 1),
    )
    bound("the proof of another key", "proof_invalid", wrong("`jwk`"), key=STRANGER)
    bound("a proof for another method", "proof_invalid", wrong("`htm`"), htm="POST")
    bound("a proof for another path", "proof_invalid", wrong("`htu`"), htu="https://api.eu.example/orders/8")
    bound("a proof for another host", "proof_invalid", wrong("`htu`"), htu=f"https://api.us.example{PATH}")
    bound("the address in another notation", htu=f"HTTPS://API.eu.example:443{PATH}?page=2#top")
    bound("the path in another notation", path="/orders/%C3%A9~1", htu="https://api.eu.example/orders/%c3%a9%7E1")
    for named, path in (
        ("/orders/7", "/orders%2F7"),
        ("/orders%2f7", "/orders/7"),
        ("/orders;all", "/orders%3Ball"),
        ("/orders:cancel", "/orders%3Acancel"),
        ("/orders%2F7", "/orders%252F7"),
        ("/orders%2F7", "/orders%%32F7"),
    ):
        other = {"path": path, "htu": f"https://api.eu.example{named}"}
        bound(f"a proof for `{named}` at `{path}`", "proof_invalid", wrong("`htu`"), **other)
    bound("an encoded delimiter in another case", path="/orders%2F7", htu="https://api.eu.example/orders%2f7")
    bound("a proof without an address", "proof_invalid", wrong("`htu`"), htu=None)
    bound("a proof for another token", "proof_invalid", wrong("`ath`"), ath=base64url(bytes(32)))
    bound("a proof without a token", "proof_invalid", wrong("`ath`"), ath=None)
    bound("a client whose clock is a minute slow", iat=NOW - 60)
    bound("a proof that is older", "proof_invalid", wrong("`iat`"), iat=NOW - 61)
    bound("a proof from the future", "proof_invalid", wrong("`iat`"), iat=NOW + 61)
    bound("a proof without a time", "proof_invalid", wrong("`iat`"), iat=None)
    unreadable = wrong("it is not a JWS with a public key")
    bound("a time that is not a number", "proof_invalid", unreadable, payload='{"iat":NaN}')
    members = compact(json.loads(base64.urlsafe_b64decode(proof(text, iat="IAT").split(".")[1] + "==")))
    for time in "1e999", "-1e999":
        bound(f"a proof of the time {time}", "proof_invalid", unreadable, payload=members.replace('"IAT"', time))
    bound("an id that is not Unicode", "proof_invalid", unreadable, jti="\ud800")
    bound("an address that is not Unicode", "proof_invalid", unreadable, htu="https://api.eu.example/\udfff")
    for path in (
        f"//admin{PATH}",
        f"/admin/..{PATH}",
        f"/admin/%2e%2e{PATH}",
        "/orders\\7",
        "//[",
        "//",
        f"{PATH}#/../../admin",
        "*",
    ):
        bound(f"the proof of another path than `{path}`", "proof_invalid", wrong("`htu`"), path=path)
    longer = {"path": ".evil.example/", "htu": "https://api.eu.example.evil.example/"}
    bound("a proof for a host that the path continues", "proof_invalid", wrong("`htu`"), **longer)
    bound("a proof with a user in its address", "proof_invalid", wrong("`htu`"), htu=f"https://a@api.eu.example{PATH}")
    bound("a proof for other bytes", "proof_invalid", wrong("`htu`"), path="/%FE", htu="https://api.eu.example/%FF")
    for host in f"api.eu.example{PATH}#", f"api.eu.example{PATH}?":
        refused = ask("proof_invalid", text, "DPoP", path="/admin", host=host, proof=proof(text), said=wrong("`htu`"))
        case(f"the host `{host}` does not choose the path", refused)
    for base_url in "orders", "https://[":
        refused = ask("proof_invalid", text, "DPoP", proof=proof(text, htu="x"), said=wrong("`htu`"))
        case(f"no proof fits a service at `{base_url}`", refused, base_url=base_url)
    bound("a proof without an id", "proof_invalid", wrong("`jti`"), jti="")
    bound("a proof with a long id", "proof_invalid", wrong("`jti`"), jti="x" * 513)
    bound("a proof of another type", "proof_invalid", wrong("`typ`"), header={"typ": "JWT"})
    made = proof(text)
    forged = made[: made.rindex(".")] + "." + base64url(bytes(64))
    bound("a forged proof", "proof_invalid", wrong("`signature`"), text=forged)
    bound("a proof with a symmetric algorithm", "proof_invalid", wrong("`signature`"), algorithm="HS256")
    private = {"jwk": CLIENT.jwk | {"d": number(1, 32)}}
    bound("a proof with a private key", "proof_invalid", unreadable, header=private)
    for name in "d", "p", "q", "dp", "dq", "qi", "oth", "k":
        private = {"jwk": CLIENT.jwk | {name: None}}
        bound(f"a proof whose key has a null `{name}`", "proof_invalid", unreadable, header=private)
    for name, other in respelled(made).items():
        bound(f"a proof with {name}", "proof_invalid", unreadable, text=other)
    for name in "crit", "b64":
        bound(f"a proof whose `{name}` is null", "proof_invalid", unreadable, header={name: NULL})
    longest = with_header_of(HEADER_LENGTH_MAX, lambda more: proof(text, header=more))
    bound("a proof with the longest header", text=longest)
    too_long = with_header_of(HEADER_LENGTH_MAX + 2, lambda more: proof(text, header=more))
    bound("a proof whose header is too long", "proof_invalid", unreadable, text=too_long)
    bound("a proof without a key", "proof_invalid", unreadable, header={"jwk": None})
    bound("two proofs", "proof_invalid", unreadable, text=f"{made}, {made}")
    edwards = token(cnf={"jkt": EDWARDS.kid})
    case("a proof with EdDSA", ask("valid", edwards, "DPoP", proof=proof(edwards, key=EDWARDS)))
    behind = proof(text, htu="https://shop.example/api/orders/7")
    case("a service behind a path", ask("valid", text, "DPoP", proof=behind), base_url="https://shop.example/api/")
    case("an unbound token with a proof", ask("valid", token(), proof=proof(token())))
    case("an unbound token as a bound one", ask("binding", token(), "DPoP", said=invalid(BINDING, "DPoP")))

    shown = base64.b64encode(CERTIFICATE).decode()
    text = token(cnf={"x5t#S256": base64url(hashlib.sha256(CERTIFICATE).digest())})
    other = invalid("the token is bound to another certificate")
    case("the token's certificate", ask("valid", text, certificate=shown))
    case("another certificate", ask("certificate", text, certificate=shown[4:], said=other))
    case("no certificate", ask("certificate", text, said=other))
    text = token(cnf={"x5t#S256": base64url(hashlib.sha256(b"").digest())})
    case("no certificate is not an empty one", ask("certificate", text, said=other))
    for name, cnf in {
        "two bindings": {"jkt": CLIENT.kid, "x5t#S256": "x"},
        "an unknown binding": {"kid": "x"},
        "an empty binding": {},
    }.items():
        case(name, ask("binding", token(cnf=cnf), said=invalid(BINDING)))


def used_proofs():
    old = unproved("the proof is invalid: `iat`")

    def use(answer, key, jti, iat=NOW):
        text = token(cnf={"jkt": key.kid})
        return ask(answer, text, "DPoP", proof=proof(text, key=key, jti=jti, iat=iat), said=old)

    def others(key, iat=NOW):
        return [use("valid", key, f"other {number}", iat + number) for number in range(3)]

    for name, iat in {"now": NOW, "the past": NOW - 60, "the future": NOW + 59}.items():
        first, again = use("valid", CLIENT, "p1", iat), use("proof_invalid", CLIENT, "p1", iat)
        newer = use("valid", CLIENT, "p2", iat + 1)
        case(f"a proof of {name} is pushed out", first, *others(STRANGER), again, newer, proofs_kept=2)
    case(
        "a proof is pushed out before an older one of its key",
        use("valid", CLIENT, "p1", NOW + 9),
        *others(CLIENT, NOW - 9)[:2],
        use("valid", STRANGER, "p2"),
        use("proof_invalid", CLIENT, "p1", NOW + 9),
        proofs_kept=2,
    )
    case(
        "proofs from the future do not lock out other keys",
        *others(STRANGER, NOW + 58),
        use("valid", CLIENT, "p1"),
        use("valid", CLIENT, "p2"),
        proofs_kept=2,
    )
    case(
        "the key of a proof is pushed out too",
        use("valid", CLIENT, "p1"),
        *[use("valid", Key("ES256", seed), "p1", NOW + 1) for seed in (10, 11)],
        use("proof_invalid", CLIENT, "p1"),
        use("valid", CLIENT, "p2", NOW + 1),
        proofs_kept=1,
    )


def statuses():
    case("a revoked token", ask("revoked", token(status=status(9)), said=REVOKED))
    case("a neighbour of a revoked token", ask("valid", token(status=status(8))))
    for text in "null", "{}", "7", '""', "[]", "false", '{"status_list":null}', '{"other":{"idx":7}}':
        made = sign(REGION, {"typ": "at+jwt"}, compact(claims(status="STATUS")).replace('"STATUS"', text))
        case(f"the status `{text}`", ask("malformed", made, said=MALFORMED))
    for name, uri in {
        "a list at another host": f"{US}{LIST}",
        "a list at a host that begins like the issuer": f"{EU}.evil.example{LIST}",
        "a list at another path": f"{EU}/jwks",
        "a list above its folder": f"{EU}/statuslists/../statuslists/00ab",
    }.items():
        case(name, ask("malformed", token(status=status(7, uri)), said=MALFORMED))
    case("an index beyond every list", ask("malformed", token(status=status(LIST_SIZE)), said=MALFORMED))
    case("a negative index", ask("malformed", token(status=status(-1)), said=MALFORMED))
    text = sign(REGION, {"typ": "at+jwt"}, compact(claims()).replace('"idx":7', '"idx":7e0'))
    case("the index 7e0", ask("malformed", text, said=MALFORMED))
    case("a fraction in another claim", ask("valid", token(position={"idx": 7.0, "note": '"idx":7.0'})))
    for index in 7.0, 7.5, True, "7":
        case(f"the index {json.dumps(index)}", ask("malformed", token(status=status(index)), said=MALFORMED))
    keys = {"keys": "region"}

    def listed(name, text, *steps, **config):
        case(name, {"list": text}, *steps, known=(keys,), **config)

    away = ask("unavailable", token(), due=EU + LIST)
    case("no list yet", away, known=(keys,))
    for name in (
        "of another address",
        "of another issuer",
        "of another type",
        "expired",
        "of an unknown key",
        "forged",
        "bomb",
        "cut",
        "garbled",
        "with more behind",
        "without a ttl",
        "three bits",
        "with `bits` that are no number",
    ):
        listed(f"a list that is not acceptable: {name}", name, away)
    listed("a token beyond the end of its list", "short", ask("malformed", token(status=status(9)), said=MALFORMED))
    listed("a list with two bits for a status", "two bits", ask("revoked", token(), said=REVOKED))
    listed("another status of that list", "two bits", ask("valid", token(status=status(6))))
    listed("a list with eight bits for a status", "eight bits", ask("revoked", token(), said=REVOKED))
    listed("a list that should be renewed", "list", ask("valid", token(), due=EU + LIST, at=NOW + 60))
    listed(
        "a list that ends",
        "expires",
        ask("valid", token(), at=NOW + 29),
        ask("unavailable", token(), due=EU + LIST, at=NOW + 30),
    )


def ages():
    keys = {"keys": "region"}

    def listed(name, text, *steps, **config):
        case(name, {"list": text}, *steps, known=(keys,), **config)

    long = token(exp=NOW + 3_000)
    since = {"since": NOW - 6}
    due = {"due": EU + LIST}
    listed("the last second of a known status", "list", ask("valid", long, at=NOW + 144, due=[EU + LIST, EU]))
    listed("a status that is too old", "list", ask("unknown", long, at=NOW + 145, **since, **due))
    listed("less staleness is allowed", "list", ask("unknown", long, at=NOW + 15, **since, **due), max_staleness=20)
    listed("as much staleness as is allowed", "list", ask("valid", long, at=NOW + 14), max_staleness=20)
    listed("the region is cut off", "as_of of long ago", ask("unknown", long, since=NOW - 1000))
    listed(
        "the region is cut off, but the token is revoked",
        "as_of of long ago",
        ask("revoked", token(status=status(9)), said=REVOKED),
    )
    listed(
        "a region whose lists are used for longer",
        "ttl of ten minutes",
        {"keys": "region", "at": NOW + 1200},
        ask("valid", long, at=NOW + 1224, **due),
        ask("unknown", long, at=NOW + 1225, **since, **due),
    )
    listed("the region does not know the other regions", "without as_of", ask("unknown", long))
    hours = token(exp=NOW + 7200)
    listed(
        "the region is away for an hour, and returns",
        "list",
        ask("valid", hours),
        ask("unavailable", hours, at=NOW + 3600, due=EU),
        {"keys": "region", "at": NOW + 3600},
        ask("unavailable", hours, at=NOW + 3600, **due),
        {"list": "an hour later", "at": NOW + 3600},
        ask("valid", hours, at=NOW + 3601),
        accept_unknown=True,
    )
    listed(
        "the service accepts what is unknown",
        "as_of of long ago",
        ask("valid", long, since=NOW - 1000),
        accept_unknown=True,
    )
    listed(
        "it does not accept what is revoked",
        "as_of of long ago",
        ask("revoked", token(status=status(9)), said=REVOKED),
        accept_unknown=True,
    )


def key_ages():
    long, known = token(exp=NOW + 172_800), ({"keys": "region"}, {"list": "for two days"})
    case(
        "keys are renewed after two minutes, and used for five",
        ask("valid", long, at=NOW + 119),
        ask("valid", long, at=NOW + 120, due=EU),
        ask("valid", long, at=NOW + 299, due=EU),
        ask("unavailable", long, at=NOW + 300, due=EU),
        {"keys": "region", "at": NOW + 300},
        ask("valid", long, at=NOW + 300),
        known=known,
    )
    # A thief signs new tokens with a revoked key, at his own pace. Lists are fetched whenever they are due.
    for gap in 20, 65, 299, 86_400:
        steps, listed, at = [], NOW, NOW + gap
        while at < NOW + 300:
            due = [EU + LIST] * (at >= listed + 60) + [EU] * (at >= NOW + 120)
            steps.append(ask("valid", token(iat=at, exp=at + 9), at=at, **({"due": due} if due else {})))
            if EU + LIST in due:
                steps.append({"list": "renewed often, for two days", "at": (listed := at)})
            at += gap
        forged = token(iat=at, exp=at + 9)
        case(
            f"a revoked key ends after five minutes, with a request every {gap} s",
            *steps,
            ask("unavailable", forged, at=at, due=EU),
            {"keys": "without the first key", "at": at},
            ask("key_unknown", forged, at=at, due=EU, said=KEY_UNKNOWN),
            known=({"keys": "region"}, {"list": "renewed often, for two days"}),
            max_staleness=172_800,
        )
    late = ask("unavailable", long, at=NOW + 300, due=EU)
    case("keys end also for a service that accepts what is unknown", late, known=known, accept_unknown=True)
    case("a set without keys renews nothing", {"keys": "none", "at": NOW + 299}, late, known=known)
    case("the feed does not renew keys", event("as_of", at=NOW + 300, as_of=NOW + 300), late, known=known)
    unknown = ask("unavailable", token(STRANGER), at=NOW + 300, due=EU)
    case("keys that are too old do not tell that a key is not published", unknown, known=known)
    future = {"keys": "region", "at": NOW + 3600}
    case("keys end when the clock is set back", future, ask("unavailable", long, due=EU), known=known)


def restarts():
    text, due = token(), {"due": EU + LIST}
    for name, since in {"without as_of": {}, "as_of of long ago": {"since": NOW - 1000}}.items():
        case(
            f"a list that is of no use is fetched again after a second: {name}",
            ask("unknown", text, **since),
            ask("unknown", text, at=NOW + 1, **since, **due),
            {"list": "list", "at": NOW + 1},
            ask("valid", text, at=NOW + 2),
            known=({"keys": "region"}, {"list": name}),
        )
    undated = {"list": "without as_of, and with another mark"}
    for name, first in {"": (), ", after a reset": (event("reset"),)}.items():
        case(
            f"a list without `as_of` adds to the one before it{name}",
            *first,
            undated,
            undated,
            ask("valid", text),
            ask("revoked", token(status=status(8)), said=REVOKED),
            ask("revoked", token(status=status(9)), said=REVOKED),
            ask("valid", text, at=NOW + 1, **due),
            ask("unknown", text, at=NOW + 145, since=NOW - 6, **due),
        )


def event(name, at=NOW, **data):
    return {"event": name, "data": data, "at": at}


def unlisted(iat=NOW, **changes):
    """The changes that give a token the claims of a stand-in's. It lives longer, as a dishonest stand-in's could."""
    private = {"exq_home": "eu-central", "exq_status": status(9)}
    return {"status": None, "iat": iat, "exp": NOW + 3000} | private | changes


def tokens_without_status():
    keys = {"keys": "with a failover key"}
    text, stale = token(FAILOVER, **unlisted()), invalid(STALE)

    def served(name, *steps, **config):
        case(f"no status: {name}", *steps, known=(keys,), **config)

    def refused(made=text, **more):
        return ask("stale", made, said=stale, **more)

    served("no list is needed", ask("valid", text))
    served("`exq_status` is ignored", {"list": "list"}, event("revoked", list=EU + LIST, index=9), ask("valid", text))
    served("it is checked at its `iat`", ask("valid", text, at=NOW + 150, due=EU), refused(at=NOW + 151))
    served("less staleness is allowed", ask("valid", text, at=NOW + 20), refused(at=NOW + 21), max_staleness=20)
    served("more staleness is allowed", ask("valid", text, at=NOW + 200, due=EU), max_staleness=200)
    served("the `ttl` of a list does not count", {"list": "ttl of ten minutes"}, refused(at=NOW + 151))
    served("the feed does not prolong it", event("as_of", at=NOW + 151, as_of=NOW + 151), refused(at=NOW + 151))
    served("`nbf` does not prolong it", refused(token(FAILOVER, **unlisted(NOW - 151, nbf=NOW))))
    served("its end comes first", ask("expired", token(FAILOVER, **unlisted(NOW - 151, exp=NOW)), said=EXPIRED))
    served("no `iat`", ask("malformed", token(FAILOVER, **unlisted(None)), said=MALFORMED))
    served("an `iat` with a fraction", ask("valid", token(FAILOVER, **unlisted(NOW - 0.5))))
    ahead = token(FAILOVER, **unlisted(NOW + 60))
    served("a clock that is a minute fast", ask("valid", ahead), refused(ahead, at=NOW + 211))
    served("a clock that is faster", ask("not_yet_valid", token(FAILOVER, **unlisted(NOW + 61)), said=EARLY))
    bound = token(FAILOVER, **unlisted(NOW - 151, cnf={"jkt": CLIENT.kid}))
    served("a bound token", ask("stale", bound, "DPoP", proof=proof(bound), said=invalid(STALE, "DPoP")))
    served(
        "the service accepts what is unknown",
        ask("valid", text),
        ask("valid", text, at=NOW + 151, since=NOW, due=EU),
        accept_unknown=True,
    )
    late = token(FAILOVER, **unlisted(NOW + 299))
    served(
        "the failover key ends five minutes after its last fetch",
        ask("valid", late, at=NOW + 299, due=EU),
        ask("unavailable", late, at=NOW + 300, due=EU),
        {"keys": "region", "at": NOW + 300},
        ask("key_unknown", late, at=NOW + 300, due=EU, said=KEY_UNKNOWN),
    )
    case("a failover key is learned", ask("key_unknown", text, due=EU, said=KEY_UNKNOWN), keys, ask("valid", text))


def lists_that_are_gone():
    """Tokens of the home region that would get 503. Clients replace a token only after 401."""
    long, late, due = token(exp=NOW + 3000), NOW + 145, {"due": EU + LIST}
    keys = {"keys": "region"}

    def gone(at=NOW, uri=EU + LIST):
        return {"gone": uri, "at": at}

    def stale(at=None):
        return ask("stale", long, at=at, said=invalid(STALE), **due)

    def away(at=None):
        return ask("unavailable", long, at=at, **due)

    def lost(name, *steps, known=(keys,), **config):
        case(f"410: {name}", *steps, known=known, **config)

    lost("a list that was never fetched", away(), gone(), stale())
    lost("a list that has expired", {"list": "expires"}, gone(NOW + 30), stale(NOW + 30))
    unknown = ask("unknown", long, at=late, since=NOW - 6, **due)
    lost("a list that is too old", unknown, gone(late), stale(late), known=KNOWN)
    lost("a list without `as_of`", {"list": "without as_of"}, gone(), stale())
    revoked = ask("revoked", token(status=status(9)), at=late, said=REVOKED)
    lost("a revoked token stays revoked", gone(late), revoked, known=KNOWN)
    lost(
        "a list that is recent enough is used, and requested every five seconds",
        gone(NOW + 60),
        ask("valid", long, at=NOW + 64),
        ask("valid", long, at=NOW + 65, **due),
        known=KNOWN,
    )
    lost("the answer counts for five seconds", gone(), stale(NOW + 4), away(NOW + 5))
    lost("the clock is set back", gone(NOW + 1), away())
    lost("another list", gone(uri=f"{EU}/statuslists/00000000000000ac"), away())
    lost("the region returns", gone(), stale(), {"list": "list"}, ask("valid", long))
    lost("it returns cut off", gone(), {"list": "as_of of long ago"}, ask("unknown", long, since=NOW - 1000))
    lost("a list that is not acceptable is no return", gone(), {"list": "forged"}, stale())
    lost("keys that are too old", gone(NOW + 300), ask("unavailable", long, at=NOW + 300, due=EU))
    accepted = ask("valid", long, at=late, since=NOW - 6, due=EU)
    lost("what is unknown stays accepted", unknown, gone(late), accepted, known=KNOWN, accept_unknown=True)
    lost("a token without a list is never accepted", gone(), stale(), accept_unknown=True)


def feed():
    text = token()
    revoked = event("revoked", list=EU + LIST, index=7)
    case("the feed reports the token", revoked, ask("revoked", text, said=REVOKED))
    case("the feed reports a token that was seen", ask("valid", text), revoked, ask("revoked", text, said=REVOKED))
    case("the feed reports another token", event("revoked", list=EU + LIST, index=8), ask("valid", text))
    case("the feed reports a token of another issuer", event("revoked", list=US + LIST, index=7), ask("valid", text))
    for index in 7.5, "7":
        odd = event("revoked", list=EU + LIST, index=index)
        case(f"the feed reports the index {json.dumps(index)}", odd, ask("valid", text))
    case("the feed sends a time that is a text", event("as_of", as_of="now"), ask("valid", text))
    case("the feed sends an event that is not known", event("renamed", list=EU + LIST, index=7), ask("valid", text))
    case(
        "the feed reports a token before the list is there",
        revoked,
        ask("revoked", text, said=REVOKED),
        known=({"keys": "region"},),
    )
    away = ask("unavailable", text, due=EU + LIST)
    case("a reset forgets the lists", event("reset"), away)
    again = {"list": "all valid"}
    case("a reset forgets the events", revoked, event("reset"), again, ask("valid", text))
    case("a new list does not forget the events", revoked, again, ask("revoked", text, said=REVOKED))
    later = event("as_of", at=NOW + 200, as_of=NOW + 199)
    long = token(exp=NOW + 3_000)
    case("the feed knows more than the list", later, ask("valid", long, at=NOW + 201, due=[EU + LIST, EU]))
    case(
        "the feed is interrupted",
        later,
        ask("unknown", long, at=NOW + 220, since=NOW + 199, due=EU + LIST),
        max_staleness=20,
    )
    case(
        "the age of the feed does not survive a reset",
        later,
        event("reset"),
        again,
        ask("unknown", long, at=NOW + 220, since=NOW - 6, due=EU + LIST),
    )


def other_libraries():
    """The status alone, for services that verify tokens with another library."""

    def state(answer, at=None, **more):
        made = claims(**more.pop("changes", {}))
        step = {"claims": made, "expect": {"answer": answer} | with_documents(more)}
        return step | ({"at": at} if at else {})

    case("the status of claims", state("valid"), state("revoked", changes={"status": status(9)}))
    case("the status of claims, later", state("unknown", at=NOW + 145, since=NOW - 6, due=[EU + LIST, EU]))
    late = state("unavailable", at=NOW + 300, due=EU)
    case("the status of claims, with keys that are too old", {"list": "ttl of ten minutes"}, late)
    case("the status of claims, without a list", state("unavailable", due=EU + LIST), known=({"keys": "region"},))
    case("the status of claims of another issuer", state("issuer", changes={"iss": US}))
    gone = {"gone": EU + LIST, "at": NOW + 145}
    case("the status of claims, after 410", gone, state("stale", at=NOW + 145, due=EU + LIST))
    case("claims with a malformed status", state("malformed", changes={"status": {}}))
    case(
        "claims without a status",
        state("valid", changes=unlisted(NOW - 150)),
        state("stale", changes=unlisted(NOW - 151)),
        state("valid", changes=unlisted(NOW + 60)),
        state("not_yet_valid", changes=unlisted(NOW + 61)),
        state("malformed", changes=unlisted(None)),
    )
    old = state("unknown", since=NOW - 151, changes=unlisted(NOW - 151))
    case("claims without a status, if the service accepts what is unknown", old, accept_unknown=True)


def key_sets():
    """The keys of status lists have a set of their own."""
    text, listed = token(), {"list": "list"}
    separate = {"keys": "of tokens", "list_keys": "of lists"}
    valid, away = ask("valid", text), ask("unavailable", text, due=EU + LIST)
    revoked = ask("revoked", token(status=status(9)), said=REVOKED)

    def separated(name, *steps, **config):
        case(f"separate sets: {name}", *steps, known=(separate,), **config)

    def unknown(key):
        return ask("key_unknown", token(key), said=KEY_UNKNOWN, due=EU)

    separated("each verifies what it is for", listed, valid, revoked)
    separated("a token of a list key", listed, unknown(LISTS))
    separated("a list of a token key", {"list": "of a token key"}, away)
    separated("a list of a token key undoes no revocation", listed, {"list": "of a token key"}, revoked)
    separated("a key that cannot be read", separate | {"list_keys": "of lists, with an unreadable key"}, listed, valid)
    rotated = separate | {"list_keys": "of lists, after a rotation"}
    separated("a list key is replaced", rotated, listed, away, {"list": "of an unknown key"}, valid)
    same_id = separate | {"list_keys": "of lists, under the id of a token key"}
    forged = ask("signature", token(LISTS, header={"kid": REGION.kid}), said=SIGNATURE)
    separated("both have a key with one id", same_id, {"list": "of a token key"}, away, forged)
    # A dishonest stand-in can answer with a key for lists and a list of its own, which would hide later revocations.
    theirs = rotated, {"list": "of an unknown key"}, valid
    separated("a list ends with its key", *theirs, separate, away, listed, revoked)
    undated = {"list": "without as_of"}, ask("unknown", text)
    separated("an earlier list ends with its key too", *theirs, separate, *undated)
    other_key = separate | {"list_keys": "of lists, with another key under the same id"}
    separated("a list ends if its key's id names another key", listed, valid, other_key, away)
    separated("a list outlasts a renewal of the keys", listed, separate, valid)
    no_list_keys = {"keys": "without the first key", "list_keys": "none"}
    separated("an empty set for lists replaces neither", no_list_keys, listed, valid, unknown(LISTS))
    separated("an empty set for tokens replaces neither", rotated | {"keys": "none"}, listed, valid)
    long = token(exp=NOW + 172_800)
    separated(
        "both have one age",
        {"list": "for two days"},
        separate | {"list_keys": "none", "at": NOW + 299},
        ask("unavailable", long, at=NOW + 300, due=EU),
        separate | {"at": NOW + 300},
        ask("valid", long, at=NOW + 300),
    )
    separated("both addresses have the same set", {"keys": "region"}, {"list": "of a token key"}, valid)
    separated("a key for lists ends with a renewal without it", {"keys": "of tokens"}, listed, away)
    both = {"keys": "region", "list_keys": "of lists"}
    case("the first set still has the list keys", {"list": "of a token key"}, away, listed, valid, known=(both,))
    case("a region separates its sets", ask("valid", token(LISTS)), separate, unknown(LISTS), valid)


def main(path):
    for write in (
        requests_and_texts,
        headers,
        standard_claims,
        scopes,
        bindings,
        used_proofs,
        statuses,
        ages,
        key_ages,
        restarts,
        tokens_without_status,
        lists_that_are_gone,
        feed,
        other_libraries,
        key_sets,
    ):
        write()
    names = [case["name"] for case in CASES]
    assert len(set(names)) == len(names), "two cases have the same name"
    written = {
        "now": NOW,
        "config": {"issuer": EU, "audience": ORDERS},
        "keys": {name: {"keys": keys} for name, keys in KEYS.items()},
        "lists": STATUS_LISTS,
        "cases": CASES,
    }
    pathlib.Path(path).write_text(json.dumps(written, indent=1) + "\n")


if __name__ == "__main__":
    main(sys.argv[1] if len(sys.argv) > 1 else pathlib.Path(__file__).with_name("verify.json"))
