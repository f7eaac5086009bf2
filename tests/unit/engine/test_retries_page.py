"""Checks the retry schedule table in docs/reference/retries.md against the code."""

import re
from dataclasses import replace

from relay.engine.retries.early_tries import add_early_try, new_retry_budget
from relay.model.delivery import RetryState
from tests.support.repository import ROOT
from tests.unit.engine.attempts import SHOP, attempt, job


def documented():
    """Returns the time of each request in seconds, and whether it is a planned attempt."""
    page = (ROOT / "docs/reference/retries.md").read_text()
    table = page.split("<!-- test: requests -->")[1].strip().split("\n\n")[0]
    return [
        (sum(int(part) * 60**power for power, part in enumerate(reversed(time.split(":")))), position == 0)
        for row in table.splitlines()[2:]
        for position, time in enumerate(re.findall(r"\d+(?::\d\d)+", row))
    ]


def test_documented_retry_schedule_matches_a_job_that_fails_while_others_succeed():
    requests, sent, now_s = [], job(), 0.0
    while True:
        requests.append((round(now_s), not sent.early))
        failed = attempt(sent, 500).settlement
        if failed.status == "dead":
            break
        failed = add_early_try(failed, SHOP, [new_retry_budget()], now_s, delivered_s=now_s, is_recovering=False)
        planned_s = sent.retry_state.planned_s if sent.early else now_s + failed.delay_s
        now_s = planned_s if failed.retry.early_in_s is None else now_s + failed.retry.early_in_s
        failing = RetryState(planned_s, is_early=now_s < planned_s, kind=failed.retry.kind)
        sent = replace(
            sent, attempts=sent.attempts + failed.counts_as_attempt, claims=sent.claims + 1, retry_state=failing
        )

    assert requests == documented()
