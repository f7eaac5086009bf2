"""Builds the settings' JSON schema, using each field's docstring as its description.

Pydantic could add these descriptions itself, but it would then parse the source at the start of every command.
"""

import ast
import functools
import inspect
import textwrap
from itertools import pairwise
from typing import Any

from relay.config import Settings
from relay.config.sections import Section


def schema_with_descriptions() -> dict[str, Any]:
    """Returns the JSON schema of `Settings`, with a description for each documented key."""
    schema, waiting = Settings.model_json_schema(), Section.__subclasses__()
    while waiting:
        section = waiting.pop()
        waiting += section.__subclasses__()
        texts = {key: text for base in section.__mro__[::-1] if issubclass(base, Section) for key, text in _texts(base)}
        properties = schema["$defs"].get(section.__name__, {}).get("properties", {})
        for key, field in section.model_fields.items():
            if key in texts and (name := field.alias or key) in properties:
                properties[name] = dict(sorted({**properties[name], "description": texts[key]}.items()))
    return schema


@functools.cache
def _texts(section: type[Section]) -> list[tuple[str, str]]:
    found = []
    for pair in pairwise(ast.parse(textwrap.dedent(inspect.getsource(section))).body[0].body):
        match pair:
            case ast.AnnAssign(target=ast.Name(id=key)), ast.Expr(value=ast.Constant(value=str(text))):
                found.append((key, inspect.cleandoc(text)))
    return found
