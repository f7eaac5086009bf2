"""The form with which a customer adds or changes an endpoint."""

import secrets
from dataclasses import dataclass, field, replace
from typing import Self

from relay.endpoints.validation import validate_filter, validate_url
from relay.errors import InvalidFieldError
from relay.model.endpoints import EndpointPolicy, url_origin
from relay.operator.endpoints.changes import NO_FILTER, EndpointFields
from relay.operator.endpoints.viewing import Endpoint
from relay.web.portal.request import PortalRequest


@dataclass(frozen=True, slots=True)
class EndpointForm:
    """The raw input of the form. `key` is an idempotency key, so that submitting twice adds only one endpoint."""

    url: str = field(default="", repr=False)
    description: str = ""
    topics: tuple[str, ...] = ("*",)
    filter: str = ""
    on_dead: str = "skip"
    headers: str = field(default="", repr=False)
    remove_headers: bool = False
    key: str = field(default_factory=lambda: secrets.token_hex(16))

    @classmethod
    def from_endpoint(cls, endpoint: Endpoint) -> Self:
        """Returns the form prefilled from an endpoint. Header values are secret, so they are left out."""
        filter_text = endpoint.filter_text or ""
        return cls(endpoint.url or "", endpoint.description, tuple(endpoint.topics), filter_text, endpoint.on_dead)

    @classmethod
    def from_request(cls, request: PortalRequest) -> Self:
        """Returns the form, filled with the fields that the browser submitted."""
        topics = tuple(dict.fromkeys(request.fields.getlist("topics")))
        return cls(
            url=request.field("url"),
            description=request.field("description"),
            topics=("*",) if "*" in topics else topics,
            filter=request.field("filter"),
            on_dead=request.field("on_dead") or "skip",
            headers=request.field("headers"),
            remove_headers="remove_headers" in request.fields,
            key=request.field("key")[:32] or secrets.token_hex(16),
        )

    def to_fields(self) -> EndpointFields:
        """Converts the input to endpoint fields. Raises InvalidFieldError if the topics or headers are invalid."""
        if not self.topics:
            raise InvalidFieldError("topics", "choose at least one")
        return EndpointFields(
            self.url, self.topics, self.description, self._headers(), self.filter or NO_FILTER, self.on_dead
        )

    def to_update(self, endpoint: Endpoint) -> EndpointFields:
        """Like `to_fields`, but omits the filter if it is valid and unchanged.

        The form shows a reformatted copy of the stored filter. Saving that copy could fail, although the original was
        accepted.
        """
        if self.filter != endpoint.filter_text:
            return self.to_fields()
        validate_filter(self.filter, stored=endpoint.fault is None)
        return replace(self.to_fields(), filter=None)

    def check_keeps_headers(self, endpoint: Endpoint, policy: EndpointPolicy) -> None:
        """Raises InvalidFieldError if a change of the URL's origin would silently drop the saved headers.

        Header values are never displayed, so the customer could not look them up to enter them again.
        """
        keeps_headers = endpoint.header_names and self._headers() is None
        if keeps_headers and url_origin(validate_url(self.url, policy)) != endpoint.origin:
            raise InvalidFieldError(
                "headers",
                "the URL's scheme, host or port changed, so the saved headers cannot be reused; "
                "enter them again, or choose to remove them",
            )

    def with_new_key(self) -> Self:
        """Returns a copy with a new idempotency key, so that submitting it adds another endpoint."""
        return replace(self, key=secrets.token_hex(16))

    def _headers(self) -> dict[str, str] | None:
        lines = [line.partition(":") for line in self.headers.splitlines() if line.strip()]
        headers = {name.strip(): value.strip() for name, colon, value in lines if colon}
        if len(headers) < len(lines):
            raise InvalidFieldError("headers", "enter one header per line as Name: value, without duplicates")
        return headers if headers or self.remove_headers else None
