"""Numbers a job's stored requests, and infers which of them counted as an attempt. No I/O.

Whether a request counted is not stored. It can be inferred, because a request that does not count has the same attempt
number as the next request.
"""

from collections.abc import Sequence
from itertools import zip_longest

from relay.model.timeline import SentRequest
from relay.operator.timeline.record import JobRecord, StoredRequest

# The number of failed requests that are stored per job. The trigger function outbox.prune_attempts prunes the rest.
_MAX_STORED_FAILURES = 50
# The audit log verbs that return a resent job to its earlier delivery.
_RESEND_ENDS = frozenset({"stop resend", "refusal"})


def number_requests(job: JobRecord) -> list[SentRequest]:
    """Returns the job's stored requests in order, including the request in flight if the job is running."""
    # The job row was read before its failures, so drop any failure that was recorded in between. Also drop a duplicate
    # of the job's latest delivery, which a stopped replay can leave behind.
    rows = [
        stored
        for stored in job.stored
        if (stored.claim <= job.claims if stored.claim else stored.ended_at != job.finished_at)
    ]
    if job.status == "done" and job.finished_at:
        began_at = min(job.run_at, job.finished_at) if job.answer else job.finished_at
        # The delivery is the last request, unless a later resend was refused or stopped.
        was_stopped = any(operation.verb in _RESEND_ENDS for operation in job.operations)
        place = sum(stored.ended_at <= job.finished_at for stored in rows) if was_stopped else len(rows)
        rows.insert(place, StoredRequest(None, job.attempts, job.answer, None, began_at, job.finished_at))
    is_running = job.status == "running" and all(stored.claim != job.claims for stored in rows)
    if is_running:
        rows.append(StoredRequest(None, job.attempts, None, None, job.now, job.now))
    return [
        SentRequest(
            number,
            "failed" if row.claim else "running" if is_running and next_row is None else "delivered",
            row.began_at,
            row.ended_at,
            row.attempt,
            _used_attempt(job, row, next_row),
            row.status,
            row.error,
            row.claim,
        )
        for number, (row, next_row) in enumerate(zip_longest(rows, rows[1:]), 1)
    ]


def _used_attempt(job: JobRecord, row: StoredRequest, next_row: StoredRequest | None) -> bool:
    if row.claim is None:
        return True
    for operation in job.operations:
        # A reset or redrive between two requests restarts the numbering, so their attempt numbers cannot be compared.
        if row.ended_at <= operation.at and (next_row is None or operation.at <= next_row.ended_at):
            if "attempts_reset" in operation.detail:
                return bool(operation.detail["attempts_reset"] >= row.attempt)
            if operation.verb in {"redrive", *_RESEND_ENDS}:
                return True
    return job.attempts >= row.attempt if next_row is None else next_row.attempt != row.attempt


def count_pruned_requests(job: JobRecord, requests: Sequence[SentRequest]) -> int:
    """Returns an upper bound on the number of pruned requests, or 0 if there is no evidence that any were pruned.

    A claim without a stored request is not evidence, because a replica may have released the job without sending it.
    """
    is_full = sum(request.outcome == "failed" for request in requests) >= _MAX_STORED_FAILURES
    lacks_attempts = sum(request.used_attempt for request in requests) < job.attempts
    # If a rule discards a job after it is claimed, the attempt is counted but no request is sent. That missing request
    # does not indicate pruning.
    is_missing = is_full or (lacks_attempts and job.discard_reason is None)
    return max(0, job.claims - len(requests)) if is_missing else 0
