"""The endpoints' part of a replica's connections and payload bytes, which the endpoints of all databases share."""

import math

from relay.endpoints.tenant_slots import TenantSlots
from relay.engine.dispatch.budgets import PayloadBudget, SharedSlots
from relay.engine.flow.fair_slots import CROWD_ABOVE

# Endpoints leave the cache when they are part of a crowd, so it would seem to be gone at once.
_CROWD_LASTS_S = 10.0


class EndpointBudgets:
    """Has so many `connections`, of which a tenant may use `per_tenant`."""

    def __init__(self, *, connections: int, per_tenant: int, payload_bytes: int) -> None:
        self.slots = SharedSlots(TenantSlots(connections, per_tenant))
        self.payloads = PayloadBudget(payload_bytes)
        self._crowd_until_s = -math.inf

    def in_crowd(self, now_s: float, sifting: int = 0) -> bool:
        """Whether this replica's failing endpoints, or the `sifting` ones of a database, are a crowd or lately were."""
        if self.slots.rule.crowded or sifting > CROWD_ABOVE:
            self._crowd_until_s = now_s + _CROWD_LASTS_S
        return now_s < self._crowd_until_s
