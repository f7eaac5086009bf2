"""Errors that an operator can act on. Each message states what happened, the value involved, and what to do."""

import enum
from collections.abc import Collection
from typing import Literal

Resource = Literal["file descriptors", "local ports", "memory", "threads", "name look-ups", "CPU time", "proxy"]

_REMEDIES: dict[Resource, str] = {
    "file descriptors": "raise the open file limit (`ulimit -n`, or LimitNOFILE in systemd) and restart, or lower "
    "replica.connection_budget",
    "local ports": "widen net.ipv4.ip_local_port_range, lower max_in_flight, or let receivers keep connections alive",
    "memory": "raise the memory limit, or lower replica.connection_budget and replica.payload_budget_bytes",
    "threads": "raise the process limit (`ulimit -u`, TasksMax in systemd, or the pod's PID limit)",
    "name look-ups": "too many DNS lookups are hanging: fix the resolver, or shorten its timeout in resolv.conf",
    "CPU time": "TLS handshakes are queued for too long: add replicas, or raise the CPU limit",
    "proxy": "endpoints.proxy does not work, so endpoint deliveries are on hold: run `relay check` to find the cause",
}


class FieldErrorCode(enum.Enum):
    """Why a field's value was rejected. `LIMIT_REACHED` means that the tenant has reached its endpoint limit."""

    INVALID = enum.auto()
    LIMIT_REACHED = enum.auto()


class RelayError(Exception):
    """An error that is printed without a traceback."""


class ConfigError(RelayError):
    """The configuration is invalid. The message has one line per error, with the key path."""


class InvalidFieldError(RelayError):
    """A value entered for an endpoint is invalid. The error text has the form `field: message`."""

    def __init__(self, field: str, message: str, code: FieldErrorCode = FieldErrorCode.INVALID) -> None:
        super().__init__(f"{field}: {message}")
        self.field = field
        self.message = message
        self.code = code


class NotFoundError(RelayError):
    """The tenant has no such endpoint or job. The message does not reveal whether another tenant owns it."""


class UnknownDestinationError(RelayError):
    """A destination is neither configured nor registered in this database."""


class QuotaExceededError(RelayError):
    """A tenant has used up its quota of test deliveries or resends, and can try again in `retry_after_s` seconds."""

    def __init__(self, message: str, *, retry_after_s: float) -> None:
        super().__init__(message)
        self.retry_after_s = retry_after_s


class OrderAtRiskError(RelayError):
    """A redrive or routing has queued jobs that may arrive after a newer job, and could not withdraw them."""

    def __init__(self, ids: Collection[int]) -> None:
        jobs = f"job{'s' * (len(ids) > 1)} {', '.join(map(str, ids))}"
        super().__init__(
            f"the jobs of the last batch were queued, but {jobs} could not be withdrawn and may arrive after a newer "
            "job of the same entity; look for a session that locks outbox.job, and cancel the jobs that are still "
            "waiting; after a delivery, resend the entity's newest job"
        )


class UnreadableCredentialsError(RelayError):
    """An endpoint's credentials cannot be decrypted, because the encryption key is missing or the row is corrupt."""


class StoppedError(RelayError):
    """A signal stopped the command before it finished. The message states what was left unchanged."""


class OutputError(RelayError):
    """Writing to standard output failed. `broken_pipe` means that the reader closed it, which is not a failure."""

    def __init__(self, message: str, *, broken_pipe: bool) -> None:
        super().__init__(message)
        self.broken_pipe = broken_pipe


class SchemaError(RelayError):
    """The database schema is missing, or this version cannot use it."""


class TableLockedError(SchemaError):
    """A schema change could not get its locks.

    It must lock `tables` against writes, and the subset `exclusive` against reads as well.
    """

    def __init__(self, message: str, tables: Collection[str], exclusive: Collection[str]) -> None:
        super().__init__(message)
        self.tables = tables
        self.exclusive = exclusive


class DatabaseUnavailableError(RelayError):
    """The database is unreachable or rejected the login. The message includes the host and the reason."""


class ShortageError(RelayError):
    """This process has run out of a local resource that a request needs. The receiver is not at fault."""

    def __init__(self, resource: Resource) -> None:
        self.resource = resource
        self.remedy = _REMEDIES[resource]
        super().__init__(f"this process has run out of {resource}; {self.remedy}")


class ProxyDownError(ShortageError):
    """The proxy for tenant endpoints is not working. The message is safe for tenants; `why` is for operators only."""

    def __init__(self, why: str, *, is_overloaded: bool = False) -> None:
        super().__init__("proxy")
        self.why = why
        self.is_overloaded = is_overloaded
        if is_overloaded:  # the default remedy, `relay check`, may find nothing wrong with an overloaded proxy
            self.remedy = f"endpoints.proxy is overloaded ({why}), so jobs wait: raise the proxy's limits"
        self.args = ("webhooks cannot be sent right now, through no fault of the endpoint; try again in a minute",)


class UnsentError(RelayError):
    """An attempt ended before its request was sent. This is not a failure, and the job returns to the queue."""


class ExpiredError(UnsentError):
    """A job expired while waiting for a connection or an access token, so its request was not sent."""


class LaneContentionError(RelayError):
    """Some lanes (per-entity job queues) could not be locked, because their first jobs kept changing."""
