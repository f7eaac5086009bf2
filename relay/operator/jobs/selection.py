"""The jobs that an operator has selected, by id or with filters."""

from dataclasses import dataclass, fields, replace
from datetime import datetime, timedelta

from relay.database.connection.pool import Database
from relay.errors import RelayError
from relay.model.endpoints import ALL_ENDPOINTS, PREFIX
from relay.text.times import TimeRange

#: The `exact_error` value that selects jobs without a recorded attempt. It cannot match a real error, because those
#: always contain a colon.
UNKNOWN_ERROR = "unknown"


@dataclass(frozen=True, slots=True)
class Selection:
    """The job ids or filters that lists and bulk operations share. A filter that is None matches every job."""

    #: Explicitly selected job ids. A search also applies the other filters to these jobs, but a bulk operation does
    #: not.
    ids: tuple[int, ...] = ()
    #: A destination name, or `ep.*` for all endpoints.
    destination: str | None = None
    #: A topic or a pattern, as in a subscription.
    topic: str | None = None
    entity_key: str | None = None
    #: The time range, which a search applies to `JobQuery.time_column`. A timedelta counts back from the database's
    #: now(), and must be converted with `resolve_range` before it is passed to a statement.
    since: datetime | timedelta | None = None
    until: datetime | timedelta | None = None
    #: A case-insensitive substring of the last error, which has the form `class: detail`.
    error: str | None = None
    idempotency_key: str | None = None
    #: The maximum number of jobs for a bulk operation or replay. `Search` ignores it and takes its own limit.
    limit: int | None = None
    #: Makes a cancellation select unrouted jobs instead of waiting jobs. A search uses `JobQuery.status` instead.
    unrouted: bool = False
    discard_reason: str | None = None
    tenant: str | None = None
    #: Excludes the jobs of all endpoints.
    without_endpoints: bool = False
    #: The entire last error, or UNKNOWN_ERROR.
    exact_error: str | None = None

    @property
    def one_destination(self) -> str | None:
        """The selected destination, or None if there is no destination filter or it is the wildcard `ep.*`."""
        return None if self.destination == ALL_ENDPOINTS else self.destination

    @property
    def first_destination(self) -> str:
        """The destination name at which an index scan for this selection begins; "" to begin at the start."""
        return PREFIX if self.destination == ALL_ENDPOINTS else self.destination or ""

    def reject_all_endpoints(self) -> None:
        """Raises RelayError for `ep.*` without a tenant, so that a bulk change cannot affect every tenant's jobs."""
        if self.destination == ALL_ENDPOINTS and self.tenant is None:
            raise RelayError(
                f"{ALL_ENDPOINTS} selects the endpoints of all tenants and can only be used for listing; to change "
                "jobs, specify a tenant or one endpoint"
            )

    def bounds(self, now: datetime) -> tuple[datetime | None, datetime | None]:
        """Returns `since` and `until` as absolute times. A timedelta is subtracted from `now`."""
        since, until = (now - at if isinstance(at, timedelta) else at for at in (self.since, self.until))
        return since, until

    def time_range(self, now: datetime) -> TimeRange | None:
        """Returns the absolute time range for display, or None if neither `since` nor `until` is set."""
        return None if self.since is None and self.until is None else TimeRange(*self.bounds(now))

    @property
    def filters(self) -> dict[str, object]:
        """The selection's fields as SQL parameters."""
        return {field.name: getattr(self, field.name) for field in fields(self)} | {"ids": list(self.ids)}


async def resolve_range(database: Database, selection: Selection) -> tuple[Selection, TimeRange | None]:
    """Converts a relative `since` or `until` to an absolute time, using the database's clock.

    Returns the converted selection, and its time range if it has one.
    """
    if selection.since is None and selection.until is None:
        return selection, None
    [[(now,)]] = await database.transact(("now", {}))
    since, until = selection.bounds(now)
    return replace(selection, since=since, until=until), selection.time_range(now)


async def pin_range(database: Database, selection: Selection) -> Selection:
    """Returns the selection with an absolute time range that ends no later than now, so newer jobs cannot match."""
    [[(now,)]] = await database.transact(("now", {}))
    since, until = selection.bounds(now)
    return replace(selection, since=since, until=min(until or now, now))
