"""The line about all endpoints."""

from dataclasses import replace

from relay.endpoints.counts import Census, line

NOTHING = Census(
    total=0, failing=0, paused=0, disabled=0, more=False, failing_tenants=0, newly_failing_tenants=0,
    pending=0, blocked=0, waiting_more=False, dead=0, dead_more=False,
)  # fmt: skip


def test_paused_endpoints_and_dead_letters_appear_only_if_there_are_any() -> None:
    assert line(NOTHING) == "0 endpoints: 0 failing, 0 disabled, 0 jobs waiting"
    some = replace(NOTHING, total=1, paused=1, blocked=1, dead=1)
    assert line(some) == "1 endpoint: 0 failing, 1 paused, 0 disabled, 1 job waiting, 1 dead letter"


def test_a_count_that_has_stopped_early_has_a_plus() -> None:
    many = replace(NOTHING, total=200_000, failing=7, more=True, pending=2_000, waiting_more=True)
    assert line(many) == "200,000+ endpoints: 7+ failing, 0+ disabled, 2,000+ jobs waiting"
