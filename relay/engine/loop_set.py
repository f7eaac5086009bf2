"""A set of loops that wake each other by name."""

import asyncio
import random
from collections.abc import Collection, Iterator, Mapping

from relay.engine.loops import Loop, Step
from relay.model.loop import LoopName


class Loops:
    """The loops of the process, or those of an outbox. Any thread may iterate over them, also while one is added."""

    def __init__(self, rng: random.Random) -> None:
        self._rng = rng
        self._by_name: dict[LoopName, Loop] = {}

    def __iter__(self) -> Iterator[Loop]:
        return (self._by_name[name] for name in LoopName if name in self._by_name)

    def __getitem__(self, name: LoopName) -> Loop:
        return self._by_name[name]

    def add(self, name: LoopName, step: Step) -> None:
        """Adds a loop that calls `step` once it is started."""
        self._by_name[name] = Loop(name.value, step, self._rng)

    def wake(self, name: LoopName) -> None:
        """Ends the wait before the next step of a loop."""
        self._by_name[name].wake()

    def start(
        self, group: asyncio.TaskGroup, *, but: Collection[LoopName] = (), after_s: Mapping[str, float] | None = None
    ) -> list[asyncio.Task[None]]:
        """Runs each loop in a task of `group`, and returns the tasks. `after_s` delays the first step of some."""
        delays_s = after_s or {}
        started = [each for each in self if each.name not in but]
        return [group.create_task(each.run(delays_s.get(each.name, 0.0)), name=each.name) for each in started]

    def stop(self, *, but: Collection[LoopName] = ()) -> None:
        """Lets each loop end after its current step."""
        for each in self:
            if each.name not in but:
                each.stop()
