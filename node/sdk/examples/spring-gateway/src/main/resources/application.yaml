server.port: 8000

spring.security.oauth2:
  resourceserver.jwt: # the identity provider, whose tokens the callers send
    issuer-uri: https://login.example/realms/global
    audiences: https://exequatur.example
  client:
    provider.eu.token-uri: https://eu.id.example/token
    registration.orders:
      provider: eu
      authorization-grant-type: urn:ietf:params:oauth:grant-type:token-exchange
      client-id: shop
      client-secret: ${EXEQUATUR_CLIENT_SECRET}
      scope: orders:read

spring.cloud.gateway.server.webflux.routes:
  - id: orders
    uri: http://127.0.0.1:8080
    predicates: [Path=/orders/**]
    filters: [ExchangeToken=orders]
