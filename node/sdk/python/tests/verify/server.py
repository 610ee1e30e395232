"""A region on loopback, which serves documents and a feed."""

import queue
import threading
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer

from exequatur_sdk.verify.testing import TestRegion

FEED = "/revocations"


class Handler(BaseHTTPRequestHandler):
    def do_GET(self):
        self.server.asked.append((self.path, self.headers))
        if self.path == FEED:
            self.send_response(200)
            self.end_headers()
            while (event := self.server.events.get()) is not None:
                self.wfile.write(event.encode())
            return
        region = self.server.region
        status, headers, body = self.server.answers.get(self.path) or (200, {}, region.get(region.issuer + self.path))
        self.send_response(status)
        for name, value in headers.items():
            self.send_header(name, value)
        self.end_headers()
        self.wfile.write(body)

    def log_message(self, *_):
        pass


class Server(ThreadingHTTPServer):
    """`answers` has what a path is answered with, instead of the documents of `region`. The feed sends what is put into
    `events`, and ends with None."""

    daemon_threads = True

    def __init__(self, test):
        super().__init__(("127.0.0.1", 0), Handler)
        self.asked, self.answers, self.events = [], {}, queue.Queue()
        self.url = f"http://127.0.0.1:{self.server_port}"
        self.region = TestRegion(self.url, "https://api.eu.example/orders")
        threading.Thread(target=self.serve_forever, args=(0.01,), daemon=True).start()
        test.addCleanup(self.end)

    def end(self):
        self.events.put(None)
        self.shutdown()
        self.server_close()
