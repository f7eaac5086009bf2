"""The final report that `relay demo` and `relay demo --tenants` print."""

from dataclasses import replace

import pytest

from relay.demo.endpoints import report as endpoint_report
from relay.demo.final_report import format_report
from relay.demo.report import Counters, Latency, Summary

NO_JOBS = Counters().summary([], killed_replicas=1, postgres="18")
NO_OUTAGE = endpoint_report.Counters().summary()
SHOP = replace(NO_JOBS, committed=4000, delivered=3999, dead=1, poisoned=1, duplicates=2, latency_ms=Latency(2, 9))
TENANTS = replace(NO_OUTAGE, committed=9, delivered=9, refused=2, caught_up=3)


@pytest.mark.parametrize("summary", [SHOP, TENANTS])
def test_passing_report_uses_plain_words_instead_of_json_keys(summary: Summary | endpoint_report.Summary) -> None:
    text = format_report(summary)
    assert text.splitlines()[-1].startswith("All guarantees held")
    assert [word for word in ("True", "phantom", "poison", "inversion", "p50", "None", "WRONG") if word in text] == []


@pytest.mark.parametrize(
    "summary",
    [
        *(
            replace(SHOP, **{name: 77})
            for name in ("lost", "unfinished", "inversions", "phantoms", "unverified", "dead")
        ),
        *(replace(TENANTS, **{name: 77}) for name in ("lost", "leaked", "unverified", "inversions", "held_up")),
    ],
)
def test_report_labels_the_count_of_a_violated_guarantee_as_wrong(summary: Summary | endpoint_report.Summary) -> None:
    *lines, conclusion = format_report(summary).splitlines()
    assert conclusion.startswith("A delivery guarantee was violated")
    assert [line.split()[-2] for line in lines if line.endswith("WRONG")] == ["77"]


@pytest.mark.parametrize("summary", [NO_JOBS, NO_OUTAGE])
def test_run_without_activity_is_reported_as_inconclusive(summary: Summary | endpoint_report.Summary) -> None:
    assert format_report(summary).splitlines()[-1].startswith("The run is inconclusive")
