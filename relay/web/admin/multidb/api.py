"""API additions in multi-database mode: the database list, and the `database` path parameter of all other routes."""

from typing import Annotated

from relay.web.admin.inputs import Input, schema_doc
from relay.web.admin.multidb.services import DatabaseServices
from relay.web.admin.multidb.summary import DatabaseList
from relay.web.admin.operation import get

DESCRIPTION = "This relay has several databases. Ids and tenants count within one of them."


class DatabaseParams(Input):
    """Documents the `database` path parameter for OpenAPI. `DatabaseServices.for_request` validates the value."""

    database: Annotated[str, schema_doc(pattern="^[a-z0-9][a-z0-9_-]{0,62}$")]
    """The name of a database. An unknown one is answered with 404, and a path without it with 400."""


class DatabasesApi:
    """The API's route for all databases."""

    def __init__(self, services: DatabaseServices) -> None:
        self._services = services

    @get("/v1/databases", "listDatabases")
    async def listed(self) -> DatabaseList:
        """All databases with their state, troubled ones first.

        Answers after at most 4 s. Databases that are `awaited` are still being asked, so repeat the request. An answer
        is reused for 1 s for each 10 databases. Endpoints are counted separately. A database that sleeps is
        not asked. It has `asleep`, the counts of its last sample and the findings of a recent visit, and its state
        is `asleep` unless it is troubled.
        """
        return await self._services.list_databases()
