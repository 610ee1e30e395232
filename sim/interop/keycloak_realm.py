"""The realm of node/docs/providers/keycloak.md, and what its administrators, users and applications do."""

import hmac
import time
import urllib.parse
import uuid

import requests

from browser import CALLBACK, Browser
from process import require, wait_for
from provider import PASSWORD, SECRET
from region import decoded

SERVER = "http://127.0.0.1:8080"
ISSUER = f"{SERVER}/realms/global"
OIDC = f"{ISSUER}/protocol/openid-connect"
OFFLINE = "openid offline_access"
LIGHTWEIGHT = {"client.use.lightweight.access.token.enabled": "true"}


def send(method, url, token=None, **options):
    headers = {"Accept": "application/json"} | ({"Authorization": f"Bearer {token}"} if token else {})
    answer = requests.request(method, url, headers=headers, timeout=60, **options)
    require(answer.ok, f"Keycloak accepts {method} {url}", f"{answer.status_code}: {answer.text}")
    return answer


def grant(client, grant_type, **form):
    """Returns Keycloak's tokens. It ignores the secret if the client is public."""
    credentials = {"client_id": client, "client_secret": SECRET}
    return send("POST", f"{OIDC}/token", data=credentials | form | {"grant_type": grant_type}).json()


def wait_until_after(second):
    """Keycloak's times are whole seconds, so an action is later than another only from the next second on."""
    wait_for("a later second", lambda: int(time.time()) > second)


