"""The database that a request is about. One set of handlers serves all databases, and each handler asks here."""

import contextlib
from collections.abc import Iterator
from contextvars import ContextVar

from relay.telemetry.log import CURRENT_DATABASE
from relay.web.admin.service import AdminService

_SERVICE = ContextVar[AdminService | None]("service", default=None)


@contextlib.contextmanager
def request_scope() -> Iterator[None]:
    """Begins a request without a database. Its task may have inherited that of the connection's previous request."""
    service, name = _SERVICE.set(None), CURRENT_DATABASE.set("")
    try:
        yield
    finally:
        CURRENT_DATABASE.reset(name)
        _SERVICE.reset(service)


def set_service(service: AdminService) -> None:
    """Chooses the database for the rest of the request."""
    _SERVICE.set(service)
    CURRENT_DATABASE.set(service.name)


def database_name() -> str:
    """Returns the name of the request's database; "" for a single database, and outside of any."""
    return service.name if (service := _SERVICE.get()) else ""


def is_configured(destination: str) -> bool:
    """Whether this replica has the destination in the request's database."""
    return (service := _SERVICE.get()) is not None and service.is_configured(destination)


class DatabaseHandlers:
    """The base of all handlers that read or change one database."""

    @property
    def _service(self) -> AdminService:
        if (service := _SERVICE.get()) is None:
            raise LookupError("the guard of this route chooses no database")
        return service
