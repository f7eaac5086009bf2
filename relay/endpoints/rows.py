"""Reads a tenant's endpoints. Also works with a database role that may not read their credentials."""

from typing import NamedTuple

from relay.database.connection.pool import Database
from relay.database.row import Row
from relay.endpoints.explanation import EndpointCondition
from relay.model.destination import LearnedLimits


class EndpointRow(NamedTuple):
    """An endpoint's rows from tenant_endpoints.sql and tenant_credentials.sql. `private` is None for outbox_reader."""

    public: Row
    private: Row | None

    @property
    def condition(self) -> EndpointCondition:
        """The fields of the row that decide whether the endpoint gets requests."""
        row = self.public
        learned = LearnedLimits(row.learned_at_once, round(row.learned_per_s, 1)) if row.learned_at_once else None
        return row.into(EndpointCondition, sealed=(self.private or row).sealed, learned=learned)


async def fetch_endpoint_rows(
    database: Database, tenant: str | None, name: str | None, *, cap: int, needs_credentials: bool = False
) -> list[EndpointRow]:
    """Returns all of the tenant's endpoints, or only the one with `name`. Job counts are capped at `cap`."""
    parameters = {"tenant": tenant, "name": name}
    public, private = ("tenant_endpoints", {**parameters, "cap": cap}), ("tenant_credentials", parameters)
    if needs_credentials:
        rows, credentials = await database.transact(public, private)
    else:
        [rows] = await database.transact(public)
        [credentials] = await database.transact(private) if rows and rows[0].may_read_credentials else [[]]
    by_name = {row.name: row for row in credentials}
    return [EndpointRow(row, by_name.get(row.name)) for row in rows]