def one_time_password(secret):
    """Returns the current code of RFC 6238."""
    digest = hmac.digest(secret.encode(), (int(time.time()) // 30).to_bytes(8, "big"), "sha1")
    number = int.from_bytes(digest[digest[-1] % 16 :][:4], "big") % 2**31
    return f"{number % 10**6:06}"


class LoopbackSession(requests.Session):
    """Sends secure cookies without TLS. Browsers do that on loopback, and Keycloak relies on it."""

    def prepare_request(self, request):
        for cookie in self.cookies:
            cookie.secure = False
        return super().prepare_request(request)


class Device(Browser):
    """A browser that can fill in Keycloak's forms."""

    def __init__(self, signs_others_out=False):
        super().__init__()
        self.unused = ["cancel-aia"] if signs_others_out else ["cancel-aia", "logout-sessions"]
        self.session = LoopbackSession()

    def fill(self, form, answers):
        fields = super().fill(form, answers)
        if "logout-sessions" in fields:
            fields["logout-sessions"] = "on"
        if "totpSecret" in fields:
            fields |= {"totp": one_time_password(fields["totpSecret"]), "userLabel": "phone"}
        return {name: value for name, value in fields.items() if name not in self.unused}


class Login:
    """A login in a browser, with its tokens. `request` are further parameters of the authorization request."""

    def __init__(self, user, device=None, client="shop", **request):
        self.user, self.device, self.client = user, device or Device(), client
        request = {"response_type": "code", "client_id": client, "redirect_uri": CALLBACK, "scope": "openid"} | request
        passwords = dict.fromkeys(["password", "password-new", "password-confirm"], PASSWORD)
        url = f"{OIDC}/auth?{urllib.parse.urlencode(request)}"
        returned = self.device.visit(url, username=user["username"], **passwords)
        require("code" in returned, "Keycloak returns a code", returned)
        self.tokens = grant(client, "authorization_code", code=returned["code"], redirect_uri=CALLBACK)

    @property
    def token(self):
        return self.tokens["access_token"]

    @property
    def claims(self):
        return decoded(self.token)[1]

    def renew(self):
        self.tokens = grant(self.client, "refresh_token", refresh_token=self.tokens["refresh_token"])

    def log_out(self, **request):
        query = urllib.parse.urlencode(request | {"id_token_hint": self.tokens["id_token"]})
        self.device.visit(f"{OIDC}/logout?{query}")

    def is_alive(self):
        """Returns whether Keycloak itself still accepts the access token."""
        return requests.get(f"{OIDC}/userinfo", headers={"Authorization": f"Bearer {self.token}"}, timeout=60).ok


class Realm:
    """The admin API. It saves the start of a Java program that each call of `kcadm.sh` costs."""

    def __init__(self, password):
        self.password, self.token = password, None

    def access_token(self):
        if not self.token or decoded(self.token)[1]["exp"] < time.time() + 30:
            form = {"grant_type": "password", "client_id": "admin-cli", "username": "admin", "password": self.password}
            answer = send("POST", f"{SERVER}/realms/master/protocol/openid-connect/token", data=form)
            self.token = answer.json()["access_token"]
        return self.token

    def admin(self, method, path, body=None):
        return send(method, f"{SERVER}/admin/realms/global/{path}", self.access_token(), json=body)

    def add_user(self, organizations=("acme-eu",)):
        name = uuid.uuid4().hex
        user = {"username": name, "email": f"{name}@example.com", "firstName": "Noah", "lastName": "Example"}
        account = {"enabled": True, "credentials": [{"type": "password", "value": PASSWORD}]}
        user["id"] = self.admin("POST", "users", user | account).headers["Location"].rsplit("/", 1)[1]
        for alias in organizations:
            ids = {found["alias"]: found["id"] for found in self.admin("GET", "organizations").json()}
            self.admin("POST", f"organizations/{ids[alias]}/members", user["id"])
        return user

    def update_user(self, user, **settings):
        self.admin("PUT", f"users/{user['id']}", user | settings)

    def reset_password(self, user, temporary=False):
        self.admin("PUT", f"users/{user['id']}/reset-password", {"value": PASSWORD, "temporary": temporary})

    def client(self, name):
        return self.admin("GET", f"clients?clientId={name}").json()[0]

    def update_client(self, name, attributes, **settings):
        client = self.client(name)
        self.admin("PUT", f"clients/{client['id']}", client | settings | {"attributes": attributes})

    def add_client(self, name, attributes, audiences):
        """Adds a client like `shop` that has a secret and a service account, and whose tokens `shop` may exchange."""
        shop = self.client("shop")
        mapper = next(mapper for mapper in shop["protocolMappers"] if mapper["name"] == "exequatur")
        mappers = [
            mapper | {"id": None, "name": audience, "config": mapper["config"] | {"included.custom.audience": audience}}
            for audience in [mapper["config"]["included.custom.audience"], "shop", *audiences]
        ]
        client = {"clientId": name, "secret": SECRET, "serviceAccountsEnabled": True, "redirectUris": [CALLBACK]}
        claims = {"defaultClientScopes": [*shop["defaultClientScopes"], "service_account"], "protocolMappers": mappers}
        self.admin("POST", "clients", client | claims | {"attributes": attributes})

    def set_stream(self, receiver, status):
        token = grant(receiver, "client_credentials", client_secret=self.client(receiver)["secret"])["access_token"]
        url = f"{ISSUER}/ssf/transmitter/streams"
        stream = send("GET", url, token).json()[0]["stream_id"]
        send("POST", f"{url}/status", token, json={"stream_id": stream, "status": status})

    def actions(self):
        """Returns what each row of the page's table does to a `Login`."""

        def admin(method, path):
            return lambda login: self.admin(method, path.format(**login.claims))

        def change_password(**device):
            return lambda login: Login(login.user, Device(**device), kc_action="UPDATE_PASSWORD")

        def log_out_and_return(login):
            login.log_out(post_logout_redirect_uri=CALLBACK)

        def sign_device_out(login):
            send("DELETE", f"{ISSUER}/account/sessions/{login.claims['sid']}", Login(login.user).token)

        def set_not_before(_):
            self.admin("PUT", "", {"notBefore": int(time.time())})
            self.admin("POST", "push-revocation")

        def revoke(login):
            send("POST", f"{OIDC}/revoke", data={"client_id": login.client, "token": login.tokens["refresh_token"]})

        sign_out = admin("POST", "users/{sub}/logout")
        revoke_consent = admin("DELETE", "users/{sub}/consents/shop")
        return {
            "The user logs out, and returns to the application": log_out_and_return,
            "The user logs out, and stays on Keycloak's page": Login.log_out,
            "The user signs a device out in the account console": sign_device_out,
            "The user changes the password on another device": change_password(),
            'The user changes it with "Sign out from other devices"': change_password(signs_others_out=True),
            "An administrator ends a session": admin("DELETE", "sessions/{sid}"),
            "An administrator ends an offline session": admin("DELETE", "sessions/{sid}?isOffline=true"),
            "An administrator signs the user out": sign_out,
            "An administrator signs the user out, and the token is of offline access": sign_out,
            "An administrator resets the password": lambda login: self.reset_password(login.user),
            "An administrator disables the user": lambda login: self.update_user(login.user, enabled=False),
            "An administrator deletes the user": admin("DELETE", "users/{sub}"),
            "An administrator signs out all sessions of the realm": admin("POST", "logout-all"),
            'An administrator sets the realm\'s "Not before"': set_not_before,
            "An administrator revokes the user's consent to offline access": revoke_consent,
            "The application revokes its refresh token at Keycloak": revoke,
        }
