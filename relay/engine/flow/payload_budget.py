"""Divides a replica's payload memory among its destinations. No I/O.

Requests are never aborted to free memory, so a hung receiver keeps its payloads until the deadline. A claim, or a
settle that chains jobs, may therefore fetch only the largest of these amounts for a destination:

- **A share of the budget.** Half of the free budget is divided equally, because libpq and Python each hold a copy of
  the result while it is read. A destination that already holds payloads gets less. A quarter of the budget is reserved
  for *prompt* destinations; see `Tier`.
- **1 MiB in total,** even if the budget is exhausted, so that any one payload fits.
- **16 to 64 KiB in total,** so that small jobs always continue.

The first two amounts also have to fit within the *ceiling*, the memory that the replica can afford for payloads. Prompt
destinations may use all of it, and the others share half of it.

A destination whose next job does not fit waits until it is *granted* that job's size. Grants may fill up to three
quarters of the ceiling, unless the destination is known to be slow or failing. Each tier has its own wait queue, and
may use an eighth of the ceiling even if the shared part is full. Hung receivers in one tier therefore do not block the
other tiers. In addition, the destination that has waited longest may *overdraw* by one job, so no job starves.
"""

import math
from collections.abc import Callable, Sequence
from typing import Literal, NamedTuple, get_args

from relay.engine.flow.fair_slots import RECENT_S, SlotAllocation
from relay.model.claim import MAX_PAYLOAD_BYTES

#: The tiers, in the order in which they get free memory:
#:
#: - prompt: Responds within 1 s, and has done so since payloads began to accumulate. An earlier success does not count,
#:   because many receivers can begin to hang at the same time.
#: - small: Like idle or untried, but its job has at most 256 KiB.
#: - idle: Its last attempt succeeded, but it is neither prompt nor slow.
#: - untried: Has had no attempt yet.
#: - slow: Is being sent jobs, and takes over 1 s to respond.
#: - failing: Its last attempt failed.
Tier = Literal["prompt", "small", "idle", "untried", "slow", "failing"]
# In these tiers, the most recent waiter goes first. Otherwise, a new job would wait for all receivers that hang.
_NEWEST_FIRST: tuple[Tier, ...] = ("small", "idle", "untried")

_SMALL_JOB_BYTES = 256 << 10
# Under a low ceiling, a quarter would be too little for the prompt destinations and the other tiers.
_MIN_RESERVE_BYTES = 8 << 20
# A destination may always hold `MIN_BYTES`. The connection budget limits the number of such destinations.
MIN_BYTES, _MAX_FLOOR_BYTES = 16 << 10, 64 << 10
# Free memory is split among at most this many concurrent claims, so that claims stuck on unresponsive databases cannot
# shrink the other claims to nothing.
_MAX_PARTS = 16
# An unused grant expires, because its destination may have been paused. A failing destination gets more time, because
# it may also have to wait for a connection slot.
_GRANT_TTL_S, _FAILING_GRANT_TTL_S = 2.0, 30.0


class PayloadAccount:
    """One destination's waiting and in-flight payloads. Only `PayloadBudget` changes it."""

    __slots__ = ("allocation", "in_use", "job_bytes", "tier")

    def __init__(self, allocation: SlotAllocation) -> None:
        self.allocation = allocation
        self.in_use = 0
        #: The size of the last job that did not fit.
        self.job_bytes = MAX_PAYLOAD_BYTES
        #: The destination's tier when its limit was last computed.
        self.tier: Tier = "untried"


class _Waiter(NamedTuple):
    since_s: float
    wake: Callable[[str], None]


