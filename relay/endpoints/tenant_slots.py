"""Shares the endpoints' connection slots fairly: round-robin among tenants, and among each tenant's endpoints.

This extends `relay.engine.flow.fair_slots` in two ways.

**Each tenant has a slot limit** across all its endpoints. While less than a quarter of the slots is free, the limit is
reduced to an equal share among the tenants that hold or wait for slots. Two exceptions apply. Slow endpoints cannot use
one eighth of the slots, so a fast endpoint can always get an equal share of that eighth, however many tenants have slow
endpoints. And if all of a tenant's slots are held by its fast endpoints, its slow or failing endpoints may get a slot
beyond the tenant's share, because they could otherwise starve.

**Each tenant has one position in the wait queues**, regardless of how many endpoints it has. Its other endpoints wait
behind the endpoint in that position, and get no additional slots meanwhile. Failing endpoints and slow endpoints have
separate positions, because their queues move slowly.
"""

from relay.engine.flow.fair_slots import FairSlots, SlotAllocation

# When very many endpoints are failing, they get slots in periodic rounds. This factor multiplies both the slots per
# round and the time between rounds. The overall rate stays the same, but more jobs can share each SQL statement.
_ROUND_SCALE = 10


def _position(allocation: SlotAllocation) -> tuple[bool, bool]:
    """Returns the key of the endpoint's wait queue position. A tenant has one position per key."""
    return allocation.is_failing, allocation.is_slow


class _Tenant:
    __slots__ = ("behind", "queued", "taken", "taken_slowly")

    def __init__(self) -> None:
        self.taken = 0
        # The part of `taken` that is held by the tenant's slow and failing endpoints.
        self.taken_slowly = 0
        # The endpoints that occupy the tenant's positions in the shared wait queues, keyed by `_position`.
        self.queued: dict[tuple[bool, bool], SlotAllocation] = {}
        # The endpoints waiting for a position in `queued`, or for the tenant to drop below its limit. An ordered set.
        self.behind: dict[SlotAllocation, None] = {}


class TenantSlots(FairSlots):
    """Shares `size` slots among endpoints, with at most `limit` for each tenant."""

    def __init__(self, size: int, limit: int) -> None:
        super().__init__(size, round_scale=_ROUND_SCALE)
        self._limit = limit
        self._tenants: dict[str, _Tenant] = {}
        # The tenants that may now be able to promote an endpoint from `behind` to a shared wait queue.
        self._promotable: dict[_Tenant, None] = {}

    def available(self, allocation: SlotAllocation, now_s: float) -> int:
        """How many more slots the endpoint would get now."""
        return min(super().available(allocation, now_s), self._room(allocation))

    def take(self, allocation: SlotAllocation, wanted: int, now_s: float) -> int:
        """Grants up to `wanted` more slots, and returns how many. An endpoint left without any slot is queued."""
        if allocation.is_waiting or not wanted:
            return 0
        if room := self._room(allocation):
            granted = super().take(allocation, min(wanted, room), now_s)
            if allocation.is_waiting:
                self._tenant(allocation).queued[_position(allocation)] = allocation
            return granted
        if not allocation.taken:
            allocation.is_waiting, self._tenant(allocation).behind[allocation] = True, None
            self.waiting += 1
        return 0

    def admit(self, now_s: float) -> list[SlotAllocation]:
        """Gives free slots to the waiting endpoints, one to each, and returns these endpoints."""
        admitted: list[SlotAllocation] = []
        while True:
            self._promote_waiting()
            if not (batch := super().admit(now_s)):
                return admitted
            admitted += batch

    def _promote_waiting(self) -> None:
        for tenant in self._promotable:
            for allocation in list(tenant.behind):
                if self._room(allocation):
                    del tenant.behind[allocation]
                    tenant.queued[_position(allocation)] = allocation
                    self._wait_queues[allocation.health_class][allocation] = None
        self._promotable.clear()

    def _room(self, allocation: SlotAllocation) -> int:
        """Returns how many more slots the tenant may take for this endpoint.

        Each position that the tenant occupies in the shared wait queues counts as a slot in use.
        """
        limit = self._limit
        if self.taken > self._three_quarters:
            limit = min(
                limit, max(1, self._max_per_destination // len(self._tenants), self._share_beside_slow(allocation))
            )
        if (tenant := self._tenants.get(allocation.owner)) is None:
            return limit
        if _position(allocation) in tenant.queued:
            return 0
        used = tenant.taken + len(tenant.queued)
        only_fast = tenant.taken > 0 and not tenant.taken_slowly
        may_exceed_share = only_fast and (allocation.is_slow or allocation.is_failing) and used < self._limit
        return max(int(may_exceed_share), limit - used)

    def _count(self, allocation: SlotAllocation, change: int) -> None:
        super()._count(allocation, change)
        tenant = self._tenant(allocation)
        tenant.taken += change
        if allocation.is_slow or allocation.is_failing:
            tenant.taken_slowly += change
        self._on_tenant_changed(allocation.owner, tenant)

    def _leave_wait_queue(self, allocation: SlotAllocation) -> None:
        tenant = self._tenant(allocation)
        if allocation in tenant.behind:
            del tenant.behind[allocation]
            allocation.is_waiting = False
            self.waiting -= 1
        else:
            del tenant.queued[_position(allocation)]
            super()._leave_wait_queue(allocation)
        self._on_tenant_changed(allocation.owner, tenant)

    def _tenant(self, allocation: SlotAllocation) -> _Tenant:
        return self._tenants.get(allocation.owner) or self._tenants.setdefault(allocation.owner, _Tenant())

    def _on_tenant_changed(self, name: str, tenant: _Tenant) -> None:
        if tenant.behind:
            self._promotable[tenant] = None
        elif not tenant.taken and not tenant.queued:
            del self._tenants[name]
