"""Serializes the full count of unfinished jobs and dead letters, which replicas share through outbox.backlog."""

from collections.abc import Sequence
from dataclasses import asdict, fields

from relay.database.row import Row
from relay.database.statements import Parameters, as_jsonb
from relay.rules.diagnosis.backlog import BacklogCount, JobCounts, TrendPoint

#: Counting the whole backlog stops at this number of jobs: twice the largest supported backlog, to leave room for dead
#: letters.
MAX_COUNTED_JOBS = 10_000_000
#: The placeholder destination name under which unrouted jobs are counted.
UNROUTED = ""
# The `BacklogCount` fields that have no column in outbox.backlog. They are stored as extra JSON keys in the UNROUTED
# entry.
_EXTRA_FIELDS = ("took_before_s", "stranded", "stamp", "changes_at_s", "counting_at_s")
_JOB_COUNTS_FIELDS = frozenset(field.name for field in fields(JobCounts))


def deserialize(rows: Sequence[Row]) -> BacklogCount | None:
    """Converts the result of backlog.sql to a `BacklogCount`. Ignores unknown keys written by other relay versions."""
    if not rows:
        return None
    [row] = rows
    counts = {
        name: JobCounts(**{key: stored[key] for key in _JOB_COUNTS_FIELDS & stored.keys()})
        for name, stored in row.counts.items()
    }
    extras = {key: value for key, value in row.counts.get(UNROUTED, {}).items() if key in _EXTRA_FIELDS}
    extras.setdefault("took_before_s", row.took_s)
    earlier = [TrendPoint(*point) for point in row.earlier]
    return BacklogCount(row.counted_at, row.age_s, row.took_s, row.complete, counts, earlier, **extras)


def serialize(count: BacklogCount) -> Parameters:
    """Returns the parameters of backlog_write.sql."""
    by_name = {name: asdict(counts) for name, counts in count.counts.items()}
    by_name.setdefault(UNROUTED, {}).update({key: getattr(count, key) for key in _EXTRA_FIELDS})
    return {
        "counted_at": count.counted_at,
        "took_s": count.took_s,
        "complete": count.complete,
        "counts": as_jsonb(by_name),
        "earlier": as_jsonb(count.earlier),
    }
