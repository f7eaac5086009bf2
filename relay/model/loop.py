"""The names of a replica's background loops."""

import enum


class LoopName(enum.StrEnum):
    """Logs, metrics and health probes use these values as labels, and list the loops in this order."""

    # Delivery engine
    CLAIM = enum.auto()
    POLL = "scout"
    POLL_RECENT = "glance"
    FLAG = enum.auto()
    HEARTBEAT = "beat"
    SETTLE = enum.auto()
    RENEW = enum.auto()
    SUPERSEDE = enum.auto()
    RECOVER = enum.auto()

    # Maintenance
    RECLAIM = enum.auto()
    REPAIR = "heal"
    EXPIRE = enum.auto()
    SCAN = enum.auto()
    ROUTE = enum.auto()
    RETAIN = enum.auto()
    REPLAY = enum.auto()
    TIMERS = enum.auto()
    SAMPLE = enum.auto()

    # Tenant endpoints (only if the `endpoints` section is configured)
    ENDPOINT_CLAIM = enum.auto()
    ENDPOINT_POLL = "endpoint_scout"
    ENDPOINT_REPAIR = "endpoint_heal"
    ENDPOINT_CHORES = enum.auto()
    ENDPOINT_LAPSE = enum.auto()
    ENDPOINT_ERASURE = enum.auto()

    # Compares the registered destinations with the configuration
    REGISTRY = enum.auto()

    # Process-wide loops
    RELOAD = enum.auto()
    DATABASES = enum.auto()
