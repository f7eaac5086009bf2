"""Parses a standalone payload filter, such as a command-line argument, outside the configuration file."""

from collections.abc import Callable

from relay.config import yaml_file
from relay.config.errors import KeyProblem
from relay.config.secrets import is_utf8
from relay.errors import ConfigError
from relay.model.filter import Filter
from relay.rules.matching.filter_syntax import FilterError, parse_filter


def read_filter(source: str, text: str, warn: Callable[[str], None]) -> Filter:
    """Parses a filter from YAML or JSON. Raises ConfigError, whose message includes `source` and the line number."""
    if not is_utf8(text):
        raise ConfigError(f"{source}: not UTF-8 text")
    content, origin = yaml_file.parse_mapping(source, text, (), is_filter=True)
    for warning in origin.warnings:
        warn(warning)
    try:
        return parse_filter(content)
    except FilterError as error:
        raise origin.error([KeyProblem(error.location, str(error))]) from None
