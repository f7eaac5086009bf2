"""Example receiver for docker-compose.yml. It prints each request and its status, and does not verify signatures."""

import os
import re
import sys
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer

from opentelemetry.propagate import extract
from opentelemetry.trace import SpanKind
from spans import tracer_of

FAIL_EVERY = int(os.environ.get("FAIL_EVERY", "0"))
tracer = tracer_of("receiver")


class Receiver(BaseHTTPRequestHandler):
    """Handles the requests of one connection."""

    protocol_version = "HTTP/1.1"

    def do_POST(self) -> None:
        """Print one delivery and respond, in a child span of the relay's attempt."""
        with tracer.start_as_current_span(f"POST {self.path}", extract(self.headers), SpanKind.SERVER) as span:
            body = self.rfile.read(int(self.headers["Content-Length"])).decode()
            status = 500 if self.fails(body) else 204
            span.set_attribute("http.response.status_code", status)
            topic, key = self.headers["Relay-Topic"], self.headers["Idempotency-Key"]
            sys.stdout.write(f"{self.path} {topic} {key} {body} {status}\n")
            sys.stdout.flush()
            self.send_response(status)
            if status != 204:
                self.send_header("Content-Length", "0")
            self.end_headers()

    def fails(self, body: str) -> bool:
        """Whether this is the first attempt to send `billing` an order whose id is a multiple of FAIL_EVERY."""
        if not FAIL_EVERY or self.path != "/hooks" or self.headers["Relay-Attempt"] != "1":
            return False
        order = re.search(r'"order_id"\s*:\s*(\d+)', body)
        return order is not None and int(order[1]) % FAIL_EVERY == 0

    def log_message(self, *_: object) -> None:
        """Suppress the standard log line."""


ThreadingHTTPServer((os.environ["HOST"], int(os.environ["PORT"])), Receiver).serve_forever()
