"""Shell completion for destination and database names.

The names are read from the configuration file without validating it, because importing the validation code would add a
second to every Tab press.
"""

import contextlib
import json
import os
import re
import warnings
from dataclasses import dataclass
from pathlib import Path

import click
from click.shell_completion import CompletionItem
lazy from ruamel.yaml import YAML

lazy from relay.text.yaml_scanner import SpecScanner

# Completion does not validate the configuration, so only names that match this pattern are passed to the shell.
_NAME_PATTERN = re.compile(r"[\w.-]+", re.ASCII)


@dataclass(frozen=True, slots=True)
class NameCompleter:
    """A click `shell_complete` callback that offers the keys of the configuration mapping at `key_path`."""

    key_path: tuple[str, ...]

    def __call__(self, context: click.Context, _: click.Parameter, incomplete: str) -> list[CompletionItem]:
        """Returns the names that start with `incomplete`, or an empty list if the configuration cannot be read."""
        mapping = self._read_mapping(context)
        names = filter(_NAME_PATTERN.fullmatch, map(str, mapping) if isinstance(mapping, dict) else ())
        return [CompletionItem(name) for name in sorted(names) if name.startswith(incomplete)]

    def _read_mapping(self, context: click.Context) -> object:
        # An environment variable such as RELAY_DATABASES_NAMED overrides the whole value of a setting within a section.
        # The top-level `destinations` mapping has no such variable.
        if len(self.key_path) > 1 and (text := os.environ.get("_".join(("RELAY", *self.key_path)).upper())):
            with contextlib.suppress(ValueError, RecursionError):
                return json.loads(text)
            return None
        # This must select the same configuration file as `relay.config.load`.
        file = context.obj or context.find_root().params.get("config") or os.environ.get("RELAY_CONFIG") or "relay.yaml"
        node = _parse_file(Path(file))
        for key in self.key_path:
            node = node.get(key) if isinstance(node, dict) else None
        return node


def _parse_file(file: Path) -> object:
    """Returns the parsed configuration file, or None if it is unreadable or invalid."""
    # ruamel.yaml raises many types of exception, and its errors and warnings quote the file, which may contain secrets.
    with contextlib.suppress(Exception), warnings.catch_warnings(action="ignore"):
        yaml = YAML(typ="safe", pure=True)
        yaml.Scanner = SpecScanner
        return yaml.load(file)
    return None
