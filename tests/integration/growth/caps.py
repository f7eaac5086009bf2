"""Lowers the relay's batch sizes and row limits, so that even the smallest test dataset exceeds each of them."""

import contextlib
import importlib
from collections.abc import Iterator
from unittest import mock

# These values suit a dataset whose parts (groups of similar jobs) have 200 jobs each. Scans of an id range and batches
# of a count span several parts, so they get a larger cap, which also makes the test faster.
_PART_CAP, _RANGE_CAP = 100, 400

#: The lowered constants, keyed by module path within `relay`.
CAPS = {
    "captures.listing": {"FAULTY_JOBS_CAP": _PART_CAP, "_NEWEST_JOBS": _PART_CAP},
    "database.orphaned_responses": {"SCAN_BATCH_SIZE": _PART_CAP},
    "database.schema.invalid_jobs": {"MAX_CHECKED_JOBS": _RANGE_CAP},
    "discards.expiry": {"_BATCH_SIZE": _PART_CAP},
    "discards.supersede": {"_JOBS_PER_BATCH": _PART_CAP},
    "endpoints.bulk_retry": {"BATCH_SIZE": _PART_CAP},
    "endpoints.erasure": {"SCAN_SIZE": _RANGE_CAP, "_CLEANUP_BATCHES": 1},
    "endpoints.maintenance": {"_BATCH_SIZE": _PART_CAP, "_LANES_PER_BATCH": _PART_CAP},
    "endpoints.poller": {"_POLLED_JOBS": _PART_CAP},
    "endpoints.summary": {"_JOB_COUNT_CAP": _PART_CAP},
    "engine.leases.sweep": {"_LANE_BATCH_SIZE": _PART_CAP},
    "engine.resend.totals": {"_COUNT_BATCH_SIZE": _PART_CAP},
    "engine.retries.scheduler": {"MAX_DUE_RETRIES": _PART_CAP, "_PAGE_SIZE": _PART_CAP},
    "engine.vacuum.watermarks": {"MAX_UNFINISHED": _RANGE_CAP},
    "engine.vacuum.full_scan": {"MAX_PER_DESTINATION": _PART_CAP},
    "maintenance.deletion": {"MAX_SKIPPED_ATTEMPTS": _PART_CAP, "MAX_SKIPPED_DEAD": _PART_CAP},
    "maintenance.gauges": {"COUNT_CAP": _PART_CAP, "MAX_LANES": _PART_CAP, "MIN_DEAD_TUPLES": 0},
    "maintenance.watermark": {"MAX_NEW_JOBS": _RANGE_CAP},
    "maintenance.routing": {"_BATCH_SIZE": _PART_CAP},
    "operator.bulk.batches": {"SCAN_SIZE": _PART_CAP, "FULL_SCAN_SIZE": _RANGE_CAP},
    "operator.multidb.missed_sync": {"ROUTE_BATCH_SIZE": _PART_CAP},
    "operator.multidb.check": {"_NEWEST_JOBS": _PART_CAP},
    "operator.endpoints.filtered_jobs": {"MAX_CHECKED_JOBS": _PART_CAP, "MAX_SCANS": 1},
    "operator.endpoints.history": {"BATCH_SIZE": _PART_CAP, "_MERGE_SIZE": _PART_CAP, "_SORT_SIZE": _PART_CAP},
    "operator.endpoints.outcomes": {"SCAN_SIZE": _PART_CAP},
    "operator.endpoints.administration": {"_TOTAL_COUNT_CAP": _PART_CAP},
    "operator.endpoints.resend_stop": {"UNFINISHED_CAP": _PART_CAP},
    "operator.endpoints.resending": {"MAX_JOBS": _PART_CAP, "SCAN_SIZE": _PART_CAP},
    "operator.endpoints.resending_delivered": {
        "SCAN_SIZE": _PART_CAP,
        "LATE_CAP": _PART_CAP,
        "MAX_LATE_PAGES": 1,
        "MAX_BATCHES": 1,
    },
    "operator.endpoints.viewing": {"COUNT_CAP": _PART_CAP},
    "operator.findings.diagnosis": {"RETRIES_CAP": _PART_CAP},
    "operator.jobs.single": {"_AHEAD_CAP": _PART_CAP},
    "operator.jobs.tail": {"BATCH_SIZE": _PART_CAP},
    "operator.replay.backfill": {"_BATCH_SIZE": _RANGE_CAP, "_UNDO_BATCH_SIZE": _PART_CAP},
    "operator.replay.backfill_merge": {"_BATCH_SIZE": _RANGE_CAP, "_UNDO_BATCH_SIZE": _PART_CAP},
    "operator.replay.replays": {"_BATCH_SIZE": _PART_CAP, "MAX_COUNT_BATCHES": 1},
    "operator.restore.disarm_copy": {"COUNT_CAP": _PART_CAP},
    "operator.jobs.search.executor": {"BATCH_SIZE": 2 * _PART_CAP},
    "operator.jobs.search.keys": {"RECENT_JOBS": _PART_CAP},
    "operator.jobs.search.listing": {
        "DEAD_BATCHES": 1,
        "BATCH_SIZE": _RANGE_CAP,
        "SMALL_BATCH_SIZE": _PART_CAP,
        "COUNT_CAP": _PART_CAP,
        "PAYLOAD_BATCH_SIZE": _PART_CAP,
    },
    "operator.status.full_count": {"BATCH_SIZE": _RANGE_CAP},
    "operator.status.snapshot": {"COUNT_CAP": _PART_CAP, "MAX_LANES_SCANNED": _PART_CAP, "_SMALL_COUNT": _RANGE_CAP},
    "operator.subscriptions.removed_topics": {"MAX_BATCHES": 1},
    "operator.timeline.entity": {"TIMERS_CAP": _PART_CAP, "NEARBY_CAP": _PART_CAP},
    "operator.timeline.loader": {"EARLIER_CAP": _PART_CAP, "OPERATIONS_CAP": _PART_CAP},
    "operator.timers": {"SCAN_SIZE": _PART_CAP},
    "web.admin.audit_page": {"PAGE_SIZE": 20, "MAX_ENTRIES": _PART_CAP},
    "replay.replayer": {"_SCAN_BATCH_SIZE": _PART_CAP, "_DUE_BATCH_SIZE": _PART_CAP, "_CLOSE_BATCH_SIZE": _PART_CAP},
    "web.admin.bulk_search": {"MAX_PAGES": 1},
    "web.admin.entity": {"MAX_JOBS": _PART_CAP, "_STEPS": 1},
    "web.admin.pages": {"_PAGES": 1},
    "web.admin.service": {
        "MAX_BULK_JOBS": _PART_CAP,
        "MAX_DESTINATION_CHOICES": _PART_CAP,
        "MAX_BATCHES": 1,
        "MAX_SMALL_BATCHES": 1,
    },
}


def _all() -> Iterator[tuple[object, str, int]]:
    for name, caps in CAPS.items():
        module = importlib.import_module(f"relay.{name}")
        yield from ((module, cap, value) for cap, value in caps.items())


def find_outdated() -> list[str]:
    """Returns the entries of `CAPS` that no longer exist in the relay."""
    return [f"{module.__name__}.{cap}" for module, cap, _ in _all() if not hasattr(module, cap)]


@contextlib.contextmanager
def lower_caps(n: int) -> Iterator[None]:
    """Lowers the caps in this process in proportion to `n`, the number of jobs per part. Never raises a cap."""
    with contextlib.ExitStack() as stack:
        # The sampler reads different lanes if the full count runs out of time. Give the count ample time, so that the
        # result does not depend on the machine's speed.
        stack.enter_context(mock.patch("relay.maintenance.gauges._COUNT_BUDGET_S", 600.0))
        for module, cap, value in list(_all()):
            if hasattr(module, cap):
                scaled = value * n // (2 * _PART_CAP) if value >= _PART_CAP else value
                stack.enter_context(mock.patch.object(module, cap, min(scaled, getattr(module, cap))))
        yield
