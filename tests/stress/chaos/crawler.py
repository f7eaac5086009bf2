"""Simulates operators and tenants who read each database's API, dashboard and portal through random replicas."""

import asyncio
import contextlib
import random
import re
import time
from collections.abc import Mapping, Sequence
from typing import NamedTuple
from urllib.parse import quote, urlsplit

from aiohttp import ClientError, ClientSession, ClientTimeout, DummyCookieJar

from tests.stress.chaos.database_list import TIMEOUT_S
from tests.stress.chaos.database_tags import find_tags
from tests.stress.chaos.databases import AppDatabase
from tests.stress.chaos.fleet import ADMIN_TOKEN, PORTAL_ORIGIN, Fleet
from tests.stress.chaos.multidb_oracle import PAGE_KINDS, Page, check_page_coverage
from tests.stress.chaos.tenants import TENANTS
from tests.support.waiting import eventually

_BEARER = {"Authorization": f"Bearer {ADMIN_TOKEN}"}
# Every database has jobs with these ids, unless an early crash has skipped them.
_IDS = range(1, 20)


class _Response(NamedTuple):
    status: int
    text: str
    cookie: str


class _Session(NamedTuple):
    database: str
    home: str
    cookie: str


class PageCrawler:
    """Records which database tags each page contains. Portal sessions stay in use after their database is removed."""

    def __init__(self, members: Sequence[AppDatabase], fleet: Fleet, seed: str, *, endpoints: bool) -> None:
        self.pages: list[Page] = []
        self._members = members
        self._fleet = fleet
        #: Only an installation with endpoints has a portal.
        self.kinds = PAGE_KINDS if endpoints else PAGE_KINDS[:-1]
        self._rng = random.Random(seed)
        self._sessions: list[_Session] = []
        self._login = ""
        self._timeout_s = 3.0

    async def run(self) -> None:
        """Reads the pages of random busy databases until the task is canceled."""
        while True:
            await self._visit(self._rng.choice([each for each in self._members if not each.quiet]).name)
            await asyncio.sleep(0.5)

    async def see_all(self) -> None:
        """Reads each busy database's pages until every kind of page has shown its tag, or `TIMEOUT_S` has passed."""
        # No replica is frozen by now, and on a busy machine a page of a high-latency database can take seconds.
        self._timeout_s = 20.0
        end_s, since = time.monotonic() + TIMEOUT_S, len(self.pages)
        names = [each.name for each in self._members if not (each.left or each.quiet)]

        async def is_over() -> bool:
            for name in names:
                await self._visit(name)
            names[:] = [name for name in names if check_page_coverage([name], self.pages[since:], self.kinds)]
            return not names or time.monotonic() > end_s

        await eventually(is_over, within_s=None, every_s=0.05)

    async def _visit(self, database: str) -> None:
        tenant = quote(self._rng.choice(TENANTS), safe="")
        for part in (self._api, self._dashboard, self._portal)[: len(self.kinds)]:
            # The replica may be dead or frozen.
            with contextlib.suppress(ClientError, TimeoutError):
                await part(database, tenant)

    def _job(self, database: str) -> int:
        """Returns either a job id that also exists in other databases, or the id of a job that certainly has a tag."""
        [member] = (each for each in self._members if each.name == database)
        return self._rng.choice((self._rng.choice(_IDS), member.canaries.last_job))

    async def _api(self, database: str, tenant: str) -> None:
        for path in (f"jobs/{self._job(database)}", f"tenants/{tenant}/endpoints"):
            await self._read("API", database, f"/admin/api/v1/databases/{database}/{path}", _BEARER)

    async def _dashboard(self, database: str, _: str) -> None:
        if not self._login:
            form = await self._ask("GET", "/admin/login", {})
            [token] = re.findall(r'name="form_token" value="([^"]+)"', form.text)
            fields = {"form_token": token, "token": ADMIN_TOKEN}
            self._login = (await self._ask("POST", "/admin/login", {"Cookie": form.cookie}, fields)).cookie
        for path in (f"jobs/{self._job(database)}", "endpoints"):
            await self._read("dashboard", database, f"/admin/databases/{database}/{path}", {"Cookie": self._login})

    async def _portal(self, database: str, tenant: str) -> None:
        if session := await self._opened(database, tenant):
            self._sessions.append(session)
            events = await self._browse(session, f"{session.home}events")
            for path in [session.home, *re.findall(r'href="([^"]+/events/[^"/?]+)"', events)[:1]]:
                await self._browse(session, path)
        if self._sessions:
            earlier, other = self._rng.choices(self._sessions, k=2)
            await self._browse(earlier, earlier.home)
            # The session alone must determine which database is shown, regardless of the URL.
            await self._browse(earlier, other.home)

    async def _opened(self, database: str, tenant: str) -> _Session | None:
        made = await self._ask("POST", f"/admin/api/v1/databases/{database}/tenants/{tenant}/portal/link", _BEARER)
        if not (url := re.search(r'"url": ?"([^"]+)"', made.text)):
            return None
        link = urlsplit(url[1])
        path = f"{link.path}?{link.query}"
        headers = {"Cookie": (await self._ask("GET", path, {})).cookie}
        opened = await self._ask("POST", path, headers, {"token": link.fragment})
        home = re.search(r'"home": ?"([^"]+)"', opened.text)
        return _Session(database, home[1], opened.cookie) if home and opened.cookie else None

    async def _browse(self, session: _Session, path: str) -> str:
        return await self._read("portal", session.database, path, {"Cookie": session.cookie})

    async def _read(self, kind: str, database: str, path: str, headers: Mapping[str, str]) -> str:
        response = await self._ask("GET", path, headers)
        self.pages.append(Page(kind, database, path, response.status, find_tags(response.text)))
        return response.text

    async def _ask(
        self, method: str, path: str, headers: Mapping[str, str], form: Mapping[str, str] | None = None
    ) -> _Response:
        ports = self._fleet.ports[self._rng.choice(self._fleet.names)]
        is_admin = path.startswith("/admin")
        address = f"http://127.0.0.1:{ports.web if is_admin else ports.portal}"
        headers = {"Origin": address if is_admin else PORTAL_ORIGIN, **headers}
        async with (
            ClientSession(cookie_jar=DummyCookieJar(), timeout=ClientTimeout(total=self._timeout_s)) as client,
            client.request(method, address + path, headers=headers, data=form, allow_redirects=False) as response,
        ):
            cookie = response.headers.get("Set-Cookie", "").partition(";")[0]
            return _Response(response.status, await response.text(), cookie)
