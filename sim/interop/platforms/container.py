"""The image, by the commands of node/docs/operate/install.md, with Podman in the place of Docker."""

import os
import re
import subprocess

import requests

import image
from component import TOP, Component
from imitation import Imitation
from process import require, run, wait_for
from region import TOKEN_EXCHANGE, TOKEN_TYPE

# The sandbox has no systemd and no cgroups of its own, and may not raise its limits.
SETTINGS = """[containers]
cgroups = "disabled"
netns = "none"
default_sysctls = []
default_ulimits = ["nofile=1024:1024", "nproc=1024:1024"]
[engine]
runtime = "crun"
cgroup_manager = "cgroupfs"
events_logger = "none"
lock_type = "file"
"""


class Container(Component):
    title = "Podman"
    debian = ["podman", "crun", *image.DEBIAN]

    def install(self):
        super().install()
        image.install(self.directory)

    def start(self):
        super().start()
        name = image.build(self.directory, self.program)
        run("buildah", "tag", name, name.split("/")[-1])
        os.environ["CONTAINERS_CONF"] = str(self.write("containers.conf", SETTINGS))
        # crun refuses a machine with both versions of cgroups, so the sandbox hides the second one.
        if os.path.ismount("/sys/fs/cgroup/unified"):
            run("umount", "/sys/fs/cgroup/unified")

    def try_token(self):
        """`init` and `run` in the image with a new volume, its health check, and an exchange."""
        token = Imitation().mint()
        said = run(self.program, "config", "new", "--system", "--token", self.write("token.txt", token))
        secret = re.search(r"has this secret.*\n\s*(\S+)", said)[1]
        run("cp", "--archive", "/etc/exequatur", self.directory / "eu")
        init, serve = re.findall(r"^docker (run .*)", (TOP / "node/docs/operate/install.md").read_text(), re.MULTILINE)
        run("podman", *init.split(), cwd=self.directory)
        node = self.spawn("podman", *serve.split())
        container = wait_for("the container", lambda: run("podman", "ps", "--quiet").strip(), node)
        check = ["podman", "healthcheck", "run", container]
        wait_for("a healthy container", lambda: subprocess.run(check).returncode == 0, node, pause=1)
        process = run("podman", "inspect", "--format", "{{.State.Pid}}", container).strip()
        require(os.stat(f"/proc/{process}").st_uid == 65532, "the node runs as the image's user")
        subject = {"subject_token": token, "subject_token_type": TOKEN_TYPE + "access_token"}
        form = {"grant_type": TOKEN_EXCHANGE, **subject, "resource": "https://api.example/orders"}
        answer = requests.post("http://127.0.0.1:8443/token", form, auth=("gateway", secret), timeout=30)
        require(answer.ok and answer.json()["access_token"], "the region exchanges a token", answer.text)
