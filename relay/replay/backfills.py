"""Reads the progress of backfills. Many operations are rejected while a destination's backfill is unfinished."""

from dataclasses import dataclass
from datetime import datetime
from typing import Literal

from relay.database.connection.pool import Database


@dataclass(frozen=True, slots=True)
class Backfill:
    """The progress of a backfill, which copies the jobs of `source` to `destination`.

    `cut` is true once the cutoff id is set. `lacking` counts the selected jobs that were not copied because a discard
    rule had discarded them at the source, or routing had placed them behind a newer job. `pause_why` is the reason for
    which the destination stays paused after the backfill.

    `phase` and `late` (the number of out-of-order copies) apply only to a merge, which is a backfill of an already
    registered destination; see `relay.operator.replay.backfill_merge`.
    """

    destination: str
    source: str
    registered: bool
    cut: bool
    copied: int
    ended: bool
    aborted: bool
    phase: Literal["check", "copy", "move", "undo"] | None
    late: int
    since: datetime | None
    pause_why: str | None
    lacking: int
    topic: str | None

    @property
    def remedy(self) -> str:
        """Advice on how to continue if `relay backfill` was interrupted."""
        command = f"relay backfill {self.destination}"
        if self.aborted:
            return f"run `{command} --abort` again"
        return (
            f"if the command was interrupted, run `{command} --from {self.source}` again, or undo it with "
            f"`{command} --abort`"
        )


async def list_backfills(database: Database) -> list[Backfill]:
    """Returns all backfills, including finished ones."""
    [rows] = await database.transact(("backfills", {}))
    return [row.into(Backfill) for row in rows]


async def backfilling_destinations(database: Database) -> set[str]:
    """Returns the destinations whose backfill has not ended."""
    return {backfill.destination for backfill in await list_backfills(database) if not backfill.ended}
