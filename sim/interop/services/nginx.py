"""nginx with a script in njs that verifies tokens."""

from service import Gateway

CONFIGURATION = """
load_module /usr/lib/nginx/modules/ngx_http_js_module.so;
daemon off;
pid nginx.pid;
error_log nginx-error.log;
events {}
http {
    access_log off;
    js_import token.js;
    server {
        listen 127.0.0.1:8000;
        location / {
            auth_request /token;
            proxy_pass http://127.0.0.1:8080;
        }
        location = /token {
            internal;
            js_content token.check;
        }
    }
}
"""
# njs has no JWK in this version, so the keys are PEM files. ES256 signatures are verified as they are.
SCRIPT = """
import fs from 'fs';

const KEYS = '{keys}';
const ALGORITHM = {{ name: 'ECDSA', namedCurve: 'P-256' }};

function read(part) {{
    return JSON.parse(Buffer.from(part, 'base64url').toString());
}}

async function claims(authorization) {{
    const parts = authorization.replace(/^Bearer /i, '').split('.');
    const header = read(parts[0]);
    if (header.alg !== 'ES256' || !/^[\\w-]+$/.test(header.kid)) {{
        throw new Error('unknown key');
    }}
    const pem = fs.readFileSync(`${{KEYS}}/${{header.kid}}.pem`, 'utf8').replace(/-----.*-----|\\n/g, '');
    const key = await crypto.subtle.importKey('spki', Buffer.from(pem, 'base64'), ALGORITHM, false, ['verify']);
    const signed = Buffer.from(`${{parts[0]}}.${{parts[1]}}`);
    const how = {{ name: 'ECDSA', hash: 'SHA-256' }};
    if (!await crypto.subtle.verify(how, key, Buffer.from(parts[2], 'base64url'), signed)) {{
        throw new Error('wrong signature');
    }}
    return read(parts[1]);
}}

async function check(r) {{
    try {{
        const found = await claims(r.headersIn.Authorization);
        const isValid = found.iss === 'https://eu.id.example' && found.aud === 'https://api.eu.example/orders' &&
            found.exp > Date.now() / 1000;
        r.return(!isValid ? 401 : found.scope.split(' ').includes('orders:read') ? 204 : 403);
    }} catch (error) {{
        r.return(401);
    }}
}}

export default {{ check }};
"""


class Nginx(Gateway):
    title = "nginx with njs"
    debian = ["nginx", "libnginx-mod-http-js"]

    def start_gateway(self):
        self.write("token.js", SCRIPT.format(keys=self.export_keys()))
        file = self.write("nginx.conf", CONFIGURATION)
        return self.spawn("nginx", "-p", self.directory, "-c", file)

    def try_script(self):
        """Tokens verified by a script, with keys of `keys export`."""
        self.require_offline(self.verifies)
        self.require_statuses()
