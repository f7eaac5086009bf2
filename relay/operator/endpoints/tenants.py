"""Gives the API and the pages access to the tenants."""

from relay.config.portal_keys import PortalKeys
from relay.database.connection.pool import Database
from relay.endpoints.scope import TenantScope
from relay.errors import RelayError
from relay.model.endpoints import EndpointPolicy
from relay.model.portal import PortalPolicy
from relay.operator.endpoints.administration import find_tenant
from relay.operator.endpoints.portal_links import PortalSessions


class Tenants:
    """The tenants of the database `name`, which is "" for a single one.

    Without a `policy` the replica has no section `endpoints`, and everything raises RelayError.
    """

    def __init__(
        self, database: Database, name: str, policy: EndpointPolicy | None, portal: PortalPolicy | None
    ) -> None:
        self._name = name
        self._database = database
        self._policy = policy
        self._portal = portal

    @property
    def database(self) -> Database:
        """The database, for what concerns all tenants."""
        self._required_policy()
        return self._database

    @property
    def has_portal(self) -> bool:
        """Whether the replica has the section `portal`."""
        return self._portal is not None

    @property
    def portal(self) -> PortalSessions:
        """The links and sessions of the portal, which any process may serve."""
        keys = PortalKeys(self._required_policy().keys)
        if self._portal is None:
            raise RelayError("this replica's configuration has no portal section")
        return PortalSessions(self._database, self._portal, keys, self._name)

    def scope(self, tenant: str, actor: str = "", why: str | None = None) -> TenantScope:
        """Returns the `TenantScope` for operations on one tenant's endpoints. Only a change needs an `actor`."""
        return TenantScope(self._database, self._required_policy(), tenant, actor, why)

    async def owner_scope(self, name: str, actor: str = "", why: str | None = None) -> TenantScope:
        """Returns the tenant that owns an endpoint. Raises NotFoundError."""
        return self.scope(await find_tenant(self.database, name), actor, why)

    def _required_policy(self) -> EndpointPolicy:
        if self._policy is None:
            raise RelayError("this replica's configuration has no endpoints section")
        return self._policy
