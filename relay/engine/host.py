"""The interface through which the engine calls the code that runs it."""

from collections.abc import Mapping
from typing import Protocol

from relay.model.watermarks import UnfinishedListing


class Host(Protocol):
    """Gives the engine access to higher layers, which it cannot import. `relay.runtime.outbox.Outbox` implements it."""

    def is_listening(self) -> bool:
        """Whether this replica currently receives NOTIFYs."""

    def unremovable_rows(self) -> float | None:
        """Returns the number of dead tuples that vacuum cannot remove, or None if it has not been measured yet."""

    async def list_unfinished(self, older_than_s: float) -> UnfinishedListing | None:
        """Lists unfinished jobs without reading dead index entries.

        Returns None if vacuum is not blocked or no listing is available, for example because there are too many jobs.
        Jobs committed in the last `older_than_s` seconds may be missing.
        """

    def rules_out_stranded(self) -> bool:
        """Whether the latest count of all unfinished jobs found no entity whose jobs are blocked with none running."""

    def heartbeat_state(self) -> Mapping[str, object]:
        """Returns additional entries for `outbox.replica.state`, under keys that cannot be destination names."""

    def on_rejoined(self) -> None:
        """Called when a heartbeat finds that this replica's row has expired or was deleted."""

    def on_read_only(self) -> None:
        """Called whenever a heartbeat finds that the database is read-only by default."""
