"""Reads a filter that is given on its own, and not as a key of the configuration."""

from collections.abc import Callable

from relay.config import yaml_file
from relay.config.errors import KeyProblem
from relay.config.secrets import is_utf8
from relay.errors import ConfigError
from relay.model.filter import Filter
from relay.rules.matching.filter_syntax import FilterError, parse_filter


def read_filter(source: str, text: str, warn: Callable[[str], None]) -> Filter:
    """Return the filter in YAML or JSON text. Raises ConfigError, which names `source` and the line."""
    if not is_utf8(text):
        raise ConfigError(f"{source}: not UTF-8 text")
    content, origin = yaml_file.parse_mapping(source, text, (), is_filter=True)
    for each in origin.warnings:
        warn(each)
    try:
        return parse_filter(content)
    except FilterError as error:
        raise origin.error([KeyProblem(error.location, str(error))]) from None
