"""Adds and changes endpoints for a person, and warns of what is allowed but probably not meant."""

import asyncio
from dataclasses import dataclass, fields, replace

from relay.config.url import host
from relay.endpoints.scope import TenantScope
from relay.errors import ShortageError
from relay.http.connections.resolver import Resolver
from relay.model.endpoints import EndpointPolicy, EndpointWarning
from relay.operator.endpoints import changes, viewing
from relay.operator.endpoints.changes import Added, EndpointFields
from relay.operator.endpoints.viewing import Endpoint
from relay.rules.access.egress import address_error, is_address, is_documentation_name

_DNS_TIMEOUT_S = 2.0
_LOOK_UPS_AT_ONCE = 32

# A name that does not resolve gets the same warning as a refused one, or a tenant could probe for internal names.
_NO_ADDRESS = EndpointWarning(
    "no_allowed_address", "the URL's host does not resolve to an allowed address, so every attempt will fail"
)
_HEADERS_REMOVED = EndpointWarning(
    "headers_removed", "the headers were removed, because the URL's scheme, host or port changed; set them again"
)
_NOT_RETRIED = EndpointWarning(
    "not_retried", "the waiting jobs were not retried, because the tenant has reached its hourly test limit"
)


@dataclass(frozen=True, slots=True)
class ChangedEndpoint(Endpoint):
    """An Endpoint after a change. The change was saved in spite of its `warnings`."""

    warnings: list[EndpointWarning]


class EndpointEditor:
    """Saves endpoints, and adds the warnings. It connects to no endpoint.

    It has resolvers of its own, so names that hang delay no delivery.
    """

    def __init__(self) -> None:
        self._resolver = Resolver(_LOOK_UPS_AT_ONCE)
        self._resolver_for_proxy = Resolver(_LOOK_UPS_AT_ONCE, all_families=True)

    async def add(
        self,
        scope: TenantScope,
        wanted: EndpointFields,
        *,
        secret: str | None = None,
        idempotency_key: str | None = None,
    ) -> Added:
        """Like `changes.add`. A repeated request gets the warnings too, since the first response may have been lost."""
        before = await viewing.list_endpoints(scope, with_url=True)
        added = await changes.add(scope, wanted, secret=secret, idempotency_key=idempotency_key)
        return replace(added, warnings=await self._of_url(scope, added.endpoint, before))

    async def change(self, scope: TenantScope, name: str, wanted: EndpointFields) -> ChangedEndpoint:
        """Like `changes.change`. Only a change that has a URL or headers gets warnings."""
        before = [] if wanted.url is None else await viewing.list_endpoints(scope, with_url=True)
        retried = await changes.write_change(scope, name, wanted)
        changed = await viewing.show(scope, name, with_url=True)
        warnings = [] if wanted.url is None else await self._of_url(scope, changed, before)
        had_headers = any(each.header_names for each in before if each.name == name)
        if had_headers and wanted.headers is None and not changed.header_names:
            warnings.append(_HEADERS_REMOVED)
        if not retried and changed.state == "active":
            warnings.append(_NOT_RETRIED)
        values = {each.name: getattr(changed, each.name) for each in fields(changed)}
        return ChangedEndpoint(**values, warnings=warnings)

    async def _of_url(self, scope: TenantScope, saved: Endpoint, existing: list[Endpoint]) -> list[EndpointWarning]:
        if saved.url is None:
            return []
        warnings = [_NO_ADDRESS] if await self._lacks_address(host(saved.url), scope.policy) else []
        if duplicate := next((each for each in existing if each.url == saved.url and each.name != saved.name), None):
            text = f"{duplicate.name} has the same URL, so events that both endpoints subscribe to will arrive twice"
            warnings.append(EndpointWarning("duplicate_url", text))
        return warnings

    async def _lacks_address(self, name: str, policy: EndpointPolicy) -> bool:
        """Whether the sender would find no allowed address now. False if the answer is not known in time."""
        if is_documentation_name(name) or (policy.proxy and policy.proxy.enforces_egress and not is_address(name)):
            return False
        resolver = self._resolver_for_proxy if policy.proxy else self._resolver
        try:
            async with asyncio.timeout(_DNS_TIMEOUT_S):
                addresses = await resolver.resolve(name)
        except (TimeoutError, ShortageError):
            return False
        except OSError:
            return True
        return all(address_error(each, policy.template.egress) for each in addresses)
