"""How endpoints share their part of the connection budget: tenants take turns, and so do the endpoints of each.

This is `relay.engine.flow.fair_slots` with two additions.

**A tenant has a limit** for all its endpoints together. While less than a quarter of the slots is free, the limit is no
more than an equal share for each tenant that holds slots or waits for one. Slow endpoints of other tenants do not
bring that share below a part of the eighth that they leave.

**A tenant has one place in line**, however many endpoints it has. Its other endpoints wait behind that one, and get no
further slots meanwhile. Endpoints that fail have a second place and slow ones a third, since their lines move slowly.
"""

from relay.engine.flow.fair_slots import Account, FairSlots

# The probes of a crowd become due together. At the same rate, larger rounds let them share more claims and settles.
_ROUNDS_AT_ONCE = 10


def _place(account: Account) -> tuple[bool, bool]:
    """Returns the key of the place in line that an endpoint needs among those of its tenant."""
    return account.fails, account.slow


class _Tenant:
    __slots__ = ("behind", "held", "in_line")

    def __init__(self) -> None:
        self.held = 0
        # The endpoints that have the tenant's places in the lines of all tenants, by `_place`.
        self.in_line: dict[tuple[bool, bool], Account] = {}
        # Those that wait for such a place, or for the tenant to be below its limit.
        self.behind: dict[Account, None] = {}


class TenantSlots(FairSlots):
    """Shares `size` slots among endpoints, with at most `limit` for each tenant."""

    def __init__(self, size: int, limit: int) -> None:
        super().__init__(size, rounds_at_once=_ROUNDS_AT_ONCE)
        self._limit = limit
        self._tenants: dict[str, _Tenant] = {}
        # The tenants of which an endpoint may be able to move up.
        self._moving: dict[_Tenant, None] = {}

    def available(self, account: Account, now_s: float) -> int:
        """How many more slots the endpoint would get now."""
        return min(super().available(account, now_s), self._room(account))

    def take(self, account: Account, wanted: int, now_s: float) -> int:
        """Gives the endpoint up to `wanted` more slots, and returns how many. Without any slot it waits in line."""
        if account.waits or not wanted:
            return 0
        if room := self._room(account):
            granted = super().take(account, min(wanted, room), now_s)
            if account.waits:
                self._tenant(account).in_line[_place(account)] = account
            return granted
        if not account.held:
            account.waits, self._tenant(account).behind[account] = True, None
            self.waiting += 1
        return 0

    def admit(self, now_s: float) -> list[Account]:
        """Gives free slots to the endpoints in line, one to each, and returns these endpoints."""
        admitted: list[Account] = []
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
                    tenant.in_line[_place(account)] = account
                    self._lines[account.standing][account] = None
        self._moving.clear()

    def _room(self, account: Account) -> int:
        """How many more slots the tenant may take for this endpoint. A place in line counts as a slot."""
        most = self._limit
        if self.held > self._three_quarters:
            most = min(most, max(1, self._most // len(self._tenants), self._share_beside_slow(account)))
        if (tenant := self._tenants.get(account.owner)) is None:
            return most
        return 0 if _place(account) in tenant.in_line else max(0, most - tenant.held - len(tenant.in_line))

    def _count(self, account: Account, change: int) -> None:
        super()._count(account, change)
        tenant = self._tenant(account)
        tenant.held += change
        self._review(account.owner, tenant)

    def _leave_line(self, account: Account) -> None:
        tenant = self._tenant(account)
        if account in tenant.behind:
            del tenant.behind[account]
            account.waits = False
            self.waiting -= 1
        else:
            del tenant.in_line[_place(account)]
            super()._leave_line(account)
        self._review(account.owner, tenant)

    def _tenant(self, account: Account) -> _Tenant:
        return self._tenants.get(account.owner) or self._tenants.setdefault(account.owner, _Tenant())

    def _review(self, name: str, tenant: _Tenant) -> None:
        if tenant.behind:
            self._moving[tenant] = None
        elif not tenant.held and not tenant.in_line:
            del self._tenants[name]
