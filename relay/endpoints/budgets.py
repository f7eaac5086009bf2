"""The endpoints' part of a replica's connections and payload bytes, which the endpoints of all databases share."""

import math

from relay.endpoints.tenant_slots import TenantSlots
from relay.engine.dispatch.budgets import PayloadBudget, SharedSlots
from relay.engine.flow.fair_slots import MASS_FAILURE_THRESHOLD

# A crowd is so many failing endpoints that none of them sifts, which means to get first attempts between its probes.
# Its endpoints leave the cache, so without this delay the crowd would seem to have ended at once.
_CROWD_LASTS_S = 10.0


class EndpointBudgets:
    """The slots and payload bytes of all endpoints. Of the `connections`, one tenant may use `per_tenant`."""

    def __init__(self, *, connections: int, per_tenant: int, payload_bytes: int) -> None:
        self.slots = SharedSlots(TenantSlots(connections, per_tenant))
        self.payloads = PayloadBudget(payload_bytes)
        self._crowd_until_s = -math.inf

    def in_mass_failure(self, now_s: float, sifting: int = 0) -> bool:
        """Whether this replica's failing endpoints, or the `sifting` ones of a database, are a crowd or lately were."""
        if self.slots.allocator.is_mass_failure or sifting > MASS_FAILURE_THRESHOLD:
            self._crowd_until_s = now_s + _CROWD_LASTS_S
        return now_s < self._crowd_until_s
