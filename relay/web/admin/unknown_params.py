"""Checks for unknown query parameters.

Most are ignored, because clients add their own, such as cache busters. However, ignoring a filter would match every
job, so parameters that look like filters are rejected. A write that selects jobs by filter rejects every unknown
parameter.
"""

import difflib
import re
from collections.abc import Collection, Mapping

from starlette.datastructures import QueryParams
from starlette.exceptions import HTTPException

from relay.text.typos import is_typo

# The minimum difflib similarity for a name to count as a misspelling: about one wrong letter in five.
_MIN_SIMILARITY = 0.8
# Limits the number of query parameters, because fuzzy matching blocks the event loop.
_MAX_PARAMETERS = 100
# Matches each word in a snake_case, camelCase or filter[brackets] name.
_WORD = re.compile(r"[A-Z]?[a-z]+|[A-Z]+")
# Adding these words to a filter's name does not change its meaning: `tenant_id` means `tenant`, unlike `tenant_not`.
_NEUTRAL_WORDS = {"filter", "id", "idempotency", "key", "name"}


def find_similar(query: QueryParams, known: Collection[str], names: Collection[str]) -> tuple[str, str] | None:
    """Returns the first parameter that is not `known` and resembles one of `names`, together with that name."""
    for parameter in _unknown_names(query, known):
        if matches := difflib.get_close_matches(parameter.lower(), names, 1, _MIN_SIMILARITY):
            return parameter, matches[0]
    return None


def reject_misspelled(query: QueryParams, known: Collection[str]) -> None:
    """Rejects an unknown parameter that resembles a known one or starts with a known name, such as `tenant_id`."""
    if similar := find_similar(query, known, known) or _find_prefixed(query, known):
        parameter, name = similar
        is_likely_intended = is_typo(parameter, name) or set(_words(parameter)) <= {*_words(name), *_NEUTRAL_WORDS}
        hint = f"did you mean {name}?" if is_likely_intended else f"accepted parameters: {', '.join(sorted(known))}"
        raise HTTPException(400, f"unknown parameter: {parameter}; {hint}")


def _find_prefixed(query: QueryParams, known: Collection[str]) -> tuple[str, str] | None:
    for parameter in _unknown_names(query, known):
        # Skip these prefixes, so that `filter[topic]` matches `topic`, and `idempotency_key` matches the dashboard's
        # `key`.
        first, *_ = [word for word in _words(parameter) if word not in {"filter", "idempotency"}] or [""]
        if first in known and query[parameter]:
            return parameter, first
    return None


def reject_unsupported_filters(
    query: QueryParams, known: Collection[str], fields: Collection[str], implied: Mapping[str, str]
) -> None:
    """Rejects an unknown parameter that looks like a filter on one of `fields`.

    The parameter is allowed if it is empty, or if `implied` says that every listed item has that value anyway, as with
    `status=dead` on the dead-letter list.
    """
    normalized = {"".join(_words(name)) + plural for name in fields for plural in ("", "s")}
    for parameter in _unknown_names(query, known):
        if "".join(_words(parameter)).removeprefix("filter") in normalized and query[parameter] not in {
            "",
            implied.get(parameter),
        }:
            accepted = ", ".join(sorted(known)) or "none"
            raise HTTPException(
                400, f"unknown parameter: {parameter}; this list has no such filter; accepted parameters: {accepted}"
            )


def _words(name: str) -> list[str]:
    return [word.lower() for word in _WORD.findall(name)]


def reject_unknown(query: QueryParams, known: Collection[str]) -> None:
    """Rejects all unknown and repeated parameters. Used for writes, where an ignored filter would change too much."""
    if unknown := _unknown_names(query, known):
        accepted = ", ".join(sorted(known)) or "none"
        raise HTTPException(400, f"unknown parameter: {', '.join(unknown)}; accepted parameters: {accepted}")
    if repeated := [name for name in known if name != "id" and len(query.getlist(name)) > 1]:
        raise HTTPException(400, f"{', '.join(repeated)}: given more than once")


def _unknown_names(query: QueryParams, known: Collection[str]) -> list[str]:
    """Returns the unknown parameter names. Names that start with `_` are reserved for clients, and always ignored."""
    if len(query) > _MAX_PARAMETERS:
        raise HTTPException(400, f"more than {_MAX_PARAMETERS} parameters")
    return sorted(name for name in query if name not in known and not name.startswith("_"))
