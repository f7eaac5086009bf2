"""Lists and compares the options of declared captures. Performs no I/O."""

from collections.abc import Iterator, Mapping
from dataclasses import MISSING, fields

from relay.model.captures import Declared, DeclaredQuery, Link

type Option = str | tuple[str, ...] | None


def list_options(declared: Declared) -> dict[str, Option]:
    """Returns the options as text, by name. A table capture's table is its identity, and not an option."""
    options = {each.name: getattr(declared, each.name) for each in fields(declared) if each.name != "table"}
    if isinstance(declared, DeclaredQuery):
        options["sources"] = tuple(
            f"{table}.{_format_link(link)}" for table, links in declared.sources.items() for link in links
        )
        options["ignored"] = tuple(map(str, declared.ignored))
    return options


def describe_options(declared: Declared) -> Iterator[str]:
    """Describes each option that a new capture sets, apart from its name and a query's text and sources."""
    defaults = {each.name: each.default for each in fields(declared) if each.default is not MISSING}
    for name, value in list_options(declared).items():
        if name not in ("topic", "query", "sources") and value != defaults.get(name, MISSING):
            yield f"{name} {_format(name, value)}"


def describe_differences(old: Mapping[str, Option], new: Mapping[str, Option]) -> Iterator[str]:
    """Describes each option that differs. The order of a list has no effect on events."""
    for name, after in new.items():
        before = old[name]
        if isinstance(before, tuple) and isinstance(after, tuple):
            added = (f"+{each}" for each in after if each not in before)
            if changes := [*added, *(f"-{each}" for each in before if each not in after)]:
                yield f"{name} {' '.join(changes)}"
        elif before != after:
            yield (
                "another query" if name == "query" else f"{name} from {_format(name, before)} to {_format(name, after)}"
            )


def _format(name: str, value: Option) -> str:
    if value is None:
        return "all" if name == "columns" else "none"
    return value if isinstance(value, str) else f"[{', '.join(value)}]"


def _format_link(link: Link) -> str:
    return f"{link.column}={link.to}" if link.to else link.column
