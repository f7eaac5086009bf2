"""A test installation that reads findings from every interface: the CLI, the dashboard and the API."""

import asyncio
import contextlib
import json
import re
import shlex
import shutil
import signal
from pathlib import Path

from tests.support.configuration import SINGLE, database_settings, merge_groups
from tests.support.databases import connected, run
from tests.support.installation import NO_EARLY_TRIES
from tests.support.ports import free_port
from tests.support.queries import until
from tests.support.waiting import eventually
from tests.support.web.server import client, local_origin

#: The `sleeping` mode also uses several databases, because only the database list must show findings without connecting
#: to the database.
MODES = ("single", "several", "sleeping")
TOKEN = "the-token-of-the-operator"
#: With this backoff, a failed job is not retried until the test triggers the retry.
SLOW_RETRY = {"base_s": 7_200, "cap_s": 7_200, **NO_EARLY_TRIES}
_CONFIRMED = ("job retry", "job cancel", "dead redrive", "dead discard", "timer cancel", "replay")
_SHOWN = re.compile(r'data-finding="(\w+)"')


class FindingsHarness:
    """An installation in which the destination `shop` subscribes to `order.*`.

    Tests cause problems in the database `dsn`. In the multi-database modes, a second database stays healthy.
    """

    def __init__(self, installation, receiver, mode, several):
        self.installation, self.receiver, self.mode, self.several = installation, receiver, mode, several
        self.name = SINGLE if mode == "single" else "north"
        self.dsn = several("north")["north"]
        self.dsns = {self.name: self.dsn} | ({} if mode == "single" else several("south"))
        self.listed = None
        self.replica = None
        self.file = Path(installation.environment["RELAY_CONFIG"])
        #: Closes the resources that a test has opened.
        self.stack = contextlib.AsyncExitStack()
        self._port = free_port()
        self._within = f"/databases/{self.name}" if self.name else ""
        installation.environment["TOKEN"] = TOKEN
        self._client = client(local_origin(self._port), Origin=local_origin(self._port))

    @contextlib.asynccontextmanager
    async def opened(self):
        async with self.stack, self._client:
            yield

    def configure(self, shop=None, others=None, **groups):
        """Writes the replica's configuration, and a separate copy for CLI commands, as on an operator's machine."""
        sleep = {"sleep_after_s": 0.2, "visit_s": 0.5} if self.mode == "sleeping" else {}
        usual = database_settings(self.dsns, self.listed, **sleep) | {
            "web": {"port": self._port, "admin_token": {"env": "TOKEN"}}
        }
        shop = {"url": self.receiver.url(), "topics": ["order.*"], "retry": SLOW_RETRY, **(shop or {})}
        self.installation.configure({"shop": shop, **(others or {})}, **merge_groups(usual, groups))
        shutil.copy(self.file, self.file.with_name("operator.yaml"))
        if self.replica is not None:
            self.replica.signal(signal.SIGHUP)

    async def start(self, shop=None, others=None, **groups):
        """Configures, syncs, and starts a replica."""
        await self.prepare(shop, others, **groups)
        await self.restart()

    async def prepare(self, shop=None, others=None, **groups):
        self.configure(shop, others, **groups)
        for command in ("migrate", "sync") if "endpoints" in groups else ("sync",):
            await self.succeeds(command)

    async def restart(self):
        if self.replica is not None:
            await self.replica.stop()
        self.replica = await self.installation.start()
        self._client.cookies.clear()
        form = await self._client.get("/admin/login")
        hidden = dict(re.findall(r'type="hidden" name="(\w+)" value="([^"]*)"', form.text))
        assert (await self._client.post("/admin/login", data={**hidden, "token": TOKEN})).status_code == 303

    async def command(self, *arguments):
        return await self.installation.command("--config", str(self.file.with_name("operator.yaml")), *arguments)

    async def succeeds(self, *arguments):
        done = await self.command(*arguments)
        assert done.code == 0, (arguments, done.output, done.error)

    async def apply(self, finding, *verbs):
        """Runs the commands in a finding's remedy that start with one of `verbs`, in the remedy's order.

        Asserts that the remedy has a command for each of `verbs`.
        """
        printed = re.findall(r"`relay ([^`]+)`", finding["remedy"])
        assert all(any(each.startswith(verb) for each in printed) for verb in verbs), finding["remedy"]
        for each in printed:
            if each.startswith(verbs):
                words = shlex.split(each.replace("--destination NAME", "--destination shop"))
                await self.succeeds(*words, *(["--yes"] if each.startswith(_CONFIRMED) else []))

    async def sql(self, statement, *parameters):
        return await run(self.dsn, statement, *parameters)

    async def until(self, query):
        async with connected(self.dsn) as connection:
            await until(connection, query)

    async def insert(self, jobs=1, **columns):
        """Inserts jobs. Each keyword argument is a column, and its value is an SQL expression."""
        columns = {"topic": "'order.paid'", "payload": "'{}'", **columns}
        values = ", ".join(columns.values())
        await self.sql(f"INSERT INTO outbox.job ({', '.join(columns)}) SELECT {values} FROM generate_series(1, {jobs})")  # noqa: S608

    async def beat(self):
        """Makes the replicas send a heartbeat immediately, instead of within 5 s."""
        await self.sql("NOTIFY outbox, 'resume now'")

    # Reading findings from the dashboard, the API and the CLI

    async def shows(self, *codes, of_one=True):
        """Waits until every interface reports exactly these finding codes, and returns the first code's finding.

        With `of_one=False`, the per-database overview page and status API are skipped.
        """
        wanted, found, findings = set(codes), {}, []

        async def all_agree():
            nonlocal found, findings
            await self.beat()
            found = await self._pages(of_one=of_one) if self.replica else {}
            # Run the commands only once the pages agree, because the commands are much slower.
            if all(each == wanted for each in found.values()):
                findings, of_commands = await self._commands()
                found |= of_commands
            return all(each == wanted for each in found.values())

        try:
            await eventually(all_agree, every_s=0.1)
        except TimeoutError:
            raise AssertionError(f"not all surfaces have {wanted}: {found}") from None
        return next((each for each in findings if each["code"] in codes[:1]), None)

    async def page(self, path):
        return (await self._client.get(f"/admin{path}")).raise_for_status().text

    async def api(self, path):
        response = await self._client.get(f"/admin/api/v1{path}", headers={"Authorization": f"Bearer {TOKEN}"})
        return response.raise_for_status().json()

    async def _pages(self, *, of_one):
        found = {}
        if of_one:
            found["API"] = _codes([await self.api(f"{self._within}/status")])
            found["overview"] = _shown(await self.page(f"{self._within}/"))
        if self.name:
            listed = await self.api("/databases")
            found["API of the list"] = _codes([listed, *listed["databases"]])
            found["list"] = _shown(await self.page("/"))
            [own] = [each for each in listed["databases"] if each["name"] == self.name]
            if self.mode == "sleeping" and not own["asleep"]:
                found["asleep"] = {"not yet"}
        return found

    async def _commands(self):
        status, text, check = await asyncio.gather(
            self.command("status", "--json"),
            self.command("status", "--fail-on-findings"),
            self.command("check", "--json"),
        )
        lines = _lines(status)
        in_text = set(re.findall(r"^(?:critical|warning) (\w+): ", text.output, re.MULTILINE))
        assert text.code in ({7, 8} if in_text else {0}), (text.output, text.error)
        self.checked = check.code
        found = {"status": in_text, "status --json": _codes(lines), "check": _codes(_lines(check))}
        return [finding for line in lines for finding in line["findings"]], found


def _lines(done):
    return [json.loads(line) for line in done.output.splitlines()]


def _codes(holders):
    return {finding["code"] for each in holders for finding in each["findings"]}


def _shown(page):
    """Returns the finding codes on a page. "Nothing needs attention" must appear exactly if there are none."""
    codes = set(_SHOWN.findall(page))
    return codes if bool(codes) != ("Nothing needs attention" in page) else {"a heading that does not fit", *codes}
