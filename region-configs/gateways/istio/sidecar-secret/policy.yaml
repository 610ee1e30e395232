# Envoy's question has the caller's `Host`, by which a proxy in front of the region may choose a server. So the first
# policy asks only for the service's own names, and the second refuses every other host.
#
# Apply both, and keep `hosts` and `notHosts` equal: a host that neither policy matches passes unchecked. Write each name
# with the port that callers send, and without `*`, which would let them choose the rest. See node/docs/reference/mesh.md.
apiVersion: security.istio.io/v1
kind: AuthorizationPolicy
metadata:
  name: orders-exequatur
  namespace: shop
spec:
  selector:
    matchLabels: { app: orders }
  action: CUSTOM
  provider:
    name: exequatur-orders
  rules:
  - to:
    - operation:
        hosts: [orders.example, "orders.example:443", "orders.shop.svc.cluster.local:8080"]
---
# The region's answer replaces its own headers. This policy also refuses those that would remain: what only gateways
# send, and spellings with `_` or `.`, which some servers read as `-`.
#
# Istio warns that it also closes every port that does not speak HTTP. That is intended: no token is checked there.
apiVersion: security.istio.io/v1
kind: AuthorizationPolicy
metadata:
  name: orders-exequatur-refusals
  namespace: shop
spec:
  selector:
    matchLabels: { app: orders }
  action: DENY
  rules:
  - to:
    - operation:
        notHosts: [orders.example, "orders.example:443", "orders.shop.svc.cluster.local:8080"]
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
