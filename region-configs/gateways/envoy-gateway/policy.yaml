# The region's answer replaces its own headers. This removes the caller's other headers that begin like them.
# The prefix has no `-`, because some services read `Exequatur.Roles` as `Exequatur-Roles`.
apiVersion: gateway.envoyproxy.io/v1alpha1
kind: ClientTrafficPolicy
metadata:
  name: shop
  namespace: shop
spec:
  targetRefs:
  - { group: gateway.networking.k8s.io, kind: Gateway, name: shop }
  headers:
    earlyRequestHeaders:
      removeOnMatch:
      - { type: Prefix, value: exequatur }
---
# A route without a policy of its own is closed. Otherwise it would be open until its policy is applied.
apiVersion: gateway.envoyproxy.io/v1alpha1
kind: SecurityPolicy
metadata:
  name: closed
  namespace: shop
spec:
  targetRefs:
  - { group: gateway.networking.k8s.io, kind: Gateway, name: shop }
  authorization:
    defaultAction: Deny
---
# One policy for each route. It names the audience, so the service and its audience are chosen together.
# `headersToExtAuth` keeps cookies from the region. Without `statusOnError`, an outage would look like a refusal: 403.
apiVersion: gateway.envoyproxy.io/v1alpha1
kind: SecurityPolicy
metadata:
  name: orders
  namespace: shop
spec:
  targetRefs:
  - { group: gateway.networking.k8s.io, kind: HTTPRoute, name: orders }
  extAuth:
    grpc:
      backendRefs:
      - { group: gateway.envoyproxy.io, kind: Backend, name: exequatur }
    contextExtensions:
    - { name: query, type: Value, value: "resource=orders&scope=orders:read&exchange=true" }
    headersToExtAuth: [authorization, dpop]
    timeout: 5s
    statusOnError: 503
---
apiVersion: gateway.envoyproxy.io/v1alpha1
kind: SecurityPolicy
metadata:
  name: invoices
  namespace: shop
spec:
  targetRefs:
  - { group: gateway.networking.k8s.io, kind: HTTPRoute, name: invoices }
  extAuth:
    grpc:
      backendRefs:
      - { group: gateway.envoyproxy.io, kind: Backend, name: exequatur }
    contextExtensions:
    - { name: query, type: Value, value: "resource=invoices&scope=invoices:read" }
    headersToExtAuth: [authorization, dpop]
    timeout: 5s
    statusOnError: 503
