"""`relay job list --payload` finds jobs whose payload matches a JSON path."""

import pytest

from relay.database.connection.pool import Database
from relay.operator.jobs.search import listing
from relay.operator.jobs.search.cursor import parse_cursor
from relay.operator.jobs.search.listing import list_jobs
from relay.operator.jobs.search.query import JobQuery
from tests.integration.cli.jobs import Insert
from tests.integration.cli.running import Relay


async def test_jobs_are_found_by_a_json_path(relay: Relay, insert: Insert) -> None:
    ada = await insert(payload='{"customer": {"id": 42}}')
    await insert(payload='{"customer": {"id": 43}}')
    # PostgreSQL's jsonb cannot represent the NUL character in this payload.
    await insert(payload='{"customer": {"id": 42, "name": "\\u0000"}}')
    for path in ("$.customer.id == 42", "$.customer ? (@.id == 42)"):
        found = await relay("job", "list", "--since", "1h", "--payload", path, "--json")
        assert (found.code, found.err.splitlines()[1:]) == (0, ["relay: 3 payloads examined"])
        assert [each["id"] for each in found.lines] == [ada]


@pytest.mark.parametrize(
    ("arguments", "reason"),
    [
        (("--payload", "$.a == 1"), "--payload needs --since"),
        (("--payload", "a ==", "--since", "1h"), "not a JSON path such as $.customer.id == 42"),
    ],
)
async def test_payload_search_without_since_or_with_an_invalid_path_is_rejected(
    relay: Relay, arguments: tuple[str, ...], reason: str
) -> None:
    result = await relay("job", "list", *arguments)
    assert (result.code, reason in result.err) == (2, True)


async def test_each_page_examines_a_limited_number_of_payloads(
    database: str, insert: Insert, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(listing, "PAYLOAD_BATCH_SIZE", 2)
    ids = [await insert(payload=f'{{"n": {n % 3}}}') for n in range(7)]
    found, sizes, after = list[int](), list[int](), None
    async with Database(database, name="test", pool_size=1) as pool:
        while True:
            page = await list_jobs(pool, JobQuery(payload="$.n == 0"), limit=5, cursor=after)
            found += [job.id for job in page.jobs]
            sizes.append(page.payloads)
            if page.cursor is None:
                break
            assert not page.complete
            after = parse_cursor(page.cursor)
    assert (found, sizes) == ([ids[6], ids[3], ids[0]], [2, 2, 2, 1])
