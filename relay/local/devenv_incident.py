"""An example incident for the dashboard: the billing receiver temporarily fails every `order.paid` job.

Each failure blocks the same order's later `ticket.issued` job. The incident runs live in its own database: a shop
inserts jobs, and a replica with default retry settings sends them.
"""

import base64
import json
import secrets
import socket
import subprocess
import sys
import threading
import time
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from socketserver import TCPServer
from typing import NamedTuple

import psycopg

from relay.errors import RelayError
from relay.local.commands import relay_environment, run_command
from relay.local.sandbox import Sandbox, log_tail

#: How long the billing receiver fails, starting from the first `order.paid` request.
OUTAGE_S = 90.0
ENTITY = "orders:42"
_START_TIMEOUT_S = 60.0
_TOPICS = {"billing": ["order.*", "ticket.*"], "search": ["order.*"], "shipping": ["order.paid"]}
_ERROR_BODY = b'{"error": "the table of payments is locked"}'
# The events of each order, as (seconds after the order's creation, topic).
_EVENTS = ((0, "order.created"), (2, "order.paid"), (6, "ticket.issued"), (45, "order.shipped"))
_ORDERS, _ORDER_INTERVAL_S = 20, 5
_INSERT = "INSERT INTO outbox.job (topic, entity_key, payload) VALUES (%s, %s, %s::json)"
_REMINDER = "SELECT outbox.schedule('order.reminder', %(key)s, now() + interval '2 d', '{}', entity_key => %(key)s)"


class DashboardAccess(NamedTuple):
    """The dashboard URL of the example entity, and the admin token for logging in."""

    url: str
    token: str


class _Receivers(ThreadingHTTPServer):
    """One HTTP server that acts as the receiver of all three destinations."""

    outage_ends_s: float | None = None

    def server_bind(self) -> None:
        """Skips HTTPServer's reverse DNS lookup, which is slow on some machines."""
        TCPServer.server_bind(self)

    def fails(self, path: str, topic: str | None) -> bool:
        if (path, topic) != ("/billing", "order.paid"):
            return False
        self.outage_ends_s = self.outage_ends_s or time.monotonic() + OUTAGE_S
        return time.monotonic() < self.outage_ends_s


class _Handler(BaseHTTPRequestHandler):
    server: _Receivers

    def do_POST(self) -> None:
        self.rfile.read(int(self.headers.get("Content-Length", "0")))
        body = _ERROR_BODY if self.server.fails(self.path, self.headers.get("Relay-Topic")) else b""
        self.send_response(500 if body else 200)
        self.send_header("Content-Length", str(len(body)))
        self.end_headers()
        self.wfile.write(body)

    def log_message(self, *_: object, **__: object) -> None:
        """Suppresses the access log, so that the terminal shows only the requests for the user's own jobs."""


@contextmanager
def run_incident(sandbox: Sandbox, dsn: str) -> Iterator[DashboardAccess]:
    """Runs the incident in the empty database `dsn`, and serves its dashboard. Raises RelayError if startup fails."""
    token, stop = secrets.token_hex(12), threading.Event()
    with socket.create_server(("127.0.0.1", 0)) as free:
        port = free.getsockname()[1]
    with _Receivers(("127.0.0.1", 0), _Handler) as receivers:
        config = sandbox.path / "relay.yaml"
        config.touch(mode=0o600)
        config.write_text(json.dumps(_configuration(dsn, receivers.server_address[1], port)))
        variables = relay_environment(
            sandbox, TOKEN=token, SECRET=f"whsec_{base64.b64encode(secrets.token_bytes(32)).decode()}"
        )
        for command in (["migrate"], ["sync"], ["pause", "shipping", "--for", "45s", "--why", "their maintenance"]):
            run_command(sandbox, variables, *command)
        log = sandbox.path / "incident.log"
        replica = sandbox.start([sys.executable, "-m", "relay", "run"], log=log, env=variables)
        threading.Thread(target=receivers.serve_forever, daemon=True).start()
        try:
            if not _wait_until_listening(replica, port):
                raise RelayError(f"its replica did not start: {log_tail(log)}")
            threading.Thread(target=_run_shop, args=(dsn, stop), daemon=True).start()
            yield DashboardAccess(f"http://127.0.0.1:{port}/admin/entity?key={ENTITY}", token)
        finally:
            stop.set()
            replica.kill()  # no graceful shutdown is needed, because the database is about to be deleted
            replica.wait()
            sandbox.untrack(replica)
            receivers.shutdown()


def _configuration(dsn: str, receivers_port: int, web_port: int) -> dict[str, object]:
    return {
        "database": {"dsn": dsn},
        "web": {"host": "127.0.0.1", "port": web_port, "admin_token": {"env": "TOKEN"}},
        "destinations": {
            name: {"url": f"http://127.0.0.1:{receivers_port}/{name}", "topics": topics, "secrets": [{"env": "SECRET"}]}
            for name, topics in _TOPICS.items()
        },
    }


def _wait_until_listening(replica: subprocess.Popen[bytes], port: int) -> bool:
    deadline_s = time.monotonic() + _START_TIMEOUT_S
    while replica.poll() is None and time.monotonic() < deadline_s:
        with suppress(OSError), socket.create_connection(("127.0.0.1", port)):
            return True
        time.sleep(0.05)
    return False


def _run_shop(dsn: str, stop: threading.Event) -> None:
    """Inserts the events of all orders on schedule. The first order is ENTITY, which the dashboard link shows."""
    events = sorted((n * _ORDER_INTERVAL_S + at_s, 42 + n, topic) for n in range(_ORDERS) for at_s, topic in _EVENTS)
    began_s = time.monotonic()
    # Ctrl-C may stop PostgreSQL first.
    with suppress(psycopg.OperationalError), psycopg.connect(dsn, autocommit=True) as connection:
        connection.execute(_REMINDER, {"key": ENTITY})
        for at_s, order, topic in events:
            if stop.wait(began_s + at_s - time.monotonic()):
                return
            connection.execute(_INSERT, (topic, f"orders:{order}", json.dumps({"order_id": order})))
