"""The row states that the constraints on the job, destination and attempt tables allow and reject."""

import pytest
from psycopg import errors, sql

from tests.integration.schema.states import (
    CLAIMED,
    ILLEGAL,
    LEGAL,
    OTHER_TABLES,
    Columns,
)
from tests.support.queries import Connection, value
from tests.support.schema.rows import insert

SMALLEST: Columns = {"destination": "shop", "topic": "order.paid", "payload": "{}"}

ALSO_LEGAL: list[tuple[str, Columns]] = [
    ("pending", CLAIMED),
    ("pending", {"entity_key": "order-1"}),
    ("running", {"entity_key": "order-1"}),
    ("done", {"entity_key": "order-1", "locked_by": None}),
    ("dead", {"entity_key": "order-1"}),
    ("dead", {"entity_key": "order-1", "holds_lane": True}),
    ("discarded", {"destination": None}),
    ("unrouted", {"entity_key": "order-1"}),
    ("pending", {"claims": 5, "attempts": 5}),
]


DESTINATION: Columns = {"name": "shop", "topics": ["*"]}
ATTEMPT: Columns = {
    "job_id": 1, "claim": 1, "attempt": 1, "replica": "x", "error_class": "dns", "detail": "x", "duration_s": 0.1,
}  # fmt: skip


def _named(case: tuple[str, Columns] | tuple[str, Columns, str]) -> str:
    changes = ",".join(f"{name}={str(text)[:12]}" for name, text in case[1].items())
    return f"{case[0]}-{changes}"


async def write(connection: Connection, table: str, columns: Columns) -> None:
    """Inserts a row, including its id."""
    statement = sql.SQL("INSERT INTO outbox.{} ({}) OVERRIDING SYSTEM VALUE VALUES ({})").format(
        sql.Identifier(table),
        sql.SQL(", ").join(map(sql.Identifier, columns)),
        sql.SQL(", ").join(sql.Placeholder() * len(columns)),
    )
    await connection.execute(statement, list(columns.values()))


def job(status: str, changes: Columns) -> Columns:
    """Returns the columns of a valid job with the given status, overridden by `changes`."""
    return {**SMALLEST, "status": status, **LEGAL[status], **changes}


@pytest.mark.parametrize("case", [*((status, Columns()) for status in LEGAL), *ALSO_LEGAL], ids=_named)
async def test_valid_job_state_is_accepted(connection: Connection, case: tuple[str, Columns]) -> None:
    await write(connection, "job", job(*case))


# Skip the pending job without a destination, because the insert trigger routes it instead of rejecting it.
@pytest.mark.parametrize("case", [c for c in ILLEGAL if c[:2] != ("pending", {"destination": None})], ids=_named)
async def test_inserting_an_invalid_job_state_violates_the_expected_constraint(
    connection: Connection, case: tuple[str, Columns, str]
) -> None:
    await write(connection, "job", job("pending", {"id": 1}))
    status, changes, constraint = case
    with pytest.raises(errors.IntegrityError) as refused:
        await write(connection, "job", job(status, changes))
    assert refused.value.diag.constraint_name == constraint


async def test_updating_a_job_to_an_invalid_state_violates_the_expected_constraint(connection: Connection) -> None:
    became: list[tuple[str, Columns, str | None]] = []
    by_update = [case for case in ILLEGAL if case[2] != "job_pkey"]
    for status, changes, _ in by_update:
        await connection.execute("TRUNCATE outbox.job")
        await write(connection, "job", job(status, {}))
        pairs = sql.SQL(", ").join(sql.SQL("{} = %s").format(sql.Identifier(name)) for name in changes)
        with pytest.raises(errors.CheckViolation) as refused:
            await connection.execute(sql.SQL("UPDATE outbox.job SET {}").format(pairs), list(changes.values()))
        became.append((status, changes, refused.value.diag.constraint_name))
    assert became == by_update


@pytest.mark.parametrize("case", OTHER_TABLES, ids=_named)
async def test_invalid_destination_or_attempt_violates_the_expected_constraint(
    connection: Connection, case: tuple[str, Columns, str]
) -> None:
    await write(connection, "destination", DESTINATION | {"name": "taken"})
    await write(connection, "attempt", ATTEMPT | {"claim": 2})
    table, changes, constraint = case
    with pytest.raises(errors.IntegrityError) as refused:
        await write(connection, table, (DESTINATION if table == "destination" else ATTEMPT) | changes)
    assert refused.value.diag.constraint_name == constraint


async def test_two_jobs_in_the_same_lane_cannot_both_be_running(connection: Connection) -> None:
    await write(connection, "job", job("running", {"entity_key": "order-1"}))
    with pytest.raises(errors.UniqueViolation) as refused:
        await write(connection, "job", job("running", {"entity_key": "order-1"}))
    assert refused.value.diag.constraint_name == "job_running"


@pytest.mark.parametrize(
    "other",
    [{"entity_key": "order-2"}, {"entity_key": "order-1", "destination": "crm"}, {"entity_key": None}],
    ids=["entity", "destination", "unordered"],
)
async def test_jobs_in_different_lanes_can_be_running_concurrently(connection: Connection, other: Columns) -> None:
    together: list[Columns] = [{"entity_key": "order-1"}, {"entity_key": None}, other]
    for changes in together:
        await write(connection, "job", job("running", changes))
    assert await value(connection, "SELECT count(*) FROM outbox.job WHERE status = 'running'") == 3


async def test_explicit_job_id_is_rejected_without_overriding_system_value(connection: Connection) -> None:
    with pytest.raises(errors.GeneratedAlways):
        await insert(connection, id=7)
