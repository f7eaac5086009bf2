"""Turns a query into a plan: a list of scans that run one after another. This module does no I/O.

A plan decides the order of the results and the cost of finding them. Every scan applies all of the query's filters, so
a plan only has to cover each possible match once.
"""

from dataclasses import KW_ONLY, dataclass, replace

from relay.model.delivery import MAX_ID
from relay.operator.jobs.search.cursor import Cursor, CursorMismatchError, Order, Position
from relay.operator.jobs.search.query import JobQuery

#: The label of the scan that covers the ids on the other side of `Facts.boundary_id`.
STRAGGLERS = "stragglers"
_QUEUED = frozenset({"pending", "blocked", "waiting", "unrouted"})
_UNFINISHED = _QUEUED | {"running"}


@dataclass(frozen=True, slots=True)
class Facts:
    """Information read from the database that the planner needs to choose its scans."""

    #: The optional indexes that exist: job_tenant, job_entity and job_dead_entity.
    indexes: frozenset[str] = frozenset()
    #: The destinations where the selected entity has unfinished or blocking jobs. For a `tenant_view` query, these are
    #: the tenant's endpoints instead.
    destinations: tuple[str, ...] = ()
    #: The job id at which a list sorted by id starts, near the edge of its time range. If None, the list starts at the
    #: newest or oldest job.
    boundary_id: int | None = None


@dataclass(frozen=True, slots=True)
class _BaseScan:
    query: JobQuery
    order: Order
    _: KW_ONLY
    #: The scan begins after this position, or by default at the beginning of its order.
    after: Position | None = None
    #: A label for a scan that covers only a subset of the jobs. It is added to `name`, so that other scans with the
    #: same order reject this scan's cursors.
    part: str | None = None
    #: Whether jobs are ordered by their position instead of their id; see delivery_order.py.
    by_position: bool = False

    @property
    def name(self) -> str:
        """Identifies the scan in cursors. The index name is omitted, so cursors stay valid when an index is added."""
        return f"{self.order}:{self.part}" if self.part else self.order.value

    @property
    def start(self) -> Position:
        """The position before the scan's first row."""
        first_id = MAX_ID if self.order is Order.NEWEST else 0
        return self.after or Position(first_id, self.query.selection.first_destination)


@dataclass(frozen=True, slots=True)
class IndexScan(_BaseScan):
    """Reads one index with a `scan_*.sql` statement. Some statements read one index range for each destination."""

    statement: str
    destinations: tuple[str, ...] = ()


@dataclass(frozen=True, slots=True)
class SortScan(_BaseScan):
    """Sorts the matches of its `inputs`, which avoids reading a much larger index that has the right order.

    `inputs` are index scans. An input that is not already in the requested order must be read to its end. If that takes
    more than one batch and there is a `fallback`, the executor reads the fallback instead.
    """

    inputs: tuple[IndexScan, ...]
    fallback: IndexScan | None = None
    #: If true, a search with an unlimited budget reads only one batch of `fallback`. If it needs more results, it sorts
    #: the inputs regardless of their size.
    may_sort_all: bool = False


Scan = IndexScan | SortScan


def plan(query: JobQuery, facts: Facts) -> list[Scan]:
    """Returns the scans that find the query's jobs in their documented order."""
    if query.selection.ids:
        return [IndexScan(query, Order.OLDEST, "scan_ids")]
    if order := id_order(query, facts):
        return _plan_by_id(query, order, facts)
    if query.selection.entity_key is not None and query.status in _QUEUED:
        lanes = entity_lanes_scan(query, facts)
        if query.status == "pending" and not query.selection.one_destination:
            return [SortScan(query, Order.CLAIM, (lanes,), fallback=IndexScan(query, Order.CLAIM, "scan_due"))]
        return [lanes]
    return [*status_scans(query, facts)]


def id_order(query: JobQuery, facts: Facts) -> Order | None:
    """Returns the sort direction if the results are sorted by id, or None if they use their status's index order."""
    if query.sort:
        return Order(query.sort)
    if not query.only_open_jobs:
        return Order.NEWEST
    if query.status in _QUEUED and has_tenant_index(query, facts) and not query.selection.one_destination:
        return Order.NEWEST
    if query.status == "unrouted" and query.selection.entity_key is not None:
        return Order.OLDEST
    return None


def has_tenant_index(query: JobQuery, facts: Facts) -> bool:
    """Whether the query selects a tenant, and job_tenant exists."""
    return query.selection.tenant is not None and "job_tenant" in facts.indexes


def has_entity_index(query: JobQuery, facts: Facts) -> bool:
    """Whether the query selects an entity, and its jobs in the selected status can be found by entity key."""
    if query.selection.entity_key is None or query.status == "dead":
        return False
    return query.status in _UNFINISHED or "job_entity" in facts.indexes


def status_scans(query: JobQuery, facts: Facts) -> tuple[IndexScan, ...]:
    """Returns the scans of the partial indexes for the query's status, which must be an unfinished status or `dead`."""
    match query.status:
        case "pending":
            return (IndexScan(query, Order.CLAIM, "scan_due"),)
        case "blocked":
            return (IndexScan(query, Order.LANE, "scan_all_lanes"),)
        case "waiting":
            unordered = IndexScan(replace(query, without_entity=True), Order.CLAIM, "scan_due", part="unordered")
            return IndexScan(query, Order.LANE, "scan_all_lanes"), unordered
        case "running":
            return (IndexScan(query, Order.OLDEST, "scan_running"),)
        case "unrouted":
            return (IndexScan(query, Order.OLDEST, "scan_unrouted"),)
        case _:
            return (dead_scan(query, facts),)


