"""`relay job list --payload` finds jobs whose payload matches a JSON path."""

import pytest

from relay.database.connection.pool import Database
from relay.operator.jobs.search import listing
from relay.operator.jobs.search.cursor import parse_cursor
from relay.operator.jobs.search.listing import list_jobs
from relay.operator.jobs.search.query import JobQuery
from tests.integration.cli.jobs import Insert
from tests.integration.cli.running import Relay
from tests.support.queries import Connection


async def test_jobs_are_found_by_a_json_path(relay: Relay, insert: Insert) -> None:
    ada = await insert(payload='{"customer": {"id": 42}}')
    await insert(payload='{"customer": {"id": 43}}')
    for path in ("$.customer.id == 42", "$.customer ? (@.id == 42)"):
        found = await relay("job", "list", "--since", "1h", "--payload", path, "--json")
        assert (found.code, found.err.splitlines()[1:]) == (0, ["relay: 2 payloads examined"])
        assert [each["id"] for each in found.lines] == [ada]


async def test_payloads_with_escapes_that_jsonb_rejects_are_searched(relay: Relay, insert: Insert) -> None:
    texts = (r"a\u0000b", r"\\\u0000", r"cut off \ud83d", r"\uDE00", r"\ud83d\ud83d\ude00\ude00")
    ids = [await insert(payload=f'{{"order": 12, "text": "{text}"}}') for text in texts]
    await insert(payload=r'{"order": 13, "\u0000": 1}')
    found = await relay("job", "list", "--since", "1h", "--payload", "$.order == 12", "--json")
    assert [each["id"] for each in found.lines] == ids[::-1]
    assert found.err.splitlines()[1:] == ["relay: 6 payloads examined"]


async def test_replacing_an_invalid_escape_changes_no_other_text(relay: Relay, insert: Insert) -> None:
    job_id = await insert(payload=r'{"nul": "a\u0000b", "pair": "\uD83D\ude00", "text": "\\u0000 \\Ud800"}')
    path = r'$.nul == "a\ufffdb" && $.pair == "😀" && $.text == "\\u0000 \\Ud800"'
    found = await relay("job", "list", "--since", "1h", "--payload", path, "--json")
    assert [each["id"] for each in found.lines] == [job_id]


async def test_jobs_that_cannot_be_searched_are_named(relay: Relay, insert: Insert, connection: Connection) -> None:
    huge = await insert(payload='{"order": 12, "total": 1e999999}')
    cursor = await connection.execute(
        "INSERT INTO outbox.job (destination, topic, body, content_type)"
        " VALUES ('billing', 'a', 'order 12', 'text/plain'), ('billing', 'a', '', 'text/plain') RETURNING id"
    )
    (binary,), _empty = await cursor.fetchall()
    match = await insert(payload='{"order": 12}')
    found = await relay("job", "list", "--since", "1h", "--payload", "$.order == 12", "--json")
    assert [each["id"] for each in found.lines] == [match]
    assert "2 jobs could not be searched" in found.err
    assert found.err.rstrip().endswith(f": {binary}, {huge}")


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
