# The gateway `gateway` of the region eu-central, for Envoy.
# Written by `exequatur config export envoy`. Do not edit it: export it again.
# Keep this file private, because it contains the gateway's secret.
#
#   asks https://eu.id.example
#   route 1: orders.example.com/ to http://127.0.0.1:8080

layered_runtime:
  layers:
  - name: static
    static_layer: { re2.max_program_size.error_level: 10000 }

static_resources:
  listeners:
  - address: { socket_address: { address: "0.0.0.0", port_value: 80 } }
    filter_chains:
    - filters:
      - name: envoy.filters.network.http_connection_manager
        typed_config:
          "@type": type.googleapis.com/envoy.extensions.filters.network.http_connection_manager.v3.HttpConnectionManager
          stat_prefix: gateway
          # Without TLS, a proxy is in front of this one, and has described the client.
          use_remote_address: false
          max_request_headers_kb: 96              # a token with 200 groups has 12 KB
          stream_idle_timeout: 3600s
          upgrade_configs: [{ upgrade_type: websocket }]
          common_http_protocol_options: { headers_with_underscores_action: DROP_HEADER }
          # A client must set neither the user's identity nor the gateway's credentials. The prefix has no `-`,
          # because some services read `Exequatur.Roles` as `Exequatur-Roles`.
          early_header_mutation_extensions:
          - name: envoy.http.early_header_mutation.header_mutation
            typed_config:
              "@type": type.googleapis.com/envoy.extensions.http.early_header_mutation.header_mutation.v3.HeaderMutation
              mutations:
              - append: { header: { key: forwarded-by-exequatur, value: "%REQ(exequatur-forwarded)%" } }
              - remove_on_match: { key_matcher: { prefix: exequatur } }
          local_reply_config:
            mappers:
            # No region answers 511, which is `status_on_error`.
            - filter: { status_code_filter: { comparison: { op: EQ, value: { default_value: 511, runtime_key: unused } } } }
              status_code: 503
              headers_to_add: [{ header: { key: retry-after, value: "3" } }]
              body_format_override:
                json_format: { error: temporarily_unavailable, error_id: gateway_region_unreachable, error_description: "The gateway got no decision about the token from its region. Try again later.", request_id: "%REQ(x-request-id)%" }
            - filter: { response_flag_filter: { flags: [UH, UF, UC, UR, UT, UO, UPE] } }
              status_code: 502
              body_format_override:
                json_format: { error: temporarily_unavailable, error_id: gateway_service_unreachable, error_description: "The gateway got no answer from the service, or from the gateway of the home region. The request may have arrived there.", request_id: "%REQ(x-request-id)%" }
          route_config:
            request_headers_to_remove: [forwarded-by-exequatur]
            request_headers_to_add:
            - { header: { key: x-forwarded-host, value: "%DYNAMIC_METADATA(exequatur:host)%" }, append_action: OVERWRITE_IF_EXISTS_OR_ADD }
            virtual_hosts:
            - name: gateway
              domains: ["*"]
              # The first route that matches decides. The service gets the path as it is matched here.
              routes:
              - match: { safe_regex: { regex: '(?://|[^?]*(?i:/(?:\.|%2e){1,2}(?:[/;?]|%20|%3b|$)|[\x5c#]|%(?:2f|5c|[01][0-9a-f])|%25(?:2e|2f|5c)|%(?:3[0-9]|[46][1-9a-f]|[57][0-9a]))).*' } }
                direct_response: { status: 400 }
                metadata: { filter_metadata: { before: { ambiguous: true } } }
              - match:
                  safe_regex: { regex: '/.*' }
                  headers:
                  - { name: ":authority", string_match: { safe_regex: { regex: '(?i:orders\.example\.com)(?::[0-9]+)?' } } }
                route: { cluster: service_1, timeout: 0s }
                request_headers_to_remove: [Exequatur-Authorization, Exequatur-Error, Exequatur-Forwarded, Exequatur-Home, Proxy-Authorization, X-Forwarded-Email, X-Forwarded-Groups, X-Forwarded-Preferred-Username, X-Auth-Request-Access-Token, X-Auth-Request-Email, X-Auth-Request-Groups, X-Auth-Request-Preferred-Username, X-Auth-Request-Redirect, X-Auth-Request-User, GAP-Auth, X-Forwarded-Access-Token, X-Forwarded-User, Exequatur-Claims]
                typed_per_filter_config:
                  envoy.filters.http.ext_authz:
                    "@type": type.googleapis.com/envoy.extensions.filters.http.ext_authz.v3.ExtAuthzPerRoute
                    check_settings:
                      context_extensions: { query: "route=orders.example.com/" }
              - match: { safe_regex: { regex: '.*' } }
                direct_response: { status: 404 }
                metadata: { filter_metadata: { before: { none: true } } }
          http_filters:
          - name: before
            typed_config:
              "@type": type.googleapis.com/envoy.extensions.filters.http.lua.v3.Lua
              default_source_code:
                inline_string: |
                  local origins = { ["https://shop.example.com"] = true, }
                  local function refuse(handle, status, members)
                    local id = (handle:headers():get("x-request-id") or ""):gsub("[^%w-]", "")
                    local headers = { [":status"] = status, ["content-type"] = "application/json", ["cache-control"] = "no-store" }
                    handle:respond(headers, "{" .. members .. ',"request_id":"' .. id .. '"}')
                  end
                  function envoy_on_request(handle)
                    local headers, route = handle:headers(), handle:metadata()
                    local notes = handle:streamInfo():dynamicMetadata()
                    notes:set("exequatur", "host", headers:get(":authority"))
                    if origins[headers:get("origin") or ""] then
                      notes:set("exequatur", "origin", headers:get("origin"))
                      local method = headers:get("access-control-request-method")
                      if method and headers:get(":method") == "OPTIONS" then
                        return handle:respond({
                          [":status"] = "204",
                          ["access-control-allow-methods"] = method,
                          ["access-control-allow-headers"] = headers:get("access-control-request-headers"),
                          ["access-control-max-age"] = "600",
                        })
                      end
                    end
                    if route:get("none") then
                      return refuse(handle, "404", '"error":"invalid_request","error_id":"gateway_no_route","error_description":"The gateway has no route for this host and path. Check the URL."')
                    elseif route:get("ambiguous") then
                      return refuse(handle, "400", '"error":"invalid_request","error_id":"gateway_path_ambiguous","error_description":"A service could read this path as another one. Send it without dot segments, encoded slashes or needless escapes, and in the spelling of its route."')
                    elseif route:get("oauth2_proxy") then
                      headers:replace("authorization", "Bearer " .. (headers:get("x-forwarded-access-token") or ""))
                    end
                  end
                  -- A browser refuses an answer that has a CORS header twice, so those of a service have priority.
                  function envoy_on_response(handle)
                    local headers = handle:headers()
                    if headers:get("access-control-allow-origin") then return end
                    headers:add("vary", "Origin")
                    local notes = handle:streamInfo():dynamicMetadata():get("exequatur") or {}
                    if not notes.origin then return end
                    headers:add("access-control-allow-origin", notes.origin)
                    headers:replace("access-control-allow-credentials", "true")
                    if not notes.passed then headers:add("access-control-expose-headers", "WWW-Authenticate, Retry-After") end
                  end
          - name: envoy.filters.http.ext_authz
            typed_config:
              "@type": type.googleapis.com/envoy.extensions.filters.http.ext_authz.v3.ExtAuthz
              transport_api_version: V3
              allowed_headers: { patterns: [{ exact: authorization }, { exact: dpop }] }
              failure_mode_allow: false
              status_on_error: { code: NetworkAuthenticationRequired }
              clear_route_cache: true
              grpc_service:
                # Without `authority`, Envoy sends the cluster's name, by which no proxy before the region routes.
                envoy_grpc: { cluster_name: region, authority: "eu.id.example" }
                timeout: 5s
                initial_metadata:
                - { key: exequatur-authorization, value: "Basic CREDENTIALS" }
                # A balancer chooses the machine by this header, because it does not read the question.
                - { key: exequatur-affinity, value: "%REQ(dpop?authorization):4096%" }
          - name: after
            typed_config:
              "@type": type.googleapis.com/envoy.extensions.filters.http.lua.v3.Lua
              default_source_code:
                inline_string: |
                  local cookies = { }
                  local function refuse(handle, status, members)
                    local id = (handle:headers():get("x-request-id") or ""):gsub("[^%w-]", "")
                    local headers = { [":status"] = status, ["content-type"] = "application/json", ["cache-control"] = "no-store" }
                    handle:respond(headers, "{" .. members .. ',"request_id":"' .. id .. '"}')
                  end
                  local function is_of_oauth2_proxy(cookie)
                    for _, name in ipairs(cookies) do
                      local rest = cookie:sub(1, #name) == name and cookie:sub(#name + 1):match("^[^=]*")
                      if rest and (rest == "" or rest:find("^_%d+$") or rest:find("^_csrf") or rest:find("^_.*_csrf")) then return true end
                    end
                  end
                  local function remove_cookies(headers)
                    local kept = {}
                    for index = 0, headers:getNumValues("cookie") - 1 do
                      for cookie in headers:getAtIndex("cookie", index):gmatch("[^;%s][^;]*") do
                        if not is_of_oauth2_proxy(cookie) then kept[#kept + 1] = cookie end
                      end
                    end
                    headers:remove("cookie")
                    if #kept > 0 then headers:add("cookie", table.concat(kept, "; ")) end
                  end
                  function envoy_on_request(handle)
                    local headers, route = handle:headers(), handle:metadata()
                    local subject = headers:get("exequatur-subject") or ""
                    if not route:get("forwards") then
                      if headers:get("exequatur-home") then
                        return refuse(handle, "403", '"error":"insufficient_scope","error_id":"home_region_elsewhere","error_description":"The user belongs to another region, whose address this gateway does not know."')
                      elseif subject == "" then
                        return handle:respond({ [":status"] = "511" })
                      end
                      if #cookies > 0 then remove_cookies(headers) end
                      if route:get("oauth2_proxy") then
                        headers:replace("x-forwarded-access-token", headers:get("authorization"):match(" +(.*)"))
                        headers:replace("x-forwarded-user", subject)
                      end
                    end
                    -- A further proxy would drop each header that the client names in `Connection`.
                    if headers:get("upgrade") then headers:replace("connection", "upgrade") end
                    handle:streamInfo():dynamicMetadata():set("exequatur", "passed", true)
                  end
          # Envoy goes on after a fault in a script. This filter then refuses the request.
          - name: envoy.filters.http.rbac
            typed_config:
              "@type": type.googleapis.com/envoy.extensions.filters.http.rbac.v3.RBAC
              rules:
                action: ALLOW
                policies:
                  passed:
                    permissions: [{ any: true }]
                    principals:
                    - sourced_metadata: { metadata_matcher: { filter: exequatur, path: [{ key: passed }], value: { bool_match: true } } }
          - name: envoy.filters.http.router
            typed_config:
              "@type": type.googleapis.com/envoy.extensions.filters.http.router.v3.Router
              suppress_envoy_headers: true
  clusters:
  - name: region
    type: STRICT_DNS
    dns_lookup_family: V4_PREFERRED
    load_assignment:
      cluster_name: region
      endpoints:
      - lb_endpoints:
        - endpoint: { address: { socket_address: { address: "eu.id.example", port_value: 443 } } }
    transport_socket:
      name: envoy.transport_sockets.tls
      typed_config:
        "@type": type.googleapis.com/envoy.extensions.transport_sockets.tls.v3.UpstreamTlsContext
        sni: "eu.id.example"
        common_tls_context:
          tls_params: { tls_maximum_protocol_version: TLSv1_3 }
          validation_context:
            trusted_ca: { filename: "/etc/ssl/certs/ca-certificates.crt" }
            match_typed_subject_alt_names: [{ san_type: DNS, matcher: { exact: "eu.id.example" } }]
    typed_extension_protocol_options:
      envoy.extensions.upstreams.http.v3.HttpProtocolOptions:
        "@type": type.googleapis.com/envoy.extensions.upstreams.http.v3.HttpProtocolOptions
        explicit_http_config: { http2_protocol_options: {} }
  - name: service_1
    type: STRICT_DNS
    dns_lookup_family: V4_PREFERRED
    load_assignment:
      cluster_name: service_1
      endpoints:
      - lb_endpoints:
        - endpoint: { address: { socket_address: { address: "127.0.0.1", port_value: 8080 } } }
