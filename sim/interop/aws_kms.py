"""The trials of node/docs/operate/aws-kms.md."""

import collections
import hashlib
import json
import os
import re
import shutil
import threading

from cryptography.hazmat.primitives import hashes, serialization
from cryptography.hazmat.primitives.asymmetric import padding
from joserfc.jwk import ECKey, OKPKey, RSAKey

from aws_account import FROM_FILE, USER, Account, published, verified_key
from aws_front import HOSTS, PRIVATE_HOST, REGION, Refusal
from guide import Guide
from process import answers, require, run, spawn, wait_for
from region import ISSUER, decoded, is_ready

KEY_TYPES = {"ECC_NIST_EDWARDS25519": OKPKey, "ECC_NIST_P256": ECKey, "RSA_2048": RSAKey}
# More than one page of a listing has.
OTHER_ALIASES = 120
# Enough for ECDSA signatures of each usual length in DER.
TOKENS = 40
BACKUP = "eu-central.backup"
SHARES = ["--shares", "first.share", "second.share"]
FOREIGN_REGION = "us-east-1"


def refuse(action, status, code):
    """Returns an interference with which KMS refuses one action, or with `None` all."""

    def interfere(call):
        if call.service == "kms" and action in (None, call.action):
            raise Refusal(status, code, "This is a trial.")

    return interfere


def drop(_call):
    raise ConnectionError


