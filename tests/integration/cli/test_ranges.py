"""`--since` and `--until`: a date without a time covers the whole day, and commands print the resolved range."""

import pytest

from tests.integration.cli.jobs import DEAD, DONE, Insert
from tests.integration.cli.running import Relay

DAY = ("--destination", "billing", "--since", "2026-01-02", "--until", "2026-01-02")
RANGE_TEXT = "from 2026-01-02 00:00:00Z to 2026-01-02 23:59:59Z"
RANGE = {"since": "2026-01-02T00:00:00+00:00", "until": "2026-01-02T23:59:59.999999+00:00"}
# Only the second and third timestamps fall on 2026-01-02.
TIMES = ("'2026-01-01 23:59:59.999999Z'", "'2026-01-02 00:00Z'", "'2026-01-02 23:59:59.999999Z'", "'2026-01-03 00:00Z'")
RETRYING = {"claims": "1", "attempts": "1", "run_at": "now() + interval '1 h'"}


@pytest.mark.parametrize(
    ("command", "columns", "event", "count"),
    [
        (("job", "list"), {}, "inserted", None),
        (("job", "cancel", "--yes"), {}, "inserted", "changed"),
        (("job", "retry", "--yes"), RETRYING, "inserted", "changed"),
        (("dead", "list"), {**DEAD, "holds_lane": "false"}, "died", None),
        (("dead", "redrive", "--yes"), {**DEAD, "holds_lane": "false"}, "died", "changed"),
        (("dead", "discard", "--dry-run"), {**DEAD, "holds_lane": "false"}, "died", "changed"),
        (("replay", "--dry-run"), DONE, "delivered", "jobs"),
    ],
)
async def test_date_covers_the_whole_day_and_the_resolved_range_is_printed(
    relay: Relay, insert: Insert, command: tuple[str, ...], columns: dict[str, str], event: str, count: str | None
) -> None:
    for at in TIMES:
        await insert(**{**columns, "created_at" if event == "inserted" else "finished_at": at})
    result = await relay(*command, *DAY, "--json")
    assert (result.code, result.err) == (0, f"relay: range: {event} {RANGE_TEXT}\n")
    assert (result.json[count] if count else len(result.lines)) == 2
    assert all(each["range"] == RANGE for each in result.lines)


async def test_job_list_prints_the_resolved_range_on_stderr(relay: Relay) -> None:
    result = await relay("job", "list", *DAY)
    assert (result.out, result.err) == ("no job matches\n", f"relay: range: inserted {RANGE_TEXT}\n")


async def test_replay_without_matching_jobs_still_prints_the_range(relay: Relay) -> None:
    result = await relay("replay", *DAY, "--yes")
    assert (result.code, result.err.splitlines()[0]) == (5, f"relay: range: delivered {RANGE_TEXT}")


@pytest.mark.parametrize("sort", ["newest", "oldest"])
async def test_minimum_and_maximum_dates_select_every_job(relay: Relay, insert: Insert, sort: str) -> None:
    job_id = await insert()
    result = await relay("job", "list", "--since", "0001-01-01", "--until", "9999-12-31", "--sort", sort, "--json")
    assert result.json["id"] == job_id
