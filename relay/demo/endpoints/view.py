"""Formats the progress display of the tenants demo."""

from rich.table import Table

from relay.demo.endpoints.report import CUSTOMERS, OUTAGE_CUSTOMER, Counters


def headline(counters: Counters) -> str:
    """Returns one line with the totals, and the backlogs of the failing customer and of the other customers."""
    backlog = counters.backlog()
    return (
        f"committed {len(counters.events)}  delivered {counters.delivered.total()}"
        f"  waiting for {OUTAGE_CUSTOMER} {backlog[OUTAGE_CUSTOMER]}"
        f"  for the others {backlog.total() - backlog[OUTAGE_CUSTOMER]}"
        f"  misdirected {counters.leaked}  out of order {counters.inversions}"
    )


def table(counters: Counters) -> Table:
    """Returns a table with one row per customer."""
    result, backlog = Table("customer", "receiver", "delivered", "rejected", "waiting"), counters.backlog()
    for name in CUSTOMERS:
        state = "[red]down" if counters.outage and name == OUTAGE_CUSTOMER else "[green]up"
        result.add_row(name, state, f"{counters.delivered[name]}", f"{counters.rejected[name]}", f"{backlog[name]}")
    return result
