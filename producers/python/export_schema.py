"""Prints the SQL that the Django app needs, as JSON. Requires a checkout of the relay, but no third-party package.

The output contains the script that `relay migrate --sql --after N` prints for every N, with and without roles, so that
the Django app need not duplicate the relay's upgrade logic. Each script is stored as a list of indexes into `parts`.
"""

import json
import sys
from pathlib import Path

sys.path.insert(0, str(Path(__file__).resolve().parents[2]))

from relay.database.schema.migration import load_migrations
from relay.database.schema.upgrade import CREATE_SCHEMA, script_parts
from relay.database.statements import SQL


def export() -> dict[str, object]:
    """Returns the fields of `outbox_producer.django.bundle.Bundle`."""
    indexes: dict[bytes, int] = {}

    def scripts(*, one_login: bool) -> list[list[int]]:
        return [
            [indexes.setdefault(part, len(indexes)) for part in script_parts(after, one_login=one_login)]
            for after in range(len(load_migrations()))
        ]

    with_roles, without_roles = scripts(one_login=False), scripts(one_login=True)
    return {
        "preflight": SQL["preflight"].decode(),
        "migration_lock": SQL["migration_lock"].decode(),
        "parts": [part.decode() for part in indexes],
        "create_schema_part": indexes[CREATE_SCHEMA],
        "with_roles": with_roles,
        "without_roles": without_roles,
    }


if __name__ == "__main__":
    json.dump(export(), sys.stdout)
