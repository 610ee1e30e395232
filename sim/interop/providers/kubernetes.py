"""Kubernetes, whose service accounts authenticate with their tokens."""

import cluster
from component import Component
from process import require, wait_for
from region import ISSUER, Region, job

PROVIDER_LINES = f'preset = "kubernetes"\nissuer = "{cluster.ADDRESS}"\n'
FETCH = 'ca_file = "cluster.pem"\nbearer_token_file = "token"'
SUBJECT = 'subject = "system:serviceaccount:shop:orders"'
# Each namespace has the service account `orders`. The second name starts with the first.
NAMESPACES = ["shop", "shop-test", "region"]


class Kubernetes(Component):
    title = "Kubernetes"
    conda = cluster.PACKAGES

    def start(self):
        super().start()
        self.cluster = cluster.Cluster(self.directory)
        for namespace in NAMESPACES:
            self.cluster.create("api/v1/namespaces", metadata={"name": namespace})
            self.cluster.create(f"api/v1/namespaces/{namespace}/serviceaccounts", metadata={"name": "orders"})
        self.region = Region(self.directory, self.program, provider_lines=PROVIDER_LINES)
        self.region.run("init")

    def token(self, namespace="shop", audiences=(ISSUER,)):
        """Returns a token of a service account. Without audiences it is for the API server, as a pod's default one."""
        path = f"api/v1/namespaces/{namespace}/serviceaccounts/orders/token"
        return self.cluster.create(path, spec={"audiences": audiences})["status"]["token"]

    def mount(self, audiences=()):
        """Replaces the region's own token in one step, as the kubelet does."""
        file = self.write("secrets/token.new", self.token("region", audiences))
        file.chmod(0o600)
        file.replace(self.directory / "secrets/token")

    def start_region(self, lines=FETCH, subject=SUBJECT):
        self.region.write(provider_lines=PROVIDER_LINES + lines, more=job(f'provider = "global", {subject}'))
        self.region.start()

    def require_refusal(self, token):
        answer = self.region.authenticate(token)
        require(answer.status_code == 401, "the region refuses the token", answer.status_code)

    def try_assertion(self):
        """A service account's token as client assertion, with the default roles and a self-signed certificate."""
        self.mount()
        self.start_region()
        self.region.require_job(self.token())
        return "works with `ca_file` and `bearer_token_file`"

    def try_default_token(self):
        """A pod's default token as client assertion."""
        self.region.require_job(self.token())
        self.require_refusal(self.token(audiences=[]))
        return "refused: its audience is the API server"

    def try_prefix(self):
        """A client for one namespace, and a token of another one."""
        self.start_region(subject='subject_prefix = "system:serviceaccount:shop:"')
        self.region.require_job(self.token())
        self.require_refusal(self.token("shop-test"))
        return "works with `subject_prefix` in the client's `auth`"

    def try_anonymous_fetch(self):
        """Keys fetched without a token."""
        self.start_region('ca_file = "cluster.pem"')
        # The first start has still fetched the keys by the revision before.
        self.region.start()
        self.region.require_no_keys("403", "bearer_token_file")
        return "refused by the API server: `status` fails and names `bearer_token_file`"

    def try_new_token(self):
        """`bearer_token_file` replaced while the node runs."""
        self.mount(audiences=["https://other.example"])
        self.start_region()
        self.region.require_no_keys("401")
        self.mount()
        wait_for("a healthy node", lambda: self.region.status().returncode == 0, pause=1)
        self.region.require_job(self.token())

    def try_key_file(self):
        """Keys copied from `/openid/v1/jwks`."""
        self.write("secrets/keys.json", self.cluster.request("GET", "openid/v1/jwks").text)
        self.start_region('jwks_file = "keys.json"')
        self.region.require_job(self.token())
        return "works with `jwks_file`"

    def try_generator(self):
        """`config new --token`."""
        self.mount()
        files = ["--ca-file", "cluster.pem", "--bearer-token-file", "secrets/token"]
        self.region.require_generated(self.token(), "--issuer", ISSUER, *files)
        return "works with `--ca-file` and `--bearer-token-file`"
