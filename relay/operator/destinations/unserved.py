"""Finds the registered destinations that a deployment leaves without a replica, for `relay check-served`."""

import asyncio
import time
from collections.abc import Set as AbstractSet

from relay.operator.destinations.registry import Destinations

_POLL_S = 0.5


async def wait_until_served(registry: Destinations, configured: AbstractSet[str], *, deadline: float) -> list[str]:
    """Waits until replicas serve every registered destination in `configured`, or until the monotonic `deadline`.

    Returns the sorted names of the registered destinations that are still unserved or are not in `configured`. The
    latter are returned even if a replica serves them, because that replica may be about to stop.
    """
    while True:
        active = {each.name for each in await registry.registered() if not each.retired}
        waiting = (active & configured) - (await registry.served_names() or set())
        if not waiting or time.monotonic() >= deadline:
            return sorted(waiting | (active - configured))
        await asyncio.sleep(_POLL_S)
