"""The names that the relay uses although their libraries do not document them; see docs/design/libraries.md."""

import pkgutil

import pytest
import uvicorn
from starlette.applications import Starlette
from uvicorn.protocols.http.h11_impl import H11Protocol
from uvicorn.server import ServerState

NAMES = (
    "psycopg:AsyncConnection.wait",
    "psycopg.abc:PQGen",
    "psycopg.abc:ConnDict",
    *(f"psycopg._conninfo_utils:{name}" for name in ("get_param", "is_ip_address", "split_attempts")),
    "psycopg.errors:error_from_result",
    "psycopg.waiting:Wait.R",
    "psycopg.waiting:Wait.RW",
    *(f"psycopg.adapt:Transformer.{name}" for name in ("dump_sequence", "set_pgresult", "load_rows")),
    # The relay overrides these, so their loss would raise no error.
    "uvicorn:Server.capture_signals",
    "uvicorn.protocols.http.h11_impl:H11Protocol.on_response_complete",
)


@pytest.mark.parametrize("name", NAMES)
def test_the_library_still_has_the_name(name: str) -> None:
    assert pkgutil.resolve_name(name) is not None


@pytest.mark.parametrize("name", ["connections", "loop", "timeout_keep_alive_task", "transport"])
async def test_a_connection_of_uvicorn_still_has_the_attribute(name: str) -> None:
    config = uvicorn.Config(Starlette(), ws="none", log_config=None)
    assert hasattr(H11Protocol(config, ServerState(), {}), name)
