"""What belongs to the process and to no database: its name, configuration, senders, telemetry and tasks."""

import asyncio
import logging
import random
import secrets
import sys
from collections.abc import Sequence

from relay.config import Settings
from relay.config.memory import payload_plan
from relay.config.sections import RetentionSection
from relay.endpoints.budgets import EndpointBudgets
from relay.engine.claim.idle_flag import NotifyLocks
from relay.engine.dispatch.budgets import PayloadBudget, SharedSlots
from relay.engine.engine import EngineContext
from relay.engine.flow.fair_slots import FairSlots
from relay.engine.loops import Loops
from relay.model.destination import Destination
from relay.model.served import ServedDestinations
from relay.multidb.directory import Directory
from relay.multidb.scheduler import DatabaseScheduler
from relay.rules.diagnosis.replica_findings import ReplicaFindings
from relay.runtime.failure_log import EndpointFailureLog
from relay.runtime.senders import Senders
from relay.telemetry import event, otlp

# PostgreSQL truncates a connection's name to 63 bytes. The end of `locked_by` is kept, since it is unique.
_NAME_BYTES = 50


class Process:
    """The process's half of a replica. Raises ConfigError if the traces or the section `endpoints` cannot be used."""

    def __init__(
        self,
        settings: Settings,
        destinations: Sequence[Destination],
        senders: Senders,
        *,
        until_idle: bool = False,
        memory_bytes: int = sys.maxsize,
    ) -> None:
        #: Whether the process runs with `--until-idle`, and so ends when all its databases sleep.
        self.until_idle = until_idle
        #: With `--until-idle`, set once the databases have reported their failing destinations. No database wakes
        #: before that.
        self.outages_loaded = asyncio.Event()
        #: Names the replica in leases; unique to this process.
        self.locked_by = f"{settings.replica.name}-{secrets.token_hex(4)}"
        #: Names its connections to PostgreSQL.
        self.connection_name = f"relay {self.locked_by[-_NAME_BYTES:]}"
        #: A reload replaces the settings. So other objects may copy only values of the sections that need a restart.
        self.settings = settings
        #: The databases that the settings name and list.
        self.directory = Directory(lambda: self.settings)
        #: The destinations that it serves. Every part of the replica asks this one object.
        self.destinations = ServedDestinations(destinations)
        #: What is wrong with this replica itself. The replica writes these findings to each database.
        self.findings = ReplicaFindings()
        self.failure_log = EndpointFailureLog()
        self.senders = senders
        #: How many events about the relay could not be written, in all databases together.
        self.events_lost = 0
        tracing = settings.tracing
        self.traces = otlp.start_traces(
            self.locked_by,
            continue_trace=tracing.attempts == "child",
            include_keys=tracing.keys,
            trace_statements=tracing.statements,
        )
        #: The section `endpoints` with its keys; None if it is absent.
        self.endpoint_policy = settings.resolved_endpoints()
        self.rng = random.Random()
        #: A random number from 0 to 1 that shifts this replica's regular visits, if databases sleep.
        self.visit_lag = self.rng.random()
        #: Owns the task of every loop and of every delivery.
        self.group = asyncio.TaskGroup()
        #: The loops that belong to no database.
        self.loops = Loops(self.rng)
        self.destinations.watch(lambda _names: senders.configured.configure(self.destinations.values()))
        self.context = EngineContext(
            replica_name=self.locked_by,
            replica=settings.replica,
            retention=self.retention,
            rng=self.rng,
            traces=self.traces,
            notify_locks=NotifyLocks(),
            on_outcome=self.failure_log.record,
            until_idle=until_idle,
        )
        self._memory_bytes = memory_bytes
        #: The payload budget, which depends on the memory limit and on the destinations.
        self.payload_plan = payload_plan(settings, destinations, memory_bytes)
        self.scheduler = DatabaseScheduler(
            self.destinations,
            group=self.group,
            slots=SharedSlots(FairSlots(senders.configured.pool.size)),
            payloads=PayloadBudget(self._payload_share()),
            rng=self.rng,
        )
        self.endpoint_budgets: EndpointBudgets | None = None
        if self.endpoint_policy is not None and senders.endpoints is not None:
            self.endpoint_budgets = EndpointBudgets(
                connections=senders.endpoints.pool.size,
                per_tenant=self.endpoint_policy.max_in_flight_per_tenant,
                payload_bytes=self._payload_share(),
            )

    def _payload_share(self) -> int:
        """With endpoints, they and the configured destinations each get half of the payload budget."""
        return self.payload_plan.size // (1 if self.senders.endpoints is None else 2)

    def resize_payload_budget(self) -> None:
        """Applies a reload to the payload budget, because added destinations and body templates need memory too."""
        previous = self.payload_plan
        self.payload_plan = payload_plan(self.settings, self.destinations.values(), self._memory_bytes)
        self.scheduler.dispatcher.payloads.size = self._payload_share()
        if self.endpoint_budgets is not None:
            self.endpoint_budgets.payloads.size = self._payload_share()
        if self.payload_plan.warning != previous.warning:
            self.warn_if_memory_low()

    def warn_if_memory_low(self) -> None:
        """Logs a warning if the payload budget may not fit in the memory limit."""
        if why := self.payload_plan.warning:
            event(logging.WARNING, "memory_limit_low", why=why)

    @property
    def invalid_destinations(self) -> frozenset[str]:
        """The names of the destinations that are skipped, because their configuration is invalid."""
        return self.settings.destination_names() - self.destinations.keys()

    @property
    def skip_dead_destinations(self) -> list[str]:
        """The destinations with `on_dead: skip`."""
        return sorted(name for name, each in self.destinations.items() if each.on_dead == "skip")

    def retention(self) -> RetentionSection:
        """The section `retention`, as of the last reload."""
        return self.settings.retention

    def report_lost_event(self, why: str) -> None:
        """Counts and logs an event about the relay that the database could not store."""
        self.events_lost += 1
        event(logging.ERROR, "event_lost", why=why)
