"""The base class and helpers shared by the portal's page handlers."""

import contextlib
import re
from collections.abc import Iterator
from dataclasses import dataclass
from datetime import datetime, timedelta

from starlette.exceptions import HTTPException

from relay.config.portal_keys import PortalKeys
from relay.endpoints.scope import TenantScope
from relay.errors import InvalidFieldError, RelayError
from relay.model.endpoints import EndpointPolicy
from relay.operator.endpoints import viewing
from relay.operator.endpoints.resend_position import load_position
from relay.text.times import parse_time
from relay.web.portal.request import PortalRequest
from relay.web.portal.templating import Templating

CHANGE_FAILED_MESSAGE = "The endpoint could not be changed. Reopen it to see its status."
_TIME_OF_DAY = re.compile(r"[T ]\d\d:\d\d(?P<seconds>:\d\d)?$")


@dataclass(frozen=True)
class Pages:
    """Base class of the page handlers. For tenant isolation, they must access tenant data only through `scope`."""

    policy: EndpointPolicy
    keys: PortalKeys
    templating: Templating

    def scope(self, request: PortalRequest) -> TenantScope:
        """Returns a scope that restricts operations to the session's tenant."""
        return TenantScope(request.pool, self.policy, request.tenant, request.session.actor)

    async def endpoint(self, request: PortalRequest) -> viewing.Endpoint:
        """Returns the endpoint named in the request path.

        A read-only session sees only the origin of the endpoint's URL, because the rest can contain a credential.
        """
        return await viewing.show(
            self.scope(request), request.path_params["endpoint"], with_url=not request.session.read_only
        )

    async def endpoints(self, request: PortalRequest) -> list[viewing.Endpoint]:
        """Returns all endpoints of the tenant."""
        return await viewing.list_endpoints(self.scope(request), with_url=not request.session.read_only)

    async def unfinished_resend_url(self, request: PortalRequest, endpoint: viewing.Endpoint) -> str | None:
        """Returns the URL that continues the endpoint's resend of delivered events, if one is unfinished."""
        if (position := await load_position(self.scope(request), endpoint.name)) is None:
            return None
        after = self.keys.encrypt_text(request.tenant_key, position.cursor)
        return request.url(f"/endpoints/{endpoint.name}/resend/delivered", **position.fields, after=after)

    def reveal(self, request: PortalRequest, encrypted: str) -> str:
        """Decrypts a job id or cursor. Raises HTTPException 404 unless it was encrypted for this tenant."""
        text = self.keys.decrypt_text(request.tenant_key, encrypted)
        if text is None:
            raise HTTPException(404)
        return text

    def cursor(self, request: PortalRequest) -> str | None:
        """Returns the decrypted pagination cursor of an event list or a bulk resend, or None on the first page."""
        return self.reveal(request, request.field("after")) if request.field("after") else None


def parse_time_field(request: PortalRequest, name: str) -> datetime | timedelta | None:
    """Parses a field as a timestamp or an age. Returns None if it is empty, and raises HTTPException 400 if invalid."""
    try:
        return parse_time(request.field(name), end=name == "until") if request.field(name) else None
    except ValueError:
        raise HTTPException(400, "Enter a time such as 2026-01-31 08:00.") from None


def parse_until(request: PortalRequest) -> datetime | timedelta | None:
    """Parses the `until` field. The bound is inclusive, so it extends to the end of the given minute or second."""
    until, time_of_day = parse_time_field(request, "until"), _TIME_OF_DAY.search(request.field("until"))
    if not (time_of_day and isinstance(until, datetime)):
        return until
    return until.replace(second=until.second if time_of_day["seconds"] else 59, microsecond=999_999)


@contextlib.contextmanager
def conflict_on_error(message: str) -> Iterator[None]:
    """Turns a rejected operation into HTTP 409 with `message`, because the original text is meant for operators."""
    try:
        yield
    except RelayError as error:
        if type(error) not in {RelayError, InvalidFieldError}:
            raise
        raise HTTPException(409, message) from error
