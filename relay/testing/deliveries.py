"""The requests that the receiver of a test has got."""

from collections import defaultdict, deque
from collections.abc import Container

from relay.local.received import Received
from relay.testing.endpoints import TENANT_PATH_PREFIX, tenant_path


class Deliveries:
    """Keeps the requests by topic and by tenant, so that no method reads all of them.

    One thread at a time may use it.
    """

    def __init__(self) -> None:
        # The requests to destinations that `take` has not returned, by their position in the order of arrival.
        self._left: dict[int, Received] = {}
        self._count = 0
        self._positions: defaultdict[str | None, deque[int]] = defaultdict(deque)
        self._of_tenants: defaultdict[str, list[Received]] = defaultdict(list)

    def add(self, received: Received) -> None:
        """Adds a request behind the others."""
        accepted = received.status is not None and 200 <= received.status <= 299
        if received.path.startswith(TENANT_PATH_PREFIX):
            if accepted:
                self._of_tenants[_tenant_in(received.path)].append(received)
            return
        self._count += 1
        self._left[self._count] = received
        if accepted:
            self._positions[received.topic].append(self._count)

    def take(self, topic: str) -> Received | None:
        """Removes and returns the first request with this topic that a destination has answered 2xx."""
        positions = self._positions[topic]
        return self._left.pop(positions.popleft()) if positions else None

    def take_done(self, topic: str, done_ids: Container[int | None]) -> Received | None:
        """Like `take`, but skips the requests of jobs that are not done."""
        positions = self._positions[topic]
        position = next((each for each in positions if self._left[each].sequence in done_ids), None)
        if position is None:
            return None
        positions.remove(position)
        return self._left.pop(position)

    def add_retry(self, received: Received) -> None:
        """Replaces the job's earlier request, whose 2xx response has failed `success_when`."""
        for position in self._positions[received.topic]:
            if self._left[position].sequence == received.sequence:
                self._left[position] = received

    def remaining_topics(self) -> list[str]:
        """The topic of each request to a destination that `take` has not returned."""
        return [str(each.topic) for each in self._left.values()]

    def for_tenant(self, tenant: str) -> list[Received]:
        """Returns the requests that the tenant's endpoints have answered 2xx."""
        return list(self._of_tenants[_tenant_in(tenant_path(tenant))])


def _tenant_in(path: str) -> str:
    return path.removeprefix(TENANT_PATH_PREFIX).partition("/")[0]
