"""Simulates a future release by appending a migration to the current migrations."""

from relay.database.schema.migration import Migration, load_migrations

NAMES = [migration.name for migration in load_migrations()]


def append_migration(sql: str, *, transactional: bool = True, name: str = "next") -> tuple[Migration, ...]:
    """Returns the current migrations followed by a new migration that runs `sql`."""
    version = len(NAMES) + 1
    one = Migration(
        version, f"{version:04}_{name}", sql.encode(), old_replicas_may_run=True, transactional=transactional
    )
    return (*load_migrations(), one)
