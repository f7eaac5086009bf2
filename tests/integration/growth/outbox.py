"""Runs growth test cases against one database.

Commands run in the test process, because forking would take longer than most of the commands.
"""

import contextlib
import html
import json
import logging
import os
import re
import shlex
import signal
from collections.abc import Iterator, Mapping
from functools import cached_property, partial

import httpx
import psycopg
import pytest
from anyio.from_thread import BlockingPortal
from click.testing import CliRunner

from relay.cli import runner
from relay.cli.main import main
from relay.database.connection.pool import Database
from relay.endpoints.scope import TenantScope
from relay.web.ui.submission import FORM_TOKEN
from tests.integration.growth import incident, meter
from tests.integration.growth.cases import Case
from tests.integration.growth.meter import Execution
from tests.integration.growth.statements import MEASURED
from tests.support.endpoints.policy import POLICY
from tests.support.installation import Installation
from tests.support.receiver import Receiver
from tests.support.web import dashboard, portal
from tests.support.web.forms import hidden_fields

_LINK_TO_MORE = re.compile(r'href="[^"?]*\?([^"]*\b(?:cursor|after)=[^"]*)"')


def run_command(installation: Installation, line: str, code: int = 0) -> None:
    """Runs a CLI command in this process, then restores the signal handlers and log handlers that it changed."""
    handlers = {number: signal.getsignal(number) for number in (signal.SIGTERM, signal.SIGINT)}
    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(logging.getLogger(), "handlers", [])
        # The relay rejects RELAY_* variables that are not settings, such as RELAY_TEST_POSTGRES.
        for name in [name for name in os.environ if name.startswith("RELAY_")]:
            patch.delenv(name)
        # Force prepared statements. The plans are generic either way, and replanning every batch would take most of the
        # test's time.
        patch.setattr(runner, "Database", lambda *dsn, **how: Database(*dsn, **how | {"prepared_statements": True}))
        try:
            done = CliRunner().invoke(main, shlex.split(line), env=installation.environment, catch_exceptions=False)
        finally:
            for number, handler in handlers.items():
                signal.signal(number, handler)
    assert done.exit_code == code, f"relay {line}: {done.output}"


class Outbox:
    """A test database and its relay installation. The web servers and their clients run in the thread of `loop`."""

    def __init__(
        self,
        installation: Installation,
        endpoints: Mapping[str, str],
        loop: BlockingPortal,
        receiver: Receiver,
        size: int,
        smaller: int,
    ) -> None:
        self.installation, self.loop, self.receiver = installation, loop, receiver
        #: The number of jobs in each large part of this dataset, and of the small dataset.
        self.size, self.smaller = size, smaller
        self._stack = contextlib.ExitStack()
        self.connection = self._stack.enter_context(psycopg.connect(installation.dsn, autocommit=True))
        self.names = incident.Placeholders(self.connection, endpoints)
        self.relations = meter.relations(self.connection)

    def close(self) -> None:
        self._stack.close()

    def run(self, case: Case) -> list[list[Execution]]:
        """Runs a case and returns its statement executions, with one list per command or HTTP request."""
        return getattr(self, f"_{case.kind}")(case)

    @contextlib.contextmanager
    def _metered(self, interrupted_in: str = "") -> Iterator[list[Execution]]:
        found = []

        def record(execution: Execution) -> None:
            found.append(execution)
            # A backfill needs two batches for the small dataset's delivered jobs. Scale that number with the dataset.
            is_due = execution.statement == interrupted_in
            if is_due and [each.statement for each in found].count(interrupted_in) == 2 * self.size // self.smaller:
                signal.raise_signal(signal.SIGINT)

        with meter.metered(MEASURED, self.relations, record):
            yield found

    def configure(self, destinations: Mapping = {}, **groups: Mapping) -> None:
        """Replaces the configuration; see `incident.configure`."""
        incident.configure(self.installation, self.receiver, destinations, **groups)

    def _statement(self, case: Case) -> list[list[Execution]]:
        with self._metered() as found:
            self.loop.call(self._site.connections.fetch, case.line, self._fields(case))
        return [found]

    def _replica(self, case: Case) -> list[list[Execution]]:
        return [case.script(self)]

    def _command(self, case: Case) -> list[list[Execution]]:
        if case.script:
            case.script(self)
            self.relations = meter.relations(self.connection)
        with self._metered(case.interrupted_in) as found:
            run_command(self.installation, case.line.format_map(self.names), case.code)
        return [found]

    def _admin(self, case: Case) -> list[list[Execution]]:
        method, path = case.line.format_map(self.names).split(" ", 1)
        browser, form_token = self._browser
        options = {}
        if path.startswith("/api/"):
            options["headers"] = {"Authorization": f"Bearer {dashboard.TOKENS['admin']}"}
            options["json"] = None if method == "GET" else self._fields(case)
        elif method == "POST":
            options["data"] = {FORM_TOKEN: form_token, **self._fields(case)}
        return self._requests(partial(browser.request, method, **options), f"/admin{path}")

    def _portal(self, case: Case) -> list[list[Execution]]:
        method, path = case.line.format_map(self.names).split(" ", 1)
        path = re.sub(r"/events/(\d+)", lambda found: portal.event(int(found[1])), path)
        fields = self._fields(case)
        if method == "POST" and "?" in path:  # the query selects a preview, which the form confirms
            fields |= hidden_fields(self.loop.call(self._customer.get, path))
            path = path.partition("?")[0]
        send = self._customer.get if method == "GET" else partial(self._customer.post, fields=fields)
        return self._requests(send, path)

    def _fields(self, case: Case) -> dict[str, object]:
        def filled(value):
            if isinstance(value, list):
                return [int(filled(each)) if str(each).startswith("{") else each for each in value]
            return value.format_map(self.names) if isinstance(value, str) else value

        return {name: filled(value) for name, value in case.fields.items()}

    def _requests(self, send, path: str) -> list[list[Execution]]:
        """Sends a request, and follows the link or cursor to the second page if there is one."""
        found = []
        while path and len(found) < 2:
            with self._metered() as executions:
                response = self.loop.call(send, path)
            # A search or preview that finds nothing returns 409.
            is_empty = response.status_code == 409 and response.request.method == "GET" and executions
            assert response.status_code < 400 or is_empty, f"{path}: {portal.text(response)[-500:]}"
            found.append(executions)
            path = _next_page(path, response)
        return found

    def _entered(self, context):
        return self._stack.enter_context(self.loop.wrap_async_context_manager(context))

    @cached_property
    def _site(self) -> dashboard.ServedDashboard:
        return self._entered(dashboard.site(self.installation.dsn, endpoints=POLICY))

    @cached_property
    def _browser(self) -> tuple[httpx.AsyncClient, str]:
        browser = self._entered(self._site.browser())
        self.loop.call(dashboard.log_in, browser, dashboard.TOKENS["admin"])
        return browser, dashboard.form_token(self.loop.call(browser.get, "/admin/operations"))

    @cached_property
    def _customer(self) -> portal.Customer:
        return self.loop.call(
            self._entered(portal.site(TenantScope(self._site.connections, POLICY, "acme", "Ada"))).enter
        )


def _next_page(path: str, response: httpx.Response) -> str | None:
    if response.request.method != "GET":
        return None
    if "/api/" in path:
        content = json.loads(response.text)
        more = {name: content[name] for name in ("cursor", "after") if content.get(name)}
        return str(httpx.URL(path).copy_merge_params(more)) if more else None
    link = _LINK_TO_MORE.search(response.text)
    return link and f"{path.partition('?')[0]}?{html.unescape(link[1])}"
