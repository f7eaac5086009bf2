"""The loops that send the claims and the polls which `policy.ClaimPolicy` asks for, and tell it their results."""

import math
import time
from collections.abc import Callable, Collection, Sequence

from relay.database.connection.pool import Database
from relay.engine.claim.policy import BatchClaim, ClaimPolicy, FastClaim
from relay.engine.claim.search import drop_newest_ranges, prepend_newest_ranges
from relay.engine.claim.store import ClaimStore
from relay.engine.vacuum import watermarks
from relay.engine.vacuum.positions import MIN_DEAD_TUPLES, FullScanSchedule, advance_watermark, resume_position
from relay.model.claim import PollResult
from relay.model.delivery import Job
from relay.model.watermarks import FirstPending, Watermark


class Claimer:
    """The loop "claim". `on_claimed` gets the jobs of each claim, and when the claim was sent (monotonic)."""

    def __init__(
        self, store: ClaimStore, policy: ClaimPolicy, *, on_claimed: Callable[[Sequence[Job], float], None]
    ) -> None:
        self._store = store
        self._policy = policy
        self._on_claimed = on_claimed

    async def step(self) -> float:
        """Sends the claims that are due; returns the seconds until the next one."""
        for claim in self._policy.due_claims():
            await self._send(claim)
        return self._policy.next_claim_in_s()

    async def _send(self, claim: FastClaim | BatchClaim) -> None:
        """Runs one claim.

        The dispatcher must get the jobs before the policy gets the result, because the policy then gives back the slots
        that were reserved for these jobs.
        """
        if isinstance(claim, FastClaim):
            jobs, more = await self._store.claim_fast(claim.candidate.name, batch_size=claim.batch_size)
            self._on_claimed(jobs, claim.began_s)
            self._policy.on_fast_claim(claim, jobs, has_more=more)
            return
        wanted = {turn.name: turn.capacity for turn in claim.candidates if turn.capacity.newest_within_s}
        newest = await self._store.newest_due_jobs(wanted) if wanted else []
        ranges = prepend_newest_ranges(claim.ranges, newest)
        if claim.fleet_limits:
            claimed = await self._store.claim_within_limits(
                claim.fleet_limits, ranges, payload_bytes=claim.payload_bytes
            )
        else:
            claimed = await self._store.claim(ranges, payload_bytes=claim.payload_bytes)
        self._on_claimed(claimed.jobs, claim.began_s)
        self._policy.on_batch_claim(claim, drop_newest_ranges(claimed, newest))


# A poll from marks makes eight index steps for each destination. They cost as much as passing this many dead rows.
_DEAD_ROWS_OF_EACH = 200
# A transaction's now() is fixed shortly before other sessions can see that it is open.
_MARGIN_S = 0.25


class WatermarkPoll:
    """The poll while vacuum is held back. It skips dead rows by starting from a mark; see `relay.engine.vacuum`.

    It remembers the first pending row of each range of the `served` destinations, and where new rows can appear.
    """

    def __init__(self, database: Database, served: Collection[str]) -> None:
        self._database = database
        self._served = served
        self._full_passes = FullScanSchedule()
        self._mark: Watermark | None = None
        self._polled: frozenset[str] = frozenset()
        self._found: Sequence[FirstPending] = ()

    def is_worthwhile(self, dead_rows: float) -> bool:
        """Whether a poll from marks costs less than an ordinary poll, which reads past this many dead rows."""
        return dead_rows >= max(MIN_DEAD_TUPLES, _DEAD_ROWS_OF_EACH * len(self._served))

    async def first_due(self) -> PollResult:
        """Polls, with the same result as `ClaimStore.first_due`."""
        served, began_s = frozenset(self._served), time.monotonic()
        async with self._database.transaction() as transaction:
            sessions = await watermarks.read_sessions(transaction)
            since_s = resume_position(self._mark, sessions)
            if since_s is None or not served <= self._polled or self._full_passes.is_due(began_s):
                try:
                    found = await watermarks.first_pending(transaction, sorted(served), None, ())
                finally:
                    self._full_passes.record(time.monotonic(), took_s=time.monotonic() - began_s)
            else:
                earlier = [each.row for each in self._found if each.row.destination in served]
                found = await watermarks.first_pending(transaction, sorted(served), since_s - _MARGIN_S, earlier)
        self._mark, self._polled, self._found = advance_watermark(self._mark, sessions, sessions.at_s), served, found
        sending = [each for each in found if not each.paused]
        next_due_s = min((each.due_in_s for each in sending if each.due_in_s > 0), default=math.inf)
        retrying = {each.row.destination for each in sending if each.row.retries}
        return PollResult([each.row for each in sending if each.due_in_s <= 0], next_due_s, retrying)


class Poller:
    """The poller (the loop "scout"): it polls the due index when the policy allows, and reports what it found.

    `unremovable_rows` returns how many dead rows vacuum is kept from removing. If they are many, the poller uses
    `marked_poll`. `on_retrying` gets the destinations in which a poll has found retries.
    """

    def __init__(
        self,
        store: ClaimStore,
        policy: ClaimPolicy,
        *,
        watermark_poll: WatermarkPoll,
        unremovable_rows: Callable[[], float | None],
        on_retries_found: Callable[[set[str]], None] = lambda _names: None,
    ) -> None:
        self._on_retrying = on_retries_found
        self._store = store
        self._policy = policy
        self._marked_poll = watermark_poll
        self._unremovable_rows = unremovable_rows

    async def step(self) -> float:
        """Polls once, unless it was woken too soon after the last poll; returns the seconds until the next one."""
        if wait_s := self._policy.poll_allowed_in_s():
            return wait_s
        began_s, marked = time.monotonic(), self._marked_poll.is_worthwhile(self._unremovable_rows() or 0.0)
        if marked:
            first_due, next_due_s, retrying = await self._marked_poll.first_due()
        else:
            first_due, next_due_s, retrying = await self._store.first_due(self._policy.known_backlogs())
        took_s = time.monotonic() - began_s
        self._on_retrying(retrying)
        return self._policy.on_polled(first_due, next_due_s=next_due_s, took_s=took_s, used_watermark=marked)


# At up to 20,000 jobs a second, `RecentPoller` sees every job that is not committed late. `Poller` finds the others.
_EVERY_S, _JOBS = 0.025, 500
_UNCROWDED_S = 0.5


class RecentPoller:
    """The poll for recent jobs (the loop "glance"). It reads the newest rows of the table.

    The query of `Poller` takes an index step for each destination with a backlog, so with thousands of them it runs
    only about once a second. This poll fills the gap while many destinations fail (`crowded`) and jobs may arrive
    without a NOTIFY.
    """

    def __init__(self, store: ClaimStore, policy: ClaimPolicy, *, is_mass_failure: Callable[[], bool]) -> None:
        self._store = store
        self._policy = policy
        self._is_mass_failure = is_mass_failure

    async def step(self) -> float:
        """Reads the newest jobs if that is needed; returns the seconds until the next step."""
        if not self._is_mass_failure():
            return _UNCROWDED_S
        if not self._policy.notifies_all_jobs:
            self._policy.on_recent_polled(await self._store.poll_recent(limit=_JOBS))
        return _EVERY_S
