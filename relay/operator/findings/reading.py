"""Reads a database, and applies the rule of the findings. Nothing here costs more with a larger backlog."""

import contextlib
from dataclasses import replace

from relay.database.connection.faults import PRIVILEGE_MISSING
from relay.database.connection.pool import Database
from relay.database.row import Row
from relay.database.schema.problems import sequence_problems, stopping_problems
from relay.database.statements import Parameters
from relay.database.store.rows import as_jsonb
from relay.model.finding import Finding, worst_first
from relay.operator.capture.listing import captures_with_faults
from relay.operator.destinations.registry import Destinations
from relay.operator.findings import of_destination, of_outbox, of_table
from relay.operator.findings.facts import Expected, Facts, NamedJobs, Registration
from relay.operator.status.sleep import visited_every_s
from relay.operator.status.snapshot import Status
from relay.rules.diagnosis.destination_condition import LastError
from relay.rules.diagnosis.replica_findings import received


async def examine(database: Database, expected: Expected) -> Status:
    """Returns the status with its `findings`, and the `last_error` of each destination."""
    status = await Destinations(database).status()
    facts = await _facts(database, status, expected)
    destinations = [replace(each, last_error=of_destination.last_error(each, facts)) for each in status.destinations]
    status = replace(status, destinations=destinations)
    found = [*of_outbox.findings(status, facts), *of_destination.findings(status, facts)]
    if of_vacuum := of_outbox.of_vacuum(status.vacuum_holder, await _aged_table(database)):
        found.append(of_vacuum)
    return replace(status, findings=worst_first(found))


async def sampled_jobs(database: Database) -> frozenset[int]:
    """Returns the hashes by which `relay.operator.findings.of_databases.copies` recognises a copy."""
    [rows] = await database.transact(("sampled_jobs", {}))
    return frozenset(each for (each,) in rows)


def may_have_findings(expected: Expected) -> tuple[str, Parameters]:
    """Returns the statement whose only value is false if `examine` would find nothing in a sleeping database."""
    return "may_have_findings", {
        "topics": as_jsonb({name: list(each) for name, each in expected.topics.items()}),
        "age": of_table.AGE,
        "dead_rows": of_table.DEAD_ROWS,
        "index_bytes": of_table.INDEX_BYTES,
        "bytes_per_row": of_table.BYTES_PER_ROW,
    }


async def _facts(database: Database, status: Status, expected: Expected) -> Facts:
    with_jobs = [each.name for each in status.destinations if each.due or each.retrying or each.running or each.dead]
    [outbox], registry, jobs, reported, visits = await database.transact(
        ("finding_outbox", {}),
        ("finding_registry", {}),
        ("finding_jobs", {"destinations": with_jobs, "cap": status.cap, "running": status.vacuum_holder is None}),
        ("replica_findings", {}),
        ("last_visit", {}),
    )
    registered = {row.name: row.into(Registration) for row in registry if row.topics is not None}
    wanted = {*expected.topics, *(row.name for row in registry), *(status.asleep.destinations if status.asleep else ())}
    return outbox.into(
        Facts,
        expected=expected,
        registry=registered,
        unregistered=frozenset(wanted - registered.keys()),
        jobs={
            row.name: row.into(NamedJobs, failure=_error(row, "failure_"), death=_error(row, "death_")) for row in jobs
        },
        captures=await captures_with_faults(database),
        table_problems=await _table_problems(database),
        visited_every_s=visited_every_s(visits),
        reported={row.replica: received(row.findings) for row in reported},
    )


async def _aged_table(database: Database) -> Finding | None:
    [row] = await database.fetch("table_state", {})
    table = row.into(of_table.TableState)
    if not table.is_suspect:
        return None
    [use] = await database.fetch("table_use", {"vacuumed_at": table.vacuumed_at})
    return of_table.aged(table, use.into(of_table.TableUse))


async def _table_problems(database: Database) -> list[str]:
    found = await stopping_problems(database)
    # A reader may not look at the sequences.
    with contextlib.suppress(*PRIVILEGE_MISSING):
        found = found or [each.sentence for each in await sequence_problems(database) if each.stops]
    return found


def _error(row: Row, prefix: str) -> LastError | None:
    return row.into(LastError, prefix=prefix) if getattr(row, f"{prefix}at") else None
