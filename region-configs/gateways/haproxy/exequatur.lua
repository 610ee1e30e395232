-- /etc/haproxy/exequatur.lua: the action `lua.verify`, which asks the region about a request.
-- Steps and reasons: node/docs/services/other-proxies.md.

local issuer = assert(os.getenv("EXEQUATUR_ISSUER"), "EXEQUATUR_ISSUER is not set")
local credentials = assert(os.getenv("GATEWAY_CREDENTIALS"), "GATEWAY_CREDENTIALS is not set")

core.register_action("verify", { "http-req" }, function(txn, query)
  local sent = txn.http:req_get_headers()
  local asked = {
    ["exequatur-authorization"] = { "Basic " .. credentials },
    ["x-forwarded-method"] = { txn.f:method() },
    ["x-forwarded-proto"] = { txn.f:ssl_fc() == 1 and "https" or "http" },
    ["x-forwarded-host"] = { sent["host"] and sent["host"][0] or "" },
    ["x-forwarded-uri"] = { txn.f:pathq() },
  }
  for _, name in ipairs({ "authorization", "dpop" }) do
    if sent[name] then asked[name] = { sent[name][0] } end
  end
  -- HAProxy tries four times.
  local answer = core.httpclient():get({ url = issuer .. "/verify?" .. query, headers = asked, timeout = 2000 })

  if answer.status == 200 and answer.headers["exequatur-subject"] then
    for name, values in pairs(answer.headers) do
      if name == "authorization" or name:find("^exequatur%-") then
        txn.http:req_set_header(name, values[0])
      end
    end
    txn:set_var("txn.allowed", true)
    return
  end
  -- No region has answered: these statuses are of HAProxy's own client, a proxy on the way, or a maintenance page.
  if answer.status < 400 or answer.status == 502 or answer.status == 504 then answer = { status = 503 } end
  local reply = txn:reply({ status = answer.status, body = answer.body })
  for _, name in ipairs({ "content-type", "retry-after", "www-authenticate" }) do
    local values = answer.headers and answer.headers[name]
    if values then reply:add_header(name, values[0]) end
  end
  txn:done(reply)
end, 1)
