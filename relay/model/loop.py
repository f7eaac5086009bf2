"""The names of a replica's background loops."""

import enum


class LoopName(enum.StrEnum):
    """Logs, metrics and health probes use these values as labels, and list the loops in this order."""

    # Delivery engine
    CLAIM = enum.auto()
    POLL = enum.auto()
    POLL_RECENT = enum.auto()
    FLAG = enum.auto()
    HEARTBEAT = enum.auto()
    LOAD = enum.auto()
    RECHECK = enum.auto()
    SETTLE = enum.auto()
    RENEW = enum.auto()
    SUPERSEDE = enum.auto()
    RECOVER = enum.auto()
    UNPARK = enum.auto()

    # Maintenance
    RECLAIM = enum.auto()
    REPAIR = enum.auto()
    EXPIRE = enum.auto()
    SCAN = enum.auto()
    ROUTE = enum.auto()
    RETAIN = enum.auto()
    REPLAY = enum.auto()
    TIMERS = enum.auto()
    CAPTURES = enum.auto()
    SAMPLE = enum.auto()

    # Tenant endpoints (only if the `endpoints` section is configured)
    ENDPOINT_CLAIM = enum.auto()
    ENDPOINT_POLL = enum.auto()
    ENDPOINT_REPAIR = enum.auto()
    ENDPOINT_CHORES = enum.auto()
    ENDPOINT_LAPSE = enum.auto()
    ENDPOINT_ERASURE = enum.auto()

    # Compares the registered destinations with the configuration
    REGISTRY = enum.auto()

    # Process-wide loops
    RELOAD = enum.auto()
    DATABASES = enum.auto()
