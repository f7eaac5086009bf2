"""Reads how far each backfill has come. Many operations are refused until a destination's backfill has ended."""

from dataclasses import dataclass
from datetime import datetime
from typing import Literal

from relay.database.connection.pool import Database


@dataclass(frozen=True, slots=True)
class Backfill:
    """A backfill of `destination` with the jobs of `source`, and which of its steps are done.

    Only a merge has a `phase`, and `late` copies; see `relay.operator.replay.backfill_merge`. `pause_why` is the
    reason of the pause that the destination has after the backfill. `lacking` counts the selected jobs that were not
    copied, since a rule had discarded them at the source.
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
        """What to do if its command was interrupted."""
        command = f"relay backfill {self.destination}"
        if self.aborted:
            return f"run `{command} --abort` again"
        return (
            f"if the command was interrupted, run `{command} --from {self.source}` again, or undo it with "
            f"`{command} --abort`"
        )


async def list_backfills(database: Database) -> list[Backfill]:
    """Returns every backfill, also ended ones."""
    [rows] = await database.transact(("backfills", {}))
    return [row.into(Backfill) for row in rows]


async def backfilling_destinations(database: Database) -> set[str]:
    """Returns the destinations whose backfill has not ended."""
    return {each.destination for each in await list_backfills(database) if not each.ended}
