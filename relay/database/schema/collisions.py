"""Detects, before any migration runs, user objects whose names collide with objects that the migrations create."""

import itertools
import re
from collections.abc import Collection, Sequence

from psycopg import AsyncConnection

from relay.database.schema.migration import Migration
from relay.database.schema.objects import SchemaObject, created_by, objects_at
from relay.database.statements import SQL
from relay.errors import SchemaError
from relay.text.escaping import printable

# Matches a name without a parameter list. Migrations refer to functions that way in GRANT and COMMENT, which fails if a
# user has added an overload.
_BARE_NAME = re.compile(r"\b(outbox\.\w+)\b(?!\()")
_COMMENT = re.compile(r"--.*")


async def check_name_collisions(connection: AsyncConnection, missing: Sequence[Migration]) -> None:
    """Raises SchemaError if a user's object has a name that one of the `missing` migrations needs.

    The message includes SQL to rename the object.
    """
    rows = await (await connection.execute(SQL["objects"])).fetchall()
    ours = objects_at(missing[0].version - 1)
    if not missing[0].transactional:
        # An interrupted non-transactional migration may have left its own objects behind. They are not collisions,
        # because the migration is safe to rerun.
        ours |= created_by(missing[0].version)
    needed = {obj for migration in missing for obj in created_by(migration.version)}
    functions = {_without_parameters(obj.name) for obj in needed if obj.kind == "function"}
    functions.update(name for m in missing for name in _BARE_NAME.findall(_COMMENT.sub("", m.sql.decode())))
    functions &= {_without_parameters(obj.name) for obj in ours | needed}

    def collides(obj: SchemaObject, part_of: str | None) -> bool:
        if obj in ours or (part_of is not None and SchemaObject("relation", part_of) not in ours):
            return False
        return _without_parameters(obj.name) in functions if obj.kind == "function" else obj in needed

    collisions = {
        name: rename_sql for kind, name, part_of, rename_sql in rows if collides(SchemaObject(kind, name), part_of)
    }
    if collisions:
        taken = {_unqualified_name(name) for _, name, *_ in rows}
        statements = " ".join(f"{rename_sql} {_free_name(name, taken)};" for name, rename_sql in collisions.items())
        raise SchemaError(
            printable(
                "nothing was changed: existing objects in schema outbox use names that the migrations need "
                f"({', '.join(collisions)}). If the relay created these objects, restore the rows of outbox.migration. "
                f"Otherwise rename them, update the code that uses them, and migrate again: {statements}"
            )
        )


def _without_parameters(name: str) -> str:
    return name.partition("(")[0]


def _unqualified_name(name: str) -> str:
    return _without_parameters(name).rpartition(".")[2]


def _free_name(name: str, taken: Collection[str]) -> str:
    candidates = (f"own{number or ''}_{_unqualified_name(name)}" for number in itertools.count())
    return next(candidate for candidate in candidates if candidate not in taken)
