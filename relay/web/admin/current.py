"""Tracks the current request's database in a context variable, so that one set of handlers serves all databases."""

import contextlib
from collections.abc import Iterator
from contextvars import ContextVar

from relay.telemetry.log import CURRENT_DATABASE
from relay.web.admin.service import AdminService

_SERVICE = ContextVar[AdminService | None]("service", default=None)


@contextlib.contextmanager
def request_scope() -> Iterator[None]:
    """Clears the current database for a new request.

    The request's task may have inherited the context of the previous request on the same HTTP connection.
    """
    service_token, name_token = _SERVICE.set(None), CURRENT_DATABASE.set("")
    try:
        yield
    finally:
        CURRENT_DATABASE.reset(name_token)
        _SERVICE.reset(service_token)


def set_service(service: AdminService) -> None:
    """Sets the current database's service for the rest of the request."""
    _SERVICE.set(service)
    CURRENT_DATABASE.set(service.name)


def get_service() -> AdminService | None:
    """Returns the service of the request's database, or None if the request uses no database."""
    return _SERVICE.get()


def database_name() -> str:
    """Returns the name of the request's database, or "" in single-database mode or if no database is set."""
    return service.name if (service := _SERVICE.get()) else ""


def is_configured(destination: str) -> bool:
    """Whether the destination is configured on this replica for the request's database."""
    return (service := _SERVICE.get()) is not None and service.is_configured(destination)


class DatabaseHandlers:
    """Base class for handlers that use one database. `_service` is the service of the current request's database."""

    @property
    def _service(self) -> AdminService:
        if (service := _SERVICE.get()) is None:
            raise LookupError("the guard of this route chooses no database")
        return service
