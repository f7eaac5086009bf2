"""Records metrics, status, logs and machine stalls during a run. It does little parsing, to save CPU time."""

import asyncio
import contextlib
import os
import re
from collections import Counter
from pathlib import Path

import aiohttp
from psycopg import AsyncConnection
from psycopg.rows import dict_row

from tests.stress.accelerated_soak.recording import Recording
from tests.stress.accelerated_soak.replicas import Replicas
from tests.support.installation import Installation

TOKEN = "a-token-for-the-viewer"
_SERIES = re.compile(r"^(relay_\w+(?<!_bucket)(?:\{.*\})?) (\S+)$", re.MULTILINE)
_PULSE_S = 5
_TABLES = """
SELECT (SELECT json_object_agg(relname, pg_total_relation_size(relid) / 1024)
          FROM pg_stat_user_tables WHERE schemaname = 'outbox') AS kib,
       (SELECT count(*) FROM pg_stat_activity WHERE application_name LIKE 'relay r%') AS connections,
       (SELECT count(*) FROM outbox.job) AS jobs,
       (SELECT count(*) FROM outbox.job WHERE status = 'done') AS done,
       (SELECT count(*) FROM outbox.attempt) AS attempts,
       (SELECT count(*) FROM outbox.traffic WHERE step = 'minute') AS minutes,
       (SELECT date_part('epoch', now() - min(finished_at)) FROM outbox.job WHERE status = 'done') AS kept_s,
       (SELECT coalesce(json_agg(json_build_object(
                   'id', id, 'name', coalesce(tenant, destination), 'number', payload, 'attempts', attempts,
                   'lived_s', date_part('epoch', finished_at - created_at))), '[]')
          FROM outbox.job WHERE status = 'dead') AS dead"""


class Monitor:
    """Each method records one observation."""

    def __init__(
        self,
        installation: Installation,
        replicas: Replicas,
        recording: Recording,
        connection: AsyncConnection,
        http: aiohttp.ClientSession,
    ) -> None:
        self._installation, self._replicas, self._recording = installation, replicas, recording
        self._connection, self._http = connection, http
        self._scraped: dict[int, dict[str, str]] = {}
        self._logged = Counter[int]()

    async def metrics(self) -> None:
        """Records the series that have changed since a replica's last scrape, with None for one that is gone."""
        for port, replica in list(self._replicas.serving.items()):
            if text := await self._get(port, "/metrics"):
                before, now = self._scraped.get(port, {}), dict(_SERIES.findall(text))
                changed = {name: now.get(name) for name in before | now if before.get(name) != now.get(name)}
                self._scraped[port] = now
                self._recording.add("metrics", replica=replica.name, changed=changed)

    async def status(self) -> None:
        if text := await self._get(max(self._replicas.serving), "/admin/api/v1/status"):
            self._recording.add("status", text=text)

    async def _get(self, port: int, path: str) -> str | None:
        """Returns the response body, or None if a stall or rollout fails the request.

        The checker requires most to succeed.
        """
        with contextlib.suppress(aiohttp.ClientError, TimeoutError):
            url, headers = f"http://127.0.0.1:{port}{path}", {"Authorization": f"Bearer {TOKEN}"}
            async with self._http.get(url, headers=headers, raise_for_status=True) as response:
                return await response.text()
        return None

    async def log(self) -> None:
        for number, replica in enumerate(self._installation.replicas):
            for event in replica.events[self._logged[number] :]:
                self._recording.add("log", replica=replica.name, event=event)
            self._logged[number] = len(replica.events)

    async def tables(self) -> None:
        async with self._connection.cursor(row_factory=dict_row) as cursor:
            self._recording.add("tables", **await (await cursor.execute(_TABLES)).fetchone())

    async def processes(self) -> None:
        """Records each replica's resource use. `starved_s` is its total real time spent waiting for a CPU."""
        for replica in self._replicas.serving.values():
            folder = Path(f"/proc/{replica.process.pid}")
            self._recording.add(
                "processes",
                replica=replica.name,
                kib=int((folder / "statm").read_text().split()[1]) * os.sysconf("SC_PAGE_SIZE") // 1024,
                descriptors=len(list((folder / "fd").iterdir())),
                starved_s=int((folder / "schedstat").read_text().split()[1]) / 1e9,
            )

    async def pulse(self) -> None:
        """Records a stall of the receivers or of the database."""
        due_s = self._recording.now_s + _PULSE_S
        await asyncio.sleep(_PULSE_S)
        await self._connection.execute("SELECT")
        if (late_s := self._recording.now_s - due_s) > _PULSE_S:
            self._recording.add("stalls", for_s=late_s)
