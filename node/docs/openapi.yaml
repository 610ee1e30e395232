# Written by hand. sim/system/tests/system/third_party/openapi.rs compares it with the router and with a running node.
openapi: 3.1.0
info:
  title: Exequatur node
  version: 0.4.0
  license: {name: Apache-2.0 OR MIT, identifier: Apache-2.0 OR MIT}
  description: |
    The public listener and the operations listener of a node. Envoy's `ext_authz` is gRPC, and is not described here.

    Each answer of the public listener has `X-Request-Id`. An unknown path gets 404 there, and another method 405, both
    with an `Error`. A form has at most 64 KiB and 64 parameters. Except at `/verify`, unknown parameters are ignored,
    and an empty one counts as omitted (RFC 6749 section 3.2).

    A stand-in answers 503 below its address unless it serves the home region, except for logouts and security events.
    While it serves, it answers 410 for status lists, and 503 for the metadata, `/revocations`, `/jwks/home` and
    `/jwks/border-grants`.

    OpenAPI has no security scheme for credentials in a form. They are in the schema `ClientCredentials`, and replace
    the schemes of an operation.
servers:
  - &issuer
    url: "{issuer}"
    description: The region's issuer, or its address as a stand-in for another region (`ISSUER/for/HOME`)
    variables: {issuer: {default: "https://eu.id.example"}}
security: []

