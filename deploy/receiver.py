"""The receiver in docker-compose.yml: prints each delivery and answers 204. It verifies no signature."""

import os
import sys
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer


class Receiver(BaseHTTPRequestHandler):
    """Handles the requests of one connection."""

    protocol_version = "HTTP/1.1"

    def do_POST(self) -> None:
        """Print one delivery and answer 204."""
        body = self.rfile.read(int(self.headers["Content-Length"])).decode()
        sys.stdout.write(f"{self.path} {self.headers['Relay-Topic']} {self.headers['Idempotency-Key']} {body}\n")
        sys.stdout.flush()
        self.send_response(204)
        self.end_headers()

    def log_message(self, *_: object) -> None:
        """Suppress the standard log line."""


ThreadingHTTPServer((os.environ["HOST"], int(os.environ["PORT"])), Receiver).serve_forever()
