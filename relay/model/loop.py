"""The names of a replica's loops."""

import enum


class LoopName(enum.StrEnum):
    """The log, the metrics and the health probes show a loop by its value, and list loops in this order."""

    # The engine.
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

    # Only with the section `endpoints`
    ENDPOINT_CLAIM = enum.auto()
    ENDPOINT_POLL = "endpoint_scout"
    ENDPOINT_REPAIR = "endpoint_heal"
    ENDPOINT_CHORES = enum.auto()
    ENDPOINT_LAPSE = enum.auto()
    ENDPOINT_ERASURE = enum.auto()

    # The comparison with the configuration
    REGISTRY = enum.auto()

    # The process
    RELOAD = enum.auto()
    DATABASES = enum.auto()
