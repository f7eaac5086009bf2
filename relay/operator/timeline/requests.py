"""Numbers the kept requests of a job, and works out which of them used an attempt. No I/O.

No row stores that. But a request that uses no attempt leaves its number to the next one.
"""

from collections.abc import Sequence
from itertools import zip_longest

from relay.model.timeline import SentRequest
from relay.operator.timeline.record import JobRecord, StoredRequest

# How many failures of a job are kept; see outbox.forget_attempts.
_KEPT = 50


def number_requests(job: JobRecord) -> list[SentRequest]:
    """Returns the kept requests in order, with the one that is under way."""
    # The rows were read after the job, and a stopped replay can leave a row for the job's own delivery.
    rows = [
        each for each in job.stored if (each.claim <= job.claims if each.claim else each.ended_at != job.finished_at)
    ]
    if job.status == "done" and job.finished_at:
        began_at = min(job.run_at, job.finished_at) if job.answer else job.finished_at
        rows.append(StoredRequest(None, job.attempts, job.answer, None, began_at, job.finished_at))
    is_running = job.status == "running" and all(each.claim != job.claims for each in rows)
    if is_running:
        rows.append(StoredRequest(None, job.attempts, None, None, job.now, job.now))
    return [
        SentRequest(
            number,
            "failed" if row.claim else "running" if is_running and following is None else "delivered",
            row.began_at,
            row.ended_at,
            row.attempt,
            _used_attempt(job, row, following),
            row.status,
            row.error,
            row.claim,
        )
        for number, (row, following) in enumerate(zip_longest(rows, rows[1:]), 1)
    ]


def _used_attempt(job: JobRecord, row: StoredRequest, following: StoredRequest | None) -> bool:
    if row.claim is None:
        return True
    for each in job.operations:
        # These start the count again, so the next number says nothing.
        if row.ended_at <= each.at and (following is None or each.at <= following.ended_at):
            if "attempts_reset" in each.detail:
                return bool(each.detail["attempts_reset"] >= row.attempt)
            if each.verb == "redrive":
                return True
    return job.attempts >= row.attempt if following is None else following.attempt != row.attempt


def count_pruned_requests(job: JobRecord, requests: Sequence[SentRequest]) -> int:
    """Returns how many requests at most are no longer kept; 0 if nothing shows that one is missing.

    A claim without a row proves nothing, since a replica may have returned the job unsent.
    """
    is_full = sum(each.outcome == "failed" for each in requests) >= _KEPT
    lacks_attempts = sum(each.used_attempt for each in requests) < job.attempts
    # A rule that discards a claimed job sends no request.
    is_missing = is_full or (lacks_attempts and job.discard_reason is None)
    return max(0, job.claims - len(requests)) if is_missing else 0
