"""Applies node/packaging/aws/kms-policy.json to calls of KMS, which no emulator does.

It follows "Policy evaluation logic" of the IAM User Guide, and "AWS KMS permissions" of the KMS Developer Guide.
It knows only what that file needs, and fails on anything else. Key policies are taken to be the default one.
"""

import fnmatch
import json

from aws_front import REGION, Refusal
from component import TOP
from process import require

FILE = TOP / "node/packaging/aws/kms-policy.json"
# The values in the file that an operator replaces.
ACCOUNT, PREFIX = "111122223333", "exequatur/eu-central"


def listed(value):
    return value if isinstance(value, list) else [value]


def holds(operator, values, found):
    """Returns whether a condition holds. `found` is `None` if the request lacks the condition's key."""
    if operator == "ForAllValues:StringEquals":
        return set(found or []) <= set(listed(values))
    require(operator in ("Bool", "StringEquals"), "the trials know each operator of the policy", operator)
    return found in listed(values)


def matches(statement, action, resource, context):
    operators = statement.get("Condition", {})
    conditions = [(operator, *item) for operator, keys in operators.items() for item in keys.items()]
    return (
        action in listed(statement["Action"])
        and any(fnmatch.fnmatchcase(resource, pattern) for pattern in listed(statement["Resource"]))
        and all(holds(operator, values, context.get(key)) for operator, key, values in conditions)
    )


def attributes(key):
    """Returns the condition keys for the parameters of `CreateKey`, or for the metadata of a key."""
    return {
        "aws:RequestedRegion": REGION,
        "kms:KeyOrigin": key.get("Origin", "AWS_KMS"),
        "kms:KeySpec": key.get("KeySpec", "SYMMETRIC_DEFAULT"),
        "kms:KeyUsage": key.get("KeyUsage", "ENCRYPT_DECRYPT"),
        "kms:MultiRegion": json.dumps(key.get("MultiRegion", False)),
    }


class Policy:
    """The policy of the nodes in an account. `kms` is an administrator's client, which reads the keys' attributes."""

    def __init__(self, kms, account):
        self.kms, self.account = kms, account
        # The prefix of the region that is being tried.
        self.prefix = PREFIX
        self.text = FILE.read_text().replace(ACCOUNT, account)
        # The `Sid` and the action of each permission that a call has needed.
        self.used = set()
        # The ARN and the condition keys of each key by its id. Nothing in the trials changes them.
        self.keys = {}

    def statements(self):
        return json.loads(self.text.replace(PREFIX, self.prefix))["Statement"]

    def unused(self):
        allowing = [statement for statement in self.statements() if statement["Effect"] == "Allow"]
        granted = {(statement["Sid"], action) for statement in allowing for action in listed(statement["Action"])}
        return granted - self.used

    def key(self, name):
        """Returns a list with the ARN and the condition keys of a key. It is empty if KMS has no such key."""
        if name.startswith("alias/") or name not in self.keys:
            try:
                key = self.kms.describe_key(KeyId=name)["KeyMetadata"]
            except self.kms.exceptions.NotFoundException:
                return []
            tags = self.kms.list_resource_tags(KeyId=key["KeyId"]).get("Tags", [])
            context = {f"aws:ResourceTag/{tag['TagKey']}": tag["TagValue"] for tag in tags}
            found = (key["Arn"], attributes(key) | context)
            # An emulator may show a new key before its tags.
            if not tags:
                return [found]
            self.keys[name] = found
        return [self.keys[name]]

    def needs(self, action, parameters):
        """Returns the action, the resource and the condition keys of each permission that a call needs."""
        region = {"aws:RequestedRegion": REGION}
        if action == "CreateKey":
            tags = {tag["TagKey"]: tag["TagValue"] for tag in parameters.get("Tags", [])}
            context = attributes(parameters) | {f"aws:RequestTag/{name}": value for name, value in tags.items()}
            context["aws:TagKeys"] = list(tags)
            return [(name, "*", context) for name in ["CreateKey", *["TagResource"] * bool(tags)]]
        if alias := parameters.get("AliasName"):
            # A call about an alias needs the permission for the alias, and for its key.
            own = (f"arn:aws:kms:{REGION}:{self.account}:{alias}", region)
            resources = [own, *self.key(parameters.get("TargetKeyId", alias))]
        elif action in ("ListAliases", "ListKeys"):
            resources = [("*", region)]
        else:
            resources = self.key(parameters["KeyId"])
        return [(action, *resource) for resource in resources]

    def authorize(self, call):
        """Raises KMS's refusal unless the policy allows the call."""
        statements = self.statements()
        for name, resource, context in self.needs(call.action, call.parameters):
            action = f"kms:{name}"
            matching = [statement for statement in statements if matches(statement, action, resource, context)]
            if {statement["Effect"] for statement in matching} != {"Allow"}:
                message = f"User is not authorized to perform: {action} on resource: {resource}"
                raise Refusal(400, "AccessDeniedException", message)
            self.used |= {(statement["Sid"], action) for statement in matching}
