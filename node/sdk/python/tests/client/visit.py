"""People of a real federation use services: visit.py PLAN

PLAN is a JSON file: `federation` (by `exequatur config export`), `client` and `secret`, `services` (their
regions), `people` (their global tokens), `resources` to ask for, and `nodes`: where requests for a host go, if
nothing resolves its name. Every token is bound to a key.

Prints one JSON object: for each person and resource the issuer of the token, `stand-in` if a stand-in has issued it, or
the id of the error.

With `repeat` in the plan, the first person asks for a new token for the first resource until the program is killed.
A line is printed whenever that outcome changes. The person's global token is read again each time.
"""

import base64
import json
import pathlib
import sys
import time

from joserfc.jwk import ECKey
from requests.adapters import HTTPAdapter

# The interpreter runs isolated, and does not find the library by itself.
sys.path.insert(0, str(pathlib.Path(__file__).parents[2]))
from exequatur_sdk.client import Client, ExequaturError


def lead(nodes):
    send = HTTPAdapter.send

    def sent(self, request, **options):
        for host, node in nodes.items():
            request.url = request.url.replace(f"https://{host}", node, 1)
        return send(self, request, **options)

    HTTPAdapter.send = sent


def read_plan():
    return json.loads(pathlib.Path(sys.argv[1]).read_text())


def ask(client, global_token, resource, refused=None):
    """Returns the outcome and the token, or the id of the error and no token."""
    try:
        token = client.token_for(resource, global_token, refused=refused)
    except ExequaturError as error:
        return error.id, None
    claims = json.loads(base64.urlsafe_b64decode(token.text.split(".")[1] + "=="))
    assert "jkt" in claims["cnf"], claims
    return "stand-in" if "exq_home" in claims else claims["iss"], token


def repeat(client, resource):
    last, token = "", None
    while True:
        outcome, token = ask(client, next(iter(read_plan()["people"].values())), resource, token)
        if outcome != last:
            print(outcome, flush=True)
        last = outcome
        time.sleep(0.2)


def main(plan):
    lead(plan.get("nodes", {}))
    credentials = {region: (plan["client"], plan["secret"]) for region in plan["federation"]["regions"]}
    key = ECKey.generate_key("P-256").as_dict(private=True) | {"alg": "ES256"}
    client = Client(plan["federation"], credentials, plan["services"], key)
    if plan.get("repeat"):
        repeat(client, plan["resources"][0])
    people = plan["people"].items()
    return {name: {at: ask(client, token, at)[0] for at in plan["resources"]} for name, token in people}


if __name__ == "__main__":
    print(json.dumps(main(read_plan())))