paths:
  /token:
    post:
      operationId: requestToken
      summary: Issue a token
      description: RFC 8693 section 2, RFC 7523 section 2.1, RFC 6749 sections 4.4 and 6.
      security: &client [{clientSecret: []}, {clientCertificate: []}, {attestation: [], attestationProof: []}]
      parameters: [{$ref: "#/components/parameters/DPoP"}]
      requestBody:
        required: true
        content: {application/x-www-form-urlencoded: {schema: {$ref: "#/components/schemas/TokenRequest"}}}
      responses:
        "200":
          description: The token
          headers:
            Cache-Control: {$ref: "#/components/headers/NoStore"}
            DPoP-Nonce: {$ref: "#/components/headers/Nonce"}
            OAuth-Client-Attestation-Challenge: {$ref: "#/components/headers/Nonce"}
          content: {application/json: {schema: {$ref: "#/components/schemas/TokenResponse"}}}
        "400": {$ref: "#/components/responses/Refused"}
        "401": {$ref: "#/components/responses/Challenge"}
        "408": {$ref: "#/components/responses/Refused"}
        "413": {$ref: "#/components/responses/Refused"}
        "415": {$ref: "#/components/responses/Refused"}
        "421": {$ref: "#/components/responses/Refused"}
        "429": {$ref: "#/components/responses/Retry"}
        "503": {$ref: "#/components/responses/Retry"}
  /introspect:
    post:
      operationId: introspectToken
      summary: Ask whether a token is active
      description: RFC 7662 section 2. A request without credentials gets 400 (RFC 9701 section 4).
      security: *client
      parameters:
        - {name: resource, in: query, description: A token for another resource is not active, schema: {$ref: "#/components/schemas/Text"}}
      requestBody:
        required: true
        content: {application/x-www-form-urlencoded: {schema: {$ref: "#/components/schemas/TokenForm"}}}
      responses:
        "200":
          description: The result. It is signed if `Accept` asks for that (RFC 9701 section 5).
          headers:
            Cache-Control: {$ref: "#/components/headers/NoStore"}
            Exequatur-As-Of: {$ref: "#/components/headers/AsOf"}
          content:
            application/json: {schema: {$ref: "#/components/schemas/Introspection"}}
            application/token-introspection+jwt: {schema: {$ref: "#/components/schemas/Jwt"}}
        "400": {$ref: "#/components/responses/Refused"}
        "401": {$ref: "#/components/responses/Challenge"}
        "408": {$ref: "#/components/responses/Refused"}
        "413": {$ref: "#/components/responses/Refused"}
        "415": {$ref: "#/components/responses/Refused"}
        "421": {$ref: "#/components/responses/Refused"}
        "429": {$ref: "#/components/responses/Retry"}
        "503": {$ref: "#/components/responses/Retry"}
  /revoke:
    post:
      operationId: revokeToken
      summary: Revoke an access token or a refresh token
      description: RFC 7009 section 2.
      security: *client
      requestBody:
        required: true
        content: {application/x-www-form-urlencoded: {schema: {$ref: "#/components/schemas/TokenForm"}}}
      responses:
        "200":
          description: The token is revoked, or was not valid
          headers:
            Exequatur-Receipt:
              description: The federation has accepted the revocation. Only this region can read the value.
              schema: {$ref: "#/components/schemas/Base64Url"}
        "400": {$ref: "#/components/responses/Refused"}
        "401": {$ref: "#/components/responses/Challenge"}
        "408": {$ref: "#/components/responses/Refused"}
        "413": {$ref: "#/components/responses/Refused"}
        "415": {$ref: "#/components/responses/Refused"}
        "421": {$ref: "#/components/responses/Refused"}
        "429": {$ref: "#/components/responses/Retry"}
        "503": {$ref: "#/components/responses/Retry"}
  /verify:
    description: See reference/verify-endpoint.md. Unknown and empty parameters are refused. `DPoP` needs all `X-Forwarded` headers.
    parameters: &forwarded
      - {$ref: "#/components/parameters/DPoP"}
      - {name: X-Forwarded-Method, in: header, schema: {type: string}}
      - {name: X-Forwarded-Proto, in: header, schema: {type: string}}
      - {name: X-Forwarded-Host, in: header, schema: {type: string}}
      - {name: X-Forwarded-Uri, in: header, schema: {type: string}}
    get:
      operationId: verifyRequest
      summary: Ask whether a gateway may let a request through
      security: &gateway
        - {gatewaySecret: [], accessToken: []}
        - {gatewaySecretForOneHop: [], accessToken: []}
        - {clientCertificate: [], accessToken: []}
      parameters:
        - {name: route, in: query, description: "Host and path of a `[[client.route]]`, in place of the next four", schema: {$ref: "#/components/schemas/Text"}}
        - {name: resource, in: query, description: Required without `route`, schema: {$ref: "#/components/schemas/Text"}}
        - {name: scope, in: query, schema: {$ref: "#/components/schemas/Strings"}}
        - {name: role, in: query, schema: {$ref: "#/components/schemas/Strings"}}
        - {name: exchange, in: query, description: Exchange a global token, schema: {type: boolean, default: false}}
        - {name: client_id, in: query, description: For a certificate that several gateways have, schema: {$ref: "#/components/schemas/Text"}}
      responses: &verdict
        "200":
          description: The request may pass, with these headers. One that has no value contains `""`.
          headers:
            Authorization: {$ref: "#/components/headers/Required"}
            Exequatur-Subject: {$ref: "#/components/headers/Required"}
            Exequatur-Client: {$ref: "#/components/headers/Required"}
            Exequatur-Scope: {$ref: "#/components/headers/Required"}
            Exequatur-Roles: {$ref: "#/components/headers/Required"}
            Exequatur-Claims: {required: true, schema: {$ref: "#/components/schemas/Base64Url"}}
            Exequatur-As-Of: {$ref: "#/components/headers/AsOf"}
        "401": {$ref: "#/components/responses/Challenge"}
        "403": {$ref: "#/components/responses/Forbidden"}
        "415": {$ref: "#/components/responses/Refused"}
        "421": {$ref: "#/components/responses/Refused"}
        "500": {$ref: "#/components/responses/GatewayFault"}
        "503": {$ref: "#/components/responses/Retry"}
    post:
      operationId: verifyToken
      summary: Ask the same with a form
      description: If the URL has a query, the request counts as `GET`, and its body is ignored.
      security: *client
      requestBody:
        required: true
        content: {application/x-www-form-urlencoded: {schema: {$ref: "#/components/schemas/VerifyForm"}}}
      responses: *verdict
  /verify/{question}:
    description: |
      For gateways that append their caller's path to a prefix. Every method is answered as `GET`. The body, the query
      and all further segments of the path are ignored. But a query that directly follows `question` gets 500, unless it
      is empty, is `*`, or begins with `/`: parameters belong in `question`.
    parameters: *forwarded
    get:
      operationId: verifyRequestByPath
      summary: Ask the same in the path
      security: *gateway
      parameters:
        - name: question
          in: path
          required: true
          description: |
            `resource=RESOURCE[;scope=S][;role=R][;exchange=true][;client_id=ID]`. Only the values are percent-encoded.
            `route=NAME[;client_id=ID]` takes the rest from that `[[client.route]]` of the client, and
            `-[;client_id=ID]` from the route for `X-Forwarded-Host`.
          schema: {$ref: "#/components/schemas/Text"}
      responses: *verdict

  /statuslists:
    get:
      operationId: listStatusLists
      summary: List the URLs of all status lists
      description: Token Status List draft -21, section 9.
      security: &clientInHeaders [{clientSecret: []}, {attestation: [], attestationProof: []}]
      responses: &lists
        "200":
          description: The URLs
          content:
            application/json:
              schema:
                type: object
                required: [status_lists]
                properties: {status_lists: {type: array, items: {$ref: "#/components/schemas/Url"}}}
        "400": {$ref: "#/components/responses/Refused"}
        "401": {$ref: "#/components/responses/Challenge"}
        "408": {$ref: "#/components/responses/Refused"}
        "410": {$ref: "#/components/responses/Refused"}
        "413": {$ref: "#/components/responses/Refused"}
        "415": {$ref: "#/components/responses/Refused"}
        "421": {$ref: "#/components/responses/Refused"}
        "429": {$ref: "#/components/responses/Retry"}
        "503": {$ref: "#/components/responses/Retry"}
    post:
      operationId: listStatusListsWithForm
      summary: List them with credentials in a form
      security: *client
      requestBody:
        required: true
        content: {application/x-www-form-urlencoded: {schema: {$ref: "#/components/schemas/ClientCredentials"}}}
      responses: *lists
  /statuslists/{id}:
    get:
      operationId: getStatusList
      summary: Get a status list
      description: Token Status List draft -21, section 8.
      parameters:
        - {name: id, in: path, required: true, schema: {type: string, pattern: "^[0-9a-f]{16}$"}}
        - {name: time, in: query, description: "Not supported: 501 (section 8.4)", schema: {type: string}}
        - {name: If-None-Match, in: header, schema: {type: string}}
      responses:
        "200":
          description: The latest publication
          headers: &publication
            ETag: {$ref: "#/components/headers/Required"}
            Cache-Control: {$ref: "#/components/headers/Public"}
            Access-Control-Allow-Origin: {$ref: "#/components/headers/AnyOrigin"}
          content: {application/statuslist+jwt: {schema: {$ref: "#/components/schemas/Jwt"}}}
        "304": {description: The client has it (RFC 9110 section 13.1.2), headers: *publication}
        "400": {$ref: "#/components/responses/PathNotUtf8"}
        "404": {$ref: "#/components/responses/Refused"}
        "410": {$ref: "#/components/responses/Refused"}
        "415": {$ref: "#/components/responses/Refused"}
        "421": {$ref: "#/components/responses/Refused"}
        "501": {$ref: "#/components/responses/Refused"}
        "503": {$ref: "#/components/responses/Retry"}
  /revocations:
    parameters:
      - {name: Last-Event-ID, in: header, description: Resume after this event, schema: {type: string}}
    get:
      operationId: followRevocations
      summary: Follow the feed of revocations
      description: For clients in `introspect_as` of a resource. See "The feed" in reference/verification-of-tokens.md.
      security: *clientInHeaders
      responses: &feed
        "200":
          description: |
            Server-sent events without an end (WHATWG HTML section 9.2): `reset` with `{}`, `as_of` with
            `{"as_of": SECONDS}`, and `revoked` with `{"list": URL, "index": NUMBER}`. Ignore other events.
          headers:
            Cache-Control: {$ref: "#/components/headers/NoStore"}
            X-Accel-Buffering: {required: true, schema: {type: string, const: "no"}}
          content: {text/event-stream: {}}
        "400": {$ref: "#/components/responses/Refused"}
        "401": {$ref: "#/components/responses/Challenge"}
        "408": {$ref: "#/components/responses/Refused"}
        "413": {$ref: "#/components/responses/Refused"}
        "415": {$ref: "#/components/responses/Refused"}
        "421": {$ref: "#/components/responses/Refused"}
        "429": {$ref: "#/components/responses/Retry"}
        "503": {$ref: "#/components/responses/Retry"}
    post:
      operationId: followRevocationsWithForm
      summary: Follow it with credentials in a form
      security: *client
      requestBody:
        required: true
        content: {application/x-www-form-urlencoded: {schema: {$ref: "#/components/schemas/ClientCredentials"}}}
      responses: *feed

  /logout:
    post:
      operationId: receiveLogout
      summary: Report a logout
      description: |
        OpenID Connect Back-Channel Logout 1.0 section 2.5. The token's signature authenticates the provider. Without a
        `logout_audience`, the answer is 404. Regions also forward events to each other here, with other parameters.
      requestBody:
        required: true
        content:
          application/x-www-form-urlencoded:
            schema: {type: object, required: [logout_token], properties: {logout_token: {$ref: "#/components/schemas/Jwt"}}}
      responses:
        "200": {description: The logout holds in every region}
        "400": {$ref: "#/components/responses/Refused"}
        "401": {$ref: "#/components/responses/Challenge"}
        "404": {$ref: "#/components/responses/Refused"}
        "408": {$ref: "#/components/responses/Refused"}
        "413": {$ref: "#/components/responses/Refused"}
        "415": {$ref: "#/components/responses/Refused"}
        "421": {$ref: "#/components/responses/Refused"}
        "503": {$ref: "#/components/responses/Retry"}
  /events:
    post:
      operationId: receiveSecurityEvent
      summary: Push a security event
      description: RFC 8935 section 2. The signature authenticates it. Without `security_events`, the answer is 404.
      requestBody:
        required: true
        content: {application/secevent+jwt: {schema: {$ref: "#/components/schemas/Jwt"}}}
      responses:
        "202": {description: The event holds in every region}
        "400":
          description: Nothing was done (RFC 8935 section 2.3)
          headers: {Content-Language: {$ref: "#/components/headers/Required"}}
          content:
            application/json:
              schema:
                allOf: [{$ref: "#/components/schemas/Error"}]
                required: [err, description]
                properties: {err: {type: string}, description: {type: string}}
        "404": {$ref: "#/components/responses/Refused"}
        "408": {$ref: "#/components/responses/Refused"}
        "413": {$ref: "#/components/responses/Refused"}
        "415": {$ref: "#/components/responses/Refused"}
        "421": {$ref: "#/components/responses/Refused"}
        "429": {$ref: "#/components/responses/Retry"}
        "503": {$ref: "#/components/responses/Retry"}
  /global-token-revocation:
    post:
      operationId: revokeUser
      summary: End all logins of a user
      description: draft-parecki-oauth-global-token-revocation. Without `security_events`, the answer is 404.
      security: [{transmitter: []}]
      requestBody:
        required: true
        content:
          application/json:
            schema:
              type: object
              anyOf:
                - {required: [sub_id], properties: {sub_id: {$ref: "#/components/schemas/SubjectId"}}}
                - {required: [subject], properties: {subject: {$ref: "#/components/schemas/SubjectId"}}}
      responses:
        "204": {description: "The logins have ended, or the user is unknown"}
        "400": {$ref: "#/components/responses/Refused"}
        "401": {$ref: "#/components/responses/Challenge"}
        "404": {$ref: "#/components/responses/Refused"}
        "408": {$ref: "#/components/responses/Refused"}
        "413": {$ref: "#/components/responses/Refused"}
        "415": {$ref: "#/components/responses/Refused"}
        "421": {$ref: "#/components/responses/Refused"}
        "429": {$ref: "#/components/responses/Retry"}
        "503": {$ref: "#/components/responses/Retry"}

  /.well-known/openid-configuration:
    get:
      operationId: getOpenIdMetadata
      summary: Get the metadata
      description: OpenID Connect Discovery 1.0 section 4. The issuer's path may also follow this one (RFC 8414 section 5).
      responses: &metadata
        "200":
          description: The metadata
          headers: &document
            Cache-Control: {$ref: "#/components/headers/Public"}
            Access-Control-Allow-Origin: {$ref: "#/components/headers/AnyOrigin"}
          content: {application/json: {schema: {$ref: "#/components/schemas/Metadata"}}}
        "415": {$ref: "#/components/responses/Refused"}
        "421": {$ref: "#/components/responses/Refused"}
        "503": {$ref: "#/components/responses/Retry"}
  /.well-known/oauth-authorization-server:
    servers:
      - {url: "{origin}", description: The issuer without its path, variables: {origin: {default: "https://eu.id.example"}}}
    get:
      operationId: getOAuthMetadata
      summary: Get the same metadata
      description: If the issuer has a path, append it to this one (RFC 8414 section 3.1), or put it before.
      responses: *metadata
  /jwks:
    servers:
      - *issuer
      - &operations
        url: "{operations}"
        description: "`listen.operations`. It answers every client, so do not expose it."
        variables: {operations: {default: "http://127.0.0.1:9090"}}
    get:
      operationId: getKeys
      summary: Get the keys of access tokens, signed introspection responses and identity assertions
      description: During a failover and for 3 minutes after it, the set also has the stand-in's failover keys.
      responses: &keys
        "200":
          description: The JWK set (RFC 7517 section 5). On the public listener, any origin may read it.
          headers: {Cache-Control: {$ref: "#/components/headers/Public"}}
          content: {application/jwk-set+json: {schema: {$ref: "#/components/schemas/JwkSet"}}}
        "415": {$ref: "#/components/responses/Refused"}
        "421": {$ref: "#/components/responses/Refused"}
        "503": {$ref: "#/components/responses/Retry"}
  /jwks/home:
    servers: [*issuer, *operations]
    get:
      operationId: getHomeKeys
      summary: Get the keys of `/jwks` without those of a stand-in
      responses: *keys
  /jwks/status-lists:
    servers: [*issuer, *operations]
    get:
      operationId: getStatusListKeys
      summary: Get the keys of status lists
      responses: *keys
  /jwks/border-grants:
    servers: [*issuer, *operations]
    get:
      operationId: getBorderGrantKeys
      summary: Get the keys of border grants
      responses: *keys
  /challenge:
    post:
      operationId: getChallenge
      summary: Get a nonce for the next proof
      description: draft-ietf-oauth-attestation-based-client-auth section 6.3, RFC 9449 section 8.
      responses:
        "200":
          description: The nonce
          headers:
            Cache-Control: {$ref: "#/components/headers/NoStore"}
            DPoP-Nonce: {$ref: "#/components/headers/Required"}
          content:
            application/json:
              schema:
                type: object
                required: [attestation_challenge]
                properties: {attestation_challenge: {$ref: "#/components/schemas/Base64Url"}}
        "415": {$ref: "#/components/responses/Refused"}
        "421": {$ref: "#/components/responses/Refused"}
        "503": {$ref: "#/components/responses/Retry"}
  /in-service:
    get:
      operationId: checkService
      summary: Ask whether this node serves the issuer's users now
      description: The health check by which a balancer chooses between a region and its stand-in.
      responses:
        "204": {description: It serves them}
        "415": {$ref: "#/components/responses/Refused"}
        "421": {$ref: "#/components/responses/Refused"}
        "503": {$ref: "#/components/responses/Retry"}
  /errors/{id}:
    get:
      operationId: explainError
      summary: Get the page that `error_uri` names
      parameters: [{name: id, in: path, required: true, schema: {$ref: "#/components/schemas/ErrorId"}}]
      responses:
        "200": {description: The cause and the remedy, content: &text {text/plain: {schema: {type: string}}}}
        "400": {$ref: "#/components/responses/PathNotUtf8"}
        "404": {$ref: "#/components/responses/Refused"}
        "415": {$ref: "#/components/responses/Refused"}
        "421": {$ref: "#/components/responses/Refused"}
        "503": {$ref: "#/components/responses/Retry"}
  /authorize:
    description: A region has no login. OpenID Connect Discovery 1.0 section 3 requires the endpoint.
    get:
      operationId: authorize
      summary: Refuse a login
      responses: &noLogin
        "400": {description: The page of `login_not_offered`, content: *text}
        "415": {$ref: "#/components/responses/Refused"}
        "421": {$ref: "#/components/responses/Refused"}
        "503": {$ref: "#/components/responses/Retry"}
    post: {operationId: authorizeWithForm, summary: Refuse a login, responses: *noLogin}

  /:
    servers: [*operations]
    get:
      operationId: getStatusPage
      summary: Show the status to a person
      responses:
        "200": {description: The page, content: {text/html: {schema: {type: string}}}}
        "503":
          description: The node has not observed its status yet
          headers: {Retry-After: {$ref: "#/components/headers/RetryAfter"}}
          content: *text
  /livez:
    servers: [*operations]
    get:
      operationId: checkLiveness
      summary: Ask whether the node needs a restart
      responses:
        "200":
          description: It needs none
          content: &liveness {application/json: {schema: {$ref: "#/components/schemas/Liveness"}}}
        "503": {description: It needs one, content: *liveness}
  /readyz:
    servers: [*operations]
    get:
      operationId: checkReadiness
      summary: Ask whether the node should get requests
      responses:
        "200":
          description: All health checks pass, or no other node replaces this one
          content: &readiness {application/json: {schema: {$ref: "#/components/schemas/Readiness"}}}
        "503": {description: It should get none, content: *readiness}
  /metrics:
    servers: [*operations]
    get:
      operationId: getMetrics
      summary: Get the metrics
      responses:
        "200": {description: OpenMetrics 1.0, content: {application/openmetrics-text: {schema: {type: string}}}}
        "500": {description: The metrics cannot be encoded}

