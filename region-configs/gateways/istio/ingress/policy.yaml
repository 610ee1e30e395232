apiVersion: security.istio.io/v1
kind: AuthorizationPolicy
metadata:
  name: exequatur
  namespace: istio-ingress
spec:
  selector:
    matchLabels: { istio: ingress }
  action: CUSTOM
  provider:
    name: exequatur
  rules:
  - {}                                            # every request, so a host that the region does not list is refused
---
# The region's answer replaces its own headers. This policy refuses those that would remain: what only gateways send,
# and spellings with `_` or `.`, which some servers read as `-`.
#
# Istio warns that it also closes every port that does not speak HTTP. That is intended: no token is checked there.
apiVersion: security.istio.io/v1
kind: AuthorizationPolicy
metadata:
  name: exequatur-headers
  namespace: istio-ingress
spec:
  selector:
    matchLabels: { istio: ingress }
  action: DENY
  rules:
  - when: [{ key: "request.headers[exequatur-authorization]", values: ["*"] }]
  - when: [{ key: "request.headers[exequatur_authorization]", values: ["*"] }]
  - when: [{ key: "request.headers[exequatur_subject]", values: ["*"] }]
  - when: [{ key: "request.headers[exequatur_client]", values: ["*"] }]
  - when: [{ key: "request.headers[exequatur_scope]", values: ["*"] }]
  - when: [{ key: "request.headers[exequatur_roles]", values: ["*"] }]
  - when: [{ key: "request.headers[exequatur_claims]", values: ["*"] }]
  - when: [{ key: "request.headers[exequatur_as_of]", values: ["*"] }]
  - when: [{ key: "request.headers[exequatur_as-of]", values: ["*"] }]
  - when: [{ key: "request.headers[exequatur-as_of]", values: ["*"] }]
  - when: [{ key: "request.headers[exequatur.authorization]", values: ["*"] }]
  - when: [{ key: "request.headers[exequatur.subject]", values: ["*"] }]
  - when: [{ key: "request.headers[exequatur.client]", values: ["*"] }]
  - when: [{ key: "request.headers[exequatur.scope]", values: ["*"] }]
  - when: [{ key: "request.headers[exequatur.roles]", values: ["*"] }]
  - when: [{ key: "request.headers[exequatur.claims]", values: ["*"] }]
  - when: [{ key: "request.headers[exequatur.as.of]", values: ["*"] }]
  - when: [{ key: "request.headers[exequatur.as-of]", values: ["*"] }]
  - when: [{ key: "request.headers[exequatur.as_of]", values: ["*"] }]
  - when: [{ key: "request.headers[exequatur-as.of]", values: ["*"] }]
  - when: [{ key: "request.headers[exequatur_as.of]", values: ["*"] }]
