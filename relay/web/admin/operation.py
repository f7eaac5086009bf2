"""Declares the routes of the API. Both the checks of a request and the OpenAPI document follow from a declaration.

A route is a method with one of the decorators below. Its docstring is public: the first paragraph is the summary, and
the rest the description. It asks for what it needs by the names of its arguments:

- `parameters`: an `Input` for the path and the query
- `body`: an `Input` for the JSON body, which every change has
- `caller`: a `Caller`

It returns the content of the response, which its return type describes.
"""

from collections.abc import Awaitable, Callable, Mapping
from dataclasses import dataclass, fields, is_dataclass
from functools import cached_property, partial
from typing import Any, get_args, get_origin, get_type_hints

from relay.model.destination import Role
from relay.web.admin.inputs import Input
from relay.web.admin.params import JOB_FILTERS

Handler = Callable[..., Awaitable[object]]
# What clients know of a job from other routes, and may try on any list of jobs.
_OF_JOBS = ("id", "job_id", "state", "idempotency_key", *(name for name in JOB_FILTERS if name != "sort"))


@dataclass(frozen=True, slots=True)
class Caller:
    """The role of a request's token. `actor` and `why` are for the audit log."""

    role: Role
    actor: str
    why: str | None


class InlineSchema:
    """Marks a dataclass that the OpenAPI document describes in place, without a name among its schemas."""


class ApiOperation:
    """One route. Generated clients name their methods after its `operation_id`.

    The keywords say what the handler itself does not: the `body` if it needs only the `caller` from it, the dataclass
    that it `returns` as a dict with added keys, and a `description` that several routes share. A list `implies`
    the values that all its items have, so a client may pass them as filters.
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
        """The fields of the items, if the route reads a list. A response of a list has it as its first key."""
        if self.method != "GET" or not is_dataclass(self.returns):
            return []
        first = get_type_hints(self.returns)[fields(self.returns)[0].name]
        if get_origin(first) is not list or not is_dataclass(item := get_args(first)[0]):
            return []
        # A replay has the field `limit`, but as a parameter that means the size of a page.
        own = [each.name for each in fields(item) if each.name != "limit"]
        return [*own, *(_OF_JOBS if "entity" in self.query else ())]


def _declare(method: str, path: str, operation_id: str, **keywords: Any) -> Callable[[Handler], ApiOperation]:
    return partial(ApiOperation, method, path, operation_id, **keywords)


get, post, patch, delete = (partial(_declare, method) for method in ("GET", "POST", "PATCH", "DELETE"))


def declared_operations(handlers: type) -> list[ApiOperation]:
    """Returns the routes that a class declares, in their order."""
    return [each for each in vars(handlers).values() if isinstance(each, ApiOperation)]
