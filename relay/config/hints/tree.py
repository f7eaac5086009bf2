"""Introspects the settings models to list all settings and read their descriptions."""

import ast
import functools
import inspect
import itertools
import re
import sys
from collections.abc import Sequence
from typing import Any, get_args, get_origin

from pydantic import BaseModel

#: Placeholder in a setting path for a user-chosen name or a list index.
ANY = "NAME"
SettingPath = tuple[str, ...]

# Matches the first sentence of a description. A sentence under 30 characters, such as "Time to live (TTL).", is only a
# label, so the match extends to the next sentence.
_SUMMARY = re.compile(r".{30,}?\.(?= [A-Z`])")


@functools.cache
def list_settings(model: type[BaseModel]) -> dict[SettingPath, type[BaseModel]]:
    """Maps the path of every setting to the section class that contains the setting."""
    settings: dict[SettingPath, type[BaseModel]] = {}
    for key, field in model.model_fields.items():
        settings[key,] = model
        if section := _section_in(field.annotation):
            prefix = (key, ANY) if get_origin(field.annotation) in {dict, tuple, list} else (key,)
            settings |= {(*prefix, *path): owner for path, owner in list_settings(section).items()}
    return settings


def generic_path(path: Sequence[str | int], tree: type[BaseModel]) -> SettingPath:
    """Returns a section's path with `ANY` in place of names and indexes."""
    generic: SettingPath = ()
    for part in map(str, path):
        generic += (part if (*generic, part) in list_settings(tree) else ANY,)
    return generic


def setting_summary(path: SettingPath, tree: type[BaseModel]) -> str:
    """Returns the first sentence or two of a setting's description."""
    owner, key = list_settings(tree)[path], path[-1]
    section = _section_in(owner.model_fields[key].annotation)
    declaring = next(base for base in owner.__mro__ if key in inspect.get_annotations(base))
    text = _docstrings(declaring.__module__).get((declaring.__name__, key)) or (section and section.__doc__) or ""
    text = " ".join(text.split())
    return match[0] if (match := _SUMMARY.match(text)) else text


def _section_in(annotation: Any) -> type[BaseModel] | None:
    if isinstance(annotation, type) and issubclass(annotation, BaseModel):
        return annotation
    return next(filter(None, map(_section_in, get_args(annotation))), None)


@functools.cache
def _docstrings(module: str) -> dict[tuple[str, str], str]:
    """Returns field docstrings, by (class, field). pydantic could collect them, but would slow every startup."""
    try:
        source = ast.parse(inspect.getsource(sys.modules[module]))
    except OSError:  # the package was installed without its source files
        return {}
    docstrings = {}
    for section in (node for node in ast.walk(source) if isinstance(node, ast.ClassDef)):
        for pair in itertools.pairwise(section.body):
            match pair:
                case ast.AnnAssign(target=ast.Name(id=key)), ast.Expr(value=ast.Constant(value=str(text))):
                    docstrings[section.name, key] = text
    return docstrings
