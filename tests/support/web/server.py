"""Serves a web application on a real socket in the test's event loop, and creates HTTP clients for it or a replica."""

import contextlib
import ssl
from collections.abc import AsyncIterator, Callable

import httpx

# The client's default timeout of 5 s is too short for a busy machine.
_TIMEOUT_S = 60.0
# The servers use plain HTTP. Passing an empty TLS context keeps each client from loading all CA certificates.
_TLS = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)


@contextlib.asynccontextmanager
async def run_server(
    serve: Callable[..., contextlib.AbstractAsyncContextManager[int]],
    application: object,
    *,
    port: int = 0,
    **limits: float,
) -> AsyncIterator[str]:
    """Serves the application with `serve` or `serve_portal` for the duration of the block. Yields its origin."""
    async with serve(application, host="127.0.0.1", port=port, **limits) as chosen:
        yield local_origin(chosen)


def local_origin(port: int) -> str:
    """Returns the origin of a local server on `port`."""
    return f"http://127.0.0.1:{port}"


def client(origin: str, **headers: str) -> httpx.AsyncClient:
    """Returns a client that keeps cookies, and sends these headers with every request."""
    return httpx.AsyncClient(base_url=origin, headers=headers, timeout=_TIMEOUT_S, verify=_TLS, trust_env=False)
