server.port: 8000

exequatur:
  service.enabled: false # the callers send global tokens, which Spring verifies
  client:
    federation: file:federation.json
    regions: # for people whose home is not the region of the service
      eu.client-secret: ${SECRET_IN_EU}
      us.client-secret: ${SECRET_IN_US}

spring.security.oauth2:
  resourceserver.jwt:
    issuer-uri: https://login.example/realms/global
    audiences: https://exequatur.example
  client:
    provider: # the regions of the services
      eu.token-uri: https://eu.id.example/token
      us.token-uri: https://us.id.example/token
    registration:
      orders:
        provider: eu
        authorization-grant-type: urn:ietf:params:oauth:grant-type:token-exchange
        client-id: shop
        client-secret: ${SECRET_IN_EU}
        scope: orders:read
      catalogue:
        provider: us
        authorization-grant-type: urn:ietf:params:oauth:grant-type:token-exchange
        client-id: shop
        client-secret: ${SECRET_IN_US}
        scope: catalogue:read

spring.cloud.gateway.server.webflux.routes:
  - id: orders
    uri: http://127.0.0.1:8080
    predicates: [Path=/orders/**]
    filters: [TokenRelay=orders]
  - id: catalogue
    uri: http://127.0.0.1:8080
    predicates: [Path=/catalogue/**]
    filters: [TokenRelay=catalogue]
