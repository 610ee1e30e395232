"""tinyproxy, through which a region reaches its provider."""

from component import Component
from imitation import Imitation
from network import PROVIDER_HOST
from process import answers, require, wait_for
from region import Region

# The addresses from which the provider gets connections.
DIRECT, PROXIED = "127.0.0.1", "127.0.0.2"
OPEN, WITH_PASSWORD, WITH_FILTER = (f"http://127.0.0.1:{port}" for port in (8888, 8889, 8890))
USER, PASSWORD = "region", "password-of-the-region"
PROXIES = {OPEN: "", WITH_PASSWORD: f"BasicAuth {USER} {PASSWORD}", WITH_FILTER: 'Filter "refused"'}


class Tinyproxy(Component):
    title = "tinyproxy"
    debian = ["tinyproxy-bin"]

    def start(self):
        super().start()
        self.write("refused", f"{PROVIDER_HOST}\n")
        for url, rule in PROXIES.items():
            port = url.rsplit(":", 1)[1]
            file = self.write(f"{port}.conf", f"Listen 127.0.0.1\nPort {port}\nBind {PROXIED}\nTimeout 60\n{rule}\n")
            wait_for("the proxy", lambda url=url: answers(url), self.spawn("tinyproxy", "-d", "-c", file))
        self.provider = Imitation(self.directory)
        self.region = Region(self.directory, self.program, provider_lines=self.provider.provider_lines)
        self.region.run("init")

    def start_region(self, proxy=None, *lines, **environment):
        """Starts the node again. `proxy` and `lines` are its `[proxy]`."""
        self.region.write(more="\n".join(["[proxy]", f'url = "{proxy}"', *lines]) if proxy else "")
        # The first start still fetches by the revision before.
        self.region.start()
        self.region.stop()
        self.provider.peers.clear()
        self.region.start(**environment)

    def require_peers(self, *addresses):
        require(self.provider.peers == set(addresses), f"connections come from {addresses}", self.provider.peers)

    def require_exchange(self, address):
        self.region.exchange(self.provider.mint())
        self.require_peers(address)

    def try_variable(self):
        """Keys fetched through the proxy of `HTTPS_PROXY`."""
        self.start_region(HTTPS_PROXY=OPEN)
        self.require_exchange(PROXIED)

    def try_table(self):
        """Keys fetched through the proxy of `[proxy]`, while `HTTPS_PROXY` names another one."""
        self.start_region(OPEN, HTTPS_PROXY=WITH_FILTER)
        self.require_exchange(PROXIED)

    def try_exceptions(self):
        """Keys fetched directly from a host in `NO_PROXY`, or in `no_proxy` of `[proxy]`."""
        self.start_region(HTTPS_PROXY=OPEN, NO_PROXY=f"other.example,{PROVIDER_HOST}")
        self.require_exchange(DIRECT)
        self.start_region(OPEN, f'no_proxy = ["{PROVIDER_HOST}"]')
        self.require_exchange(DIRECT)

    def try_credentials(self):
        """A proxy that asks for credentials."""
        self.start_region(WITH_PASSWORD)
        self.region.require_no_keys("proxy", "credentials_file")
        self.require_peers()
        self.write("secrets/proxy.secret", f"{USER}:{PASSWORD}\n").chmod(0o600)
        self.start_region(WITH_PASSWORD, 'credentials_file = "proxy.secret"')
        self.require_exchange(PROXIED)
        return "works with `credentials_file`; without it, `status` fails and names this key"

    def try_filter(self):
        """A proxy that refuses the provider's host."""
        self.start_region(WITH_FILTER)
        self.region.require_no_keys("proxy", PROVIDER_HOST)
        self.require_peers()
        return "refused: `status` fails and names the proxy and the host"

    def try_generator(self):
        """`config new --token` with `HTTPS_PROXY`."""
        self.region.stop()
        self.provider.peers.clear()
        self.region.require_generated(self.provider.mint(), HTTPS_PROXY=OPEN)
        self.require_peers(PROXIED)
