"""The one-line summary of endpoint and job counts."""

from dataclasses import replace

from relay.endpoints.counts import format_summary
from tests.support.samples import NO_ENDPOINTS


def test_summary_omits_paused_endpoints_and_dead_letters_if_there_are_none() -> None:
    assert format_summary(NO_ENDPOINTS) == "0 endpoints: 0 failing, 0 disabled, 0 jobs waiting"
    some = replace(NO_ENDPOINTS, total=1, paused=1, blocked=1, dead=1)
    assert format_summary(some) == "1 endpoint: 0 failing, 1 paused, 0 disabled, 1 job waiting, 1 dead letter"


def test_summary_marks_incomplete_counts_with_a_plus_sign() -> None:
    many = replace(NO_ENDPOINTS, total=200_000, failing=7, more=True, pending=2_000, waiting_more=True)
    assert format_summary(many) == "200,000+ endpoints: 7+ failing, 0+ disabled, 2,000+ jobs waiting"
