"""Applies the steps that `relay.captures.planning` chooses, for `relay sync` and `relay run --migrate`.

Planning needs no lock and no owner. Each step then runs in its own transaction as the table's owner, which locks the
table and plans again, so that a concurrent deployment or migration is never overwritten.
"""

import asyncio
import random
import time
from collections.abc import Callable, Sequence
from dataclasses import asdict, replace

from relay.captures.declared import read_facts
from relay.captures.planning import CaptureFacts, CaptureRequest, Step, plan
from relay.config.sections import DatabaseSection
from relay.database.connection.errors import CONFLICT_ERRORS, DATABASE_ERRORS, raise_if_cancelled, to_relay_error
from relay.database.connection.pool import Database
from relay.database.connection.user_errors import translate_user_errors
from relay.errors import RelayError
from relay.multidb.directory import read_identity
from relay.operator.captures import tables
from relay.text.escaping import printable_sql
from relay.text.messages import Advice, format_message

#: How long `relay sync` keeps retrying a database's busy tables. Each attempt delays their writes for up to 2 s.
RETRY_FOR_S = 15.0
_PAUSE_S = (1.0, 3.0)


class CaptureApplier:
    """Applies a request to the database of `section`, to which `database` is connected as the relay's own user.

    `warn` receives the warnings of outbox.capture.
    """

    def __init__(
        self, database: Database, section: DatabaseSection, request: CaptureRequest, warn: Callable[[str], None]
    ) -> None:
        self._database, self._section, self._request, self._warn = database, section, request, warn

    async def apply(self, facts: CaptureFacts) -> list[Step]:
        """Applies the plan for `facts`, and returns its steps. A step that was not applied has an obstacle."""
        steps = self.preview(facts)
        for step in steps:
            if step.is_ready and not step.locks:
                await self._database.fetch("capture_forget", asdict(step.table))
        pending = {index: step for index, step in enumerate(steps) if step.is_ready and step.locks}
        give_up_s = time.monotonic() + (0.0 if self._request.adds_only else RETRY_FOR_S)
        while pending:
            for index, result in zip(list(pending), await self._try_all(list(pending.values())), strict=True):
                steps[index] = result
                if result.obstacle is None or result.obstacle.kind != "busy":
                    del pending[index]
            if not pending or time.monotonic() >= give_up_s:
                break
            await asyncio.sleep(random.uniform(*_PAUSE_S))
        return steps

    def preview(self, facts: CaptureFacts) -> list[Step]:
        """Returns the plan for `facts`. The login in `capture_dsn` is assumed to work, because it is not used here."""
        steps = plan(self._request, facts)
        return steps if self._section.capture_dsn else [self._require_owner(step, facts) for step in steps]

    def _require_owner(self, step: Step, facts: CaptureFacts) -> Step:
        """Blocks a ready step unless the user who read `facts` owns its tables."""
        for table in step.locks if step.is_ready else ():
            if not facts.tables[table].is_owned:
                remedy = format_message(
                    "set {key} to that user's connection string, or run the SQL as that user",
                    key=self._section.setting_path("capture_dsn"),
                )
                cause = f"only {facts.tables[table].owner}, who owns {table}, can change its triggers"
                return step.blocked("needs_owner", Advice(cause, remedy))
        return step

    async def _try_all(self, steps: Sequence[Step]) -> list[Step]:
        results: list[Step] = []
        try:
            self._section.current_capture_dsn()  # a connection attempt would report an unreadable secret as an outage
            async with tables.connect(self._section, self._warn, dsn=self._section.current_capture_dsn) as (
                owner,
                user,
            ):
                await self._check_login(owner, user)
                facts = await read_facts(owner, self._request)
                for step in steps:
                    checked = self._require_owner(step, facts) if step.locks.keys() <= facts.tables.keys() else step
                    results.append(await self._try(owner, step) if checked.is_ready else checked)
        except (RelayError, *DATABASE_ERRORS) as error:
            raise_if_cancelled()
            key = self._section.setting_path("capture_dsn" if self._section.capture_dsn else "dsn")
            remedy = "fix that and run `relay sync` again, or run the SQL as the table's owner"
            advice = Advice(f"the login in {key} cannot be used ({to_relay_error(error)})", remedy)
            results += [step.blocked("needs_owner", advice) for step in steps[len(results) :]]
        return results

    async def _check_login(self, owner: Database, user: tables.User) -> None:
        if self._section.capture_dsn and await read_identity(owner) != await read_identity(self._database):
            raise RelayError("it connects to another database")
        if not user.may_capture:
            raise RelayError(f"it needs GRANT outbox_producer TO {printable_sql(user.name)}")

    async def _try(self, owner: Database, step: Step) -> Step:
        try:
            with translate_user_errors():
                return await self._run(owner, step)
        except CONFLICT_ERRORS:
            remedy = "end that transaction (see pg_stat_activity) or wait for it, then run `relay sync`"
            return step.blocked("busy", Advice(f"another transaction holds a lock on {step.table}", remedy))
        except RelayError as error:
            return step.blocked("rejected", Advice(str(error).removesuffix("."), "then run `relay sync` again", "; "))

    async def _run(self, owner: Database, step: Step) -> Step:
        # A replica keeps retrying, so its attempts are short. `relay sync` waits long enough to cancel autovacuum.
        async with owner.transaction(wait_for_locks=not self._request.adds_only) as transaction:
            for table, is_exclusive in step.locks.items():
                await transaction.fetch("capture_lock_target", {**asdict(table), "is_exclusive": is_exclusive})
                await transaction.fetch("capture_lock", {})
            facts = await read_facts(transaction, self._request)
            steps = plan(self._request, facts)
            current = next((each for each in steps if (each.topic, each.table) == (step.topic, step.table)), None)
            if current is None or current.action == "keep":
                return replace(step, action="keep")
            if current != step:
                remedy = "run `relay sync` again if this configuration is the newest"
                return step.blocked("raced", Advice(f"another session changed {step.table} meanwhile", remedy))
            if step.stops:
                await transaction.fetch("capture_remove", {"id": facts.tables[step.stops].id})
            if step.declared:
                options = {
                    key: list(each) if type(each) is tuple else each for key, each in asdict(step.declared).items()
                }
                await transaction.fetch("capture_add", {**options, "id": facts.tables[step.table].id})
        return step
