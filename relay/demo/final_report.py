"""The last lines of a demo: its figures and its verdict, in words for somebody who has read no page yet."""

from dataclasses import dataclass

from relay.demo.endpoints.report import OUTAGE_CUSTOMER
from relay.demo.endpoints.report import Summary as TenantsSummary
from relay.demo.report import Latency, Summary

_BROKEN = "A delivery guarantee was violated: see the lines that end in WRONG."


@dataclass(frozen=True, slots=True)
class _Figure:
    """A number, what it counts, and the value that the promise demands, if it demands one."""

    label: str
    number: int
    expected: int | None = None

    @property
    def is_wrong(self) -> bool:
        return self.expected not in {None, self.number}


def format_report(summary: Summary | TenantsSummary) -> str:
    """Returns the text with which the demo ends."""
    return _of_tenants(summary) if isinstance(summary, TenantsSummary) else _of_shop(summary)


def _of_shop(summary: Summary) -> str:
    figures = [
        _Figure("jobs committed by the shop", summary.committed),
        _Figure("  delivered", summary.delivered),
        _Figure(f"  dead letters (the receiver always rejects {summary.poisoned})", summary.dead, summary.poisoned),
        _Figure("  blocked behind a dead letter", summary.waiting_behind_dead),
        _Figure("  still waiting when the demo ended", summary.unfinished, 0),
        _Figure("  lost", summary.lost, 0),
        _Figure("transactions rolled back by the shop", summary.rolled_back),
        _Figure("  jobs sent despite the rollback", summary.phantoms, 0),
        _Figure("retries after a failure", summary.retries),
        *_of_requests(summary),
    ]
    if summary.passed:
        verdict = "All guarantees held: a replica was killed, and no job was lost or sent out of order."
    else:
        verdict = "The run is inconclusive because the shop committed no jobs."
    return _text(figures, [f"Latency from commit to receiver: {_latency(summary.latency_ms)}."], verdict)


def _of_tenants(summary: TenantsSummary) -> str:
    figures = [
        _Figure(f"jobs committed by the shop for {summary.customers} customers", summary.committed),
        _Figure("  delivered", summary.delivered),
        _Figure("  not delivered when the demo ended", summary.lost, 0),
        _Figure(f"  queued for {OUTAGE_CUSTOMER} when its outage ended", summary.caught_up),
        _Figure("  queued for other customers at that time", summary.held_up, 0),
        _Figure(f"requests rejected by {OUTAGE_CUSTOMER} during its outage", summary.refused),
        _Figure("requests that leaked data to a customer", summary.leaked, 0),
        *_of_requests(summary),
    ]
    latencies = [
        f"Latency from commit to the other customers: {_latency(summary.latency_ms)}.",
        f"Latency during the outage: {_latency(summary.latency_ms_in_outage)}.",
    ]
    if summary.passed:
        verdict = (
            f"All guarantees held: {OUTAGE_CUSTOMER} received every job after its outage, and nobody else had to wait."
        )
    else:
        verdict = f"The run is inconclusive because the outage at {OUTAGE_CUSTOMER} delayed no jobs."
    return _text(figures, latencies, verdict)


def _of_requests(summary: Summary | TenantsSummary) -> list[_Figure]:
    return [
        _Figure("duplicate deliveries", summary.duplicates),
        _Figure("requests out of order", summary.inversions, 0),
        _Figure("requests with an invalid signature", summary.unverified, 0),
    ]


def _latency(latency: Latency) -> str:
    if latency.p50 is None or latency.p99 is None:
        return "no job arrived"
    return f"median {latency.p50:,.1f} ms, p99 {latency.p99:,.1f} ms"


def _text(figures: list[_Figure], latencies: list[str], verdict: str) -> str:
    """Returns the figures as a table, the latencies, and `verdict`, which is replaced if a figure is wrong."""
    width = max(len(each.label) for each in figures)
    rows = [f"{each.label:<{width}}  {each.number:>7,}{'  WRONG' if each.is_wrong else ''}" for each in figures]
    broken = any(each.is_wrong for each in figures)
    return "\n".join([*rows, "", *latencies, _BROKEN if broken else verdict])
