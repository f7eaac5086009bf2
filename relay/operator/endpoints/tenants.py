"""The entry point through which the API and the web pages operate on tenants."""

from relay.config.portal_keys import PortalKeys
from relay.database.connection.pool import Database
from relay.endpoints.scope import TenantScope
from relay.errors import RelayError
from relay.model.endpoints import EndpointPolicy
from relay.model.portal import PortalPolicy
from relay.operator.endpoints.administration import find_tenant
from relay.operator.endpoints.portal_links import PortalSessions


class Tenants:
    """Provides tenant scopes and portal sessions for one database. `name` is "" in single-database mode.

    `policy` is None if the configuration has no `endpoints` section. Every operation then raises RelayError.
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
        """The database, for operations across all tenants. Raises RelayError if endpoints are not configured."""
        self._required_policy()
        return self._database

    @property
    def has_portal(self) -> bool:
        """Whether this replica's configuration has a `portal` section."""
        return self._portal is not None

    @property
    def portal(self) -> PortalSessions:
        """The store of portal links and sessions. The portal itself may be served by another process."""
        keys = PortalKeys(self._required_policy().keys)
        if self._portal is None:
            raise RelayError("this replica's configuration has no portal section")
        return PortalSessions(self._database, self._portal, keys, self._name)

    def scope(self, tenant: str, actor: str = "", why: str | None = None) -> TenantScope:
        """Returns the `TenantScope` for operations on one tenant's endpoints. `actor` is needed only for writes."""
        return TenantScope(self._database, self._required_policy(), tenant, actor, why)

    async def owner_scope(self, name: str, actor: str = "", why: str | None = None) -> TenantScope:
        """Returns the `TenantScope` of the tenant that owns the endpoint `name`. Raises NotFoundError."""
        return self.scope(await find_tenant(self.database, name), actor, why)

    def _required_policy(self) -> EndpointPolicy:
        if self._policy is None:
            raise RelayError("this replica's configuration has no endpoints section")
        return self._policy
