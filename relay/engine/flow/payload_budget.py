"""Divides a replica's payload memory among its destinations. No I/O.

Requests are never aborted to free memory, so a hung receiver keeps its payloads until the deadline. Part of the memory
is therefore reserved for receivers that respond promptly. A claim, or a settle that chains jobs, may fetch the largest
of these amounts for a destination:

- **A share of the budget.** Half of the free budget is divided equally, because libpq and Python each hold a copy of
  the result while it is read. A destination that already holds payloads gets less. Destinations that are not prompt
  leave a quarter of the budget free.
- **1 MiB in total,** even if the budget is exhausted, so that any one payload fits.
- **256 KiB in total,** so that small jobs continue when there is no room for large ones.

All three amounts also have to fit within the *ceiling*, the memory that the replica can afford for payloads. A
destination's *tier* determines how much of the ceiling may be in use:

| Tier    | Destinations                                                   | Any job | Small jobs |
|---------|----------------------------------------------------------------|---------|------------|
| prompt  | "answering" in `fair_slots`, and idle or succeeded in last 1 s | All     | All        |
| unknown | Untried, or "answering" with no recent response                | 6/8     | 7/8        |
| slow    | Slow, faltering or failing                                     | 5/8     | 6/8        |

A destination whose next job does not fit joins its tier's wait queue, and is *granted* the job's size when there is
room. In addition, the destination that has waited longest may *overdraw* by one payload, so no job starves.
"""

import math
from collections.abc import Callable, Sequence
from enum import IntEnum
from typing import NamedTuple

from relay.engine.flow.fair_slots import RECENT_S, SlotAllocation
from relay.model.claim import MAX_PAYLOAD_BYTES

_SMALL_BYTES, _OVERTAKING_BYTES = 256 << 10, 64 << 10
# A destination may always hold this much. The connection budget limits the number of such destinations.
MIN_BYTES = 16 << 10
# Free memory is split among at most this many concurrent claims, so that claims stuck on unresponsive databases cannot
# shrink the other claims to nothing.
_MAX_PARTS = 16
# An unused grant expires, because its destination may have been paused. The overdraft keeps no memory from other
# destinations, so it lasts long enough for a failing destination to get a connection slot.
_GRANT_TTL_S, _OVERDRAFT_TTL_S = 2.0, 30.0


class Tier(IntEnum):
    """A destination's priority for memory. The value is how many eighths of the ceiling the tier may fill."""

    PROMPT = 8
    UNKNOWN = 6
    SLOW = 5


class PayloadAccount:
    """One destination's waiting and in-flight payloads. Only `PayloadBudget` changes it."""

    __slots__ = ("allocation", "in_use", "is_prompt")

    def __init__(self, allocation: SlotAllocation) -> None:
        self.allocation = allocation
        self.in_use = 0
        #: Whether the destination was in the prompt tier when its limit was last computed.
        self.is_prompt = False


class _Waiter(NamedTuple):
    needed_bytes: int
    since_s: float
    wake: Callable[[str], None]


class _Grant(NamedTuple):
    size: int
    until_s: float


