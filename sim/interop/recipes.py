"""The proxies of region-configs/gateways. Each gets its files where the recipe says, with other addresses only."""

import base64
import contextlib
import pathlib
import re
import socket

from component import CONDA, PACKAGES, TOP
from process import run, spawn, wait_for
from region import CLIENT, SECRET

RECIPES = TOP / "region-configs/gateways"
CREDENTIALS = base64.b64encode(f"{CLIENT}:{SECRET}".encode()).decode()
# The name of the service in the recipes for Caddy, Envoy and nginx. The others accept any name.
SERVICE_HOST = "orders.example.com"
# The parameters of the recipes' questions.
QUERY = "resource=orders&scope=orders:read"
# The question of the exported recipes. The sandbox's regions have no routes.
ROUTE = f"route={SERVICE_HOST}/"
# The differences between the recipes and the sandbox.
OWN = {
    "Basic CREDENTIALS": f"Basic {CREDENTIALS}",
    # No authority can certify this name for Caddy.
    f"{SERVICE_HOST} {{": f"http://{SERVICE_HOST} {{",
}


@contextlib.contextmanager
def running(directory, command, address, **environment):
    """Runs a server, and yields its process when it accepts connections at an address."""

    def listens():
        socket.create_connection(address, timeout=5).close()
        return True

    directory.mkdir(exist_ok=True)
    process = spawn(directory, *command, XDG_DATA_HOME=directory, XDG_CONFIG_HOME=directory, **environment)
    try:
        wait_for(pathlib.Path(command[0]).name, listens, process, pause=0.02)
        yield process
    finally:
        process.kill()
        process.wait()


class Recipe:
    """A proxy. `folder` has its files, `target` is where they belong, and `command` runs it."""

    def __init__(self, title, folder, target, command, version_option):
        self.title, self.command, self.version_option = title, command, version_option
        self.folder, self.target = RECIPES / folder, pathlib.Path(target)

    def version(self):
        return re.search(r"\d+\.\d+\.\d+", run(self.command[0], self.version_option))[0]

    @contextlib.contextmanager
    def running(self, directory, exchanges=False):
        """Runs the proxy at port 80. If it `exchanges`, it accepts global tokens too."""
        self.target.mkdir(parents=True, exist_ok=True)
        for file in self.folder.iterdir():
            text = file.read_text().replace(ROUTE, QUERY).replace(QUERY, f"{QUERY}&exchange=true" if exchanges else QUERY)
            for shown, real in OWN.items():
                text = text.replace(shown, real)
            (self.target / file.name).write_text(text)
        # Debian's own site would answer the requests to other hosts.
        pathlib.Path("/etc/nginx/sites-enabled/default").unlink(missing_ok=True)
        with running(directory, self.command, ("127.0.0.1", 80), GATEWAY_CREDENTIALS=CREDENTIALS) as process:
            yield process


# A worker would outlive a master that is killed.
NGINX = ["/usr/sbin/nginx", "-g", "daemon off; master_process off; error_log stderr;"]
HAPROXY = ["/usr/sbin/haproxy", "-f", "/etc/haproxy/haproxy.cfg"]
CADDY = ["run", "--config", "/etc/caddy/Caddyfile"]
ENVOY = [PACKAGES / "venv/bin/envoy", "-c", "/etc/envoy/envoy.yaml", "--concurrency", "1", "--disable-hot-restart"]
PROXIES = [
    Recipe("Caddy of Debian, by the recipe", "caddy", "/etc/caddy", ["/usr/bin/caddy", *CADDY], "version"),
    Recipe("Caddy, by the recipe", "caddy", "/etc/caddy", [CONDA / "caddy", *CADDY], "version"),
    Recipe("Envoy, by the recipe", "envoy", "/etc/envoy", ENVOY, "--version"),
    Recipe("HAProxy, by the recipe", "haproxy", "/etc/haproxy", HAPROXY, "-v"),
    Recipe("nginx, by the recipe", "nginx", "/etc/nginx/conf.d", NGINX, "-v"),
    Recipe("Traefik, by the recipe", "traefik", "/etc/traefik", [CONDA / "traefik"], "version"),
]
