"""Gives each request the service of the database that its path names."""

from collections.abc import Callable
from dataclasses import dataclass

from starlette.exceptions import HTTPException
from starlette.requests import Request

from relay.database.connection.pool import Database
from relay.operator.pools import Pools
from relay.web.admin.databases.paths import PARAMETER, in_database
from relay.web.admin.service import AdminService


@dataclass(frozen=True, slots=True)
class Services:
    """Several databases. `create` returns the service for a pool and its name; a service keeps no state of its own."""

    pools: Pools
    create: Callable[[Database, str], AdminService]
    replica: str
    has_endpoints: bool

    async def named_by(self, base: str, request: Request) -> AdminService:
        """Returns the service for a request below `base`. Raises HTTPException 400 or NotFoundError."""
        if (name := request.path_params.get(PARAMETER)) is None:
            wanted = base + in_database(request.scope["path"].removeprefix(base), "NAME")
            raise HTTPException(400, f"this relay has several databases, so the path must name one: {wanted}")
        return self.create(await self.pools.get(name), name)
