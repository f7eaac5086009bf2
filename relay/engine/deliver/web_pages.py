"""Counts and logs successful responses that are HTML pages, which can indicate a wrong URL.

The jobs still count as delivered, because some receivers do respond with a page.
"""

import logging
import time
from typing import Any

from relay.model.delivery import Job, Response
from relay.rules.outcomes.web_page import is_login_page, match_web_page, may_be_cut_off_page
from relay.telemetry import event
from relay.telemetry.counters import Counters, JobCounters

# The minimum interval between log messages, for a receiver that alternates between web pages and other responses.
_LOG_INTERVAL_S = 300.0


def record_success(counters: Counters, known: set[str], job: Job, response: Response, started_s: float) -> None:
    """Records whether the 2xx that delivered `job` is a web page. `started_s` is the request's monotonic start time.

    Adds a configured destination to `known` (see `SuccessHistory`), unless the response may be a login page. This runs
    for every delivery, so the common path avoids function calls such as `get` and `max`.
    """
    is_endpoint = job.destination not in counters.by_destination
    counts = counters.endpoints if is_endpoint else counters.by_destination[job.destination]
    if response.body and match_web_page(response.body):
        _record_page(counts, job, response, started_s, is_endpoint=is_endpoint)
        if response.is_cut_off or is_login_page(response):
            return
        counts.has_other_page = True
    elif response.is_cut_off and may_be_cut_off_page(response):
        return
    elif started_s > counts.last_plain_success_s:
        counts.last_plain_success_s = started_s
    if not is_endpoint and job.destination not in known:
        known.add(job.destination)


def _record_page(counts: JobCounters, job: Job, response: Response, started_s: float, *, is_endpoint: bool) -> None:
    # Log again when responses change back to web pages. That cannot be detected for customer endpoints, because they
    # all share one set of counters.
    has_changed_to_pages = not is_endpoint and counts.last_web_page_s < counts.last_plain_success_s
    if not counts.web_pages or (
        has_changed_to_pages and time.monotonic() >= counts.web_page_logged_s + _LOG_INTERVAL_S
    ):
        counts.web_page_logged_s = time.monotonic()
        fields: dict[str, Any] = {
            "database": job.database_name,
            "destination": job.destination,
            "job": job.id,
            "status": response.status,
        }
        if is_endpoint:
            event(logging.INFO, "success_is_web_page", **fields)
        else:
            event(logging.WARNING, "success_is_web_page", **fields)
    counts.web_pages += 1
    counts.last_web_page_s = max(counts.last_web_page_s, started_s)
