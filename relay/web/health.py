"""The health probes `/startupz`, `/readyz` and `/livez`. A failing probe lists its reasons, one per line.

An unreachable receiver does not fail a probe, because backoff, circuit breakers and dead letters handle that case. In
multi-database mode, an unusable database does not fail a probe either, because a restart or a failed rollout would
disrupt the other databases.
"""

import time
from collections.abc import Callable, Mapping, Sequence
from typing import Any, Protocol

from starlette.requests import Request
from starlette.responses import PlainTextResponse
from starlette.routing import Route

from relay.database.schema.migration import SchemaComparison
from relay.model.loop import LoopName

# These loops can succeed without running a statement, so their progress does not prove that the database is reachable.
_DATABASE_INDEPENDENT_LOOPS = {
    LoopName.RELOAD,
    LoopName.DATABASES,
    LoopName.REGISTRY,
    LoopName.POLL_RECENT,
    LoopName.FLAG,
    LoopName.SUPERSEDE,
    LoopName.RECOVER,
    LoopName.SCAN,
}

_DATABASE_ERROR_MESSAGES: Mapping[str, str] = {
    "database_away": "the database is unreachable",
    "login_refused": "the database refuses the login: correct database.password, database.identity or database.dsn",
    "schema_missing": "part of the database schema is missing: run `relay check --schema`, then `relay migrate`",
    "privilege_missing": "the database user lacks a privilege: run `relay check`, which names the missing grants",
}


class LoopState(Protocol):
    """The attributes of `relay.engine.loops.Loop` that the health probes read."""

    name: str
    last_success_s: float
    database_error: Any

    @property
    def success_overdue_s(self) -> float: ...

    @property
    def step_overdue_s(self) -> float: ...


class ReplicaState(Protocol):
    """The attributes of `relay.runtime.replica.Replica` that the health probes read."""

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
    """Evaluates the health probes of a replica. Each method returns failure messages, or an empty list if healthy.

    `stall_s` is the maximum expected duration of one loop iteration, including its statements and a reconnect.
    """

    def __init__(self, replica: ReplicaState, *, stall_s: float) -> None:
        self._replica = replica
        self._stall_s = stall_s

    def startup_failures(self) -> list[str]:
        """Returns a failure until the replica has first connected to a database with a usable schema."""
        return [] if self._replica.started else ["starting: waiting for the database"]

    def readiness_failures(self) -> list[str]:
        """Returns why the replica is not ready: e.g. it is stopping, has no usable database, or has a stalled loop."""
        failures = self.startup_failures()
        if self._replica.stopping:
            failures.append("stopping: finishing the requests in flight")
        if not self._replica.has_receivers:
            failures.append("no destination is configured: pass the file with --config or RELAY_CONFIG")
        schema = self._replica.schema
        if schema is not None and not schema.usable:
            failures.append(schema.message)
        if error := self._replica.error:
            failures.append(error)
        loops = self._replica.loops
        failures += [
            f"{message} (reported by {', '.join(names)})"
            for error_code, message in _DATABASE_ERROR_MESSAGES.items()
            if (names := [loop.name for loop in loops if loop.database_error == error_code])
        ]
        failures += [
            f"loop {loop.name} has made no progress for {loop.success_overdue_s:.0f} s"
            for loop in loops
            if self._replica.started and loop.success_overdue_s > self._stall_s
        ]
        return failures

    def liveness_failures(self) -> list[str]:
        """Returns the reasons to restart the process: loops that are stuck while other loops can reach the database.

        If all loops are stuck, the database is not responding. A restart would not help, and would lose the delivery
        outcomes that have not been written yet.
        """
        return self._stuck_loop_messages(self._replica.loops) + [
            f"{message} in database {name}"
            for name, loops in self._replica.loops_by_database.items()
            for message in self._stuck_loop_messages(loops)
        ]

    def _stuck_loop_messages(self, loops: Sequence[LoopState]) -> list[str]:
        since_s = time.monotonic() - self._stall_s
        database_responds = any(
            loop.last_success_s > since_s for loop in loops if loop.name not in _DATABASE_INDEPENDENT_LOOPS
        )
        return [
            f"loop {loop.name} has been stuck for {loop.step_overdue_s:.0f} s"
            for loop in loops
            if self._replica.started and database_responds and loop.step_overdue_s > 2 * self._stall_s
        ]


def routes(health: Health) -> Sequence[Route]:
    """Returns the probe routes. Each responds with 200, or with 503 and the failure messages."""
    return [
        Route("/startupz", _probe(health.startup_failures)),
        Route("/readyz", _probe(health.readiness_failures)),
        Route("/livez", _probe(health.liveness_failures)),
    ]


def _probe(list_failures: Callable[[], list[str]]) -> Callable[[Request], object]:
    async def respond(_request: Request) -> PlainTextResponse:
        messages = list_failures()
        return PlainTextResponse("\n".join(messages or ["ok"]) + "\n", status_code=503 if messages else 200)

    return respond
