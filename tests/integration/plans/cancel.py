"""Parameters for the query plan tests of the bulk cancel statements."""

from relay.database.statements import Parameters
from relay.operator.jobs.search.query import JobQuery

FILTERS = JobQuery().parameters
AUDIT: Parameters = {"verb": "cancel", "actor": "test", "why": None}
PLANS: dict[str, tuple[str, Parameters, str]] = {
    "running": ("count_running", {**FILTERS, "destination": "billing", "cap": 1000}, "job_running"),
    "discard": (
        "discard",
        {"ids": [*range(1, 101)], "destinations": ["billing"] * 100, "statuses": ["pending"], **AUDIT},
        "job_pkey",
    ),
}  # fmt: skip
