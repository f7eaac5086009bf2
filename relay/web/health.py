"""The health probes `/startupz`, `/readyz` and `/livez`. Each lists the reasons for a failure, one on each line.

An unreachable receiver fails none of them: backoff, circuit breakers and dead letters deal with that. Nor does one of
several databases that cannot be used, since a restart or a failed rollout would harm the others.
"""

import time
from collections.abc import Callable, Mapping, Sequence
from typing import Any, Protocol

from starlette.requests import Request
from starlette.responses import PlainTextResponse
from starlette.routing import Route

from relay.database.schema.migration import SchemaComparison
from relay.model.loop import LoopName

# These loops need no statement to succeed, so their progress does not show that the database answers.
_WITHOUT_DATABASE = {
    LoopName.RELOAD,
    LoopName.DATABASES,
    LoopName.REGISTRY,
    LoopName.POLL_RECENT,
    LoopName.FLAG,
    LoopName.SUPERSEDE,
    LoopName.RECOVER,
    LoopName.SCAN,
}

_FAULTS: Mapping[str, str] = {
    "database_away": "the database is unreachable",
    "login_refused": "the database refuses the login: correct database.password, database.identity or database.dsn",
    "schema_missing": "part of the database schema is missing: run `relay check --schema`, then `relay migrate`",
    "privilege_missing": "the database user lacks a privilege: run `relay check`, which names the missing grants",
}


class LoopState(Protocol):
    """The part of `relay.engine.loops.Loop` that health reads."""

    name: str
    last_success_s: float
    database_error: Any

    @property
    def success_overdue_s(self) -> float: ...

    @property
    def step_overdue_s(self) -> float: ...


class ReplicaState(Protocol):
    """The part of `relay.runtime.replica.Replica` that health reads."""

    started: bool

    @property
    def stopping(self) -> bool: ...

    @property
    def has_receivers(self) -> bool: ...

    @property
    def schema(self) -> SchemaComparison | None: ...

    @property
    def error(self) -> str | None: ...

    @property
    def loops(self) -> Sequence[LoopState]: ...

    @property
    def loops_by_database(self) -> Mapping[str, Sequence[LoopState]]: ...


class Health:
    """Lists what is wrong with a replica.

    `stall_s` is the longest time that a step of a loop may take, including its statements and a new connection.
    """

    def __init__(self, replica: ReplicaState, *, stall_s: float) -> None:
        self._replica = replica
        self._stall_s = stall_s

    def startup_failures(self) -> list[str]:
        """Why the replica has not started. Empty for good once the database has answered with a usable schema."""
        return [] if self._replica.started else ["starting: waiting for the database"]

    def readiness_failures(self) -> list[str]:
        """Why the replica cannot work: it is starting or stopping, has no usable database, or has a stalled loop."""
        found = self.startup_failures()
        if self._replica.stopping:
            found.append("stopping: finishing the requests in flight")
        if not self._replica.has_receivers:
            found.append("no destination is configured: pass the file with --config or RELAY_CONFIG")
        schema = self._replica.schema
        if schema is not None and not schema.usable:
            found.append(schema.message)
        if fault := self._replica.error:
            found.append(fault)
        loops = self._replica.loops
        found += [
            f"{sentence} (reported by {', '.join(names)})"
            for fault, sentence in _FAULTS.items()
            if (names := [each.name for each in loops if each.database_error == fault])
        ]
        found += [
            f"loop {each.name} has made no progress for {each.success_overdue_s:.0f} s"
            for each in loops
            if self._replica.started and each.success_overdue_s > self._stall_s
        ]
        return found

    def liveness_failures(self) -> list[str]:
        """Why the process must be restarted: a loop is stuck although the database answers other loops.

        If all loops are stuck, the database does not answer. A restart would not help, and would lose the outcomes that
        are not written yet.
        """
        return self._stuck(self._replica.loops) + [
            f"{sentence} in database {name}"
            for name, loops in self._replica.loops_by_database.items()
            for sentence in self._stuck(loops)
        ]

    def _stuck(self, loops: Sequence[LoopState]) -> list[str]:
        since_s = time.monotonic() - self._stall_s
        database_answers = any(each.last_success_s > since_s for each in loops if each.name not in _WITHOUT_DATABASE)
        return [
            f"loop {each.name} has been stuck for {each.step_overdue_s:.0f} s"
            for each in loops
            if self._replica.started and database_answers and each.step_overdue_s > 2 * self._stall_s
        ]


def routes(health: Health) -> Sequence[Route]:
    """Returns the routes of the probes, which answer 200, or 503 with the reasons."""
    return [
        Route("/startupz", _probe(health.startup_failures)),
        Route("/readyz", _probe(health.readiness_failures)),
        Route("/livez", _probe(health.liveness_failures)),
    ]


def _probe(failures: Callable[[], list[str]]) -> Callable[[Request], object]:
    async def answer(_request: Request) -> PlainTextResponse:
        sentences = failures()
        return PlainTextResponse("\n".join(sentences or ["ok"]) + "\n", status_code=503 if sentences else 200)

    return answer
