"""Parameters for the query plan tests of the statements that list jobs."""

from collections.abc import Mapping

from relay.database.statements import Parameters
from relay.operator.jobs.search.cursor import Order
from relay.operator.jobs.search.executor import scan_parameters
from relay.operator.jobs.search.plan import IndexScan
from relay.operator.jobs.search.query import JobQuery
from relay.operator.jobs.selection import Selection


def scan(statement: str, order: Order = Order.OLDEST, **filters) -> tuple[str, Parameters]:
    """Returns a scan statement with the parameters for its first 100 rows."""
    index_scan = IndexScan(JobQuery(Selection(**filters)), order, statement, ("billing",))
    return statement, scan_parameters(index_scan, index_scan.start, batch_size=100, limit=100)


IDS, ENTITY = tuple(range(1, 101)), "order-7"
_SCANS = {
    "newest": ("job_pkey", scan("scan_all", Order.NEWEST)),
    "oldest": ("job_pkey", scan("scan_all")),
    "ids": ("job_pkey", scan("scan_ids", ids=IDS)),
    "ids in claim order": ("job_pkey", scan("scan_ids_in_claim_order", ids=IDS)),
    "listed": ("job_pkey", scan("listed_jobs", ids=IDS)),
    "positions": ("job_pkey", scan("job_positions", ids=IDS)),
    "due": ("job_due", scan("scan_due")),
    "retries": ("job_due", scan("scan_retries", destination="billing")),
    "lanes": ("job_lane", scan("scan_all_lanes")),
    "dead": ("job_dead", scan("scan_dead")),
    "dead without endpoints": ("job_dead", scan("scan_dead_skipping_endpoints", without_endpoints=True)),
    "unrouted": ("job_unrouted", scan("scan_unrouted")),
    "running": ("job_running", scan("scan_running")),
    "entity, lanes": ("job_lane", scan("scan_entity_lanes", entity_key=ENTITY)),
    "entity, lanes by id": ("job_lane", scan("scan_entity_lanes_by_id", Order.NEWEST, entity_key=ENTITY)),
    "entity, unrouted": ("job_lane", scan("scan_entity_unrouted", entity_key=ENTITY)),
    "entity, dead": ("job_dead_entity", scan("scan_entity_dead", entity_key=ENTITY)),
    "entity, finished": ("job_entity", scan("scan_entity_finished", Order.NEWEST, entity_key=ENTITY)),
}
INDEX = {name: index for name, (index, _) in _SCANS.items()}
PLANS: Mapping[str, tuple[str, Parameters]] = {name: statement for name, (_, statement) in _SCANS.items()} | {
    "count": ("copy_facts", {"cap": 100}),
    "time": ("id_at", {"at": "2026-01-01"}),
    "tail": ("tail", {"since": "2026-01-01", "destination": None, "entity_key": None, "batch_size": 100}),
    "tail overflow": ("tail_overflow", {"since": "2026-01-01", "batch_size": 100}),
}
