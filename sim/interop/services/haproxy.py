"""HAProxy with the rules of node/docs/reference/verification-of-tokens.md."""

from component import TOP
from service import Gateway

CONFIGURATION = """
defaults
    mode http
    timeout connect 5s
    timeout client  30s
    timeout server  30s

frontend orders
    bind 127.0.0.1:8000
    {rules}
    default_backend orders

backend orders
    server orders 127.0.0.1:8080
"""


def documented_rules():
    """Returns the lines of the block that begins with its place in haproxy.cfg."""
    text = (TOP / "node/docs/reference/verification-of-tokens.md").read_text(encoding="utf-8")
    return text.split("\n# haproxy.cfg, in the frontend\n", 1)[1].split("\n```", 1)[0].splitlines()


class HAProxy(Gateway):
    title = "HAProxy"
    debian = ["haproxy"]

    def start_gateway(self):
        keys = sorted(self.export_keys().glob("*.pem"))
        self.write("keys.map", "".join(f"{key.stem} {key}\n" for key in keys))
        rules = []
        for rule in documented_rules():
            # One rule for each key.
            rules += [rule.replace("KID", key.stem) for key in keys] if "KID" in rule else [rule]
        rules = "\n    ".join(rules).replace("/etc/haproxy", str(self.directory))
        return self.spawn("haproxy", "-f", self.write("haproxy.cfg", CONFIGURATION.format(rules=rules)))

    def try_rules(self):
        """Tokens verified by [rules](verification-of-tokens.md#haproxy-as-a-verifier), with keys of `keys export`."""
        self.require_offline(self.verifies)
        self.require_statuses()
