"""In multi-database mode, each database may use only a share of the portal's HTTP connections."""

import contextlib

import pytest
from starlette.exceptions import HTTPException

from relay.web.portal.connection_limit import ConnectionLimiter


def hold(shares: ConnectionLimiter, stack: contextlib.ExitStack, databases: list[str]) -> int:
    """Starts a request for each of `databases`, keeps the requests open, and returns how many were admitted."""
    admitted = 0
    for name in databases:
        with contextlib.suppress(HTTPException):
            stack.enter_context(shares.acquire(name))
            admitted += 1
    return admitted


@pytest.mark.parametrize("silent", [1, 16, 100])
def test_unresponsive_databases_leave_connections_for_a_healthy_database(silent):
    shares = ConnectionLimiter(256)
    with contextlib.ExitStack() as stack:
        assert hold(shares, stack, [f"db{number}" for number in range(silent)] * 300) < 256
        assert hold(shares, stack, ["healthy"]) == 1


def test_finished_requests_release_their_connections():
    shares = ConnectionLimiter(256)
    for _ in range(2):
        with contextlib.ExitStack() as stack:
            assert hold(shares, stack, ["north"] * 300) == 52


def test_single_database_mode_has_no_per_database_connection_limit():
    with contextlib.ExitStack() as stack:
        assert hold(ConnectionLimiter(256), stack, [""] * 300) == 300
