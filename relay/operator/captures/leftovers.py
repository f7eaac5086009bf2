"""Finds capture triggers on tables that are not captured. Such a trigger makes a dump depend on the outbox."""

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
    """Returns warnings that end with the SQL to remove the triggers. They are not faults, because delivery works."""
    triggers = [row.into(_Trigger) for row in await database.fetch("leftover_triggers", {})]
    # As a Sentence, the text is not searched for commands, which a table name with backticks could imitate.
    return [CheckResult("captures", "warning", Message(each)) for each in _warnings(triggers)]


def _warnings(triggers: Sequence[_Trigger]) -> Iterator[str]:
    """Yields a warning for each table that still inserts jobs, and one for each owner of the other tables."""
    inserting = {each.table for each in triggers if each.is_row_trigger}
    by_table = defaultdict[str, list[_Trigger]](list)
    by_owner = defaultdict[str, list[_Trigger]](list)
    for each in triggers:
        (by_table[each.table] if each.table in inserting else by_owner[each.owner]).append(each)
    for table, found in by_table.items():
        yield (
            f"{table} has capture triggers but no capture definition, so its jobs go to {ERROR_DESTINATION}: if you "
            f"need its events, capture the table again; otherwise, {_removal(found)}"
        )
    for found in by_owner.values():
        tables = list(dict.fromkeys(each.table for each in found))
        yield (
            f"leftover capture trigger on {pluralize(len(tables), 'uncaptured table')} ({join_names(tables, 3)}), so "
            f"restoring a dump into a database without the outbox fails: before you archive, {_removal(found)}"
        )


def _removal(triggers: Sequence[_Trigger]) -> str:
    """Returns the advice for triggers on tables of one owner. Only the owner can drop a trigger."""
    # A partition also keeps its row triggers until the detach finishes.
    statements = [
        f"ALTER TABLE {each.detaching_from} DETACH PARTITION {each.table} FINALIZE;"
        for each in triggers
        if each.detaching_from
    ]
    statements += [f"DROP TRIGGER {each.trigger} ON {each.table};" for each in triggers]
    return f"connect as {triggers[0].owner} and run: {printable_sql(' '.join(dict.fromkeys(statements)))}"
