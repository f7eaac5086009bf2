"""A Meilisearch server from conda-forge, on loopback and without analytics."""

import contextlib
from pathlib import Path
from typing import Any, Self

import httpx

from relay.local.sandbox import Sandbox
from tests.support.conda import install_from_conda
from tests.support.ports import free_port, is_listening
from tests.support.waiting import eventually

PACKAGE = "meilisearch==1.5.1"
MASTER_KEY = "the-master-key-of-the-test"


class Meilisearch:
    """A Meilisearch server that keeps its port, and its data in `folder`, across restarts."""

    def __init__(self, sandbox: Sandbox, folder: Path) -> None:
        self._sandbox = sandbox
        self._folder = folder
        self._port = free_port()
        self.url = f"http://127.0.0.1:{self._port}"

    async def __aenter__(self) -> Self:
        await self.start()
        return self

    async def __aexit__(self, *_error: object) -> None:
        if self.process.poll() is None:
            self.kill()

    async def start(self) -> None:
        """Starts the server, and waits until it accepts connections."""
        places = [f"--db-path={self._folder / 'data'}", f"--dump-dir={self._folder / 'dumps'}"]
        options = [f"--http-addr=127.0.0.1:{self._port}", f"--master-key={MASTER_KEY}", "--no-analytics"]
        log = self._folder / "meilisearch.log"
        self.process = self._sandbox.start(
            [str(install_from_conda(PACKAGE) / "meilisearch"), *places, *options], log=log
        )
        with contextlib.suppress(TimeoutError):
            await eventually(lambda: is_listening(self._port) or self.process.poll() is not None, within_s=90)
        assert is_listening(self._port), log.read_text()

    def kill(self) -> None:
        """Sends SIGKILL, and waits for the server to exit."""
        self.process.kill()
        self.process.wait()
        self._sandbox.untrack(self.process)

    async def documents(self, index: str) -> list[dict[str, Any]]:
        """Waits until all accepted writes have been applied, and returns the documents."""
        await eventually(self._is_idle, "Meilisearch's task queue", within_s=600, every_s=0.2)
        return await self._results(f"/indexes/{index}/documents?limit=1000000")

    async def errors(self) -> list[str]:
        """Returns the error codes of writes that failed after the server accepted them."""
        return [each["error"]["code"] for each in await self._results("/tasks?statuses=failed&limit=1000")]

    async def _is_idle(self) -> bool:
        return not await self._results("/tasks?statuses=enqueued,processing")

    async def _results(self, target: str) -> list[dict[str, Any]]:
        async with httpx.AsyncClient(
            headers={"Authorization": f"Bearer {MASTER_KEY}"}, timeout=60, trust_env=False
        ) as client:
            return (await client.get(self.url + target)).raise_for_status().json()["results"]
