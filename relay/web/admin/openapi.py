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
_REF_TEMPLATE = "#/components/schemas/{model}"
# Response keys whose enums may gain values in later releases. Their schemas must allow any value, so that validating
# clients keep working.
_OPEN_ENUM_KEYS = frozenset({"code", "kind"})
_DESCRIPTION = (
    "Disabled unless `web.admin_token`, `web.viewer_token` or `web.endpoints_token` is set. Counts stop at `cap`: a "
    'count of `cap` means "or more". Ages and durations are in seconds, times in ISO 8601 (UTC). Values cover all '
    "replicas unless described otherwise. Unknown query parameters are ignored, and of a repeated one the last "
    "counts. These are refused with 400, unless the name begins with `_`: a misspelling of a known parameter; a field "
    "that limits a change, such as `dry_run`, in the query instead of the body; and any parameter of a change that "
    "names neither `ids` nor one thing in its path."
)
_TAGS = [
    {"name": "read", "description": "Needs the admin token or the viewer token."},
    {"name": "change", "description": "Needs the admin token. Every change is recorded in the audit log."},
    endpoints.TAG,
]
_TOKEN_DESCRIPTION = "The admin token, the read-only viewer token, or the token for endpoints."  # noqa: S105 - a description, not a secret
_ERROR_DESCRIPTION = (
    "400 for an invalid request, including misspelt parameters; 401 without a valid token; 403 for a token that does "
    "not open the route; 404 for a job or an endpoint that does not exist; 409 if the state of the outbox does not "
    "allow the operation; 413 for a body over 64 KiB; 429 after too many wrong tokens, or tests or resends of a "
    "tenant; 503 while the database is unreachable."
)
_ERROR_SCHEMA = {
    "required": ["error"],
    "properties": {
        "error": {"type": "string", "description": "A message for people."},
        "field": {"type": "string", "description": "The invalid field or parameter, on the routes for endpoints."},
    },
}


def route(guard: Guard, *, multidb: bool) -> Route:
    """Returns the route that serves the OpenAPI document."""

    async def openapi(_: Request, __: Role) -> Response:
        return ApiResponse({**document(multidb=multidb), "servers": [{"url": f"{guard.base}/api"}]})

    return Route("/openapi.json", guard.api(openapi, "viewer", extra_role="endpoints"), methods=["GET"])


@functools.cache
def document(*, multidb: bool = False) -> dict[str, Any]:
    """Builds the OpenAPI document. With `multidb`, paths include the database name."""
    global_operations = declared_operations(databases.DatabasesApi) if multidb else []
    operations = [
        *global_operations,
        *(operation for handlers in _HANDLERS for operation in declared_operations(handlers)),
    ]
    returned, schemas = _response_schemas({operation.returns for operation in operations})
    openapi_operation = {
        "operationId": "openapi",
        "summary": "This document",
        "tags": ["read"],
        "responses": _responses({}),
    }
    paths: dict[str, Any] = {"/openapi.json": {"get": openapi_operation}}
    for operation in operations:
        path, parameters = operation.path, _parameters(operation.parameters, operation.query)
        if multidb and operation not in global_operations:
            path = database_path(path, f"{{{DATABASE_PARAM}}}")
            parameters = [*_parameters(databases.DatabaseParams, []), *parameters]
        paths.setdefault(path, {})[operation.method.lower()] = _operation(
            operation, parameters, returned[operation.returns]
        )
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
            "securitySchemes": {"token": {"type": "http", "scheme": "bearer", "description": _TOKEN_DESCRIPTION}},
            "responses": {"Refused": {"description": _ERROR_DESCRIPTION, "content": _json_content(_ERROR_SCHEMA)}},
            "schemas": schemas,
        },
    }


def _operation(operation: ApiOperation, parameters: list[dict[str, Any]], returned: JsonSchemaValue) -> dict[str, Any]:
    tag = "read" if operation.method == "GET" else "change"
    entry = {
        "operationId": operation.id,
        "summary": operation.summary,
        "description": operation.description,
        "tags": [endpoints.TAG["name"] if operation in declared_operations(endpoints.TenantApi) else tag],
        "parameters": parameters,
        "responses": _responses(returned),
    }
    if operation.body:
        schema = {"additionalProperties": False, **_input_schema(operation.body)}
        entry["requestBody"] = {"required": "required" in schema, "content": _json_content(schema)}
    return {key: value for key, value in entry.items() if value}


