"""Finds jobs that were inserted while the id sequence was behind, and would therefore overtake older jobs.

`relay advance-ids` cannot fix the order of these jobs.
"""

from dataclasses import dataclass

from relay.database.connection.pool import Database
from relay.text.counts import pluralize
from relay.text.messages import Advice


@dataclass(frozen=True, slots=True)
class OvertakingJobs:
    """Undelivered jobs that have lower ids than older jobs. `jobs` is their count, and `ids` lists the first 20."""

    jobs: int
    ids: list[int]

    @property
    def message(self) -> Advice:
        """A message that describes the ordering problem and its remedy."""
        rest = "; then run `relay check` to list the remaining jobs" if self.jobs > len(self.ids) else ""
        return Advice(
            f"producers inserted {pluralize(self.jobs, 'job')} while the id sequence was behind; such jobs overtake "
            "older jobs of the same entity, or are dropped by receivers that compare Relay-Sequence",
            "keep replicas and producers stopped; once the ids are advanced, run "
            f"`relay job cancel ID` for {', '.join(map(str, self.ids))}, and insert these events again in that "
            f"order{rest}",
        )


async def find_overtaking_jobs(database: Database) -> OvertakingJobs | None:
    """Returns the overtaking jobs, or None if there are none. Works both before and after `relay advance-ids`."""
    [row] = await database.fetch("overtaking_jobs", {})
    return row.into(OvertakingJobs) if row.jobs else None
