"""Counts the later jobs that a replay would add to its selection, and the selected jobs that it would skip."""

from collections import defaultdict
from collections.abc import Iterable
from datetime import datetime

from relay.database.connection.pool import Database
from relay.engine.resend import store as resends
from relay.rules.matching.topics import matching_patterns

# The number of entities whose later jobs one statement reads.
_BATCH_SIZE = 200


class EntityTotals:
    """Adds up the plans of the selected jobs that have an entity key. An entity's jobs can span several batches."""

    def __init__(self, database: Database) -> None:
        self._database = database
        # For each entity, the position of the first job that is sent, and the number of jobs that are sent.
        self._sent: dict[str, tuple[int, int]] = {}
        self._topics: set[str] = set()
        self._last_finished_at: datetime | None = None
        self.skipped = 0

    @property
    def jobs(self) -> int:
        """The number of jobs that would be sent, including later jobs."""
        return sum(jobs for _, jobs in self._sent.values())

    async def add(self, selected: Iterable[tuple[str, int, int]]) -> None:
        """Adds (entity key, job id, position) tuples."""
        uncounted = defaultdict[str, list[int]](list)
        for key, job_id, position in selected:
            if key not in self._sent or position < self._sent[key][0]:
                uncounted[key].append(job_id)
        entities = list(uncounted.values())
        for start in range(0, len(entities), _BATCH_SIZE):
            ids = [job_id for entity in entities[start : start + _BATCH_SIZE] for job_id in entity]
            for plan in await resends.plan(self._database, ids):
                self.skipped += plan.skipped
                if plan.entity_key and plan.first_sent_position and plan.last_finished_at:
                    self._sent[plan.entity_key] = (plan.first_sent_position, plan.jobs)
                    self._topics.update(plan.topics)
                    self._last_finished_at = max(self._last_finished_at or plan.last_finished_at, plan.last_finished_at)

    def exceed(self, topic: str | None, until: datetime | None) -> bool:
        """Whether a job that would be sent does not match the topic pattern, or was delivered after `until`."""
        if until and self._last_finished_at and self._last_finished_at > until:
            return True
        return topic not in {None, "*"} and any(topic not in matching_patterns(each) for each in self._topics)
