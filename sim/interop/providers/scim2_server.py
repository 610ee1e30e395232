"""scim2-server as the user API of another provider. It chooses the ids of its users itself."""

import uuid

import requests

from component import PACKAGES, Component
from imitation import Imitation
from leavers import IN_DOUBT, ISSUED, KEEPS_LOGINS, QUICKLY, StoredLogin, wait_for_status, write_secret
from process import answers, require, wait_for
from region import Region

SERVER, TOKEN = "http://127.0.0.1:9000/v2", "token-of-the-region"
USER = {"schemas": ["urn:ietf:params:scim:schemas:core:2.0:User"]}
BY_ID = f'url = "{SERVER}/Users/{{id}}", id_claim = "/scim_id"'


def send(method, path, user=None):
    headers = {"Authorization": f"Bearer {TOKEN}", "Content-Type": "application/scim+json"}
    answer = requests.request(method, f"{SERVER}/{path}", json=user, headers=headers, timeout=30)
    require(answer.ok, f"the server accepts {method} {path}", answer.text)
    return answer


def add_user(**members):
    names = {"userName": uuid.uuid4().hex, "externalId": str(uuid.uuid4())}
    return send("POST", "Users", USER | names | members).json()


class Scim2Server(Component):
    title = "scim2-server"
    pypi = ["scim2-server==0.8.3"]

    def start(self):
        super().start()
        process = self.spawn(PACKAGES / "venv/bin/scim2-server", "--port", 9000, "--bearer-token", TOKEN)
        wait_for(self.title, lambda: answers(f"{SERVER}/Users"), process)
        write_secret(self, "scim.token", TOKEN)
        self.provider, self.control = Imitation(), add_user(active=True)
        self.region = Region(self.directory, self.program, provider_lines=self.provider.provider_lines, gateway=KEEPS_LOGINS)
        self.region.run("init")

    def ask(self, keys, id_member="id"):
        """Starts the region with these keys of `user_api`."""
        own = f'preset = "scim", token_file = "scim.token", control_user = "{self.control[id_member]}"'
        self.region.write(provider_lines=f"{self.provider.provider_lines}\nuser_api = {{ {own}, {QUICKLY}, {keys} }}")
        self.region.start()

    def log_in(self, user):
        login = StoredLogin(
            self.region, self.provider.mint(sub=user["externalId"], scim_id=user["id"], scope="orders:read")
        )
        require(login.refresh() == ISSUED, "the user can refresh")
        return login

    def disable_and_delete(self):
        """Returns the logins of a user who is then disabled, and of one who is then deleted."""
        disabled, deleted = add_user(active=True), add_user(active=True)
        logins = self.log_in(disabled), self.log_in(deleted)
        send("PUT", f"Users/{disabled['id']}", disabled | {"active": False})
        send("DELETE", f"Users/{deleted['id']}")
        return logins

    def try_claim(self):
        """The logins of a disabled and of a deleted user end, if a claim has the server's id."""
        self.ask(BY_ID)
        for login in self.disable_and_delete():
            login.require_end()
        return "works with `id_claim`"

    def try_search(self):
        """The same, if `externalId` is the subject."""
        self.ask(f"url = '{SERVER}/Users?filter=externalId eq \"{{id}}\"'", "externalId")
        disabled, deleted = self.disable_and_delete()
        disabled.require_end()
        deleted.require_lasting(IN_DOUBT)
        return "works with a filter in `url`; a deleted user's refreshes are refused, and no login ends"

    def try_without_active(self):
        """A user who was created without `active`."""
        self.ask(f'{BY_ID}, outage_max = "1s"')
        login = self.log_in(add_user())
        login.wait_for("user_api_unavailable")
        wait_for_status(self.region, "set `active_default`")
        self.ask(f'{BY_ID}, outage_max = "1s", active_default = true')
        login.require_lasting(ISSUED)
        return "works with `active_default = true`, which `status` names"
