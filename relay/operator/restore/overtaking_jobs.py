"""Finds the jobs that producers inserted while the ids were behind. `relay advance-ids` cannot put them in order."""

from dataclasses import dataclass

from relay.database.connection.pool import Database
from relay.text.counts import pluralize
from relay.text.messages import Advice


@dataclass(frozen=True, slots=True)
class OvertakingJobs:
    """How many undelivered `jobs` have lower ids than older jobs, and the first of their `ids`."""

    jobs: int
    ids: list[int]

    @property
    def message(self) -> Advice:
        """What would happen to them, and the remedy."""
        rest = "; then run `relay check` to list the remaining jobs" if self.jobs > len(self.ids) else ""
        return Advice(
            f"producers inserted {pluralize(self.jobs, 'job')} while the id sequence was behind; such jobs overtake "
            "older jobs of the same entity, or are dropped by receivers that compare Relay-Sequence",
            "keep replicas and producers stopped; once the ids are advanced, run "
            f"`relay job cancel ID` for {', '.join(map(str, self.ids))}, and insert these events again in that "
            f"order{rest}",
        )


async def find_overtaking_jobs(database: Database) -> OvertakingJobs | None:
    """Returns these jobs, before and after `relay advance-ids`; None if there is none."""
    [row] = await database.fetch("overtaking_jobs", {})
    return row.into(OvertakingJobs) if row.jobs else None
