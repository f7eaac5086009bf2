"""A search goes on to its end, and finds what exists."""

from collections.abc import AsyncIterator

import pytest

from relay.database.connection.pool import Database
from relay.operator.jobs.search import listing
from relay.operator.jobs.search.cursor import parse_cursor
from relay.operator.jobs.search.listing import JobPage, count_jobs, list_jobs
from relay.operator.jobs.search.query import JobQuery
from relay.operator.jobs.selection import Selection
from tests.integration.cli.jobs import DEAD, DEAD_ENTITY_INDEX, DONE, ENTITY_INDEX, RUNNING, Insert
from tests.integration.cli.running import Relay
from tests.support.queries import Connection

ORDER = Selection(entity_key="order-42")


@pytest.fixture
async def pool(database: str) -> AsyncIterator[Database]:
    async with Database(database, name="relay admin") as opened:
        yield opened


@pytest.fixture
async def order(insert: Insert, connection: Connection, monkeypatch: pytest.MonkeyPatch) -> list[int]:
    """The jobs of one entity in each state, newest first, behind several pages of others."""
    monkeypatch.setattr(listing, "BATCH_SIZE", 100)
    ids = [
        await insert("billing", "order-42", key="first", **DONE),
        await insert("search", "order-42", **DEAD, holds_lane="false"),
        await insert(None, "order-42", topic="nobody.asked"),
        await insert("search", "order-42"),
    ]
    await connection.execute(
        "INSERT INTO outbox.job (destination, topic, entity_key, payload) "
        "SELECT 'billing', 'a', 'other-' || n, '{}' FROM generate_series(1, 600) AS n"
    )
    return ids[::-1]


def ids_of(page: JobPage) -> list[int]:
    return [each.id for each in page.jobs]


async def test_a_search_reaches_the_oldest_job_and_tells_its_progress(pool: Database, order: list[int]) -> None:
    examined: list[int] = []
    page = await list_jobs(
        pool, JobQuery(ORDER), limit=9, max_batches=None, progress=lambda _, n, __: examined.append(n)
    )
    assert (ids_of(page), page.complete, page.cursor) == (order, True, None)
    assert examined == [100, 200, 300, 400, 500, 600]


async def test_a_search_can_be_continued_from_its_result_so_far(pool: Database, order: list[int]) -> None:
    results: list[JobPage] = []
    await list_jobs(pool, JobQuery(ORDER), limit=9, max_batches=None, on_partial_page=results.append)
    page = results[1]
    assert (page.jobs, page.complete) == ([], False)
    rest = await list_jobs(pool, JobQuery(ORDER), limit=9, max_batches=None, cursor=parse_cursor(str(page.cursor)))
    assert ids_of(rest) == order


async def test_a_key_is_found_beyond_the_newest_jobs(pool: Database, order: list[int]) -> None:
    page = await list_jobs(pool, JobQuery(Selection(idempotency_key="first")), limit=9, max_batches=None)
    assert ids_of(page) == order[-1:]


@pytest.mark.usefixtures("order")
async def test_the_open_jobs_of_an_entity_are_counted_among_any_number_of_others(pool: Database) -> None:
    counts = await count_jobs(pool, ORDER)
    assert [(counts[each].jobs, counts[each].more) for each in ("waiting", "dead", "unrouted")] == [(1, False)] * 3


@pytest.mark.parametrize("sort", ["newest", "oldest"])
async def test_with_the_documented_index_each_page_has_a_job_of_the_entity(
    pool: Database, order: list[int], connection: Connection, sort: str
) -> None:
    await connection.execute(ENTITY_INDEX.encode())
    first = await list_jobs(pool, JobQuery(ORDER, sort=sort), limit=3)
    rest = await list_jobs(pool, JobQuery(ORDER, sort=sort), limit=3, cursor=parse_cursor(str(first.cursor)))
    assert (ids_of(first) + ids_of(rest), rest.cursor) == (sorted(order, reverse=sort == "newest"), None)


@pytest.mark.parametrize("sort", ["newest", "oldest"])
@pytest.mark.parametrize("status", ["waiting", "pending", "blocked", "running", "dead", "unrouted"])
async def test_the_history_fills_no_page_of_open_jobs_in_the_order_of_their_ids(
    pool: Database, insert: Insert, monkeypatch: pytest.MonkeyPatch, status: str, sort: str
) -> None:
    monkeypatch.setattr(listing, "BATCH_SIZE", 2)
    state = {"blocked": {"status": "'blocked'"}, "running": RUNNING, "dead": DEAD}.get(status, {})
    ids = []
    for key in "bca":
        await insert(**DONE)
        ids.append(await insert(None if status == "unrouted" else "billing", key, topic="a", **state))
        await insert(**DONE)
    first = await list_jobs(pool, JobQuery(status=status, sort=sort), limit=2)
    rest = await list_jobs(pool, JobQuery(status=status, sort=sort), limit=2, cursor=parse_cursor(str(first.cursor)))
    assert (ids_of(first) + ids_of(rest), rest.cursor) == (sorted(ids, reverse=sort == "newest"), None)


async def test_a_running_job_is_found_behind_more_than_a_page_of_others(
    pool: Database, insert: Insert, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(listing, "BATCH_SIZE", 2)
    *_, last = [await insert(name, **RUNNING) for name in ("billing", "billing", "billing", "search")]
    page = await list_jobs(pool, JobQuery(Selection(destination="search"), status="running"), limit=9, max_batches=None)
    assert ids_of(page) == [last]


async def test_the_check_accepts_the_documented_index(relay: Relay, connection: Connection) -> None:
    await connection.execute(ENTITY_INDEX.encode())
    await connection.execute(DEAD_ENTITY_INDEX.encode())
    checked = await relay("check", "--schema")
    assert "schema" in checked.out
    assert "_entity" not in checked.out + checked.err
