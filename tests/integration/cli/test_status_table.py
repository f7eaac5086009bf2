"""The destination table of `relay status`, including cases where the raw job statuses would be misleading."""

from pathlib import Path

import click
import pytest

from relay.cli.status_output import status_text
from relay.database.connection.pool import Database
from relay.operator.findings.diagnosis import diagnose
from relay.operator.findings.facts import ExpectedConfig
from tests.integration.cli.jobs import DEAD, DONE, Insert
from tests.integration.cli.output import cells
from tests.integration.cli.running import Relay, configure
from tests.support.queries import Connection

pytestmark = pytest.mark.usefixtures("replica")

TOMORROW = dict.fromkeys(("run_at", "scheduled_at"), "now() + interval '1 d'")
LATE = dict.fromkeys(("run_at", "created_at"), "now() - interval '1 d'")
FAILED = {"attempts": "1", "claims": "1"}
_TRAFFIC = """
INSERT INTO outbox.traffic (step, at, destination, delivered, failed)
VALUES (%(step)s, now() - %(ago)s::interval, 'billing', 3, 0), (%(step)s, now(), 'billing', 0, 2)
"""


async def billing(relay: Relay) -> dict[str, str]:
    await relay("sync")
    return cells((await relay("status")).out, "billing")


async def test_job_scheduled_for_tomorrow_is_not_counted_as_backlog(relay: Relay, insert: Insert) -> None:
    await insert(**TOMORROW)
    row = await billing(relay)
    assert (row["WAITING"], row["OLDEST"], row["BACKLOG"]) == ("0", "-", "no backlog, only scheduled jobs")


@pytest.mark.parametrize("attempts", [FAILED, {}], ids=["charged", "not charged"])
async def test_backlog_estimate_shows_the_time_of_a_pending_retry(
    relay: Relay, insert: Insert, connection: Connection, attempts: dict[str, str]
) -> None:
    await insert(**attempts)
    await connection.execute("UPDATE outbox.job SET run_at = now() + interval '47 h 30 min'")
    row = await billing(relay)
    assert (row["WAITING"], row["BACKLOG"]) == ("1", "waiting for retries, due within 2 d")


async def test_failing_destination_shows_the_time_of_its_next_attempt(
    relay: Relay, insert: Insert, connection: Connection
) -> None:
    await relay("sync")
    for hours in (47.5, 100, 200):
        await insert(**FAILED, run_at=f"now() + interval '{hours} h'")
    await connection.execute("UPDATE outbox.destination SET failing_since = now() - interval '1 h'")
    assert (await billing(relay))["BACKLOG"] == "stuck until requests succeed; next try within 2 d"


async def test_backlog_estimate_reports_jobs_blocked_by_dead_letters(relay: Relay, insert: Insert) -> None:
    await insert(entity_key="order", **DEAD)
    await insert(entity_key="order", **LATE)
    row = await billing(relay)
    assert [row[each] for each in ("WAITING", "OLDEST", "DEAD", "BACKLOG")] == [
        "1", "1 d late", "1", "blocked by dead letters",
    ]  # fmt: skip


async def test_status_details_split_unfinished_jobs_by_waiting_reason(relay: Relay, insert: Insert) -> None:
    for entity, how in (("a", FAILED), ("a", {}), ("a", {}), ("a", TOMORROW), ("b", {}), ("b", {}), (None, {})):
        await insert(entity_key=entity, **how)
    assert cells((await relay("status", "--details")).out, "billing", "JOBS") == {
        "JOBS": "billing", "PENDING": "2", "RUNNING": "0", "RETRYING": "1", "BLOCKED": "3",
        "SCHEDULED": "1",
    }  # fmt: skip


async def test_last_delivery_time_comes_from_the_newest_delivered_job(relay: Relay, insert: Insert) -> None:
    assert (await billing(relay))["LAST DELIVERY"] == "none in 7 d"
    for status, ago in (("done", "100 min"), ("done", "1 h"), ("discarded", "1 s")):
        await insert(**{**DONE, "status": f"'{status}'", "finished_at": f"now() - interval '{ago}'"})
    last = (await relay("status", "billing", "--json")).json["status"]["last_delivery"]
    assert 3_600 <= last["min_age_s"] == last["max_age_s"] < 6_000


@pytest.mark.parametrize(("step", "ago", "shown"), [("minute", "30 min", "about 3"), ("hour", "330 min", "about 5 h")])
async def test_last_delivery_falls_back_to_traffic_statistics_after_the_job_is_deleted(
    relay: Relay, connection: Connection, step: str, ago: str, shown: str
) -> None:
    await connection.execute(_TRAFFIC, {"step": step, "ago": ago})
    assert (await billing(relay))["LAST DELIVERY"].startswith(shown)


async def test_long_entity_key_does_not_widen_the_table(relay: Relay, insert: Insert) -> None:
    for _ in range(2):
        await insert(entity_key=f"first-{'x' * 200}-last", **LATE)
    [line] = [each for each in (await relay("status")).out.splitlines() if "first-" in each]
    assert (len(line) < 100, "-last " in line) == (True, True)


@pytest.mark.parametrize("reported", [True, False], ids=["as the replica reports", "as the rate shows"])
async def test_advice_for_a_rate_limited_backlog_quotes_rate_per_s(
    relay: Relay, insert: Insert, connection: Connection, configured: Path, *, reported: bool
) -> None:
    configure(configured, more="  slow: {url: 'http://127.0.0.1:9/', topics: [a], signed: false, rate_per_s: 0.02}\n")
    await relay("sync")
    await insert("slow", **LATE)
    state = '{"slow": {"limit": "rate"}}' if reported else "{}"
    await connection.execute("UPDATE outbox.replica SET destinations = destinations || '{slow}', state = %s", (state,))
    if not reported:
        await insert("slow", **{**DONE, "finished_at": "now() + interval '1 h'"})
    assert "remedy: raise the limit `rate_per_s: 0.02` if the receiver" in (await relay("status")).out


@pytest.mark.parametrize(
    ("replica_section", "value"), [("", ""), ("replica: {payload_budget_bytes: 268435456}\n", ": 268435456")]
)
async def test_advice_quotes_the_payload_budget_only_if_it_is_set(
    relay: Relay, insert: Insert, connection: Connection, configured: Path, *, replica_section: str, value: str
) -> None:
    configure(configured, more="  slow: {url: 'http://127.0.0.1:9/', topics: [a], signed: false}\n" + replica_section)
    await relay("sync")
    await insert("slow", **LATE)
    state = '{"slow": {"limit": "payload"}}'
    await connection.execute("UPDATE outbox.replica SET destinations = destinations || '{slow}', state = %s", (state,))
    remedy = f"raise `replica.payload_budget_bytes{value}` together with the replicas' memory limit"
    assert remedy in " ".join((await relay("status")).out.split())


async def test_color_highlights_problems_and_states_without_shifting_columns(
    relay: Relay, insert: Insert, database: str
) -> None:
    await relay("sync")
    await insert(entity_key="order", **DEAD)
    async with Database(database, name="status") as pool:
        text = status_text(await diagnose(pool, ExpectedConfig({}, 0)))
    assert text.startswith(click.style("warning dead_letters: billing", fg="yellow", bold=True))
    assert click.style("ok", fg="green") in text
    assert f"{click.unstyle(text)}\n".split("\n\n")[:2] == (await relay("status")).out.split("\n\n")[:2]
