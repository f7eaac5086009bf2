"""Decorators that declare API routes. Request validation and the OpenAPI document both derive from the declarations.

A route handler is a method with one of the decorators below. Its docstring is published: the first paragraph is the
OpenAPI summary, and the rest is the description. The handler's arguments are injected by name:

- `parameters`: an `Input` model for the path and query parameters
- `body`: an `Input` model for the JSON body, which every write request has
- `caller`: a `Caller`

The handler returns the response content, and its return annotation defines the response schema.
"""

from collections.abc import Awaitable, Callable, Mapping
from dataclasses import dataclass, fields, is_dataclass
from functools import cached_property, partial
from typing import Any, get_args, get_origin, get_type_hints

from relay.model.destination import Role
from relay.web.admin.inputs import Input
from relay.web.admin.params import JOB_FILTERS

Handler = Callable[..., Awaitable[object]]
# Names that clients might try as filters on any job list, because they are job fields or are filters on other routes. A
# list that does not support such a filter rejects it instead of ignoring it.
_JOB_FILTER_NAMES = ("id", "job_id", "state", "idempotency_key", *(name for name in JOB_FILTERS if name != "sort"))


@dataclass(frozen=True, slots=True)
class Caller:
    """The authenticated client: its token's role, and the `actor` and reason (`why`) for the audit log."""

    role: Role
    actor: str
    why: str | None


class InlineSchema:
    """Marks a dataclass whose schema is inlined in the OpenAPI document, instead of being a named component."""


class ApiOperation:
    """A declared API route. Generated clients name their methods after `operation_id`.

    The keyword arguments supply what cannot be derived from the handler:

    - `body`: the body model, if the handler has no `body` argument and needs only the `caller`
    - `returns`: the response dataclass, if the handler returns it as a dict with extra keys
    - `description`: a description shared by several routes
    - `implied_filters`: values that every listed item has, which clients may therefore pass as redundant filters
    """

    def __init__(
        self,
        method: str,
        path: str,
        operation_id: str,
        handler: Handler,
        *,
        body: type[Input] | None = None,
        returns: object = None,
        description: str = "",
        implied_filters: Mapping[str, str] | None = None,
    ) -> None:
        types = handler.__annotations__
        self.method, self.path, self.id, self.handler = method, path, operation_id, handler
        self.parameters: type[Input] = types.get("parameters", Input)
        self.query = [name for name in self.parameters.field_names() if f"{{{name}}}" not in path]
        self.body: type[Input] | None = types.get("body", body)
        self.returns: Any = returns or types["return"]
        self.implied_filters = implied_filters or {}
        summary, _, rest = (handler.__doc__ or "").partition("\n\n")
        self.summary, self.description = summary.removesuffix("."), description or " ".join(rest.split())

    @cached_property
    def item_fields(self) -> list[str]:
        """The field names of the listed items, if this is a GET route whose first response field is a list, else []."""
        if self.method != "GET" or not is_dataclass(self.returns):
            return []
        first_type = get_type_hints(self.returns)[fields(self.returns)[0].name]
        if get_origin(first_type) is not list or not is_dataclass(item := get_args(first_type)[0]):
            return []
        # Skip `limit`: it is a field of a replay, but as a query parameter it means the page size.
        names = [field.name for field in fields(item) if field.name != "limit"]
        return [*names, *(_JOB_FILTER_NAMES if "entity" in self.query else ())]


def _declare(method: str, path: str, operation_id: str, **keywords: Any) -> Callable[[Handler], ApiOperation]:
    return partial(ApiOperation, method, path, operation_id, **keywords)


get, post, patch, delete = (partial(_declare, method) for method in ("GET", "POST", "PATCH", "DELETE"))


def declared_operations(handlers: type) -> list[ApiOperation]:
    """Returns the operations declared on a class, in declaration order."""
    return [member for member in vars(handlers).values() if isinstance(member, ApiOperation)]
