"""Checks isolation between databases. `oracle.check` checks for lost and reordered jobs within each database."""

from collections import defaultdict
from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass
from itertools import product
from typing import NamedTuple

from psycopg import AsyncConnection

from tests.stress.chaos.database_tags import find_tags
from tests.stress.chaos.oracle import RunResult
from tests.stress.chaos.responder import LATE_STATUS, ReceivedRequest, success_status

PAGE_KINDS = ("API", "dashboard", "portal")
# When a replica abandons a request, it frees the slot up to this long before the connection is closed.
_NOTICE_S = 0.2

_JOBS = b"SELECT outbox.position_of(job), idempotency_key, convert_to(payload::text, 'UTF8') FROM outbox.job"
_SUCCESSES = b"""
SELECT outbox.position_of(job), locked_by::integer FROM outbox.job WHERE status = 'done' AND locked_by IS NOT NULL
"""
_FAILURES = b"SELECT chaos.position(job_id), convert_from(response, 'UTF8') FROM outbox.attempt"


class Page(NamedTuple):
    """The response to a page request for `database`. `marks` lists the databases whose tags appear in it."""

    kind: str
    database: str
    path: str
    status: int
    marks: set[str]


@dataclass(frozen=True)
class Record:
    """The final state of a database: the (id, key, body) of each job, and the stored responses with their job ids."""

    jobs: set[tuple[int, str, bytes]]
    successes: Sequence[tuple[int, int]] = ()
    failures: Sequence[tuple[int, str]] = ()


async def read(connection: AsyncConnection) -> Record:
    """Reads the jobs and their attempts."""
    jobs, successes, failures = [
        await (await connection.execute(query)).fetchall() for query in (_JOBS, _SUCCESSES, _FAILURES)
    ]
    return Record(set(jobs), successes, failures)


def check(
    records: Mapping[str, Record], arrivals: Sequence[ReceivedRequest], pages: Sequence[Page], result: RunResult
) -> None:
    """Adds cross-database violations to `result`. `records` is keyed by database name."""
    result.pages = sum(bool(page.marks) for page in pages)
    for figure, message in (*_of_requests(records, arrivals), *_of_outcomes(records), *_of_pages(pages)):
        setattr(result, figure, getattr(result, figure) + 1)
        result.faults.append(message)


def check_slots(arrivals: Sequence[ReceivedRequest], max_in_flight: int, result: RunResult) -> None:
    """Checks that no replica exceeded `max_in_flight` at a configured destination, summed over all databases."""
    still_open: dict[tuple[str, str], list[ReceivedRequest]] = defaultdict(list)
    most: dict[tuple[str, str], int] = defaultdict(int)
    for later in sorted((each for each in arrivals if not each.is_endpoint), key=lambda each: each.began_s):
        slots, noticed_s = (later.replica, later.destination), later.began_s + _NOTICE_S
        still_open[slots] = [each for each in still_open[slots] if each.was_open_at(noticed_s)]
        still_open[slots].append(later)
        most[slots] = max(most[slots], len(still_open[slots]))
    result.most_in_flight = max(most.values(), default=0)
    result.faults += [
        f"{replica} had {number} requests open at {destination}, whose max_in_flight is {max_in_flight}"
        for (replica, destination), number in most.items()
        if number > max_in_flight
    ]


def check_page_coverage(served: Sequence[str], pages: Sequence[Page], kinds: Sequence[str] = PAGE_KINDS) -> list[str]:
    """Returns an error message for each database and kind of page where the database's own tag never appeared."""
    messages = []
    for name, kind in product(served, kinds):
        asked = [page for page in pages if (page.database, page.kind) == (name, kind)]
        if not any(name in page.marks for page in asked):
            messages.append(f"the {kind} shows nothing of {name}, and returns {sorted({p.status for p in asked})}")
    return messages


def _of_requests(records: Mapping[str, Record], arrivals: Sequence[ReceivedRequest]) -> Iterator[tuple[str, str]]:
    for arrival in arrivals:
        what = f"job {arrival.sequence} arrived at {arrival.destination}"
        job = arrival.sequence, arrival.key, arrival.body
        owners = [name for name, record in records.items() if job in record.jobs]
        if not arrival.is_endpoint:
            if arrival.relay_database not in [name or None for name in owners or records]:
                yield "misnamed", f"{what} with Relay-Database {arrival.relay_database!r}, and is of {owners}"
        elif arrival.relay_database is not None:
            yield "misnamed", f"{what} with Relay-Database, which no endpoint may get"
        elif arrival.database not in owners:
            yield "crossed", f"{what} of {arrival.database!r}, and is of {owners}"


def _of_outcomes(records: Mapping[str, Record]) -> Iterator[tuple[str, str]]:
    for name, record in records.items():
        for id_, status in record.successes:
            if status not in {success_status(name), LATE_STATUS}:
                yield "misplaced", f"job {id_} of {name!r} is done with {status}, the response to another database"
        for id_, response in record.failures:
            if others := find_tags(response) - {name}:
                yield "misplaced", f"job {id_} of {name!r} has a failed attempt of {sorted(others)}"


def _of_pages(pages: Sequence[Page]) -> Iterator[tuple[str, str]]:
    for page in pages:
        if others := page.marks - {page.database}:
            yield "crossed", f"the {page.kind} of {page.database} showed {sorted(others)} at {page.path}"
