"""The caps on the rows of a statement, lowered so that the smallest incident exceeds each."""

import contextlib
import importlib
from collections.abc import Iterator
from unittest import mock

# For parts of 200 jobs. A window of ids, or a step of a count, spans several parts. Wider steps make the test faster.
_OF_PART, _OF_IDS = 100, 400

#: By module below `relay`.
CAPS = {
    "captures.listing": {"FAULTS_COUNTED": _OF_PART, "_NEWEST_JOBS": _OF_PART},
    "database.orphaned_responses": {"SCANNED": _OF_PART},
    "database.schema.unchecked": {"NEWEST": _OF_IDS},
    "discards.expiry": {"_WIDTH": _OF_PART},
    "discards.supersede": {"_JOBS_AT_ONCE": _OF_PART},
    "endpoints.backlog": {"WIDTH": _OF_PART},
    "endpoints.erasure": {"WIDTH": _OF_IDS, "_CLEANUP_BATCHES": 1},
    "endpoints.maintenance": {"_BATCH": _OF_PART, "_LANES_AT_ONCE": _OF_PART},
    "endpoints.poller": {"_POLLED_JOBS": _OF_PART},
    "endpoints.summary": {"_COUNTED": _OF_PART},
    "engine.leases.sweep": {"_LANES_AT_ONCE": _OF_PART},
    "engine.retries.loop": {"MOST_DUE": _OF_PART, "_PAGE": _OF_PART},
    "engine.vacuum.marks": {"MOST_UNFINISHED": _OF_IDS},
    "engine.vacuum.full_pass": {"MOST_OF_EACH": _OF_PART},
    "maintenance.deletion": {"PASSED_OVER": _OF_PART, "DEAD_PASSED_OVER": _OF_PART},
    "maintenance.gauges": {"CAP": _OF_PART, "LANES": _OF_PART, "DEAD_ROWS": 0},
    "maintenance.marker": {"MOST_NEWER": _OF_IDS},
    "maintenance.routing": {"_WIDTH": _OF_PART},
    "operator.bulk.batches": {"SCAN_SIZE": _OF_PART, "FULL_SCAN_SIZE": _OF_IDS},
    "operator.databases.missed_sync": {"NOTED_AT_ONCE": _OF_PART},
    "operator.databases.check": {"_NEWEST": _OF_PART},
    "operator.endpoints.history": {"BATCH_SIZE": _OF_PART, "_MERGE_SIZE": _OF_PART, "_SORT_SIZE": _OF_PART},
    "operator.endpoints.outcomes": {"WIDTH": _OF_PART},
    "operator.endpoints.oversight": {"_COUNTED": _OF_PART},
    "operator.endpoints.resending": {"MOST": _OF_PART, "WIDTH": _OF_PART},
    "operator.endpoints.viewing": {"COUNT_CAP": _OF_PART},
    "operator.findings.reading": {"RETRIES_CAP": _OF_PART, "OPERATIONS_CAP": _OF_PART},
    "operator.jobs.single": {"_AHEAD_CAP": _OF_PART},
    "operator.jobs.tail": {"WIDTH": _OF_PART},
    "operator.replay.backfill": {"_WIDTH": _OF_IDS, "_REMOVED_AT_ONCE": _OF_PART},
    "operator.replay.backfill_merge": {"_WIDTH": _OF_IDS, "_REMOVED_AT_ONCE": _OF_PART},
    "operator.replay.replays": {"_WIDTH": _OF_PART, "PART_STEPS": 1},
    "operator.restore.disarm_copy": {"COUNTED": _OF_PART},
    "operator.jobs.search.executor": {"BATCH_SIZE": 2 * _OF_PART},
    "operator.jobs.search.keys": {"RECENT": _OF_PART},
    "operator.jobs.search.listing": {
        "DEAD_BATCHES": 1,
        "BATCH_SIZE": _OF_IDS,
        "SMALL_BATCH_SIZE": _OF_PART,
        "COUNTED": _OF_PART,
        "PAYLOAD_BATCH_SIZE": _OF_PART,
    },
    "operator.status.full_count": {"STEP": _OF_IDS},
    "operator.status.snapshot": {"COUNTED": _OF_PART, "LANES_WALKED": _OF_PART, "_SMALL_COUNT": _OF_IDS},
    "operator.story.entity": {"TIMERS_CAP": _OF_PART, "NEAR_CAP": _OF_PART},
    "operator.story.reading": {"EARLIER_CAP": _OF_PART, "OPERATIONS_CAP": _OF_PART},
    "operator.timers": {"WIDTH": _OF_PART},
    "replay.replayer": {"_SCANNED_AT_ONCE": _OF_PART, "_DUE_AT_ONCE": _OF_PART, "_CLOSED_AT_ONCE": _OF_PART},
    "web.admin.entity": {"MOST_JOBS": _OF_PART, "_STEPS": 1},
    "web.admin.pages": {"_PAGES": 1},
    "web.admin.service": {
        "MOST_AT_ONCE": _OF_PART,
        "OFFERED": _OF_PART,
        "STEPS": 1,
        "SMALL_STEPS": 1,
    },
}


def _all() -> Iterator[tuple[object, str, int]]:
    for name, caps in CAPS.items():
        module = importlib.import_module(f"relay.{name}")
        yield from ((module, cap, value) for cap, value in caps.items())


def outdated() -> list[str]:
    """Returns the caps that the relay no longer has."""
    return [f"{module.__name__}.{cap}" for module, cap, _ in _all() if not hasattr(module, cap)]


@contextlib.contextmanager
def lowered(n: int) -> Iterator[None]:
    """Lowers the caps in this process, in proportion to `n`, the size of a part. No cap is raised."""
    with contextlib.ExitStack() as stack:
        # A sample reads other lanes beside a count that has paused, so the speed of the machine must not decide that.
        stack.enter_context(mock.patch("relay.maintenance.gauges._COUNT_S", 600.0))
        for module, cap, value in list(_all()):
            if hasattr(module, cap):
                scaled = value * n // (2 * _OF_PART) if value >= _OF_PART else value
                stack.enter_context(mock.patch.object(module, cap, min(scaled, getattr(module, cap))))
        yield
