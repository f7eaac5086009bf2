"""Finds capture triggers left on tables that are not captured.

Such a trigger prevents a dump of the table from being restored into a database without the outbox schema.
"""

from collections import defaultdict
from collections.abc import Iterator, Sequence
from dataclasses import dataclass

from relay.database.connection.pool import Database
from relay.model.captures import ERROR_DESTINATION
from relay.operator.check_result import CheckResult
from relay.text.counts import join_names, pluralize
from relay.text.escaping import printable_sql
from relay.text.messages import Message


@dataclass(frozen=True, slots=True)
class _Trigger:
    """A row of leftover_triggers.sql."""

    table: str
    trigger: str
    owner: str
    is_row_trigger: bool
    detaching_from: str | None


async def check_leftover_triggers(database: Database) -> list[CheckResult]:
    """Returns warnings with the SQL to drop the triggers. These are not errors, because delivery still works."""
    triggers = [row.into(_Trigger) for row in await database.fetch("leftover_triggers", {})]
    # Wrap the text in Message, so that backticks in a table name are not mistaken for a suggested `relay` command.
    return [CheckResult("captures", "warning", Message(text)) for text in _warnings(triggers)]


def _warnings(triggers: Sequence[_Trigger]) -> Iterator[str]:
    """Yields one warning per table whose triggers still insert jobs. The remaining tables get one warning per owner."""
    inserting = {trigger.table for trigger in triggers if trigger.is_row_trigger}
    by_table = defaultdict[str, list[_Trigger]](list)
    by_owner = defaultdict[str, list[_Trigger]](list)
    for trigger in triggers:
        (by_table[trigger.table] if trigger.table in inserting else by_owner[trigger.owner]).append(trigger)
    for table, group in by_table.items():
        yield (
            f"{table} has capture triggers but no capture definition, so its jobs go to {ERROR_DESTINATION}: if you "
            f"need its events, capture the table again; otherwise, {_removal_advice(group)}"
        )
    for group in by_owner.values():
        tables = list(dict.fromkeys(trigger.table for trigger in group))
        yield (
            f"leftover capture trigger on {pluralize(len(tables), 'uncaptured table')} ({join_names(tables, 3)}), so "
            f"restoring a dump into a database without the outbox fails: before you archive, {_removal_advice(group)}"
        )


def _removal_advice(triggers: Sequence[_Trigger]) -> str:
    """Returns instructions for dropping the triggers. The tables must have the same owner, who has to run the SQL."""
    # Finalize pending detaches first, because a partition keeps its inherited row triggers until it is detached.
    statements = [
        f"ALTER TABLE {trigger.detaching_from} DETACH PARTITION {trigger.table} FINALIZE;"
        for trigger in triggers
        if trigger.detaching_from
    ]
    statements += [f"DROP TRIGGER {trigger.trigger} ON {trigger.table};" for trigger in triggers]
    return f"connect as {triggers[0].owner} and run: {printable_sql(' '.join(dict.fromkeys(statements)))}"
