"""The names of a replica's loops."""

import enum


class LoopName(enum.StrEnum):
    """The log, the metrics and the health probes show a loop's name in lower case, and list loops in this order."""

    # The engine. SCOUT is the poller, GLANCE the poll for recent jobs, and BEAT the heartbeat.
    CLAIM = enum.auto()
    SCOUT = enum.auto()
    GLANCE = enum.auto()
    FLAG = enum.auto()
    BEAT = enum.auto()
    SETTLE = enum.auto()
    RENEW = enum.auto()
    SUPERSEDE = enum.auto()

    # Maintenance
    RECLAIM = enum.auto()
    HEAL = enum.auto()
    EXPIRE = enum.auto()
    SCAN = enum.auto()
    ROUTE = enum.auto()
    RETAIN = enum.auto()
    REPLAY = enum.auto()
    SAMPLE = enum.auto()

    # Only with the section `endpoints`
    ENDPOINT_CLAIM = enum.auto()
    ENDPOINT_SCOUT = enum.auto()
    ENDPOINT_HEAL = enum.auto()
    ENDPOINT_CHORES = enum.auto()
    ENDPOINT_LAPSE = enum.auto()
    ENDPOINT_ERASURE = enum.auto()

    # The comparison with the configuration
    REGISTRY = enum.auto()

    # The process
    RELOAD = enum.auto()
    DATABASES = enum.auto()
