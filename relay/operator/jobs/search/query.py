"""Describes which jobs a search should find."""

from collections.abc import Iterable
from dataclasses import dataclass, field, fields, replace
from datetime import datetime
from typing import Literal, get_args

from relay.model.delivery import JobStatus
from relay.operator.jobs.selection import Selection

#: `waiting` means pending or blocked. `finished` means done or discarded.
StatusFilter = JobStatus | Literal["waiting", "finished"]
#: Subsets of the pending jobs, which job_filter.sql defines. `untried`, `failed` and `scheduled` do not overlap, and
#: are the dashboard's tabs. `failed` matches every job that awaits a retry, and `retrying` only those not yet due.
#: `early` matches jobs that are due for an early try, before their planned attempt.
DueFilter = Literal["now", "later", "retrying", "scheduled", "failed", "untried", "early"]
Sort = Literal["newest", "oldest"]

WAITING: StatusFilter = "waiting"
STATUSES: tuple[JobStatus, ...] = ("pending", "running", "blocked", "done", "dead", "discarded", "unrouted")
# The values that users can choose. `finished` and `early` are internal.
STATUS_FILTERS: tuple[StatusFilter, ...] = (*STATUSES, WAITING)
DUE_FILTERS: tuple[DueFilter, ...] = ("now", "later", "retrying", "scheduled", "failed", "untried")
SORTS: tuple[Sort, ...] = get_args(Sort)


@dataclass(frozen=True, slots=True)
class JobQuery:
    """The filters and sort order of a search. A filter that is None or False matches every job."""

    #: The filters that lists share with bulk operations, such as the destination, topic and time range.
    selection: Selection = field(default_factory=Selection)
    status: StatusFilter | None = None
    due: DueFilter | None = None
    #: A JSON path that the payload must match.
    payload: str | None = None
    #: Sorts by id, or a list of one entity by position. The default order depends on the status; see plan.py.
    sort: Sort | None = None

    #: The column that the selection's time range applies to.
    time_column: Literal["created_at", "finished_at"] = "created_at"
    #: Matches only jobs that have no entity key.
    without_entity: bool = False
    #: Matches only jobs that the selected tenant may see in the portal and the tenant API.
    tenant_view: bool = False
    #: Matches only jobs that are waiting for a retry and have not failed again since this time.
    backing_off_since: datetime | None = None

    @property
    def parameters(self) -> dict[str, object]:
        """The parameters for job_filter.sql: each field of the query and its selection, by name."""
        return self.selection.filters | {
            query_field.name: getattr(self, query_field.name) for query_field in fields(self)
        }

    @property
    def only_open_jobs(self) -> bool:
        """Whether only open (unfinished or dead) jobs can match, in which case partial indexes can be used."""
        return self.status not in {None, "done", "discarded", "finished"}

    def with_ids(self, ids: Iterable[int]) -> JobQuery:
        """Returns this query for a scan that reads only the given jobs."""
        return replace(self, selection=replace(self.selection, ids=tuple(ids)))
