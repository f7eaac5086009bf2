"""What happens to query parameters that a route does not know.

Clients add their own, such as cache busters, so most are ignored. But a filter that is ignored matches every job, so
what looks like one is refused, and a change of all matching jobs refuses whatever it does not know.
"""

import difflib
import re
from collections.abc import Collection, Mapping

from starlette.datastructures import QueryParams
from starlette.exceptions import HTTPException

from relay.text.typos import is_typo

# How similar a misspelt name is at least: one wrong letter in five.
_SIMILAR = 0.8
# Comparing names takes the time of the event loop.
_MOST_NAMES = 100
# A word of snake_case, camelCase or filter[brackets].
_WORD = re.compile(r"[A-Z]?[a-z]+|[A-Z]+")
# These words keep a filter's meaning: `tenant_id` means `tenant`, but `topic_not` does not mean `topic`.
_NEUTRAL_WORDS = {"filter", "id", "idempotency", "key", "name"}


def find_similar(query: QueryParams, known: Collection[str], names: Collection[str]) -> tuple[str, str] | None:
    """Returns the first parameter that is not `known` and resembles one of `names`, together with that name."""
    for given in _unknown(query, known):
        if near := difflib.get_close_matches(given.lower(), names, 1, _SIMILAR):
            return given, near[0]
    return None


def reject_misspelled(query: QueryParams, known: Collection[str]) -> None:
    """Refuses an unknown parameter that resembles a known one, or begins with its name, as `tenant_id` does."""
    if found := find_similar(query, known, known) or _extending(query, known):
        given, name = found
        is_meant = is_typo(given, name) or set(_words(given)) <= {*_words(name), *_NEUTRAL_WORDS}
        hint = f"did you mean {name}?" if is_meant else f"accepted parameters: {', '.join(sorted(known))}"
        raise HTTPException(400, f"unknown parameter: {given}; {hint}")


def _extending(query: QueryParams, known: Collection[str]) -> tuple[str, str] | None:
    for given in _unknown(query, known):
        # The pages have no `idempotency_key`, whose filter is named after its last word.
        first, *_ = [word for word in _words(given) if word not in {"filter", "idempotency"}] or [""]
        if first in known and query[given]:
            return given, first
    return None


def reject_unsupported_filters(
    query: QueryParams, known: Collection[str], fields: Collection[str], implied: Mapping[str, str]
) -> None:
    """Refuses an unknown parameter that names one of `fields`, unless all that is listed has this `implied` value."""
    plain = {"".join(_words(name)) + plural for name in fields for plural in ("", "s")}
    for given in _unknown(query, known):
        if "".join(_words(given)).removeprefix("filter") in plain and query[given] not in {"", implied.get(given)}:
            accepted = ", ".join(sorted(known)) or "none"
            raise HTTPException(
                400, f"unknown parameter: {given}; this list has no such filter; accepted parameters: {accepted}"
            )


def _words(name: str) -> list[str]:
    return [word.lower() for word in _WORD.findall(name)]


def reject_unknown(query: QueryParams, known: Collection[str]) -> None:
    """Refuses unknown and repeated parameters, for a change whose jobs are selected by filters."""
    if unknown := _unknown(query, known):
        accepted = ", ".join(sorted(known)) or "none"
        raise HTTPException(400, f"unknown parameter: {', '.join(unknown)}; accepted parameters: {accepted}")
    if repeated := [name for name in known if name != "id" and len(query.getlist(name)) > 1]:
        raise HTTPException(400, f"{', '.join(repeated)}: given more than once")


def _unknown(query: QueryParams, known: Collection[str]) -> list[str]:
    """Returns the unknown names. Those that begin with `_` are left to clients, and never refused."""
    if len(query) > _MOST_NAMES:
        raise HTTPException(400, f"more than {_MOST_NAMES} parameters")
    return sorted(name for name in query if name not in known and not name.startswith("_"))
