"""Formats the demo's final report: its results and a conclusion, worded for someone who has not read the manual."""

from dataclasses import dataclass

from relay.demo.endpoints.report import OUTAGE_CUSTOMER, RESEND_CUSTOMER
from relay.demo.endpoints.report import Summary as TenantsSummary
from relay.demo.report import Latency, Summary

_VIOLATION_MESSAGE = "A delivery guarantee was violated: see the lines that end in WRONG."


@dataclass(frozen=True, slots=True)
class _Result:
    """One row of the report. `expected` is the value that a delivery guarantee requires, if any."""

    label: str
    number: int
    expected: int | None = None

    @property
    def is_wrong(self) -> bool:
        return self.expected not in {None, self.number}


def format_report(summary: Summary | TenantsSummary) -> str:
    """Returns the report that is printed at the end of the demo."""
    return _format_tenants_report(summary) if isinstance(summary, TenantsSummary) else _format_shop_report(summary)


def _format_shop_report(summary: Summary) -> str:
    results = [
        _Result("jobs committed by the shop", summary.committed),
        _Result("  delivered", summary.delivered),
        _Result(f"  dead letters (the receiver always rejects {summary.poisoned})", summary.dead, summary.poisoned),
        _Result("  blocked behind a dead letter", summary.waiting_behind_dead),
        _Result("  still waiting when the demo ended", summary.unfinished, 0),
        _Result("  lost", summary.lost, 0),
        _Result("transactions rolled back by the shop", summary.rolled_back),
        _Result("  jobs sent despite the rollback", summary.phantoms, 0),
        _Result("retries after a failure", summary.retries),
        *_request_results(summary),
    ]
    if summary.passed:
        conclusion = "All guarantees held: a replica was killed, and no job was lost or sent out of order."
    else:
        conclusion = "The run is inconclusive because the shop committed no jobs."
    return _render(results, [f"Latency from commit to receiver: {_format_latency(summary.latency_ms)}."], conclusion)


def _format_tenants_report(summary: TenantsSummary) -> str:
    results = [
        _Result(f"jobs committed by the shop for {summary.customers} customers", summary.committed),
        _Result("  delivered", summary.delivered),
        _Result("  not delivered when the demo ended", summary.lost, 0),
        _Result(f"  queued for {OUTAGE_CUSTOMER} when its outage ended", summary.caught_up),
        _Result("  queued for other customers at that time", summary.held_up, 0),
        _Result(f"requests rejected by {OUTAGE_CUSTOMER} during its outage", summary.refused),
        _Result(f"jobs resent to {RESEND_CUSTOMER} after it lost its data", summary.resent),
        _Result("  still missing when the demo ended", summary.not_resent, 0),
        _Result("requests that leaked data to a customer", summary.leaked, 0),
        *_request_results(summary),
    ]
    latencies = [
        f"Latency from commit to the other customers: {_format_latency(summary.latency_ms)}.",
        f"Latency during the outage: {_format_latency(summary.latency_ms_in_outage)}.",
    ]
    if summary.passed:
        conclusion = (
            f"All guarantees held: {OUTAGE_CUSTOMER} received every job after its outage, and nobody else had to wait."
        )
    else:
        conclusion = f"The run is inconclusive because the outage at {OUTAGE_CUSTOMER} delayed no jobs."
    return _render(results, latencies, conclusion)


def _request_results(summary: Summary | TenantsSummary) -> list[_Result]:
    return [
        _Result("duplicate deliveries", summary.duplicates),
        _Result("requests out of order", summary.inversions, 0),
        _Result("requests with an invalid signature", summary.unverified, 0),
    ]


def _format_latency(latency: Latency) -> str:
    if latency.p50 is None or latency.p99 is None:
        return "no job arrived"
    return f"median {latency.p50:,.1f} ms, p99 {latency.p99:,.1f} ms"


def _render(results: list[_Result], latencies: list[str], conclusion: str) -> str:
    """Returns the results table, the latencies and `conclusion`, or a violation notice if any result is wrong."""
    width = max(len(result.label) for result in results)
    rows = [f"{result.label:<{width}}  {result.number:>7,}{'  WRONG' if result.is_wrong else ''}" for result in results]
    violated = any(result.is_wrong for result in results)
    return "\n".join([*rows, "", *latencies, _VIOLATION_MESSAGE if violated else conclusion])
