"""Records the requests that the test receiver gets during a test."""

from collections import defaultdict, deque
from collections.abc import Container

from relay.local.received import Received
from relay.testing.endpoints import TENANT_PATH_PREFIX, tenant_path


class Deliveries:
    """Received requests, indexed by topic and by tenant to avoid scanning all of them. Not thread-safe."""

    def __init__(self) -> None:
        # The requests that `take` has not returned yet, keyed by arrival number. Excludes requests to tenants'
        # endpoints.
        self._remaining: dict[int, Received] = {}
        self._count = 0
        self._positions_by_topic: defaultdict[str | None, deque[int]] = defaultdict(deque)
        self._by_tenant: defaultdict[str, list[Received]] = defaultdict(list)

    def add(self, received: Received) -> None:
        """Records a request. Call this in order of arrival."""
        accepted = received.status is not None and 200 <= received.status <= 299
        if received.path.startswith(TENANT_PATH_PREFIX):
            if accepted:
                self._by_tenant[_tenant_from_path(received.path)].append(received)
            return
        self._count += 1
        self._remaining[self._count] = received
        if accepted:
            self._positions_by_topic[received.topic].append(self._count)

    def take(self, topic: str) -> Received | None:
        """Removes and returns the oldest request with this topic that got a 2xx. Ignores tenants' endpoints."""
        positions = self._positions_by_topic[topic]
        return self._remaining.pop(positions.popleft()) if positions else None

    def take_done(self, topic: str, done_sequences: Container[int | None]) -> Received | None:
        """Like `take`, but considers only requests whose Relay-Sequence is in `done_sequences`."""
        positions = self._positions_by_topic[topic]
        position = next(
            (candidate for candidate in positions if self._remaining[candidate].sequence in done_sequences), None
        )
        if position is None:
            return None
        positions.remove(position)
        return self._remaining.pop(position)

    def add_retry(self, received: Received) -> None:
        """Replaces a job's recorded request with its retry. The relay retries after a 2xx that fails `success_when`."""
        for position in self._positions_by_topic[received.topic]:
            if self._remaining[position].sequence == received.sequence:
                self._remaining[position] = received

    def remaining_topics(self) -> list[str]:
        """Returns the topics of the requests that `take` has not returned yet. Ignores tenants' endpoints."""
        return [str(received.topic) for received in self._remaining.values()]

    def for_tenant(self, tenant: str) -> list[Received]:
        """Returns the requests that the tenant's endpoints accepted with a 2xx response."""
        return list(self._by_tenant[_tenant_from_path(tenant_path(tenant))])


def _tenant_from_path(path: str) -> str:
    return path.removeprefix(TENANT_PATH_PREFIX).partition("/")[0]
