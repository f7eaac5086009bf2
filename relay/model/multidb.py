"""The name of a database, what a replica knows of one that sleeps, and what the two ends of a wake request agree on."""

import re
from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field
from typing import NamedTuple

from relay.model.finding import Finding

#: The name of a database. The configuration uses the same pattern for destinations.
NAME_PATTERN = re.compile(r"[a-z0-9][a-z0-9_-]{0,62}")


@dataclass(frozen=True, slots=True)
class SleepState:
    """Whether a database sleeps, when the replica last visited it, and when it will next."""

    asleep: bool
    #: The seconds since the replica last saw the database; infinite if it never has.
    seen_age_s: float
    #: The seconds until its next planned visit.
    next_visit_s: float


class CachedFindings(NamedTuple):
    """What a visit has read for the dashboard: the database's findings, and the result of sampled_jobs.sql.

    If the database is already served under another name, only `duplicate_of` is set, and has that name.
    """

    findings: Sequence[Finding] = ()
    sampled_jobs: frozenset[int] = frozenset()
    duplicate_of: str | None = None


class VisitRow(NamedTuple):
    """Whether and when a visited database has work for this replica; visit_work.sql explains the fields."""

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


#: Marks the requests of the relay itself. A stopping replica refuses them: if it passed them on, they could circle.
WAKE_HEADER = "Relay-Wake"
#: How the answer begins if the token is right and the name is not known.
UNKNOWN_DATABASE = "no such database"


@dataclass(frozen=True, slots=True)
class WakeAddress:
    """Where wake requests go. `url` is followed by `/wake`."""

    url: str
    token: str = field(repr=False)
