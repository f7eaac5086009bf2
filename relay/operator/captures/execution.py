"""Runs one step of a plan as the tables' owner.

Each transaction locks its tables and then plans again, so that a concurrent deployment or migration is never
overwritten. A query capture needs one transaction per source, because busy tables are rarely all free at the same time.
In between, the capture has the state `lost`, so an interrupted step is reported and resumed like lost triggers.
"""

from collections.abc import Callable, Mapping
from dataclasses import asdict, replace

from relay.captures.declared import read_facts
from relay.captures.query_definition import to_json
from relay.captures.steps import CaptureFacts, CaptureRequest, Step
from relay.database.connection.pool import Database, Transaction
from relay.database.statements import Parameters, as_jsonb
from relay.model.captures import DeclaredCapture, QueryDefinition, QueryRecord
from relay.text.messages import Advice
from relay.text.table_names import TableName


class StepExecutor:
    """Runs the steps that `plan` returns for the facts of `request`."""

    def __init__(
        self, owner: Database, request: CaptureRequest, plan: Callable[[CaptureRequest, CaptureFacts], list[Step]]
    ) -> None:
        self._owner, self._request, self._plan = owner, request, plan
        # A replica keeps retrying, so its attempts are short. `relay sync` waits long enough to cancel autovacuum.
        self._wait_for_locks = not request.adds_only
        #: The tables whose locks were requested last.
        self.locked: list[TableName] = []

    async def run(self, step: Step) -> Step:
        """Returns the step's result. Raises one of CONFLICT_ERRORS if a table is busy."""
        return await (self._run_query_step(step) if step.is_query else self._run_table_step(step))

    async def _run_table_step(self, step: Step) -> Step:
        async with self._owner.transaction(wait_for_locks=self._wait_for_locks) as transaction:
            await self._lock(transaction, step.locks)
            facts = await read_facts(transaction, self._request)
            if (current := self._find_current(step, facts)) != step:
                return _overtaken(step, current)
            if step.stops:
                await transaction.fetch("capture_remove", {"id": facts.tables[step.stops].id})
            if isinstance(step.declared, DeclaredCapture):
                options = {key: list(it) if type(it) is tuple else it for key, it in asdict(step.declared).items()}
                await transaction.fetch("capture_add", {**options, "id": facts.tables[step.table].id})
        return step

    async def _run_query_step(self, step: Step) -> Step:
        capture, done = query_parameters(step), set[str]()
        while True:
            self.locked = []
            async with self._owner.transaction(wait_for_locks=self._wait_for_locks) as transaction:
                await transaction.fetch("query_capture_begin", capture)
                current = self._find_current(step, await read_facts(transaction, self._request))
                if not _continues(step, current):
                    return step if done and current is None else _overtaken(step, current)
                changes = [
                    it for it in await transaction.fetch("query_trigger_changes", capture) if it.target not in done
                ]
                if not changes:
                    statement = "query_capture_remove" if step.action == "remove" else "query_capture_add"
                    await transaction.fetch(statement, {**capture, "target": None})
                    return step
                change = changes[0]
                await self._lock(
                    transaction,
                    dict.fromkeys(map(TableName, change.schemas, change.names, strict=True), change.is_drop),
                )
                if change.is_drop:
                    await transaction.fetch("query_trigger_drop_target", {"target": change.target})
                    await transaction.fetch("query_trigger_drop", {})
                else:
                    await transaction.fetch("query_capture_add", {**capture, "target": change.target})
                    if len(changes) == 1:
                        return step
            done.add(change.target)

    def _find_current(self, step: Step, facts: CaptureFacts) -> Step | None:
        """Returns what remains to be done for the step's capture, if anything."""
        current = next(
            (it for it in self._plan(self._request, facts) if (it.topic, it.table) == (step.topic, step.table)), None
        )
        return None if current and current.action == "keep" else current

    async def _lock(self, transaction: Transaction, locks: Mapping[TableName, bool]) -> None:
        self.locked = list(locks)
        names = {"schemas": [each.schema for each in locks], "names": [each.name for each in locks]}
        await transaction.fetch("capture_lock_target", {**names, "exclusive": list(locks.values())})
        await transaction.fetch("capture_lock", {})


def query_parameters(step: Step) -> Parameters:
    """Returns the parameters with which statements name a query capture and its new definition."""
    return {"name": step.topic, "definition": step.definition and as_jsonb(to_json(step.definition))}


def _continues(step: Step, current: Step | None) -> bool:
    """Whether `current` is a query capture's step, or what earlier transactions of the same change have left of it."""
    if current is None or not current.is_ready or current.definition != step.definition:
        return False
    return _stored(current) in (_stored(step), step.definition)


def _stored(step: Step) -> QueryDefinition | None:
    return step.before.definition if isinstance(step.before, QueryRecord) else None


def _overtaken(step: Step, current: Step | None) -> Step:
    if current is None:
        return replace(step, action="keep")
    remedy = "run `relay sync` again if this configuration is the newest"
    return step.blocked("raced", Advice(f"another session changed {step.table} meanwhile", remedy))
