"""How endpoints share their part of the connection budget: tenants take turns, and so do the endpoints of each.

This is `relay.engine.flow.fair_slots` with two additions.

**A tenant has a limit** for all its endpoints together. While less than a quarter of the slots is free, the limit is no
more than an equal share for each tenant that holds slots or waits for one. Slow endpoints leave an eighth of the slots
to the others, so the slow endpoints of other tenants cannot push that share below the tenant's part of this eighth. Its
own slow and failing endpoints may exceed the share while only its quick ones hold slots, which could fill it for ever.

**A tenant has one position in the wait queues**, however many endpoints it has. Its other endpoints wait behind the one
in that position, and get no further slots meanwhile. Its failing endpoints have a second position and its slow ones a
third, since their queues move slowly.
"""

from relay.engine.flow.fair_slots import FairSlots, SlotAllocation

# The probes of a crowd (very many failing endpoints) become due together. At the same rate, larger rounds let them
# share more claims and settles.
_ROUNDS_AT_ONCE = 10


def _position(account: SlotAllocation) -> tuple[bool, bool]:
    """Returns which of its tenant's positions in the wait queues an endpoint needs."""
    return account.is_failing, account.is_slow


class _Tenant:
    __slots__ = ("behind", "queued", "taken", "taken_slowly")

    def __init__(self) -> None:
        self.taken = 0
        # How many of these slots its slow and failing endpoints hold.
        self.taken_slowly = 0
        # The endpoints that have the tenant's positions in the shared wait queues, by `_position`.
        self.queued: dict[tuple[bool, bool], SlotAllocation] = {}
        # The endpoints that wait for such a position, or for the tenant to be below its limit.
        self.behind: dict[SlotAllocation, None] = {}


class TenantSlots(FairSlots):
    """Shares `size` slots among endpoints, with at most `limit` for each tenant."""

    def __init__(self, size: int, limit: int) -> None:
        super().__init__(size, round_scale=_ROUNDS_AT_ONCE)
        self._limit = limit
        self._tenants: dict[str, _Tenant] = {}
        # The tenants of which an endpoint may be able to move from `behind` to a wait queue.
        self._moving: dict[_Tenant, None] = {}

    def available(self, account: SlotAllocation, now_s: float) -> int:
        """How many more slots the endpoint would get now."""
        return min(super().available(account, now_s), self._room(account))

    def take(self, account: SlotAllocation, wanted: int, now_s: float) -> int:
        """Gives the endpoint up to `wanted` more slots, and returns how many. Without any slot it has to wait."""
        if account.is_waiting or not wanted:
            return 0
        if room := self._room(account):
            granted = super().take(account, min(wanted, room), now_s)
            if account.is_waiting:
                self._tenant(account).queued[_position(account)] = account
            return granted
        if not account.taken:
            account.is_waiting, self._tenant(account).behind[account] = True, None
            self.waiting += 1
        return 0

    def admit(self, now_s: float) -> list[SlotAllocation]:
        """Gives free slots to the waiting endpoints, one to each, and returns these endpoints."""
        admitted: list[SlotAllocation] = []
        while True:
            self._move_up()
            if not (some := super().admit(now_s)):
                return admitted
            admitted += some

    def _move_up(self) -> None:
        for tenant in self._moving:
            for account in list(tenant.behind):
                if self._room(account):
                    del tenant.behind[account]
                    tenant.queued[_position(account)] = account
                    self._wait_queues[account.health_class][account] = None
        self._moving.clear()

    def _room(self, account: SlotAllocation) -> int:
        """How many more slots the tenant may take for this endpoint. A position in a wait queue counts as a slot."""
        most = self._limit
        if self.taken > self._three_quarters:
            most = min(most, max(1, self._max_per_destination // len(self._tenants), self._share_beside_slow(account)))
        if (tenant := self._tenants.get(account.owner)) is None:
            return most
        if _position(account) in tenant.queued:
            return 0
        used = tenant.taken + len(tenant.queued)
        only_quick = tenant.taken > 0 and not tenant.taken_slowly
        is_owed = only_quick and (account.is_slow or account.is_failing) and used < self._limit
        return max(int(is_owed), most - used)

    def _count(self, account: SlotAllocation, change: int) -> None:
        super()._count(account, change)
        tenant = self._tenant(account)
        tenant.taken += change
        if account.is_slow or account.is_failing:
            tenant.taken_slowly += change
        self._review(account.owner, tenant)

    def _leave_wait_queue(self, account: SlotAllocation) -> None:
        tenant = self._tenant(account)
        if account in tenant.behind:
            del tenant.behind[account]
            account.is_waiting = False
            self.waiting -= 1
        else:
            del tenant.queued[_position(account)]
            super()._leave_wait_queue(account)
        self._review(account.owner, tenant)

    def _tenant(self, account: SlotAllocation) -> _Tenant:
        return self._tenants.get(account.owner) or self._tenants.setdefault(account.owner, _Tenant())

    def _review(self, name: str, tenant: _Tenant) -> None:
        if tenant.behind:
            self._moving[tenant] = None
        elif not tenant.taken and not tenant.queued:
            del self._tenants[name]