def dead_scan(query: JobQuery, facts: Facts) -> IndexScan:
    """Returns the cheapest scan of the query's dead letters."""
    selection = query.selection
    if query.tenant_view:
        return IndexScan(query, Order.NEWEST, "scan_endpoints_dead", facts.destinations)
    if selection.entity_key is not None and "job_dead_entity" in facts.indexes:
        return IndexScan(query, Order.DESTINATION, "scan_entity_dead")
    excludes_endpoints = selection.without_endpoints or selection.tenant is not None
    # The statement that skips endpoints reads outbox.destination. A list without a status filter must not lock that
    # table.
    if query.status == "dead" and excludes_endpoints and not selection.one_destination:
        return IndexScan(query, Order.DESTINATION, "scan_dead_skipping_endpoints")
    return IndexScan(query, Order.DESTINATION, "scan_dead")


def entity_lanes_scan(query: JobQuery, facts: Facts) -> IndexScan:
    """Returns the scan of the selected entity's job queues (lanes), one destination after another."""
    return IndexScan(query, Order.DESTINATION, "scan_entity_lanes", facts.destinations)


def entity_unfinished_scans(query: JobQuery, order: Order, facts: Facts) -> list[IndexScan]:
    """Returns the scans by id that cover the selected entity's unfinished jobs."""
    scans = []
    if query.status in {None, "unrouted"}:
        scans.append(IndexScan(query, order, "scan_entity_unrouted"))
    if query.status in {None, "pending", "blocked", "waiting", "running"}:
        scans.append(IndexScan(query, order, "scan_entity_lanes_by_id", facts.destinations))
    return scans


def _plan_by_id(query: JobQuery, order: Order, facts: Facts) -> list[Scan]:
    """Plans a list sorted by id. With a `boundary_id`, the scan starts there and covers the skipped ids last.

    The skipped ids can contain matches (stragglers) from long transactions, because `created_at` is the start of a
    job's transaction, whereas its id is assigned on INSERT.
    """
    main = _scan_by_id(query, order, facts)
    if facts.boundary_id is None:
        return [main]
    # The main scan includes the boundary.
    before_boundary = facts.boundary_id + 1 if order is Order.NEWEST else facts.boundary_id - 1
    stragglers = _scan_by_id(query, Order.OLDEST if order is Order.NEWEST else Order.NEWEST, facts)
    return [
        replace(main, after=Position(before_boundary)),
        replace(stragglers, after=Position(facts.boundary_id), part=STRAGGLERS),
    ]


def _scan_by_id(query: JobQuery, order: Order, facts: Facts) -> Scan:
    if query.tenant_view:
        return _tenant_view_scan(query, order, facts)
    if has_entity_index(query, facts):
        # Scan the statuses in lifecycle order (unrouted, queued, dead, finished), so that a job whose status advances
        # between statements is still found.
        inputs = entity_unfinished_scans(query, order, facts)
        if query.status is None:
            inputs.append(dead_scan(query, facts))
        if not query.only_open_jobs:
            inputs.append(IndexScan(query, order, "scan_entity_finished"))
        return SortScan(query, order, tuple(inputs))
    if has_tenant_index(query, facts):
        return IndexScan(query, order, "scan_tenant")
    all_jobs = IndexScan(query, order, "scan_all")
    if query.only_open_jobs:
        # Do not let a payload search sort all open jobs: it takes many small batches, and each would repeat the sort.
        return SortScan(query, order, status_scans(query, facts), all_jobs, may_sort_all=not query.payload)
    return all_jobs


def _tenant_view_scan(query: JobQuery, order: Order, facts: Facts) -> Scan:
    """Reads only the tenant's own index ranges, so that other tenants do not affect the cost or the cursor.

    Only the moved jobs of a selected entity key are read across tenants; see delivery_order.py.
    """
    all_jobs = IndexScan(query, order, "scan_tenant")
    if not query.only_open_jobs:
        return all_jobs
    if query.status == "dead":
        return replace(dead_scan(query, facts), order=order)
    if query.selection.entity_key is not None:
        return IndexScan(query, order, "scan_entity_lanes_by_id", facts.destinations)
    unfinished = IndexScan(query, Order.UNSORTED, "scan_endpoints_unfinished", facts.destinations)
    return SortScan(query, order, (unfinished,), all_jobs)


def resume(scans: list[Scan], cursor: Cursor | None) -> list[Scan]:
    """Returns the part of a plan that follows the cursor. Raises CursorMismatchError for another plan's cursor."""
    if cursor is None:
        return scans
    name = cursor.scan or _infer_scan(scans).name
    for number, scan in enumerate(scans):
        if scan.name == name:
            return [replace(scan, after=cursor.position), *scans[number + 1 :]]
    raise CursorMismatchError


def _infer_scan(scans: list[Scan]) -> Scan:
    """Returns the scan for a cursor of the tenant API, which has no scan name and always points into the first scan."""
    return scans[0]
