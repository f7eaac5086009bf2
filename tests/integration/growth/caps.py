"""The caps on the rows of a statement, lowered so that the smallest incident exceeds each."""

import contextlib
import importlib
from collections.abc import Iterator
from unittest import mock

# For parts of 200 jobs. A window of ids, or a step of a count, spans several parts. Wider steps make the test faster.
_OF_PART, _OF_IDS = 100, 400

#: By module below `relay`.
CAPS = {
    "captures.listing": {"FAULTY_JOBS_CAP": _OF_PART, "_NEWEST_JOBS": _OF_PART},
    "database.orphaned_responses": {"SCAN_BATCH_SIZE": _OF_PART},
    "database.schema.invalid_jobs": {"MAX_CHECKED_JOBS": _OF_IDS},
    "discards.expiry": {"_BATCH_SIZE": _OF_PART},
    "discards.supersede": {"_JOBS_PER_BATCH": _OF_PART},
    "endpoints.bulk_retry": {"BATCH_SIZE": _OF_PART},
    "endpoints.erasure": {"SCAN_SIZE": _OF_IDS, "_CLEANUP_BATCHES": 1},
    "endpoints.maintenance": {"_BATCH_SIZE": _OF_PART, "_LANES_PER_BATCH": _OF_PART},
    "endpoints.poller": {"_POLLED_JOBS": _OF_PART},
    "endpoints.summary": {"_JOB_COUNT_CAP": _OF_PART},
    "engine.leases.sweep": {"_LANE_BATCH_SIZE": _OF_PART},
    "engine.retries.scheduler": {"MAX_DUE_RETRIES": _OF_PART, "_PAGE_SIZE": _OF_PART},
    "engine.vacuum.watermarks": {"MAX_UNFINISHED": _OF_IDS},
    "engine.vacuum.full_scan": {"MAX_PER_DESTINATION": _OF_PART},
    "maintenance.deletion": {"MAX_SKIPPED_ATTEMPTS": _OF_PART, "MAX_SKIPPED_DEAD": _OF_PART},
    "maintenance.gauges": {"COUNT_CAP": _OF_PART, "MAX_LANES": _OF_PART, "MIN_DEAD_TUPLES": 0},
    "maintenance.watermark": {"MAX_NEW_JOBS": _OF_IDS},
    "maintenance.routing": {"_BATCH_SIZE": _OF_PART},
    "operator.bulk.batches": {"SCAN_SIZE": _OF_PART, "FULL_SCAN_SIZE": _OF_IDS},
    "operator.multidb.missed_sync": {"ROUTE_BATCH_SIZE": _OF_PART},
    "operator.multidb.check": {"_NEWEST_JOBS": _OF_PART},
    "operator.endpoints.history": {"BATCH_SIZE": _OF_PART, "_MERGE_SIZE": _OF_PART, "_SORT_SIZE": _OF_PART},
    "operator.endpoints.outcomes": {"SCAN_SIZE": _OF_PART},
    "operator.endpoints.administration": {"_TOTAL_COUNT_CAP": _OF_PART},
    "operator.endpoints.resending": {"MAX_JOBS": _OF_PART, "SCAN_SIZE": _OF_PART},
    "operator.endpoints.viewing": {"COUNT_CAP": _OF_PART},
    "operator.findings.diagnosis": {"RETRIES_CAP": _OF_PART, "OPERATIONS_CAP": _OF_PART},
    "operator.jobs.single": {"_AHEAD_CAP": _OF_PART},
    "operator.jobs.tail": {"BATCH_SIZE": _OF_PART},
    "operator.replay.backfill": {"_BATCH_SIZE": _OF_IDS, "_UNDO_BATCH_SIZE": _OF_PART},
    "operator.replay.backfill_merge": {"_BATCH_SIZE": _OF_IDS, "_UNDO_BATCH_SIZE": _OF_PART},
    "operator.replay.replays": {"_BATCH_SIZE": _OF_PART, "MAX_COUNT_BATCHES": 1},
    "operator.restore.disarm_copy": {"COUNT_CAP": _OF_PART},
    "operator.jobs.search.executor": {"BATCH_SIZE": 2 * _OF_PART},
    "operator.jobs.search.keys": {"RECENT_JOBS": _OF_PART},
    "operator.jobs.search.listing": {
        "DEAD_BATCHES": 1,
        "BATCH_SIZE": _OF_IDS,
        "SMALL_BATCH_SIZE": _OF_PART,
        "COUNT_CAP": _OF_PART,
        "PAYLOAD_BATCH_SIZE": _OF_PART,
    },
    "operator.status.full_count": {"BATCH_SIZE": _OF_IDS},
    "operator.status.snapshot": {"COUNT_CAP": _OF_PART, "MAX_LANES_SCANNED": _OF_PART, "_SMALL_COUNT": _OF_IDS},
    "operator.timeline.entity": {"TIMERS_CAP": _OF_PART, "NEARBY_CAP": _OF_PART},
    "operator.timeline.loader": {"EARLIER_CAP": _OF_PART, "OPERATIONS_CAP": _OF_PART},
    "operator.timers": {"SCAN_SIZE": _OF_PART},
    "replay.replayer": {"_SCAN_BATCH_SIZE": _OF_PART, "_DUE_BATCH_SIZE": _OF_PART, "_CLOSE_BATCH_SIZE": _OF_PART},
    "web.admin.entity": {"MAX_JOBS": _OF_PART, "_STEPS": 1},
    "web.admin.pages": {"_PAGES": 1},
    "web.admin.service": {
        "MAX_BULK_JOBS": _OF_PART,
        "MAX_DESTINATION_CHOICES": _OF_PART,
        "MAX_BATCHES": 1,
        "MAX_SMALL_BATCHES": 1,
    },
}


def _all() -> Iterator[tuple[object, str, int]]:
    for name, caps in CAPS.items():
        module = importlib.import_module(f"relay.{name}")
        yield from ((module, cap, value) for cap, value in caps.items())


def find_outdated() -> list[str]:
    """Returns the caps that the relay no longer has."""
    return [f"{module.__name__}.{cap}" for module, cap, _ in _all() if not hasattr(module, cap)]


@contextlib.contextmanager
def lower_caps(n: int) -> Iterator[None]:
    """Lowers the caps in this process, in proportion to `n`, the size of a part. No cap is raised."""
    with contextlib.ExitStack() as stack:
        # A sample reads other lanes beside a count that has paused, so the speed of the machine must not decide that.
        stack.enter_context(mock.patch("relay.maintenance.gauges._COUNT_BUDGET_S", 600.0))
        for module, cap, value in list(_all()):
            if hasattr(module, cap):
                scaled = value * n // (2 * _OF_PART) if value >= _OF_PART else value
                stack.enter_context(mock.patch.object(module, cap, min(scaled, getattr(module, cap))))
        yield
