"""The display label for each job status. JSON output, filters and command-line flags use the stored status instead."""

from typing import NamedTuple


class Label(NamedTuple):
    """A badge's text and tone: `good`, `info`, `warn`, `bad`, or empty for neutral."""

    text: str
    tone: str


RETRYING = Label("Retrying", "warn")
_BY_STATUS = {
    "pending": Label("Pending", "info"),
    "running": Label("Running", "info"),
    "blocked": Label("Blocked", ""),
    "unrouted": Label("Unrouted", "warn"),
    "done": Label("Done", "good"),
    "dead": Label("Dead", "bad"),
    "discarded": Label("Discarded", ""),
}


def state_label(status: str, attempts: int = 0) -> Label:
    """Returns a job's label. It uses only columns that every job listing and page reads, so they all agree."""
    return RETRYING if status == "pending" and attempts else _BY_STATUS[status]
