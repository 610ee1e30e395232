"""The API server of Kubernetes, whose users authenticate with regional tokens."""

import cluster
from process import require, wait_for
from region import ISSUER, RESOURCE
from service import Verifier

GROUPS = 'claims.scope.split(" ").map(s, s)'
CONFIGURATION = f"""apiVersion: apiserver.config.k8s.io/v1
kind: AuthenticationConfiguration
jwt:
- issuer: {{url: "{ISSUER}", audiences: ["{RESOURCE}"]}}
  claimMappings:
    username: {{claim: sub, prefix: "eu:"}}
    groups: {{expression: '{GROUPS}'}}
"""
REVIEWS = "apis/authentication.k8s.io/v1/selfsubjectreviews"


class KubeApiserver(Verifier):
    title = "Kubernetes"
    conda = cluster.PACKAGES

    def start_server(self):
        file = self.write("authentication.yaml", CONFIGURATION)
        self.cluster = cluster.Cluster(self.directory, "--authentication-config", file)
        # It reads the region's metadata some seconds after it is ready.
        wait_for("the first login", lambda: self.accepts(self.token()), pause=1)

    def accepts(self, token):
        answer = self.cluster.request("POST", REVIEWS, token, kind="SelfSubjectReview")
        require(answer.status_code in (201, 401), "the API server accepts or refuses a token", answer.text)
        return answer.ok

    def try_tokens(self):
        """Tokens verified by the API server (`--authentication-config`)."""
        self.require_offline(self.accepts)

    def try_groups(self):
        """Scopes as groups."""
        review = self.cluster.create(REVIEWS, self.token(scope=" ".join(self.scopes)), kind="SelfSubjectReview")
        groups = review["status"]["userInfo"]["groups"]
        require(set(self.scopes) <= set(groups), "each scope is a group", groups)
        return f"works with `{GROUPS}`"
