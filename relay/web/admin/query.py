"""What happens to query parameters that a route does not know.

Clients add their own, such as cache busters, so most are ignored. But a filter that is ignored matches every job, so a
misspelt one is refused, and a change of all matching jobs refuses whatever it does not know.
"""

import difflib
from collections.abc import Collection

from starlette.datastructures import QueryParams
from starlette.exceptions import HTTPException

# How similar a misspelt name is at least: one wrong letter in five.
_SIMILAR = 0.8
# Comparing names takes the time of the event loop.
_MOST_NAMES = 100


def resembling(query: QueryParams, known: Collection[str], names: Collection[str]) -> tuple[str, str] | None:
    """Returns the first parameter that is not `known` and resembles one of `names`, together with that name."""
    for given in _unknown(query, known):
        if near := difflib.get_close_matches(given.lower(), names, 1, _SIMILAR):
            return given, near[0]
    return None


def refuse_misspelt(query: QueryParams, known: Collection[str]) -> None:
    """Refuses an unknown parameter that resembles a known one."""
    if found := resembling(query, known, known):
        raise HTTPException(400, f"unknown parameter: {found[0]}; did you mean {found[1]}?")


def refuse_unknown(query: QueryParams, known: Collection[str]) -> None:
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
