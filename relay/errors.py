"""Errors that an operator can act on; their text says what happened, with which value, and what to do."""

import enum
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
    """Why the value of a field is refused. `LIMIT_REACHED` means that the tenant already has as many endpoints as it may."""

    INVALID = enum.auto()
    LIMIT_REACHED = enum.auto()


class RelayError(Exception):
    """An error that is printed without a traceback."""


class ConfigError(RelayError):
    """The configuration is invalid; the text has one line for each fault, with its key path."""


class InvalidFieldError(RelayError):
    """A value that was entered for an endpoint is invalid; the text is its `field`, then the `sentence`."""

    def __init__(self, field: str, message: str, code: FieldErrorCode = FieldErrorCode.INVALID) -> None:
        super().__init__(f"{field}: {message}")
        self.field = field
        self.message = message
        self.code = code


class NotFoundError(RelayError):
    """The tenant has no such endpoint or job. The text is the same if another tenant has it."""


class UnknownDestinationError(RelayError):
    """A destination is neither configured nor registered in this database."""


class QuotaExceededError(RelayError):
    """A tenant has started as many tests or resends as it may. It may start more in `retry_after_s` seconds."""

    def __init__(self, sentence: str, *, retry_after_s: float) -> None:
        super().__init__(sentence)
        self.retry_after_s = retry_after_s


class UnreadableCredentialsError(RelayError):
    """The credentials of an endpoint cannot be decrypted, since their key is missing or their row was damaged."""


class StoppedError(RelayError):
    """A signal stopped the command before it was finished; the text says what it left unchanged."""


class OutputError(RelayError):
    """Standard output cannot be written. With `broken_pipe` its reader has closed it, which is no fault."""

    def __init__(self, sentence: str, *, broken_pipe: bool) -> None:
        super().__init__(sentence)
        self.broken_pipe = broken_pipe


class SchemaError(RelayError):
    """The database schema is missing, or this version cannot use it."""


class DatabaseUnavailableError(RelayError):
    """The database is unreachable or refuses this user; the text says which host and why."""


class ShortageError(RelayError):
    """This process lacks a resource that a request needs, which says nothing about the receiver."""

    def __init__(self, resource: Resource) -> None:
        self.resource = resource
        self.remedy = _REMEDIES[resource]
        super().__init__(f"this process has run out of {resource}; {self.remedy}")


class ProxyDownError(ShortageError):
    """The proxy of the endpoints does not work. A tenant may read the text; `why` is only for the operator."""

    def __init__(self, why: str, *, is_overloaded: bool = False) -> None:
        super().__init__("proxy")
        self.why = why
        self.is_overloaded = is_overloaded
        if is_overloaded:  # `relay check` may well find the proxy working
            self.remedy = f"endpoints.proxy is overloaded ({why}), so jobs wait: raise the proxy's limits"
        self.args = ("webhooks cannot be sent right now, through no fault of the endpoint; try again in a minute",)


class UnsentError(RelayError):
    """An attempt ends before its request was written, through nobody's fault. Its job waits again."""


class ExpiredError(UnsentError):
    """A job expired while its attempt waited for a connection or an access token, so its request was not written."""


class LaneContentionError(RelayError):
    """The holders of some lanes changed repeatedly before they could be locked."""
