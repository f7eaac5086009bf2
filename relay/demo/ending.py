"""The last lines of a demo: its figures and its verdict, in words for somebody who has read no page yet."""

from dataclasses import dataclass

from relay.demo.endpoints.report import UNLUCKY
from relay.demo.endpoints.report import Summary as TenantsSummary
from relay.demo.report import Latency, Summary

_BROKEN = "The relay broke its promise: see the lines that end in WRONG."


@dataclass(frozen=True, slots=True)
class _Figure:
    """A number, what it counts, and the value that the promise demands, if it demands one."""

    label: str
    number: int
    expected: int | None = None

    @property
    def is_wrong(self) -> bool:
        return self.expected not in {None, self.number}


def ending(summary: Summary | TenantsSummary) -> str:
    """Returns the text with which the demo ends."""
    return _of_tenants(summary) if isinstance(summary, TenantsSummary) else _of_shop(summary)


def _of_shop(summary: Summary) -> str:
    figures = [
        _Figure("jobs that the shop committed", summary.committed),
        _Figure("  delivered", summary.delivered),
        _Figure(f"  given up (the receiver always refuses {summary.poisoned})", summary.dead, summary.poisoned),
        _Figure("  held back behind a job that was given up", summary.waiting_behind_dead),
        _Figure("  still waiting when the time was up", summary.unfinished, 0),
        _Figure("  lost", summary.lost, 0),
        _Figure("transactions that the shop rolled back", summary.rolled_back),
        _Figure("  jobs that were sent all the same", summary.phantoms, 0),
        _Figure("requests repeated after a failure", summary.retries),
        *_of_requests(summary),
    ]
    if summary.kept:
        verdict = "The relay kept its promise: a replica was killed, and no job was lost or sent out of order."
    else:
        verdict = "The run proves nothing, because the shop committed no job."
    return _text(figures, [f"From commit to receiver, {_latency(summary.latency_ms)}."], verdict)


def _of_tenants(summary: TenantsSummary) -> str:
    figures = [
        _Figure(f"jobs that the shop committed for {summary.customers} customers", summary.committed),
        _Figure("  delivered", summary.delivered),
        _Figure("  not delivered when the time was up", summary.lost, 0),
        _Figure(f"  waited for {UNLUCKY} until its outage ended", summary.caught_up),
        _Figure("  waited for other customers until then", summary.held_up, 0),
        _Figure(f"requests that {UNLUCKY} refused in its outage", summary.refused),
        _Figure("requests with data that was not for that customer", summary.leaked, 0),
        *_of_requests(summary),
    ]
    latencies = [
        f"From commit to the other customers, {_latency(summary.latency_ms)}.",
        f"During the outage, {_latency(summary.latency_ms_in_outage)}.",
    ]
    if summary.kept:
        verdict = f"The relay kept its promise: {UNLUCKY} got every job after its outage, and nobody else had to wait."
    else:
        verdict = f"The run proves nothing, because no job had to wait for the outage of {UNLUCKY}."
    return _text(figures, latencies, verdict)


def _of_requests(summary: Summary | TenantsSummary) -> list[_Figure]:
    return [
        _Figure("requests for a job that had already arrived", summary.duplicates),
        _Figure("requests out of order", summary.inversions, 0),
        _Figure("requests with a wrong signature", summary.unverified, 0),
    ]


def _latency(latency: Latency) -> str:
    if latency.p50 is None or latency.p99 is None:
        return "no job arrived"
    return f"half of the jobs took at most {latency.p50:,.1f} ms, and 99% at most {latency.p99:,.1f} ms"


def _text(figures: list[_Figure], latencies: list[str], verdict: str) -> str:
    """Returns the figures as a table, the latencies, and `verdict`, which is replaced if a figure is wrong."""
    width = max(len(each.label) for each in figures)
    rows = [f"{each.label:<{width}}  {each.number:>7,}{'  WRONG' if each.is_wrong else ''}" for each in figures]
    broken = any(each.is_wrong for each in figures)
    return "\n".join([*rows, "", *latencies, _BROKEN if broken else verdict])
