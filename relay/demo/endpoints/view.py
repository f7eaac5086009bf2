"""What the demo with tenants shows of its progress."""

from rich.table import Table

from relay.demo.endpoints.report import CUSTOMERS, OUTAGE_CUSTOMER, Counters


def headline(tally: Counters) -> str:
    """Returns the totals, and who waits."""
    backlog = tally.backlog()
    return (
        f"committed {len(tally.events)}  delivered {tally.delivered.total()}  waiting for {OUTAGE_CUSTOMER} {backlog[OUTAGE_CUSTOMER]}"
        f"  for the others {backlog.total() - backlog[OUTAGE_CUSTOMER]}"
        f"  misdirected {tally.leaked}  out of order {tally.inversions}"
    )


def table(tally: Counters) -> Table:
    """Returns a row for each customer."""
    drawn, backlog = Table("customer", "receiver", "delivered", "rejected", "waiting"), tally.backlog()
    for name in CUSTOMERS:
        state = "[red]down" if tally.outage and name == OUTAGE_CUSTOMER else "[green]up"
        drawn.add_row(name, state, f"{tally.delivered[name]}", f"{tally.rejected[name]}", f"{backlog[name]}")
    return drawn
