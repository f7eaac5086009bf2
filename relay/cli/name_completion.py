"""Completes the names of destinations and databases for the shell.

It reads only the keys of the configuration, since the imports of a validation would take a second at each Tab.
"""

import contextlib
import json
import os
import re
from dataclasses import dataclass
from pathlib import Path

import click
from click.shell_completion import CompletionItem

from relay.errors import ConfigError

# Only keys of this form can be names. Any other key must not reach the shell.
_NAME = re.compile(r"[\w.-]+", re.ASCII)


@dataclass(frozen=True, slots=True)
class NameCompleter:
    """The keys of the mapping at `place`."""

    key_path: tuple[str, ...]

    def __call__(self, context: click.Context, _: click.Parameter, incomplete: str) -> list[CompletionItem]:
        """Returns those that begin with `incomplete`; none if the mapping cannot be read."""
        found = self._mapping(context)
        names = filter(_NAME.fullmatch, found if isinstance(found, dict) else ())
        return [CompletionItem(name) for name in sorted(names) if name.startswith(incomplete)]

    def _mapping(self, context: click.Context) -> object:
        # Each key of a section has a variable, which replaces its whole value. The destinations have none.
        if len(self.key_path) > 1 and (text := os.environ.get("_".join(("RELAY", *self.key_path)).upper())):
            with contextlib.suppress(ValueError, RecursionError):
                return json.loads(text)
            return None
        # The same file as in `relay.config.load`.
        file = context.obj or context.find_root().params.get("config") or os.environ.get("RELAY_CONFIG") or "relay.yaml"
        found = _content(Path(file))
        for key in self.key_path:
            found = found.get(key) if isinstance(found, dict) else None
        return found


def _content(file: Path) -> object:
    """Returns what the file says, or None. Only the relay's own reader knows merge keys, and all of JSON."""
    import yaml  # noqa: PLC0415 - no other completion needs it

    with contextlib.suppress(OSError, yaml.YAMLError, RecursionError):
        if b"<<" not in (data := file.read_bytes()):
            return yaml.load(data, yaml.BaseLoader)  # noqa: S506 - it builds only texts
    from relay.config import yaml_file  # noqa: PLC0415 - it is slow to import

    with contextlib.suppress(ConfigError):
        return yaml_file.parse_mapping(str(file), yaml_file.read_text(file), ())[0]
    return None
