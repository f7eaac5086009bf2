"""What the scout finds, and how often it polls."""

import asyncio
import random
from collections.abc import Sequence
from dataclasses import dataclass, field

import psycopg
import pytest

from relay.config.sections import ReplicaSection
from relay.database.store.jobs import Store
from relay.model.claim import FirstDue
from relay.pipeline.flag import IdleFlag
from relay.pipeline.scout import Scout
from relay.rules.cooldown import Cooldown
from tests.conftest import Connection
from tests.integration.pipeline.stage import insert, insert_retries


@dataclass
class Harness:
    """A scout, and its last result. The idle flag was raised long ago."""

    store: Store
    hears: bool = True
    first_due: Sequence[FirstDue] = ()
    took_s: float = 0.0
    pauses_s: list[float] = field(default_factory=list)

    def __post_init__(self) -> None:
        self.flag = IdleFlag(self.store, notify=True, hears=lambda: self.hears)
        self.flag.raised = True
        self.scout = Scout(
            self.store,
            self.flag,
            ReplicaSection(poll_s=1.0, idle_poll_s=5.0),
            on_scouted=self._on_scouted,
            rng=random.Random(1),
        )

    def _on_scouted(self, first_due: Sequence[FirstDue], *, took_s: float, pause_s: float) -> None:
        self.first_due, self.took_s = first_due, took_s
        self.pauses_s.append(pause_s)

    async def step(self) -> float:
        """Polls once, however soon after the last poll. Returns the pause after that."""
        self.scout._earliest_s = 0.0
        return await self.scout.step()

    async def poll(self) -> list[tuple[str, int, bool, int]]:
        """Polls once. Returns each range that has due rows, with the id before the first of them."""
        await self.step()
        return [(each.destination, each.priority, each.retries, each.before.id) for each in self.first_due]


@pytest.fixture
def harness(store: Store) -> Harness:
    """A scout on the emptied database."""
    return Harness(store)


async def test_it_finds_the_first_due_row_of_every_range(harness: Harness, connection: Connection) -> None:
    assert await harness.poll() == []
    await insert(connection, 5)
    await insert_retries(connection, 5)
    await connection.execute(
        "INSERT INTO outbox.job (topic, destination, payload, priority)"
        " SELECT 't', name, '{}', priority FROM unnest('{mail,post}'::text[]) name, unnest('{0,3}'::int[]) priority"
    )
    assert await harness.poll() == [
        ("mail", 0, False, 10), ("mail", 3, False, 11), ("post", 0, False, 12), ("post", 3, False, 13),
        ("shop", 1, False, 0), ("shop", 1, True, 5),
    ]  # fmt: skip


async def test_it_ignores_later_jobs_and_paused_destinations(harness: Harness, connection: Connection) -> None:
    await connection.execute(
        "INSERT INTO outbox.job (topic, destination, payload, run_at) VALUES ('t', 'shop', '{}', now() + '1 h')"
    )
    await connection.execute("INSERT INTO outbox.job (topic, destination, payload) VALUES ('t', 'mail', '{}')")
    await connection.execute("INSERT INTO outbox.destination (name, topics) VALUES ('mail', '{}')")
    assert [name for name, *_ in await harness.poll()] == ["mail"]
    await connection.execute("UPDATE outbox.destination SET paused_at = now(), paused_why = 'x' WHERE name = 'mail'")
    assert await harness.poll() == []


@pytest.fixture
def _restless(monkeypatch: pytest.MonkeyPatch) -> None:
    """However slow this machine is, the scout takes no rest."""
    monkeypatch.setattr(Cooldown, "after", lambda _self, _took_s: 0.0)


@pytest.mark.usefixtures("_restless")
@pytest.mark.parametrize(("hears", "longest"), [(True, [1.6, 3.2, 5.0, 5.0]), (False, [1.0, 1.0, 1.0, 1.0])])
async def test_the_polls_of_an_idle_scout_become_rarer(harness: Harness, *, hears: bool, longest: list[float]) -> None:
    harness.hears = hears
    harness.flag.raised = False
    for _ in range(3):
        await harness.step()
    harness.flag.raised = True
    for _ in range(8):
        await harness.step()
    expected = [0.05] * 3 + [0.1, 0.2, 0.4, 0.8, *longest]
    assert harness.pauses_s == [pytest.approx(each, rel=0.11) for each in expected]


@pytest.mark.usefixtures("_restless")
async def test_it_polls_again_soon_after_it_found_other_due_jobs(harness: Harness, connection: Connection) -> None:
    harness.scout._pause_s = 5.0
    await insert(connection, 2)
    for _ in range(7):
        await harness.step()
    # Nobody claims the first one: it may be locked.
    expected = [0.05, 0.1, 0.2, 0.4, 0.8, 1.0, 1.0]
    assert harness.pauses_s == [pytest.approx(each, rel=0.11) for each in expected]
    await connection.execute("DELETE FROM outbox.job WHERE id = 1")
    assert await harness.step() == pytest.approx(0.05, rel=0.11)


async def test_it_waits_for_the_next_job_that_becomes_due(harness: Harness, connection: Connection) -> None:
    harness.scout._pause_s = 5.0
    await connection.execute(
        "INSERT INTO outbox.job (topic, destination, payload, run_at)"
        " SELECT 't', 'shop', '{}', now() + n * interval '2 s' FROM generate_series(1, 3) n"
    )
    assert 0.5 < await harness.step() < 2.0


async def test_it_does_not_poll_again_within_50_ms(harness: Harness) -> None:
    await harness.scout.step()
    assert await harness.scout.step() > 0.0
    assert len(harness.pauses_s) == 1


async def poll_slowly(harness: Harness, database: str) -> float:
    """Polls once, for at least 50 ms. Returns the pause after that."""
    async with await psycopg.AsyncConnection.connect(database) as other:
        await other.execute("LOCK TABLE outbox.job IN ACCESS EXCLUSIVE MODE")
        poll = asyncio.create_task(harness.step())
        while (await (await other.execute("SELECT count(*) FROM pg_locks WHERE NOT granted")).fetchone()) == (0,):
            pass
        await other.execute("SELECT pg_sleep(0.05)")
        await other.commit()
    return await poll


async def test_after_two_slow_polls_it_pauses_twenty_times_as_long(harness: Harness, database: str) -> None:
    harness.flag.raised = False
    await harness.step()
    fast_s = harness.took_s
    assert await poll_slowly(harness, database) == pytest.approx(max(0.05, 20 * fast_s), rel=0.11)
    slow_s = harness.took_s
    assert await poll_slowly(harness, database) == harness.pauses_s[2] == 20 * min(slow_s, harness.took_s) > 1.0
