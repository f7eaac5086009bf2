"""Adds an `EndpointLabel` to the rows of a list, since people do not recognise an endpoint by its generated name."""

from collections.abc import Sequence
from dataclasses import Field, replace
from typing import Any, ClassVar, Protocol, TypeVar

from relay.database.connection.pool import Database
from relay.model.endpoints import EndpointLabel, is_endpoint


class _Listed(Protocol):
    """A dataclass with a `destination` and an `endpoint`."""

    __dataclass_fields__: ClassVar[dict[str, Field[Any]]]

    @property
    def destination(self) -> str | None: ...

    @property
    def endpoint(self) -> EndpointLabel | None: ...


_Row = TypeVar("_Row", bound=_Listed)


async def add_endpoint_labels(database: Database, rows: Sequence[_Row]) -> list[_Row]:
    """Returns the rows with their `endpoint`. It stays None for a configured destination and a deleted endpoint."""
    names = sorted({row.destination for row in rows if row.destination and is_endpoint(row.destination)})
    [found] = await database.transact(("endpoint_labels", {"names": names})) if names else [[]]
    labels = {each.name: each.into(EndpointLabel) for each in found}
    return [replace(row, endpoint=labels.get(row.destination)) for row in rows]
