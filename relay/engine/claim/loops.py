"""Sends the claims that the policy asks for."""

from collections.abc import Callable, Sequence

from relay.engine.claim.plan import LongClaim, ShortClaim
from relay.engine.claim.policy import ClaimPolicy
from relay.engine.claim.search import with_newest, without_newest
from relay.engine.claim.store import Store
from relay.model.delivery import Job


class Claimer:
    """The loop "claim". `on_claimed` gets the jobs of each claim, and when the claim was sent (monotonic)."""

    def __init__(
        self, store: Store, policy: ClaimPolicy, *, on_claimed: Callable[[Sequence[Job], float], None]
    ) -> None:
        self._store = store
        self._policy = policy
        self._on_claimed = on_claimed

    async def step(self) -> float:
        """Sends the claims that are due; returns the seconds until the next one."""
        for claim in self._policy.due_claims():
            await self._send(claim)
        return self._policy.next_claim_in_s()

    async def _send(self, claim: ShortClaim | LongClaim) -> None:
        """Runs one claim.

        The dispatcher gets the jobs before the policy ends their turn, since that gives back the slots kept for them.
        """
        if isinstance(claim, ShortClaim):
            jobs, more = await self._store.claim_few(claim.turn.name, width=claim.width)
            self._on_claimed(jobs, claim.began_s)
            self._policy.on_short_claim(claim, jobs, more=more)
            return
        wanted = {turn.name: turn.capacity for turn in claim.turns if turn.capacity.newest_s}
        newest = await self._store.last_due(wanted) if wanted else []
        ranges = with_newest(claim.ranges, newest)
        if claim.totals:
            claimed = await self._store.claim_within(claim.totals, ranges, payload_bytes=claim.payload_bytes)
        else:
            claimed = await self._store.claim(ranges, payload_bytes=claim.payload_bytes)
        self._on_claimed(claimed.jobs, claim.began_s)
        self._policy.on_long_claim(claim, without_newest(claimed, newest))
