"""A web application behind oauth2-proxy. It calls `invoices` with the token that it gets from the proxy."""

import json
import urllib.request

from readers import Handler, serve


class Portal(Handler):
    audience = "shop-api"

    def token(self):
        return self.headers.get("X-Forwarded-Access-Token", "")

    def answer(self, claims):
        headers = {"Authorization": f"Bearer {self.token()}"}
        with urllib.request.urlopen(urllib.request.Request("https://api.example/invoices/", headers=headers)) as answer:
            return {"invoices": json.load(answer)}


serve(Portal)