class PayloadBudget:
    """Limits payloads to a budget of `size` bytes, with exceptions up to `ceiling`. `now_s` is monotonic time.

    A claim reserves no bytes before it returns, so an unresponsive database uses none of the budget. Concurrent claims
    on several databases can therefore fetch too much; see `can_accept`.
    """

    def __init__(self, size: int, ceiling: int = 1 << 50, *, multiple_databases: bool = False) -> None:
        self.size = size
        self.ceiling = ceiling
        self.in_use = 0
        self._multiple_databases = multiple_databases
        #: The number of claims in progress, on all databases.
        self.running_claims = 0
        #: Whether any destination waits, has a grant or has overdrawn. If so, call `admit` after freeing payloads.
        self.is_contended = False
        self._held = dict.fromkeys(get_args(Tier), 0)
        # When the payloads last exceeded an eighth of the budget, or infinity while they are below that level.
        self._accumulating_since_s = math.inf
        # All waiters, oldest first, and the same destinations by tier.
        self._waiters: dict[PayloadAccount, _Waiter] = {}
        self._wait_queues: dict[Tier, dict[PayloadAccount, None]] = {tier: {} for tier in get_args(Tier)}
        # When each grant expires, and each tier's granted bytes as of the last call to `admit`.
        self._grants: dict[PayloadAccount, float] = {}
        self._granted = dict.fromkeys(get_args(Tier), 0)
        self._overdrawn: PayloadAccount | None = None

    def resize(self, size: int, ceiling: int) -> None:
        """Applies new limits to later claims. Payloads that are already in memory are kept."""
        self.size, self.ceiling = size, ceiling

    def count(self, account: PayloadAccount, change: int) -> None:
        """Records that a destination has fetched (positive) or freed (negative) payload bytes."""
        account.in_use += change
        self.in_use += change
        self._held[account.tier] += change

    def can_accept(self, account: PayloadAccount, size: int) -> bool:
        """Whether to keep a fetched job. It is false only if concurrent statements have used up the budget."""
        return (
            self.in_use <= self.size
            or account.in_use + size <= MAX_PAYLOAD_BYTES + MIN_BYTES
            or (account.tier == "prompt" and self._held["prompt"] <= self.size // 4)
        )

    def claim_limits(self, accounts: Sequence[PayloadAccount], now_s: float) -> list[int]:
        """Returns how many bytes one claim may fetch for each of these destinations."""
        if self.is_contended:
            self.admit(now_s)
        limits = self._limits(accounts, now_s, parts=min(max(1, self.running_claims), _MAX_PARTS))
        if not self._grants:
            return limits
        return [
            max(limit, account.job_bytes) if account in self._grants else limit
            for account, limit in zip(accounts, limits, strict=True)
        ]

    def chain_limits(self, accounts: Sequence[PayloadAccount], now_s: float) -> list[int]:
        """Like `claim_limits`, but for a settle that starts the next jobs of its lanes. A claim may be running too."""
        return self._limits(accounts, now_s, parts=2)

    def _limits(self, accounts: Sequence[PayloadAccount], now_s: float, *, parts: int) -> list[int]:
        is_accumulating = self.in_use > self.size // 8
        self._accumulating_since_s = min(self._accumulating_since_s, now_s) if is_accumulating else math.inf
        floor = (self.ceiling * 7 // 8 - self.in_use) // parts // max(16, 2 * len(accounts))
        floor = max(MIN_BYTES, min(floor, _MAX_FLOOR_BYTES))
        limits, planned = [], 0
        for account in accounts:
            self._update_tier(account, now_s)
            held, room = account.in_use, self._room_without_grant(account, parts)
            share = min(self._free_budget(account, parts), room) // (2 * len(accounts))
            fits_any_job = 2 * (planned + MAX_PAYLOAD_BYTES) <= room
            total = MAX_PAYLOAD_BYTES + min(held, MIN_BYTES) if fits_any_job else floor
            limits.append(0 if account is self._overdrawn else max(0, share, total - held))
            planned += limits[-1]
        return limits

    def _free_budget(self, account: PayloadAccount, parts: int) -> int:
        """Returns the part of the budget that a destination's share is computed from."""
        prompt = self._held["prompt"]
        others, unreserved = self.in_use - prompt, self.size - self.size // 4
        if account.tier == "prompt":
            return (self.size - prompt - min(others, unreserved)) // parts - account.in_use
        return min((self.size - self.in_use) // parts - account.in_use, (unreserved - others) // parts)

    def _room_without_grant(self, account: PayloadAccount, parts: int) -> int:
        """Returns the memory that one of `parts` statements may use for a destination, for both copies of a result."""
        if self._wait_queues[account.tier]:
            return 0
        # Concurrent statements do not see each other's results, so they need a margin. A claim on the only database
        # does not, and may exceed the allowance with the brief second copy.
        is_only_claim = parts == 1 and not self._multiple_databases
        allowance = self._allowance(account.tier, self.ceiling // 2)
        if account.allocation.is_failing or account.allocation.health_class == "untried":
            # These receivers may well hang. Leave most of the memory for grants, which cover only one job each.
            allowance = min(allowance, self.ceiling // 4 - self.in_use)
        return min(self._free_ceiling(), 2 * allowance if is_only_claim else allowance) // parts

    def _room_for_grant(self, tier: Tier) -> int:
        shared = self.ceiling // 2
        if tier not in ("slow", "failing"):
            shared = max(shared, self.ceiling - max(self.ceiling // 4, _MIN_RESERVE_BYTES))
        return min(self._free_ceiling(), self._allowance(tier, shared))

    def _free_ceiling(self) -> int:
        """Returns the unused part of the ceiling. A grant counts twice, like the result of a claim."""
        return self.ceiling - self.in_use - (2 * sum(self._granted.values()) if self.is_contended else 0)

    def _allowance(self, tier: Tier, shared: int) -> int:
        """Returns how many more bytes a tier may hold, if the tiers other than prompt together may hold `shared`."""
        own, prompt = self._held[tier], self._held["prompt"]
        if self.is_contended:
            own, prompt = own + 2 * self._granted[tier], prompt + 2 * self._granted["prompt"]
        if tier != "prompt":
            others = self.ceiling - self._free_ceiling() - prompt
            return max(shared - others, self.ceiling // 8 - own)
        others_wait = len(self._waiters) > len(self._wait_queues["prompt"])
        return self.ceiling * 3 // 8 - own if others_wait else self.ceiling

    def _update_tier(self, account: PayloadAccount, now_s: float) -> None:
        if account in self._waiters or account in self._grants:
            return
        allocation, tier = account.allocation, account.tier
        is_recent = now_s - allocation.last_healthy_s <= RECENT_S
        if allocation.is_failing:
            account.tier = "failing"
        elif allocation.is_slow and (is_recent or account.in_use):
            account.tier = "slow"
        elif (
            not allocation.is_slow
            and allocation.last_healthy_s >= self._accumulating_since_s
            and (is_recent or not account.in_use)
        ):
            account.tier = "prompt"
        elif account.job_bytes <= _SMALL_JOB_BYTES:
            account.tier = "small"
        else:
            account.tier = "untried" if allocation.health_class == "untried" else "idle"
        self._held[tier] -= account.in_use
        self._held[account.tier] += account.in_use

    def end_claim(self, account: PayloadAccount, needed_bytes: int, wake: Callable[[str], None], now_s: float) -> None:
        """Ends a destination's grant. `needed_bytes` is the size of the next job if that job did not fit, or else 0.

        `wake` is called with the destination's name when that job has a grant. A destination that holds payloads does
        not wait here, because it claims again when one of its requests finishes.
        """
        self._grants.pop(account, None)
        if 0 < needed_bytes <= MAX_PAYLOAD_BYTES and account.in_use <= MIN_BYTES:
            account.job_bytes = needed_bytes
            self._update_tier(account, now_s)
            self._waiters.setdefault(account, _Waiter(now_s, wake))
            self._wait_queues[account.tier][account] = None
            self.is_contended = True
        self.admit(now_s)

    def forget(self, account: PayloadAccount) -> None:
        """Removes a destination that is no longer served from the wait queues. Its payloads still count."""
        self._grants.pop(account, None)
        self._waiters.pop(account, None)
        self._wait_queues[account.tier].pop(account, None)

    def admit(self, now_s: float) -> None:
        """Grants memory to as many waiting destinations as possible, and wakes them."""
        self._grants = {account: until_s for account, until_s in self._grants.items() if now_s < until_s}
        self._granted = dict.fromkeys(self._granted, 0)
        for account in self._grants:
            self._granted[account.tier] += account.job_bytes
        admitted = []
        for tier, wait_queue in self._wait_queues.items():
            while wait_queue:
                account = next(reversed(wait_queue) if tier in _NEWEST_FIRST else iter(wait_queue))
                if account.job_bytes > self._room_for_grant(tier):
                    break
                admitted.append((account, self._grant(account, now_s)))
        if self._overdrawn and self._overdrawn not in self._grants and self._overdrawn.in_use <= MIN_BYTES:
            self._overdrawn = None
        if self._overdrawn is None and self._waiters:
            self._overdrawn = account = next(iter(self._waiters))
            admitted.append((account, self._grant(account, now_s)))
        self.is_contended = bool(self._overdrawn or self._grants)
        for account, waiter in admitted:
            waiter.wake(account.allocation.name)

    def _grant(self, account: PayloadAccount, now_s: float) -> _Waiter:
        del self._wait_queues[account.tier][account]
        self._grants[account] = now_s + (_FAILING_GRANT_TTL_S if account.tier == "failing" else _GRANT_TTL_S)
        self._granted[account.tier] += account.job_bytes
        return self._waiters.pop(account)

    def longest_wait(self, now_s: float) -> tuple[float, int]:
        """Returns the seconds for which the oldest waiter has waited, and the number of waiters."""
        return next((now_s - waiter.since_s for waiter in self._waiters.values()), 0.0), len(self._waiters)
