"""Parameters for the query plan tests of the statements that read or change one tenant's data."""

from relay.database.statements import Parameters
from relay.operator.jobs.search.cursor import Order, Position
from relay.operator.jobs.search.executor import scan_parameters
from relay.operator.jobs.search.plan import IndexScan
from relay.operator.jobs.search.query import JobQuery
from relay.operator.jobs.selection import Selection

NAME = "ep." + "0" * 20
_QUERY = JobQuery(Selection(tenant="acme"), tenant_view=True)
SEARCH = scan_parameters(IndexScan(_QUERY, Order.NEWEST, "", (NAME,)), Position(2**62), batch_size=20, limit=10)
SCAN = {"tenant": "acme", "batch_size": 20, "limit": 10}
LATE = {**SCAN, "name": NAME, "since": "-infinity", "after": 5_000, "cap": 10}
IDS = {"tenant": "acme", "ids": [1, 2, 3]}
CASES: dict[str, Parameters] = {
    "tenant_endpoints": {"tenant": "acme", "name": None, "cap": 10},
    "endpoint_backlogs": {"names": [NAME], "cap": 10},
    "endpoint_counts": {"limit": 10, "cap": 10},
    "scan_tenant": SEARCH,
    "scan_endpoints_dead": SEARCH,
    "scan_endpoints_unfinished": {**SEARCH, "status": "pending"},
    "endpoint_earliest_dead": {**SCAN, "name": NAME},
    "tenant_jobs_by_id": {**IDS, "max_attempts": 12},
    "tenant_outcomes": SCAN,
    "endpoint_waits": {"tenant": "acme", "name": NAME, "batch_size": 10},
    "endpoints_awaiting_probe": {"name": NAME},
    "jobs_awaiting_probe": {"ids": [1, 2, 3]},
    "tenant_jobs_delete": IDS,
    "tenant_jobs_anonymize": IDS,
    "missed_by": IDS,
    "tenant_scan": {**SCAN, "after": 5_000, "erased_at": None},
    "endpoint_holders": {**SCAN, "name": NAME},
    "lane_first_jobs": {"destination": NAME, "entity_key": "order-7", "limit": 10},
    "endpoint_dead_scan": {**SCAN, "name": NAME, "after": 0, "since": "-infinity"},
    "endpoint_filtered_scan": {**SCAN, "name": NAME, "after": 0, "since": "-infinity", "topics": ["order.paid"]},
    "endpoint_waiting_ids": {"name": NAME, "cap": 10},
    "endpoint_delivered_bounds": {**SCAN, "since": "infinity", "cap": 10},
    "endpoint_delivered_late": {**LATE, "finished_from": "-infinity"},
    "endpoint_delivered_older": {**LATE, "searched": 190},
    "endpoint_resend_position": {"name": NAME},
    "endpoint_revision": {"name": NAME},
    "endpoint_resent_scan": {**SCAN, **IDS, "name": NAME, "after": 190},
    "endpoint_resent_unfinished": {"name": NAME, "after": 0, "cap": 10},
    "endpoint_delivered_scan": {
        **SCAN,
        "name": NAME,
        "after": 190,
        "last_position": 200,
        "since": "-infinity",
        "until": "infinity",
        "started_at": "infinity",
        "topics": ["order.paid"],
        "subscribed": ["order.paid"],
        "late_ids": [1, 2, 3],
    },
}
