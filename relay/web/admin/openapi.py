"""The OpenAPI document of the API, derived from the declarations of its routes."""

import functools
import inspect
from typing import Any

from pydantic import TypeAdapter
from pydantic.json_schema import GenerateJsonSchema, JsonSchemaValue
from starlette.requests import Request
from starlette.responses import Response
from starlette.routing import Route

from relay.model.destination import Role
from relay.web.admin.api import ADDED_KEYS, Api
from relay.web.admin.api_router import ApiResponse
from relay.web.admin.destinations import DestinationApi
from relay.web.admin.endpoints import handlers as endpoints
from relay.web.admin.guard import Guard
from relay.web.admin.inputs import Input
from relay.web.admin.multidb import api as databases
from relay.web.admin.operation import ApiOperation, InlineSchema, declared_operations
from relay.web.admin.replay import ReplayApi
from relay.web.multidb.paths import DATABASE_PARAM, database_path

_HANDLERS = (Api, DestinationApi, ReplayApi, endpoints.TenantApi, endpoints.OperatorApi)
_SCHEMA = "#/components/schemas/{model}"
# A later release may add values to these keys of a response, so a client that validates must accept any.
_GROWING = frozenset({"code", "kind"})
_DESCRIPTION = (
    "Disabled unless `web.admin_token`, `web.viewer_token` or `web.endpoints_token` is set. Counts stop at `cap`: a "
    'count of `cap` means "or more". Ages and durations are in seconds, times in ISO 8601 (UTC). Values cover all '
    "replicas unless described as those of the answering replica. Unknown query parameters are ignored, and of a "
    "repeated one the last counts. These are refused with 400, unless the name begins with `_`: a misspelling of a "
    "known parameter; a field that limits a change, such as `dry_run`, in the query instead of the body; and any "
    "parameter of a change that names neither `ids` nor one thing in its path."
)
_TAGS = [
    {"name": "read", "description": "Needs the admin token or the viewer token."},
    {"name": "change", "description": "Needs the admin token. Every change is recorded in the audit log."},
    endpoints.TAG,
]
_TOKEN = "The admin token, the read-only viewer token, or the token for endpoints."  # noqa: S105 - a description
_REFUSED = (
    "400 for an invalid request, including misspelt parameters; 401 without a valid token; 403 for a token that does "
    "not open the route; 404 for a job or an endpoint that does not exist; 409 if the state of the outbox does not "
    "allow the operation; 413 for a body over 64 KiB; 429 after too many wrong tokens, or tests or resends of a "
    "tenant; 503 while the database is unreachable."
)
_ERROR = {
    "required": ["error"],
    "properties": {
        "error": {"type": "string", "description": "A message for people."},
        "field": {"type": "string", "description": "The invalid field or parameter, on the routes for endpoints."},
    },
}


def route(guard: Guard, *, multidb: bool) -> Route:
    """Returns the route of the document, for a single database or for `several`."""

    async def openapi(_: Request, __: Role) -> Response:
        return ApiResponse({**document(multidb=multidb), "servers": [{"url": f"{guard.base}/api"}]})

    return Route("/openapi.json", guard.api(openapi, "viewer", extra_role="endpoints"), methods=["GET"])


@functools.cache
def document(*, multidb: bool = False) -> dict[str, Any]:
    """Returns the document for one database or `several`."""
    of_all = declared_operations(databases.DatabasesApi) if multidb else []
    operations = [*of_all, *(each for handlers in _HANDLERS for each in declared_operations(handlers))]
    returned, schemas = _response_schemas({each.returns for each in operations})
    itself = {"operationId": "openapi", "summary": "This document", "tags": ["read"], "responses": _responses({})}
    paths: dict[str, Any] = {"/openapi.json": {"get": itself}}
    for each in operations:
        path, parameters = each.path, _parameters(each.parameters, each.query)
        if multidb and each not in of_all:
            path = database_path(path, f"{{{DATABASE_PARAM}}}")
            parameters = [*_parameters(databases.DatabaseParams, []), *parameters]
        paths.setdefault(path, {})[each.method.lower()] = _operation(each, parameters, returned[each.returns])
    return {
        "openapi": "3.1.0",
        "info": {
            "title": "Relay admin API",
            "version": "v1",
            "summary": "The data and operations of the dashboard, for programs.",
            "description": f"{_DESCRIPTION} {databases.DESCRIPTION}" if multidb else _DESCRIPTION,
            "license": {"name": "Apache-2.0", "identifier": "Apache-2.0"},
        },
        "servers": [{"url": "/admin/api"}],
        "security": [{"token": []}],
        "tags": _TAGS,
        "paths": paths,
        "components": {
            "securitySchemes": {"token": {"type": "http", "scheme": "bearer", "description": _TOKEN}},
            "responses": {"Refused": {"description": _REFUSED, "content": _json(_ERROR)}},
            "schemas": schemas,
        },
    }


