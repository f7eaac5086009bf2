"""Applies the steps that `relay.captures.planning` chooses, for `relay sync` and `relay run --migrate`.

Planning needs no lock and no owner, except to validate queries. `execution` then runs each step as the tables' owner.
"""

import asyncio
import contextlib
import random
import time
from collections.abc import AsyncIterator, Callable, Sequence
from dataclasses import asdict, replace

from relay.captures.declared import read_facts
from relay.captures.planning import plan
from relay.captures.query_planning import find_unindexed
from relay.captures.query_validation import validate_query
from relay.captures.steps import CaptureFacts, CaptureRequest, Obstacle, Step
from relay.config.sections import DatabaseSection
from relay.database.connection.errors import CONFLICT_ERRORS, DATABASE_ERRORS, raise_if_cancelled, to_relay_error
from relay.database.connection.pool import Database
from relay.database.connection.user_errors import translate_user_errors
from relay.errors import RelayError
from relay.model.captures import DeclaredQuery, QueryRecord, QueryShape
from relay.multidb.directory import read_identity
from relay.operator.captures import tables
from relay.operator.captures.execution import StepExecutor, query_parameters
from relay.operator.captures.query_parsing import parse_query
from relay.text.counts import join_names
from relay.text.escaping import printable_sql
from relay.text.messages import Advice, Message, format_message

#: How long `relay sync` keeps retrying a database's busy tables. Each attempt delays their writes for up to 2 s.
RETRY_FOR_S = 15.0
_PAUSE_S = (1.0, 3.0)


