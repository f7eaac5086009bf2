"""The last check before a request is written, which follows every wait for a credential, connection or body."""

from typing import Protocol

from relay.http.resources.cpu_wait import CpuWait


class SendGuard(Protocol):
    """Decides whether a request may still be sent. Comparing `valid_until_s` first saves most requests a call."""

    #: Until this monotonic time, the request may be written without calling `confirm`.
    valid_until_s: float

    async def confirm(self, wait: CpuWait) -> None:
        """Returns if the request may be written now, or raises UnsentError. Adds the time that it took to `wait`."""
