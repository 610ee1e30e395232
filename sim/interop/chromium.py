"""Headless Chromium, through WebDriver."""

import json
import pathlib
import tempfile

import requests

import network
from process import SECONDS_MAX, answers, require, spawn, wait_for

PACKAGES = ["chromium", "chromium-driver"]
DRIVER = "http://127.0.0.1:9515"
# The sandbox runs everything as root, and has no network for Chromium's own requests.
OPTIONS = """--headless --no-sandbox --disable-gpu --disable-dev-shm-usage --disable-quic --no-first-run
    --disable-background-networking --disable-component-update --disable-sync""".split()


def send(method, url, /, **body):
    answer = requests.request(method, url, json=body, timeout=2 * SECONDS_MAX)
    require(answer.ok, f"Chromium follows {method} {url.rsplit('/', 1)[1]}", answer.text)
    return answer.json()["value"]


class Chromium:
    """A browser that accepts the sandbox's certificates. Call `network.prepare` first."""

    def __init__(self, directory):
        policy = pathlib.Path("/etc/chromium/policies/managed/interop.json")
        policy.parent.mkdir(parents=True, exist_ok=True)
        policy.write_text(json.dumps({"CACertificates": ["".join(network.AUTHORITY.read_text().splitlines()[1:-1])]}))
        # The profile has binary files named `*.log`, which a failed trial would print from its own directory.
        home = tempfile.mkdtemp(dir="/run")
        driver = spawn(directory, "chromedriver", "--port=9515", HOME=home, TMPDIR=home)
        wait_for("ChromeDriver", lambda: answers(f"{DRIVER}/status") == 200, driver)
        capabilities = {"goog:chromeOptions": {"args": OPTIONS}, "timeouts": {"implicit": SECONDS_MAX * 1000}}
        session = send("POST", f"{DRIVER}/session", capabilities={"alwaysMatch": capabilities})
        self.url = f"{DRIVER}/session/{session['sessionId']}"

    def forget_logins(self):
        send("POST", f"{self.url}/goog/cdp/execute", cmd="Network.clearBrowserCookies", params={})

    def open(self, url):
        send("POST", f"{self.url}/url", url=url)

    def element(self, selector):
        """Waits for an element, and returns its URL."""
        found = send("POST", f"{self.url}/element", using="css selector", value=selector)
        return f"{self.url}/element/{next(iter(found.values()))}"

    def type(self, selector, text):
        send("POST", f"{self.element(selector)}/value", text=text)

    def click(self, selector):
        send("POST", f"{self.element(selector)}/click")

    def text(self, selector):
        return send("GET", f"{self.element(selector)}/property/textContent")