class CaptureApplier:
    """Applies a request to the database of `section`, to which `database` is connected as the relay's own user.

    `warn` receives the warnings of outbox.capture, and those about queries.
    """

    def __init__(
        self, database: Database, section: DatabaseSection, request: CaptureRequest, warn: Callable[[str], None]
    ) -> None:
        self._database, self._section, self._request, self._warn = database, section, request, warn
        self._shapes: dict[str, QueryShape] = {}
        self._mistakes: dict[str, Obstacle] = {}
        self._incomplete: set[str] = set()
        self._warnings: dict[str, list[Advice]] = {}

    async def apply(self, facts: CaptureFacts) -> list[Step]:
        """Applies the plan for `facts`, and returns its steps. A step that was not applied has an obstacle."""
        give_up_s = time.monotonic() + (0.0 if self._request.adds_only else RETRY_FOR_S)
        while any(map(_is_busy, steps := await self._plan(facts))) and time.monotonic() < give_up_s:
            await asyncio.sleep(random.uniform(*_PAUSE_S))
        for step in steps:
            if step.is_ready and not (step.locks or step.is_query):
                await self._database.fetch("capture_forget", asdict(step.table))
        pending = {index: step for index, step in enumerate(steps) if step.is_ready and (step.locks or step.is_query)}
        while pending:
            for index, result in zip(list(pending), await self._try_all(list(pending.values())), strict=True):
                steps[index] = result
                if not _is_busy(result):
                    del pending[index]
            if not pending or time.monotonic() >= give_up_s:
                break
            await asyncio.sleep(random.uniform(*_PAUSE_S))
        return self._report_warnings(steps)

    async def preview(self, facts: CaptureFacts) -> list[Step]:
        """Returns the plan for `facts`. The login in `capture_dsn` is used only to validate queries."""
        return self._report_warnings(await self._plan(facts))

    def _report_warnings(self, steps: list[Step]) -> list[Step]:
        for step in steps:
            for warning in self._warnings.pop(step.topic, ()) if step.obstacle is None else ():
                self._warn(Message(f"the capture {step.topic}: ", warning))
        return steps

    async def _plan(self, facts: CaptureFacts) -> list[Step]:
        def make_plan() -> list[Step]:
            steps = self._plan_validated(self._request, facts)
            return steps if self._section.capture_dsn else [self._require_owner(step, facts) for step in steps]

        self._mistakes.clear()
        await self._validate_queries([step for step in make_plan() if self._should_validate(step, facts)], facts)
        return make_plan()

    def _plan_validated(self, request: CaptureRequest, facts: CaptureFacts) -> list[Step]:
        return plan(request, replace(facts, shapes=self._shapes, mistakes=self._mistakes, incomplete=self._incomplete))

    def _should_validate(self, step: Step, facts: CaptureFacts) -> bool:
        """A sync also validates an unchanged query if it can, because the application's schema may have changed."""
        if not step.is_query or step.obstacle or step.declared not in self._request.declared:
            return False
        if self._request.adds_only:
            return step.action == "create"
        return bool(self._section.capture_dsn) or all(facts.tables[each].is_owned for each in step.tables)

    async def _validate_queries(self, steps: Sequence[Step], facts: CaptureFacts) -> None:
        if not steps:
            return
        try:
            async with self._connect_as_owner() as (owner, _):
                owned = await read_facts(owner, self._request)
                for step in steps:
                    obstacle = self._require_owner(step, owned).obstacle
                    if obstacle is None and isinstance(step.declared, DeclaredQuery):
                        obstacle = await self._validate(owner, step.declared, facts)
                    self._note_mistake(step, obstacle)
                    if step.action == "keep" and await owner.fetch("query_trigger_changes", query_parameters(step)):
                        self._incomplete.add(step.topic)
        except (RelayError, *DATABASE_ERRORS) as error:
            raise_if_cancelled()
            for step in steps:
                self._note_mistake(step, self._block_on_login(step, error).obstacle)

    def _note_mistake(self, step: Step, obstacle: Obstacle | None) -> None:
        # An unchanged capture needs neither the owner nor a lock.
        if obstacle and not (step.action == "keep" and obstacle.kind in ("busy", "needs_owner")):
            self._mistakes[step.topic] = obstacle

    async def _validate(self, owner: Database, declared: DeclaredQuery, facts: CaptureFacts) -> Obstacle | None:
        if isinstance(parsed := await parse_query(owner, declared.query), Obstacle):
            return parsed
        validation = validate_query(declared, parsed)
        if validation.errors:
            causes = "; ".join(each.cause for each in validation.errors)
            remedies = "; ".join(dict.fromkeys(each.remedy for each in validation.errors))
            return Obstacle("rejected", Advice(causes, remedies))
        self._shapes[declared.topic] = validation.shape
        self._warnings[declared.topic] = [*validation.warnings, *find_unindexed(declared, facts.tables)]
        return None

    def _require_owner(self, step: Step, facts: CaptureFacts) -> Step:
        """Blocks a ready step unless the user who read `facts` owns its tables."""
        for table in step.tables if step.is_ready else ():
            if (found := facts.tables.get(table)) and found.id is not None and not found.is_owned:
                remedy = format_message(
                    "set {key} to that user's connection string"
                    + ("" if step.is_query else ", or run the SQL as that user"),
                    key=self._section.setting_path("capture_dsn"),
                )
                cause = f"only {found.owner}, who owns {table}, can change its triggers"
                return step.blocked("needs_owner", Advice(cause, remedy))
        return step

    def _require_same_login(self, step: Step, user: tables.User) -> Step:
        """Blocks a step that would give this user's privileges to a query that another user has stored."""
        if not isinstance(step.before, QueryRecord) or step.before.login == user.name or step.action == "remove":
            return step
        if step.declared in self._request.declared and step.topic in self._shapes:
            return step
        return step.blocked("needs_sync", Advice(f"{step.before.login} applied the query", "run `relay sync`"))

    @contextlib.asynccontextmanager
    async def _connect_as_owner(self) -> AsyncIterator[tuple[Database, tables.User]]:
        self._section.current_capture_dsn()  # a connection attempt would report an unreadable secret as an outage
        async with tables.connect(self._section, self._warn, dsn=self._section.current_capture_dsn) as (owner, user):
            if self._section.capture_dsn and await read_identity(owner) != await read_identity(self._database):
                raise RelayError("it connects to another database")
            if not user.may_capture:
                raise RelayError(f"it needs GRANT outbox_producer TO {printable_sql(user.name)}")
            yield owner, user

    def _block_on_login(self, step: Step, error: Exception) -> Step:
        key = self._section.setting_path("capture_dsn" if self._section.capture_dsn else "dsn")
        remedy = "fix that and run `relay sync` again" + (
            "" if step.is_query else ", or run the SQL as the table's owner"
        )
        return step.blocked(
            "needs_owner", Advice(f"the login in {key} cannot be used ({to_relay_error(error)})", remedy)
        )

    async def _try_all(self, steps: Sequence[Step]) -> list[Step]:
        results: list[Step] = []
        try:
            async with self._connect_as_owner() as (owner, user):
                facts = await read_facts(owner, self._request)
                for step in steps:
                    checked = self._require_owner(self._require_same_login(step, user), facts)
                    results.append(await self._try(owner, step) if checked.is_ready else checked)
        except (RelayError, *DATABASE_ERRORS) as error:
            raise_if_cancelled()
            results += [self._block_on_login(step, error) for step in steps[len(results) :]]
        return results

    async def _try(self, owner: Database, step: Step) -> Step:
        # The executor plans again while it blocks the application's writes, so leave out the unrelated captures.
        related = [each for each in self._request.declared if each.topic == step.topic or each.table == step.table]
        executor = StepExecutor(owner, replace(self._request, declared=related), self._plan_validated)
        try:
            with translate_user_errors():
                return await executor.run(step)
        except CONFLICT_ERRORS:
            remedy = "end that transaction (see pg_stat_activity) or wait for it, then run `relay sync`"
            busy = join_names(list(map(str, executor.locked)), 3) if executor.locked else f"the capture {step.topic}"
            return step.blocked("busy", Advice(f"another transaction holds a lock on {busy}", remedy))
        except RelayError as error:
            return step.blocked("rejected", Advice(str(error).removesuffix("."), "then run `relay sync` again", "; "))


def _is_busy(step: Step) -> bool:
    return step.obstacle is not None and step.obstacle.kind == "busy"