components:
  securitySchemes:
    clientSecret: {type: http, scheme: basic, description: RFC 6749 section 2.3.1}
    clientCertificate: {type: mutualTLS, description: "RFC 8705 section 2: at `listen.mtls`, with `client_id`, which a gateway may omit"}
    attestation: {type: apiKey, in: header, name: OAuth-Client-Attestation}
    attestationProof: {type: apiKey, in: header, name: OAuth-Client-Attestation-PoP}
    gatewaySecret: {type: apiKey, in: header, name: Exequatur-Authorization, description: "`Basic`, as for a client"}
    gatewaySecretForOneHop: {type: apiKey, in: header, name: Proxy-Authorization, description: "The same, but many proxies drop it"}
    accessToken: {type: http, scheme: bearer, description: The caller's token. A bound one has the scheme `DPoP`.}
    transmitter: {type: http, scheme: bearer, bearerFormat: global-token-revocation+jwt}

  parameters:
    DPoP: {name: DPoP, in: header, description: The proof of a key (RFC 9449 section 4), schema: {type: string}}

  headers:
    Required: {required: true, schema: {$ref: "#/components/schemas/Text"}}
    NoStore: {required: true, schema: {type: string, const: no-store}}
    Public: {required: true, schema: {type: string, pattern: "^public, max-age=[0-9]+(, stale-if-error=[0-9]+)?$"}}
    AnyOrigin: {required: true, schema: {type: string, const: "*"}}
    RetryAfter: {required: true, description: Seconds, schema: {type: integer, minimum: 1}}
    Nonce: {description: "For the next proof, if the request had one", schema: {$ref: "#/components/schemas/Base64Url"}}
    AsOf:
      required: true
      description: The node knows all revocations up to this time, in seconds since 1970
      schema: {type: integer}

  responses:
    Refused:
      description: The request is refused. 415 is also for any `Content-Encoding`, and 421 for another region's host.
      headers:
        Cache-Control: {$ref: "#/components/headers/NoStore"}
        X-Request-Id: {$ref: "#/components/headers/Required"}
        DPoP-Nonce: {$ref: "#/components/headers/Nonce"}
        OAuth-Client-Attestation-Challenge: {$ref: "#/components/headers/Nonce"}
      content: &error {application/json: {schema: {$ref: "#/components/schemas/Error"}}}
    Challenge:
      description: The credentials or the token are not accepted (RFC 6749 section 5.2, RFC 6750 section 3)
      headers: {WWW-Authenticate: {$ref: "#/components/headers/Required"}}
      content: *error
    Forbidden:
      description: The user may not make this request here. Like each refusal of `/verify`, it has its body in a header too.
      headers:
        WWW-Authenticate: {$ref: "#/components/headers/Required"}
        Exequatur-Error: {$ref: "#/components/headers/Required"}
        Exequatur-Home: {description: "The user's home region, if it lets this region's gateway forward the request", schema: {type: string}}
      content: *error
    Retry:
      description: Send the request again later
      headers: {Retry-After: {$ref: "#/components/headers/RetryAfter"}}
      content: *error
    GatewayFault:
      description: The gateway's own credentials or parameters are wrong. It passes the status on, so that is no 4xx.
      content: *error
    PathNotUtf8: {description: The decoded path is not UTF-8, content: *text}

  schemas:
    Text: {type: string, minLength: 1}
    Strings: {type: array, items: {type: string}}
    Url: {type: string, format: uri}
    Base64Url: {type: string, pattern: "^[A-Za-z0-9_-]+$"}
    Jwt: {type: string, pattern: '^[A-Za-z0-9_-]+\.[A-Za-z0-9_-]+\.[A-Za-z0-9_-]+$'}
    ErrorId: {type: string, pattern: "^[a-z0-9_]+$"}
    SubjectId:
      description: RFC 9493 section 3, in one of `subject_formats`
      type: object
      properties: {format: {type: string}, iss: {type: string}, sub: {type: string}, email: {type: string}}
    ClientCredentials:
      description: RFC 6749 section 2.3.1, RFC 7523 section 2.2. A request authenticates in one way only.
      type: object
      properties:
        client_id: {type: string}
        client_secret: {type: string, description: Every client with a secret may send it here instead of by HTTP Basic}
        client_assertion: {type: string}
        client_assertion_type: {type: string}
    TokenForm:
      type: object
      allOf: [{$ref: "#/components/schemas/ClientCredentials"}]
      required: [token]
      properties:
        token: {$ref: "#/components/schemas/Text"}
        token_type_hint: {type: string, description: Ignored}
    VerifyForm:
      type: object
      allOf: [{$ref: "#/components/schemas/TokenForm"}]
      anyOf: [{required: [resource]}, {required: [route]}]
      properties:
        route: {$ref: "#/components/schemas/Text"}
        resource: {$ref: "#/components/schemas/Text"}
        scope: {$ref: "#/components/schemas/Strings"}
        role: {$ref: "#/components/schemas/Strings"}
        exchange: {type: string, enum: ["true", "false"]}
    TokenRequest:
      type: object
      allOf: [{$ref: "#/components/schemas/ClientCredentials"}]
      required: [grant_type]
      properties:
        grant_type: {type: string}
        subject_token: {type: string}
        subject_token_type: {type: string, description: RFC 8693 section 3}
        actor_token: {type: string}
        actor_token_type: {type: string}
        requested_token_type: {type: string}
        assertion: {type: string, description: A border grant or an identity assertion}
        refresh_token: {type: string}
        resource:
          type: string
          description: >-
            RFC 8707 section 2. Repetitions must name the same target. Without `resource` and `audience`, the target
            is the client's only resource, or its only one with all requested scopes. That of a refresh is the
            resource for which the login began.
        audience: {type: string, description: Repetitions must name the same target}
        scope:
          type: string
          description: >-
            `openid` and `offline_access` are left out, unless the target has such a scope. Another scope must remain.
        authorization_details: {type: string, description: A JSON array (RFC 9396 section 2)}
      oneOf:
        - properties: {grant_type: {const: "urn:ietf:params:oauth:grant-type:token-exchange"}}
          required: [subject_token, subject_token_type]
        - {properties: {grant_type: {const: "urn:ietf:params:oauth:grant-type:jwt-bearer"}}, required: [assertion]}
        - {properties: {grant_type: {const: refresh_token}}, required: [refresh_token]}
        - {properties: {grant_type: {const: client_credentials}}}
    TokenResponse:
      description: RFC 8693 section 2.2.1, RFC 6749 section 5.1
      type: object
      required: [access_token, token_type, expires_in]
      additionalProperties: false
      properties:
        access_token: {$ref: "#/components/schemas/Text"}
        issued_token_type: {type: string, pattern: "^urn:ietf:params:oauth:token-type:(access_token|jwt|id-jag)$"}
        token_type: {enum: [Bearer, DPoP, N_A]}
        expires_in: {type: integer, minimum: 0}
        refresh_token: {$ref: "#/components/schemas/Text"}
        scope: {$ref: "#/components/schemas/Text"}
        authorization_details: {type: array, items: {type: object, required: [type]}}
    Introspection:
      description: RFC 7662 section 2.2. An active token also has the claims that the region's rules write.
      type: object
      required: [active]
      oneOf:
        - {properties: {active: {const: false}}, additionalProperties: false}
        - required: [iss, aud, exp]
          properties:
            active: {const: true}
            iss: {$ref: "#/components/schemas/Url"}
            sub: {type: string}
            aud: {type: string}
            client_id: {type: string}
            scope: {type: string}
            token_type: {enum: [Bearer, DPoP]}
            jti: {type: string}
            iat: {type: integer}
            exp: {type: integer}
            act: {type: object, description: RFC 8693 section 4.1}
            cnf: {type: object, description: "RFC 9449 section 6.2, RFC 8705 section 3.2"}
    Error:
      description: RFC 6749 section 5.2. `error_id` is stable.
      type: object
      required: [error, error_id, error_description, error_uri, request_id]
      properties:
        error:
          enum: [insufficient_scope, insufficient_user_authentication, invalid_authorization_details, invalid_client,
            invalid_dpop_proof, invalid_grant, invalid_request, invalid_scope, invalid_target, invalid_token,
            temporarily_unavailable, unauthorized_client, unsupported_grant_type, unsupported_token_type,
            use_attestation_challenge, use_dpop_nonce, use_fresh_attestation]
        error_id: {$ref: "#/components/schemas/ErrorId"}
        error_description: {type: string}
        error_uri: {$ref: "#/components/schemas/Url"}
        request_id: {type: string}
        acr_values: {type: string, description: RFC 9470 section 3}
        max_age: {type: integer, description: RFC 9470 section 3}
        home_issuer: {$ref: "#/components/schemas/Url"}
        scope: {type: string}
    Metadata:
      description: RFC 8414 section 2. `revocation_endpoint` needs HTTPS.
      type: object
      required: [issuer, authorization_endpoint, token_endpoint, introspection_endpoint, challenge_endpoint, jwks_uri,
        status_list_aggregation_endpoint, revocation_feed_endpoint, grant_types_supported, response_types_supported,
        token_endpoint_auth_methods_supported, federation_issuers, home_jwks_uri, status_list_jwks_uri,
        border_grant_jwks_uri]
      additionalProperties: false
      properties:
        issuer: {$ref: "#/components/schemas/Url"}
        jwks_uri: {$ref: "#/components/schemas/Url"}
        home_jwks_uri: {$ref: "#/components/schemas/Url"}
        status_list_jwks_uri: {$ref: "#/components/schemas/Url"}
        border_grant_jwks_uri: {$ref: "#/components/schemas/Url"}
        federation_issuers: {$ref: "#/components/schemas/Strings"}
        mtls_endpoint_aliases: {type: object, additionalProperties: {$ref: "#/components/schemas/Url"}}
        tls_client_certificate_bound_access_tokens: {const: true}
        access_token_signing: {const: delegated}
      patternProperties:
        _endpoint$: {$ref: "#/components/schemas/Url"}
        _supported$: {$ref: "#/components/schemas/Strings"}
    JwkSet:
      type: object
      required: [keys]
      properties:
        keys:
          type: array
          items:
            type: object
            required: [kty, kid, alg, use]
            additionalProperties: false
            properties: {use: {const: sig}, x5c: {$ref: "#/components/schemas/Strings"}}
            patternProperties: {"^(kty|kid|alg|crv|x|y|n|e)$": {type: string}}
    Liveness:
      type: object
      required: [live]
      properties: {live: {type: boolean}, reason: {type: string}}
    Readiness:
      type: object
      required: [ready, checks]
      properties:
        ready: {type: boolean}
        checks:
          type: array
          items:
            type: object
            required: [name, ready]
            properties: {name: {type: string}, ready: {type: boolean}, reason: {type: string}}
