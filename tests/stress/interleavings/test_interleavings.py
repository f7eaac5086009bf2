"""Forced interleavings of the lane protocol, including pauses inside SQL statements.

A history is a seeded random sequence of claims, settles, reclaims, commits and operator actions. Any of them may be
paused inside a statement while the others continue. Claim replies get lost, and leases expire on the last attempt. In a
quarter of the histories, a lower id commits late while an operator ends the job that its lane is waiting for. Three in
eight histories use expiry, `latest_only` and a filter. After the last move, only claims run.
"""

import asyncio
from collections import Counter
from collections.abc import Callable, Iterable

import pytest

from relay.database.connection import pool
from relay.model.discard import RULE_REASONS
from tests.stress.interleavings import oracle
from tests.stress.interleavings.actors import Actors
from tests.stress.interleavings.history import History
from tests.stress.interleavings.rules import MAX_AGE_S
from tests.stress.interleavings.stop_points import STOP_POINTS, insert_barriers
from tests.support.history.rules import wrongly_unsent
from tests.support.queries import value
from tests.support.scenario import Length

WORKERS = 4


class Histories:
    """Runs `count` histories for a seed, and collects `errors` (exceptions) and `faults` (violations) by name."""

    def __init__(self, count: int, seed: int, *, until_fault: bool = False) -> None:
        self.tally: Counter[str] = Counter()
        self.stops: Counter[str] = Counter()
        self.faults: dict[str, list[str]] = {}
        self.errors: dict[str, str] = {}
        self.moves: dict[str, list[str]] = {}
        self._numbers, self._seed, self._until_fault = iter(range(count)), seed, until_fault

    async def run(self, dsns: Iterable[str]) -> None:
        """Runs one history at a time in each database, until none is left."""
        async with asyncio.TaskGroup() as group:
            for dsn in dsns:
                group.create_task(self._work(dsn))

    async def _work(self, dsn: str) -> None:
        async with Actors(dsn) as actors:
            ruled = []
            for number in self._numbers:
                if self._until_fault and self.faults:
                    break
                history = History(actors, self._seed, number)
                ruled += [history.name] if history.ruled else []
                try:
                    await history.run()
                    self._note(
                        history.name, history.record.faults + await oracle.find_violations(actors.control, history.name)
                    )
                except Exception as error:  # noqa: BLE001 - the moves that led to it say more than a traceback
                    self.errors[history.name] = f"{type(error).__name__}: {error}"
                    await actors.abandon()
                self.moves[history.name] = history.record.moves
                self.tally += history.record.tally + Counter(histories=1)
            for name, faults in (await oracle.find_order_violations(actors.control)).items():
                self._note(name, faults)
            for name, fault in await wrongly_unsent(actors.control, ruled, MAX_AGE_S):
                self._note(name, [fault])
            self.tally["jobs"] += await value(actors.control, "SELECT count(*) FROM outbox.job")
            self.tally += actors.tally
            self.stops += actors.stops

    def _note(self, name: str, faults: list[str]) -> None:
        if faults:
            self.faults.setdefault(name, []).extend(faults)

    def first_moves(self, failed: Iterable[str]) -> str:
        """Formats the moves of the first history in `failed`."""
        name = next(iter(failed))
        return "\n".join([f"the moves of {name}:", *self.moves[name]])

    def __str__(self) -> str:
        """Summarizes the pause counts and tallies."""
        stops = (f"{self.stops[point.name]:8} paused at {point.name}" for point in STOP_POINTS)
        return "\n".join([*stops, ", ".join(f"{times} {name}" for name, times in self.tally.items())])


@pytest.fixture
def dsns(several: Callable[..., dict[str, str]], monkeypatch: pytest.MonkeyPatch) -> list[str]:
    """One database per worker. For the duration of the test, this process's SQL statements contain barriers."""
    for name, text in insert_barriers(pool.SQL).items():
        monkeypatch.setitem(pool.SQL, name, text)
    return [*several(*(f"histories_{number}" for number in range(WORKERS))).values()]


async def test_no_interleaving_loses_strands_or_reorders_a_job(
    dsns: list[str], length: Length, seed: int, report: Callable[[object], None]
) -> None:
    histories = Histories(length(500, 2000), seed)
    await histories.run(dsns)
    report(histories)
    assert histories.faults == {}, histories.first_moves(histories.faults)
    assert histories.errors == {}, histories.first_moves(histories.errors)
    assert [point.name for point in STOP_POINTS if not histories.stops[point.name]] == [], "gates that do not work"
    assert [reason for reason in RULE_REASONS if not histories.tally[reason]] == [], "rules that never applied"
    assert histories.tally["early tries"]


async def test_oracle_detects_violations_when_settle_runs_under_repeatable_read(
    dsns: list[str], monkeypatch: pytest.MonkeyPatch, report: Callable[[object], None]
) -> None:
    monkeypatch.setattr(pool, "BEGIN", b"BEGIN ISOLATION LEVEL REPEATABLE READ")
    # The seed is fixed, since another one might need more histories.
    histories = Histories(1000, seed=1, until_fault=True)
    await histories.run(dsns)
    report(f"after {histories.tally['histories']} histories: {histories.faults}")
    assert histories.faults
    assert histories.errors == {}, histories.first_moves(histories.errors)
