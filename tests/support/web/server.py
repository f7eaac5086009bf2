"""A web application on a real socket in the tests' own loop, and clients for it or for a replica."""

import contextlib
import ssl
from collections.abc import AsyncIterator, Callable

import httpx

# For a busy machine; the client's default is 5 s.
_TIMEOUT_S = 60.0
# The servers speak plain HTTP. Without a context, each client would load all certificate authorities.
_TLS = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)


@contextlib.asynccontextmanager
async def run_server(
    serve: Callable[..., contextlib.AbstractAsyncContextManager[int]],
    application: object,
    *,
    port: int = 0,
    **limits: float,
) -> AsyncIterator[str]:
    """Serves the application with `serve` or `serve_portal` while the context is open. Yields its origin."""
    async with serve(application, host="127.0.0.1", port=port, **limits) as chosen:
        yield local_origin(chosen)


def local_origin(port: int) -> str:
    """The origin of a server on this machine."""
    return f"http://127.0.0.1:{port}"


def client(origin: str, **headers: str) -> httpx.AsyncClient:
    """A client that keeps cookies, and sends these headers with every request."""
    return httpx.AsyncClient(base_url=origin, headers=headers, timeout=_TIMEOUT_S, verify=_TLS, trust_env=False)
