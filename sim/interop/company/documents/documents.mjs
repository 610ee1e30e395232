// The services `invoices` and `reports`, on jose. Both need Keycloak's realm role `reader`.

import { createServer } from "node:http";
import { createRemoteJWKSet, jwtVerify } from "jose";

const keys = createRemoteJWKSet(new URL(process.env.JWKS_URL));
const expected = { issuer: process.env.ISSUER, audience: "shop-api", algorithms: ["RS256"] };

async function answer(request) {
  if (request.method === "OPTIONS") return [200, {}];
  try {
    const { payload } = await jwtVerify(request.headers.authorization?.replace("Bearer ", ""), keys, expected);
    if (!payload.realm_access?.roles.includes("reader")) return [403, { error: "no reader" }];
    return [200, { iss: payload.iss, sub: payload.sub, azp: payload.azp }];
  } catch (error) {
    return [401, { error: error.message }];
  }
}

createServer(async (request, response) => {
  // With all headers, the trial sees what has reached the service.
  console.log("request", request.url, ...request.rawHeaders);
  const [status, body] = await answer(request);
  response.writeHead(status, {
    "Content-Type": "application/json",
    "Access-Control-Allow-Origin": "https://app.example",
    "Access-Control-Allow-Headers": "Authorization",
  });
  response.end(JSON.stringify(body));
}).listen(process.env.PORT, "127.0.0.1");
