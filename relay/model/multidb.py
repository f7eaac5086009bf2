"""Values for serving multiple databases: names, sleep state and wake requests.

A database is *asleep* while the replica holds no connection to it. A *visit* is a brief connection that checks a
sleeping database for work.
"""

import re
from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field
from typing import NamedTuple

from relay.model.finding import Finding

#: The pattern for database names. The configuration uses the same pattern for destination names.
NAME_PATTERN = re.compile(r"[a-z0-9][a-z0-9_-]{0,62}")


@dataclass(frozen=True, slots=True)
class SleepState:
    """Whether a database is asleep (disconnected), and the times of this replica's last and next check for work."""

    asleep: bool
    #: The seconds since this replica last read the database, or infinity if it never has.
    seen_age_s: float
    #: The seconds until the next scheduled check for work.
    next_visit_s: float


class CachedFindings(NamedTuple):
    """The problems diagnosed during a periodic check of a sleeping database, cached for the dashboard.

    `sampled_jobs` contains hashes of a few jobs, which reveal whether one database is a copy of another. If the
    database is already served under another name, `duplicate_of` is that name and the other fields are empty.
    """

    findings: Sequence[Finding] = ()
    sampled_jobs: frozenset[int] = frozenset()
    duplicate_of: str | None = None


class VisitRow(NamedTuple):
    """A row of visit_work.sql: whether and when a sleeping database has work for this replica."""

    due_in_s: float | None
    held: Sequence[tuple[str, bool, float]] | None
    resumed: Mapping[str, float] | None
    paused: Sequence[str] | None
    needs_maintenance: bool
    has_active_peer: bool
    identity: str
    schema: int | None
    #: Whether row-level security may hide jobs from the replica.
    has_row_security: bool
    generation: int
    subscribed: bool
    has_catalog: bool


#: Marks wake requests that the relay itself sends. A stopping replica rejects such requests instead of forwarding them,
#: to prevent forwarding loops.
WAKE_HEADER = "Relay-Wake"
#: The start of the response to an authenticated wake request for an unknown database.
UNKNOWN_DATABASE = "no such database"


@dataclass(frozen=True, slots=True)
class WakeAddress:
    """The base URL and token for requests that wake a sleeping database. `/wake` is appended to `url`."""

    url: str
    token: str = field(repr=False)
