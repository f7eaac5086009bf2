"""What the handlers of all pages share."""

import contextlib
from collections.abc import Iterator
from dataclasses import dataclass
from datetime import datetime, timedelta

from starlette.exceptions import HTTPException

from relay.config.portal_keys import PortalKeys
from relay.endpoints.scope import TenantScope
from relay.errors import InvalidFieldError, RelayError
from relay.model.endpoints import EndpointPolicy
from relay.operator.endpoints import viewing
from relay.text.times import parse_time
from relay.web.portal.request import PortalRequest
from relay.web.portal.templating import Templating

CHANGE_FAILED_MESSAGE = "The endpoint could not be changed. Reopen it to see its status."


@dataclass(frozen=True)
class Pages:
    """The base of all handlers. They reach a tenant's rows only through `scope`, whose tenant is the session's."""

    policy: EndpointPolicy
    keys: PortalKeys
    templating: Templating

    def scope(self, request: PortalRequest) -> TenantScope:
        """Returns the tenant of the session."""
        return TenantScope(request.pool, self.policy, request.tenant, request.session.actor)

    async def endpoint(self, request: PortalRequest) -> viewing.Endpoint:
        """Returns the endpoint in the path. A URL's path is a credential, so a read-only session gets the origin."""
        return await viewing.show(
            self.scope(request), request.path_params["endpoint"], with_url=not request.session.read_only
        )

    async def endpoints(self, request: PortalRequest) -> list[viewing.Endpoint]:
        """Returns all endpoints of the tenant."""
        return await viewing.list_endpoints(self.scope(request), with_url=not request.session.read_only)

    def reveal(self, request: PortalRequest, hidden: str) -> str:
        """Returns the job's id or the cursor that a page has hidden. Raises HTTPException 404 for any other text."""
        text = self.keys.decrypt_text(request.tenant_key, hidden)
        if text is None:
            raise HTTPException(404)
        return text

    def cursor(self, request: PortalRequest) -> str | None:
        """Returns the position from which a list or a resend continues, if any."""
        return self.reveal(request, request.field("after")) if request.field("after") else None


def parse_time_field(request: PortalRequest, name: str) -> datetime | timedelta | None:
    """Returns the time or the age in a field. Raises HTTPException 400."""
    try:
        return parse_time(request.field(name), end=name == "until") if request.field(name) else None
    except ValueError:
        raise HTTPException(400, "Enter a time such as 2026-01-31 08:00.") from None


@contextlib.contextmanager
def conflict_on_error(sentence: str) -> Iterator[None]:
    """Replaces the text of an operation's refusal, which speaks to the operator."""
    try:
        yield
    except RelayError as error:
        if type(error) not in {RelayError, InvalidFieldError}:
            raise
        raise HTTPException(409, sentence) from error
