"""Lists the settings and reads their descriptions."""

import ast
import functools
import inspect
import itertools
import re
import sys
from collections.abc import Sequence
from typing import Any, get_args, get_origin

from pydantic import BaseModel

#: Stands for a user-chosen name or a list index.
ANY = "NAME"
SettingPath = tuple[str, ...]

# A shorter first sentence, such as "Time to live (TTL).", is only a label, so the summary continues.
_SUMMARY = re.compile(r".{30,}?\.(?= [A-Z`])")


@functools.cache
def list_settings(model: type[BaseModel]) -> dict[SettingPath, type[BaseModel]]:
    """Return the path of every setting, with the section that contains the setting."""
    found: dict[SettingPath, type[BaseModel]] = {}
    for key, field in model.model_fields.items():
        found[key,] = model
        if section := _section_in(field.annotation):
            prefix = (key, ANY) if get_origin(field.annotation) in {dict, tuple, list} else (key,)
            found |= {(*prefix, *path): owner for path, owner in list_settings(section).items()}
    return found


def generic_path(path: Sequence[str | int], tree: type[BaseModel]) -> SettingPath:
    """Return a section's path with `ANY` in place of names and indexes."""
    found: SettingPath = ()
    for part in map(str, path):
        found += (part if (*found, part) in list_settings(tree) else ANY,)
    return found


def setting_summary(path: SettingPath, tree: type[BaseModel]) -> str:
    """Return the beginning of a setting's description."""
    owner, key = list_settings(tree)[path], path[-1]
    section = _section_in(owner.model_fields[key].annotation)
    declaring = next(each for each in owner.__mro__ if key in inspect.get_annotations(each))
    text = _docstrings(declaring.__module__).get((declaring.__name__, key)) or (section and section.__doc__) or ""
    text = " ".join(text.split())
    return found[0] if (found := _SUMMARY.match(text)) else text


def _section_in(annotation: Any) -> type[BaseModel] | None:
    if isinstance(annotation, type) and issubclass(annotation, BaseModel):
        return annotation
    return next(filter(None, map(_section_in, get_args(annotation))), None)


@functools.cache
def _docstrings(module: str) -> dict[tuple[str, str], str]:
    """Return field docstrings by class and field. pydantic could collect them, but would do so at every startup."""
    try:
        source = ast.parse(inspect.getsource(sys.modules[module]))
    except OSError:  # installed without source files
        return {}
    found = {}
    for section in (node for node in source.body if isinstance(node, ast.ClassDef)):
        for pair in itertools.pairwise(section.body):
            match pair:
                case ast.AnnAssign(target=ast.Name(id=key)), ast.Expr(value=ast.Constant(value=str(text))):
                    found[section.name, key] = text
    return found
