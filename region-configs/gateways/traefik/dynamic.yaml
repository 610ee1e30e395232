# /etc/traefik/dynamic.yaml: Traefik asks the region about each request.
# The environment variable GATEWAY_CREDENTIALS has the gateway's `ID:SECRET` in base64.
# Steps and reasons: node/docs/services/other-proxies.md.

http:
  routers:
    orders:
      entryPoints: [web]
      rule: PathPrefix(`/`)
      middlewares: [protected]                    # add your own to `orders-allowed`
    # Traefik takes every 2xx for a permission, also that of a maintenance page at the region's address. These two
    # routers get a request after the middlewares of the first, and look whether the answer has named the user.
    orders-allowed:
      parentRefs: [orders]
      rule: HeaderRegexp(`Exequatur-Subject`, `.`)
      priority: 2
      service: orders
    orders-undecided:
      parentRefs: [orders]
      rule: PathPrefix(`/`)
      priority: 1
      service: none

  middlewares:
    # Never use `credentials` without `region`: the service would get the secret.
    protected:
      chain:
        middlewares: [credentials, region]
    credentials:
      headers:
        customRequestHeaders:
          Exequatur-Authorization: 'Basic {{ env "GATEWAY_CREDENTIALS" }}'
    region:
      forwardAuth:
        address: https://eu.id.example/verify?resource=orders&scope=orders:read
        authRequestHeaders: [Authorization, DPoP, Exequatur-Authorization]
        # Also removes the credentials, and the client's headers that begin like this. `authResponseHeaders` does not.
        authResponseHeadersRegex: ^(Authorization$|Exequatur)
        trustForwardHeader: false
        maxResponseBodySize: 65536

  services:
    none:
      loadBalancer: { servers: [] }               # answers 503
    orders:
      loadBalancer:
        servers:
          - url: http://127.0.0.1:8080
