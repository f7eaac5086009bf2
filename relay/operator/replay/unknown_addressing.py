"""Jobs that predate the column `routed`. A backfill could leak them by copying them, or lose them by skipping them."""

from dataclasses import dataclass
from datetime import UTC, datetime, timedelta

from relay.text.counts import pluralize
from relay.text.times import EARLIEST


@dataclass(slots=True)
class UnknownAddressing:
    """Counts the selected jobs that a producer may have addressed to `source`. `until` is the latest insertion time."""

    source: str
    jobs: int = 0
    until: datetime = EARLIEST

    def add(self, jobs: int, until: datetime | None) -> None:
        """Adds the result of one batch."""
        self.jobs += jobs
        self.until = max(self.until, until or EARLIEST)

    def describe(self) -> str:
        """Returns the reason for rejecting the backfill, and the operator's two choices."""
        since = (self.until + timedelta(microseconds=1)).astimezone(UTC)
        return (
            f"{pluralize(self.jobs, 'past job')} from before the upgrade to 1.21 may have been addressed only to "
            f"{self.source}. Pass --since {since:%Y-%m-%dT%H:%M:%S.%fZ} to skip such jobs, or --force to copy them."
        )
