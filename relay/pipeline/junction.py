"""Joins the claims of several databases in one dispatcher, so that a receiver does not notice how many there are."""

import asyncio
import random
from collections.abc import Callable, Sequence
from typing import NamedTuple

from relay.model.delivery import Job, Settlement
from relay.model.destination import Destination
from relay.model.served import ServedDestinations
from relay.pipeline.backlogs import Backlogs
from relay.pipeline.dispatch import Deliver, Dispatcher
from relay.pipeline.payloads import PayloadBudget
from relay.pipeline.slots import SharedSlots


class Stages(NamedTuple):
    """What the dispatcher needs of one database's other stages; `Dispatcher` describes each."""

    deliver: Deliver
    settle: Callable[[Settlement], None]
    remaining_s: Callable[[Job], float]
    wake: Callable[[str], None]
    look_ahead: Callable[[Job, Destination], None]


class Junction:
    """The dispatcher of the configured destinations for all databases, each of which has an `Inlet`."""

    def __init__(
        self,
        destinations: ServedDestinations,
        *,
        group: asyncio.TaskGroup,
        slots: SharedSlots,
        payloads: PayloadBudget,
        rng: random.Random,
    ) -> None:
        self.stages: dict[str, Stages] = {}
        self._backlogs: dict[str, Backlogs] = {}
        stages = self.stages
        self.dispatcher = Dispatcher(
            destinations,
            group=group,
            deliver=lambda job, destination: stages[job.database].deliver(job, destination),
            settle=lambda settlement: stages[settlement.job.database].settle(settlement),
            remaining_s=lambda job: stages[job.database].remaining_s(job),
            wake=self._on_capacity,
            look_ahead=lambda job, destination: stages[job.database].look_ahead(job, destination),
            slots=slots,
            payloads=payloads,
            rng=rng,
        )
        destinations.watch(self._on_replaced)

    def backlogs(self, name: str) -> Backlogs:
        """The databases that wait to claim for a destination."""
        if (found := self._backlogs.get(name)) is None:
            found = Backlogs(self.dispatcher.queues[name], lambda database: self._wake(database, name))
            self._backlogs[name] = found
        return found

    def leave_lines(self, database: str) -> None:
        """Passes the turns of a database on, since it claims no more."""
        for each in self._backlogs.values():
            had_turn = each.quick.has_turn(database) or each.slow.has_turn(database)
            each.leave(database)
            each.publish()
            if had_turn:
                each.invite()

    def _wake(self, database: str, name: str) -> None:
        if stages := self.stages.get(database):
            stages.wake(name)

    def _on_capacity(self, name: str) -> None:
        if backlogs := self._backlogs.get(name):
            backlogs.invite()
            backlogs.invite_retries()

    def _on_replaced(self, names: Sequence[str]) -> None:
        for name in names:
            if name not in self.dispatcher.queues:
                self._backlogs.pop(name, None)