def _operation(operation: ApiOperation, parameters: list[dict[str, Any]], returned: JsonSchemaValue) -> dict[str, Any]:
    tag = "read" if operation.method == "GET" else "change"
    found = {
        "operationId": operation.id,
        "summary": operation.summary,
        "description": operation.description,
        "tags": [endpoints.TAG["name"] if operation in declared_operations(endpoints.TenantApi) else tag],
        "parameters": parameters,
        "responses": _responses(returned),
    }
    if operation.body:
        schema = {"additionalProperties": False, **_input_schema(operation.body)}
        found["requestBody"] = {"required": "required" in schema, "content": _json(schema)}
    return {key: value for key, value in found.items() if value}


def _parameters(model: type[Input], query: list[str]) -> list[dict[str, Any]]:
    found = []
    for name, schema in _input_schema(model)["properties"].items():
        where = {"in": "query"} if name in query else {"in": "path", "required": True}
        described = {"description": schema.pop("description")} if "description" in schema else {}
        found.append({"name": name, **where, **described, "schema": schema})
    return found


def _responses(schema: JsonSchemaValue) -> dict[str, Any]:
    return {
        "200": {"description": "The result.", "content": _json(schema)},
        "default": {"$ref": "#/components/responses/Refused"},
    }


def _json(schema: JsonSchemaValue) -> dict[str, Any]:
    """Returns the content of a body that is a JSON object."""
    return {"application/json": {"schema": {"type": "object", **schema}}}


def _input_schema(model: type[Input]) -> JsonSchemaValue:
    return _in_place(model.model_json_schema(schema_generator=_Schemas))


def _response_schemas(kinds: set[Any]) -> tuple[dict[Any, JsonSchemaValue], dict[str, JsonSchemaValue]]:
    """Returns the schema of each type, and by name the schemas that these refer to."""
    found, definitions = TypeAdapter.json_schemas(
        [(kind, "serialization", TypeAdapter(kind)) for kind in (*kinds, *ADDED_KEYS.values())],
        schema_generator=_Schemas,
        ref_template=_SCHEMA,
    )
    named = definitions["$defs"]
    unnamed = {_SCHEMA.format(model=each.__name__): named.pop(each.__name__) for each in InlineSchema.__subclasses__()}
    returned = {kind: _resolved(schema, unnamed) for (kind, _), schema in found.items()}
    for kind, added in ADDED_KEYS.items():
        named[kind.__name__]["properties"] |= returned[added]["properties"]
        named[kind.__name__]["required"] += returned[added].get("required", ())
    return returned, named


def _resolved(node: Any, unnamed: dict[str, JsonSchemaValue]) -> Any:
    """Returns a schema in which each reference to one of the `unnamed` schemas is replaced by it."""
    if isinstance(node, list):
        return [_resolved(each, unnamed) for each in node]
    if isinstance(node, dict):
        return {key: _resolved(each, unnamed) for key, each in unnamed.get(node.get("$ref", ""), node).items()}
    return node


def _in_place(schema: JsonSchemaValue) -> JsonSchemaValue:
    """Returns the schema of an object without the name and docstring of its class."""
    for each in schema["properties"].values():
        if "description" in each:
            each["description"] = each["description"].replace("\n", " ")
        # These defaults stand for a field that is left out.
        if each.get("default", "") in {"", None}:
            each.pop("default", None)
        if "anyOf" in each and all(option.keys() == {"type"} for option in each["anyOf"]):
            each["type"] = [option["type"] for option in each.pop("anyOf")]
    return {key: schema[key] for key in ("type", "required", "properties") if key in schema}


def _opened(schema: JsonSchemaValue) -> JsonSchemaValue:
    """Returns a schema that names the values of an enumeration, and allows others."""
    return {"examples" if key == "enum" else key: each for key, each in schema.items()}


class _Schemas(GenerateJsonSchema):
    """Describes dataclasses with every field, and allows those of later releases. Docstrings say None for null."""

    def dataclass_schema(self, schema: Any) -> JsonSchemaValue:
        """Implements the interface of pydantic."""
        found = super().dataclass_schema(schema)
        if issubclass(schema["cls"], InlineSchema):
            return _in_place(found)
        properties = {key: _opened(each) if key in _GROWING else each for key, each in found["properties"].items()}
        return {
            "type": "object",
            "description": (inspect.getdoc(schema["cls"]) or "").replace("None", "null"),
            "required": list(properties),
            "properties": properties,
        }

    def field_title_should_be_set(self, schema: Any) -> bool:
        """Implements the interface of pydantic."""
        del schema
        return False
