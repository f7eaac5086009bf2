"""The job handler code that the Python peers share: POST a payload with its idempotency key, using aiohttp."""

import asyncio
import signal

import aiohttp


def session() -> aiohttp.ClientSession:
    """Returns an aiohttp session without a connection limit."""
    return aiohttp.ClientSession(connector=aiohttp.TCPConnector(limit=0))


async def post(session: aiohttp.ClientSession, url: str, key: str, body: bytes) -> None:
    """Sends one delivery. Raises an exception for a 4xx or 5xx response."""
    headers = {"Content-Type": "application/json", "Idempotency-Key": key}
    async with asyncio.timeout(15), session.post(url, data=body, headers=headers) as response:
        await response.read()
        response.raise_for_status()


async def wait_for_sigterm() -> None:
    """Waits until the process receives SIGTERM."""
    stop = asyncio.Event()
    asyncio.get_running_loop().add_signal_handler(signal.SIGTERM, stop.set)
    await stop.wait()
