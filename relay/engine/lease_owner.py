"""A replica as the owner of leases. The claim, the settle and the renewal all act in its name."""

import contextlib
import itertools
import math
from collections.abc import Callable, Iterator, Sequence
from dataclasses import dataclass
from typing import Any

from relay.database.connection.errors import is_out_of_memory
from relay.database.connection.pool import Database
from relay.database.row import Row
from relay.database.statements import Parameters
from relay.model.delivery import FencingToken, Job, RetryState

# One series for the process, since a source that is removed and added again gets a new owner.
_SERIALS = itertools.count(1)


@dataclass(frozen=True, slots=True)
class LeaseOwner:
    """This replica at one source of jobs."""

    database: Database
    #: The name of this replica, which no other process may ever use.
    replica: str
    #: How long a claim is valid.
    lease_s: float
    #: The name of the source; empty if the replica has only one.
    database_name: str = ""
    #: Is called with the `locked_by` of a statement that may have started jobs, if the replica ran out of memory while
    #: it read the result.
    on_unacked_claim: Callable[[str], None] = lambda _locked_by: None

    @contextlib.contextmanager
    def new_lease(self) -> Iterator[str]:
        """Yields the value of the column `locked_by` for one statement that starts jobs.

        It is the replica's name, a space, and a serial number that is new each time a statement is sent. So no two
        leases are equal, even if a crash of the database loses one.
        """
        locked_by = f"{self.replica} {next(_SERIALS):x}"
        try:
            yield locked_by
        except Exception as error:
            if is_out_of_memory(error):
                self.on_unacked_claim(locked_by)
            raise


def job_from_row(row: Row, locked_by: str, sent_s: float, database_name: str, chained: int = 0) -> Job:
    """Returns the job in a row with the columns of started_job.sql, whose statement was sent at `sent_s`."""
    # This runs for every job, and `Row.into` or keyword arguments would take several times as long.
    return Job(
        row.id,
        row.destination,
        row.topic,
        row.entity_key,
        row.idempotency_key,
        row.content_type,
        row.body,
        row.headers or {},
        row.attempts,
        row.claims,
        row.max_attempts,
        row.traceparent,
        row.tracestate,
        row.redrive,
        chained,
        locked_by,
        sent_s - row.waited_s,
        math.inf if row.expires_in_s is None else sent_s + row.expires_in_s,
        row.revived,
        row.tenant,
        row.endpoint_version,
        database_name,
        row.priority,
        row.failing and _parse_retry_state(row.failing, sent_s),
    )


def _parse_retry_state(state: Sequence[Any], sent_s: float) -> RetryState:
    """Converts the result of outbox.failure_state, whose times are in seconds from the statement's start."""
    planned_in_s, since_s, kind, is_brought_along, delivered_s = state
    return RetryState(
        sent_s + planned_in_s,
        planned_in_s > 0,
        sent_s + (since_s or 0.0),
        None if since_s is None else kind,
        is_brought_along,
        -math.inf if delivered_s is None else sent_s + delivered_s,
    )


def token_parameters(tokens: Sequence[FencingToken]) -> Parameters:
    """Returns fencing tokens as parameters. A statement changes a job only if its row still has that token."""
    return {
        "ids": [id_ for id_, _, _ in tokens],
        "claims": [claims for _, claims, _ in tokens],
        "locked_by": [locked_by for _, _, locked_by in tokens],
    }
