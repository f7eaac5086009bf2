"""Reads the endpoints of a tenant, also with a role that may not read their credentials."""

from typing import NamedTuple

from relay.database.connection.pool import Database
from relay.database.row import Row
from relay.endpoints.explanation import EndpointCondition
from relay.model.destination import Learned


class EndpointRow(NamedTuple):
    """A row of tenant_endpoints.sql, and that of tenant_credentials.sql, which outbox_reader does not get."""

    public: Row
    private: Row | None

    @property
    def condition(self) -> EndpointCondition:
        """The fields of the row that decide whether the endpoint gets requests."""
        row = self.public
        learned = Learned(row.learned_at_once, round(row.learned_per_s, 1)) if row.learned_at_once else None
        return row.into(EndpointCondition, sealed=(self.private or row).sealed, learned=learned)


async def fetch_endpoint_rows(
    database: Database, tenant: str | None, name: str | None, *, cap: int, needs_credentials: bool = False
) -> list[EndpointRow]:
    """Returns all endpoints of the tenant, or the one with `name`. The counts of their jobs stop at `cap`."""
    which = {"tenant": tenant, "name": name}
    public, private = ("tenant_endpoints", {**which, "cap": cap}), ("tenant_credentials", which)
    if needs_credentials:
        rows, credentials = await database.transact(public, private)
    else:
        [rows] = await database.transact(public)
        [credentials] = await database.transact(private) if rows and rows[0].may_read_credentials else [[]]
    by_name = {each.name: each for each in credentials}
    return [EndpointRow(row, by_name.get(row.name)) for row in rows]
