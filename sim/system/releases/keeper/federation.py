"""Three regions with all that surrounds them, in one folder."""

import shutil
from pathlib import Path

import requests

from databases import Postgres
from region import ABROAD, HOME, STAND_IN, Region, status_of
from sandbox import PATIENCE_SECONDS, Machine
from servers import Provider, serve_services

SERVING = "http://127.0.0.1:8405/serving"
# The ports of the exported gateways.
NGINX, ENVOY = {HOME: 8480, ABROAD: 8481}, 8482
# All that surrounds an exported file. Without a master process, nginx changes to no other user.
NGINX_MAIN = """daemon off; master_process off; pid nginx.pid; error_log stderr;
events {{}}
http {{
    access_log off;
    client_body_temp_path tmp; fastcgi_temp_path tmp; proxy_temp_path tmp; scgi_temp_path tmp; uwsgi_temp_path tmp;
    include {file};
}}
"""


class Federation:
    def __init__(self, machine: Machine, program: Path, root: Path) -> None:
        self.machine, self.root = machine, root
        self.exports = root / "exports"
        self.provider = Provider(machine, root / "provider.jwk")
        # Exported files name their authorities by an absolute path, which must not depend on `root`.
        self.authorities = serve_services(machine.place)
        self.regions = [Region(name, machine, program, root, self.provider) for name in (HOME, ABROAD, STAND_IN)]
        self.home, self.abroad, self.stand_in = self.regions
        self.postgres = Postgres(machine)

    def start(self, *regions: Region) -> None:
        # A node is ready only with a quorum, so all start before any is awaited.
        for region in regions:
            region.start()
        for region in regions:
            region.wait_until_ready()

    def stop(self, *regions: Region) -> None:
        codes = self.machine.stop(*(region.name for region in regions))
        assert not any(codes), f"the nodes have ended with {codes}"

    def lose(self, region: Region, *also: str) -> None:
        """Removes the machine and the database of a stopped region. Its key store and its operators' files stay."""
        for pattern in ("cluster*", "state", "region.db*", *also):
            for path in region.directory.glob(pattern):
                shutil.rmtree(path) if path.is_dir() else path.unlink()
        if region is self.home:
            self.postgres.empty()

    def start_balancer(self) -> None:
        self.machine.start("haproxy", "haproxy", "-db", "-f", "haproxy.cfg", cwd=self.exports)

    def wait_for_balancer(self, serving: str) -> None:
        def has_chosen() -> bool:
            return bool(status_of(SERVING)) and requests.get(SERVING, timeout=PATIENCE_SECONDS).text.strip() == serving

        self.machine.wait_for(f"a balancer that chooses `{serving}`", has_chosen)

    def start_nginx(self, region: Region) -> None:
        name = f"nginx-{region.name}"
        prefix = self.machine.place / name
        prefix.mkdir()
        main = NGINX_MAIN.format(file=self.exports / f"nginx-{region.name}.conf")
        (prefix / "nginx.conf").write_text(main, encoding="utf-8")
        self.machine.start(name, "nginx", "-p", prefix, "-c", "nginx.conf", "-e", "stderr", cwd=prefix)
        self.machine.wait_for(name, lambda: status_of(f"http://127.0.0.1:{NGINX[region.name]}/"))

    def start_envoy(self, program: Path) -> None:
        options = ["--config-path", "envoy.yaml", "--concurrency", "1", "--disable-hot-restart"]
        # Envoy hangs at its start with libfaketime.
        self.machine.start("envoy", program, *options, cwd=self.exports, LD_PRELOAD="")
        self.machine.wait_for("Envoy", lambda: status_of(f"http://127.0.0.1:{ENVOY}/"))
