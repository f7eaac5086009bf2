"""Finds a user's objects that have a name which a migration needs, before the first migration runs."""

import itertools
import re
from collections.abc import Collection, Sequence

from psycopg import AsyncConnection

from relay.database.schema.migration import Migration
from relay.database.schema.objects import SchemaObject, created_by, objects_at
from relay.database.statements import SQL
from relay.errors import SchemaError
from relay.text.escaping import printable

# GRANT and COMMENT name a function without its parameters, which fails if another function has that name.
_BARE_NAME = re.compile(r"\b(outbox\.\w+)\b(?!\()")
_COMMENT = re.compile(r"--.*")


async def check_name_collisions(connection: AsyncConnection, missing: Sequence[Migration]) -> None:
    """Raises SchemaError with the statements that rename such objects."""
    rows = await (await connection.execute(SQL["objects"])).fetchall()
    ours = objects_at(missing[0].version - 1)
    if not missing[0].transactional:
        # An interrupted run may have left these, and the file can run again.
        ours |= created_by(missing[0].version)
    needed = {each for migration in missing for each in created_by(migration.version)}
    functions = {_without_parameters(each.name) for each in needed if each.kind == "function"}
    functions.update(name for each in missing for name in _BARE_NAME.findall(_COMMENT.sub("", each.sql.decode())))
    functions &= {_without_parameters(each.name) for each in ours | needed}

    def collides(each: SchemaObject, part_of: str | None) -> bool:
        if each in ours or (part_of is not None and SchemaObject("relation", part_of) not in ours):
            return False
        return _without_parameters(each.name) in functions if each.kind == "function" else each in needed

    found = {name: renaming for kind, name, part_of, renaming in rows if collides(SchemaObject(kind, name), part_of)}
    if found:
        taken = {_last_word(name) for _, name, *_ in rows}
        statements = " ".join(f"{renaming} {_free_name(name, taken)};" for name, renaming in found.items())
        raise SchemaError(
            printable(
                "nothing was changed: existing objects in schema outbox use names that the migrations need "
                f"({', '.join(found)}). If the relay created these objects, restore the rows of outbox.migration. "
                f"Otherwise rename them, update the code that uses them, and migrate again: {statements}"
            )
        )


def _without_parameters(name: str) -> str:
    return name.partition("(")[0]


def _last_word(name: str) -> str:
    return _without_parameters(name).rpartition(".")[2]


def _free_name(name: str, taken: Collection[str]) -> str:
    candidates = (f"own{number or ''}_{_last_word(name)}" for number in itertools.count())
    return next(each for each in candidates if each not in taken)