def _parameters(model: type[Input], query: list[str]) -> list[dict[str, Any]]:
    parameters = []
    for name, schema in _input_schema(model)["properties"].items():
        location = {"in": "query"} if name in query else {"in": "path", "required": True}
        described = {"description": schema.pop("description")} if "description" in schema else {}
        parameters.append({"name": name, **location, **described, "schema": schema})
    return parameters


def _responses(schema: JsonSchemaValue) -> dict[str, Any]:
    return {
        "200": {"description": "The result.", "content": _json_content(schema)},
        "default": {"$ref": "#/components/responses/Refused"},
    }


def _json_content(schema: JsonSchemaValue) -> dict[str, Any]:
    """Returns the OpenAPI `content` map for a JSON object with this schema."""
    return {"application/json": {"schema": {"type": "object", **schema}}}


def _input_schema(model: type[Input]) -> JsonSchemaValue:
    return _inline_schema(model.model_json_schema(schema_generator=_SchemaGenerator))


def _response_schemas(kinds: set[Any]) -> tuple[dict[Any, JsonSchemaValue], dict[str, JsonSchemaValue]]:
    """Returns the schema of each response type, and the named component schemas that those schemas reference."""
    schemas, definitions = TypeAdapter.json_schemas(
        [(kind, "serialization", TypeAdapter(kind)) for kind in (*kinds, *ADDED_KEYS.values())],
        schema_generator=_SchemaGenerator,
        ref_template=_REF_TEMPLATE,
    )
    named = definitions["$defs"]
    inline = {
        _REF_TEMPLATE.format(model=cls.__name__): named.pop(cls.__name__) for cls in InlineSchema.__subclasses__()
    }
    returned = {kind: _inline_refs(schema, inline) for (kind, _), schema in schemas.items()}
    for kind, added in ADDED_KEYS.items():
        named[kind.__name__]["properties"] |= returned[added]["properties"]
        named[kind.__name__]["required"] += returned[added].get("required", ())
    return returned, named


def _inline_refs(node: Any, inline: dict[str, JsonSchemaValue]) -> Any:
    """Recursively replaces each `$ref` to a schema in `inline` with that schema."""
    if isinstance(node, list):
        return [_inline_refs(child, inline) for child in node]
    if isinstance(node, dict):
        return {key: _inline_refs(child, inline) for key, child in inline.get(node.get("$ref", ""), node).items()}
    return node


def _inline_schema(schema: JsonSchemaValue) -> JsonSchemaValue:
    """Simplifies an object schema for inline use, dropping the title and description derived from its class."""
    for field in schema["properties"].values():
        if "description" in field:
            field["description"] = field["description"].replace("\n", " ")
        # Hide "" and None defaults, which only mean that the field was omitted.
        if field.get("default", "") in {"", None}:
            field.pop("default", None)
        if "anyOf" in field and all(option.keys() == {"type"} for option in field["anyOf"]):
            field["type"] = [option["type"] for option in field.pop("anyOf")]
    return {key: schema[key] for key in ("type", "required", "properties") if key in schema}


def _open_enum(schema: JsonSchemaValue) -> JsonSchemaValue:
    """Turns the schema's `enum` into `examples`, so that other values are allowed too."""
    return {"examples" if key == "enum" else key: value for key, value in schema.items()}


class _SchemaGenerator(GenerateJsonSchema):
    """Generates dataclass schemas that require every field, and allow extra fields from later releases.

    The class docstring becomes the description, with "None" replaced by "null".
    """

    def dataclass_schema(self, schema: Any) -> JsonSchemaValue:
        """Overrides pydantic's schema generation for dataclasses."""
        generated = super().dataclass_schema(schema)
        if issubclass(schema["cls"], InlineSchema):
            return _inline_schema(generated)
        properties = {
            key: _open_enum(field) if key in _OPEN_ENUM_KEYS else field
            for key, field in generated["properties"].items()
        }
        return {
            "type": "object",
            "description": (inspect.getdoc(schema["cls"]) or "").replace("None", "null"),
            "required": list(properties),
            "properties": properties,
        }

    def field_title_should_be_set(self, schema: Any) -> bool:
        """Stops pydantic from generating a title for each field."""
        del schema
        return False
