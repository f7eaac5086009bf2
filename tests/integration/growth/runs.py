"""Builds the small and the large dataset, and runs each case once on each."""

import contextlib
from collections.abc import Iterator

import psycopg

from tests.integration.growth import commands, incident, rare_statements, replicas, routes
from tests.integration.growth.cases import Case
from tests.integration.growth.comparison import Run
from tests.integration.growth.outbox import Outbox, run_command
from tests.support.installation import Installation
from tests.support.scenario import Length

_CASES = [*commands.READS, *routes.READS, *commands.CHANGES, *routes.CHANGES, *replicas.CASES, *rare_statements.CASES]


def select_cases(length: Length) -> list[Case]:
    return [each for each in _CASES if not (each.is_long and length.is_short)]


class Runs:
    """Runs cases on demand and caches their results."""

    def __init__(self, cases, postgres, sandbox, folders, loop, receiver) -> None:
        self._cases = cases
        self._postgres, self._sandbox, self._folders = postgres, sandbox, folders
        self._loop, self._receiver = loop, receiver
        self._stack = contextlib.ExitStack()
        self._results: dict[Case, list[Run | Exception]] = {}

    def close(self) -> None:
        self._stack.close()

    def build(self, template: str, n: int) -> None:
        """Builds two datasets, with `n` and `10 * n` jobs in each part."""
        self._sizes = (n, 10 * n)
        empty = self._installation(self._stack.enter_context(self._database("growth", template)))
        run_command(empty, "migrate")
        run_command(empty, "sync")
        self._endpoints = incident.add_endpoints(empty.dsn, self._receiver)
        run_command(empty, "endpoint rekey")
        for size in self._sizes:
            dsn = self._stack.enter_context(self._database(f"growth_{size}", "growth"))
            incident.fill(dsn, size, self._endpoints, sparse=n == incident.MIN_PART_SIZE)
        self._unchanged = [self._stack.enter_context(self._copy(size, "read")) for size in self._sizes]

    def of(self, case: Case) -> tuple[Run, Run]:
        """Returns the case's runs on the small and the large dataset. Re-raises the exception if a run failed."""
        if case not in self._results and not case.story:
            self._results[case] = [_tried(outbox, case) for outbox in self._unchanged]
        elif case not in self._results:
            for size in self._sizes:
                with self._copy(size, "story") as outbox:
                    for each in (each for each in self._cases if each.story == case.story):
                        self._results.setdefault(each, []).append(_tried(outbox, each))
        for result in self._results[case]:
            if isinstance(result, Exception):
                raise result
        return tuple(self._results[case])

    def again(self, case: Case) -> tuple[Run, Run]:
        """Reruns a case without changing its cached result. The case must be the only one with its `story`."""
        found = []
        for size in self._sizes:
            with self._copy(size, "story") as outbox:
                found.append(outbox.run(case))
        return tuple(found)

    def completed(self) -> Iterator[tuple[Case, Run, Run]]:
        """Runs any remaining cases, and yields every case that did not fail, with its two runs."""
        for case in self._cases:
            with contextlib.suppress(Exception):
                yield case, *self.of(case)

    @contextlib.contextmanager
    def _copy(self, size: int, purpose: str) -> Iterator[Outbox]:
        with (
            self._database(f"growth_{size}_{purpose}", f"growth_{size}") as dsn,
            contextlib.closing(
                Outbox(self._installation(dsn), self._endpoints, self._loop, self._receiver, size, self._sizes[0])
            ) as outbox,
        ):
            yield outbox

    @contextlib.contextmanager
    def _database(self, name: str, template: str) -> Iterator[str]:
        try:
            yield self._postgres.create_database(name, template=template)
        finally:
            with psycopg.connect(self._postgres.dsn(), autocommit=True) as connection:
                connection.execute(f"DROP DATABASE IF EXISTS {name} WITH (FORCE)")

    def _installation(self, dsn: str) -> Installation:
        installation = Installation(self._sandbox, self._folders.mktemp("growth"), dsn)
        incident.configure(installation, self._receiver)
        return installation


def _tried(outbox: Outbox, case: Case) -> Run | Exception:
    try:
        return outbox.run(case)
    except Exception as error:  # noqa: BLE001 - the case's own test re-raises it, and later cases still run
        return error
