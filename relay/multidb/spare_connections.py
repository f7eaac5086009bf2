"""Whether a server has connections for a further database, beside those that the application needs."""

from typing import NamedTuple

_RESERVED_SHARE = 10
# Up to this many databases take too few connections to be the cause of a full server.
_FEW = 3


class ConnectionCounts(NamedTuple):
    """The connections of a server; see connection_counts.sql."""

    max_connections: int
    allowed: int
    used: int
    own: int


def is_exempt(databases: int, reserve: int | None) -> bool:
    """Whether a replica may have this number of open `databases` at a server, however full that is.

    `reserve` is None unless the user has set it. Such a reserve holds for every database but the first.
    """
    return reserve == 0 or databases <= (_FEW if reserve is None else 1)


def connection_reserve_error(
    counts: ConnectionCounts, *, databases: int, per_database: int, reserve: int | None, sleeps: bool
) -> str | None:
    """Returns why the server has no room for this number of open `databases`; None if it has.

    Each of them needs `each` connections. The replica counts with at least that sum, since a database that was just
    opened still lacks some.
    """
    reserve = counts.max_connections // _RESERVED_SHARE if reserve is None else reserve
    free = counts.allowed - (counts.used - counts.own) - max(counts.own, databases * per_database)
    if free >= reserve:
        return None
    return (
        f"its server would have {max(0, free)} of {counts.max_connections} connections free, but database.connection_reserve "
        f"reserves {reserve} for applications: {server_full_advice(sleeps=sleeps)}"
    )


def server_full_advice(*, sleeps: bool) -> str:
    """Returns the advice for an operator whose server has no connections left."""
    fewer = "lower database.max_awake" if sleeps else "set database.sleep_after_s"
    return f"{fewer}, raise max_connections, or run fewer replicas"