class PayloadBudget:
    """Limits payloads to a budget of `size` bytes, with exceptions up to `ceiling`. `now_s` is monotonic time.

    A claim reserves no bytes before it returns, so an unresponsive database uses none of the budget. Concurrent claims
    on several databases can therefore fetch too much; see `can_accept`.
    """

    def __init__(self, size: int, ceiling: float = math.inf) -> None:
        self.size = size
        self.ceiling = ceiling
        self.in_use = 0
        #: The number of claims in progress, on all databases.
        self.running_claims = 0
        #: Whether any destination waits, has a grant or has overdrawn. If so, call `admit` after freeing payloads.
        self.is_contended = False
        self._prompt_in_use = 0
        self._wait_queues: dict[Tier, dict[PayloadAccount, _Waiter]] = {tier: {} for tier in Tier}
        self._grants: dict[PayloadAccount, _Grant] = {}
        # The total size of the grants, as of the last call to `admit`.
        self._granted = 0
        self._overdrawn: PayloadAccount | None = None

    def resize(self, size: int, ceiling: int) -> None:
        """Applies new limits to later claims. Payloads that are already in memory are kept."""
        self.size, self.ceiling = size, ceiling

    def count(self, account: PayloadAccount, change: int) -> None:
        """Records that a destination has fetched (positive) or freed (negative) payload bytes."""
        account.in_use += change
        self.in_use += change
        if account.is_prompt:
            self._prompt_in_use += change

    def can_accept(self, account: PayloadAccount, size: int) -> bool:
        """Whether to keep a fetched job. It is false only if concurrent statements have used up the budget."""
        return (
            self.in_use <= self.size
            or account.in_use + size <= MAX_PAYLOAD_BYTES + MIN_BYTES
            or (account.is_prompt and self._prompt_in_use <= self.size // 4)
        )

    def claim_limits(self, accounts: Sequence[PayloadAccount], now_s: float) -> list[int]:
        """Returns how many bytes one claim may fetch for each of these destinations."""
        if self.is_contended:
            self.admit(now_s)
        limits = self._limits(accounts, now_s, parts=min(max(1, self.running_claims), _MAX_PARTS))
        if not self._grants:
            return limits
        return [
            max(limit, self._grants[account].size) if account in self._grants else limit
            for account, limit in zip(accounts, limits, strict=True)
        ]

    def chain_limits(self, accounts: Sequence[PayloadAccount], now_s: float) -> list[int]:
        """Like `claim_limits`, but for a settle that starts the next jobs of its lanes. A claim may be running too."""
        return self._limits(accounts, now_s, parts=2)

    def _limits(self, accounts: Sequence[PayloadAccount], now_s: float, *, parts: int) -> list[int]:
        limits, planned = [], 0
        for account in accounts:
            tier, held = self._update_tier(account, now_s), account.in_use
            # Destinations that wait for memory go first.
            room = 0 if self._wait_queues[tier] else self._room(tier) / parts
            limit = min(self._free_budget(account, parts), room) / (2 * len(accounts))
            if account is self._overdrawn:
                limit, total = 0, MIN_BYTES
            elif 2 * (planned + MAX_PAYLOAD_BYTES) <= room:
                total = MAX_PAYLOAD_BYTES + min(held, MIN_BYTES)
            else:
                small_room = self._room(min(tier + 1, Tier.PROMPT)) / parts - 2 * planned
                # The prompt tier has no separate room for small jobs, so they could keep its wait queue from moving.
                is_overtaking = tier is Tier.PROMPT and bool(self._wait_queues[tier])
                total = max(MIN_BYTES, int(min(_OVERTAKING_BYTES if is_overtaking else _SMALL_BYTES, small_room / 4)))
            limits.append(int(max(0, limit, total - held)))
            planned += limits[-1]
        return limits

    def _free_budget(self, account: PayloadAccount, parts: int) -> int:
        """Returns the part of the budget that a destination's share is computed from."""
        others, unreserved = self.in_use - self._prompt_in_use, self.size - self.size // 4
        if account.is_prompt:
            return (self.size - self._prompt_in_use - min(others, unreserved)) // parts - account.in_use
        return min((self.size - self.in_use) // parts - account.in_use, (unreserved - others) // parts)

    def _room(self, eighths: int) -> float:
        """Returns the bytes that are free within this many eighths of the ceiling."""
        return self.ceiling * eighths / 8 - self.in_use - 2 * self._granted

    def _update_tier(self, account: PayloadAccount, now_s: float) -> Tier:
        allocation = account.allocation
        is_prompt = allocation.health_class == "answering" and (
            not account.in_use or now_s - allocation.last_healthy_s <= RECENT_S
        )
        self._prompt_in_use += (is_prompt - account.is_prompt) * account.in_use
        account.is_prompt = is_prompt
        if is_prompt:
            return Tier.PROMPT
        return Tier.SLOW if allocation.is_slow or allocation.is_failing else Tier.UNKNOWN

    def end_claim(self, account: PayloadAccount, needed_bytes: int, wake: Callable[[str], None], now_s: float) -> None:
        """Ends a destination's grant. `needed_bytes` is the size of the next job if that job did not fit, or else 0.

        `wake` is called with the destination's name when that job has a grant. A destination that holds payloads does
        not wait here, because it claims again when one of its requests finishes.
        """
        self._grants.pop(account, None)
        is_waiting = any(account in wait_queue for wait_queue in self._wait_queues.values())
        if 0 < needed_bytes <= MAX_PAYLOAD_BYTES and account.in_use <= MIN_BYTES and not is_waiting:
            self._wait_queues[self._update_tier(account, now_s)][account] = _Waiter(needed_bytes, now_s, wake)
        self.admit(now_s)

    def forget(self, account: PayloadAccount) -> None:
        """Removes a destination that is no longer served from the wait queues. Its payloads still count."""
        self._grants.pop(account, None)
        for wait_queue in self._wait_queues.values():
            wait_queue.pop(account, None)

    def admit(self, now_s: float) -> None:
        """Grants memory to as many waiting destinations as possible, and wakes them."""
        self._grants = {account: grant for account, grant in self._grants.items() if now_s < grant.until_s}
        self._granted = sum(grant.size for account, grant in self._grants.items() if account is not self._overdrawn)
        admitted = []
        for tier, wait_queue in self._wait_queues.items():
            while wait_queue:
                # The most recent unknown destination goes first, or a new job would wait for all receivers that hang.
                account = next(reversed(wait_queue) if tier is Tier.UNKNOWN else iter(wait_queue))
                if 2 * wait_queue[account].needed_bytes > self._room(tier):
                    break
                admitted.append((account, waiter := wait_queue.pop(account)))
                self._grants[account] = _Grant(waiter.needed_bytes, now_s + _GRANT_TTL_S)
                self._granted += waiter.needed_bytes
        if self._overdrawn and self._overdrawn not in self._grants and self._overdrawn.in_use <= MIN_BYTES:
            self._overdrawn = None
        if self._overdrawn is None and (wait_queues := [each for each in self._wait_queues.values() if each]):
            wait_queue = min(wait_queues, key=lambda each: next(iter(each.values())).since_s)
            self._overdrawn = account = next(iter(wait_queue))
            admitted.append((account, wait_queue.pop(account)))
            self._grants[account] = _Grant(MAX_PAYLOAD_BYTES, now_s + _OVERDRAFT_TTL_S)
        self.is_contended = bool(self._overdrawn or self._grants)
        for account, waiter in admitted:
            waiter.wake(account.allocation.name)
