"""Stores and reads the full count of unfinished jobs and dead letters that replicas share."""

from collections.abc import Sequence
from dataclasses import asdict, fields

from relay.database.row import Row
from relay.database.statements import Parameters, as_jsonb
from relay.rules.diagnosis.backlog import BacklogCount, JobCounts, TrendPoint

#: Where a count stops: at twice the largest backlog that it is meant for, so that dead letters fit in too.
MAX_COUNTED_JOBS = 10_000_000
#: The name under which a count has the unrouted jobs.
UNROUTED = ""
# These fields of a `BacklogCount` have no columns. They are keys of the unrouted jobs, which older replicas ignore.
_EXTRAS = ("took_before_s", "stranded", "stamp", "changes_at_s", "counting_at_s")
_FIELDS = frozenset(each.name for each in fields(JobCounts))


def deserialize(rows: Sequence[Row]) -> BacklogCount | None:
    """Converts the result of backlog.sql. Another version may have written keys that this one does not know."""
    if not rows:
        return None
    [row] = rows
    counts = {name: JobCounts(**{key: each[key] for key in _FIELDS & each.keys()}) for name, each in row.counts.items()}
    extras = {key: value for key, value in row.counts.get(UNROUTED, {}).items() if key in _EXTRAS}
    extras.setdefault("took_before_s", row.took_s)
    earlier = [TrendPoint(*each) for each in row.earlier]
    return BacklogCount(row.counted_at, row.age_s, row.took_s, row.complete, counts, earlier, **extras)


def serialize(count: BacklogCount) -> Parameters:
    """Returns the parameters of backlog_write.sql."""
    by_name = {name: asdict(each) for name, each in count.counts.items()}
    by_name.setdefault(UNROUTED, {}).update({key: getattr(count, key) for key in _EXTRAS})
    return {
        "counted_at": count.counted_at,
        "took_s": count.took_s,
        "complete": count.complete,
        "counts": as_jsonb(by_name),
        "earlier": as_jsonb(count.earlier),
    }
