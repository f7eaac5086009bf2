"""Each of the soak test's guarantee checks detects a violation."""

from dataclasses import replace

import pytest

from tests.stress.soak import gauges
from tests.stress.soak.gauges import Gauges
from tests.stress.soak.guarantees import Job, Request, check
from tests.stress.soak.phases import Phase, PhaseRun
from tests.support.telemetry.collector import Link, Span

ONE = Job(1, "billing", "order.changed", "order-1", "key-1", "body-1", "00-producer-span-01", 0.0)
TWO = Job(2, "billing", "order.changed", "order-1", "key-2", "body-2", "00-producer-span-00", 0.0)
DELIVERS = {"messaging.message.id": "1", "outbox.outcome": "done"}
SPAN = Span(
    name="deliver billing", kind="CLIENT", trace_id="trace", span_id="attempt", parent="", began_ns=0, ended_ns=0,
    failed=False, why="", attributes=DELIVERS, links=[Link("producer", "span", "")], resource={},
)  # fmt: skip
STEADY = Gauges(rss_kib=90_000, descriptors=30, connections=5, job_kib=2000, indexes_kib=500, attempt_kib=50, kept_s=60)


def sent(job, at_s, takes_s=0.5, status=204):
    return Request(job.receiver, job.key, job.digest, "00-trace-attempt-01", status, at_s, at_s, at_s + takes_s)


def broken(requests, spans=(SPAN,), waiting=()):
    result = check([ONE, TWO], requests, spans, [PhaseRun(Phase("any", 0, 0, "", waiting=waiting), 0, 100)])
    found = {name for name, some in result.broken.items() if some}
    assert len(result.faults) == len(found)
    return found


@pytest.mark.parametrize(
    ("requests", "expected"),
    [
        ([sent(ONE, 1, status=500), sent(ONE, 6), sent(TWO, 7)], set()),
        ([sent(ONE, 1, takes_s=17), sent(ONE, 21), sent(TWO, 22)], set()),
        ([sent(ONE, 1)], {"lost"}),
        ([sent(ONE, 1), sent(TWO, 2, status=500)], {"lost"}),
        ([sent(ONE, 1), replace(sent(TWO, 2), digest="other")], {"lost", "strangers"}),
        ([sent(ONE, 1), replace(sent(TWO, 2), key="other")], {"lost", "strangers"}),
        ([sent(ONE, 1), sent(TWO, 2), replace(sent(TWO, 2), receiver="acme")], {"strangers"}),
        ([sent(ONE, 1, status=401), sent(ONE, 6), sent(TWO, 7)], {"unsigned"}),
        ([sent(ONE, 1), sent(ONE, 2), sent(TWO, 3)], {"repeated"}),
        ([sent(TWO, 1), sent(ONE, 2)], {"inversions"}),
        ([sent(ONE, 1, takes_s=2), sent(TWO, 2)], {"overlaps"}),
        ([sent(ONE, 1, status=500), sent(TWO, 2), sent(ONE, 6)], {"inversions"}),
        ([sent(ONE, 1, status=500), sent(TWO, 2)], {"lost"}),
        ([sent(ONE, 1), sent(TWO, 61)], {"late"}),
        ([replace(sent(ONE, 1), traceparent=None), sent(TWO, 2)], {"untraced"}),
    ],
)
def test_check_identifies_the_violated_guarantee_from_the_requests(requests, expected):
    assert broken(requests) == expected


@pytest.mark.parametrize(
    ("waiting", "at_s", "expected"),
    [
        ("billing", 150, set()),
        ("billing order.changed", 150, set()),
        ("billing", 170, {"late"}),
        ("billing invoice.sent", 150, {"late"}),
        ("search", 150, {"late"}),
    ],
)
def test_job_may_be_delayed_only_in_a_soak_phase_that_expects_the_delay(waiting, at_s, expected):
    assert broken([sent(ONE, 1), sent(TWO, at_s)], waiting=[waiting]) == expected


@pytest.mark.parametrize("spans", [[], [replace(SPAN, links=[])], [replace(SPAN, span_id="other")]])
def test_sampled_job_requires_a_span_linking_producer_and_receiver(spans):
    assert broken([sent(ONE, 1), sent(TWO, 2)], spans) == {"untraced"}


def test_only_a_rising_gauge_is_reported_as_a_trend():
    readings = [(at_s, replace(STEADY, rss_kib=90_000 + 5 * at_s, job_kib=2000 - at_s)) for at_s in range(0, 1200, 3)]
    assert [each.name for each in gauges.trends(readings) if not each.flat] == ["rss_kib"]


def test_single_gauge_reading_above_its_limit_is_a_violation():
    assert gauges.check_limits([STEADY]) == []
    assert gauges.check_limits([STEADY, replace(STEADY, connections=7), STEADY]) == [
        "connections reached 7, and may be 6"
    ]
