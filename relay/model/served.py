"""The single source of truth for the destinations that a replica serves. A configuration reload updates it."""

from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence

from relay.model.destination import Destination


class ServedDestinations(Mapping[str, Destination]):
    """The current destinations by name, in configuration order. Use it only from the event loop's thread.

    Components look up a destination each time they need it. A component with per-destination state, such as a queue,
    also calls `watch` to be notified when that state must be created, updated or dropped.
    """

    def __init__(self, destinations: Iterable[Destination] = ()) -> None:
        self._by_name = {destination.name: destination for destination in destinations}
        self._watchers: list[Callable[[Sequence[str]], None]] = []

    def __getitem__(self, name: str) -> Destination:
        return self._by_name[name]

    def __iter__(self) -> Iterator[str]:
        return iter(self._by_name)

    def __len__(self) -> int:
        return len(self._by_name)

    def watch(self, on_replaced: Callable[[Sequence[str]], None]) -> None:
        """Calls `on_replaced` after each change, with the names of the added, changed and removed destinations."""
        self._watchers.append(on_replaced)

    def replace(self, destinations: Iterable[Destination]) -> None:
        """Replaces all destinations, and calls every watcher before returning."""
        before, after = self._by_name, {destination.name: destination for destination in destinations}
        added_or_changed = [name for name, destination in after.items() if destination != before.get(name)]
        removed = [name for name in before if name not in after]
        self._by_name = after
        for on_replaced in self._watchers:
            on_replaced([*added_or_changed, *removed])

    def update(self, destinations: Sequence[Destination], *, removed: Sequence[str]) -> None:
        """Adds, replaces and removes the given destinations. The cost does not depend on the total number served."""
        self._by_name.update((destination.name, destination) for destination in destinations)
        for name in removed:
            del self._by_name[name]
        if names := [*(destination.name for destination in destinations), *removed]:
            for on_replaced in self._watchers:
                on_replaced(names)
