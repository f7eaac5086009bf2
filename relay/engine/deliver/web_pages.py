"""Notices web pages among the successes. Their jobs stay done, since some receivers do answer with a page."""

import logging
import time
from typing import Any

from relay.model.delivery import Job, Response
from relay.rules.outcomes.web_page import match_web_page
from relay.telemetry import event
from relay.telemetry.counters import Counters, JobCounters

# A receiver that answers in both ways by turns must not fill the log.
_REMIND_S = 300.0


def record_success(tally: Counters, job: Job, answer: Response, started_s: float) -> None:
    """Counts a 2xx that has delivered `job`, whose request began at `started_s` (monotonic).

    Every success comes here, so a plain one avoids calls such as `get` and `max`.
    """
    counts = tally.by_destination[job.destination] if job.destination in tally.by_destination else tally.endpoints  # noqa: SIM401
    if answer.body and match_web_page(answer.body):
        _note_page(counts, job, answer, started_s, of_endpoint=counts is tally.endpoints)
    elif started_s > counts.last_plain_success_s:
        counts.last_plain_success_s = started_s


def _note_page(counts: JobCounters, job: Job, answer: Response, started_s: float, *, of_endpoint: bool) -> None:
    # All endpoints share their counts, so a plain success of one says nothing about another.
    has_turned = not of_endpoint and counts.last_web_page_s < counts.last_plain_success_s
    if not counts.web_pages or (has_turned and time.monotonic() >= counts.web_page_logged_s + _REMIND_S):
        counts.web_page_logged_s = time.monotonic()
        fields: dict[str, Any] = {
            "database": job.database_name,
            "destination": job.destination,
            "job": job.id,
            "status": answer.status,
        }
        if of_endpoint:
            event(logging.INFO, "success_is_web_page", **fields)
        else:
            event(logging.WARNING, "success_is_web_page", **fields)
    counts.web_pages += 1
    counts.last_web_page_s = max(counts.last_web_page_s, started_s)
