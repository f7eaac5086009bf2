"""Migrations after those of this version."""

from relay.database.schema.migration import Migration, load_migrations

NAMES = [migration.name for migration in load_migrations()]


def append_migration(sql: str, *, transactional: bool = True, name: str = "next") -> tuple[Migration, ...]:
    """Returns this version's migrations and one more."""
    version = len(NAMES) + 1
    one = Migration(
        version, f"{version:04}_{name}", sql.encode(), old_replicas_may_run=True, transactional=transactional
    )
    return (*load_migrations(), one)
