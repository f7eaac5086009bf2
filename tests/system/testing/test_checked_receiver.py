"""The pytest plugin with a destination that sets `success_when`."""

from pathlib import Path

import pytest

from tests.support.markdown import snippet
from tests.system.testing.application import run_pytest

TESTS = """
import http.server
import threading

import psycopg
import pytest

INSERT = "INSERT INTO outbox.job (topic, entity_key, payload) VALUES ('order.paid', 'order-1', '{}')"
MOVE = "UPDATE outbox.job SET relay_sequence = nextval('outbox.job_id_seq') WHERE id = %s"


@pytest.fixture(scope="session")
def outbox_destinations():
    return {"shop": {"topics": ["*"], "success_when": {"contains": "saved"}}}


class Handler(http.server.BaseHTTPRequestHandler):
    def do_POST(self):
        self.rfile.read(int(self.headers["Content-Length"]))
        self.send_response(200)
        self.end_headers()
        self.wfile.write(b"locked" if self.headers["Relay-Attempt"] == "1" else b"saved")


@pytest.mark.parametrize(("forwards", "attempt"), [(False, 1), (True, 2)])
def test_delivered(outbox, outbox_dsn, forwards, attempt):
    outbox.timeout_s = 60
    with http.server.HTTPServer(("127.0.0.1", 0), Handler) as server:
        threading.Thread(target=server.serve_forever, daemon=True).start()
        if forwards:
            outbox.forward_to(f"http://127.0.0.1:{server.server_port}/")
        with psycopg.connect(outbox_dsn) as connection:
            [moved] = connection.execute(INSERT + " RETURNING id").fetchone()
            connection.execute(INSERT)
            connection.execute(MOVE, [moved])
        assert [outbox.delivered("order.paid").attempt for _ in range(2)] == [attempt] * 2
        outbox.nothing_waits()
        server.shutdown()
"""


@pytest.mark.long
def test_response_that_fails_success_when_does_not_count_as_delivered(new_database: str, tmp_path: Path) -> None:
    (tmp_path / "conftest.py").write_text(snippet("docs/produce/testing.md", "conftest"))
    (tmp_path / "test_checked.py").write_text(TESTS)
    printed = run_pytest(tmp_path, TEST_DATABASE=new_database)
    assert printed.splitlines()[-1].startswith("2 passed"), printed
