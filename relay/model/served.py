"""The destinations that a replica serves: the one place that knows them, and that a reload changes."""

from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence

from relay.model.destination import Destination


class ServedDestinations(Mapping[str, Destination]):
    """The current destinations by name, in the order of the configuration. Only the event loop may use it.

    A part of the replica looks a destination up whenever it needs one. A part that has state for each destination,
    such as a queue, also calls `watch`, and so learns which of that state it has to create, update or drop.
    """

    def __init__(self, destinations: Iterable[Destination] = ()) -> None:
        self._by_name = {each.name: each for each in destinations}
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
        """Serves these destinations from now on. Every watcher has been called when this returns."""
        before, after = self._by_name, {each.name: each for each in destinations}
        added_or_changed = [name for name, each in after.items() if each != before.get(name)]
        removed = [name for name in before if name not in after]
        self._by_name = after
        for on_replaced in self._watchers:
            on_replaced([*added_or_changed, *removed])

    def update(self, destinations: Sequence[Destination], *, removed: Sequence[str]) -> None:
        """Adds or replaces some destinations and removes others, at a cost that does not depend on the rest."""
        self._by_name.update((each.name, each) for each in destinations)
        for name in removed:
            del self._by_name[name]
        if names := [*(each.name for each in destinations), *removed]:
            for on_replaced in self._watchers:
                on_replaced(names)
