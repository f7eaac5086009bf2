"""Checks that a server has enough connections to open another database and still leave a reserve for applications."""

from typing import NamedTuple

_DEFAULT_RESERVE_DIVISOR = 10
# By default, a replica opens this many databases on a server without checking for free connections. So few databases
# cannot be the reason that a server is full.
_EXEMPT_DATABASES = 3


class ConnectionCounts(NamedTuple):
    """The connections of a server; see connection_counts.sql."""

    max_connections: int
    allowed: int
    used: int
    own: int


def is_exempt(databases: int, reserve: int | None) -> bool:
    """Whether a replica may open this many databases on a server without checking for free connections.

    `reserve` is `database.connection_reserve`, or None if that is not set. An explicit reserve exempts only the first
    database, and a reserve of 0 disables the check.
    """
    return reserve == 0 or databases <= (_EXEMPT_DATABASES if reserve is None else 1)


def connection_reserve_error(
    counts: ConnectionCounts, *, databases: int, per_database: int, reserve: int | None, sleeps: bool
) -> str | None:
    """Returns an error message if this many open databases would cut into the connection reserve, otherwise None.

    The replica is assumed to use at least `per_database` connections for each database, because a database that was
    just opened does not have all its connections yet.
    """
    reserve = counts.max_connections // _DEFAULT_RESERVE_DIVISOR if reserve is None else reserve
    free = counts.allowed - (counts.used - counts.own) - max(counts.own, databases * per_database)
    if free >= reserve:
        return None
    return (
        f"its server would have {max(0, free)} of {counts.max_connections} connections free, "
        f"but database.connection_reserve reserves {reserve} for applications: {server_full_advice(sleeps=sleeps)}"
    )


def server_full_advice(*, sleeps: bool) -> str:
    """Returns the advice for an operator whose server has no connections left."""
    remedy = "lower database.max_awake" if sleeps else "set database.sleep_after_s"
    return f"{remedy}, raise max_connections, or run fewer replicas"
