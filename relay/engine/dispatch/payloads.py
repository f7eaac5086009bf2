"""The payload budget of the configured destinations, or that of the endpoints. All databases share it."""

from collections.abc import Awaitable, Callable

# Claims that hang at silent databases must not shrink the claims of the others to nothing.
_MOST_PARTS = 16


class PayloadBudget:
    """Counts the bytes of the jobs that wait or are in flight.

    A claim holds no bytes until it returns, so a silent database takes none. The claims of several databases may
    therefore bring more than `size`, and the dispatcher releases that.
    """

    def __init__(self, size: int) -> None:
        self.size = size
        self._claims = 0
        self.held = 0

    def left(self) -> int:
        """The bytes that one claim may count on: an equal part of what is free for each claim under way."""
        return (self.size - self.held) // min(max(1, self._claims), _MOST_PARTS)

    def counted(self, claim: Callable[[], Awaitable[float]]) -> Callable[[], Awaitable[float]]:
        """Wraps the step of a database's claims, so that it counts as under way."""

        async def step() -> float:
            self._claims += 1
            try:
                return await claim()
            finally:
                self._claims -= 1

        return step
