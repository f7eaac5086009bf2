"""Starts the comparisons and snapshots of a query capture, which replicas then run. Needs the role outbox_relay."""

import contextlib
from dataclasses import dataclass
from typing import Literal, Self

from relay.captures.queries import list_queries, read_subscribers
from relay.database.connection.errors import CONFLICT_ERRORS
from relay.database.connection.pool import Database
from relay.database.statements import Parameters, as_jsonb
from relay.errors import RelayError
from relay.model.captures import QueryCapture
from relay.operator.captures.snapshot import MAX_COUNTED_ROWS, SnapshotPreview
from relay.text.commands import shell_quote
from relay.text.messages import format_message

# Each try waits up to 2 s for a running batch.
_LOCK_TRIES = 15


@dataclass(frozen=True, slots=True)
class StartedScan:
    """A comparison or snapshot that replicas will run. `is_new` is false if an unfinished snapshot continues."""

    capture: str
    kind: Literal["compare", "snapshot"]
    destination: str | None
    is_new: bool


class Scans:
    """The scans of one query capture. Changes are recorded in the audit log under the name `actor`."""

    def __init__(self, database: Database, capture: QueryCapture, actor: str) -> None:
        self._database, self._capture, self._actor = database, capture, actor

    @classmethod
    async def find(cls, database: Database, name: str, actor: str) -> Self:
        """Raises RelayError unless there is a query capture with this name."""
        for capture in await list_queries(database):
            if capture.topic == name:
                return cls(database, capture, actor)
        message = "{name} is not a query capture; run `relay capture` to list the captures"
        raise RelayError(format_message(message, name=name))

    async def compare(self, *, to_all: bool) -> StartedScan:
        """Requests a comparison. Raises RelayError if it is held and `to_all` is false."""
        return await self._start("compare", None, None, to_all=to_all)

    async def preview(self, destination: str | None) -> SnapshotPreview:
        """Returns what a snapshot would send. Raises RelayError if no destination would receive the jobs."""
        name, topic = self._capture.topic, f"{self._capture.topic}.created"
        if destination is None:
            recipients = (await read_subscribers(self._database, self._capture))[topic]
            error = f"no destination subscribes to {topic}: add {name}.* to the topics of a destination"
        else:
            registry = await self._database.fetch("registry", {})
            recipients = [each.name for each in registry if each.name == destination and not each.retired]
            error = f"the destination {destination} is not registered, or is retired: configure it"
        if not recipients:
            raise RelayError(f"{error}, and run `relay sync`")
        [(documents,)] = await self._database.fetch("query_document_count", {"name": name, "cap": MAX_COUNTED_ROWS})
        examined = sum(
            scan.examined
            for scan in self._capture.scans
            if (scan.kind, scan.destination, scan.finished_at) == ("snapshot", destination, None)
        )
        return SnapshotPreview(name, destination, topic, recipients, documents, examined)

    async def snapshot(self, destination: str | None, backlog: int, *, to_all: bool) -> StartedScan:
        """Starts a snapshot. Raises RelayError if it has no recipient, or has several and `to_all` is false."""
        (await self.preview(destination)).require_consent(to_all=to_all)
        return await self._start("snapshot", destination, backlog, to_all=to_all)

    async def abort(self, destination: str | None) -> bool:
        """Cancels an unfinished snapshot, and returns whether there was one."""
        return await self._change("query_scan_abort", "capture snapshot abort", {"destination": destination})

    async def _start(
        self, kind: Literal["compare", "snapshot"], destination: str | None, backlog: int | None, *, to_all: bool
    ) -> StartedScan:
        name = self._capture.topic
        if self._capture.is_held and not to_all:
            raise RelayError(
                f"the query of {name} has changed, so customers could get an event for every document; to send those "
                f"events, run `relay capture compare {shell_quote(name)} --all`"
            )
        parameters = {"kind": kind, "destination": destination, "to_all": to_all, "backlog": backlog}
        is_new = await self._change("query_scan_start", f"capture {kind}", parameters)
        return StartedScan(name, kind, destination, is_new)

    async def _change(self, statement: str, verb: str, parameters: Parameters) -> bool:
        """Runs a statement that returns whether it changed anything, and writes the audit log if it did."""
        name, destination = self._capture.topic, parameters["destination"]
        operation = {"actor": self._actor, "verb": verb, "job_id": None, "destination": destination}
        for _ in range(_LOCK_TRIES):
            with contextlib.suppress(*CONFLICT_ERRORS):
                async with self._database.transaction() as transaction:
                    [(has_changed,)] = await transaction.fetch(statement, {"name": name, **parameters})
                    if has_changed:
                        await transaction.fetch("operation", {**operation, "detail": as_jsonb({"capture": name})})
                return bool(has_changed)
        raise RelayError(f"nothing was changed, because another transaction keeps {name} locked; try again")