class Kms(Account):
    """An emulator of KMS."""

    debian = [*Account.debian, "postgresql"]
    # For each algorithm that the emulator lacks: what the node must say, and why.
    lacks = {}

    def aliases(self):
        """Returns the ids of the present region's keys, by their aliases without the prefix."""
        prefix = f"alias/{self.policy.prefix}/"
        return {name.removeprefix(prefix): key for name, key in self.all_aliases().items() if name.startswith(prefix)}

    def describe(self, key):
        return self.kms.describe_key(KeyId=key)["KeyMetadata"]

    def kid(self, key):
        """Returns the thumbprint (RFC 7638) of the public key that the SDK reads."""
        public = self.kms.get_public_key(KeyId=key)["PublicKey"]
        return KEY_TYPES[self.describe(key)["KeySpec"]].import_key(public).thumbprint()

    def signing_keys(self):
        """Returns the ARNs of the present region's signing keys, by their `kid`."""
        keys = [key for alias, key in self.aliases().items() if alias.startswith("eu/")]
        return {self.kid(key): self.describe(key)["Arn"] for key in keys}

    def enabled_keys(self):
        """Returns the ids of the enabled keys that were made for the present region, with or without an alias."""
        pages = self.kms.get_paginator("list_keys").paginate()
        keys = [self.describe(key["KeyId"]) for page in pages for key in page["Keys"]]
        own = [key for key in keys if key.get("Description", "").startswith(f"alias/{self.policy.prefix}/")]
        return {key["KeyId"] for key in own if key["KeyState"] == "Enabled"}

    def require_signed_by_kms(self, region, algorithm, count):
        """Requires tokens that joserfc verifies, for each of which KMS has signed once."""
        start = len(self.front.calls)
        tokens = [region.token() for _ in range(count)]
        keys, signed = self.signing_keys(), self.front.since(start, "kms", "Sign")
        message_type = "RAW" if algorithm == "EdDSA" else "DIGEST"
        for token in tokens:
            message = token.rpartition(".")[0].encode()
            message = message if message_type == "RAW" else hashlib.sha256(message).digest()
            expected = {"KeyId": keys[verified_key(token, algorithm)], "Message": message, "MessageType": message_type}
            calls = [call for call in signed if expected.items() <= call.parameters.items()]
            require(len(calls) == 1, f"KMS has signed the token once, as {message_type}", len(calls))

    def guide(self, region):
        """Returns the page, with a shell in the directory of a region."""
        path = f"{self.program.parent}:{os.environ['PATH']}"
        return Guide("operate/aws-kms.md", region.directory, PATH=path, EXEQUATUR_OPERATOR="interop")

    def try_setup(self):
        """[The setup](../operate/aws-kms.md#set-it-up) among other keys: `init`, its ceremony record, and `keys doctor`."""
        other_key = self.kms.create_key(KeyUsage="ENCRYPT_DECRYPT")["KeyMetadata"]["KeyId"]
        for number in range(OTHER_ALIASES):
            self.kms.create_alias(AliasName=f"alias/another-program/{number}", TargetKeyId=other_key)
        os.environ.update(AWS_ACCESS_KEY_ID=USER.key, AWS_SECRET_ACCESS_KEY=USER.secret)
        region = self.prepare("eu-central")
        guide = self.guide(region)
        table = re.search(r"```toml\n\[keys]\n(.*?)```", guide.sections["Set it up"], re.DOTALL)[1]
        region.write(keys=table)
        said = "".join(guide.run(commands) for _, commands in guide.blocks("Set it up"))
        self.write(region.directory / "guide.log", said)
        (file,) = region.directory.glob("state/*.ceremony-*.json")
        text = file.read_bytes()
        require(hashlib.sha256(text).hexdigest() in said, "`init` prints the checksum of the record")
        record, keys = json.loads(text), self.signing_keys()
        require({key["kid"] for key in record["keys"]} == set(keys), "the record has the keys of KMS", record)
        require(record["witnesses"] == ["security-officer"], "the record names the witness", record)
        require(REGION in record["kept_in"], "the record names the AWS region", record)
        aliases = self.aliases()
        for key in map(self.describe, aliases.values()):
            require(key["Origin"] == "AWS_KMS" and not key.get("MultiRegion"), "a key cannot leave KMS", key)
        region.run("init")
        require(self.aliases() == aliases, "a second `init` makes no key")
        require(self.enabled_keys() == set(aliases.values()), "`keys doctor` leaves no key of its own enabled")
        require(self.describe(other_key)["Enabled"], "the key of another program stays")

    def try_es256(self):
        """ES256 tokens that joserfc verifies, and a restart."""
        region = self.begin("es256")
        self.require_signed_by_kms(region, "ES256", TOKENS)
        token, pseudonym, aliases = region.token(), region.pseudonym(), self.aliases()
        region.start()
        require(verified_key(region.token()) == verified_key(token), "the same key signs after a restart")
        require(region.is_active(token) and region.pseudonym() == pseudonym, "tokens and pseudonyms stay")
        require(self.aliases() == aliases, "a restart makes no key")

    def require_algorithm(self, algorithm):
        region = self.prepare(algorithm.lower(), f'{FROM_FILE}\n[keys.access_token]\nalgorithm = "{algorithm}"')
        if algorithm in self.lacks:
            cause, reason = self.lacks[algorithm]
            region.require_refusal("init", cause)
            require(self.enabled_keys() == set(self.aliases().values()), "the refused key does not stay enabled")
            return f"refused: {reason}"
        region.run("init")
        region.start()
        self.require_signed_by_kms(region, algorithm, 3)

    def try_rs256(self):
        """RS256 tokens."""
        return self.require_algorithm("RS256")

    def try_ps256(self):
        """PS256 tokens."""
        return self.require_algorithm("PS256")

    def try_eddsa(self):
        """EdDSA tokens."""
        return self.require_algorithm("EdDSA")

    def try_delegated(self):
        """`signing = "delegated"`: tokens without calls, also while KMS throttles."""
        region = self.begin("delegated", f'{FROM_FILE}\n[keys.access_token]\nsigning = "delegated"')
        keys = self.signing_keys()
        wait_for("a delegated key that signs", lambda: verified_key(region.token()) not in keys, pause=1)
        self.front.interfere = refuse("Sign", 400, "ThrottlingException")
        for _ in range(TOKENS):
            answer = region.ask()
            require(answer.ok and verified_key(answer.json()["access_token"]) not in keys, "it signs", answer.text)

    def try_rotation(self):
        """`keys rotate` of a signing key and of a secret."""
        region = self.begin("rotation")
        token, before = region.token(), self.signing_keys()
        region.run("keys", "rotate", "access_token")
        new = self.signing_keys().keys() - before.keys()
        require(len(new) == 1, "KMS has one more key", new)
        wait_for("the new key in the JWK set", lambda: new <= published().keys())
        sealed = len(self.calls("kms", "Encrypt"))
        region.run("keys", "rotate", "trailer")
        require(len(self.calls("kms", "Encrypt")) > sealed, "KMS seals the new secret")
        region.start()
        require("trailer2" in region.run("keys", "doctor"), "KMS opens the new secret")
        require(region.is_active(token) and region.is_active(region.token()), "earlier and later tokens are active")

    def require_ended(self, key):
        """Requires that a key was disabled first, and that KMS will delete it."""
        wait_for("the deletion of the key", lambda: self.describe(key)["KeyState"] == "PendingDeletion", pause=0.5)
        key_id = self.describe(key)["KeyId"]
        about = [call.action for call in self.calls("kms") if call.parameters.get("KeyId") in (key, key_id)]
        steps = [action for action in about if action in ("DisableKey", "ScheduleKeyDeletion")]
        require(steps[:1] == ["DisableKey"] and not self.describe(key)["Enabled"], "the key is disabled first", steps)
        wait_for("the end of its aliases", lambda: key_id not in self.aliases().values(), pause=0.5)

    def try_revocation(self):
        """`keys revoke`: the SDK finds the key disabled and pending deletion, and the next key signs."""
        region = self.begin("revocation")
        token = region.token()
        kid = verified_key(token)
        key = self.signing_keys()[kid]
        region.revoke_key(kid)
        require(kid not in published() and not region.is_active(token), "the key and its token have ended")
        require(verified_key(region.token()) != kid, "another key signs")
        self.require_ended(key)
        region.start()
        require(kid not in published() and verified_key(region.token()) != kid, "the key stays away after a restart")

    def try_machines(self):
        """Two machines on PostgreSQL: the same keys and pseudonyms, and a revocation."""
        version = max(os.listdir("/usr/lib/postgresql"), key=float)
        run("pg_createcluster", version, "region", "--port=5432", "--start", "--", "--auth=trust")
        tables = {"keys": self.keys("machines"), "store": "postgres://postgres@127.0.0.1/postgres"}
        first = self.machine("first", listen='peer = "127.0.0.1:8445"', **tables)
        first.run("init")
        first.start()
        aliases, token = self.aliases(), first.token(sub="the-same-user")
        listen = 'peer = "127.0.0.1:8446"\noperations = "127.0.0.1:9091"'
        second = self.machine("second", port=8443, listen=listen, **tables)
        second.run("init")
        second.process = spawn(second.directory, *second.command("run"))
        wait_for("the second machine", lambda: answers("http://127.0.0.1:9091/readyz") == 200, second.process)
        require(self.aliases() == aliases, "the second machine makes no key")

        def token_of_second():
            return second.ask(f"{ISSUER}:8443", sub="the-same-user").json().get("access_token")

        other = wait_for("a token of the second machine", token_of_second, pause=0.5)
        kid = verified_key(token)
        require(verified_key(other) == kid and first.is_active(other), "both machines sign with one key")
        require(decoded(other)[1]["sub"] == decoded(token)[1]["sub"], "a user has the same pseudonym on both")
        key = self.signing_keys()[kid]
        second.revoke_key(kid)
        self.require_ended(key)
        later = [first.token(), wait_for("a token of the second machine", token_of_second, pause=0.5)]
        require(kid not in map(verified_key, later), "neither machine signs with the revoked key")

    def try_lost_machine(self):
        """`backup`, and `recover` on a new machine with the same keys."""
        lost = self.begin("backup")
        pseudonym, wrapping = lost.pseudonym(), self.aliases()["wrapping"]
        lost.run("backup", BACKUP, *SHARES)
        lost.stop()
        region = self.machine("recovered", keys=lost.tables["keys"])
        for name in [BACKUP, *SHARES[1:]]:
            shutil.copy(lost.directory / name, region.directory)
        region.run("recover", BACKUP, *SHARES, "--yes")
        region.start()
        require(region.pseudonym() == pseudonym, "a user keeps the pseudonym")
        require(self.aliases()["wrapping"] == wrapping, "the wrapping key stays")

    def try_lost_wrapping_key(self):
        """`recover` without the wrapping key, and [a move to a new prefix](../operate/aws-kms.md#move-to-a-new-prefix)."""
        region = self.begin("wrapping")
        pseudonym, wrapping = region.pseudonym(), self.aliases()["wrapping"]
        region.run("backup", BACKUP, *SHARES)
        region.stop()
        self.kms.delete_alias(AliasName=f"alias/{self.policy.prefix}/wrapping")
        self.kms.schedule_key_deletion(KeyId=wrapping)
        region.require_refusal("init", "exequatur recover")
        region.run("recover", BACKUP, *SHARES, "--yes")
        region.start()
        require(region.pseudonym() == pseudonym, "a user keeps the pseudonym")
        require(self.aliases()["wrapping"] != wrapping, "a new key seals the secrets")
        region.stop()
        region.write(keys=self.keys("moved"))
        self.guide(region).follow("Move to a new prefix")
        region.start()
        require(region.pseudonym() == pseudonym, "a user keeps the pseudonym under the new prefix")
        require(verified_key(region.token()) in self.signing_keys(), "a key of the new prefix signs")

    def plant(self, alias, **attributes):
        """Makes a key as a node would, but with other attributes. Returns its id."""
        alias = f"alias/{self.policy.prefix}/{alias}"
        tags = [{"TagKey": "exequatur:alias-prefix", "TagValue": self.policy.prefix}]
        key = self.kms.create_key(Description=alias, Tags=tags, **attributes)["KeyMetadata"]["KeyId"]
        self.kms.create_alias(AliasName=alias, TargetKeyId=key)
        return key

    def require_wrapping_key_refused(self, region, cause):
        """Requires that no secret reaches the planted key, and that the advice of the refusal works."""
        advice = region.require_refusal("init", cause)
        require(not self.calls("kms", "Encrypt"), "the key gets no secret")
        self.follow(advice)
        region.run("init")

    def try_multi_region(self):
        """A multi-Region key, for wrapping and for signing."""
        region = self.prepare("multi-region")
        self.plant("wrapping", KeyUsage="ENCRYPT_DECRYPT", MultiRegion=True)
        self.require_wrapping_key_refused(region, "multi-Region")
        # The alias is that of a newer key for access tokens.
        *start, made, random = max(alias for alias in self.aliases() if alias.startswith("eu/access_token/")).split("/")
        alias = "/".join([*start, str(int(made) + 1), random])
        key = self.plant(alias, KeySpec="ECC_NIST_P256", KeyUsage="SIGN_VERIFY", MultiRegion=True)
        advice = region.require_refusal("keys doctor", "multi-Region")
        require(not [call for call in self.calls("kms", "Sign") if key in call.parameters["KeyId"]], "it signs nothing")
        self.follow(advice)
        region.run("keys", "doctor")
        return "refused, as it must be"

    def import_material(self, key):
        wrapping = {"WrappingAlgorithm": "RSAES_OAEP_SHA_256", "WrappingKeySpec": "RSA_2048"}
        offer = self.kms.get_parameters_for_import(KeyId=key, **wrapping)
        oaep = padding.OAEP(padding.MGF1(hashes.SHA256()), hashes.SHA256(), None)
        material = serialization.load_der_public_key(offer["PublicKey"]).encrypt(os.urandom(32), oaep)
        lasting = {"ImportToken": offer["ImportToken"], "ExpirationModel": "KEY_MATERIAL_DOES_NOT_EXPIRE"}
        self.kms.import_key_material(KeyId=key, EncryptedKeyMaterial=material, **lasting)

    def try_imported(self):
        """An imported wrapping key."""
        region = self.prepare("imported")
        key = self.plant("wrapping", KeyUsage="ENCRYPT_DECRYPT", Origin="EXTERNAL")
        self.import_material(key)
        require(self.describe(key)["KeyState"] == "Enabled", "the imported key could be used")
        self.require_wrapping_key_refused(region, "imported")
        return "refused, as it must be"

    def turn_to_foreign_region(self):
        """Lets the KMS of `FOREIGN_REGION` answer at the endpoint."""
        self.front.kms_region = FOREIGN_REGION

    def try_foreign_region(self):
        """An endpoint whose keys are in another AWS region."""
        region = self.prepare("foreign")
        self.turn_to_foreign_region()
        # The policy would refuse such keys before the node does.
        self.front.authorize = lambda call: None
        region.require_refusal("init", "another AWS region", f"arn:aws:kms:{FOREIGN_REGION}:")
        used = {call.action for call in self.calls("kms")} & {"Encrypt", "Sign"}
        require(not used, "no such key is used", used)
        return "refused, as it must be"

    def try_disabled(self):
        """A key that an administrator has disabled, and the command that `keys doctor` names."""
        region = self.begin("disabled")
        kid = verified_key(region.token())
        self.kms.disable_key(KeyId=self.signing_keys()[kid])
        require(region.ask().status_code == 503, "the key signs no token")
        self.follow(region.require_refusal("keys doctor", "`Disabled`"))
        verified_key(region.token())
        wait_for("a healthy node", lambda: region.status().returncode == 0, pause=1)

    def try_throttling(self):
        """Throttling: 503 `overloaded`, a node that stays ready, and tokens as soon as it ends."""
        region = self.begin("throttling")
        token = region.token()
        self.front.interfere = refuse(None, 400, "ThrottlingException")
        start = len(self.front.calls)
        for _ in range(TOKENS):
            answer = region.ask()
            require(answer.status_code == 503 and "overloaded" in answer.text, "503 `overloaded`", answer.text)
            require(answer.headers["Retry-After"].isdigit(), "the answer says when to try again")
        messages = [call.parameters for call in self.front.since(start, "kms", "Sign")]
        key = self.signing_keys()[verified_key(token)]
        repeated = collections.Counter(sent["Message"] for sent in messages if sent["KeyId"] == key)
        require(set(repeated.values()) == {1}, "the node does not repeat a throttled signature", set(repeated.values()))
        require(is_ready() and region.is_active(token), "the node stays ready, and introspects")
        self.front.reset()
        answer = region.ask()
        require(answer.ok, "the next request gets a token", answer.text)

    def try_outage(self):
        """KMS drops connections, fails or hangs, and returns."""
        region = self.begin("outage")
        token = region.token()
        is_over = threading.Event()

        def hang(call):
            is_over.wait()
            drop(call)

        for interference in [drop, refuse(None, 500, "KMSInternalException"), hang]:
            is_over.clear()
            self.front.interfere = interference
            try:
                answer = region.ask()
                require(answer.status_code == 503, "a request for a token gets 503", answer.text)
                wait_for("`signing_unavailable`", lambda: "signing_unavailable" in region.ask().text)
                region.wait_until_reported(HOSTS["kms"])
                require(region.is_active(token), "introspection continues")
                verified_key(token)
            finally:
                self.front.reset()
                is_over.set()
            require(verified_key(region.token()) == verified_key(token), "the same key signs again")
            wait_for("a healthy node", lambda: region.status().returncode == 0, pause=1)

    def try_endpoint(self):
        """`endpoint` with a private authority in `ca_file`."""
        region = self.prepare("endpoint")
        keys = region.tables["keys"] + f'endpoint = "https://{PRIVATE_HOST}"\n'
        region.write(keys=keys)
        region.require_refusal("init", "not trusted", "ca_file")
        require(not self.calls("kms"), "a server with an unknown authority gets no request")
        region.write(keys=f'{keys}ca_file = "{self.front.private_authority}"')
        region.run("init")
        region.start()
        verified_key(region.token())
        hosts = {call.host for call in self.calls("kms")}
        require(hosts == {PRIVATE_HOST}, "all requests go to the endpoint", hosts)
