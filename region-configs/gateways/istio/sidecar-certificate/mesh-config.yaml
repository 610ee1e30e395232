# Values for the chart of istiod. Add the provider to those that the mesh has: Helm replaces a list as a whole.
meshConfig:
  extensionProviders:
  - name: exequatur-orders
    envoyExtAuthzHttp:
      service: mtls.exequatur.internal
      port: 80
      # Keep the `?`. Envoy appends the caller's path, which then lies in the query, where no proxy resolves `..`.
      pathPrefix: "/verify/resource=orders;scope=orders:read;exchange=true?"
      timeout: 5s                                 # by default ten minutes
      statusOnError: "503"                        # by default 403, which a client would not try again
      includeRequestHeadersInCheck: [authorization, dpop]
      includeAdditionalHeadersInCheck:
        # A DPoP proof names the request. Envoy fills these in.
        x-forwarded-method: "%REQ(:METHOD)%"
        x-forwarded-proto: "%REQ(:SCHEME)%"
        x-forwarded-host: "%REQ(:AUTHORITY)%"
        x-forwarded-uri: "%REQ(:PATH)%"
      # These replace the caller's headers of the same names.
      headersToUpstreamOnAllow: [authorization, "exequatur-*"]
      headersToDownstreamOnDeny: [content-type, www-authenticate]
